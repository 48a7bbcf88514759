"""The history and the snapshots, as files that a server gives up when its volume runs low."""

from __future__ import annotations

import os
import re
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zkd.ops.archive import retention as history_retention
from zkd.ops.archive.names import SegmentFile, parse
from zkd.storage.files import (
    HISTORY_NAME,
    SNAPSHOTS_NAME,
    TREES,
    find_log,
    tree_path,
    value_files,
)
from zkd.storage.snapshots.retention import by_hand_mark
from zkd.storage.space.rule import UNLIMITED
from zkd.storage.space.survey import Archive, VolumeSurvey, file_bytes

if TYPE_CHECKING:
    from zkd.config import Config

PAUSE: Final = 500
"""The pause after the listing of a directory, as a multiple of the CPU time that it took."""
RETRY_S: Final = 60.0
"""How long a directory counts as empty after one of its files could not be removed."""
_HISTORY: Final = re.compile(r"[0-9a-f]{8}-(tree|txns)-[-0-9a-f]+\.zst")
_DRAFT: Final = re.compile(r"\.tree\.\d+\.part")
_SNAPSHOT: Final = re.compile(r"snapshot\.([0-9a-f]{1,16})(\.zkd|)(\.gz|\.snappy)?")


class _Folder:
    """A directory whose complete files keep their sizes. Its methods raise no OSError."""

    def __init__(self, path: Path, pattern: re.Pattern[str]) -> None:
        self._path, self._pattern = path, pattern
        self._sizes: dict[str, int] = {}
        self._size = 0
        self._drafts: list[str] = []
        self._listed: float | None = None
        """The modification time of the directory for which `_sizes` is valid."""
        self._list_at = 0.0

    def size(self) -> int:
        if time.monotonic() >= self._list_at:
            self._list()
        return self._size

    def draft_bytes(self) -> int:
        with suppress(OSError):
            return sum(file_bytes(self._path / name) for name in self._drafts)
        return 0

    def _names(self) -> list[str]:
        names = os.listdir(self._path)  # noqa: PTH208  a Path for each name is slow
        self._drafts = list(filter(_DRAFT.fullmatch, names))
        return names

    def _list(self) -> None:
        began, known, before = time.thread_time(), self._sizes, self._listed
        self._sizes, self._size, self._listed = {}, 0, None
        with suppress(OSError):
            changed = self._path.stat().st_mtime
            is_settled = time.time() - changed > 2  # a further change would have a later time
            self._sizes = (
                known
                if changed == before
                else {
                    name: known.get(name) or file_bytes(f"{self._path}/{name}")
                    for name in self._names()
                    if name in known or self._pattern.fullmatch(name)
                }
            )
            self._listed = changed if is_settled else None
            self._size = self._removable_bytes()
        self._list_at = time.monotonic() + PAUSE * (time.thread_time() - began)

    def trim(self, room: int, *, plan: bool = False) -> int:
        self._list()
        removed = 0
        try:
            for name in self._beyond(room):
                if not plan:
                    (self._path / name).unlink(missing_ok=True)
                    by_hand_mark(self._path / name).unlink(missing_ok=True)
                removed += self._sizes[name]
            self._list_at = 0.0
        except OSError:
            self._size, self._list_at = 0, time.monotonic() + RETRY_S
        return removed

    def _removable_bytes(self) -> int:
        return sum(self._sizes[name] for name in self._beyond(0))

    def _beyond(self, room: int) -> list[str]:
        """Return the names of the files to remove so that the removable ones fit into `room`."""
        raise NotImplementedError


class _History(_Folder):
    """The history, which loses its oldest files first."""

    def _removable_bytes(self) -> int:
        return sum(self._sizes.values())  # the working reserve covers the last segment

    def _beyond(self, room: int) -> list[str]:
        segments = [file for name in self._sizes if isinstance(file := parse(name), SegmentFile)]
        present = max(segments, key=lambda file: file.last_ms).timeline if segments else ""
        limits = history_retention.HistoryLimits(UNLIMITED, room)
        return history_retention.superfluous(self._sizes, present, limits, 0)


class _Snapshots(_Folder):
    """The snapshots of the bundled formats, except the newest `autopurge.snapRetainCount` of each.
    The oldest go first, and manual ones last."""

    def __init__(self, config: Config) -> None:
        super().__init__(config.data_dir / SNAPSHOTS_NAME, _SNAPSHOT)
        self._config = config

    def _beyond(self, room: int) -> list[str]:
        if not self._config.purge:
            return []
        formats: dict[str, list[tuple[int, str]]] = defaultdict(list)
        for name, size in self._sizes.items():
            if size and (match := _SNAPSHOT.fullmatch(name)):
                formats[match[2]].append((int(match[1], 16), name))
        count = self._config.autopurge_snap_retain_count
        old = [file for files in formats.values() for file in sorted(files)[:-count]]
        if room:
            old.sort(key=lambda file: (by_hand_mark(self._path / file[1]).exists(), file))
        while old and (room := room - self._sizes[old[-1][1]]) >= 0:
            old.pop()
        return [name for _, name in old]


def archives_of(config: Config) -> dict[str, Archive]:
    """Return a server's archives by the names of their directories, in the order of giving up."""
    history = _History(config.data_dir / HISTORY_NAME, _HISTORY)
    return {HISTORY_NAME: history, SNAPSHOTS_NAME: _Snapshots(config)}


def survey_of(config: Config) -> VolumeSurvey:
    """Measure the volumes of a running or stopped server, from any process. Raises OSError."""
    tree = max(config.data_dir.glob(TREES), key=file_bytes, default=tree_path(config.data_dir, 1))
    values = sum(map(file_bytes, value_files(config.data_log_dir)))
    return VolumeSurvey(tree, find_log(config.data_log_dir), values, archives_of(config))
