"""A client of the ZooKeeper protocol that sends whatever a test gives it, right or wrong.

Independent of zkd's own codec on purpose: a shared mistake would hide. Encoders build request
payloads (no length in front); `Wire` is one connection: bytes out, frames in, nothing interpreted.
A path may be `bytes` where no str stands for it, and `None` is a null string or buffer.
Source: zookeeper.jute and the client protocol's framing.
"""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self
from weakref import WeakSet

Text = str | bytes | None
Acl = tuple[int, Text, Text]  # perms, scheme, id

NOTIFICATION, CREATE, DELETE, EXISTS, GET_DATA, SET_DATA = 0, 1, 2, 3, 4, 5
GET_ACL, SET_ACL, GET_CHILDREN, SYNC, PING, GET_CHILDREN2 = 6, 7, 8, 9, 11, 12
CHECK, MULTI, CREATE2, RECONFIG, CHECK_WATCHES, REMOVE_WATCHES = 13, 14, 15, 16, 17, 18
CREATE_CONTAINER, DELETE_CONTAINER, CREATE_TTL, MULTI_READ = 19, 20, 21, 22
AUTH, SET_WATCHES, SASL, GET_EPHEMERALS, GET_ALL_CHILDREN_NUMBER = 100, 101, 102, 103, 104
SET_WATCHES2, ADD_WATCH, WHO_AM_I = 105, 106, 107
CREATE_SESSION, CLOSE_SESSION, ERROR = -10, -11, -1

PING_XID, EVENT_XID, AUTH_XID, SET_WATCHES_XID = -2, -1, -4, -8
OPEN: tuple[Acl, ...] = ((31, "world", "anyone"),)
NO_PASSWORD = bytes(16)
_REPLY_HEADER = struct.Struct(">iqi")
FRAME_BYTES_MAX = 1 << 26  # a length above this is a broken server, not a long answer

OP_NAMES: dict[int, str] = {
    value: name.lower()
    for name, value in list(globals().items())
    if name.isupper() and isinstance(value, int) and not name.endswith(("XID", "MAX"))
}


PERSISTENT, EPHEMERAL, SEQUENTIAL = 0, 1, 2  # flags of create
DATA_CHANGED, CHILDREN_CHANGED = 3, 4  # types of events
NO_NODE, BAD_VERSION, SESSION_EXPIRED, SESSION_MOVED = -101, -103, -112, -118
PASSWORD_BYTES = 16


class Malformed(Exception):
    """A server's message that is not as it must be."""


class ServerSilent(Exception):
    """The server kept the connection and sent nothing within the deadline."""


def int_(value: int) -> bytes:
    return struct.pack(">i", value)


def long(value: int) -> bytes:
    return struct.pack(">q", value)


def buffer(value: bytes | None) -> bytes:
    return int_(-1) if value is None else int_(len(value)) + value


def text(value: Text) -> bytes:
    return buffer(value.encode("utf-8", "surrogatepass") if isinstance(value, str) else value)


def vector(items: Iterable[bytes] | None) -> bytes:
    if items is None:
        return int_(-1)
    encoded = list(items)
    return int_(len(encoded)) + b"".join(encoded)


def texts(values: Iterable[Text] | None) -> bytes:
    return vector(None if values is None else (text(value) for value in values))


def acls(entries: Iterable[Acl] | None) -> bytes:
    if entries is None:
        return int_(-1)
    if entries is OPEN:
        return _OPEN  # nearly all; some tests make a million nodes
    return vector(int_(perms) + text(scheme) + text(id_) for perms, scheme, id_ in entries)


_OPEN = acls(list(OPEN))


def request(xid: int, op: int, body: bytes = b"") -> bytes:
    """The payload of a frame: RequestHeader, then the record."""
    return struct.pack(">ii", xid, op) + body


def create(path: Text, data: bytes | None, acl: Iterable[Acl] | None, flags: int) -> bytes:
    return text(path) + buffer(data) + acls(acl) + int_(flags)


def create_ttl(
    path: Text, data: bytes | None, acl: Iterable[Acl] | None, flags: int, ttl_ms: int
) -> bytes:
    return create(path, data, acl, flags) + long(ttl_ms)


def versioned(path: Text, version: int) -> bytes:
    """The body of delete and check."""
    return text(path) + int_(version)


def set_data(path: Text, data: bytes | None, version: int) -> bytes:
    return text(path) + buffer(data) + int_(version)


def set_acl(path: Text, acl: Iterable[Acl] | None, version: int) -> bytes:
    return text(path) + acls(acl) + int_(version)


def watched(path: Text, watch: int = 0) -> bytes:
    """The body of exists, getData, getChildren, getChildren2; `watch` goes out as one byte."""
    return text(path) + bytes([watch])


def auth(scheme: Text, credential: bytes | None, kind: int = 0) -> bytes:
    return int_(kind) + text(scheme) + buffer(credential)


def set_watches(zxid: int, lists: Sequence[Iterable[Text] | None]) -> bytes:
    """Three lists (data, exist, child) for setWatches, five for setWatches2."""
    return long(zxid) + b"".join(texts(paths) for paths in lists)


def multi(ops: Iterable[tuple[int, bytes]]) -> bytes:
    """MultiHeader and record of each operation, then the closing header."""
    parts = [int_(op) + b"\0" + int_(-1) + body for op, body in ops]
    return b"".join(parts) + int_(-1) + b"\1" + int_(-1)


def connect_request(
    *,
    zxid: int = 0,
    timeout_ms: int = 30000,
    session: int = 0,
    password: bytes | None = NO_PASSWORD,
    read_only: bytes = b"\0",
    protocol: int = 0,
) -> bytes:
    """ConnectRequest; `read_only` is b"" for the clients that do not send that byte."""
    head = struct.pack(">iqiq", protocol, zxid, timeout_ms, session)
    return head + buffer(password) + read_only


def frame(payload: bytes) -> bytes:
    return int_(len(payload)) + payload


@dataclass(frozen=True, slots=True)
class Connected:
    """A ConnectResponse. `session` 0 means that the server refused the session."""

    protocol: int
    timeout_ms: int
    session: int
    password: bytes
    rest: bytes  # the readOnly byte, if the request had one


def connected(payload: bytes) -> Connected:
    protocol, timeout_ms, session, length = struct.unpack_from(">iiqi", payload)
    end = 20 + max(length, 0)
    return Connected(protocol, timeout_ms, session, payload[20:end], payload[end:])


@dataclass(frozen=True, slots=True)
class Reply:
    """A reply's header and what follows it."""

    xid: int
    zxid: int
    err: int
    body: bytes


def reply(payload: bytes) -> Reply:
    if len(payload) < _REPLY_HEADER.size:
        raise Malformed(f"a reply of {len(payload)} bytes")
    xid, zxid, err = _REPLY_HEADER.unpack_from(payload)
    return Reply(xid, zxid, err, payload[_REPLY_HEADER.size :])


def event(body: bytes) -> tuple[int, int, str]:
    """Type, state and path of a watch event."""
    reader = Body(body)
    return reader.int_(), reader.int_(), reader.string()


RAW_STAT = struct.Struct(">qqqqiiiqiiq")
"""czxid mzxid ctime mtime version cversion aversion ephemeralOwner dataLength numChildren pzxid"""


@dataclass(frozen=True, slots=True)
class Stat:
    """Of a znode's Stat what tests read most."""

    czxid: int
    mzxid: int
    version: int
    owner: int


class Body:
    """Reads a reply's body from the left."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0

    def int_(self) -> int:
        value: int = struct.unpack_from(">i", self.data, self.at)[0]
        self.at += 4
        return value

    def string(self) -> str:
        length = max(self.int_(), 0)
        self.at += length
        if self.at > len(self.data):
            raise Malformed("a string beyond its message")
        return self.data[self.at - length : self.at].decode()

    def strings(self) -> list[str]:
        return [self.string() for _ in range(self.int_())]

    def stat(self) -> Stat:
        czxid, mzxid, _, _, version, _, _, owner, *_ = RAW_STAT.unpack_from(self.data, self.at)
        self.at += RAW_STAT.size
        return Stat(czxid, mzxid, version, owner)

    def multi_stats(self) -> tuple[list[Stat], int]:
        """The stats of a multi of setData and check, or [] and the error that it ended with."""
        stats: list[Stat] = []
        error = 0
        while True:
            kind, done, err = struct.unpack_from(">ibi", self.data, self.at)
            self.at += 9
            if done:
                return ([], error) if error else (stats, 0)
            if kind == -1:
                error = error or err
                self.int_()
            elif kind == SET_DATA:
                stats.append(self.stat())
            elif kind != CHECK:
                raise Malformed(f"a result of type {kind} in a multi of setData")


_connections: WeakSet[Wire] = WeakSet()


def drop_all() -> None:
    """Close every connection that is still open: a test that fails leaves them, and Python would
    report them as a fault of a later test."""
    for connection in list(_connections):
        connection.drop()


class Wire:
    """One TCP connection. `closed` turns true at the server's FIN or RST."""

    def __init__(
        self, port: int, timeout_s: float = 10.0, host: str = "127.0.0.1", source: str = ""
    ) -> None:
        """`source`: the address to come from, such as 127.0.0.2."""
        self.socket = socket.create_connection((host, port), timeout_s, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.address = f"{host}:{port}"
        self.timeout_s = timeout_s
        self.closed = False
        self._pending = bytearray()
        _connections.add(self)

    def send(self, *payloads: bytes) -> None:
        """Send payloads as frames, with one call."""
        self.send_raw(b"".join(map(frame, payloads)))

    def send_raw(self, data: bytes) -> None:
        try:
            self.socket.sendall(data)
        except BrokenPipeError, ConnectionResetError:
            pass  # what the server sent before it closed can still be read

    def receive(self) -> bytes | None:
        """The next frame's payload, or None when the server closed the connection."""
        while True:
            pending = self._pending
            if len(pending) >= 4:
                length = int.from_bytes(pending[:4], "big", signed=True)
                if not 0 <= length <= FRAME_BYTES_MAX:
                    raise ValueError(f"the server sent a frame of length {length}")
                if len(pending) >= 4 + length:
                    payload = bytes(pending[4 : 4 + length])
                    del pending[: 4 + length]
                    return payload
            if not self._fill():
                return None

    def receive_raw(self) -> bytes:
        """All that comes until the server closes, frames or not."""
        while self._fill():
            pass
        data = bytes(self._pending)
        self._pending.clear()
        return data

    def _fill(self) -> bool:
        if self.closed:
            return False
        try:
            data = self.socket.recv(1 << 18)
        except TimeoutError:
            raise ServerSilent(f"{self.address}: nothing within {self.timeout_s} s") from None
        except ConnectionResetError:
            data = b""
        if not data:
            self.closed = True
            return False
        self._pending += data
        return True

    def is_read(self) -> bool:
        """Whether a server on this machine has read all that was sent. /proc/net/tcp may lack a
        connection while others come and go; the answer is then False."""
        ends = tuple(
            f":{end[1]:04X}" for end in (self.socket.getpeername(), self.socket.getsockname())
        )
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines()[1:])
        return any(
            (row[1][-5:], row[2][-5:]) == ends and row[4].endswith(":00000000") for row in rows
        )

    def wait_closed(self) -> bytes:
        """Read until the server closes; what came before that."""
        return self.receive_raw()

    def drop(self) -> None:
        """Close without a word, as a client whose network went away."""
        self.socket.close()
        self.closed = True


class Client(Wire):
    """A session on a connection, for tests that need one plainly: `call` gives err and body."""

    def __init__(
        self,
        port: int,
        timeout_s: float = 10.0,
        host: str = "127.0.0.1",
        source: str = "",
        **connect: object,
    ) -> None:
        super().__init__(port, timeout_s, host, source)
        try:
            self.send(connect_request(**connect))  # type: ignore[arg-type]
            answer = self.receive()
            if answer is None:
                raise ConnectionError("the server closed the connection instead of a session")
        except BaseException:
            self.drop()
            raise
        self.session = connected(answer)
        self.events: list[tuple[int, str]] = []  # type, path
        self.xid = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Drop the connection; the session is left to expire."""
        self.drop()

    def begin(self, op: int, body: bytes = b"") -> int:
        """Send one request without waiting for its reply; its xid."""
        self.xid += 1
        xid = {PING: PING_XID, AUTH: AUTH_XID, SET_WATCHES: SET_WATCHES_XID}.get(op, self.xid)
        self.send(request(xid, op, body))
        return xid

    def next(self) -> Reply:
        """The next reply; events on the way go to `events`."""
        while (payload := self.receive()) is not None:
            found = reply(payload)
            if found.xid != EVENT_XID:
                return found
            kind, _state, path = event(found.body)
            self.events.append((kind, path))
        raise ConnectionError("the server closed the connection instead of a reply")

    def call(self, op: int, body: bytes = b"") -> tuple[int, bytes]:
        """Send one request and wait for its reply: its error and its body."""
        xid = self.begin(op, body)
        found = self.next()
        while found.xid == PING_XID != xid:  # a member sends one to a client that has to wait
            found = self.next()
        if found.xid != xid:
            raise ValueError(f"reply with xid {found.xid}, expected {xid}")
        return found.err, found.body

    def ask(self, op: int, body: bytes = b"") -> Body:
        """`call`, of a request that must not fail."""
        err, answer = self.call(op, body)
        assert err == 0, f"{OP_NAMES.get(op, op)}: error {err}"
        return Body(answer)

    def round_trip_s(self) -> float:
        """How long a ping takes, in seconds."""
        begin = time.monotonic()
        self.call(PING)
        return time.monotonic() - begin

    def close(self) -> None:
        """End the session as a client does, and the connection."""
        if not self.closed:
            self.call(CLOSE_SESSION)
        self.drop()
