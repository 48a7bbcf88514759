"""With the default access settings, no port gives a stranger more than the client port does now.

Every route of the server's tables and every four-letter command is asked, without a login and with
an invented one. A client with that login connects after the plants have been overwritten, deleted
or closed. No answer may contain a plant that this client does not receive, or the session of a
bystander. The only keys that are set switch on further routes and shorten waits.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.harness import plants, stranger, wire
from tests.harness.admin import Api, ask, link_header
from tests.harness.plants import Login, Session, found_in
from tests.harness.secured import PLAIN, SCRAPE, Guarded, Kind, guarded
from tests.harness.stranger import Request
from tests.harness.waiting import until

INVENTED = Login("digest", "made", "up")
BYSTANDER = Login("digest", "nameQbystanderQ", "secretQbystanderQ")
HEADERS = ("", "Authorization: ip", "Authorization: digest made:up")
SESSION = "the session of the bystander"
PAST = {"valueQpastedQ", "valueQremovedQ", "nameQremovedQ", "valueQbillingQ", "nameQbillQ"}
LINK_GETS = {
    "console_past_znode": {"valueQpastedQ", "valueQremovedQ", "valueQbillingQ", "valueQgoneQ"},
    "console_subtree_changes": {"nameQremovedQ", "nameQbillQ", SESSION, BYSTANDER.user},
    "console_restore_plan": {"valueQpastedQ", "nameQremovedQ"},
    "console_history": {SESSION, BYSTANDER.user},
    "console_sessions": {SESSION, BYSTANDER.user},
    "console_slow": {SESSION},
    "changes": {*PAST, SESSION},
    "connections": {SESSION},
    "dump": {"nameQephemeralQ", SESSION},
    "watches": {"nameQwatchedQ"},
    "monitor": {"nameQformerQ"},
    "initial_configuration": {"nameQconfiguredQ"},
    "snapshot": {"valueQclosedQ", "nameQchildQ"},
}
"""The positive controls: what these routes must give to the operator's link."""
THREADS = 8


@dataclass
class Scene:
    server: Guarded
    owner: Session
    bystander: Session
    zxids: dict[str, list[int]]

    def found(self, answer: bytes) -> set[str]:
        session = self.bystander.session.session
        forms = (f"{session:x}".encode(), str(session).encode())
        return found_in(answer) | {SESSION for form in forms if form in answer}

    def requests(self) -> list[Request]:
        paths = (*plants.PATHS, *self.zxids)
        return [
            request
            for route in stranger.table(self.server.files[0])
            for request in stranger.requests(route, self.zxids, self.owner.session.session, paths)
        ]

    def gets(self, request: Request, header: str) -> set[str]:
        def judged() -> bytes | None:
            """A busy console answers 503, which would hide a leak."""
            answer = stranger.exchange(self.server.admin_port, None, request.encoded(header))
            return None if answer[9:12] == b"503" else answer

        answer = until(judged, why=f"{request} is not answered")
        assert answer[9:12] not in (b"", b"429", b"500"), (request, answer)
        return self.found(answer) - self.found(request.url.encode())

    def link_gets(self, name: str) -> set[str]:
        header = f"Authorization: {link_header(self.server.folder / 'data1')}"
        own = {one.url: one for one in self.requests() if one.route.name == name}.values()
        return {plant for one in own if one.method == "GET" for plant in self.gets(one, header)}

    def leaks(self, requests: list[Request], headers: tuple[str, ...]) -> dict[str, set[str]]:
        """What these requests, the words and the metrics give beyond the client port."""
        with Session(self.server.port, INVENTED) as client:
            client.read_all()
            known = found_in(bytes(client.received))
        assert {"valueQopenQ", "valueQinnerQ"} <= known
        assert not known & {*PAST, "valueQclosedQ", "nameQchildQ", BYSTANDER.user}
        got: dict[str, set[str]] = {}  # the requests come last: some reset the statistics
        for word in stranger.WORDS:
            got[word] = self.found(stranger.words(self.server.port, None, [word]))
        scraped = stranger.exchange(self.server.http_ports[1], None, SCRAPE, source="127.0.0.1")
        assert b'{namespace="open"}' in scraped
        got["metrics"] = self.found(scraped)
        pairs = [(request, header) for request in requests for header in headers]
        with ThreadPoolExecutor(THREADS) as threads:
            answers = threads.map(lambda pair: self.gets(*pair), pairs)
            got |= {f"{r.method} {r.url} {h}": a for (r, h), a in zip(pairs, answers, strict=True)}
        return {at: more for at, some in got.items() if (more := some - known - {plants.TENANT})}


def plant_the_past(writer: Session) -> dict[str, list[int]]:
    """Remove values from open znodes in the usual ways. Returns the zxids for each path."""
    zxids: dict[str, list[int]] = {}

    def write(op: int, path: str, body: bytes) -> None:
        writer.begin(op, body)
        reply = writer.next()
        assert reply.err == 0, (path, reply.err)
        for place in (path, path.rpartition("/")[0] or "/"):
            zxids.setdefault(place, []).append(reply.zxid)

    def create(path: str, value: bytes) -> None:
        write(wire.CREATE, path, wire.create(path, value, wire.OPEN, 0))

    create("/public", b"")
    create("/public/settings", b"valueQpastedQ")
    create("/public/nameQremovedQ", b"valueQremovedQ")
    write(wire.SET_DATA, "/public/settings", wire.set_data("/public/settings", b"", -1))
    create("/billing", b"")
    create("/billing/nameQbillQ", b"valueQbillingQ")
    for path in ("/public/nameQremovedQ", "/billing/nameQbillQ"):
        write(wire.DELETE, path, wire.versioned(path, -1))
    writer.ask(wire.CREATE, wire.create("/nameQformerQ", b"", wire.OPEN, 0))
    writer.ask(wire.DELETE, wire.versioned("/nameQformerQ", -1))
    return zxids


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    kind = Kind("digest", PLAIN | {"history.omit": "/closed/nameQconfiguredQ"})
    with (
        guarded(kind, tmp_path_factory.mktemp("defaults")) as server,
        server.owner() as owner,
        Session(server.port, BYSTANDER) as bystander,
    ):
        zxids = plant_the_past(bystander)
        owner.ask(wire.SET_ACL, wire.set_acl("/billing", plants.CLOSED, -1))
        made = Scene(server, owner, bystander, zxids | plants.plant(owner))
        for name, wanted in LINK_GETS.items():
            until(lambda: wanted <= made.link_gets(name), why=name)  # noqa: B023
        yield made


def test_no_route_and_no_word_gives_more_than_the_client_port(
    scene: Scene, capsys: pytest.CaptureFixture[str]
) -> None:
    requests = scene.requests()
    routes = {(one.route.method, one.route.path) for one in requests}
    assert routes == {(one.method, one.path) for one in stranger.table(scene.server.files[0])}
    reading = [one for one in requests if one.method == "GET"]
    reading.sort(key=lambda one: stranger.erases_plants(one.route))
    assert scene.leaks(reading, HEADERS) == {}

    # A stranger can add its login to every open ACL. That does not open the past or the clients.
    with Session(scene.server.port, INVENTED) as client:
        for path in ("/", "/public", "/public/settings"):
            client.ask(wire.SET_ACL, wire.set_acl(path, (*wire.OPEN, *plants.CLOSED), -1))
    assert scene.leaks(reading, HEADERS[-1:]) == {}

    # Otherwise the stranger's writes would delete the znodes that later requests ask for.
    scene.owner.ask(wire.SET_ACL, wire.set_acl("/", plants.READABLE, -1))
    changing = [one for one in requests if one.method != "GET"]
    assert scene.leaks(changing, HEADERS) == {}
    with capsys.disabled():
        count = 4 * len(reading) + 3 * len(changing)
        print(f"\n{len(routes)} routes, {len(stranger.WORDS)} words, {count} requests")


def test_each_optional_parameter_is_sent_or_ignored_by_name(scene: Scene) -> None:
    routes = stranger.table(scene.server.files[0])
    optional = {name for route in routes for name in stranger.optional_parameters(route)}
    assert optional == stranger.OPTIONAL | stranger.MOMENTS | stranger.IGNORED


def test_the_token_is_only_in_its_private_file(scene: Scene) -> None:
    server = scene.server
    file = server.folder / "data1" / "console.url"
    header = link_header(file.parent)
    token = header.split()[1].encode()
    assert file.stat().st_mode & 0o077 == 0
    assert file.read_bytes().endswith(
        f":{server.admin_port}/console/#token=".encode() + token + b"\n"
    )
    api = Api(server.admin_port)
    assert api.code("POST", "/login", {"scheme": "zkd-link", "password": "old"}) == "login_failed"
    signed = api.send("POST", "/login", {"scheme": "zkd-link", "password": token.decode()})
    browser = api.with_headers(Cookie=signed.headers["set-cookie"].partition(";")[0])
    assert browser.code("GET", "/history", path="/closed") == "ok"
    answers = [signed.body, json.dumps(signed.headers).encode()]
    for path in ("/commands/icfg", "/commands/sysp", "/commands/conf", "/api/v1/timeline"):
        answers.append(ask(server.admin_port, path, authorization=header).body)
    until(lambda: "user=operator" in server.files[0].with_suffix(".log").read_text())
    files = [one for one in server.folder.rglob("*") if one.is_file() and one != file]
    assert not [one for one in files if token in one.read_bytes()]
    assert not [answer for answer in answers if token in answer]


@pytest.mark.parametrize("key", ["", "admin.reading.auth", "roles.required"])
def test_the_metrics_show_tenants_where_the_api_does(key: str, tmp_path: Path) -> None:
    with guarded(Kind("digest", PLAIN | ({key: "true"} if key else {})), tmp_path) as server:
        port, link = server.admin_port, link_header(server.folder / "data1")
        metric = f"{plants.TENANT}_zkd_tenant_znodes_limit".encode()
        until(lambda: metric in ask(port, "/commands/monitor", authorization=link).body)
        mntr = stranger.exchange(server.port, None, b"mntr", source="127.0.0.1")
        assert b"zk_znode_count" in mntr
        assert b"_per_namespace" not in mntr
        shown = [
            plants.TENANT.encode() in ask(port, "/api/v1/tenants").body,
            metric in ask(port, "/commands/monitor").body,
            metric in mntr,
        ]
    assert shown == [not key] * 3


def test_a_full_quota_is_reported_without_the_name_of_a_closed_znode(tmp_path: Path) -> None:
    kind = Kind("digest", PLAIN | {"enforceQuota": "true"})
    with guarded(kind, tmp_path) as server, server.owner() as owner:
        quota = "/zookeeper/quota/nameQquotaQ"
        for path, value in {
            "/nameQquotaQ": b"",
            quota: b"",
            f"{quota}/zookeeper_limits": b"count=-1,bytes=-1=;countHardLimit=1",
            f"{quota}/zookeeper_stats": b"count=0,bytes=0",
        }.items():
            owner.ask(wire.CREATE, wire.create(path, value, plants.CLOSED, 0))
        for path in ("/zookeeper/quota", "/"):
            owner.ask(wire.SET_ACL, wire.set_acl(path, plants.CLOSED, -1))
        port, link = server.admin_port, link_header(server.folder / "data1")
        until(lambda: b"nameQquotaQ" in ask(port, "/commands/monitor", authorization=link).body)
        until(lambda: b"quota_near_limit" in ask(port, "/api/v1/overview").body)
        answers = {at: ask(port, at).body for at in ("/api/v1/overview", "/commands/monitor")}
        answers["mntr"] = stranger.words(server.port, None, ["mntr"])
        answers["metrics"] = stranger.exchange(server.http_ports[1], None, SCRAPE)
    assert [at for at, answer in answers.items() if b"nameQquotaQ" in answer] == []
    assert b"zkd_quota_used_percent\t100" in answers["mntr"]
    assert re.search(rb"^zkd_quota_used_percent\S* 100", answers["metrics"], re.MULTILINE)
