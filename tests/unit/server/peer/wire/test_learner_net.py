"""The quorum port: links, their queues, producers, timeouts; listening and connecting."""

from __future__ import annotations

import asyncio
import re
import socket
import time
from contextlib import suppress
from pathlib import Path

import pytest
from election_ports import Raw, security
from net_support import FIRST, LOCAL, Events, OnLoop, Pair, until

from tests.harness.errors import raises
from tests.harness.servers import free_port
from tests.harness.waiting import quickest
from zkd.base.errors import OperatorError
from zkd.base.jute import quorum
from zkd.base.jute.quorum import Kind, LearnerInfo, encode
from zkd.server.peer.wire import duplicates, sockets
from zkd.server.peer.wire.history import history
from zkd.server.peer.wire.link_writer import LinkWriter
from zkd.server.peer.wire.quorum_port import LearnerListener, LinkSettings, connect
from zkd.storage.txnlog.log import LogWriter
from zkd.zab.faults import PEER_CLOSED

pytestmark = pytest.mark.system


def test_packets_travel_both_ways_in_order_and_in_one_write_a_turn(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            assert pair.at_leader.packets == [(11, 0, LearnerInfo(1).encode(), None)]
            for zxid in range(1, 200):
                pair.leader.send(quorum.encode_commits([zxid]))
                pair.learner.send(quorum.encode_acks([zxid]))
            await until(lambda: len(pair.at_learner.packets) == 199)
            await until(lambda: len(pair.at_leader.packets) == 200)
            assert [p[1] for p in pair.at_learner.packets] == list(range(1, 200))
            assert pair.at_learner.batches == 1
            assert pair.leader.writer.queued_bytes == 0
            pair.leader.close("enough")
            await until(lambda: pair.at_learner.closed and pair.at_leader.closed)
            assert pair.at_leader.closed == ["enough"]
            assert pair.at_learner.closed == [PEER_CLOSED]
            assert (pair.leader.loss, pair.learner.loss) == ("", "connection_lost")
            pair.leader.send(b"nobody reads it")
            assert pair.leader.writer.queued_bytes == 0
            assert not pair.listener.links

    on_loop(work())


def test_packets_in_pieces_keep_their_place_among_others(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            sizes = [5, 10_000, 10_000, 5, 5, 700_000] * 4
            packets = [(Kind.PROPOSAL, at, bytes([at]) * n, None) for at, n in enumerate(sizes)]
            for packet in packets:
                pair.leader.put(quorum.encode_in_pieces([packet]))
            pair.leader.flush()
            await until(lambda: len(pair.at_learner.packets) == len(packets))
            assert pair.at_learner.packets == packets
            assert pair.leader.writer.queued_bytes == 0

    on_loop(work())


def test_what_was_sent_before_the_end_is_read_by_a_peer_that_is_writing(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            pair.learner.pause_reading()
            pair.learner.send(quorum.encode_acks([1]))
            pair.learner.flush()
            pair.leader.send(quorum.encode_commits([1]))
            pair.leader.close("enough")  # with an ack that it has not read
            for zxid in range(2, 100):
                pair.learner.send(quorum.encode_acks([zxid]))
                await asyncio.sleep(0)
            pair.learner.resume_reading()
            await until(lambda: pair.at_learner.closed)
            assert [p[1] for p in pair.at_learner.packets] == [1]
            await until(lambda: pair.at_leader.closed)
            assert len(pair.at_leader.packets) == 1  # what comes after the end means nothing

    on_loop(work())


def test_what_the_kernel_still_holds_for_a_dead_link_never_arrives(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            packet = encode(Kind.REQUEST, -1, bytes(10_000))
            pair.leader.pause_reading()
            handed = 0
            while not pair.learner.writer.queued_bytes:
                pair.learner.send(packet)
                pair.learner.flush()
                handed += 1
            pair.learner.reset("it is silent")
            await until(lambda: pair.at_learner.closed)
            pair.leader.resume_reading()
            await until(lambda: pair.at_leader.closed)
            assert len(pair.at_leader.packets) < handed / 2

    on_loop(work())


def test_a_producer_writes_before_what_was_queued_after_it(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            body = b"x" * 3000

            async def produce(sink: LinkWriter) -> None:
                for zxid in range(100, 400):
                    await sink.write(encode(Kind.PROPOSAL, zxid, body))
                await sink.drained()
                assert sink.fileno() is not None

            pair.leader.send(quorum.encode_commits([1]))
            pair.leader.produce(produce)
            pair.leader.send(quorum.encode_commits([500]))
            pair.leader.produce(produce)
            pair.leader.send(quorum.encode_commits([501]))
            assert pair.leader.writer.queued_bytes > 0
            await until(lambda: len(pair.at_learner.packets) == 603)
            zxids = [p[1] for p in pair.at_learner.packets]
            run_ = list(range(100, 400))
            assert zxids == [1, *run_, 500, *run_, 501]

    on_loop(work())


def test_a_slow_learner_holds_up_nobody_and_is_told_when_too_much_waits(on_loop: OnLoop) -> None:
    async def work() -> float:
        async with Pair(LinkSettings(queue_bytes_max=5_000_000)) as pair:
            pair.learner.pause_reading()
            body = b"x" * 100_000
            loop = asyncio.get_running_loop()
            began = loop.time()
            zxid = 0
            while not pair.leader.closed:
                zxid += 1
                pair.leader.send(encode(Kind.PROPOSAL, zxid, body))
                assert pair.leader.writer.queued_bytes <= 6_500_000
                await asyncio.sleep(0)
            took_s = loop.time() - began
            await until(lambda: pair.at_leader.closed)
            assert "slow" in pair.at_leader.closed[0]
            other = await connect(
                loop, pair.listener.listening, LinkSettings(), Events(), within_s=5
            )
            other.send(FIRST)
            await until(lambda: len(pair.at_leader.learners) == 2)
            other.abort("over")
            pair.learner.resume_reading()
            await until(lambda: pair.at_learner.closed)
            return took_s

    assert quickest(lambda: on_loop(work()), 2) <= 2


def test_a_learner_that_catches_up_gets_everything(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            pair.learner.pause_reading()
            body = b"x" * 100_000
            for zxid in range(200):
                pair.leader.send(encode(Kind.PROPOSAL, zxid, body))
                await asyncio.sleep(0)
            await until(lambda: pair.leader.writer.queued_bytes > 5_000_000)
            pair.learner.resume_reading()
            await until(lambda: len(pair.at_learner.packets) == 200)
            assert [p[1] for p in pair.at_learner.packets] == list(range(200))
            await until(lambda: pair.leader.writer.queued_bytes == 0)

    on_loop(work())


@pytest.mark.parametrize("error", [OperatorError("the log has a hole"), OSError("no disk")])
def test_a_producer_that_fails_ends_the_link(on_loop: OnLoop, error: Exception) -> None:
    async def work() -> None:
        async with Pair() as pair:

            async def produce(sink: LinkWriter) -> None:
                await sink.write(quorum.encode_commits([1]))
                raise error

            pair.leader.produce(produce)
            await until(lambda: pair.at_leader.closed and pair.at_learner.closed)
            assert pair.at_leader.closed == [str(error)]

    on_loop(work())


def test_a_producer_ends_with_its_link(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            ended: list[str] = []

            async def produce(sink: LinkWriter) -> None:
                try:
                    while True:
                        await sink.write(b"\0" * 1000)
                except ConnectionError:
                    ended.append("told")
                    raise
                finally:
                    ended.append("over")

            pair.learner.pause_reading()
            pair.leader.produce(produce)
            await until(lambda: pair.leader.writer.queued_bytes > 100_000)
            pair.leader.abort("no longer needed")
            await until(lambda: ended[-1:] == ["over"])

    on_loop(work())


def test_silence_ends_a_link_but_not_while_nobody_reads(on_loop: OnLoop) -> None:
    async def work() -> float:
        async with Pair() as pair:
            loop = asyncio.get_running_loop()
            pair.leader.set_read_timeout(0.1)
            pair.leader.pause_reading()
            await asyncio.sleep(0.25)  # the time that must not count
            assert not pair.at_leader.closed
            pair.leader.resume_reading()
            for _ in range(5):
                await asyncio.sleep(0.04)
                pair.learner.send(encode(Kind.PING, 0, b""))
            began = loop.time()
            await until(lambda: pair.at_leader.closed)
            took_s = loop.time() - began
            assert ["0.1 s" in reason for reason in pair.at_leader.closed] == [True]
            return took_s

    assert quickest(lambda: on_loop(work()), 1) <= 1


def test_the_time_that_this_process_stands_still_does_not_count(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            pair.leader.set_read_timeout(0.2)
            pair.learner.send(encode(Kind.PING, 0, b""))
            pair.learner.flush()
            time.sleep(0.5)  # the stall itself
            await until(lambda: len(pair.at_leader.packets) == 2)
            assert not pair.at_leader.closed
            await until(lambda: pair.at_leader.closed)

    on_loop(work())


BAD = {
    "http": (b"GET / HTTP/1.1\r\n\r\n", "ZooKeeper"),
    "huge": (FIRST[:12] + b"\x7f\xff\xff\xff", "2147483647 bytes"),
    "large first": (FIRST[:12] + b"\0\0\x20\0", "8192 bytes"),
    "not a learner": (encode(Kind.ACK, 1), "learner"),
    "silent": (b"", "no data"),
    "half": (FIRST[:20], "no data"),
}


@pytest.mark.parametrize("name", list(BAD))
def test_a_bad_connection_costs_itself_only(
    on_loop: OnLoop, name: str, capfd: pytest.CaptureFixture[str]
) -> None:
    raw, why = BAD[name]

    async def work() -> None:
        async with Pair() as pair:
            pair.leader.set_read_timeout(None)
            if why == "no data":
                pair.listener.settings = LinkSettings(read_timeout_s=0.2)
            bad = await Raw.connect(pair.listener.listening[0][1])
            bad.writer.write(raw)
            assert await bad.ended()
            await bad.close()
            assert len(pair.at_leader.learners) == 1
            pair.leader.send(quorum.encode_commits([1]))
            await until(lambda: pair.at_learner.packets)
            assert pair.at_leader.closed == []

    on_loop(work())
    assert why in capfd.readouterr().err


def test_the_port_exists_only_while_it_is_wanted(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Pair() as pair:
            where = pair.listener.listening
            taken = LearnerListener(asyncio.get_running_loop(), LinkSettings(), Events())
            with raises("port_in_use", "quorum"):
                await taken.start(where)
            await taken.close("never began")
            await pair.listener.close("leads no more")
            await until(lambda: pair.at_learner.closed)
            with pytest.raises(ConnectionRefusedError), socket.create_connection(where[0]):
                pass

    on_loop(work())


def test_a_learner_waits_for_the_leader_to_listen(on_loop: OnLoop) -> None:
    async def work() -> None:
        loop = asyncio.get_running_loop()
        port, dead = free_port(), free_port()
        both = [(LOCAL, dead), (LOCAL, port)]
        with pytest.raises(OSError, match="Connection refused"):
            await connect(loop, both, LinkSettings(), Events(), within_s=5, tries=2, pause_s=0.01)
        events, mine = Events(), Events()
        listener = LearnerListener(loop, LinkSettings(), events)
        connecting = loop.create_task(
            connect(loop, both, LinkSettings(), mine, within_s=5, tries=50, pause_s=0.02)
        )
        await asyncio.sleep(0.05)  # some attempts that fail
        await listener.start([(LOCAL, port)])
        link = await connecting
        link.send(FIRST)
        await until(lambda: events.learners)
        link.abort("over")
        await listener.close("over")
        await until(lambda: events.closed)

    on_loop(work())


def test_a_leader_that_begins_to_listen_is_found_before_the_next_attempt(on_loop: OnLoop) -> None:
    async def work() -> None:
        loop, address = asyncio.get_running_loop(), (LOCAL, free_port())
        dialing = connect(loop, [address], LinkSettings(), Events(), within_s=600, pause_s=100)
        connected = loop.create_task(dialing)
        await asyncio.sleep(0.05)
        listener = LearnerListener(loop, LinkSettings(), Events())
        await listener.start([address])
        (await asyncio.wait_for(connected, 30)).abort("the test is over")
        await listener.close("the test is over")

    on_loop(work())


def test_connecting_takes_no_longer_than_allowed(on_loop: OnLoop) -> None:
    async def work() -> float:
        loop = asyncio.get_running_loop()
        with socket.socket() as full:  # a backlog that is full: connections hang
            full.bind((LOCAL, 0))
            full.listen(0)
            fillers = [socket.socket() for _ in range(3)]
            for filler in fillers:
                filler.setblocking(False)
                with suppress(BlockingIOError):
                    filler.connect(full.getsockname())
            began = loop.time()
            with pytest.raises(TimeoutError):
                await connect(loop, [full.getsockname()], LinkSettings(), Events(), within_s=0.3)
            took_s = loop.time() - began
            for filler in fillers:
                filler.close()
        return took_s

    assert 0.2 < quickest(lambda: on_loop(work()), 1) <= 1


def test_behind_a_snap_bytes_go_elsewhere_until_they_end(on_loop: OnLoop) -> None:
    async def work() -> None:
        after = encode(Kind.NEW_LEADER, 1 << 32, b"version=0")
        for in_pieces in (False, True):
            async with Pair() as pair:
                pair.leader.send(encode(Kind.SNAP, 7) + b"stream" * 3)
                await until(lambda p=pair: p.at_learner.packets)
                assert pair.at_learner.packets == [(Kind.SNAP, 7, None, None)]
                got: list[bytes] = []
                rest, fd = pair.learner.begin_stream(got.append if in_pieces else None)
                assert fd >= 0
                if in_pieces:
                    pair.leader.send(b"more" + after)
                    await until(lambda r=rest, g=got: len(r) + sum(map(len, g)) >= 22)
                    extra = (rest + b"".join(got))[22:]
                else:
                    assert rest == b"stream" * 3
                    pair.leader.send(b"more" + after)
                    pair.leader.flush()
                    peer = socket.socket(fileno=fd)
                    peer.setblocking(True)
                    extra = peer.recv(100)[4:]
                    peer.setblocking(False)
                    peer.detach()
                pair.learner.end_stream(extra)
                pair.leader.send(encode(Kind.UP_TO_DATE, -1))
                await until(lambda p=pair: len(p.at_learner.packets) == 3)
                assert [p[0] for p in pair.at_learner.packets] == [15, 10, 12]

    on_loop(work())


@pytest.mark.parametrize("right", [True, False])
def test_an_exchange_stands_before_the_first_packet(on_loop: OnLoop, right: bool) -> None:
    word = b"12345678"
    server = LinkSettings(security=security(word))
    client = LinkSettings(security=security(word if right else b"87654321"))

    async def work() -> None:
        if right:
            async with Pair(server, client) as pair:
                pair.leader.send(quorum.encode_commits([1]))
                await until(lambda: pair.at_learner.packets)
            return
        loop = asyncio.get_running_loop()
        at_leader, at_learner = Events(), Events()
        listener = LearnerListener(loop, server, at_leader)
        await listener.start([(LOCAL, free_port())])
        with pytest.raises(ConnectionError):
            await connect(
                loop, listener.listening, client, at_learner, within_s=5, tries=2, pause_s=0.01
            )
        assert not at_leader.learners
        await listener.close("over")
        assert not at_learner.closed
        assert not at_leader.closed

    on_loop(work())


@pytest.mark.system
def test_links_work_under_tls(on_loop: OnLoop, tls: sockets.Security) -> None:
    async def work() -> None:
        settings = LinkSettings(security=tls)
        async with Pair(settings, settings) as pair:

            async def produce(sink: LinkWriter) -> None:
                assert sink.fileno() is None
                await sink.write(b"stream" * 100_000)
                await sink.drained()

            pair.leader.send(encode(Kind.SNAP, 7))
            pair.leader.produce(produce)
            pair.leader.send(encode(Kind.UP_TO_DATE, -1))
            await until(lambda: pair.at_learner.packets)
            got: list[bytes] = []
            rest, fd = pair.learner.begin_stream(got.append)
            assert fd == -1
            await until(lambda: len(rest) + sum(map(len, got)) == 600_020)
            pair.learner.end_stream((rest + b"".join(got))[600_000:])
            assert pair.at_learner.packets[-1] == (Kind.UP_TO_DATE, -1, None, None)
            plain = await Raw.connect(pair.listener.listening[0][1])
            plain.writer.write(FIRST)
            with suppress(ConnectionError):
                while await plain.reader.read(100):
                    pass  # an alert
            await plain.close()
            assert len(pair.at_leader.learners) == 1
            pair.learner.reset("it is silent")
            await until(lambda: pair.at_leader.closed)
            assert "reset" in pair.at_leader.closed[0]

    on_loop(work())


def test_history_is_read_from_the_log(on_loop: OnLoop, tmp_path: Path) -> None:
    log = LogWriter(tmp_path / "transactions.db", cache_bytes=1 << 20)
    rows = [(z, bytes(12) + z.to_bytes(8, "big") + b"x" * 2000) for z in range(1, 501)]
    log.append(rows)

    async def work() -> None:
        async with Pair() as pair:
            pair.leader.produce(history(tmp_path, 100, 450))
            pair.leader.send(encode(Kind.NEW_LEADER, 0))
            await until(lambda: pair.at_learner.packets[-1:] == [(10, 0, None, None)])
            expected = [p for z, b in rows[100:450] for p in ((2, z, b, None), (4, z, None, None))]
            assert pair.at_learner.packets[:-1] == expected
            pair.leader.produce(history(tmp_path, 450, 600))
            await until(lambda: pair.at_leader.closed)
            assert "0x1f4" in pair.at_leader.closed[0]

    on_loop(work())
    log.close()


async def learners(listener: LearnerListener, *hosts: str) -> list[Raw]:
    """Hand-made learners that all say they are server 1, one after the other."""
    port = listener.listening[0][1]
    found = []
    for host in hosts:
        streams = await asyncio.open_connection(LOCAL, port, local_addr=(host, 0))
        found.append(Raw(*streams))
        found[-1].writer.write(FIRST)
        await until(lambda: listener.links)  # the next one is the second
    return found


@pytest.mark.parametrize("home", [LOCAL, "127.0.0.2", "127.0.0.3"])
@pytest.mark.system
def test_of_two_learners_with_one_number_the_log_names_both(
    on_loop: OnLoop, home: str, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """The first one stays if only its address is the configured one; else the newer one, as when a
    learner has moved. (The core ends the older connection then.)"""
    monkeypatch.setattr(duplicates, "STOOD_S", -1.0)  # uvloop counts whole ms

    async def work() -> None:
        events = Events()
        loop = asyncio.get_running_loop()
        listener = LearnerListener(loop, LinkSettings(), events, lambda sid: [(home, 2888)])
        await listener.start([(LOCAL, free_port())])
        first, second = await learners(listener, LOCAL, "127.0.0.2")
        if home == LOCAL:
            assert await second.ended()
            assert len(events.learners) == 1
        else:
            await until(lambda: len(events.packets) == 2)
        await first.close()
        await second.close()
        await listener.close("the test is over")

    on_loop(work())
    kept, refused = (LOCAL, "127.0.0.2") if home == LOCAL else ("127.0.0.2", LOCAL)
    log = capfd.readouterr().err
    assert re.findall(r"learner\.duplicate_id sid=1 kept=(\S+):\d+ refused=(\S+):\d+", log) == [
        (kept, refused)
    ]


def test_a_learner_that_comes_again_is_not_doubted(
    on_loop: OnLoop, capfd: pytest.CaptureFixture[str]
) -> None:
    """Neither from its own address, nor from another one once its old connection has ended."""

    async def work() -> None:
        events = Events()
        listener = LearnerListener(asyncio.get_running_loop(), LinkSettings(), events)
        await listener.start([(LOCAL, free_port())])
        again = await learners(listener, LOCAL, LOCAL)
        await until(lambda: len(events.packets) == 2)
        for raw in again:
            await raw.close()
        await until(lambda: not listener.links)
        again = await learners(listener, "127.0.0.2")
        await until(lambda: len(events.packets) == 3)
        await again[0].close()
        await listener.close("the test is over")

    on_loop(work())
    assert "duplicate" not in capfd.readouterr().err


def test_the_port_keeps_nothing_of_a_server_id_whose_connection_has_ended(on_loop: OnLoop) -> None:
    """A voter's port stays open for the life of the process, and anybody can claim any ID."""

    async def work() -> None:
        events = Events()
        listener = LearnerListener(asyncio.get_running_loop(), LinkSettings(), events)
        await listener.start([(LOCAL, free_port())])
        (staying,) = await learners(listener, LOCAL)
        for sid in range(100, 110):
            raw = Raw(*await asyncio.open_connection(*listener.listening[0]))
            raw.writer.write(encode(Kind.FOLLOWER_INFO, 0, LearnerInfo(sid).encode()))
            await until(lambda: len(listener.links) == 2)
            await raw.close()
            await until(lambda: len(listener.links) == 1)
        await until(lambda: list(listener._learners) == [1])
        await staying.close()
        await until(lambda: not listener._learners)
        await listener.close("the test is over")

    on_loop(work())
