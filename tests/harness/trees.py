"""The whole tree of one member, to be compared with another's node by node.

A node is its data, the Stat as a client sees it, its ACL and its children. `/zookeeper/config` is
left out: each server writes that node itself, at its own time.
"""

from __future__ import annotations

import asyncio
import contextlib
import struct
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.harness import wire
from tests.harness.wire import RAW_STAT, Client
from zkd.base.jute.messages import join_multi
from zkd.base.jute.txn import DIGEST_VERSION
from zkd.storage.treefile.reader import open_tree

CONFIG = "/zookeeper/config"
READER = (b"digest", b"reader:secret")
"""Added by who reads a tree, so that nodes of `furnish` with this identity's ACL can be read."""
READER_ID = "reader:TwMYkJISsEPORbrSYGWeRLjeNEk="
TXN_DIGEST = struct.Struct(">iQ")
"""The end of a transaction: the version of the digest, and the digest."""
_BATCH = 64


class Node(NamedTuple):
    """What a client can read of a node."""

    data: bytes | None
    stat: tuple[int, ...]
    acl: bytes
    children: tuple[str, ...]


Tree = dict[str, Node]


def _buffer(body: bytes, at: int) -> tuple[bytes | None, int]:
    length: int = struct.unpack_from(">i", body, at)[0]
    at += 4
    return (None, at) if length < 0 else (body[at : at + length], at + length)


class Reader(Client):
    """A session that reads whole trees."""

    def many(self, requests: list[tuple[int, str]]) -> list[bytes]:
        """The bodies of the replies to reads of paths, in order."""
        bodies = []
        for begin in range(0, len(requests), _BATCH):
            part = requests[begin : begin + _BATCH]
            self.send(*(wire.request(1, op, _body(op, path)) for op, path in part))
            for op, path in part:
                reply = self.receive()
                if reply is None:
                    raise ConnectionError(f"closed while {path} was read")
                xid, _, err = struct.unpack_from(">iqi", reply)
                if err or xid != 1:
                    raise ValueError(f"reading {path} (op {op}): xid {xid}, error {err}")
                bodies.append(reply[16:])
        return bodies

    def tree(self, without: str = "") -> Tree:
        tree: Tree = {}
        level = ["/"]
        while level:
            found = dict(zip(level, _nodes(self, level), strict=True))
            tree |= found
            level = [f"{p.rstrip('/')}/{c}" for p, node in found.items() for c in node.children]
            level = [path for path in level if path != without]
        return tree


def _body(op: int, path: str) -> bytes:
    return wire.text(path) if op in (wire.GET_ACL, wire.SYNC) else wire.watched(path)


def _connected(host: str, port: int) -> Reader:
    """A server that has just lost its leader serves again soon."""
    end = time.monotonic() + 20.0
    while True:
        try:
            return Reader(port, 30.0, host)
        except ConnectionError:
            if time.monotonic() > end:
                raise
            time.sleep(0.05)  # between two tries


def read_tree(address: tuple[str, int], without: str = "") -> Tree:
    """All nodes, as this server has them after a sync, but for the subtree at `without`."""
    reader = _connected(*address)
    try:
        reader.call(wire.AUTH, wire.auth(*READER))
        reader.call(wire.SYNC, wire.text("/"))
        return reader.tree(without)
    finally:
        with contextlib.suppress(ConnectionError, wire.ServerSilent):
            reader.close()


def _nodes(reader: Reader, paths: list[str]) -> Iterator[Node]:
    ops = (wire.GET_DATA, wire.GET_ACL, wire.GET_CHILDREN)
    bodies = iter(reader.many([(op, path) for path in paths for op in ops]))
    for _ in paths:
        got = next(bodies)
        data, at = _buffer(got, 0)
        stat = RAW_STAT.unpack_from(got, at)
        acl = next(bodies)[: -RAW_STAT.size]
        listed = next(bodies)
        names, at = [], 4
        for _ in range(struct.unpack_from(">i", listed)[0]):
            name, at = _buffer(listed, at)
            names.append((name or b"").decode())
        yield Node(data, stat, acl, tuple(sorted(names)))


async def tree_of(address: tuple[str, int]) -> Tree:
    """`read_tree` in a thread, while the event loop runs."""
    return await asyncio.to_thread(read_tree, address)


def differences(one: Tree, other: Tree, at_most: int = 20) -> list[str]:
    """What is not the same, a line a node."""
    lines = []
    for path in sorted((one.keys() | other.keys()) - {CONFIG}):
        if one.get(path) != other.get(path):
            lines.append(f"{path}: {one.get(path)} / {other.get(path)}")
    return lines[:at_most]


def furnish(address: tuple[str, int], top: str) -> None:
    """Make nodes of every kind below `top`, which is made too; some are changed and deleted."""
    host, port = address
    client = Client(port, 30.0, host)
    locked = ((31, "digest", READER_ID), (1, "ip", "127.0.0.1"))

    def call(op: int, body: bytes) -> None:
        err, _ = client.call(op, body)
        if err:
            raise ValueError(f"op {op}: error {err}, {body[:80]!r}")

    def create(path: str, data: bytes | None, *, flags: int = 0, acl: object = wire.OPEN) -> None:
        call(wire.CREATE2, wire.create(f"{top}{path}", data, acl, flags))  # type: ignore[arg-type]

    call(wire.AUTH, wire.auth(*READER))
    create("", b"top")
    create("/null", None)
    create("/empty", b"")
    create("/é", b"\0\xff" * 700)
    create("/locked", b"x", acl=locked)
    create("/locked/below", b"y", acl=locked[:1])
    create("/many", b"")
    for number in range(60):
        create("/many/n-", b"%d" % number * 30, flags=2)
    for number in range(0, 60, 7):
        call(wire.DELETE, wire.versioned(f"{top}/many/n-{number:010d}", -1))
    for number in range(3):
        call(wire.SET_DATA, wire.set_data(f"{top}/empty", b"set %d" % number, number))
    call(wire.SET_ACL, wire.text(f"{top}/null") + wire.acls(locked) + wire.int_(0))
    call(wire.CREATE_CONTAINER, wire.create(f"{top}/container", b"c", wire.OPEN, 4))
    create("/container/child", b"")
    call(wire.CREATE_TTL, wire.create_ttl(f"{top}/ttl", b"t", wire.OPEN, 5, 3_600_000))
    call(wire.MULTI, wire.multi([
        (wire.CREATE, wire.create(f"{top}/together", b"1", wire.OPEN, 0)),
        (wire.SET_DATA, wire.set_data(f"{top}/together", b"2", 0)),
        (wire.CREATE, wire.create(f"{top}/together/below", b"3", wire.OPEN, 0)),
        (wire.DELETE, wire.versioned(f"{top}/many/n-{1:010d}", 0)),
    ]))  # fmt: skip
    create("/gone", b"", flags=1)
    client.close()


def zxid_on_disk(data: Path) -> int:
    """Up to which transaction the tree in a data folder has been written, of a server that runs."""
    reader = open_tree(data, data, cache_bytes=1 << 20)
    try:
        return reader.zxid
    finally:
        reader.close()


def encode_txn(header, record, digest=None):
    """Encode a transaction. `digest` is the tree's digest, unsigned; None leaves it out."""
    tail = b"" if digest is None else TXN_DIGEST.pack(DIGEST_VERSION, digest)
    return header.encode() + (b"" if record is None else record.encode()) + tail


def encode_multi(ops):
    """The body of a multi whose operations are pairs of an opcode and a record of zkd."""
    return join_multi((op, record.encode()) for op, record in ops)
