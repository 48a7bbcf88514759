"""A member's connections: their numbers, their packets and their ends, and the latencies on
them."""

from __future__ import annotations

import asyncio
import socket
import time
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from member_support import LIMITS, SERVERS, Loop, Member

from tests.faults.zab.group import membership
from tests.faults.zab.hand import Hand
from zkd.base.jute.quorum import Kind, LearnerInfo, PacketDecoder, encode
from zkd.config import Config, load
from zkd.server.peer.member.metrics import SAMPLES_MAX, Latencies
from zkd.server.peer.member.network import transfers
from zkd.server.peer.member.network.links import PacketLog
from zkd.server.peer.member.network.network import Network
from zkd.server.peer.member.persistence.configurations import Configurations
from zkd.server.peer.member.reporting.lag import LearnerMonitor
from zkd.server.peer.wire.link import Link
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.telemetry.metrics.registry import Metrics
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState


class Learner:
    """A learner at the other end of a connection: the transport, and what it has been sent."""

    def __init__(self, leading: Leading, where: str) -> None:
        loop: Any = leading.member.loop
        transport: Any = self
        self.link = Link(loop, leading.links, where=where)
        self.link.connection_made(transport)
        self._data = b""

    def set_write_buffer_limits(self, high: int, low: int) -> None: ...

    def get_write_buffer_size(self) -> int:
        return 0

    def write(self, data: bytes) -> None:
        self._data += data

    def is_closing(self) -> bool:
        return True

    def abort(self) -> None: ...

    def take(self) -> list[int]:
        """The kinds of the packets since the last time."""
        data, self._data = self._data, b""
        return [packet[0] for packet in PacketDecoder().feed(data)]


class Leading:
    """Server 1 has been elected, and waits for followers."""

    def __init__(self, folder: Path, config: Config | None = None) -> None:
        """`config`: of the connections, if that is another one than the member's."""
        self.member = member = Member(folder)
        config = config or member.config
        loop: Any = member.loop
        self.failures: list[BaseException] = []
        self.needed: list[int] = []
        self.network = Network(
            loop,
            config,
            Configurations(config, member.parts.log),
            member.driver,
            member.service,
            member.sessions,
            member.metrics,
            failed=self.failures.append,
            send_failed=lambda _: None,
            keep_log_after=self.needed.append,
        )
        self.links = self.network.links
        member.carriers[o.SendPackets] = self.links.send_packets
        member.carriers[o.SendPing] = self.links.send_ping
        member.carriers[o.Close] = self.links.close
        member.hand.lead()
        member.driver.begin(member.hand.peer)


@pytest.fixture(name="leading")
def _leading(tmp_path: Path) -> Leading:
    return Leading(tmp_path)


def info(sid: int) -> Any:
    return Kind.FOLLOWER_INFO, 0, LearnerInfo(sid, config_version=0).encode(), None


def test_a_learner_is_answered_over_its_own_connection(leading: Leading) -> None:
    network, two, three = leading.network, Learner(leading, "two"), Learner(leading, "three")
    network.links.on_learner(two.link)
    network.links.on_learner(three.link)
    assert list(network.links.by_number.values()) == [two.link, three.link]
    network.links.on_packets(three.link, [info(3)])
    assert not three.take(), "the epoch is not saved yet"
    leading.member.saves()
    assert three.take() == [Kind.LEADER_INFO]
    assert not two.take()
    member = leading.member
    monitor = LearnerMonitor(
        member.config, member.parts.log, member.driver, network.links, member.metrics.latencies
    )
    assert [lag.sid for lag in monitor.behind()] == [3]


@pytest.mark.parametrize(("identity", "wants"), [(b"{}", True), (b"{}", False), (b"", True)])
def test_a_leader_learns_whether_to_send_pages(
    leading: Leading, identity: bytes, wants: bool
) -> None:
    upward = Learner(leading, "leader")
    leading.links.wants_pages = wants
    greeting = Kind.FOLLOWER_INFO, 0, LearnerInfo(2, identity=identity).encode(), None
    leading.links.send_packets(o.SendPackets(leading.links.add(upward.link), (greeting,)))
    accepted = Link(upward.link.loop, leading.links, where="two", learner_first=True)
    accepted.data_received(upward._data)
    assert accepted.allows_pages == (wants and bool(identity))


def test_a_learner_that_verifies_pages_is_alive(leading: Leading) -> None:
    two = Learner(leading, "two")
    two.link.allows_pages = True
    leading.links.on_learner(two.link)
    leading.links.on_packets(two.link, [(Kind.SNAP_PROGRESS, 7, None, None)])
    assert two.link.unfinished
    assert not two.link.closed


def test_the_kernel_keeps_a_learner_that_verifies_pages_and_reads_nothing(leading: Leading) -> None:
    option = socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT

    async def work(sock: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        link = Link(loop, leading.links, where="two")
        await loop.create_connection(lambda: link, sock=sock)
        link.allows_pages = True
        leading.links.add(link)
        for _ in range(2):
            leading.links.on_packets(link, [(Kind.SNAP_PROGRESS, 7, None, None)])
            assert sock.getsockopt(*option) == 0
        over = asyncio.Event()
        loop.call_later(0.02, over.set)  # timers run in their order
        await over.wait()
        assert sock.getsockopt(*option) == 10
        link.abort("the test is over")

    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as sock,
    ):
        sock.setsockopt(*option, 10)
        asyncio.run(work(sock))


def test_a_connection_that_has_ended_is_nobodys(leading: Leading) -> None:
    network, two = leading.network, Learner(leading, "two")
    network.links.on_learner(two.link)
    (number,) = network.links.by_number
    network.links.on_closed(two.link, "gone")
    network.links.on_packets(two.link, [info(2)])
    assert not network.links.by_number
    assert not two.take()
    again = Learner(leading, "two")
    network.links.on_learner(again.link)
    assert number not in network.links.by_number, "a number is never given twice"


def test_the_older_connection_of_a_server_is_reset(leading: Leading) -> None:
    network, old, new = leading.network, Learner(leading, "two"), Learner(leading, "two")
    closes: list[o.Close] = []
    leading.member.carriers[o.Close] = closes.append
    for learner in (old, new):
        network.links.on_learner(learner.link)
        network.links.on_packets(learner.link, [info(2)])
    [close] = closes
    assert close == o.Close(1, close.reason, dead=True)
    assert "server 2" in close.reason
    network.links.close(closes[0])
    assert list(network.links.by_number.values()) == [new.link]
    assert old.link.closed


def test_connections_end_with_the_role(leading: Leading) -> None:
    network, two, three = leading.network, Learner(leading, "two"), Learner(leading, "three")
    network.links.on_learner(two.link)
    network.links.on_learner(three.link)
    (first, _) = network.links.by_number
    network.links.close(o.Close(first, "too slow"))
    assert (two.link.reason, three.link.reason) == ("too slow", "")
    network.role_over()
    assert "role" in three.link.reason
    assert not network.links.by_number
    assert not leading.failures


@pytest.mark.parametrize(
    ("state", "port"), [(ServerState.OBSERVING, 2889), (ServerState.FOLLOWING, 2888)]
)
def test_an_observer_asks_a_master_unless_the_leader_needs_its_vote(
    tmp_path: Path, state: ServerState, port: int
) -> None:
    """By the leader's list it may be a voter: then it follows."""
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "myid").write_text("4")
    keys = {"dataDir": str(tmp_path / "data"), "observerMasterPort": "2889", "clientPort": "0"}
    servers = {**SERVERS, "server.4": "10.0.0.4:2888:3888:observer"}
    leading = Leading(tmp_path / "other", load(None, {**keys, **LIMITS, **servers}))
    observes = state is ServerState.OBSERVING
    hand = Hand(4, members=membership(4 - observes, int(observes)))
    hand.elect(3)
    assert hand.peer.server_state is state
    leading.member.driver.core = hand.peer
    ((host, found), asked), *_ = leading.network.connector.candidates(3)[0].items()
    assert (host, found) == (f"10.0.0.{asked}", port)
    assert (asked == 3) != observes


def test_a_history_holds_the_purge_until_it_is_written_or_its_connection_ends(
    leading: Leading,
) -> None:
    network, two, three = leading.network, Learner(leading, "two"), Learner(leading, "three")
    network.links.on_learner(two.link)
    network.links.on_learner(three.link)
    network.transfers.send_history(o.SendHistory(1, 20, 30))
    network.transfers.send_history(o.SendHistory(2, 10, 30))
    assert leading.needed == [20, 10]
    three.link.abort("gone")
    assert leading.needed == [20, 10, 20]
    leading.member.driver.core = None
    asyncio.run(two.link.writer._queue[-1].args[0](AsyncMock()))
    assert leading.needed == [20, 10, 20, MAX_ZXID]


@pytest.mark.parametrize(("outcome", "then"), [(40, 40), (OSError("no tree"), MAX_ZXID)])
def test_a_snapshot_holds_the_purge_before_its_zxid_is_known(
    leading: Leading, monkeypatch: pytest.MonkeyPatch, outcome: Any, then: int
) -> None:
    network, two = leading.network, Learner(leading, "two")
    network.links.on_learner(two.link)
    leading.member.driver.core = None
    monkeypatch.setattr(transfers, "send_snapshot", AsyncMock(side_effect=[outcome]))
    asyncio.run(network.transfers._send_snapshot(two.link, 1))
    assert leading.needed == [0, then]
    network.role_over()
    assert leading.needed[-1] == MAX_ZXID


class Log:
    def __init__(self) -> None:
        self.lines: list[tuple[str, dict[str, Any]]] = []

    def info(self, event: str, **fields: Any) -> None:
        self.lines.append((event, fields))


def test_the_last_packets_are_logged_when_the_connection_ends() -> None:
    log: Any = Log()
    loop: Any = Loop()
    link = Link(loop, Mock(), where="10.0.0.2:2888")
    packets = PacketLog(log, 2)
    packets.received(link, [(kind, 1, None, None) for kind in (Kind.DIFF, Kind.PING, Kind.COMMIT)])
    packets.sent(link, encode(Kind.ACK, 1))
    packets.closed(link, "gone")
    packets.closed(link, "gone")
    ((event, fields),) = log.lines
    assert (event, fields["peer"], fields["reason"]) == ("quorum.last_packets", link.where, "gone")
    names = [[line.rsplit(":", 1)[1] for line in fields[way]] for way in ("received", "sent")]
    assert names == [["PING", "COMMIT"], ["ACK"]]


def prepared(ago_ms: int) -> bytes:
    """A transaction that was prepared so long ago."""
    return bytes(20) + (int(time.time() * 1000) - ago_ms).to_bytes(8, "big") + bytes(4)


def test_a_learner_measures_from_the_leaders_preparation() -> None:
    metrics = Metrics()
    latencies = Latencies(metrics)
    latencies.received(5, prepared(400))
    latencies.received(6, prepared(-60_000))
    latencies.durable(5)
    latencies.committed(6)
    dump = metrics.dump()
    for name in ("proposal_latency", "proposal_ack_creation_latency", "commit_propagation_latency"):
        count, total = dump[name][:2]
        assert count == 1, "a clock that is behind the leader's gives none"
        assert 400 <= total < 60_000
    assert latencies.left == SAMPLES_MAX - 2
    latencies.sample_queues([(2, 7)])
    assert latencies.left == SAMPLES_MAX
    assert metrics.dump()["learner_handler_qp_size"]["2"][:2] == (1, 7)


def test_a_leader_measures_until_each_follower_has_acknowledged() -> None:
    metrics = Metrics()
    latencies = Latencies(metrics)
    latencies.proposed(5, prepared(0))
    latencies.acknowledged(2, [(Kind.ACK, 4, None, None)], 2)
    assert not metrics.dump()["ack_latency"], "of an earlier one"
    latencies.acknowledged(2, [(Kind.ACK, 5, None, None)], 2)
    assert latencies.proposed_at is not None
    latencies.acknowledged(3, [(Kind.ACK, 6, None, None)], 2)
    assert latencies.proposed_at is None, "all have"
    assert set(metrics.dump()["ack_latency"]) == {"2", "3"}
