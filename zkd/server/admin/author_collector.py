"""The thread that copies the other members' callers into this member's history.

It asks about once a second, and only while this member has transactions whose callers may be
missing. docs/development/storage-formats.md, "Callers of other members", has the formats.

- It also asks before each segment, so that a segment is normally written once, and after a question
  about `authors`. Late callers make the member write their segment again under the same name, so
  readers, retention and backups need no second kind of file.
- A page has at most 16 segments and 5000 callers, because the first rounds after an upgrade copy
  the whole history. Until they end, new callers are copied later than usual.
- `reached` passes a range that no page covers only if no silent member can have it, so a short
  history hides no older callers. Later pages are copied meanwhile, and are asked for again when
  that member answers.
- A member skips the zxids that it has no transactions for, because it may have joined with a
  snapshot. At a start it lowers `reached` to its last commit, because its log may be an old copy.
- A caller goes only into a segment in which its session has written, because timelines of copies
  can use a zxid twice.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Mapping, Set
from typing import Final

from zkd.base.bus.queries import AskMembers, Reply
from zkd.base.system.flag import Flag
from zkd.config import Config
from zkd.ops.archive.filed_callers import filed_ranges
from zkd.ops.archive.store import FolderStore
from zkd.ops.local import members
from zkd.ops.local.authors import CALLERS, callers_of, range_question, ranges_of
from zkd.ops.local.members import Silence
from zkd.server.admin.history import Recorder, failure_fields
from zkd.server.admin.thread_queries import ThreadQueries
from zkd.storage.files import HISTORY_NAME
from zkd.telemetry.logs import Log

EVERY_S: Final = 1.0
DISTANT_EVERY_S: Final = 10.0
"""The seconds between questions to `distant` members. One round causes more traffic than several
writes."""
RETRY_S: Final = 5.0
"""Without new transactions, silent members are asked again after this time."""
RESTART_S: Final = 15.0
"""The time in which a member that was restarted usually answers again."""


class AuthorCollector:
    """Collects on a member whose history is on. `run` is the thread; any thread may call the other
    methods."""

    def __init__(
        self, config: Config, log: Log, recorder: Recorder, queries: ThreadQueries
    ) -> None:
        self._config, self._log, self._recorder = config, log, recorder
        self._queries = queries
        self._silent: set[int] = set()
        self._given_up_at: dict[int, float] = {}
        """For each silent member: the monotonic time until which it may be only restarting."""
        self._unfinished: set[int] = set()
        """The former members whose position has just changed. Each needs another round."""
        self._progress = Progress()
        self._asked = (-1, 0.0)
        """The zxid up to which the last round has asked, and its monotonic time."""
        self._distant_due = 0.0
        self._round = threading.Lock()
        self._woken = Flag()
        self.wake = self._woken.set
        self._ending = False
        self._reported = ""

    def stop(self, timeout_s: float) -> None:
        """End the thread after the round at hand."""
        self._ending = True
        self.wake()

    def run(self) -> None:
        """Collect until `stop`."""
        is_woken = False
        while not self._ending:
            near_only = not is_woken and time.monotonic() < self._distant_due
            self.collect(self._recorder.committed, near_only=near_only)
            is_woken = self._woken.wait(EVERY_S)
            self._woken.clear()

    def may_learn(self, needed: int) -> bool:
        """Whether a member has callers up to this zxid that are not copied yet, and it answers or
        may be restarting."""
        config = self._config
        if config.standalone or not config.history_retain:
            return False
        copied = {**self._recorder.callers.reached, **self._progress.ahead}
        given_up_at, now = self._given_up_at, time.monotonic()
        return any(
            copied.get(sid, 0) < needed and now < given_up_at.get(sid, math.inf)
            for sid in config.membership.servers.keys() - {config.my_id}
        )

    def collect(self, needed: int, *, near_only: bool = False) -> None:
        """Do one round, unless the callers up to this zxid are here. Errors are logged."""
        try:
            with self._round:
                self._collect(needed, distant(self._config) if near_only else set())
            self._reported = ""
        except Exception as error:  # noqa: BLE001  the thread's main loop
            what = getattr(error, "what", repr(error))
            if what != self._reported and not self._ending:
                self._reported = what
                self._log.warning("history.no_authors", **failure_fields(error))

    def _collect(self, needed: int, left_out: set[int]) -> None:
        config, recorder = self._config, self._recorder
        upto = recorder.committed
        if config.standalone or not config.history_retain or upto < 0:
            return
        reached = {sid: min(zxid, upto) for sid, zxid in recorder.callers.reached.items()}
        if reached != recorder.callers.reached:  # an older copy may have replaced the log
            recorder.callers.learn((), reached)
        asked = config.membership.servers.keys() - {config.my_id} - left_out
        copied = reached | self._progress.ahead
        behind = self._progress.behind(reached, asked | self._unfinished, needed) - left_out
        is_repeat = self._asked[0] >= needed and time.monotonic() < self._asked[1] + RETRY_S
        if not behind or (is_repeat and behind <= self._silent):
            return
        stored = self._stored(upto)
        others = next_stored(stored, 0, upto)
        after = {sid: next_stored(stored, zxid, upto) for sid, zxid in copied.items()}
        question = range_question(after, others, upto)
        replies = members.ask_others(self._ask_peer, CALLERS, question, asked)
        self._silent, self._asked = set(replies.silent), (upto, time.monotonic())
        self._note_silence(replies.silent, left_out)
        if not left_out:
            self._distant_due = time.monotonic() + DISTANT_EVERY_S
        pages = ranges_of(replies)
        after = dict.fromkeys([*replies.answers, *pages], others) | after
        progress, self._progress = self._progress, Progress()  # an error must not skip pages
        reached = progress.advance(after | reached, after, pages, replies.silent, left_out)
        recorder.learn(
            callers_of(replies), [page for own in pages.values() for page in own], reached
        )
        self._progress = progress
        moved = {sid for sid, zxid in (reached | progress.ahead).items() if zxid != after[sid]}
        self._unfinished = moved - asked - left_out

    def _note_silence(self, silent: Mapping[int, Silence], left_out: set[int]) -> None:
        earlier, now = self._given_up_at, time.monotonic()
        self._given_up_at = {sid: at for sid, at in earlier.items() if sid in left_out} | {
            sid: now if why.reason == "apache" else earlier.get(sid, now + RESTART_S)
            for sid, why in silent.items()
        }

    def _ask_peer(self, query: AskMembers) -> Reply | None:
        return self._queries.wait(query, ["peer"]).by_name.get("peer")

    def _stored(self, upto: int) -> list[tuple[int, int]]:
        """The ranges of the transactions that this member has, each as `after` and `upto`."""
        with self._recorder.shared_log.reader() as log:
            logged = log.meta().purged_to, upto
        store = FolderStore(self._config.data_dir / HISTORY_NAME)
        return [logged, *filed_ranges(store)]


def distant(config: Config) -> set[int]:
    """The members of other regions, except the voters if this member is a voter too."""
    own, voters = config.my_id or 0, {line.id for line in config.membership.voters()}
    return {
        sid
        for sid in config.membership.servers
        if config.region_of(sid) != config.region_of(own) and not {sid, own} <= voters
    }


def next_stored(stored: list[tuple[int, int]], zxid: int, upto: int) -> int:
    """Skip from a zxid to the next of some ranges, or to `upto`. A member needs no callers for the
    time before its history, or for a gap."""
    return min([upto, *(max(zxid, after) for after, last in stored if last > zxid)])


# -- how far the callers of each server have been copied -------------------------------------------

Ranges = list[tuple[int, int]]
"""Ranges of zxids, each as `after` and `upto`."""


class Progress:
    """The collector's position in each server's callers, as far as it is kept only in memory.

    The stored position `reached` stays before a gap that a silent member may fill, and `ahead`
    continues after the gap.
    """

    def __init__(self) -> None:
        self.ahead: dict[int, int] = {}
        """By server ID: the zxid after which the next page is asked for."""
        self._awaited: set[int] = set()

    def behind(self, reached: Mapping[int, int], servers: Set[int], needed: int) -> set[int]:
        """The members that call for another round: these servers if their callers are not copied up
        to the zxid `needed`, and the silent members that may fill a gap."""
        copied = {**reached, **self.ahead}
        return {sid for sid in servers if copied.get(sid, 0) < needed} | self._awaited

    def advance(
        self,
        reached: Mapping[int, int],
        after: Mapping[int, int],
        pages: Mapping[int, Ranges],
        silent: Mapping[int, Silence],
        left_out: Set[int],
    ) -> dict[int, int]:
        """Take the pages of a round, and return the new `reached`. `after` has the zxid that the
        round asked from, for each server. The members `left_out` were not asked."""
        complete = {sid: reached[sid] if sid in self.ahead else zxid for sid, zxid in after.items()}
        for sid, ranges in pages.items():
            begin = after[sid]
            if min(ranges)[0] > begin and not left_out:
                begin = min(ranges)[0]
                may_deliver = {member for member, why in silent.items() if why.reason != "apache"}
                if may_deliver:
                    self._awaited |= may_deliver
                    self.ahead[sid] = begin
            (self.ahead if sid in self.ahead else complete)[sid] = end_of_run(begin, ranges)
        if self._awaited - silent.keys() - left_out:  # a member has answered, or was removed
            self.ahead, self._awaited = {}, set()
        return complete


def end_of_run(zxid: int, ranges: Ranges) -> int:
    """Continue from a zxid through the ranges that follow it without a gap."""
    for after, upto in sorted(ranges):
        if after <= zxid:
            zxid = max(zxid, upto)
    return zxid
