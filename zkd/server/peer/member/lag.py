"""Detection of lagging learners, which are logged when they fall behind and when they catch up.

    a follower lags   its oldest proposal has waited for an ack longer than half of syncLimit
    an observer lags  the oldest PING has waited for its answer as long
    any learner lags  more than `bytes_max` bytes wait for it to read

A follower's connection is closed beyond the whole of syncLimit, any learner's when the queue is
full. That is logged as well.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from zkd.storage.txnlog.log import count_between
from zkd.zab.leading.learner_handler import relayed

if TYPE_CHECKING:
    from zkd.telemetry.metrics.registry import Metrics
    from zkd.zab.leading.learner_handler import LearnerHandler

IN_TIME_MS: Final = 1000


@dataclass(frozen=True, slots=True)
class Behind:
    """How far a learner is behind its leader."""

    sid: int
    txns: int
    """Proposals that it has not acknowledged; of an observer, commits that it has not received."""
    waiting_ms: int
    """How long the oldest of them has waited."""
    queued_bytes: int


def behind(
    links: Iterable[LearnerHandler], queued: Callable[[int], int], now_ms: int, committed: int = 0
) -> list[Behind]:
    """All learners. `queued`: bytes that wait for a connection's peer to read. An observer
    acknowledges nothing: it counts as up to date while it answers PINGs within a second. One that
    a relay feeds is at least as far behind as the relay."""
    found = []
    links = list(links)
    for link in links:
        if link.sid is None:
            continue
        if link.observer:
            waiting_ms = now_ms - link.asked[0][1] if link.asked else 0
            txns = count_between(link.read, committed) if waiting_ms > IN_TIME_MS else 0
        else:
            txns = count_between(link.acked, link.sent)
            waiting_ms = now_ms - link.oldest[1] if link.oldest is not None else 0
        found.append(Behind(link.sid, txns, waiting_ms, queued(link.conn)))
    of_relays = {one.sid: one for one in found}
    for sid, link in relayed(links).items():
        if link.sid is not None:
            found.append(replace(of_relays[link.sid], sid=sid, queued_bytes=0))
    return found


class LagMonitor:
    """Remembers which learners are known to lag."""

    def __init__(self, waiting_ms_max: int, bytes_max: int) -> None:
        self._waiting_ms_max = waiting_ms_max
        self._bytes_max = bytes_max
        self._lagging: set[int] = set()

    def look(self, learners: Iterable[Behind]) -> tuple[list[Behind], list[int]]:
        """Those that have fallen behind since the last look; the ids of those that are in step
        again. Whoever is gone is forgotten: another line of the log says so."""
        now = {one.sid: one for one in learners}
        late = {
            sid
            for sid, one in now.items()
            if one.waiting_ms > self._waiting_ms_max or one.queued_bytes > self._bytes_max
        }
        before, self._lagging = self._lagging, late
        caught_up = [sid for sid in sorted(before - late) if sid in now]
        return [now[sid] for sid in sorted(late - before)], caught_up


def register(metrics: Metrics, learners: Callable[[], list[Behind]]) -> None:
    """Have `metrics` show how far learners are behind. `learners`: none if this server does not
    lead."""
    metrics.gauge_set(
        "zkd_follower_lag_txns", lambda: {str(one.sid): one.txns for one in learners()}
    )
    metrics.gauge_set(
        "zkd_follower_lag_bytes", lambda: {str(one.sid): one.queued_bytes for one in learners()}
    )
