"""A client that never waits, and the model that knows what it will be told.

A session sends random requests without waiting for replies, its bytes cut at random places, and
reads when it likes. It alone writes below its own node and watches all of it, so each frame that
comes back is known beforehand: the events of a write, then its reply. When it goes on with another
connection, what was not answered by then may have been done, but only the first so many requests.

A counter that all write is never seen to go back, by whomever it is read.
"""

from __future__ import annotations

import base64
import hashlib
import random
import socket
import struct
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.harness import wire
from zkd import testing
from zkd.base.jute.protocol import Err

NAMES = ("a", "b", "c")
LONG, LONG_CHILDREN = "/long", 2500
"""Enough for a listing that takes several turns of the server's loop."""
LARGE, LARGE_BYTES = "/large", 400_000
COUNTER = "/counter"
SECRET = "/secret"
CREDENTIAL = b"me:word"
MINE = ((31, "digest", b"me:" + base64.b64encode(hashlib.sha1(CREDENTIAL).digest())),)
WITHIN_S = 60.0

Nodes = dict[str, tuple[bytes, int]]
"""Path -> data, version."""
Check = Callable[[int, bytes], None]


@dataclass
class Shared:
    """What all clients together know."""

    port: int
    counted: int = 0
    """The greatest value of the counter that anybody was told."""


@dataclass
class Expected:
    """One frame that is to come."""

    xid: int
    check: Check
    after: Nodes | None = None
    """The session's nodes as this request leaves them, if it writes."""


@dataclass
class Session:
    """A client that sends and reads as chance has it."""

    shared: Shared
    rng: random.Random
    root: str
    nodes: Nodes = field(default_factory=dict)
    expected: deque[Expected] = field(default_factory=deque)
    to_send: bytearray = field(default_factory=bytearray)
    come: bytearray = field(default_factory=bytearray)
    xid: int = 0
    answered: int = 0
    zxid: int = 0
    proven: bool = False
    done: Nodes = field(default_factory=dict)
    """The nodes after the last write that was answered."""

    def __post_init__(self) -> None:
        client = wire.Client(self.shared.port, timeout_ms=40_000)
        self.id, self.password = client.session.session, client.session.password
        assert client.call(wire.CREATE, wire.create(self.root, b"", wire.OPEN, 0))[0] == 0
        self._begin(client)

    def _begin(self, client: wire.Wire) -> None:
        self.socket = client.socket
        self.socket.setblocking(False)
        self.proven = False
        self._ask(wire.ADD_WATCH, wire.versioned(self.root, 1), self._fine)

    # -- what is asked -------------------------------------------------------------------------

    def _ask(self, op: int, body: bytes, check: Check, after: Nodes | None = None) -> None:
        self.xid += 1
        xid = {wire.PING: -2, wire.AUTH: -4}.get(op, self.xid)
        self.to_send += wire.frame(wire.request(xid, op, body))
        self.expected.append(Expected(xid, check, after))

    def ask_something(self) -> None:
        self.rng.choice(
            (
                self._write, self._write, self._write, self._multi, self._read, self._read,
                self._read_counter, self._count, self._read_long, self._read_large, self._prove,
                self._read_secret, self._sync,
            )
        )()  # fmt: skip

    def _fine(self, err: int, body: bytes) -> None:
        assert err == 0

    def _event(self, kind: int, path: str) -> None:
        def check(err: int, body: bytes) -> None:
            assert body == struct.pack(">iii", kind, 3, len(path)) + path.encode()

        self.expected.append(Expected(wire.EVENT_XID, check))

    def _change(self, nodes: Nodes) -> tuple[int, bytes, int, int, str]:
        """A random write on nodes: opcode, body, its error, the event's type, its path."""
        path = f"{self.root}/{self.rng.choice(NAMES)}"
        data = b"%d" % self.xid
        found = nodes.get(path)
        kind = self.rng.choice((wire.CREATE, wire.SET_DATA, wire.DELETE))
        if kind == wire.CREATE:
            if found is None:
                nodes[path] = data, 0
            body = wire.create(path, data, wire.OPEN, 0)
            return kind, body, 0 if found is None else Err.NODE_EXISTS, 1, path
        version = -1 if found is None else self.rng.choice((-1, found[1], found[1] + 1))
        err = Err.NO_NODE if found is None else 0
        if found is not None and version not in (-1, found[1]):
            err = Err.BAD_VERSION
        if kind == wire.DELETE:
            if not err:
                del nodes[path]
            return kind, wire.versioned(path, version), err, 2, path
        if not err and found is not None:
            nodes[path] = data, found[1] + 1
        return kind, wire.set_data(path, data, version), err, 3, path

    def _write(self) -> None:
        nodes = dict(self.nodes)
        op, body, err, event, path = self._change(nodes)
        self.nodes = nodes
        if not err:
            self._event(event, path)

        def check(got: int, _: bytes) -> None:
            assert got == err

        self._ask(op, body, check, nodes)

    def _multi(self) -> None:
        nodes = dict(self.nodes)
        ops = [self._change(nodes) for _ in range(self.rng.randint(1, 4))]
        failed = next((i for i, one in enumerate(ops) if one[2]), None)
        if failed is None:
            self.nodes = nodes
            for _, _, _, event, path in ops:
                self._event(event, path)

        def check(err: int, body: bytes) -> None:
            assert err == 0
            kind, _, code = struct.unpack_from(">i?i", body)
            assert (kind == -1) == (failed is not None)
            assert code == (ops[0][2] if failed == 0 else 0)

        self._ask(wire.MULTI, wire.multi((op, body) for op, body, *_ in ops), check, self.nodes)

    def _read(self) -> None:
        path = f"{self.root}/{self.rng.choice(NAMES)}"
        found = self.nodes.get(path)

        def check(err: int, body: bytes) -> None:
            assert err == (Err.NO_NODE if found is None else 0)
            if found is not None:
                data = wire.buffer(found[0])
                assert body.startswith(data)
                assert struct.unpack_from(">i", body, len(data) + 32)[0] == found[1]

        self._ask(wire.GET_DATA, wire.watched(path), check)

    def _count(self) -> None:
        self._ask(wire.SET_DATA, wire.set_data(COUNTER, b"", -1), self._counted(0))

    def _read_counter(self) -> None:
        self._ask(wire.EXISTS, wire.watched(COUNTER), self._counted(self.shared.counted))

    def _counted(self, least: int) -> Check:
        def check(err: int, body: bytes) -> None:
            version = struct.unpack_from(">i", body, 32)[0]
            assert err == 0
            assert version >= least, "what somebody was told is seen by all"
            self.shared.counted = max(self.shared.counted, version)

        return check

    def _read_long(self) -> None:
        def check(err: int, body: bytes) -> None:
            assert err == 0
            assert struct.unpack_from(">i", body)[0] == LONG_CHILDREN

        self._ask(wire.GET_CHILDREN, wire.watched(LONG), check)

    def _read_large(self) -> None:
        def check(err: int, body: bytes) -> None:
            assert err == 0
            assert len(body) == 4 + LARGE_BYTES + 68

        self._ask(wire.GET_DATA, wire.watched(LARGE), check)

    def _prove(self) -> None:
        self._ask(wire.AUTH, wire.auth("digest", CREDENTIAL), self._fine)
        self.proven = True

    def _read_secret(self) -> None:
        wanted = 0 if self.proven else Err.NO_AUTH

        def check(err: int, _: bytes) -> None:
            assert err == wanted

        self._ask(wire.GET_DATA, wire.watched(SECRET), check)

    def _sync(self) -> None:
        self._ask(wire.SYNC, wire.text("/"), self._fine)

    # -- what comes and goes -------------------------------------------------------------------

    def send_some(self) -> None:
        size = self.rng.choice((1, 7, 100, 5000, 1 << 20))
        try:
            del self.to_send[: self.socket.send(self.to_send[:size])]
        except BlockingIOError:
            pass
        except BrokenPipeError, ConnectionResetError:
            self.move()

    def receive_some(self) -> None:
        try:
            data = self.socket.recv(self.rng.choice((100, 1 << 16, 1 << 20)))
        except BlockingIOError:
            return
        except ConnectionResetError:
            data = b""
        if not data:
            self.move()
            return
        self.come += data
        while len(self.come) >= 4:
            end = 4 + int.from_bytes(self.come[:4], "big")
            if len(self.come) < end:
                return
            self._take(bytes(self.come[4:end]))
            del self.come[:end]

    def _take(self, reply: bytes) -> None:
        xid, zxid, err = struct.unpack_from(">iqi", reply)
        wanted = self.expected.popleft()
        assert xid == wanted.xid
        if xid != -4:  # logins have no zxid
            assert zxid >= self.zxid
            self.zxid = zxid
        wanted.check(err, reply[16:])
        if wanted.after is not None:
            self.done = wanted.after
        self.answered += 1

    def move(self) -> None:
        """Go on with another connection; what it finds is what the first of the requests that were
        not answered have made of it."""
        if self.rng.random() < 0.5:
            self.socket.close()
        old, self.socket = self.socket, socket.socket()
        possible = [self.done, *(one.after for one in self.expected if one.after is not None)]
        client = self._attached()
        old.close()
        self.socket.close()
        self.expected.clear()
        self.to_send.clear()
        self.come.clear()
        found: Nodes = {}
        for path in (f"{self.root}/{name}" for name in NAMES):
            err, body = client.call(wire.GET_DATA, wire.watched(path))
            if err == 0:
                size = int.from_bytes(body[:4], "big")
                version = struct.unpack_from(">i", body, 4 + size + 32)[0]
                found[path] = body[4 : 4 + size], version
        assert found in possible
        self.nodes = self.done = found
        self._begin(client)

    def _attached(self) -> wire.Client:
        end = time.monotonic() + WITHIN_S
        while True:
            try:
                client = wire.Client(
                    self.shared.port,
                    timeout_s=WITHIN_S,
                    zxid=self.zxid,
                    timeout_ms=40_000,
                    session=self.id,
                    password=self.password,
                )
                assert client.session.session == self.id, "the session is lost"
            except TimeoutError, ConnectionError:
                assert time.monotonic() < end
                time.sleep(0.01)
            else:
                return client


def prepare(server: testing.Server) -> None:
    """The nodes that all use."""
    client = wire.Client(server.port)
    for path, data, acl in (
        (LONG, b"", wire.OPEN),
        (LARGE, bytes(LARGE_BYTES), wire.OPEN),
        (COUNTER, b"", wire.OPEN),
        (SECRET, b"", MINE),
    ):
        assert client.call(wire.CREATE, wire.create(path, data, acl, 0))[0] == 0
    names = (wire.create(f"{LONG}/{i}", b"", wire.OPEN, 0) for i in range(LONG_CHILDREN))
    assert client.call(wire.MULTI, wire.multi((wire.CREATE, name) for name in names))[0] == 0
    client.close()


def created(server: testing.Server, path: str) -> wire.Client:
    """A session that has made a node."""
    client = wire.Client(server.port)
    err, _ = client.call(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))
    assert err == 0
    return client


def sets(path: str, count: int, data: bytes = b"x") -> list[bytes]:
    """Pipelined requests with the xids 100, 101 ..."""
    body = wire.set_data(path, data, -1)
    return [wire.request(100 + i, wire.SET_DATA, body) for i in range(count)]


def answers(client: wire.Client, count: int) -> list[int]:
    """The error codes of so many replies, whose order is checked."""
    found = []
    for i in range(count):
        reply = client.receive()
        assert reply is not None
        xid, _zxid, err = struct.unpack_from(">iqi", reply)
        assert xid == 100 + i
        found.append(err)
    return found
