"""Keeps what a member holds for other servers within its bounds (zkd/base/budget.py).

A learner whose storage or front-end is slow stops reading from its leader. The leader then sends
from its log. If a quorum is slow, commits take longer, and the front-ends admit fewer writes.

A connection that carries the awaited COMMITs or ACKs cannot be paused, so it ends at its bound.
"""

from __future__ import annotations

from typing import Final

from zkd.base import budget
from zkd.config import Config
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.network.links import QuorumLinks
from zkd.server.peer.member.persistence.disk import Disk
from zkd.server.peer.member.roles.leader import LeaderRole
from zkd.server.peer.storage_link import StorageLink
from zkd.server.peer.wire.link import Link
from zkd.zab.leading.learner_handler import HandlerPhase, LearnerHandler
from zkd.zab.learning.learner import Learner

RATION_BYTES: Final = 2 << 20
"""The growth of the backlog per second while a leader waits for a follower: 1 MB of data."""
MARGIN_BYTES: Final = 512 << 20
"""Writes slow down when a follower is this close to the purge, or needs a fourth of a small log."""
TIGHT_LOG_BYTES: Final = 64 << 20
"""If the log's share of its volume is below this size, writes slow down for a follower's whole
synchronization. The changes that the tree file lacks at the start can already fill such a log."""
_SYNCHRONIZING: Final = (HandlerPhase.SNAPSHOT, HandlerPhase.SYNC)


class FlowControl:
    """Pauses or ends the quorum connections whose packets take too much memory."""

    def __init__(
        self,
        config: Config,
        driver: Driver,
        storage: StorageLink,
        frontends: FrontEndLinks,
        service: ClientService,
        disk: Disk,
        links: QuorumLinks,
    ) -> None:
        self._driver = driver
        self._backlog = storage.backlog
        self._frontends = frontends
        self._service = service
        self._disk = disk
        self._links = links
        self._uncommitted_max = budget.UNCOMMITTED.of(config.memory_budget)
        self._forwarded_max = budget.FORWARDED.of(config.memory_budget)
        self._queued_max = budget.LINK_QUEUES.of(config.memory_budget)
        self._paused: Link | None = None
        self.log_bytes = 1 << 60
        """The most bytes of the log that storage can keep for learners."""
        self._rationed_at = 0.0

    def holds(self) -> bool:
        """Return whether writes wait because this server's storage or front-ends are behind."""
        return self._disk.is_congested() or self._frontends.lagging

    def regulate(self) -> None:
        """Pause or resume reading from the leader. Call this after the Zab core has run."""
        must_wait = self.holds()
        if self._paused is not None and (self._paused.closed or not must_wait):
            self._paused.resume_reading()
            self._paused = None
        elif must_wait and self._paused is None and (learner := self._learner()) is not None:
            self._paused = self._links.by_number.get(learner.conn or 0)
            if self._paused is not None:
                self._paused.pause_reading()

    def tick(self, now: float) -> None:
        """Check the bounds that need no immediate reaction."""
        service = self._service
        self._ration(now)
        if service.begun:
            self._frontends.check_lag(service.announced, now)
            service.grant_if_changed()
        service.resume()
        if service.ration and isinstance(service.role, LeaderRole):
            service.role.answer_reconnections()
        self.regulate()
        self._links.lagging.tick(self._disk.logged)
        self._check_uncommitted()
        self._check_forwarded()
        self._check_queues()

    def is_idle(self) -> bool:
        """Return whether `tick` has nothing to watch: no write is held back, no learner joins, and
        no packet waits to be sent."""
        if self._service.ration or self._paused is not None:
            return False
        if any(handler.phase is not HandlerPhase.LIVE for handler, _ in self._handlers()):
            return False
        return not any(link.writer.queued_items for link in self._links.by_number.values())

    def _ration(self, now: float) -> None:
        """Slow the writes down while the purge is about to overtake a follower, or while a follower
        ends its join. The follower would otherwise get one snapshot after another."""
        service, total = self._service, self._backlog.total
        earned = 1 + int((now - self._rationed_at) * RATION_BYTES)
        self._rationed_at = now
        lag_max = max(self.log_bytes // 4, self.log_bytes - MARGIN_BYTES)
        if not self._extend_joins() and self._follower_lag() <= lag_max:
            service.ration = 0
        else:
            debt = min(max(total - (service.ration or total), 0), 2 * RATION_BYTES)
            service.ration = total - debt + min(earned, RATION_BYTES)

    def _extend_joins(self) -> bool:
        """Give time to the learners that still read from the log after their synchronization.
        Return whether writes should wait for a follower that is joining."""
        has_follower, is_tight = False, self.log_bytes < TIGHT_LOG_BYTES
        for handler, link in self._handlers():
            is_ending = handler.extend_join(link.writer.deferred_bytes > 0)
            is_at_risk = is_tight and handler.phase in _SYNCHRONIZING
            if (is_ending or is_at_risk) and not handler.observer:
                has_follower = True
        return has_follower

    def _follower_lag(self) -> int:
        """Return the most bytes that are queued for a follower that needs this leader's log."""
        lag = 0
        for handler, link in self._handlers():
            needs_log = link.writer.deferred_bytes or link.writer.producing is not None
            if needs_log and not handler.observer:
                lag = max(lag, link.writer.backlog_bytes)
        return lag

    def _handlers(self) -> list[tuple[LearnerHandler, Link]]:
        """Return the handler and the connection of each learner of this leader."""
        leader, links = self._driver.leader(), self._links.by_number
        if leader is None:
            return []
        return [(one, links[conn]) for conn, one in leader.handlers.items() if conn in links]

    def _learner(self) -> Learner | None:
        role = None if self._driver.core is None else self._driver.core.role
        return role if isinstance(role, Learner) else None

    def _check_uncommitted(self) -> None:
        learner = self._learner()
        if learner is None or not (self._service.begun or learner.master is not None):
            return
        if self._backlog.after(learner.committed) > self._uncommitted_max + self._backlog.largest:
            self._reset(learner.conn or 0, "the leader's uncommitted proposals")

    def _check_forwarded(self) -> None:
        role = self._service.role
        if isinstance(role, LeaderRole) and role.waiting_bytes() > self._forwarded_max:
            self._reset(role.drop_most_asked(), "the learner's waiting requests")

    def _check_queues(self) -> None:
        sizes = {conn: link.writer.memory_bytes for conn, link in self._links.by_number.items()}
        if sum(sizes.values()) > self._queued_max + self._backlog.largest:
            self._reset(max(sizes, key=sizes.__getitem__), "too slow: the packets for that server")

    def _reset(self, conn: int, what: str) -> None:
        link = self._links.by_number.get(conn)
        if link is not None:
            link.reset(f"{what} exceed their share of memory.budget")
