"""The quorum connections (links) of the current role, which the Zab core knows by number.

Numbers are never reused. Events on a link that is no longer registered are dropped.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Iterable, Sequence
from functools import partial
from time import monotonic
from typing import Final

from zkd.base import budget
from zkd.base.jute import quorum
from zkd.base.jute.quorum import PACKET_KIND, Kind, Packet, encode
from zkd.base.pieces import Encoded, joined
from zkd.config import Config
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.wire.history import watch_backlog
from zkd.server.peer.wire.lagging import LaggingLearners
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.page_stream import asking_for_pages
from zkd.server.peer.wire.remote import GREETINGS, Remote
from zkd.telemetry.logs import Log
from zkd.telemetry.logs.format import stamp
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.leading.learner_handler import HandlerPhase
from zkd.zab.learning.learner import Learner

CLOSE_WITHIN_S: Final = 0.5
"""How long a stopping server waits for its learners to close their connections."""
_SYNC_KINDS: Final = frozenset({Kind.DIFF, Kind.TRUNC, Kind.SNAP})
_INFO_KINDS: Final = frozenset({Kind.FOLLOWER_INFO, Kind.OBSERVER_INFO})
_DIFF_KINDS: Final = frozenset({Kind.DIFF, Kind.TRUNC})


class QuorumLinks:
    """Feeds the packets of quorum connections to the Zab core, and sends the core's packets."""

    def __init__(
        self,
        config: Config,
        log: Log,
        driver: Driver,
        service: ClientService,
        sessions: MemberSessions,
        metrics: MemberMetrics,
        remote: Remote,
        lagging: LaggingLearners,
        read_timeout_s: float,
    ) -> None:
        self._config = config
        self._log = log
        self._driver = driver
        self._service = service
        self._sessions = sessions
        self._metrics = metrics
        self._remote = remote
        self.lagging = lagging
        self._lag_max = budget.LEARNER_LAG.of(config.memory_budget)
        self._read_timeout_s = read_timeout_s
        self.by_number: dict[int, Link] = {}
        self._numbers: dict[Link, int] = {}
        self._last_number = 0
        self.role_number = 0
        """The number of roles that have ended, by which a task detects the end of its role."""
        self.wants_pages = True
        """Whether this learner asks for pages. After a failed snapshot it does not, because a
        leader notices its own damage only when it reads znodes."""
        self._loss = ""
        self._observer_master = False
        self._unflushed: list[Link] = []
        self._held: dict[int, list[list[Packet]]] = {}
        """For each connection that is receiving a snapshot, the packets that followed the SNAP."""
        self._closing: dict[Link, float] = {}
        """The connections that this server has begun to close, with the time when it began."""
        tracked = config.message_tracker_enabled
        self._tracker = PacketLog(log, config.message_tracker_buffer_size) if tracked else None

    # -- beginning and end of links ------------------------------------------------------------

    def add(self, link: Link) -> int:
        """Register a quorum connection, and return the number by which the Zab core knows it."""
        self._last_number += 1
        self.by_number[self._last_number] = link
        self._numbers[link] = self._last_number
        return self._last_number

    def serve_observers(self) -> None:
        """Record the metrics of an observer master for the rest of this role."""
        self._observer_master = True

    def on_learner(self, link: Link) -> None:
        if self._config.regions:
            self._remote.opened(link)
        self._driver.feed(i.Accepted(self.add(link)))

    def on_closed(self, link: Link, reason: str) -> None:
        if self._tracker is not None:
            self._tracker.closed(link, reason)
        if link in self._closing:
            self._metrics.link_closed(monotonic() - self._closing.pop(link))
        number = self._numbers.pop(link, None)
        if number is not None:
            del self.by_number[number]
            core = self._driver.core
            if core is not None and isinstance(core.role, Learner) and core.role.conn == number:
                self._loss = link.loss
            self._driver.feed(i.Disconnected(number, reason))

    def take_loss(self) -> str:
        """Return `Link.loss` of the link whose end has just ended a learner's role, or ""."""
        loss, self._loss = self._loss, ""
        return loss

    def close(self, output: o.Close, *, logged: bool = False) -> None:
        """Close a connection as the Zab core asks. `logged`: the reason was already logged."""
        link = self.by_number.pop(output.conn, None)
        if link is None:
            return
        del self._numbers[link]
        log = self._log
        write = log.debug if logged else log.warning if self._service.leads else log.info
        write("quorum.closed", peer=link.where, reason=output.reason)
        self._closing[link] = monotonic()
        if output.dead:
            link.reset(output.reason)
        else:
            link.close(output.reason)

    def role_over(self) -> None:
        """Abort all quorum connections of the role that has ended."""
        self.role_number += 1
        self._observer_master = False
        links = list(self.by_number.values())
        self.by_number.clear()
        self._numbers.clear()
        for link in links:
            link.abort("the role has ended")
        self.lagging.clear()

    async def wait_closed(self) -> None:
        """Wait until the closing connections have ended, so that followers can read the name of the
        next leader. If this process exited first, the kernel would reset the connections."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_WITHIN_S):
                while self._closing:
                    await asyncio.sleep(0.001)
        for link in self._closing:
            link.abort("the server is shutting down")

    # -- receiving -----------------------------------------------------------------------------

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        number = self._numbers.get(link)
        if number is None:
            return
        if self._tracker is not None:
            self._tracker.received(link, packets)
        if link in self._remote.opening:
            packets = self._remote.received(link, packets)
            if not packets:
                return
        if link.allows_pages and packets[0][PACKET_KIND] == Kind.SNAP_PROGRESS:
            link.progressed()
            link.send_timeout.postpone(link.socket())  # the learner reads nothing meanwhile
            packets = [packet for packet in packets if packet[PACKET_KIND] != Kind.SNAP_PROGRESS]
            if not packets:
                return
        held = self._held.get(number)
        if held is not None:
            held.append(packets)
            return
        if not self._service.begun:
            self._log_sync_kind(packets)
        if self._metrics.latencies.proposed_at is not None:
            self._time_acks(number, packets)
        if not self._observer_master:
            self._driver.feed(i.Received(number, packets))
            return
        began = monotonic()
        self._driver.feed(i.Received(number, packets))
        if packets[0][PACKET_KIND] == Kind.PROPOSAL:
            self._metrics.master_received(monotonic() - began)

    def hold(self, conn: int) -> None:
        """Buffer a connection's packets until `release`, so the Zab core does not see them."""
        self._held[conn] = []

    def release(self, conn: int) -> list[list[Packet]]:
        """Stop buffering a connection's packets, and return them to be fed to the Zab core."""
        return self._held.pop(conn)

    def report_progress(self) -> None:
        """Report partly received packets to the Zab core as signs of life: on a slow network, one
        packet may take longer than syncLimit."""
        for number, link in list(self.by_number.items()):
            if link.unfinished:
                link.unfinished = False
                self._driver.feed(i.Receiving(number))

    def _time_acks(self, number: int, packets: list[Packet]) -> None:
        leader = self._driver.leader()
        if leader is None:
            return
        handler = leader.handlers.get(number)
        if handler is not None and handler.sid is not None and not handler.observer:
            followers = sum(not other.observer for other in leader.handlers.values())
            self._metrics.latencies.acknowledged(handler.sid, packets, followers)

    def _log_sync_kind(self, packets: list[Packet]) -> None:
        for kind, zxid, _, _ in packets:
            if kind in _SYNC_KINDS:
                self._log.info("member.synchronising", by=quorum.name(kind), zxid=hex(zxid))

    # -- sending -------------------------------------------------------------------------------

    def _send(
        self, conns: Iterable[int], data: Encoded, count: int = 1, *, at_once: bool = True
    ) -> None:
        """Send `data`, which holds `count` encoded packets, on each connection. If `at_once` is
        false, the data is only buffered until `flush`."""
        for conn in conns:
            link = self.by_number.get(conn)
            if link is not None:
                link.put(data)
                link.traffic.sent += count
                if self._tracker is not None:
                    self._tracker.sent(link, joined(data))
                if at_once:
                    link.flush()
                else:
                    self._unflushed.append(link)

    def flush(self) -> None:
        """Write the buffered packets to their sockets. Called when the Zab core is idle."""
        while self._unflushed:
            self._unflushed.pop().flush()

    def send_packets(self, output: o.SendPackets) -> None:
        first = output.packets[0]
        kind = first[PACKET_KIND]
        if kind in _DIFF_KINDS:
            self._metrics.diff(self.syncs_in_progress(Kind.DIFF))
        elif kind == Kind.PING and self._waits_at_relay(output.conn):
            self.by_number[output.conn].set_read_timeout(self._read_timeout_s)
        elif kind in _INFO_KINDS and self.wants_pages and output.conn in self.by_number:
            _, zxid, info, _ = first
            self.by_number[output.conn].allows_pages = True
            self._send((output.conn,), encode(kind, zxid, asking_for_pages(info)))
            return
        elif kind in GREETINGS:
            link = self.by_number.get(output.conn)
            if link is not None and link in self._remote.opening:
                self._remote.greet(link, first, partial(self._send, (output.conn,)))
                return
        self._send((output.conn,), quorum.encode_in_pieces(output.packets))
        if kind == Kind.UP_TO_DATE and output.conn in self.by_number:
            watch_backlog(self.by_number[output.conn])

    def _send_txns(self, conns: Sequence[int], txns: Sequence[i.Txn], kind: int) -> None:
        """Send PROPOSALs at once, or buffer INFORMs. A slow learner gets them from the log."""
        data = quorum.encode_proposals(txns, kind)
        prompt: list[int] = []
        for conn in conns:
            link = self.by_number.get(conn)
            if link is not None and link.writer.backlog_bytes * len(conns) > self._lag_max:
                self.lagging.send(link, kind, txns, joined(data))
            else:
                prompt.append(conn)
        self._send(prompt, data, len(txns), at_once=kind == Kind.PROPOSAL)

    def send_proposals(self, output: o.SendProposals) -> None:
        self._send_txns(output.conns, output.txns, Kind.PROPOSAL)

    def send_informs(self, output: o.SendInforms) -> None:
        began = monotonic()
        self._send_txns(output.conns, output.txns, Kind.INFORM)
        if self._observer_master:
            self._metrics.master_sent(monotonic() - began)

    def send_commits(self, output: o.SendCommits) -> None:
        """Buffer COMMITs for learners, so that this server's front-ends get the commits first."""
        zxids = range(output.first, output.last + 1)
        self._send(output.conns, quorum.encode_commits(zxids), len(zxids), at_once=False)

    def send_acks(self, output: o.SendAcks) -> None:
        zxids = range(output.first, output.last + 1)
        self._send((output.conn,), quorum.encode_acks(zxids), len(zxids))

    def send_ping(self, output: o.SendPing) -> None:
        table = quorum.touches(self._sessions.take_table())
        self._send((output.conn,), encode(Kind.PING, output.zxid, table))

    def syncs_in_progress(self, kind: int) -> int:
        """Return how many learners this leader is synchronizing by `kind`: DIFF or SNAP."""
        leader = self._driver.leader()
        if leader is None:
            return 0
        return sum(handler.sync == kind for handler in leader.handlers.values())

    def _waits_at_relay(self, conn: int) -> bool:
        """Return whether the observer on `conn` is waiting for this relay to synchronize it."""
        role = self._driver.core.role if self._driver.core is not None else None
        if not isinstance(role, Learner) or role.master is None or conn not in self.by_number:
            return False
        handler = role.master.handlers.get(conn)
        return handler is not None and handler.phase is HandlerPhase.READY


class PacketLog:
    """Logs the kind and time of the last `size` packets in each direction when a quorum connection
    ends (`MessageTracker.java`). Only the first packet of each sent batch is recorded."""

    def __init__(self, log: Log, size: int) -> None:
        self._log = log
        self._size = size
        self._last: dict[Link, tuple[deque[str], deque[str]]] = {}

    def sent(self, link: Link, data: bytes) -> None:
        sent = self._of(link)[0]
        sent.append(_entry(int.from_bytes(data[:4], "big", signed=True)))

    def received(self, link: Link, packets: Sequence[Packet]) -> None:
        received = self._of(link)[1]
        received.extend([_entry(kind) for kind, _, _, _ in packets[-self._size :]])

    def _of(self, link: Link) -> tuple[deque[str], deque[str]]:
        if link not in self._last:
            self._last[link] = (deque(maxlen=self._size), deque(maxlen=self._size))
        return self._last[link]

    def closed(self, link: Link, reason: str) -> None:
        if link in self._last:
            sent, received = self._last.pop(link)
            packets = {"sent": list(sent), "received": list(received)}
            self._log.info("quorum.last_packets", peer=link.where, reason=reason, **packets)


def _entry(kind: int) -> str:
    return f"{stamp(time.time())[11:]}:{quorum.name(kind)}"
