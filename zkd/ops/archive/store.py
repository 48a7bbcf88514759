"""The storage interface for archive files, and its implementation for a directory."""

from __future__ import annotations

import os
import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import IO, BinaryIO, Final

from zkd.base.errors import OperatorError, system_code
from zkd.base.system.files import replacing
from zkd.storage import database
from zkd.storage.unfinished import claimed, remove_abandoned

SYNC_BYTES: Final = 4 << 20
"""A large file is synced in pieces of this size, so that the log's syncs wait for no more."""
_PARTIAL: Final = re.compile(r"\..+\.\d+\.part")
"""The name of a file that is being written."""


def write_in_pieces(file: IO[bytes], chunks: Iterable[bytes]) -> None:
    """Write the chunks, and sync the file after every SYNC_BYTES. The synced bytes leave the page
    cache: they are rarely read, and the next ones reuse their pages."""
    unsynced = 0
    for chunk in chunks:
        unsynced += file.write(chunk)
        if unsynced >= SYNC_BYTES:
            unsynced = 0
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Missing(OperatorError):
    """A file or the directory of a store does not exist."""


class Store(ABC):
    """A flat set of named files. All methods raise OperatorError."""

    where: str
    """Names the store in messages."""

    @abstractmethod
    def names(self) -> list[str]:
        """The names of all files, in any order."""

    @abstractmethod
    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        """The content of a file as a stream."""

    @abstractmethod
    def put(self, name: str, chunks: Iterable[bytes]) -> None:
        """Write a file durably, in the place of one with this name."""

    @abstractmethod
    def remove(self, name: str) -> None:
        """Remove a file, if it exists."""

    def place(self, name: str) -> str:
        """Return the location of a file, for messages."""
        return f"{self.where}/{name}"


class FolderStore(Store):
    """Files in a directory, which only their owner may read. A file gets its name when it is
    whole."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.where = str(path)

    def names(self) -> list[str]:
        with self._explained("read", self.path):
            try:
                return os.listdir(self.path)  # noqa: PTH208  a path for each takes long
            except FileNotFoundError:
                return []

    def sizes(self) -> dict[str, int]:
        """The bytes that each file takes on the disk, by its name."""
        sizes = {}
        for name in self.names():
            with suppress(FileNotFoundError):
                status = os.stat(f"{self.where}/{name}")  # noqa: PTH116  a Path for each is slow
                sizes[name] = max(status.st_size, status.st_blocks * 512)
        return sizes

    @contextmanager
    def open(self, name: str) -> Iterator[BinaryIO]:
        with self._explained("read", self.path / name):
            file = (self.path / name).open("rb")
        with file:
            yield file

    def put(self, name: str, chunks: Iterable[bytes]) -> None:
        with (
            self.partial(name) as partial,
            replacing(
                self.path / name, sync="content and name", mode=0o600, adopted=True, draft=partial
            ) as file,
        ):
            write_in_pieces(file, chunks)

    def remove(self, name: str) -> None:
        with self._explained("removed", self.path / name):
            (self.path / name).unlink(missing_ok=True)

    @contextmanager
    def partial(self, name: str) -> Iterator[Path]:
        """Claim the path at which this process writes a file that is not whole yet."""
        path = self.path / f".{name}.{os.getpid()}.part"
        with self._explained("written", self.path / name), claimed(path):
            yield path

    def remove_partial(self) -> None:
        """Remove the unfinished files of processes that have ended."""
        with self._explained("removed", self.path):
            remove_abandoned(self.path, _PARTIAL)

    @contextmanager
    def _explained(self, verb: str, path: Path) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if database.is_full(error):
                raise OperatorError(
                    "the disk is full", str(path), "free up disk space", code="disk_full"
                ) from error
            mend = "check that it exists and that its volume is mounted"
            if isinstance(error, PermissionError):
                mend = "run this as the server's user, or as root"
            what = f"cannot be {verb}: {error.strerror or error}"
            kind = Missing if isinstance(error, FileNotFoundError) else OperatorError
            raise kind(what, str(path), mend, code=system_code(error)) from error
