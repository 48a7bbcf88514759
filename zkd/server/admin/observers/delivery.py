"""The thread of one commit observer, which delivers each transaction in order and at least once.

    stored position <= handled <= committed

The thread sleeps until more is committed, reads a batch, calls the observer and advances. After an
exception, it repeats the call with a pause that doubles up to BACK_OFF_MAX_S. If the server lacks
the next transactions, `on_gap` takes the place of a batch.

The position of an observer on each member is a cursor file. It is written after a batch once
CURSOR_INTERVAL_S have passed, after IDLE_S of sleep, before a call is repeated, and at the end.

An observer that runs once for the ensemble delivers only during this member's turn (turn.py), and
stores the ensemble's position after each call. A member that cannot continue stands aside, because
another member may reach the observer's store, or may have the missing transactions.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from zkd.base.attempts import BACKGROUND
from zkd.base.jute.codec import Malformed
from zkd.base.system.flag import Flag
from zkd.base.system.priority import in_background
from zkd.plugins.api import Commit, CommitObserver, MetricFamily
from zkd.plugins.guard import Late, PluginFaults, run_limited
from zkd.plugins.loader import Loaded
from zkd.plugins.provider_metrics import is_sound
from zkd.plugins.support import is_restore
from zkd.server.admin.commits import decode
from zkd.server.admin.observers import feed
from zkd.server.admin.observers.cursor import CursorFile, LogCursor
from zkd.server.admin.observers.feed import Gap, Row
from zkd.server.admin.observers.turn import ObserverTurn, SharedPosition, TurnLost
from zkd.telemetry import logs
from zkd.tree.paths import OBSERVERS, is_below

log = logging.getLogger("zkd.admin.observers")

CURSOR_INTERVAL_S: Final = 1.0
IDLE_S: Final = 0.05
"""The cursor is saved after this time without a transaction, not after each commit of the log."""
BACK_OFF_S: Final = 0.1
BACK_OFF_MAX_S: Final = 30.0
METRICS_LIMIT_S: Final = 0.5
METRICS_PAUSE_S: Final = 10.0
"""An observer whose metrics are late is not asked for them again before this."""
GATHER_S: Final = 0.5
"""With `once_per_ensemble`, the age of a transaction before it is delivered. By then its author is
recorded, and the position costs the ensemble at most two writes a second."""
LOOK_S: Final = 1.0
"""The interval at which a member looks whether the lock is free."""
ASIDE_S: Final = 4 * LOOK_S
"""A member that stands aside waits this long, so that the others find the lock free."""
GAP_ASIDE_S: Final = 2 * ASIDE_S
"""A member with a gap waits longer, so that a member whose calls fail has had another turn."""
FAILING_S: Final = 10.0
"""A member stands aside when a call has failed for this long. A short outage moves no lock."""

COUNTER_NAME: Final = "commit_counter"
"""The built-in observer that only feeds metrics. It skips what the log lacks, without a message."""
REPLACED: Final = "the server's history was replaced"
_ADVICE: Final = {
    feed.PURGED: "; enlarge a small volume, raise history.retain, or disable the plugin. "
    "Further purges are not logged until the observer has caught up",
    feed.LOG_DAMAGED: "; run `zkd check`",
    feed.HISTORY_DAMAGED: "; run `zkd check`",
}

Read = Callable[[int, int], list[Row]]
"""(after, upto) -> a batch of rows, the oldest first. Raises Gap. After any other exception it is
called again later."""


@dataclass(frozen=True, slots=True)
class ObserverContext:
    """What the server provides for its observers."""

    faults: PluginFaults
    cursor_dir: Path
    history: str
    """The name of the server's history, which changes with a restore."""
    read_log: Read
    new_feed: Callable[[], Read]
    """Returns a reader that falls back on the history."""
    add_authors: Callable[[Sequence[Commit], Callable[[float], bool]], list[Commit]]
    new_turn: Callable[[str], ObserverTurn] | None
    """Returns the turn for an observer's name. None on a standalone server."""


class StandsAside(TurnLost):
    """This member gives up its turn, so that another can try."""

    def __init__(self, why: str, pause_s: float) -> None:
        super().__init__(why)
        self.pause_s = pause_s


class Delivery:
    """One observer and its thread."""

    def __init__(self, loaded: Loaded[CommitObserver], context: ObserverContext) -> None:
        self.name = loaded.item.name
        self.zxid = 0
        """The last transaction that the observer has handled, on this member or on another."""
        self._observer = loaded.item
        self._context = context
        self._attempt = partial(context.faults.attempt, loaded.source)
        self._fault = partial(context.faults.report, loaded.source)
        self._task = f"The commit observer {self.name}"
        self._feeding = f"Feeding the commit observer {self.name}"
        self._read = context.read_log if self.name == COUNTER_NAME else context.new_feed()
        self._file = CursorFile(context.cursor_dir, self.name)
        self._wake = threading.Condition()
        self._committed = 0
        self._stopping = Flag()
        self._for_good = True
        self._thread: threading.Thread | None = None
        self._metrics_at = 0.0
        self._is_in_plugin = False
        # Only the thread uses the rest.
        self._is_once = self._from_oldest = False
        self._turn: ObserverTurn | None = None
        self._upto = 0
        """The end of the transactions that are being delivered."""
        self._replaced: Gap | None = None
        """The gap between a cursor of another history and this history, until it is reported."""
        self._stood_aside_at: SharedPosition | None = None
        """The position at which this member has left a gap to the others."""
        self._back_off_s = BACK_OFF_S
        self._saved: LogCursor | None = None
        self._saved_at = 0.0
        self._lags = False
        """Whether the purge has overtaken the observer since it last caught up."""

    def start(self, first_zxid: int) -> None:
        run = in_background(lambda: self._run(first_zxid))
        self._thread = threading.Thread(target=run, name=f"observer {self.name}", daemon=True)
        self._thread.start()

    def committed(self, zxid: int) -> None:
        with self._wake:
            if zxid > self._committed:
                self._committed = zxid
                self._wake.notify()

    def ask_to_stop(self, for_good: bool) -> None:
        with self._wake:
            self._for_good = for_good
            self._stopping.set()
            self._wake.notify()

    def join(self, timeout_s: float) -> None:
        if self._thread is None:
            return
        self._thread.join(timeout_s)
        if self._thread.is_alive() and self._is_in_plugin:  # not if it waits for a stopped process
            self._fault("late", f"observer {self.name} did not stop and was abandoned")

    def metrics(self) -> list[MetricFamily]:
        if time.monotonic() < self._metrics_at:
            return []
        try:
            families = run_limited(
                self.name, lambda: list(self._observer.metrics()), METRICS_LIMIT_S
            )
        except Late as late:
            self._metrics_at = time.monotonic() + METRICS_PAUSE_S
            self._fault("late", f"{late} in metrics")
            return []
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            self._fault("raised", "raised an exception in metrics", error)
            return []
        good = [family for family in families if is_sound(family)]
        if len(good) < len(families):
            text = "returned something other than metric families named zkd_*"
            self._fault("rubbish", text)
        return good

    # -- in the thread -------------------------------------------------------------------------

    def _run(self, first_zxid: int) -> None:
        self._begin(first_zxid)
        while not self._stopping.is_set():
            try:
                self._step()
            except TurnLost as lost:
                self._end_turn(str(lost))
                self._pause(lost.pause_s if isinstance(lost, StandsAside) else LOOK_S)
            except Exception as error:  # noqa: BLE001  the thread's main loop
                self._report("log", "cannot read the log or store its position", error)
                BACKGROUND.failed(self._feeding, error)
                self._end_turn("it has failed")
                self._pause(self._back_off_s)
                self._back_off_s = min(self._back_off_s * 2, BACK_OFF_MAX_S)
        self._forget_failures()
        self._end_turn("the server stops")
        self._save()
        if self._for_good:
            self._in_plugin("close", self._observer.close)

    def _forget_failures(self) -> None:
        self._back_off_s = BACK_OFF_S
        BACKGROUND.clear(self._task)
        BACKGROUND.clear(self._feeding)

    def _begin(self, first_zxid: int) -> None:
        """Choose this member's position. A position of the ensemble overrides it later."""
        self._is_once = self._wants("once_per_ensemble")
        self._from_oldest = self._wants("from_oldest")
        if self._is_once and self._context.new_turn is not None:
            self._turn = self._context.new_turn(self.name)
        try:
            self._saved = self._file.load()
        except (ValueError, OSError) as error:
            self._report("cursor", "starts over because its cursor cannot be read", error)
        fresh = 0 if self._from_oldest else first_zxid
        self.zxid = fresh if self._saved is None else self._saved.zxid
        if self._saved is not None and self._saved.history != self._context.history:
            self._replaced = Gap(fresh, REPLACED)
        self._save()

    def _wants(self, option: str) -> bool:
        try:
            return bool(getattr(self._observer, option))
        except Exception as error:  # noqa: BLE001  a plugin's property
            self._report("raised", f"raised an exception in {option}", error)
            return False

    def _step(self) -> None:
        if self._turn is not None and not self._turn.is_held:
            self._await_turn(self._turn)
        elif self._replaced is not None:
            self._skip(self._replaced)
        elif self.zxid >= self._upto:
            self._await_more()
        else:
            try:
                batch = self._next_batch()
            except Gap as gap:
                self._skip(gap)
            else:
                self._deliver(batch)

    def _await_turn(self, turn: ObserverTurn) -> None:
        turn.join(self.zxid)
        is_taken = turn.take()
        stored = turn.look(self.zxid).zxid  # after `take`, because the last owner advances it
        if stored > self.zxid:
            self._forget_failures()  # another member has got further
        if stored != self.zxid:
            self.zxid, self._replaced = stored, None
        if is_taken:
            logs.get("admin").info("observer.turn_begins", observer=self.name, after=hex(self.zxid))
        else:
            self._pause(LOOK_S)

    def _end_turn(self, why: str) -> None:
        if self._turn is not None:
            if self._turn.is_held:
                logs.get("admin").info("observer.turn_ends", observer=self.name, reason=why)
            self._turn.end()

    def _await_more(self) -> None:
        """Sleep until more is committed, and save the cursor of an idle observer."""
        self._lags = False
        if not self._wait(lambda: self._committed > self.zxid, IDLE_S):
            self._save_unless_shared()
            self._wait(lambda: self._committed > self.zxid, None)
        self._upto = self._committed
        if self._is_once:
            self._pause(GATHER_S)

    def _next_batch(self) -> list[Commit]:
        """Return the next transactions, up to one that follows a gap. Raises Gap."""
        batch: list[Commit] = []
        # `from_oldest` asks for the log's oldest transaction, not for days of history.
        read = self._context.read_log if self._from_oldest and not self.zxid else self._read
        for zxid, body in read(self.zxid, self._upto):
            before = batch[-1].zxid if batch else self.zxid
            try:
                # The ensemble's position is restored with the tree, but the observer's store isn't.
                if self._is_once and before and is_restore(before, zxid):
                    raise Gap(zxid - 1, REPLACED)
                batch.append(_decoded(zxid, body))
            except Gap:
                if batch:
                    break
                raise
        return batch

    def _deliver(self, batch: list[Commit]) -> None:
        if not batch:  # a new epoch has no transaction yet
            self._upto = self.zxid
            self._pause(BACK_OFF_S)
            return
        commits = self._for_once(batch) if self._is_once else batch
        if not commits:
            self.zxid = batch[-1].zxid  # storing this position would be the next such transaction
        elif self._call("on_commit", partial(self._observer.on_commit, tuple(commits))):
            self._advance(batch[-1].zxid)

    def _for_once(self, batch: list[Commit]) -> list[Commit]:
        """Remove the changes of all observers' positions and locks, and add the authors."""
        commits = []
        for commit in batch:
            kept = tuple(one for one in commit.changes if not is_below(one.path or "/", OBSERVERS))
            if len(kept) == len(commit.changes):
                commits.append(commit)
            elif kept:
                commits.append(replace(commit, changes=kept))
        return self._context.add_authors(commits, self._pause) if commits else []

    def _skip(self, gap: Gap) -> None:
        """Report a gap to the observer. On an ensemble, first leave it to the other members, until
        none of them has stored the position meanwhile."""
        after = self.zxid
        if self._turn is not None and gap.reason != REPLACED:
            position = self._turn.look(after)
            if position != self._stood_aside_at:
                self._stood_aside_at = position
                why = f"it lacks the transactions after {after:#x}: {gap.reason}"
                raise StandsAside(why, GAP_ASIDE_S)
        self._log_gap(gap)
        if self._call("on_gap", lambda: self._observer.on_gap(after, gap.upto, gap.reason)):
            self._replaced = None
            self._advance(gap.upto)

    def _log_gap(self, gap: Gap) -> None:
        level = logging.WARNING if gap.reason in (feed.BY_SNAPSHOT, REPLACED) else logging.ERROR
        is_routine = self.name == COUNTER_NAME and gap.reason in (feed.PURGED, feed.BY_SNAPSHOT)
        if is_routine or (self._lags and gap.reason == feed.PURGED):
            level = logging.DEBUG
        self._lags |= gap.reason == feed.PURGED
        what = f"misses the transactions after {self.zxid:#x} up to {gap.upto:#x}"
        if gap.upto <= self.zxid:
            what = f"returns from {self.zxid:#x} to {gap.upto:#x}"
        advice = _ADVICE.get(gap.reason, "")
        log.log(level, "observer %s %s: %s%s", self.name, what, gap.reason, advice)

    def _call(self, method: str, call: Callable[[], None]) -> bool:
        """Call the observer until it succeeds. Return False if the thread has to stop before."""
        pause, began = BACK_OFF_S, time.monotonic()
        while not self._stopping.is_set():
            if self._turn is not None:
                self._turn.confirm()
            if self._in_plugin(method, call, self._task):
                return True
            self._save_unless_shared()
            if self._turn is not None:
                if method == "on_commit" and pause == BACK_OFF_S:
                    self._turn.store(self.zxid)  # so that a member with a gap here keeps waiting
                if time.monotonic() + pause > began + FAILING_S:
                    raise StandsAside(f"{method} keeps failing", ASIDE_S)
            self._pause(pause)
            pause = min(pause * 2, BACK_OFF_MAX_S)
        return False

    def _in_plugin(self, method: str, call: Callable[[], None], task: str = "") -> bool:
        """Call a method of the observer. Report an exception, and return False then."""
        self._is_in_plugin = True
        has_returned = self._attempt(method, call, task)
        self._is_in_plugin = False
        return has_returned

    def _advance(self, zxid: int) -> None:
        self.zxid = zxid
        if self._turn is not None:
            self._turn.store(zxid)
        elif self._is_once or time.monotonic() - self._saved_at >= CURSOR_INTERVAL_S:
            self._save()
        self._forget_failures()

    def _wait(self, is_done: Callable[[], bool], seconds: float | None) -> bool:
        """Wait for a condition or for the stop. Return False after `seconds`."""
        with self._wake:
            return self._wake.wait_for(lambda: self._stopping.is_set() or is_done(), seconds)

    def _pause(self, seconds: float) -> bool:
        """Wait. Return False if the thread has to stop."""
        return not self._stopping.wait(seconds)

    def _save_unless_shared(self) -> None:
        if self._turn is None:
            self._save()

    def _save(self) -> None:
        cursor = LogCursor(self.zxid, self._context.history)
        if cursor != self._saved and self._replaced is None:
            try:
                self._file.save(cursor)
                self._saved = cursor
            except OSError as error:
                self._report("cursor", "cannot save its cursor", error)
        self._saved_at = time.monotonic()

    def _report(self, what: str, text: str, error: BaseException) -> None:
        self._fault(what, f"observer {self.name}: {text}", error)


def _decoded(zxid: int, body: bytes) -> Commit:
    try:
        return decode(zxid, body)
    except Malformed as error:
        raise Gap(zxid, f"a transaction cannot be decoded: {error}") from error
