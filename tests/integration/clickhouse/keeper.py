"""A client of ClickHouse Keeper's operations, written from the protocol and not from zkd's code."""

from __future__ import annotations

import struct
from typing import ClassVar

from tests.harness import wire
from tests.harness.waiting import until

FILTERED_LIST, CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE = range(500, 504)
ALL, PERSISTENT, EPHEMERAL = range(3)
ON = {"clickhouse.extensions": True}
FLAGS = "/keeper/feature_flags"
SYSTEM_ERROR, MARSHALLING, INCONSISTENCY, BAD_ARGUMENTS = -1, -5, -2, -8
NO_NODE, NO_AUTH, BAD_VERSION, NODE_EXISTS, NOT_EMPTY, QUOTA = -101, -102, -103, -110, -111, -125

_FIELDS = {
    wire.CREATE: ("string",),
    CREATE_IF_NOT_EXISTS: ("string",),
    wire.CREATE2: ("string", "stat"),
    wire.SET_DATA: ("stat",),
    wire.EXISTS: ("stat",),
    wire.GET_DATA: ("string", "stat"),
    wire.GET_CHILDREN: ("strings",),
    wire.GET_CHILDREN2: ("strings", "stat"),
    FILTERED_LIST: ("strings", "stat"),
}


def _record(op, body):
    values = [getattr(body, field)() for field in _FIELDS.get(op, ())]
    return tuple(sorted(value) if isinstance(value, list) else value for value in values)


def decode(op, err, data):
    """Return an error code or the fields of a reply; for a multi, a list of (opcode, either). As in
    ClickHouse, the reply must be consumed exactly."""
    body = wire.Body(data)
    if err:
        result = err
    elif op not in (wire.MULTI, wire.MULTI_READ):
        result = _record(op, body)
    else:
        result = []
        while True:
            kind, done, code = struct.unpack_from(">ibi", data, body.at)
            body.at += 9
            if done:
                break
            if kind == wire.ERROR:
                assert body.int_() == code
            result.append((kind, code if code or kind == wire.ERROR else _record(kind, body)))
    assert body.at == len(data)
    return result


class Client(wire.Client):
    made: ClassVar[list[Client]] = []
    """Keeps each client until the end of its test, which closes all connections."""

    def __init__(self, port, timeout_s=10.0):
        super().__init__(port, timeout_s)
        self.made.append(self)

    def do(self, op, body):
        return decode(op, *self.call(op, body))

    def make(self, *paths, acl=wire.OPEN, flags=0):
        for start in range(0, len(paths), 1000):
            some = paths[start : start + 1000]
            creates = [(wire.CREATE, wire.create(path, b"", acl, flags)) for path in some]
            assert self.do(wire.MULTI, wire.multi(creates))[0][0] == wire.CREATE

    def has(self, path):
        return self.do(wire.EXISTS, wire.watched(path)) != NO_NODE

    def is_offered(self):
        return self.call(wire.GET_DATA, wire.watched(FLAGS))[0] == 0


def is_offered(port):
    """Whether a new session gets the feature flags; None if the server gives no session."""
    try:
        with Client(port) as client:
            return client.is_offered()
    except OSError:
        return None


def offered(port):
    """Return a client that has read the feature flags, as soon as the server has them."""
    until(lambda: is_offered(port))
    client = Client(port)
    assert client.is_offered()
    return client


def filtered(path, kind, watch=0):
    return wire.watched(path, watch) + bytes([kind])


def create(path, flags=0, acl=wire.OPEN):
    return wire.create(path, b"", acl, flags)
