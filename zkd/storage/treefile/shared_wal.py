"""Revalidation of a WAL whose writer restarts while other processes keep the WAL open.

SQLite keeps two counts in the `-shm` file: how many frames the WAL has, and how many of them are in
the main file. Both may count pages that were never synced. If a sync fails, Linux marks those pages
clean, and they never reach the disk. SQLite rebuilds the counts only when nobody has the database
open, or when the header of the `-shm` is invalid (`walIndexReadHdr` and `walIndexRecover` in
wal.c). So a new writer invalidates that header. The rebuilt index ends at the last frame with a
valid checksum, and the next checkpoint copies the whole WAL again.
"""

from __future__ import annotations

import os
from pathlib import Path
from struct import Struct

from zkd.base.system.files import open_descriptor
from zkd.storage import database

INDEX_HEADER_BYTES = 96
"""The two copies of the header, at the start of a `-shm`."""
FRAMES = Struct("=14xHI")
"""`szPage` and `mxFrame` in that header, in the byte order of the machine."""
PIECE_BYTES = 1 << 20


def recover(path: Path) -> None:
    """Prepare a database for a new writer. This process must not have the database open."""
    if not database.has_connections(path) or not database.wal_path(path).exists():
        return
    with open_descriptor(f"{path}-shm", os.O_RDWR | os.O_CLOEXEC) as index:
        page_bytes, frames = FRAMES.unpack(
            os.pread(index, FRAMES.size, 0).ljust(FRAMES.size, b"\0")
        )
        frame_bytes = database.FRAME_HEADER_BYTES + page_bytes
        _write_again(path, database.WAL_HEADER_BYTES + frames * frame_bytes)
        database.settle_wal(path)
        os.pwrite(index, bytes(INDEX_HEADER_BYTES), 0)


def _write_again(path: Path, size: int) -> None:
    """Make the start of the WAL dirty in the page cache: readers may be using those frames."""
    with open_descriptor(database.wal_path(path), os.O_RDWR | os.O_CLOEXEC) as fd:
        at = 0
        while piece := os.pread(fd, min(PIECE_BYTES, size - at), at):
            at += os.pwrite(fd, piece, at)
