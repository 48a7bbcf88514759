"""The history and the snapshots, as files that a server gives up when its volume runs low."""

from __future__ import annotations

import os
import re
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.config import Config
from zkd.ops.archive.names import SegmentFile, parse
from zkd.ops.archive.retention import HistoryLimits, superfluous
from zkd.storage.aging import ClockWatch
from zkd.storage.files import (
    HISTORY_NAME,
    RESERVE_NAME,
    SNAPSHOTS_NAME,
    TREES,
    find_log,
    is_locked,
    tree_path,
    value_files,
)
from zkd.storage.snapshots.retention import by_hand_mark
from zkd.storage.space.limits import measure_limit, read_limit
from zkd.storage.space.rule import UNLIMITED, VolumeUsage
from zkd.storage.space.survey import Archive, ArchiveSizes, VolumeSurvey, file_bytes

PAUSE: Final = 500
"""The pause after the listing of a directory, as a multiple of the CPU time that it took."""
RETRY_S: Final = 60.0
"""How long a directory counts as empty after one of its files could not be removed."""
_HISTORY: Final = re.compile(r"[0-9a-f]{8}-(tree|txns)-[-0-9a-f]+\.zst")
_DRAFT: Final = re.compile(r"\.tree\.\d+\.part|snapshot\..*-\d+\.tmp")
PRECIOUS_MS: Final = 24 * 3600 * 1000
"""The history that restores the moments of this last period is given up last."""
_TREE: Final = re.compile(r"tree-\d+\.db")
_SNAPSHOT: Final = re.compile(r"snapshot\.([0-9a-f]{1,16})(\.zkd|)(\.gz|\.snappy)?")

Report = Callable[[Path, int], None]
"""Is called with the path and the bytes of each file that is given up, or would be in a plan."""


class _Folder:
    """A directory whose complete files keep their sizes. Its methods raise no OSError."""

    def __init__(self, path: Path, pattern: re.Pattern[str], report: Report | None) -> None:
        self._path, self._pattern, self._report = path, pattern, report
        self._sizes: dict[str, int] = {}
        self._removable: tuple[list[str], list[str]] = [], []
        """The names of the spare and of the precious files, in the order in which they go."""
        self._totals = ArchiveSizes()
        self._drafts: list[str] = []
        self._listed: float | None = None
        """The modification time of the directory for which `_sizes` is valid."""
        self._list_at = 0.0

    def sizes(self) -> ArchiveSizes:
        if time.monotonic() >= self._list_at:
            self._list()
        with suppress(OSError):
            drafts = sum(file_bytes(f"{self._path}/{name}") for name in self._drafts)
            return self._totals._replace(drafts=drafts)
        return self._totals

    def _names(self) -> list[str]:
        names = os.listdir(self._path)  # noqa: PTH208  a Path for each name is slow
        self._drafts = list(filter(_DRAFT.fullmatch, names))
        return names

    def _list(self) -> None:
        began, listed = time.thread_time(), self._listed
        try:
            changed = self._path.stat().st_mtime
            is_settled = time.time() - changed > 2  # a further change would have a later time
            if changed != listed:
                self._sizes = {
                    name: self._sizes.get(name) or file_bytes(f"{self._path}/{name}")
                    for name in self._names()
                    if name in self._sizes or self._pattern.fullmatch(name)
                }
                self._removable = self._classify()
            self._listed = changed if is_settled else None
        except OSError:
            self._sizes, self._removable, self._listed = {}, ([], []), None
        if self._listed is None or self._listed != listed:
            spare, precious = (sum(map(self._sizes.__getitem__, own)) for own in self._removable)
            self._totals = ArchiveSizes(
                spare, precious, sum(self._sizes.values()) - spare - precious
            )
        self._list_at = time.monotonic() + PAUSE * (time.thread_time() - began)

    def give_up(self, size: int, *, precious: bool, plan: bool = False) -> int:
        self._listed = None  # files become spare with time
        self._list()
        removed = 0
        try:
            for name in self._removable[precious]:
                if removed >= size:
                    break
                if not plan:
                    (self._path / name).unlink(missing_ok=True)
                removed += self._sizes[name]
                if self._report is not None:
                    self._report(self._path / name, self._sizes[name])
            self._list_at = 0.0
        except OSError:
            self._totals, self._listed = ArchiveSizes(fixed=sum(self._totals) - removed), None
            self._list_at = time.monotonic() + RETRY_S
        return removed

    def _classify(self) -> tuple[list[str], list[str]]:
        """Return the value of `_removable` for `_sizes`."""
        raise NotImplementedError


class _History(_Folder):
    """The history, which loses its oldest files first."""

    def __init__(self, config: Config, report: Report | None) -> None:
        super().__init__(config.data_dir / HISTORY_NAME, _HISTORY, report)
        self._clock = ClockWatch()

    def _classify(self) -> tuple[list[str], list[str]]:
        segments = [file for name in self._sizes if isinstance(file := parse(name), SegmentFile)]
        clock = self._clock.read()
        segments.sort(key=lambda file: (file.last_ms <= clock.now_ms, file.last_ms))
        present = segments[-1].timeline if segments else ""
        spare, every = (
            superfluous(self._sizes, present, limits, clock)
            for limits in (HistoryLimits(PRECIOUS_MS, UNLIMITED), HistoryLimits(PRECIOUS_MS, 0))
        )
        return spare, every[len(spare) :]


class _Snapshots(_Folder):
    """The snapshots of the bundled formats, except the newest `autopurge.snapRetainCount` of each.
    The oldest go first. Manual ones are never given up."""

    def __init__(self, config: Config, report: Report | None) -> None:
        super().__init__(config.data_dir / SNAPSHOTS_NAME, _SNAPSHOT, report)
        self._config = config

    def _classify(self) -> tuple[list[str], list[str]]:
        formats: dict[str, list[tuple[int, str]]] = defaultdict(list)
        for name, size in self._sizes.items():
            if size and self._config.purge and (match := _SNAPSHOT.fullmatch(name)):
                formats[match[2]].append((int(match[1], 16), name))
        count = self._config.autopurge_snap_retain_count
        old = sorted(file for own in formats.values() for file in sorted(own)[:-count])
        return [name for _, name in old if not on_disk.exists(by_hand_mark(self._path / name))], []


def archives_of(config: Config, report: Report | None = None) -> dict[str, Archive]:
    """Return a server's archives by the names of their directories."""
    return {HISTORY_NAME: _History(config, report), SNAPSHOTS_NAME: _Snapshots(config, report)}


def survey_of(
    config: Config, report: Report | None = None, *, is_refused: bool = False
) -> VolumeSurvey:
    """Measure the volumes of a running or stopped server in order to give up files. A recorded
    limit is only a reason to measure the quota, like a write that has just failed for lack of space
    (`is_refused`). Raises OSError."""
    survey = _survey(config, report)
    for folder, usage in survey.by_folder.items():
        if is_refused or read_limit(folder) is not None:
            with suppress(OSError):  # there is no inode, or this user may not write
                usage.overrule(measure_limit(folder, usage.own))
    return survey


def volume_of(config: Config, archive: str) -> VolumeUsage:
    """Measure an archive's volume in order to add a file, within the limit that a running server
    has recorded. Raises OSError."""
    survey = _survey(config, None)
    for folder, usage in survey.by_folder.items():
        if (limit := read_limit(folder)) is not None and is_locked(folder):
            usage.overrule(limit)
    return survey.history if archive == HISTORY_NAME else survey.snapshots


def _survey(config: Config, report: Report | None) -> VolumeSurvey:
    trees = (path for path in config.data_dir.glob(TREES) if _TREE.fullmatch(path.name))
    tree = max(trees, key=file_bytes, default=tree_path(config.data_dir, 1))
    values = sum(map(file_bytes, value_files(config.data_log_dir)))
    survey = VolumeSurvey(tree, find_log(config.data_log_dir), values, archives_of(config, report))
    survey.log.other += file_bytes(config.data_log_dir / RESERVE_NAME)
    return survey
