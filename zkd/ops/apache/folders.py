"""Lists the files in Apache ZooKeeper's data directories, and detects whether they are in use.

Nothing here writes. Source: `FileTxnSnapLog.java`, `QuorumPeer.java` of Apache ZooKeeper.
"""

from __future__ import annotations

import contextlib
import os
import stat
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system import textfiles
from zkd.storage.apache.log_file import FOLDER, log_files
from zkd.storage.apache.snapshot_file import zxid_of
from zkd.storage.files import find_log

EPOCH_FILES: Final = ("acceptedEpoch", "currentEpoch")
MYID: Final = "myid"
EPOCH_MAX: Final = (1 << 31) - 1
ID_MAX: Final = (1 << 63) - 1
NUMBER_BYTES: Final = 100
STOP_IT: Final = "stop Apache ZooKeeper first; for a trial, import a copy of its directories"

FileStates = dict[Path, tuple[int, int]]
"""The size and the modification time in ns of each file."""


@dataclass(frozen=True, slots=True)
class ApacheFolders:
    """The directory of the snapshots and the directory of the logs; both are usually
    `version-2`."""

    snapshot_dir: Path
    log_dir: Path

    @classmethod
    def find(cls, data_dir: Path, log_dir: Path | None) -> ApacheFolders:
        """The directories for a dataDir and a dataLogDir, or for the `version-2` in them.

        Raises OperatorError if they do not exist, are swapped, or have no file of Apache ZooKeeper.
        """
        folders = cls(_inner(data_dir), _inner(log_dir or data_dir))
        if folders.snapshots():
            return folders
        if cls(folders.log_dir, folders.log_dir).snapshots():
            raise OperatorError(
                "the snapshots are in the second directory",
                str(folders.log_dir),
                "specify the dataDir first, then the dataLogDir",
                code="directories_swapped",
            )
        if not folders.logs():
            mend = f"specify the dataDir from its zoo.cfg, which contains the directory {FOLDER}"
            if on_disk.exists(find_log(data_dir)):
                mend = "this is zkd data: copy it with `zkd snapshot` and `zkd restore`"
            what = "this directory contains no Apache ZooKeeper snapshot or transaction log"
            raise OperatorError(what, str(folders.snapshot_dir), mend, code="no_data")
        return folders

    def snapshots(self) -> list[Path]:
        """All files that are named like snapshots, the newest first."""
        paths = [path for path in self.snapshot_dir.iterdir() if zxid_of(path.name) >= 0]
        return sorted(paths, key=lambda path: (-zxid_of(path.name), path.name))

    def logs(self) -> list[Path]:
        """All log files, the oldest first."""
        return log_files(self.log_dir, -2)

    def epochs(self) -> tuple[int, int]:
        """Return the accepted and the current epoch. A missing epoch file counts as 0. Raises
        OperatorError."""
        accepted, current = (
            read_number(self.snapshot_dir / name, EPOCH_MAX) or 0 for name in EPOCH_FILES
        )
        return max(accepted, current), current

    def my_id(self) -> int | None:
        """The number in the file myid, None without the file. Raises OperatorError."""
        return read_number(outer(self.snapshot_dir) / MYID, ID_MAX)

    def file_states(self) -> FileStates:
        """Return the size and the modification time of each snapshot and log file."""
        states: FileStates = {}
        for path in (*self.snapshots(), *self.logs()):
            with contextlib.suppress(FileNotFoundError):
                status = path.stat()
                states[path] = (status.st_size, status.st_mtime_ns)
        return states

    def require_unchanged(self, before: FileStates) -> None:
        """Raise OperatorError if a snapshot or log file was written, created or removed since
        `file_states` returned `before`."""
        changed = before.items() ^ self.file_states().items()
        if changed:
            what = "this file changed while it was being read: Apache ZooKeeper is still running"
            raise OperatorError(what, str(min(changed)[0]), STOP_IT, code="server_running")

    def require_no_writer(self) -> None:
        """Raise OperatorError if a process has a log file open for writing. Only the processes that
        this user can inspect are found."""
        logs = {path.name: path for path in self.logs()}
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # it has ended, or belongs to another user
                for link in (process / "fd").iterdir():
                    log = _written_log(link, logs)
                    if log is not None:
                        what = (
                            f"Apache ZooKeeper (process {process.name}) is still writing to this "
                            "file"
                        )
                        raise OperatorError(what, str(log), STOP_IT, code="server_running")


def _written_log(link: Path, logs: dict[str, Path]) -> Path | None:
    """Return the file of `logs` that a descriptor in /proc has open for writing, or None. psutil's
    `open_files` omits the files of a server in a container, whose paths do not exist here."""
    with contextlib.suppress(OSError):
        log = logs.get(link.readlink().name)
        if log is not None and link.lstat().st_mode & stat.S_IWUSR and link.samefile(log):
            return log
    return None


def outer(folder: Path) -> Path:
    """Return the parent of `folder` if it is a `version-2` directory, otherwise `folder` itself."""
    return folder.parent if folder.name == FOLDER else folder


def _inner(folder: Path) -> Path:
    folder = Path(os.path.normpath(folder.absolute()))
    if not on_disk.is_dir(folder):
        raise OperatorError(
            "this is not a directory" if on_disk.exists(folder) else "no such directory",
            str(folder),
            "specify the dataDir and the dataLogDir from Apache ZooKeeper's zoo.cfg",
            code="not_a_directory" if on_disk.exists(folder) else "not_found",
        )
    return folder / FOLDER if on_disk.is_dir(folder / FOLDER) else folder


def read_number(path: Path, highest: int) -> int | None:
    """The decimal number in the first line of a file, None without the file.

    Raises OperatorError if the line is no number from 0 to `highest`.
    """
    try:
        with path.open("rb") as file:
            head = textfiles.decode(file.read(4 * NUMBER_BYTES))
    except FileNotFoundError:
        return None
    text = "".join(head.splitlines()[:1]).strip()
    if not (text.isascii() and text.isdecimal() and int(text) <= highest):
        what = f"this file contains {text!r}, not a number from 0 to {highest}"
        raise OperatorError(what, str(path), "correct the file")
    return int(text)
