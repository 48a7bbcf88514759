"""Moves a server's files into backup subdirectories and back, atomically even across a crash.

A restore moves the files that it replaces into a subdirectory `replaced-DATE-TIME` of their own
directory; undoing a restore uses `undone-DATE-TIME`. Subdirectories of one name form a *set*. The
file JOURNAL lists the moves until all are done. A start or restore that finds it reverses them.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from zkd.base import on_disk
from zkd.base.system.files import replace_bytes, sync_file, sync_folder
from zkd.storage.files import SNAPSHOTS_NAME

JOURNAL: Final = "restore-moves.json"
"""The file in dataDir that lists the renames in progress, for a rollback after a crash."""
REPLACED, UNDONE, FOUND = "replaced", "undone", "found"
"""The name prefixes of subdirectories for files that a restore has replaced, files that an undo has
replaced, and foreign files that were found under the names of open ones."""
RESCUED: Final = "rescued"
"""The name prefix of a subdirectory with a copy of a tree that a leader's snapshot replaced."""
SETS: Final = tuple(f"{kind}-[0-9]*-[0-9]*" for kind in (REPLACED, UNDONE, FOUND, RESCUED))
"""The glob patterns of all these subdirectories."""
ABOUT: Final = "about.json"
"""The file, in a directory of replaced files, with the last zxid common to old and new data."""
_NAME: Final = re.compile(rf"({REPLACED}|{UNDONE}|{FOUND}|{RESCUED})-(\d{{8}}-\d{{6}})(?:-(\d+))?")


@dataclass(frozen=True, slots=True)
class Folders:
    """A server's dataDir and dataLogDir."""

    data: Path
    log: Path

    @property
    def all(self) -> tuple[Path, ...]:
        """The distinct directories that hold the log, the tree and the snapshots."""
        folders = self.log, self.data, self.data / SNAPSHOTS_NAME
        return tuple({folder.resolve(): folder for folder in folders}.values())

    def sets(self, *kinds: str) -> list[str]:
        """Return the names of backup subdirectories, KIND-DATE-TIME, of `kinds`, newest first."""
        names = {
            (match[2], int(match[3] or 1)): path.name
            for path in self._asides()
            if (match := _NAME.fullmatch(path.name)) and match[1] in kinds
        }
        return [names[key] for key in sorted(names, reverse=True)]

    def new_set(self, kind: str) -> str:
        """Return a backup directory name, KIND-DATE-TIME, that sorts after all existing ones."""
        matches = [_NAME.fullmatch(path.name) for path in self._asides()]
        last = max(((match[2], int(match[3] or 1)) for match in matches if match), default=("", 0))
        stamp = time.strftime("%Y%m%d-%H%M%S")
        if stamp > last[0]:
            return f"{kind}-{stamp}"
        return f"{kind}-{last[0]}-{last[1] + 1}"

    def _asides(self) -> Iterator[Path]:
        for folder in self.all:
            if on_disk.is_dir(folder):
                yield from folder.iterdir()


@dataclass(frozen=True, slots=True)
class Move:
    """One rename of a file. `aside` is True if it moves the file into a new backup subdirectory."""

    source: Path
    target: Path
    aside: bool


def moves_aside(files: Iterable[Path], name: str) -> list[Move]:
    """Return the renames that move each file into the subdirectory `name` of its own directory. A
    file with two paths, as when dataLogDir is a link to dataDir, is moved only once."""
    first: dict[Path, Path] = {}
    once = dict.fromkeys(first.setdefault(p.parent.resolve(), p.parent) / p.name for p in files)
    return [Move(path, path.parent / name / path.name, aside=True) for path in once]


def put_aside(folders: Folders, files: Iterable[Path], kind: str = REPLACED) -> tuple[Path, ...]:
    """Move files into new KIND-DATE-TIME subdirectories beside them, and return those."""
    moves = moves_aside(files, folders.new_set(kind))
    if moves:
        move(folders, moves)
    return folders_of(moves)


def folders_of(moves: Iterable[Move]) -> tuple[Path, ...]:
    """Return the directories into which these moves put files aside."""
    return tuple(dict.fromkeys(step.target.parent for step in moves if step.aside))


def move(folders: Folders, moves: Sequence[Move], common_zxid: int | None = None) -> None:
    """Perform all renames durably, or none; after a crash, call `roll_back`. `common_zxid`, the
    last zxid common to the old and the new data, is saved in about.json beside the old files."""
    journal = folders.data / JOURNAL
    try:
        text = json.dumps([_written(folders, step) for step in moves])
        replace_bytes(journal, text.encode(), sync="content and name")
        for folder in folders_of(moves):
            folder.mkdir(mode=0o750)
            if common_zxid is not None:
                (folder / ABOUT).write_text(json.dumps({"common_zxid": hex(common_zxid)}) + "\n")
                sync_file(folder / ABOUT)
        for step in sorted(moves, key=lambda step: not step.aside):
            step.source.rename(step.target)
        _sync(moves)
    except BaseException:
        roll_back(folders)
        raise
    journal.unlink()
    sync_folder(folders.data)


def common_zxid(folder: Path) -> int | None:
    """Return the last zxid that the files moved to `folder` share with their replacements."""
    try:
        return int(json.loads((folder / ABOUT).read_text())["common_zxid"], 16)
    except OSError, ValueError, KeyError, TypeError:
        return None


def roll_back(folders: Folders) -> bool:
    """Undo the moves of an interrupted `move`. Returns False if none was interrupted."""
    journal = folders.data / JOURNAL
    if not on_disk.exists(journal):
        return False
    moves = [_read(folders, step) for step in json.loads(journal.read_text())]
    if all(
        on_disk.exists(step.target) for step in moves if step.aside
    ):  # otherwise none of the others began
        for step in reversed(moves):
            if not step.aside and on_disk.exists(step.target) and not on_disk.exists(step.source):
                step.target.rename(step.source)
    for step in reversed(moves):
        if step.aside and on_disk.exists(step.target):
            step.target.rename(step.source)
    for folder in folders_of(moves):
        remove_empty(folder)
    _sync(moves)
    journal.unlink()
    sync_folder(folders.data)
    return True


def remove_empty(folder: Path) -> None:
    """Remove a directory for files moved aside, if it contains nothing but about.json."""
    if on_disk.is_dir(folder) and {path.name for path in folder.iterdir()} <= {ABOUT}:
        (folder / ABOUT).unlink(missing_ok=True)
        folder.rmdir()


def _sync(moves: Iterable[Move]) -> None:
    """Sync the source and target directories of the moves, if they still exist."""
    for folder in dict.fromkeys(
        folder for step in moves for folder in (step.target.parent, step.source.parent)
    ):
        with suppress(FileNotFoundError):
            sync_folder(folder)


def _written(folders: Folders, step: Move) -> list[Any]:
    """Return a rename as an entry of the JOURNAL file. Its paths are relative, because dataDir and
    dataLogDir may have moved by the time of a rollback."""
    return [*_relative(folders, step.source), *_relative(folders, step.target), step.aside]


def _relative(folders: Folders, path: Path) -> tuple[str, str]:
    for name, folder in (("data", folders.data), ("log", folders.log)):
        if path.is_relative_to(folder):
            return name, str(path.relative_to(folder))
    raise ValueError(f"{path} is not in a directory of the server")


def _read(folders: Folders, written: list[Any]) -> Move:
    source, path, target, name, aside = written
    return Move(getattr(folders, source) / path, getattr(folders, target) / name, aside)
