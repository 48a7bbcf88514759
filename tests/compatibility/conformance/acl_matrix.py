"""Who may do what: every operation, every permission, every way to be meant by an ACL entry.

`OPERATIONS` says which permissions allow an operation and whose ACL counts; `MEANINGS` which
clients an ACL entry means. Their product is the matrix: each case has a znode of its own with one
entry in its ACL, and one client that tries one operation. What it must be answered follows from
the two tables alone; what Apache ZooKeeper answers must be the same, to the last byte.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, product

from tests.compatibility.conformance.normal import Reply, Value
from tests.compatibility.conformance.player import Player
from tests.compatibility.conformance.shadow import (
    ADMIN,
    CREATE,
    DELETE,
    READ,
    SUPER,
    WRITE,
    digest_id,
)
from tests.compatibility.conformance.steps import Open, Send, Step
from tests.harness import wire
from zkd.base.sasl.digest import CLIENTS, DigestClient, keys

NO_AUTH, NO_WATCHER = -102, -121
PERMISSIONS = (0, READ, WRITE, CREATE, DELETE, ADMIN, 31)
BATCH = 100

SUPER_USER, ANN, BOB, STRANGER, SAM = range(5)
"""The clients; the number is that of their connection. Sam logs in by SASL: see `log_in`."""
CREDENTIALS = {SUPER_USER: SUPER, ANN: b"ann:one", BOB: b"bob:two"}
JAAS = """\
Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required user_sam="password of sam";
};
"""
NEW_ACL: tuple[wire.Acl, ...] = ((READ, "world", "anyone"),)


def _single(op: int, body: Callable[[str], bytes]) -> Callable[[str], tuple[int, bytes]]:
    return lambda path: (op, body(path))


def _in_multi(op: int, body: Callable[[str], bytes]) -> Callable[[str], tuple[int, bytes]]:
    return lambda path: (wire.MULTI, wire.multi([(op, body(path))]))


def _in_multi_read(op: int) -> Callable[[str], tuple[int, bytes]]:
    return lambda path: (wire.MULTI_READ, wire.multi([(op, wire.watched(path))]))


def _new(path: str, flags: int = 0) -> bytes:
    return wire.create(path + "/new", b"x", wire.OPEN, flags)


def _container(path: str) -> bytes:
    return _new(path, 4)


def _ttl(path: str) -> bytes:
    return wire.create_ttl(path + "/new", b"x", wire.OPEN, 5, 10**9)


def _delete(path: str) -> bytes:
    return wire.versioned(path + "/child", -1)


def _any_watch(path: str) -> bytes:
    return wire.versioned(path, 3)


def _set_data(path: str) -> bytes:
    return wire.set_data(path, b"y", -1)


@dataclass(frozen=True, slots=True)
class Operation:
    """`needs`: any of these permissions on the node of the case suffices; 0: none is needed.
    The request is made of that node's path: creating and deleting concern what is below it."""

    name: str
    needs: int
    request: Callable[[str], tuple[int, bytes]]
    allowed: int = 0
    """The answer's code to who may."""


OPERATIONS = (
    Operation("create", CREATE, _single(wire.CREATE, _new)),
    Operation("create2", CREATE, _single(wire.CREATE2, _new)),
    Operation("ephemeral", CREATE, _single(wire.CREATE, lambda path: _new(path, 1))),
    Operation("createContainer", CREATE, _single(wire.CREATE_CONTAINER, _container)),
    Operation("createTTL", CREATE, _single(wire.CREATE_TTL, _ttl)),
    Operation("delete", DELETE, _single(wire.DELETE, _delete)),
    Operation("setData", WRITE, _single(wire.SET_DATA, _set_data)),
    Operation("setACL", ADMIN, _single(wire.SET_ACL, lambda p: wire.set_acl(p, NEW_ACL, -1))),
    Operation("multi create", CREATE, _in_multi(wire.CREATE, _new)),
    Operation("multi createContainer", CREATE, _in_multi(wire.CREATE_CONTAINER, _container)),
    Operation("multi createTTL", CREATE, _in_multi(wire.CREATE_TTL, _ttl)),
    Operation("multi delete", DELETE, _in_multi(wire.DELETE, _delete)),
    Operation("multi setData", WRITE, _in_multi(wire.SET_DATA, _set_data)),
    Operation("multi check", READ, _in_multi(wire.CHECK, lambda p: wire.versioned(p, 0))),
    Operation("getData", READ, _single(wire.GET_DATA, wire.watched)),
    Operation("exists", READ, _single(wire.EXISTS, wire.watched)),
    Operation("getChildren", READ, _single(wire.GET_CHILDREN, wire.watched)),
    Operation("getChildren2", READ, _single(wire.GET_CHILDREN2, wire.watched)),
    Operation("getAllChildrenNumber", READ, _single(wire.GET_ALL_CHILDREN_NUMBER, wire.text)),
    Operation("multiRead getData", READ, _in_multi_read(wire.GET_DATA)),
    Operation("multiRead getChildren", READ, _in_multi_read(wire.GET_CHILDREN)),
    Operation("getACL", READ | ADMIN, _single(wire.GET_ACL, wire.text)),
    Operation("sync", 0, _single(wire.SYNC, wire.text)),
    Operation("getEphemerals", 0, _single(wire.GET_EPHEMERALS, wire.text)),
    Operation("checkWatches", 0, _single(wire.CHECK_WATCHES, _any_watch), NO_WATCHER),
    Operation("removeWatches", 0, _single(wire.REMOVE_WATCHES, _any_watch), NO_WATCHER),
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Meaning:
    """An ACL entry, who writes it, and which clients it means. (The super user needs no entry.)"""

    scheme: str
    id: bytes
    means: tuple[int, ...]
    others: tuple[int, ...] = ()
    creator: int = SUPER_USER


MEANINGS = (
    Meaning("world", b"anyone", (ANN, STRANGER)),
    Meaning("auth", b"", (ANN,), (BOB, STRANGER), creator=ANN),
    Meaning("digest", digest_id(b"ann:one"), (ANN,), (BOB, STRANGER)),
    Meaning("digest", digest_id(b"ann:other"), (), (ANN,)),
    Meaning("sasl", b"sam", (SAM,), (ANN, STRANGER)),
    Meaning("sasl", b"ann", (), (SAM, ANN)),
    Meaning("ip", b"127.0.0.1", (STRANGER,)),
    Meaning("ip", b"127.0.0.0/8", (STRANGER,)),
    Meaning("ip", b"127.0.0.2/31", (), (STRANGER,)),
    Meaning("ip", b"10.0.0.0/8", (), (STRANGER, ANN)),
)


@dataclass(frozen=True, slots=True)
class Case:
    """One cell of the matrix. `path`: of the node whose ACL has the one entry."""

    path: str
    operation: Operation
    perms: int
    meaning: Meaning
    who: int

    @property
    def may(self) -> bool:
        """Whether the tables allow it."""
        if self.who == SUPER_USER or not self.operation.needs:
            return True
        return self.who in self.meaning.means and bool(self.perms & self.operation.needs)

    def expected(self, *, skip_acl: bool = False) -> int:
        """The code of the answer."""
        return self.operation.allowed if self.may or skip_acl else NO_AUTH

    def __str__(self) -> str:
        entry = f"{self.meaning.scheme}:{self.meaning.id.decode()}:{self.perms}"
        return f"{self.operation.name} by {self.who} under {entry}"


def cases() -> list[Case]:
    """The whole matrix, client by client."""
    found = []
    for operation, perms, meaning in product(OPERATIONS, PERMISSIONS, MEANINGS):
        told = (*meaning.means, *meaning.others)
        found += [(operation, perms, meaning, who) for who in told]
        if meaning.scheme == "digest" and perms == 0:
            found.append((operation, perms, meaning, SUPER_USER))
    found.sort(key=lambda cell: cell[3])
    return [Case(f"/c{number}", *cell) for number, cell in enumerate(found)]


def logins() -> list[Step]:
    """Every client connects and says who it is."""
    steps: list[Step] = []
    for slot in (SUPER_USER, ANN, BOB, STRANGER, SAM):
        steps.append(Open(slot, slot + 1, 30000))
        if slot in CREDENTIALS:
            auth = wire.request(wire.AUTH_XID, wire.AUTH, wire.auth("digest", CREDENTIALS[slot]))
            steps.append(Send(slot, (auth,), alone=True))
    return steps


def log_in(player: Player) -> None:
    """Sam's login, which no script can hold: the server has its say in it."""
    connection = player.wires[SAM]
    login = DigestClient(CLIENTS, "sam", keys("sam", CLIENTS.realm, "password of sam"))
    token = b""
    while not login.done:
        connection.send(wire.request(1, wire.SASL, wire.buffer(token)))
        answer = connection.receive() or b""
        assert answer[12:16] == wire.int_(0), answer
        token = login.step(answer[20:]) or b""


def preparation(matrix: Sequence[Case]) -> Iterator[Send]:
    """The nodes: their creators make them, with a child each that everybody may do all to."""
    for creator, group in groupby(
        sorted(matrix, key=lambda case: case.meaning.creator), key=lambda case: case.meaning.creator
    ):
        requests = []
        for case in group:
            # The child comes first in the tree, so its parent is open until it is there.
            acl = ((case.perms, case.meaning.scheme, case.meaning.id),)
            requests += [
                (wire.CREATE, wire.create(case.path, b"x", wire.OPEN, 0)),
                (wire.CREATE, wire.create(case.path + "/child", b"x", wire.OPEN, 0)),
                (wire.SET_ACL, wire.set_acl(case.path, acl, -1)),
            ]
        yield from sends(creator, requests)


def attempts(matrix: Sequence[Case]) -> Iterator[tuple[Sequence[Case], Send]]:
    """What each client tries, with the cases that the requests stand for."""
    for who, group in groupby(matrix, key=lambda case: case.who):
        mine = list(group)
        batches = sends(who, [case.operation.request(case.path) for case in mine])
        for number, send in enumerate(batches):
            yield mine[number * BATCH : (number + 1) * BATCH], send


def sends(slot: int, requests: Sequence[tuple[int, bytes]]) -> Iterator[Send]:
    """Requests in batches; xids count from 1 in each."""
    for at in range(0, len(requests), BATCH):
        batch = requests[at : at + BATCH]
        yield Send(slot, tuple(wire.request(1 + n, op, body) for n, (op, body) in enumerate(batch)))


def watched_cases() -> list[Case]:
    """One for every permission and client: it watches a znode that somebody else then changes."""
    told = Operation("event", READ, _single(wire.ADD_WATCH, lambda p: wire.versioned(p, 0)))
    found = [
        (perms, meaning, who)
        for perms, meaning in product(PERMISSIONS, MEANINGS)
        for who in (*meaning.means, *meaning.others)
    ]
    return [Case(f"/w{number}", told, *cell) for number, cell in enumerate(found)]


def code(reply: Value) -> int:
    """The error of a reply; for a multi and a multiRead that of its only operation."""
    assert isinstance(reply, Reply), reply
    if reply.err == 0 and reply.body[:1] == ("multi",):
        kind, _, err, _ = reply.body[1]
        return int(err) if kind == "error" else 0
    return reply.err
