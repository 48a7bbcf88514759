"""Moving a server's files aside and back atomically, even across a crash.

A restore moves what it replaces into directories `replaced-DATE-TIME` beside the files, one in each
directory that holds some; all have the same name. Undoing it moves the present files into
`undone-DATE-TIME`, and those back. The list of moves is written down first (`JOURNAL`), and removed
when all are done: the next start or restore that finds it takes back what was done.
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
"""In dataDir."""
REPLACED, UNDONE, FOUND = "replaced", "undone", "found"
"""What a restore has moved, what undoing one has, and files that had the names of open ones."""
RESCUED: Final = "rescued"
"""What a member has kept before a leader's snapshot replaced it (saving.py)."""
ABOUT: Final = "about.json"
"""In each of these directories: the `common_zxid` of `move`."""
_NAME: Final = re.compile(rf"({REPLACED}|{UNDONE}|{FOUND}|{RESCUED})-(\d{{8}}-\d{{6}})(?:-(\d+))?")


@dataclass(frozen=True, slots=True)
class Folders:
    """Where a server's files lie."""

    data: Path
    log: Path

    @property
    def all(self) -> tuple[Path, ...]:
        folders = self.log, self.data, self.data / SNAPSHOTS_NAME
        return tuple({one.resolve(): one for one in folders}.values())

    def sets(self, *kinds: str) -> list[str]:
        """The names of all that was put aside in these ways, the newest first."""
        found = {
            (match[2], int(match[3] or 1)): path.name
            for path in self._asides()
            if (match := _NAME.fullmatch(path.name)) and match[1] in kinds
        }
        return [found[key] for key in sorted(found, reverse=True)]

    def new_set(self, kind: str) -> str:
        """A name for the next one: later than all others, also if the clock was put back."""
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
    """One rename. `aside`: into a directory made for it, where nothing else can have the name."""

    source: Path
    target: Path
    aside: bool


def moves_aside(files: Iterable[Path], name: str) -> list[Move]:
    """The moves of files into the directory `name` beside each. A directory may have two paths:
    dataLogDir can be a link to dataDir."""
    first: dict[Path, Path] = {}
    once = dict.fromkeys(first.setdefault(p.parent.resolve(), p.parent) / p.name for p in files)
    return [Move(path, path.parent / name / path.name, aside=True) for path in once]


def put_aside(folders: Folders, files: Iterable[Path], kind: str = REPLACED) -> tuple[Path, ...]:
    """Move files into new directories beside them; these directories."""
    moves = moves_aside(files, folders.new_set(kind))
    if moves:
        move(folders, moves)
    return folders_of(moves)


def folders_of(moves: Iterable[Move]) -> tuple[Path, ...]:
    """The directories that hold what was put aside."""
    return tuple(dict.fromkeys(one.target.parent for one in moves if one.aside))


def move(folders: Folders, moves: Sequence[Move], common_zxid: int | None = None) -> None:
    """Do all moves, durably, those aside before the others. If one fails, or the process ends, none
    is done in the end.

    `common_zxid`: up to there the history that goes and the one that comes agree.
    """
    journal = folders.data / JOURNAL
    try:
        text = json.dumps([_written(folders, one) for one in moves])
        replace_bytes(journal, text.encode(), sync="content and name")
        for folder in folders_of(moves):
            folder.mkdir(mode=0o750)
            if common_zxid is not None:
                (folder / ABOUT).write_text(json.dumps({"common_zxid": hex(common_zxid)}) + "\n")
                sync_file(folder / ABOUT)
        for one in sorted(moves, key=lambda one: not one.aside):
            one.source.rename(one.target)
        _sync(moves)
    except BaseException:
        roll_back(folders)
        raise
    journal.unlink()
    sync_folder(folders.data)


def common_zxid(folder: Path) -> int | None:
    """What `move` was given when it made this directory; None if that is not known."""
    try:
        return int(json.loads((folder / ABOUT).read_text())["common_zxid"], 16)
    except (OSError, ValueError, KeyError, TypeError):
        return None


def roll_back(folders: Folders) -> bool:
    """Undo the moves that were interrupted; whether there were any."""
    journal = folders.data / JOURNAL
    if not journal.exists():
        return False
    moves = [_read(folders, one) for one in json.loads(journal.read_text())]
    if all(one.target.exists() for one in moves if one.aside):  # otherwise none of the others began
        for one in reversed(moves):
            if not one.aside and one.target.exists() and not one.source.exists():
                one.target.rename(one.source)
    for one in reversed(moves):
        if one.aside and one.target.exists():
            one.target.rename(one.source)
    for folder in folders_of(moves):
        remove_empty(folder)
    _sync(moves)
    journal.unlink()
    sync_folder(folders.data)
    return True


def remove_empty(folder: Path) -> None:
    """Remove a directory in which nothing was put aside, or no longer is."""
    if folder.is_dir() and {path.name for path in folder.iterdir()} <= {ABOUT}:
        (folder / ABOUT).unlink(missing_ok=True)
        folder.rmdir()


def _sync(moves: Iterable[Move]) -> None:
    """Make the names durable in all directories that are still there."""
    for folder in dict.fromkeys(
        folder for one in moves for folder in (one.target.parent, one.source.parent)
    ):
        with suppress(FileNotFoundError):
            sync_folder(folder)


def _written(folders: Folders, one: Move) -> list[Any]:
    """Without the place of the directories: they may be on another machine by then."""
    return [*_relative(folders, one.source), *_relative(folders, one.target), one.aside]


def _relative(folders: Folders, path: Path) -> tuple[str, str]:
    for name, folder in (("data", folders.data), ("log", folders.log)):
        if path.is_relative_to(folder):
            return name, str(path.relative_to(folder))
    raise ValueError(f"{path} is not in a directory of the server")


def _read(folders: Folders, written: list[Any]) -> Move:
    source, path, target, name, aside = written
    return Move(getattr(folders, source) / path, getattr(folders, target) / name, aside)
