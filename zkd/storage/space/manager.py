"""Applies the rule (rule.py) to an open log and tree file: measures, and sets their limits."""

from __future__ import annotations

import time
from collections import Counter
from pathlib import Path
from typing import Final

import apsw

from zkd.storage.database import cut_unused_wal, unless_full
from zkd.storage.files import DiskReserve
from zkd.storage.space.giving_up import VolumeMemory, decide
from zkd.storage.space.limits import ROUTINE_S, URGENT_S, HiddenLimit
from zkd.storage.space.rule import MIB, VolumeUsage, divide
from zkd.storage.space.shrinking import FREE_BYTES_MIN, FreePages
from zkd.storage.space.survey import Archive, VolumeSurvey, volume_bytes
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.keeper import READERS_MS, LogKeeper

MEASURE_S: Final = 0.2
HURRIED_S: Final = 0.01
"""The intervals between two measurements: as a rule, and while writes wait."""
UNCHANGED_S: Final = 5.0
UNCHANGED_SHARE: Final = 1000
"""The last measurement of an idle server stays valid for this time, unless a volume's free space
changes by this part of what the volume has beyond its working reserve."""
MEASURE_BYTES: Final = 4 * MIB
"""The most bytes that are appended between two measurements."""
LASTS_S: Final = 60.0
"""While storage is behind, writes are slowed to a rate at which the free space lasts this long."""
WAIT_MAX_S: Final = 8.0
GROWTH_BYTES: Final = 8 * MIB
"""With less room than this, the peer may be refusing the tree's growth."""


class SpaceManager:
    """Keeps a server's files within their shares. Its methods pass SQLite's errors on."""

    def __init__(self, reserve: DiskReserve, archives: dict[str, Archive]) -> None:
        self._reserve = reserve
        self._archives = archives
        self.room_bytes = 0
        self.room_after = (0, 0)
        """The tree file's zxid, and the room before any later change. The peer subtracts those
        changes itself, because it can tell growth from overwrites and deletes."""
        self.is_short = False
        """Whether a flush is needed soon: to purge the log, or to learn the tree's real size."""
        self.is_behind = False
        """Whether writes should wait for the work in progress."""
        self.is_log_needed = False
        """Whether a learner is still to be sent transactions from the log."""
        self.is_ordered = False
        """Whether `zkd purge` is waiting for all free pages to be returned."""
        self.is_waiting = False
        """Whether a full disk keeps the log from taking writes."""
        self.is_refused = False
        """Whether a write has failed for lack of space since the last measurement."""
        self.limited: dict[Path, VolumeUsage] = {}
        """By directory, the volumes that have less free space than they show."""
        self._limits: dict[Path, HiddenLimit] = {}
        self.appended = 0
        """The bytes that the log has taken so far."""
        self.usable: dict[Path, int] = {}
        """By directory, the free space plus what the server would give up by itself."""
        self.given_up: Counter[str] = Counter()
        """The bytes given up so far, for "free_pages", "log", "history" and "snapshots"."""
        self.measure_at = 0.0
        self.measure_bytes = 0
        """The next measurement is due at this monotonic time, or after this many appended bytes."""
        self._free = self._tree_bytes = self._wal_bytes = self._appended_before = 0
        self._valid_until = 0.0
        self._valid_free: list[tuple[Path, int, int]] = []
        """For each volume, the least and the most free bytes with which the last measurement stays
        valid."""
        self._memories: dict[int, tuple[VolumeMemory, int]] = {}
        """By device: what giving_up.py remembers, and `VolumeUsage.other` at that time."""

    def measure(self, keeper: LogKeeper, tree: TreeWriter) -> None:
        """Measure the volumes, give up archives, and give the log and the tree their limits."""
        now, log = time.monotonic(), keeper.log
        self.measure_at, self._valid_until = now + MEASURE_S, 0.0
        values = log.values.file_bytes() + log.values.closing_bytes()
        try:
            survey = VolumeSurvey(tree.path, log.path, values, self._archives)
            held = self._reserve.size * self._reserve.held
            survey.log.promised += self._reserve.size - held
            survey.log.other += held
        except OSError:  # the engine notices a removed directory
            self.is_behind = False
            return
        shrank = survey.tree.tree < self._tree_bytes or survey.tree_wal < max(1, self._wal_bytes)
        if shrank and tree.busy and tree.is_cutting:
            # The thread is truncating a file, whose bytes may not be free yet.
            self.measure_at = now + HURRIED_S
            return
        self._tree_bytes, self._wal_bytes = survey.tree.tree, survey.tree_wal
        is_idle = not (tree.busy or keeper.busy)
        self._overrule(survey, is_idle=is_idle)
        zxid = tree.pages_zxid
        size = max(survey.tree.tree, tree.pages.used + tree.pages.free)
        reusable = size - tree.pages.used - tree.pinned_bytes
        survey.tree.promised += size - survey.tree.tree
        # Nothing is given up for changes that may be overwrites.
        withheld = self._give_up(survey, keeper, now, is_idle=is_idle)
        volumes = {tree.path.parent: survey.tree, log.path.parent: survey.log}
        self.usable = {
            folder: usage.free + usage.log + usage.wals + usage.archives
            for folder, usage in volumes.items()
        }
        survey.tree.promised += max(0, -reusable)
        keeps_log = not keeper.settings.purge
        of_tree = divide(survey.tree, keeps_log=keeps_log, is_needed=self.is_log_needed)
        of_log = divide(survey.log, keeps_log=keeps_log, is_needed=self.is_log_needed)
        self.room_bytes = of_tree.room - withheld + max(0, reusable)
        if survey.history is survey.tree:  # the admin process may be slow to give up its copy
            self.room_bytes += min(survey.drafts, of_tree.reserve // 2)
        self.room_after = (zxid, self.room_bytes + tree.pinned_bytes)

        is_tight = of_tree.room < of_tree.reserve + survey.tree.archives
        at_once = self.is_ordered or (is_tight and reusable > of_tree.step // 4)
        tree.limit(of_tree.step, of_log.step, survey.tree.free, survey.tree_wal, at_once=at_once)
        keeper.limit(of_log.log, of_log.step, survey.log_wal, at_once=self.is_ordered)
        self._count(keeper, tree)

        is_working = tree.has_work or keeper.can_shrink(tree.synced)
        self.is_short = self.room_bytes < of_tree.reserve // 2 or keeper.awaits_flush(tree.synced)
        self.is_behind = is_working and (of_tree.is_behind or of_log.is_behind or tree.is_behind)
        self.is_ordered &= tree.is_shrinking or keeper.can_shrink(tree.synced)
        self._free = min(survey.tree.free, survey.log.free)
        self.measure_bytes = min(MEASURE_BYTES, of_tree.step // 4, of_log.step // 4)
        if self.is_behind:
            self.measure_at = now + HURRIED_S
        elif is_idle and max(tree.pages.free, keeper.pages.free) < FREE_BYTES_MIN:
            self._note_validity(now, survey, min(of_tree.room, of_log.room))

    def _note_validity(self, now: float, survey: VolumeSurvey, room: int) -> None:
        """Let this measurement stay valid, unless space is so short that decisions are pending."""
        spare = room - survey.tree.archives - survey.log.archives
        if spare > 0 and not (self.limited or self.is_short or self.is_waiting):
            self._valid_until, margin = now + UNCHANGED_S, spare // UNCHANGED_SHARE
            self._valid_free = [
                (folder, usage.free - margin, usage.free + margin)
                for folder, usage in survey.by_folder.items()
            ]

    def confirm(self, now: float) -> bool:
        """In place of `measure`, check that other programs have left the free space as it was. The
        server's own files must be unchanged. Returns False if `measure` is needed."""
        if now >= self._valid_until or self.is_ordered:
            return False
        try:
            for folder, least, most in self._valid_free:
                if not least <= volume_bytes(folder)[1] <= most:
                    return False
        except OSError:
            return False
        self.measure_at = now + MEASURE_S
        return True

    def _overrule(self, survey: VolumeSurvey, *, is_idle: bool) -> None:
        """Correct the survey by the limits that refused writes have revealed."""
        is_refused, self.is_refused = self.is_refused, False
        self.limited = {}
        for folder, usage in survey.by_folder.items():
            hidden = self._limits.get(folder) or HiddenLimit(folder)
            self._limits[folder] = hidden
            limit = hidden.update(usage, is_refused=is_refused)
            if limit is None:
                continue
            usage.overrule(limit)
            self.limited[folder] = usage
            room = divide(usage).room
            if self.is_waiting or room < GROWTH_BYTES:
                hidden.confirm(usage, URGENT_S, is_idle=is_idle)
            elif room < usage.tree:  # snapshots are refused
                hidden.confirm(usage, ROUTINE_S, is_idle=is_idle)

    def _is_confirmed(self, usage: VolumeUsage, *, is_idle: bool) -> bool:
        """Whether a volume has no limit, or one that a test has just confirmed."""
        for folder, limited in self.limited.items():
            if limited is usage:
                return self._limits[folder].confirm(usage, URGENT_S, is_idle=is_idle)
        return True

    def _give_up(
        self, survey: VolumeSurvey, keeper: LogKeeper, now: float, *, is_idle: bool
    ) -> int:
        """Delete the archives that the server's writes need. Returns the bytes of those on the
        tree's volume that are withheld, because another program would take their space."""
        appended, self._appended_before = self.appended - self._appended_before, self.appended
        withheld = 0
        for device, usage in survey.with_archives().items():
            memory, other = self._memories.get(device, (VolumeMemory(), usage.other))
            reading = survey.reading(usage, now)._replace(
                written=appended + max(0, usage.other - other),
                is_waiting=self.is_waiting,
            )
            decision = decide(reading, memory)
            deletes = decision.spare or decision.precious
            if deletes and not self._is_confirmed(usage, is_idle=is_idle):
                decision = decide(reading._replace(spare=0, precious=0), memory)
            self._memories[device] = decision.memory, usage.other
            self.given_up.update(survey.give_up(usage, decision))
            if usage is survey.tree and decision.memory.is_holding:
                withheld = usage.archives
            if usage is survey.log:
                is_needed = self.is_waiting and not decision.memory.is_holding
                keeper.is_crowded = decision.memory.level is not None and not is_needed
        return withheld

    def _count(self, keeper: LogKeeper, tree: TreeWriter) -> None:
        self.given_up["log"] += keeper.given_up
        self.given_up["free_pages"] += keeper.pages.returned
        keeper.given_up = keeper.pages.returned = 0
        if not tree.busy and not tree.is_shrinking:
            self.given_up["free_pages"] += tree.pages.returned
            tree.pages.returned = 0

    def wait_s(self, appended: int) -> float:
        """Return how long writes wait at most after `appended` bytes, while storage is behind. The
        wait has a limit because a reader that pins a WAL may itself be waiting for storage."""
        return min(WAIT_MAX_S, LASTS_S * appended / max(MIB, self._free))

    def settle(self, keeper: LogKeeper, tree: TreeWriter) -> None:
        """Bring the files within their shares at once, while no server works on them. Only after an
        order does the tree file shrink, which can take long."""
        for _ in range(3):  # on a full disk, each file makes room for the work on the other
            self.measure(keeper, tree)
            with unless_full(tree.db):
                if not tree.is_cutting or _can_checkpoint(tree.db, tree.path, tree.pages):
                    tree.settle(shrinks=self.is_ordered)
                elif _can_checkpoint(keeper.log.db, keeper.log.path, keeper.pages):
                    keeper.cut_wal(READERS_MS)
            with unless_full(keeper.log.db):
                while keeper.shrink(tree.synced, hurried=True):
                    self.measure(keeper, tree)
        self.measure(keeper, tree)


def _can_checkpoint(db: apsw.Connection, path: Path, pages: FreePages) -> bool:
    """Cut off a WAL's unused end, and return whether the main file has room for the WAL's new
    pages. A checkpoint that fails keeps the last free bytes, which the other database may need."""
    cut_unused_wal(db, path)
    return pages.used + pages.free - path.stat().st_size <= volume_bytes(path.parent)[1]
