"""A trial names the clients that its rule then refuses. A reload changes the required logins."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import states

DIGEST = {"enforce_auth_enabled": True, "enforce_auth_schemes": ("digest",)}
LOGIN = wire.AUTH, wire.auth("digest", b"ann:one")
READ = wire.EXISTS, wire.watched("/")
LETTERS = {"r": 1, "w": 2, "c": 4, "d": 8, "a": 16}


def reload(front: InOneProcess, **values: object) -> None:
    front.frontend.config.take(values)
    assert front.frontend.child.on_reload is not None
    front.frontend.child.on_reload()
    front.iterate()


@pytest.fixture
def named(front: InOneProcess) -> dict[str, str]:
    """The last refusal of each address, in place of the table of callers."""
    refusals: dict[str, str] = {}
    trials = front.frontend.trials
    trials._would_refuse = lambda client, text: refusals.update({client.address[0]: text})
    trials._forget_refusals = refusals.clear
    return refusals


@pytest.fixture
def try_acls(front: InOneProcess, tmp_path: Path) -> Callable[..., None]:
    """Begins a trial with one file for each line of `znodes`."""

    def begin(*lines: str) -> None:
        files = [tmp_path / f"{number}.yaml" for number in range(len(lines))]
        for file, line in zip(files, lines, strict=True):
            file.write_text(f"znodes:\n  {line}\n")
        reload(front, acl_trial=tuple(map(str, files)))

    return begin


def create(path: str, acl: tuple[wire.Acl, ...] = wire.OPEN) -> tuple[int, bytes]:
    return wire.CREATE, wire.create(path, b"", acl, 0)


# -- logins ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("requests", "is_refused"),
    [
        ([], False),
        ([LOGIN, READ], False),
        ([READ, LOGIN], True),
        ([(wire.PING, b"")], True),
        ([(wire.CLOSE_SESSION, b"")], True),
        ([create("/a")], True),
    ],
)
def test_the_trial_and_the_enforcement_of_logins_agree(
    front: InOneProcess, named: dict[str, str], requests: list[tuple[int, bytes]], is_refused: bool
) -> None:
    def codes() -> set[int]:
        client = front.client()
        client.batch(*requests)
        front.iterate()
        front.peer.work()
        return {err for _, err in client.codes()}

    front.client().ask(*READ)  # its reply is now cached
    reload(front, enforce_auth_trial=("digest",))
    assert codes() <= {0}
    assert named == ({"127.0.0.1": "login"} if is_refused else {})
    reload(front, enforce_auth_trial=(), **DIGEST)
    assert (Err.SESSION_CLOSED_REQUIRE_SASL_AUTH in codes()) == is_refused


def test_a_trusted_session_needs_no_login(front: InOneProcess, named: dict[str, str]) -> None:
    trusted = front.connect(trusted=True)
    trusted.send(wire.frame(wire.connect_request()))
    front.peer.work()
    trusted.transport.written = b""
    reload(front, enforce_auth_trial=("digest",), **DIGEST)
    assert trusted.ask(*READ)[0] == 0
    assert named == {}


def test_a_reload_treats_connected_clients_like_new_ones(front: InOneProcess) -> None:
    proper, late, reader, watcher, writer = (front.client() for _ in range(5))
    proper.ask(*LOGIN)
    watcher.ask(wire.GET_CHILDREN, wire.watched("/", 1))
    writer.request(*create("/a"))
    half = wire.frame(wire.request(1, *LOGIN))
    late.send(half[:10])
    reload(front, **DIGEST)
    front.peer.work()
    assert [(one.state, one.replies()) for one in (watcher, writer)] == [(states.CLOSED, [])] * 2
    late.send(half[10:])
    assert late.codes() == [(1, 0)]
    codes = [one.ask(*READ)[0] for one in (proper, late, reader)]
    assert codes == [0, 0, Err.SESSION_CLOSED_REQUIRE_SASL_AUTH]


def test_a_reload_admits_the_clients_that_had_to_log_in(front: InOneProcess) -> None:
    reload(front, **DIGEST)
    waiting, unwatched = front.client(), front.client()
    front.frontend.logins.expired[unwatched.connection] = True  # its setWatches was refused
    reload(front, enforce_auth_enabled=False)
    assert waiting.ask(*READ)[0] == front.client().ask(*READ)[0] == 0
    assert unwatched.state == states.CLOSED


# -- ACLs ------------------------------------------------------------------------------------------

PATH = wire.watched("/shop")
REQUESTS: dict[str, tuple[tuple[int, bytes], str]] = {
    "getData": ((wire.GET_DATA, PATH), "r"),
    "exists": ((wire.EXISTS, PATH), "r"),
    "getChildren": ((wire.GET_CHILDREN, PATH), "r"),
    "getChildren2": ((wire.GET_CHILDREN2, PATH), "r"),
    "count": ((wire.GET_ALL_CHILDREN_NUMBER, wire.text("/shop")), "r"),
    "getACL": ((wire.GET_ACL, wire.text("/shop")), ""),
    "multiRead": ((wire.MULTI_READ, wire.multi([(wire.GET_DATA, PATH)])), "r"),
    "missing": ((wire.GET_DATA, wire.watched("/shop/missing")), ""),
    "setData": ((wire.SET_DATA, wire.set_data("/shop", b"", -1)), "w"),
    "setACL": ((wire.SET_ACL, wire.set_acl("/shop", wire.OPEN, 7)), "a"),
    "create": (create("/shop/item"), "c"),
    "orphan": (create("/shop/missing/item"), ""),
    "delete": ((wire.DELETE, wire.versioned("/shop/item", 7)), "d"),
    "delete the top": ((wire.DELETE, wire.versioned("/shop", -1)), ""),
    "multi": (
        (wire.MULTI, wire.multi([(wire.CHECK, wire.versioned("/shop", -1)), create("/shop/item")])),
        "rc",
    ),
    "malformed": ((wire.MULTI, b"\0\0"), ""),
}
"""Requests that can be repeated, each with the permissions whose lack alone refuses it."""


def is_denied(client: Client, op: int, body: bytes) -> bool:
    err, answer = client.ask(op, body)
    is_multi = op in (wire.MULTI, wire.MULTI_READ)
    return err == Err.NO_AUTH or (is_multi and wire.int_(Err.NO_AUTH) in answer)


@pytest.mark.parametrize("lacking", LETTERS)
def test_the_trial_and_the_enforcement_of_an_acl_agree(
    front: InOneProcess, named: dict[str, str], try_acls: Callable[..., None], lacking: str
) -> None:
    client, owner = front.client(), front.client("10.0.0.1")
    for path in ("/shop", "/shop/item"):
        client.ask(*create(path))
    for request, _ in REQUESTS.values():  # fills the cache of replies
        client.ask(*request)
    letters = "".join(LETTERS).replace(lacking, "")
    try_acls(f'/shop: {{subtree_acl: "ip:10.0.0.1:cdrwa,world:anyone:{letters}"}}')
    tried = set()
    for name, (request, _) in REQUESTS.items():
        assert not is_denied(client, *request)
        assert not is_denied(owner, *request)
        if named.pop("127.0.0.1", None):
            tried.add(name)
    assert named == {}
    acl = [(31, "ip", "10.0.0.1"), (31 - LETTERS[lacking], "world", "anyone")]
    for path in ("/shop", "/shop/item"):
        owner.ask(wire.SET_ACL, wire.set_acl(path, acl, -1))
    denied = {name for name, (request, _) in REQUESTS.items() if is_denied(client, *request)}
    assert tried == denied == {name for name, (_, needs) in REQUESTS.items() if lacking in needs}


CLOSED = '/shop: {subtree_acl: "ip:10.0.0.1:cdrwa"}'


def test_what_is_refused_today_is_not_named(
    front: InOneProcess, named: dict[str, str], try_acls: Callable[..., None]
) -> None:
    client = front.client()
    client.ask(*create("/shop"))
    client.ask(*create("/shop/private", ((31, "ip", "10.0.0.1"),)))
    try_acls(CLOSED)
    assert is_denied(client, wire.GET_DATA, wire.watched("/shop/private"))
    assert is_denied(client, wire.MULTI, wire.multi([create("/shop/a"), create("/shop/private/a")]))
    assert named == {}


def test_a_superuser_is_not_named(
    front: InOneProcess, named: dict[str, str], try_acls: Callable[..., None]
) -> None:
    client = front.client()
    client.connection.identities += (("super", ""),)
    try_acls(CLOSED)
    client.ask(wire.GET_DATA, PATH)
    assert named == {}


def test_a_znode_counts_if_the_file_or_an_earlier_write_creates_it(
    front: InOneProcess, named: dict[str, str], try_acls: Callable[..., None]
) -> None:
    reader, piped, writer = (front.client(f"10.1.0.{number}") for number in (1, 2, 3))
    try_acls(CLOSED, '/in: {subtree_acl: "ip:10.0.0.1:cdrwa", acl: "world:anyone:cdrwa"}')
    assert reader.ask(wire.EXISTS, PATH)[0] == Err.NO_NODE
    reader.ask(*create("/in"))
    piped.batch(create("/in/a"), (wire.GET_DATA, wire.watched("/in/a")))
    writer.batch(create("/in/b"), (wire.SET_DATA, wire.set_data("/in/b", b"", -1)))
    front.iterate()
    front.peer.work()
    assert named == {
        "10.1.0.1": "exists /shop",
        "10.1.0.2": "getData /in/a",
        "10.1.0.3": "setData /in/b",
    }


def test_watchers_are_named_although_they_send_no_read(
    front: InOneProcess, named: dict[str, str], try_acls: Callable[..., None]
) -> None:
    owner, idle, above, later, other = (front.client(f"10.0.0.{number}") for number in range(1, 6))
    owner.ask(*create("/shop"))
    idle.ask(wire.GET_DATA, wire.watched("/shop", 1))
    above.ask(wire.ADD_WATCH, wire.text("/") + wire.int_(1))
    other.ask(wire.GET_DATA, wire.watched("/", 1))
    try_acls(CLOSED)
    front.until(lambda: front.frontend.trials.survey() or named)
    assert named == {"10.0.0.2": "watch /shop"}
    later.ask(wire.ADD_WATCH, wire.text("/shop") + wire.int_(0))
    front.until(lambda: front.frontend.trials.survey() or "10.0.0.4" in named)
    owner.ask(*create("/shop/item"))
    assert named.keys() == {"10.0.0.2", "10.0.0.3", "10.0.0.4"}
    assert named["10.0.0.3"] == "watch /shop/item"
    assert above.xids() == [wire.EVENT_XID]


def test_the_writes_of_clickhouse_are_tried(
    front: InOneProcess, named: dict[str, str], try_acls: Callable[..., None]
) -> None:
    client = front.client()
    try_acls(CLOSED)
    for op, body, refusal in (
        (Op.CREATE_IF_NOT_EXISTS, create("/shop/a")[1], "create /shop/a"),
        (Op.REMOVE_RECURSIVE, wire.versioned("/shop", 9), "delete /shop"),
    ):
        front.frontend.trials.examine(client.connection, wire.int_(op) + body)
        assert named == {"127.0.0.1": refusal}


def test_only_a_changed_rule_forgets_the_refusals(
    front: InOneProcess, named: dict[str, str], try_acls: Callable[..., None]
) -> None:
    client = front.client()
    try_acls(CLOSED)
    client.ask(wire.EXISTS, PATH)
    try_acls(CLOSED.replace("}", ', data: "new"}'))
    assert named
    try_acls(CLOSED, '/shop: {acl: "world:anyone:r"}')  # the last file decides
    client.ask(wire.EXISTS, PATH)
    assert named == {}
    client.ask(*create("/shop/a"))
    try_acls()
    assert named
    assert (front.frontend.pipeline.trial, front.frontend.replica.trial) == (None, None)


def test_a_file_that_has_become_invalid_leaves_the_trial_as_it_was(
    front: InOneProcess, named: dict[str, str], try_acls: Callable[..., None], logged: Callable
) -> None:
    try_acls(CLOSED)
    try_acls("/shop: {acls: 1}")
    assert [event["code"] for event in logged("trial.unreadable")] == ["unknown_key"]
    front.client().ask(wire.EXISTS, PATH)
    assert named
