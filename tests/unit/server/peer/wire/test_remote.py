"""Connections between regions: the negotiation, and snapshots that are cut, resumed or damaged."""

from __future__ import annotations

import asyncio
import contextlib
import io
import random
import shutil
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path

import pytest
from net_support import (
    AFTER,
    LOCAL,
    TREE,
    ZXID,
    Events,
    children,
    contents,
    engine_of,
    run,
    until,
)

from tests.harness.data_files import new_generation
from tests.harness.errors import raises
from tests.harness.servers import free_port
from tests.harness.wire import RAW_STAT
from zkd.base.errors import OperatorError
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet, encode
from zkd.server.peer.wire import resumable
from zkd.server.peer.wire.compression import stored
from zkd.server.peer.wire.history import PurgeHolds
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.quorum_port import LearnerListener, LinkSettings, connect
from zkd.server.peer.wire.remote import COMPRESSION, PARTS, Remote, RemoteSettings, Terms
from zkd.server.peer.wire.resumable import SnapshotPosition
from zkd.server.peer.wire.snapshot_child import FrameReader, FrameWriter
from zkd.server.peer.wire.snapshots import SnapshotSettings
from zkd.storage.txnlog.log import MAX_ZXID, LogReader

VERSION, EPOCH = b"\0\1\0\0", b"\0\0\0\3"
FAR, NEAR = 4, 2
CUT_AT = 500_000


def fill(directory: Path) -> Path:
    """A new generation with 3 MB of values that compress to half of their size."""
    engine, rng = engine_of(directory), random.Random(1)
    writer = new_generation(engine)
    raw = RAW_STAT.pack(5, 6, 7, 8, 1, 0, 0, 0, 0, 0, 9)
    writer.nodes((f"/n{n}", rng.randbytes(5000).hex().encode(), raw, None) for n in range(300))
    writer.finish(ZXID)
    engine.switch_generation(ZXID)
    engine.close()
    return directory


def spool_files(directory: Path) -> int:
    """The number of files without a name that this process has open in a directory."""
    targets = []
    for fd in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):
            targets.append(str(fd.readlink()))
    return sum(one.startswith(f"{directory}/") and one.endswith("(deleted)") for one in targets)


class Side(Events):
    """One member. `packets` are the packets that its core would see."""

    def __init__(self, directory: Path, *, compress: bool = True) -> None:
        super().__init__()
        settings = RemoteSettings(
            FAR.__eq__, compress, SnapshotSettings(directory, directory, TREE)
        )
        self.needed: list[int] = []
        self.remote = Remote(settings, lambda *_: None, PurgeHolds(self.needed.append))
        self.directory = directory
        self.raw: list[Packet] = []
        self.tamper: Callable[[Link, Packet], Packet] = lambda _, packet: packet

    def on_learner(self, link: Link) -> None:
        super().on_learner(link)
        self.remote.opened(link)

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        self.raw += packets
        packets = [self.tamper(link, packet) for packet in packets]
        if link in self.remote.opening:
            packets = self.remote.received(link, packets)
        super().on_packets(link, packets)

    def greet(self, link: Link, kind: int, data: bytes) -> None:
        def send(encoded: bytes) -> None:
            link.put(encoded)
            link.flush()

        if link in self.remote.opening:
            self.remote.greet(link, (kind, 0, data, None), send)
        else:
            send(encode(kind, 0, data))


class Two:
    """A leader and a learner, which may connect several times."""

    def __init__(self, leader: Side, learner: Side, listener: LearnerListener) -> None:
        self.leader, self.learner, self.listener = leader, learner, listener

    async def shake_hands(self, sid=FAR, identity=b"{}", *, knows=True, kind=Kind.OBSERVER_INFO):
        """`knows`: the learner knows the terms."""
        leader, learner, loop = self.leader, self.learner, asyncio.get_running_loop()
        for side in (leader, learner):
            side.packets, side.raw = [], []
        self.up = await connect(loop, self.listener.listening, LinkSettings(), learner, within_s=5)
        if knows:
            learner.remote.opened(self.up, 1)
        self.up.send(encode(kind, 0, LearnerInfo(sid, identity=identity).encode()))
        await until(lambda: leader.packets)
        self.down = leader.learners[-1]
        leader.greet(self.down, Kind.LEADER_INFO, VERSION)
        await until(lambda: learner.packets)
        learner.greet(self.up, Kind.ACK_EPOCH, EPOCH)
        await until(lambda: len(leader.packets) == 2)

    async def transfer(self) -> int:
        """Connect and receive a snapshot; the offset at which it has begun."""
        await self.shake_hands()
        assert await self.leader.remote.send_snapshot(self.down) == ZXID
        self.down.send(AFTER)
        await until(lambda: len(self.learner.packets) == 2)
        assert self.learner.packets[1] == (Kind.SNAP, ZXID, None, None)
        following = await self.learner.remote.receive_snapshot(self.up)
        await until(lambda: len(following) + len(self.learner.packets) == 3)
        assert (self.learner.packets + following)[2][0] == Kind.NEW_LEADER
        return SnapshotPosition.read(self.learner.raw[1][2]).offset

    async def cut_transfer(self, at: int = CUT_AT) -> None:
        def cut(link: Link, packet: Packet) -> Packet:
            assembly = self.learner.remote._assembly
            if packet[0] == Kind.SNAP_PART and assembly and assembly.position.offset >= at:
                link.abort("cut")
            return packet

        self.learner.tamper = cut
        with pytest.raises(ConnectionError, match="cut"):
            await self.transfer()
        self.learner.tamper = lambda _, packet: packet
        await until(lambda: self.down.closed)

    async def install(self) -> None:
        """Install the snapshot, and check that nothing else is left."""
        self.learner.remote.installing()
        assert self.leader.needed[-1] == ZXID
        self.up.send(encode(Kind.ACK, 4 << 32))
        await until(lambda: len(self.leader.packets) == 3)
        assert self.leader.needed[-1] == MAX_ZXID
        await until(lambda: not spool_files(self.leader.directory) and not children())


@contextlib.asynccontextmanager
async def two(leader: Side, learner: Side) -> AsyncIterator[Two]:
    listener = LearnerListener(asyncio.get_running_loop(), LinkSettings(), leader)
    await listener.start([(LOCAL, free_port())])
    both = Two(leader, learner, listener)
    try:
        yield both
    finally:
        both.up.abort("the test is over")
        await listener.close("the test is over")
        waiting = [*leader.remote.clear(), *learner.remote.clear()]
        await asyncio.gather(*waiting, return_exceptions=True)


@pytest.fixture
def transfers(tmp_path: Path):
    """Runs a scene that ends with a complete snapshot, and compares the two trees."""

    def play(scene, *, compress: bool = True, loop: str = "uvloop") -> None:
        source, target = fill(tmp_path / "leader"), tmp_path / "learner"
        engine = engine_of(target)

        async def work() -> None:
            async with two(Side(source), Side(target, compress=compress)) as both:
                await scene(both)
                await both.install()

        with contextlib.closing(engine):
            run(loop, work())
            engine.switch_generation(ZXID, (4, 4))
        assert contents(target) == contents(source)

    return play


@pytest.mark.parametrize(
    ("learner", "offer", "answer"),
    [
        ({}, PARTS | COMPRESSION, PARTS | COMPRESSION),
        ({"kind": Kind.FOLLOWER_INFO}, PARTS | COMPRESSION, PARTS | COMPRESSION),
        ({"sid": NEAR}, 0, 0),
        ({"identity": b""}, 0, 0),
        ({"knows": False}, PARTS | COMPRESSION, 0),
    ],
    ids=["remote", "remote voter", "same region", "Apache ZooKeeper", "an earlier release"],
)
def test_only_a_remote_zkd_changes_the_protocol(tmp_path: Path, learner, offer, answer) -> None:
    async def work() -> None:
        async with two(Side(tmp_path), Side(tmp_path)) as both:
            await both.shake_hands(**learner)
            assert both.learner.raw[0][2] == (Terms(offer).after(VERSION) if offer else VERSION)
            assert both.leader.raw[1][2] == (Terms(answer).after(EPOCH) if answer else EPOCH)
            both.down.send(encode(Kind.DIFF, 7))
            await until(lambda: both.learner.packets[1:] == [(Kind.DIFF, 7, None, None)])
            both.up.send(encode(Kind.ACK, 7))
            await until(lambda: both.leader.packets[2:] == [(Kind.ACK, 7, None, None)])
            assert not both.leader.remote.opening
            assert not both.learner.remote.opening
            assert (both.down.writer.linger is None, both.up.writer.linger) == (bool(learner), None)

    run("uvloop", work())


@pytest.mark.system
@pytest.mark.parametrize(("compress", "loop"), [(True, "uvloop"), (False, "asyncio")])
def test_a_snapshot_resumes_after_each_cut(transfers, compress: bool, loop: str) -> None:
    async def scene(both: Two) -> None:
        await both.cut_transfer(100_000)
        assert both.learner.remote.resumable_from == 1
        assert both.leader.needed == [ZXID], "the purge waits for the learner"
        await both.cut_transfer(CUT_AT + 200_000)
        assert await both.transfer() >= CUT_AT
        size = max(offset for kind, offset, _, _ in both.learner.raw if kind == Kind.SNAP_PART)
        assert size < 2_000_000 if compress else size > 3_000_000
        both.up.abort("a cut before NEWLEADER is acknowledged")
        assert await both.transfer() == size

    transfers(scene, compress=compress, loop=loop)


@pytest.mark.system
@pytest.mark.parametrize("reason", ["restart", "other tree", "purged log", "no room"])
def test_a_new_snapshot_is_sent_if_the_sender_cannot_continue(
    transfers, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    async def scene(both: Two) -> None:
        if reason == "no room":
            full = shutil.disk_usage("/")._replace(free=0)
            monkeypatch.setattr(shutil, "disk_usage", lambda _: full)
        await both.cut_transfer()
        assert spool_files(both.leader.directory) == (reason != "no room")
        if reason == "restart":
            both.leader.remote.clear()
        elif reason == "other tree":
            fill(both.leader.directory)
        elif reason == "purged log":
            meta = LogReader.meta
            monkeypatch.setattr(LogReader, "meta", lambda it: replace(meta(it), purged_to=ZXID + 1))
        assert await both.transfer() == 0
        assert both.learner.remote.resumable_from is None, "another master would be tried next"
        monkeypatch.undo()

    transfers(scene)


@pytest.mark.system
def test_both_sides_discard_a_snapshot_that_is_not_resumed(
    transfers, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scene(both: Two) -> None:
        monkeypatch.setattr(resumable, "KEEP_S", 0.05)
        await both.cut_transfer()
        await until(lambda: not spool_files(both.leader.directory) and not children())
        assert [path.name for path in both.learner.directory.glob("tree-*.db")] == ["tree-1.db"]
        assert both.learner.remote.resumable_from is None
        assert both.leader.needed == [ZXID, MAX_ZXID]
        assert await both.transfer() == 0

    transfers(scene)


@pytest.mark.system
@pytest.mark.parametrize(
    ("damage", "complaint"),
    [
        (lambda kind, at, data: (kind, at, data[::-1]), "compressed"),
        (lambda kind, at, data: (kind, at + 1, data), r"SNAPPART\D+\d+\D+\d+"),
        (lambda kind, at, data: (kind, at, None), r"byte \d+: "),
        (lambda kind, at, data: (Kind.PING, at, None), "PING"),
    ],
    ids=["bytes", "offset", "end", "kind"],
)
def test_a_damaged_snapshot_is_refused_and_not_resumed(transfers, damage, complaint: str) -> None:
    def tamper(_: Link, packet: Packet) -> Packet:
        hit = packet[0] == Kind.SNAP_PART and packet[1] > CUT_AT and packet[2]
        return (*damage(*packet[:3]), None) if hit else packet

    async def scene(both: Two) -> None:
        both.learner.tamper = tamper
        with pytest.raises(OperatorError, match=complaint):
            await both.transfer()
        assert [path.name for path in both.learner.directory.glob("tree-*.db")] == ["tree-1.db"]
        both.learner.tamper = lambda _, packet: packet
        assert await both.transfer() == 0

    transfers(scene)


@pytest.mark.parametrize("fault", [None, "another zxid", "another frame", "no seal", "more"])
def test_the_seal_covers_the_whole_snapshot(fault: str | None) -> None:
    file = io.BytesIO()
    writer = FrameWriter(file, ZXID, compress=False)
    writer.write(b"first")
    writer.write(b"second")
    if fault != "no seal":
        writer.seal()
    frames = file.getvalue() + (stored(b"x") if fault == "more" else b"")
    if fault == "another frame":
        frames = frames.replace(stored(b"first"), stored(b"other"))
    reader = FrameReader(io.BytesIO(frames), ZXID + (fault == "another zxid"))
    assert len(reader.read(11)) == 11
    refused = raises("snapshot_damaged", "checksum")
    with refused if fault else contextlib.nullcontext():
        reader.verify(b"")
