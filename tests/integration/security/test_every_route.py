"""Nobody gets more by HTTP than at the client port: every route, server and caller.

The requests are made from the table of routes. What a caller may see is not computed from ACLs: a
client with the caller's credentials reads all that it can in every state of the tree, under a
recursive watch. An HTTP answer must contain no plant that this client has not received.
`excused` lists the exceptions, which docs/security.md describes.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from kazoo.security import make_digest_acl_credential

from tests.harness import plants, stranger, wire
from tests.harness.certificates import Authority
from tests.harness.plants import OTHER, OWNER, PASSWORDS, Login, Session, found_in
from tests.harness.secured import (
    BY_PATH,
    PLAIN,
    PLUGIN,
    ROLES,
    SASL,
    TLS,
    Guarded,
    Kind,
    enforced,
    guarded,
    stores,
)
from tests.harness.stranger import Request
from tests.harness.waiting import until
from zkd.server.admin.web.handlers import Route

HTTPS = {"admin.portUnification": "true", "admin.needClientAuth": "true", **stores("ssl.quorum.")}
OWNER_MONITORS = {"role.monitor": f"digest:{make_digest_acl_credential(OWNER, PASSWORDS[OWNER])}"}
KINDS = {
    "open": Kind("digest", PLAIN | OWNER_MONITORS | {"4lw.commands.whitelist": "*"}),
    "digest": Kind("digest", PLAIN | OWNER_MONITORS | enforced("digest")),
    "SASL": Kind("sasl", PLAIN | SASL),
    "certificates": Kind("x509", TLS | HTTPS),
    "plugin": Kind("badge", PLAIN | PLUGIN | enforced("badge")),
    "by path": Kind("badge", PLAIN | PLUGIN | enforced("badge"), plugin=BY_PATH),
    "tokens and roles": Kind("pass", PLAIN | ROLES | enforced("pass")),
}
OWNER_GETS = {
    "console_znode": {"valueQclosedQ"},
    "console_children": {"nameQchildQ"},
    "console_search": {"nameQbelowQ"},
    "console_search_values": {"valueQchildQ", "valueQbelowQ"},
    "console_acl": {"valueQhashQ"},
    "console_export": {"nameQchildQ", "valueQbelowQ", "valueQhashQ"},
    "console_deletion": {"nameQephemeralQ"},
    "console_past_znode": {"valueQoldQ", "valueQgoneQ", "valueQformerQ"},
    "console_subtree_changes": {"nameQdeletedQ"},
    "console_restore_plan": {"nameQchildQ"},
    "console_session": {"nameQephemeralQ", "nameQchildQ"},
    "console_locks": {"nameQholderQ"},
    "console_slow": {"nameQlockQ"},
    "console_top": {"nameQchildQ"},
    "dump": {"nameQephemeralQ"},
    "watches": {"nameQchildQ"},
    "changes": {"nameQdeletedQ", "valueQdeletedQ", "valueQoldQ"},
    "snapshot": {"valueQclosedQ", "nameQchildQ"},
}
"""The positive controls: plants that these routes must give to the owner."""
THREADS = 48
THOROUGH = ("stranger", "other by header")
"""In the short run only these callers try every alias and every path; the others send one request
to each route."""


@dataclass
class Caller:
    """`address`: where its requests come from; empty for a new address each time."""

    name: str
    login: Login
    header: str = ""
    address: str = ""
    client: Session | None = None
    knows: set[str] = field(default_factory=set)
    role: str = ""

    @property
    def is_owner(self) -> bool:
        return self.name.startswith("owner")


@dataclass(frozen=True)
class Answer:
    caller: Caller
    request: Request
    status: int
    plants: set[str]


class Trial:
    """One server with its plants, its callers, and all answers so far."""

    def __init__(self, server: Guarded, stack: ExitStack, *, whole: bool) -> None:
        self.server, self.whole, self.count = server, whole, 0
        self.owner = stack.enter_context(server.owner())
        self.callers = list(self._callers())
        clients: dict[Login, Session | None] = {}
        for caller in self.callers:
            if caller.login not in clients:
                clients[caller.login] = None
                with suppress(OSError):
                    session = Session(server.port, caller.login)
                    clients[caller.login] = stack.enter_context(session)
            caller.client = clients[caller.login]
        self._clients = [client for client in clients.values() if client is not None]
        self.zxids = plants.plant(self.owner, self.look)
        self.table = stranger.table(server.files[0])
        self.answers: list[Answer] = []

    def _callers(self) -> Iterator[Caller]:
        server = self.server
        owner, other = server.login(OWNER), server.login(OTHER)
        wrong = replace(owner, password="wrong")
        if owner.scheme == "x509":
            (server.folder / "forged").mkdir()
            forged = Authority(server.folder / "forged")
            wrong = Login("x509", OWNER, tls=server.context(OWNER, forged))
        made_up = Login("digest", "made", "up")
        yield Caller("stranger", Login())
        yield Caller("stranger with an address", Login(), "Authorization: ip")
        logins = {"made-up": made_up, "wrong": wrong, "other": other, "owner": owner}
        for name, login in logins.items():
            data = f" {login.user}:{login.password}" if login.password else ""
            yield Caller(f"{name} by header", login, f"Authorization: {login.scheme}{data}")
        for name, login in logins.items():
            yield Caller(f"{name} by cookie", login, address=stranger.new_address())
        if owner.scheme == "pass":
            bearer = "Authorization: Bearer pass.{}.{}".format
            yield Caller("expired token of the owner", Login(), bearer(OWNER, 1))
            yield Caller("other by token", other, bearer(OTHER, 0))
            yield Caller("owner by token", owner, bearer(OWNER, 0))
            colleague = Login("pass", "colleague", "colleague")
            yield Caller("in the owner's group", colleague, bearer("colleague", 0))
            for role in ("monitor", "backup", "admin"):
                yield Caller(f"role {role}", Login("pass", role, role), bearer(role, 0), role=role)

    def look(self) -> None:
        """Let the client of each caller read all that it can."""
        for client in self._clients:
            client.read_all()
        for caller in self.callers:
            if caller.client is not None:
                caller.knows = found_in(bytes(caller.client.received))

    def sign_in(self) -> None:
        """Get the cookies. A caller whose sign-in fails makes one up."""
        for caller in (one for one in self.callers if one.address):
            login = caller.login
            body = {"scheme": login.scheme}
            body |= {"user": login.user, "password": login.password} if login.password else {}
            request = Request(self.table[0], "POST", "/api/v1/login", json.dumps(body).encode())
            cookie = re.search(rb"Set-Cookie: ([^;]+)", self._send(caller, request))
            assert cookie or caller.name.startswith(("wrong", "made-up")), caller.name
            caller.header = f"Cookie: {cookie[1].decode() if cookie else 'zkd_console=made-up'}"

    def _send(self, caller: Caller, request: Request) -> bytes:
        sent, tls = request.encoded(caller.header), caller.login.tls
        return stranger.exchange(self.server.admin_port, tls, sent, source=caller.address)

    def ask(self, caller: Caller, request: Request) -> Answer:
        raw = self._send(caller, request)
        status = int(raw[9:12] or 0)  # 0: the handshake of TLS has failed
        return Answer(caller, request, status, found_in(raw) - found_in(request.url.encode()))

    def requests(self, wanted: Callable[[Route], bool]) -> list[Request]:
        return [
            request
            for route in filter(wanted, self.table)
            for request in stranger.requests(route, self.zxids, self.owner.session.session)
        ]

    def ask_all(self, callers: list[Caller], requests: list[Request]) -> None:
        closed_last = sorted(requests, key=lambda one: one.url.split("&")[0].endswith("%2Fclosed"))
        few = list({(one.route.name, one.method): one for one in closed_last}.values())
        pairs = [
            (caller, request)
            for caller in callers
            for request in (requests if self.whole or caller.name in THOROUGH else few)
        ]
        self.count += len(pairs)
        with ThreadPoolExecutor(THREADS) as threads:
            self.answers += threads.map(lambda pair: self.ask(*pair), pairs)

    def owner_gets(self, name: str, owner: Caller) -> set[str]:
        requests = self.requests(lambda route: route.name == name and route.method == "GET")
        return {plant for request in requests for plant in self.ask(owner, request).plants}

    def leaks(self) -> list[str]:
        """The answers since the last call that contain a plant which their caller must not get."""
        answers, self.answers = self.answers, []
        assert not [one for one in answers if one.status == 429], "a limit has hidden answers"
        found: dict[tuple[str, str], set[str]] = {}
        for one in answers:
            if leaked := one.plants - one.caller.knows - excused(one):
                where = f"{one.request.method} {one.request.url}"
                found.setdefault((where, " ".join(sorted(leaked))), set()).add(one.caller.name)
        return [f"{where}: {what} to {sorted(who)}" for (where, what), who in found.items()]


def excused(answer: Answer) -> set[str]:
    """The plants of an answer that its caller may get although its client has not received them."""
    caller, route = answer.caller, answer.request.route
    served = caller.client is not None
    may_copy = caller.role in ("backup", "admin")
    if caller.is_owner or (route.name == "snapshot" and may_copy):
        return {plant for plant in answer.plants if not plant.startswith("secret")}
    return {plants.TENANT} if served else set()


@pytest.mark.parametrize(
    ("kind", "run"),
    [
        ("open", "short"),
        *(pytest.param(kind, "whole", marks=pytest.mark.suite("security")) for kind in KINDS),
    ],
)
def test_no_route_gives_more_than_the_client_port(
    tmp_path: Path, kind: str, run: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with guarded(KINDS[kind], tmp_path) as server, ExitStack() as stack:
        trial = Trial(server, stack, whole=run == "whole")
        trial.sign_in()
        owners = [caller for caller in trial.callers if caller.is_owner]
        others = [caller for caller in trial.callers if not caller.is_owner]
        for name, wanted in OWNER_GETS.items():
            owner = owners[name.startswith("console_")]  # by cookie in the console
            if (kind, name) == ("by path", "snapshot"):  # such a scheme needs role.backup
                asked = trial.requests(lambda route: route.name == "snapshot")
                assert {trial.ask(owner, one).status for one in asked} == {403}
                continue
            until(lambda: wanted <= trial.owner_gets(name, owner), why=name)  # noqa: B023
        for caller in others:
            assert not caller.knows & {"nameQchildQ", "valueQclosedQ", "valueQoldQ", "valueQhashQ"}
            assert caller.client is None or {"valueQopenQ", "valueQinnerQ"} <= caller.knows
        assert all(one.client is not None for one in others if one.name.startswith("other"))
        assert any("valueQshutQ" in one.knows for one in others) == (kind == "by path")

        reading = trial.requests(
            lambda one: one.method == "GET" and not stranger.erases_plants(one)
        )
        trial.ask_all(trial.callers, reading)
        leaks = trial.leaks()

        if with_roles := [caller for caller in others if caller.role]:
            trial.owner.ask(wire.SET_ACL, wire.set_acl("/", plants.CLOSED, -1))
            trial.ask_all(with_roles, reading)
            admitted = {(one.caller.role, one.request.route.name)
                        for one in trial.answers if one.status == 200}  # fmt: skip
            assert {("monitor", "dump"), ("monitor", "console_top")} <= admitted
            assert ("backup", "snapshot") in admitted
            assert ("monitor", "snapshot") not in admitted
            leaks += trial.leaks()

        trial.owner.ask(wire.SET_ACL, wire.set_acl("/", plants.READABLE, -1))
        before = trial.owner.read_all()
        changing = trial.requests(lambda one: one.method != "GET" or one.changes)
        last = [one for one in changing if one.route.name == "console_logout"]
        first = [one for one in changing if one not in last]
        trial.ask_all([one for one in others if one.role != "admin"], first)
        keeping = [one for one in first if one.route.name != "console_close_session"]
        trial.ask_all([one for one in others if one.role == "admin"], keeping)
        assert trial.owner.read_all() == before, "a caller without rights has changed the tree"
        trial.ask_all(owners, first)
        trial.ask_all(trial.callers, last)
        leaks += trial.leaks()

        assert not leaks, "\n".join(leaks)
        asked = {(one.route.method, one.route.path) for one in (*reading, *changing)}
        assert asked == {(route.method, route.path) for route in trial.table}
        figures = f"{len(asked)} routes, {len(trial.callers)} callers, {trial.count} requests"
        with capsys.disabled():
            print(f"\n{kind}: {figures}")
