"""Moves a server's files aside and back atomically, even across a crash.

A restore moves the files that it replaces into a subdirectory `replaced-DATE-TIME` of each
directory that has some. These subdirectories have the same name and form a *set*. An undo moves the
current files into `undone-DATE-TIME`, and moves the replaced files back. The list of moves is first
written to JOURNAL, which is removed when all are done. A start or restore that finds the journal
rolls the moves back.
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

from zkd.base.system.files import replace_bytes, sync_file, sync_folder
from zkd.storage.files import SNAPSHOTS_NAME

JOURNAL: Final = "restore-moves.json"
"""In dataDir: the list of the moves in progress."""
REPLACED, UNDONE, FOUND = "replaced", "undone", "found"
"""The kinds of set: files that a restore has replaced, files that an undo has replaced, and foreign
files that had taken the names of open ones."""
RESCUED: Final = "rescued"
"""The kind of set with a member's tree before a leader's snapshot replaced it (saving.py)."""
ABOUT: Final = "about.json"
"""In each directory of a set: the `common_zxid` that was passed to `move`."""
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
        """Return the names of all sets of these kinds, the newest first."""
        names = {
            (match[2], int(match[3] or 1)): path.name
            for path in self._asides()
            if (match := _NAME.fullmatch(path.name)) and match[1] in kinds
        }
        return [names[key] for key in sorted(names, reverse=True)]

    def new_set(self, kind: str) -> str:
        """Return a name for a new set that is later than all others, whatever the clock says."""
        matches = [_NAME.fullmatch(path.name) for path in self._asides()]
        last = max(((match[2], int(match[3] or 1)) for match in matches if match), default=("", 0))
        stamp = time.strftime("%Y%m%d-%H%M%S")
        if stamp > last[0]:
            return f"{kind}-{stamp}"
        return f"{kind}-{last[0]}-{last[1] + 1}"

    def _asides(self) -> Iterator[Path]:
        for folder in self.all:
            if folder.is_dir():
                yield from folder.iterdir()


@dataclass(frozen=True, slots=True)
class Move:
    """One rename. `aside` means that the target is in a new set, so its name cannot be taken."""

    source: Path
    target: Path
    aside: bool


def moves_aside(files: Iterable[Path], name: str) -> list[Move]:
    """Return the moves of files into the subdirectory `name` beside each. A file is moved once even
    if it has two paths, as when dataLogDir is a link to dataDir."""
    first: dict[Path, Path] = {}
    once = dict.fromkeys(first.setdefault(p.parent.resolve(), p.parent) / p.name for p in files)
    return [Move(path, path.parent / name / path.name, aside=True) for path in once]


def put_aside(folders: Folders, files: Iterable[Path], kind: str = REPLACED) -> tuple[Path, ...]:
    """Move files into a new set, and return the set's directories."""
    moves = moves_aside(files, folders.new_set(kind))
    if moves:
        move(folders, moves)
    return folders_of(moves)


def folders_of(moves: Iterable[Move]) -> tuple[Path, ...]:
    """Return the directories into which these moves put files aside."""
    return tuple(dict.fromkeys(step.target.parent for step in moves if step.aside))


def move(folders: Folders, moves: Sequence[Move], common_zxid: int | None = None) -> None:
    """Do all moves durably, the moves aside first. If one fails, all are rolled back; after a
    crash, `roll_back` does that.

    `common_zxid` is the last zxid at which the outgoing and the incoming history agree.
    """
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
    """Return the `common_zxid` with which `move` created this directory, or None if unknown."""
    try:
        return int(json.loads((folder / ABOUT).read_text())["common_zxid"], 16)
    except (OSError, ValueError, KeyError, TypeError):
        return None


def roll_back(folders: Folders) -> bool:
    """Undo the moves of an interrupted `move`. Returns False if none was interrupted."""
    journal = folders.data / JOURNAL
    if not journal.exists():
        return False
    moves = [_read(folders, step) for step in json.loads(journal.read_text())]
    if all(
        step.target.exists() for step in moves if step.aside
    ):  # otherwise none of the others began
        for step in reversed(moves):
            if not step.aside and step.target.exists() and not step.source.exists():
                step.target.rename(step.source)
    for step in reversed(moves):
        if step.aside and step.target.exists():
            step.target.rename(step.source)
    for folder in folders_of(moves):
        remove_empty(folder)
    _sync(moves)
    journal.unlink()
    sync_folder(folders.data)
    return True


def remove_empty(folder: Path) -> None:
    """Remove a set's directory if it contains nothing but ABOUT."""
    if folder.is_dir() and {path.name for path in folder.iterdir()} <= {ABOUT}:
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
    """Return a move as a journal entry. Its paths are relative, because the directories may be
    elsewhere when the journal is read."""
    return [*_relative(folders, step.source), *_relative(folders, step.target), step.aside]


def _relative(folders: Folders, path: Path) -> tuple[str, str]:
    for name, folder in (("data", folders.data), ("log", folders.log)):
        if path.is_relative_to(folder):
            return name, str(path.relative_to(folder))
    raise ValueError(f"{path} is not in a directory of the server")


def _read(folders: Folders, written: list[Any]) -> Move:
    source, path, target, name, aside = written
    return Move(getattr(folders, source) / path, getattr(folders, target) / name, aside)
