"""Whole trees over links: sent by one process, received by another, the parents never hold them."""

from __future__ import annotations

import asyncio
import io
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from net_support import AFTER, TREE, ZXID, OnLoop, Pair, children, contents, engine_of, run, until

from tests.harness.data_files import new_generation
from tests.harness.errors import raises
from tests.harness.waiting import quickest
from tests.harness.wire import RAW_STAT
from zkd.base.errors import OperatorError
from zkd.base.jute.quorum import Kind, encode
from zkd.server.peer.wire import snapshot_child, sockets
from zkd.server.peer.wire.link_writer import LinkWriter
from zkd.server.peer.wire.page_stream import MAGIC, encode_runs
from zkd.server.peer.wire.quorum_port import LinkSettings
from zkd.server.peer.wire.snapshots import SnapshotSettings, receive_snapshot, send_snapshot
from zkd.storage.apache.conversion import write_stream
from zkd.storage.repair.check import check
from zkd.storage.treefile.copying import read_runs
from zkd.storage.treefile.reader import open_tree

pytestmark = pytest.mark.system

COUNT = 3000


def filled(folder: Path, count: int = COUNT) -> Path:
    """A server's files with so many nodes, at ZXID."""
    engine = engine_of(folder)
    writer = new_generation(engine)
    raw = RAW_STAT.pack(5, 6, 7, 8, 1, 0, 0, 0, 0, 0, 9)
    writer.nodes((f"/n{number}", b"%d" % number * 50, raw, None) for number in range(count))
    writer.sessions([(17, 4000), (1 << 60, 30_000)])
    writer.finish(ZXID)
    engine.switch_generation(ZXID)
    engine.close()
    return folder


def stream_of(folder: Path) -> bytes:
    reader = open_tree(folder, folder, cache_bytes=1 << 20)
    out = io.BytesIO()
    write_stream(out, reader)
    reader.close()
    return out.getvalue()


def pages_of(folder: Path) -> bytes:
    with closing(open_tree(folder, folder, cache_bytes=1 << 20)) as reader:
        return b"".join(encode_runs(read_runs(reader)))


@pytest.mark.parametrize("pages", [False, True])
@pytest.mark.parametrize("secure", [False, True])
def test_a_tree_arrives_whole_and_packets_go_on(
    on_loop: OnLoop,
    tmp_path: Path,
    secure: bool,
    pages: bool,
    tls: sockets.Security,
) -> None:
    leader = filled(tmp_path / "leader")
    learner = tmp_path / "learner"
    engine = engine_of(learner)
    settings = LinkSettings(security=tls if secure else sockets.PLAIN)

    async def work() -> None:
        async with Pair(settings, settings) as pair:
            pair.leader.set_read_timeout(30)
            pair.leader.allows_pages, pair.learner.allows_pages = pages, True
            assert await send_snapshot(pair.leader, SnapshotSettings(leader, leader)) == ZXID
            for zxid in range(ZXID + 1, ZXID + 400):
                pair.leader.send(encode(Kind.PROPOSAL, zxid, b"x" * 500))
            pair.leader.send(AFTER)
            await until(lambda: pair.at_learner.packets)
            assert pair.at_learner.packets == [(Kind.SNAP, ZXID, None, None)]
            got = await receive_snapshot(
                pair.learner, ZXID, SnapshotSettings(learner, learner, TREE)
            )
            assert (got.zxid, got.generation, got.totals.nodes) == (ZXID, 2, COUNT + 4)
            assert got.totals.size == len((pages_of if pages else stream_of)(leader))
            await until(lambda: len(pair.at_learner.packets) == 401)
            assert pair.at_learner.packets[-1][0] == Kind.NEW_LEADER
            await until(lambda: pair.leader.writer.queued_bytes == 0)
            engine.switch_generation(ZXID, (4, 4))
            assert engine.tree.digest == got.digest
            pair.learner.send(encode(Kind.ACK, 4 << 32))
            await until(lambda: pair.at_leader.packets[-1][0] == Kind.ACK)
            between = {packet[0] for packet in pair.at_leader.packets[1:-1]}
            assert between == ({Kind.SNAP_PROGRESS} if pages else set())
        assert children() == []

    on_loop(work())
    engine.close()
    assert contents(learner) == contents(leader)
    assert check(learner, learner) == []


@pytest.mark.suite("scale")
def test_a_tree_that_is_large_is_sent_at_the_pace_of_the_learner(
    on_loop: OnLoop, tmp_path: Path
) -> None:
    """The learner reads only when everything is stuck; other learners go on meanwhile: no turn of
    the loop takes long."""
    leader = filled(tmp_path / "leader", 60_000)
    learner = tmp_path / "learner"
    engine_of(learner).close()

    async def work() -> float:
        async with Pair() as pair:
            pair.learner.pause_reading()
            assert await send_snapshot(pair.leader, SnapshotSettings(leader, leader)) == ZXID
            pair.leader.send(AFTER)
            loop = asyncio.get_running_loop()
            longest = last = 0.0
            end = loop.time() + 0.3
            while (now := loop.time()) < end:
                longest = max(longest, now - last if last else 0.0)
                last = now
                await asyncio.sleep(0.001)
            assert pair.at_learner.packets == []
            pair.learner.resume_reading()
            await until(lambda: pair.at_learner.packets)
            got = await receive_snapshot(
                pair.learner, ZXID, SnapshotSettings(learner, learner, TREE)
            )
            assert got.totals.nodes == 60_004
            await until(lambda: len(pair.at_learner.packets) == 2)
            return longest

    assert quickest(lambda: on_loop(work()), 0.1, attempts=6) <= 0.1


@pytest.mark.parametrize(
    ("damage", "why"),
    [
        (lambda s: s[:40] + b"\x7f" + s[41:], "file_damaged truncated timeout"),
        (lambda s: s[:-1] + b"E" + AFTER * 10, "file_damaged"),
        (lambda s: s[: len(s) // 2], "timeout connection_lost truncated"),
        (lambda s: b"", "timeout connection_lost"),
    ],
)
@pytest.mark.parametrize("secure", [False, True])
def test_a_bad_or_cut_stream_leaves_everything_as_it_was(
    on_loop: OnLoop,
    tmp_path: Path,
    damage: Callable[[bytes], bytes],
    why: str,
    secure: bool,
    tls: sockets.Security,
) -> None:
    stream = damage(stream_of(filled(tmp_path / "leader", 100)))
    learner = filled(tmp_path / "learner", 10)
    before = contents(learner)
    files = sorted(path.name for path in learner.iterdir())
    settings = LinkSettings(security=tls if secure else sockets.PLAIN)

    async def work() -> None:
        async with Pair(settings, settings) as pair:
            pair.leader.send(encode(Kind.SNAP, ZXID + 1) + stream)
            await until(lambda: pair.at_learner.packets)
            with pytest.raises((OperatorError, ConnectionError)) as raised:
                await receive_snapshot(
                    pair.learner, ZXID + 1, SnapshotSettings(learner, learner, TREE, stall_s=0.3)
                )
            assert getattr(raised.value, "code", "connection_lost") in why.split(), raised.value
            assert pair.learner.closed
            await until(lambda: pair.at_leader.closed)
        assert children() == []

    on_loop(work())
    assert sorted(path.name for path in learner.iterdir()) == files
    assert contents(learner) == before


@pytest.mark.parametrize(
    ("damage", "zxid", "limit", "why"),
    [
        (lambda s: s.replace(b"4242", b"4243"), ZXID, 1000, "snapshot_damaged"),
        (lambda s: s, ZXID + 1, 1000, "snapshot_damaged"),
        (lambda s: s, ZXID, 99, "file_damaged"),
        (lambda s: s[:4] + b"\x7f" + s[5:], ZXID, 1000, "file_damaged"),
        (lambda s: s[:-1], ZXID, 1000, "timeout"),
    ],
)
def test_bad_pages_leave_no_file(
    on_loop: OnLoop,
    tmp_path: Path,
    damage: Callable[[bytes], bytes],
    zxid: int,
    limit: int,
    why: str,
) -> None:
    stream = damage(pages_of(filled(tmp_path / "leader", 100)))
    learner = filled(tmp_path / "learner", 10)
    settings = SnapshotSettings(learner, learner, TREE, limit, stall_s=0.3)

    async def work() -> None:
        async with Pair() as pair:
            pair.learner.allows_pages = True
            pair.leader.send(encode(Kind.SNAP, zxid) + stream)
            await until(lambda: pair.at_learner.packets)
            with raises(why):
                await receive_snapshot(pair.learner, zxid, settings)

    on_loop(work())
    assert [path.name for path in learner.glob("tree-*.db")] == ["tree-2.db"]


def test_a_learner_reports_while_its_disk_takes_the_pages(tmp_path, monkeypatch):
    stream = io.BytesIO(pages_of(filled(tmp_path / "leader", 100)).removeprefix(MAGIC))
    job = snapshot_child.Job(False, 0, 0, str(tmp_path), "", None, ZXID, 1000, pages=True)
    calls = Mock()
    monkeypatch.setattr(snapshot_child, "write_range", calls.write)
    monkeypatch.setattr(snapshot_child, "_stop_reading", lambda *_: b"")
    monkeypatch.setattr(snapshot_child, "WRITTEN_PAGES", 1)
    monkeypatch.setattr(snapshot_child, "REPORT_S", 0)
    snapshot_child._store_pages(job, calls, Mock(take=stream.read), Mock(generation=1, id=b"id"))
    pages = (tmp_path / "tree-2.db").stat().st_size // 4096
    assert [name for name, _, _ in calls.mock_calls[-2 * pages :]] == ["write", "send"] * pages


def test_a_leader_that_goes_away_is_noticed(on_loop: OnLoop, tmp_path: Path) -> None:
    stream = stream_of(filled(tmp_path / "leader", 1000))
    learner = filled(tmp_path / "learner", 10)

    async def work() -> None:
        async with Pair() as pair:
            pair.leader.send(encode(Kind.SNAP, ZXID + 1) + stream[:-100])
            await until(lambda: pair.at_learner.packets)
            receiving = asyncio.ensure_future(
                receive_snapshot(pair.learner, ZXID + 1, SnapshotSettings(learner, learner, TREE))
            )
            await until(lambda: children())
            pair.leader.close("leads no more")
            with pytest.raises((OperatorError, ConnectionError)) as raised:
                await receiving
            assert getattr(raised.value, "code", "connection_lost") in (
                "truncated",
                "connection_lost",
            )
        assert children() == []
        assert len(list(learner.glob("tree-*.db"))) == 1

    on_loop(work())


def test_a_learner_that_goes_away_ends_the_sending(on_loop: OnLoop, tmp_path: Path) -> None:
    leader = filled(tmp_path / "leader", 40_000)

    async def work() -> None:
        async with Pair() as pair:
            pair.learner.pause_reading()
            await send_snapshot(pair.leader, SnapshotSettings(leader, leader))
            await until(lambda: pair.leader.writer.producing is not None)
            pair.learner.abort("no longer needed")
            await until(lambda: pair.at_leader.closed)
            await until(lambda: not children())
        async with Pair() as pair:  # it waits behind something that never ends

            async def never(sink: LinkWriter) -> None:
                await asyncio.Event().wait()

            pair.leader.produce(never)
            await send_snapshot(pair.leader, SnapshotSettings(leader, leader))
            assert children()
            pair.leader.abort("no longer needed")
            await until(lambda: not children())

    on_loop(work())


def test_a_learner_that_does_not_read_is_given_up(on_loop: OnLoop, tmp_path: Path) -> None:
    leader = filled(tmp_path / "leader", 60_000)

    async def work() -> None:
        async with Pair() as pair:
            pair.learner.pause_reading()
            await send_snapshot(pair.leader, SnapshotSettings(leader, leader, stall_s=0.2))
            await until(lambda: pair.at_leader.closed)
            assert "0.2 s" in pair.at_leader.closed[0]

    on_loop(work())


def peaks_of_transfers(tmp_path: Path) -> list[int]:
    few, many = (filled(tmp_path / str(count), count) for count in (100_000, 1_000_000))
    learner = filled(tmp_path / "learner", 10)
    peaks = []

    async def work() -> None:
        for leader in (few, many):
            async with Pair() as pair:
                await send_snapshot(pair.leader, SnapshotSettings(leader, leader))
                await until(lambda p=pair: p.at_learner.packets)
                got = await receive_snapshot(
                    pair.learner, ZXID, SnapshotSettings(learner, learner, TREE)
                )
                peaks.append(got.totals.peak)

    run("uvloop", work())
    return peaks


@pytest.mark.suite("scale")
def test_a_million_nodes_need_no_more_memory_than_few(tmp_path: Path, sources) -> None:
    """A child's peak is at least its parent's, so a new, small process starts the children."""
    peaks = sources.submit(peaks_of_transfers, tmp_path).result()
    assert peaks[1] < peaks[0] + (64 << 20) < 192 << 20, "SQLite's cache, and little else"


def test_a_tree_that_cannot_be_opened_is_told_at_once(on_loop: OnLoop, tmp_path: Path) -> None:
    async def work() -> None:
        async with Pair() as pair:
            with pytest.raises(OperatorError, match="CantOpen"):
                await send_snapshot(pair.leader, SnapshotSettings(tmp_path, tmp_path))
            assert not pair.leader.closed
        assert children() == []

    on_loop(work())
