"""The file of the transactions that follow a leader's snapshot, until the snapshot is installed.

The peer writes the file, and storage moves its content into the log. The file is never synced,
because a snapshot that is not installed does not survive a restart.
"""

from __future__ import annotations

import errno
import marshal
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path

from zkd.storage.files import LOG_NAME

Rows = Sequence[tuple[int, bytes]]


class StagedRows:
    """Batches of (zxid, body) in a temporary file beside the log. Its methods raise OSError."""

    def __init__(self, log_dir: Path) -> None:
        self._path = log_dir / f"{LOG_NAME}-staged"

    def add(self, rows: Rows, *, is_first: bool) -> None:
        """Append a batch. The volume must have room to copy the whole file into the log."""
        with self._path.open("wb" if is_first else "ab") as file:
            marshal.dump(marshal.dumps(list(rows)), file)  # one object is read in one piece
            if file.tell() > shutil.disk_usage(self._path).free:
                what = f"{file.tell()} bytes of writes have arrived during the transfer"
                raise OSError(errno.ENOSPC, f"{what}; write less, or enlarge {self._path.parent}")

    def take(self, batches: int) -> Iterator[Rows]:
        """Yield this number of batches. The file loses its name before the first."""
        if batches:
            with self._path.open("rb") as file:
                self.remove()
                for _ in range(batches):
                    yield marshal.loads(marshal.load(file))

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)
