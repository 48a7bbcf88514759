"""Targets for what members tell each other once they are connected."""

from __future__ import annotations

import io
import itertools
import zlib
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import asdict, replace
from functools import cache

from tests.faults.fuzz import samples
from tests.faults.fuzz.samples import CALLERS, IDENTITY, SESSION, TIME_MS, TREE_ZXID, scratch
from tests.faults.zab.group import SETTINGS, Group
from zkd.base.errors import OperatorError
from zkd.base.jute import member_questions, neighbors, quorum
from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import Kind
from zkd.ops.archive.callers import Caller
from zkd.ops.local import authors, views
from zkd.ops.local.members import Replies, Silence, checked
from zkd.plugins.formats import ZkdFormat
from zkd.server.peer.wire.snapshot_child import FrameReader, FrameWriter
from zkd.storage.apache.conversion import read_stream, write_stream
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import TreeReader
from zkd.telemetry.status.events import TimelineEvent, text_for
from zkd.zab import inputs
from zkd.zab.peer import QuorumPeer

# -- packets ---------------------------------------------------------------------------------------

ENSEMBLE_LIFE = 40
"""Inputs after which the ensemble is another one."""
_inputs = itertools.count(1)


@cache
def _ends() -> list[tuple[QuorumPeer, int, int]]:
    """Each end of each connection in an ensemble that serves, with a region and its relay: the
    member, its time, and the connection."""
    group = Group(3, 2, 0, replace(SETTINGS, side_connections=True))
    group.regions = (frozenset((4, 5)),)
    group.identifying, group.beating = set(group.nodes), dict.fromkeys(group.nodes, 300)
    group.start()
    assert group.run(20_000, group.all_serve)
    group.run(SETTINGS.tick_ms)
    return [
        (node.peer, node.clock_ms, conn)
        for node in group.nodes.values()
        for conn in node.conns
        if node.peer is not None
    ]


def extensions(data: bytes) -> None:
    """A member that serves gets packets on a main or a side connection, which the first byte
    selects. What the member sends is not delivered: a member that lies is believed, so the rules of
    the simulation do not hold."""
    try:
        packets = quorum.PacketDecoder().feed(data[1:])
    except Malformed:
        return
    if not packets:
        return
    if next(_inputs) % ENSEMBLE_LIFE == 0:
        _ends.cache_clear()
    peer, now_ms, conn = _ends()[data[0] % len(_ends())]
    for kind, zxid, body, _ in packets:
        if kind == Kind.NEIGHBOUR:
            with suppress(Malformed):
                peer.step(inputs.NeighborAsks(1, neighbors.Status.read(body)), now_ms)
        else:
            peer.step(inputs.Received(conn, [(kind, zxid, body, None)]), now_ms)
    peer.step(inputs.Tick(), now_ms)


def extension_packets() -> Iterator[bytes]:
    zxid, status = (1 << 32) + 1, neighbors.Status(5, neighbors.Stage.SERVING, 3, 1, 0, 7)
    packets: list[quorum.Packet] = [
        (Kind.NEIGHBOUR, 0, status.encode(), None),
        (Kind.SIDE, 0, b"side 1 1 1 claims", None),
        (Kind.QUORUM_CHECK, 1, None, None),
        (Kind.FEEDS, 0, neighbors.feeds((5,)), None),
        (Kind.MOVED, 0, neighbors.moved(SESSION, 1), None),
        (Kind.BEAT, 400, quorum.beat(300, False), None),
        (Kind.PING, 1, quorum.touches({SESSION: 30_000}), None),
        (Kind.SYNC, 1, neighbors.delay(5), None),
        (Kind.COMMIT, zxid, neighbors.delay(5), None),
        (Kind.IDENTITY, zxid, IDENTITY.text().encode(), None),
        (Kind.DIFFERS, zxid, quorum.differs(7), None),
        (Kind.HAND_OVER, 0, None, None),
        (Kind.HAND_OVER, 0, (2).to_bytes(8, "big"), None),
        (Kind.HAND_OVER, 0, quorum.appoint(2, zxid, 2, 1), None),
    ]
    for end, packet in itertools.product(range(len(_ends())), packets):
        yield bytes([end]) + quorum.encode_all([packet])


# -- snapshots -------------------------------------------------------------------------------------

PLAIN, TO_FRAME, FRAMED = range(3)


def _framed(stream: bytes) -> bytes:
    frames = FrameWriter(file := io.BytesIO(), TREE_ZXID, compress=True)
    frames.write(stream)
    frames.seal()
    return file.getvalue()


def snap(data: bytes) -> None:
    """A learner gets a tree, as in snapshot_child.py. The first byte says whether the rest is the
    stream after SNAP, a stream to be compressed and sealed for another region, or such frames."""
    form = data[0] % 3 if data else PLAIN
    file = io.BytesIO(_framed(data[1:]) if form == TO_FRAME else data[1:])
    frames = None if form == PLAIN else FrameReader(file, TREE_ZXID)
    with scratch() as folder:
        writer = GenerationWriter(folder, 1, bytes(16), samples.SETTINGS)
        with closing(writer.db), suppress(OperatorError):
            end = read_stream(frames or file, writer)
            if frames is not None:
                frames.verify(end.rest)
            writer.finish(TREE_ZXID)


def snaps() -> Iterator[bytes]:
    with scratch() as folder, samples.tree() as source:
        ZkdFormat({"extendedTypesEnabled": "true"}).write(source, folder / "tree")
        with closing(TreeReader(folder / "tree")) as reader:
            write_stream(file := io.BytesIO(), reader)
    yield bytes([PLAIN]) + file.getvalue()
    yield bytes([TO_FRAME]) + file.getvalue()
    yield bytes([FRAMED]) + _framed(file.getvalue())


# -- answers ---------------------------------------------------------------------------------------


def answer(data: bytes) -> None:
    """This JSON is compressed, and is a member's question, and its answer about authors, callers
    and events. tests/integration/commands/test_member_shapes.py varies the answers of all
    topics."""
    body = b"\1" + zlib.compress(data, 1)
    with suppress(Malformed):
        member_questions.read_question(body)
    try:
        found = member_questions.read_answer(body)
    except Malformed:
        return

    def ask(topic: str, arguments: object = None) -> Replies:
        silent = isinstance(found, Silence)
        replies = Replies(2, silent={1: found}) if silent else Replies(2, {1: found})
        return checked(replies, topic, arguments)

    for one in ask("authors").answers.values():
        list(map(Caller.of, one["callers"]))
    authors.why_unknown(SESSION, 1, ask("authors")).text.encode()
    authors.callers_of(ask("callers"))
    authors.ranges_of(ask("callers"))
    for _, event in views.timeline(ask, 0, None).events:
        text_for(event, with_paths=False, with_sessions=False).encode()


def answers() -> Iterator[bytes]:
    fields = {"op": "getData", "path": "/a", "ms": 120.5, "client": "10.0.0.1:1", "session": "0x1"}
    event = TimelineEvent(
        TIME_MS, "slow", "warning", "slow", fields, "request.slow", "1", "f", 2, TIME_MS
    )
    for found in (
        {"callers": CALLERS, "applied": 9, "records": True},
        {"pages": [{"server": 1, "after": 0, "upto": 9, "callers": CALLERS}]},
        {"events": [asdict(event)], "more": False},
    ):
        yield member_questions.pack_answer(found, compress=False)[1:]
    yield member_questions.pack_silence("older", "it is old")[1:]
    yield member_questions.pack_question("events", {"since_ms": 0}, compress=False)[1:]
