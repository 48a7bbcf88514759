"""A front-end under random clients, commits and faults, against a model: a dict for each zxid.

The model gets the peer's effects, so it has no rules for writes. After a run, each connection's
replies and events are compared with what the model expects at the zxid of each reply.
"""

from __future__ import annotations

import random
from typing import NamedTuple

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import CONN, EFFECTS, ERR, XID, ZXID
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.server.frontend.connections import states
from zkd.server.frontend.reading import reads
from zkd.server.frontend.serving import pipeline
from zkd.tree import effects as fx
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import client_stat, owner

PATHS = ("/", "/a", "/a", "/b", "/a/x", "/a/y", "/a/z", "/b/é")
ADDRESSES = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
ACLS = (
    wire.OPEN,
    wire.OPEN,
    ((Perm.READ, "ip", "10.0.0.1"), (30, "world", "anyone")),
    ((Perm.ALL, "ip", "10.0.0.2"), (14, "world", "anyone")),
)
ENTRIES = {wire.acls(acl): acl for acl in ACLS} | {None: wire.OPEN}
LISTS = (Op.GET_CHILDREN, Op.GET_CHILDREN2)
WATCHABLE = (Op.GET_DATA, Op.EXISTS, *LISTS)
WRITES = (Op.CREATE, Op.DELETE, Op.SET_DATA, Op.SET_ACL, Op.MULTI, Op.CLOSE_SESSION)
CHILDREN_CHANGED = 4


class Request(NamedTuple):
    xid: int
    op: int
    path: str
    watch: int
    least_zxid: int
    """What any client of the server could have seen when this request was sent."""


def apply(tree, effect) -> None:
    """Apply an effect to a tree, which maps each path to its data, stat and ACL."""
    kind, path = effect[fx.KIND], effect[fx.PATH]
    if kind == fx.CREATED:
        tree[path] = effect[fx.DATA], effect[fx.NEW_STAT], effect[fx.NEW_ACL]
    elif kind == fx.DELETED:
        del tree[path]
    elif kind < fx.SESSION:
        data, _, acl = tree[path]
        data = effect[fx.DATA] if kind == fx.CHANGED else data
        tree[path] = data, effect[fx.NEW_STAT], effect[fx.NEW_ACL] if kind == fx.ACL else acl


def parent_of(path: str) -> str:
    return path.rpartition("/")[0] or "/"


def children(tree, path: str) -> list[str]:
    return sorted(
        child.rpartition("/")[2] for child in tree if child != "/" and parent_of(child) == path
    )


def with_sorted_names(op: int, body: bytes) -> bytes:
    """A listing has no order. In these multiReads, it is the last result."""
    start = body.rfind(wire.int_(Op.GET_CHILDREN) + bytes(5)) + 9 if op == Op.MULTI_READ else 0
    if not body or op not in (*LISTS, Op.MULTI_READ) or body[-22:-17] == b"\xff\xff\xff\xff\0":
        return body
    reader = wire.Body(body[start:])
    return body[:start] + wire.texts(sorted(reader.strings())) + body[start + reader.at :]


class User:
    """A connection, what it has sent, and the watches that the model gives it."""

    def __init__(self, front: InOneProcess, client, address: str) -> None:
        self.client, self.address = client, address
        self.number, self.session = client.connection.number, client.connection.session
        self.requests: list[Request] = []
        self.unsent = b""
        self.may_be_closed = False
        self.watches: set[tuple[str, str]] = set()
        self.zxid = front.frontend.applied.zxid

    def may(self, acl: bytes | None, perm: int = Perm.READ) -> bool:
        return any(
            perms & perm and name in ("anyone", self.address) for perms, _, name in ENTRIES[acl]
        )

    def result(self, tree, op: int, path: str) -> tuple[int, bytes]:
        """Return the error code and the body for a read of one znode."""
        if (path or "/") not in tree:
            return Err.NO_NODE, b""
        data, stat, acl = tree[path or "/"]
        if not self.may(acl, Perm.READ | Perm.ADMIN if op == Op.GET_ACL else Perm.READ):
            return Err.NO_AUTH, b""
        stat, names = client_stat(stat, TreeSettings()), children(tree, path or "/")
        later = [name for name in names if name > "x"]
        below = [other for other in tree if other.startswith(path.rstrip("/") + "/")]
        return 0, {
            Op.GET_DATA: wire.buffer(data) + stat,
            Op.EXISTS: stat,
            Op.GET_CHILDREN: wire.texts(names),
            Op.GET_CHILDREN2: wire.texts(names) + stat,
            Op.GET_CHILDREN_PAGE: wire.texts(later[:1]) + bytes([len(later) > 1]) + stat,
            Op.GET_ALL_CHILDREN_NUMBER: wire.int_(len(below) - (path == "/")),
            Op.GET_ACL: wire.acls(ENTRIES[acl]) + stat,
        }[op]

    def read(self, tree, request: Request) -> tuple[int, bytes]:
        """Return the error code and the body for a request that the front-end answers itself."""
        _, op, path, watch, _ = request
        if op == Op.PING:
            return 0, b""
        if op == Op.ADD_WATCH:
            self.watches.add(("recursive" if watch else "persistent", path))
            return 0, bytes(4)
        if op in (Op.CHECK_WATCHES, Op.REMOVE_WATCHES):
            named = (("child", "data")[watch], path)
            err = 0 if named in self.watches else Err.NO_WATCHER
            self.watches -= {named} if op == Op.REMOVE_WATCHES else set()
            return err, b""
        if op == Op.GET_EPHEMERALS:
            owned = [other for other in tree if owner(tree[other][1]) == self.session]
            return 0, wire.texts(sorted(other for other in owned if other.startswith(path)))
        if op == Op.MULTI_READ:
            body = b""
            for part in (Op.GET_DATA, Op.GET_CHILDREN):
                err, result = self.result(tree, part, path)
                head = wire.int_(-1 if err else part) + b"\0" + wire.int_(err)
                body += head + (wire.int_(err) if err else result)
            return 0, body + wire.multi([])
        err, body = self.result(tree, op, path)
        if watch and op in WATCHABLE and (not err or (op, err) == (Op.EXISTS, Err.NO_NODE)):
            self.watches.add(("child" if op in LISTS else "data", path))
        return err, body

    def events(self, tree, txn) -> list[tuple[int, int, str]]:
        """Return the zxid, type and path of the events that `txn` on `tree` sends to this user."""
        events, tree = [], dict(tree)
        for effect in txn[EFFECTS]:
            kind, path = effect[fx.KIND], effect[fx.PATH]
            if kind <= fx.CHANGED:
                once = {("data", path), ("child", path)} if kind == fx.DELETED else {("data", path)}
                above = {path, parent_of(path), "/"}
                lasting = {("persistent", path), *(("recursive", one) for one in above)}
                acl = effect[fx.NEW_ACL] if kind == fx.CREATED else tree[path][2]
                if self.watches & (once | lasting) and self.may(acl):
                    events.append((txn[ZXID], kind, path))
                self.watches -= once
            if kind in (fx.CREATED, fx.DELETED):
                parent = parent_of(path)
                watching = self.watches & {("child", parent), ("persistent", parent)}
                if watching and self.may(tree[parent][2]):
                    events.append((txn[ZXID], CHILDREN_CHANGED, parent))
                self.watches.discard(("child", parent))
            apply(tree, effect)
        return events


class World:
    """The front-end's clients, peer, storage and fellow front-end, which act at random."""

    def __init__(self, front: InOneProcess, seed: int) -> None:
        self.front, self.peer, self.chance = front, front.peer, random.Random(seed)
        paths = ("/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota")
        self.trees = [{path: self.peer.tree.node(path) for path in paths}]
        self.txns = [None]
        self.synced: dict[tuple[int, int], int] = {}
        self.durable = self.tree_version = 0
        self.board = front.frontend.child.board.view
        self.everyone: list[User] = []
        self.users = [self.connect(address) for address in ADDRESSES]

    def connect(self, address: str) -> User:
        client = self.front.connect(address)
        client.send(wire.frame(wire.connect_request()))
        self.settle()
        client.transport.written = b""
        self.everyone.append(User(self.front, client, address))
        return self.everyone[-1]

    def request(self, user: User) -> bytes:
        chance = self.chance
        path, watch, acl = chance.choice(PATHS), int(chance.random() < 0.3), chance.choice(ACLS)
        data = chance.choice((None, b"", b"%d" % len(self.txns), chance.randbytes(5000)))
        flags = wire.EPHEMERAL if path.count("/") == 2 and watch else 0
        write = chance.choice(
            [
                *[(Op.CREATE, wire.create(path, data, acl, flags))] * 3,
                *[(Op.SET_DATA, wire.set_data(path, data, -1))] * 2,
                (Op.DELETE, wire.versioned(path, -1)),
            ]
        )
        other = (Op.SET_DATA, wire.set_data("/a", b"multi", -1))
        if chance.random() < 0.5:
            path = "" if path == "/" and not watch and chance.random() < 0.5 else path
            op, body = chance.choice(WATCHABLE), wire.watched(path, watch)
        else:
            parts = [(part, wire.watched(path)) for part in (Op.GET_DATA, Op.GET_CHILDREN)]
            op, body = chance.choice(
                [
                    *[write] * 8,
                    (Op.MULTI, wire.multi([write, other])),
                    (Op.SET_ACL, wire.set_acl(path.replace("/", "/a", path == "/"), acl, -1)),
                    (Op.SYNC, wire.text(path)),
                    (Op.PING, b""),
                    (Op.GET_ACL, wire.text(path)),
                    (Op.GET_EPHEMERALS, wire.text(path)),
                    (Op.GET_ALL_CHILDREN_NUMBER, wire.text(path)),
                    (Op.GET_CHILDREN_PAGE, wire.text(path) + wire.text("x") + wire.int_(1)),
                    (Op.MULTI_READ, wire.multi(parts)),
                    (chance.choice((Op.ADD_WATCH, Op.CHECK_WATCHES)), b""),
                    (Op.REMOVE_WATCHES if chance.random() < 0.8 else Op.CLOSE_SESSION, b""),
                ]
            )
            if op in (Op.ADD_WATCH, Op.CHECK_WATCHES, Op.REMOVE_WATCHES):
                body = wire.text(path) + wire.int_(watch + (op != Op.ADD_WATCH))
        xid = wire.PING_XID if op == Op.PING else len(user.requests) + 1
        user.requests.append(Request(xid, op, path, watch, max(self.board)))
        user.may_be_closed |= op == Op.CLOSE_SESSION
        return wire.frame(wire.request(xid, op, body))

    def send(self) -> None:
        """A client sends a few requests, of which the last may be incomplete."""
        place = self.chance.randrange(len(self.users))
        if self.users[place].client.state == states.CLOSED:
            self.users[place] = self.connect(ADDRESSES[place])
        user = self.users[place]
        data = user.unsent + b"".join(self.request(user) for _ in range(self.chance.randint(1, 6)))
        size = self.chance.choice((len(data), len(data), len(data) - self.chance.randint(1, 11)))
        user.unsent = data[size:]
        user.client.feed(data[:size])

    def read_alike(self) -> None:
        """Idle clients send the same reads, which the cache may answer."""
        self.settle()
        op, paths = self.chance.choice(WATCHABLE), self.chance.sample(PATHS, 4)
        for user in self.users:
            data, user.unsent = user.unsent, b""
            for path in paths:
                user.requests.append(Request(len(user.requests) + 1, op, path, 0, max(self.board)))
                data += wire.frame(wire.request(len(user.requests), op, wire.watched(path)))
            user.client.feed(data)

    def prepare(self) -> tuple[list, list]:
        txns, answers = self.peer.prepare()
        for txn in txns:
            self.txns.append(txn)
            self.trees.append(dict(self.trees[-1]))
            for effect in txn[EFFECTS]:
                apply(self.trees[-1], effect)
        self.synced |= {(number, xid): zxid for number, xid, zxid, *_ in answers}
        return txns, answers

    def propose(self) -> None:
        self.front.frontend.to_peer.flush()
        self.peer.announce(*self.prepare())

    def commit(self, zxid: int | None = None) -> None:
        least = max(self.durable, self.board[1])
        self.durable = self.chance.randint(least, self.peer.zxid) if zxid is None else zxid
        self.peer.tell(bus.DurableMessage, 0, self.durable, 0, self.tree_version)

    def show_elsewhere(self) -> None:
        """The other front-end applies transactions that this one does not know to be durable."""
        self.board[1] = self.peer.zxid

    def write_tree_file(self) -> None:
        self.peer.store(flush=True)
        self.tree_version += 1
        self.commit(self.peer.zxid)

    def lose_transactions(self) -> None:
        """The peer restarts, and its last transactions are only in the log or in the tree file."""
        in_tree_file = self.chance.random() < 0.5
        self.front.frontend.to_peer.flush()
        self.prepare()
        self.peer.store(flush=in_tree_file)
        self.durable = self.peer.zxid
        for user in self.users:
            connection = user.client.connection
            user.may_be_closed |= bool(connection.forwarded())
            user.may_be_closed |= in_tree_file and connection.watching
        self.peer.begin_again()

    def fill_or_drain_socket(self) -> None:
        client = self.chance.choice(self.users).client
        if client.transport.is_full or self.chance.random() < 0.5:
            client.drain()
        else:
            client.transport.is_full = True

    def settle(self) -> None:
        """Let all requests that have arrived be answered."""
        connections = self.front.frontend.clients.connections.values()
        for user in self.everyone:
            user.client.drain()
        for _ in range(200):
            self.propose()
            self.commit(self.peer.zxid)
            self.front.iterate()
            if not any(one.pending or one.state != states.OPEN for one in connections):
                return
        raise AssertionError("a connection is stuck")

    def run(self, steps: int) -> None:
        weights = {
            self.send: 35, self.propose: 20, self.commit: 20, self.front.iterate: 10,
            self.fill_or_drain_socket: 5, self.show_elsewhere: 4, self.write_tree_file: 2,
            self.lose_transactions: 2, self.read_alike: 5,
        }  # fmt: skip
        for step in self.chance.choices(list(weights), list(weights.values()), k=steps):
            step()
            self.front.check()
            assert self.board[0] == self.front.frontend.applied.zxid <= self.durable
        for user in self.users:
            if user.unsent:
                user.client.feed(user.unsent)
        self.settle()

    def verify(self, user: User) -> None:
        """Compare all that a connection has received with the model."""
        written = {txn[XID]: txn for txn in self.txns[1:] if txn[CONN] == user.number}
        requests, events, last_op = iter(user.requests), [], None

        def advance(zxid: int) -> list[tuple[int, int, str]]:
            assert zxid >= user.zxid
            passed, user.zxid = range(user.zxid + 1, zxid + 1), zxid
            return [one for at in passed for one in user.events(self.trees[at - 1], self.txns[at])]

        for xid, zxid, err, body in user.client.replies():
            if xid == wire.EVENT_XID:
                events.append((zxid, *wire.event(body)[::2]))
                continue
            request = next(requests)
            assert (xid, last_op == Op.CLOSE_SESSION) == (request.xid, False)
            assert zxid >= max(request.least_zxid, user.zxid + (request.op in WRITES)), request
            assert events == advance(zxid), request
            events, last_op = [], request.op
            if request.op in WRITES:
                assert (zxid, err) == (written[xid][ZXID], written[xid][ERR])
            elif request.op == Op.SYNC:
                assert (err, body) == (0, wire.text(request.path))
                assert zxid >= self.synced[user.number, xid]
            else:
                found = err, with_sorted_names(request.op, body)
                assert found == user.read(self.trees[zxid], request), request
        last_events = advance(self.peer.zxid)
        if user.client.state == states.CLOSED:
            assert user.may_be_closed
            assert events == last_events[: len(events)]
        else:
            assert (events, list(requests)) == (last_events, [])
            assert user.client.connection.pending_bytes == 0


@pytest.mark.parametrize(("seed", "turn_s", "frontends"), [(1, 60, 2), (2, -1, 64)])
def test_replies_and_events_are_those_of_the_model(begin, monkeypatch, seed, turn_s, frontends):
    """As plain Python, two children make a long listing, and no turn or every turn is too long."""
    monkeypatch.setattr(reads, "SLICE_NAMES", 1)
    monkeypatch.setattr(pipeline, "TURN_S", turn_s)
    world = World(begin(frontends=str(frontends), **{"cache.bytes": "8MB"}), seed)
    world.run(200)
    for user in world.everyone:
        world.verify(user)
    frontend = world.front.frontend
    assert frontend.to_peer.in_flight == frontend.unread.room.promised == 0
    assert frontend.reporters.counters.fast_reads > 0
    assert frontend.replica.events > 0
