"""Detects lagging learners, and logs when they fall behind and when they catch up.

A learner lags if a proposal (for an observer, a PING) has been unanswered for half of syncLimit, or
if the leader's send queue for that learner is more than a quarter full. A follower is disconnected
after the whole of syncLimit, and any learner when its send queue is full.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Final

from zkd.config import Config
from zkd.server.peer.member.driver import Driver, now_ms
from zkd.server.peer.member.metrics import Latencies
from zkd.server.peer.member.network.links import QuorumLinks
from zkd.server.peer.wire.link import QUEUE_BYTES_MAX
from zkd.storage.txnlog.log import count_between
from zkd.telemetry import logs
from zkd.telemetry.logs import Log
from zkd.zab.leading.learner_handler import HandlerPhase, LearnerHandler, relayed

IN_TIME_MS: Final = 1000
"""An observer that answers a PING within this time counts as up to date."""

CHECK_EVERY_S: Final = 0.25


@dataclass(frozen=True, slots=True)
class Behind:
    """How far a learner is behind its leader."""

    sid: int
    txns: int
    """The number of proposals not acknowledged; for an observer, of commits that it lacks."""
    waiting_ms: int
    """The age of the oldest unacknowledged proposal, or of an observer's oldest open PING."""
    queued_bytes: int


def behind(
    links: Iterable[LearnerHandler], queued: Callable[[int], int], now_ms: int, committed: int = 0
) -> list[Behind]:
    """Return the lag of each learner. `queued` returns the bytes that wait on a connection. An
    observer acknowledges nothing, so it counts as up to date while it answers PINGs in time. An
    observer that is fed by a relay is at least as far behind as the relay."""
    lags = []
    links = list(links)
    for link in links:
        if link.sid is None:
            continue
        if link.observer:
            waiting_ms = now_ms - link.pings[0].sent_ms if link.pings else 0
            txns = count_between(link.read, committed) if waiting_ms > IN_TIME_MS else 0
        else:
            txns = count_between(link.acked, link.sent)
            waiting_ms = now_ms - link.oldest.sent_ms if link.oldest is not None else 0
        lags.append(Behind(link.sid, txns, waiting_ms, queued(link.conn)))
    of_relays = {lag.sid: lag for lag in lags}
    for sid, link in relayed(links).items():
        if link.sid is not None:
            lags.append(replace(of_relays[link.sid], sid=sid, queued_bytes=0))
    return lags


class LagMonitor:
    """Remembers which learners are known to lag."""

    def __init__(self, waiting_ms_max: int, bytes_max: int) -> None:
        self._waiting_ms_max = waiting_ms_max
        self._bytes_max = bytes_max
        self._lagging: set[int] = set()

    def update(self, learners: Iterable[Behind]) -> tuple[list[Behind], list[int]]:
        """Return the learners that have fallen behind since the last call, and the IDs of the
        learners that have caught up. A disconnected learner is in neither list."""
        current = {lag.sid: lag for lag in learners}
        late = {
            sid
            for sid, lag in current.items()
            if lag.waiting_ms > self._waiting_ms_max or lag.queued_bytes > self._bytes_max
        }
        before, self._lagging = self._lagging, late
        caught_up = [sid for sid in sorted(before - late) if sid in current]
        return [current[sid] for sid in sorted(late - before)], caught_up


class LearnerMonitor:
    """Monitors this leader's learners: logs their lag, joins and departures, and samples queues."""

    def __init__(
        self, config: Config, log: Log, driver: Driver, links: QuorumLinks, latencies: Latencies
    ) -> None:
        self._config = config
        self._log = log
        self._driver = driver
        self._links = links
        self._latencies = latencies
        sync_ms = config.sync_limit * config.tick_time
        self._lagging = LagMonitor(sync_ms // 2, QUEUE_BYTES_MAX // 4)
        self._joined: set[int] = set()
        self._check_at = 0.0

    def behind(self) -> list[Behind]:
        """Return the lag of each learner; empty if this server does not lead."""
        leader = self._driver.leader()
        if leader is None:
            return []
        return behind(leader.handlers.values(), self._queued_bytes, now_ms(), leader.committed)

    def in_step(self) -> set[int]:
        """Return the IDs of the healthy followers that serve, and acknowledge within tickTime."""
        live = [handler for handler in self._handlers() if handler.phase is HandlerPhase.LIVE]
        core = self._driver.core
        followers = [one for one in live if not one.observer and core and core.waits.is_fit(one)]
        lags = behind(followers, self._queued_bytes, now_ms())
        prompt = {lag.sid for lag in lags if lag.waiting_ms <= self._config.tick_time}
        return prompt - set(relayed(followers))

    def tick(self, now: float, ahead_s: float = 0.0) -> None:
        """Sample the learners' send queues and log changes of lag, if due within `ahead_s`."""
        if now + ahead_s < self._check_at:
            return
        self._check_at = now + CHECK_EVERY_S
        handlers, links = self._handlers(), self._links.by_number
        self._latencies.sample_queues(
            (handler.sid, links[handler.conn].writer.queued_items)
            for handler in handlers
            if handler.sid is not None and handler.conn in links
        )
        late, caught_up = self._lagging.update(self.behind())
        for lag in late:
            self._log.warning(
                "quorum.learner_lags",
                learner=lag.sid,
                proposals=lag.txns,
                waiting_ms=lag.waiting_ms,
                queued_bytes=lag.queued_bytes,
            )
        for sid in caught_up:
            self._log.info("quorum.learner_keeps_up", learner=sid)
        self._note_members(handlers)

    def _note_members(self, handlers: list[LearnerHandler]) -> None:
        """Record an event for each learner that has joined or left this leader."""
        if self._driver.leader() is None:
            self._joined = set()
            return
        live = {h.sid for h in handlers if h.sid is not None and h.phase is HandlerPhase.LIVE}
        live.update(relayed(handlers))
        for sid in sorted(self._joined - live):
            logs.note("warning", "member.left", sid=sid)
        for sid in sorted(live - self._joined):
            logs.note("info", "member.joined", sid=sid)
        self._joined = live

    def _handlers(self) -> list[LearnerHandler]:
        leader = self._driver.leader()
        return [] if leader is None else list(leader.handlers.values())

    def _queued_bytes(self, conn: int) -> int:
        link = self._links.by_number.get(conn)
        return link.writer.queued_bytes if link is not None else 0
