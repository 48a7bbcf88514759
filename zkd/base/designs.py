"""Experimental designs of the write path, for measurement only (tests/bench/designs.py).

ZKD_DESIGNS names those that are on. Their data cannot be read back after a restart.
"""

from __future__ import annotations

import mmap
import os
import struct
from typing import Final

ON: Final = os.environ.get("ZKD_DESIGNS", "").split(",")
BATCH_ROW: Final = "batch-row" in ON
VALUE_FILE: Final = "value-file" in ON
SHARED_MEMORY: Final = "shared-memory" in ON
NO_TREE: Final = "no-tree" in ON
RARE_FLUSH: Final = "rare-flush" in ON
NO_METRICS: Final = "no-metrics" in ON
LATE_FRONTENDS: Final = "late-frontends" in ON
SMALL_PAGES: Final = "small-pages" in ON

RING_BYTES: Final = 16 << 20
SHARED_FROM: Final = 1024
POINTER: Final = struct.Struct("<BIII")
POINTS: Final = 0xFE
_rings: Final[dict[int, memoryview]] = {}
_position: Final = [0]
_recent: Final[list[tuple[bytes, bytes]]] = []


def _ring(pid: int, *, create: bool) -> memoryview:
    ring = _rings.get(pid)
    if ring is None:
        flags = os.O_RDWR | (os.O_CREAT if create else 0)
        fd = os.open(f"/dev/shm/zkd-design-{pid}", flags, 0o600)
        os.ftruncate(fd, RING_BYTES)
        ring = _rings[pid] = memoryview(mmap.mmap(fd, RING_BYTES))
        os.close(fd)
    return ring


def shared(frame: bytes) -> bytes:
    """Copy a message into this process's ring once, and return a pointer. No flow control."""
    size = len(frame)
    if size < SHARED_FROM:
        return frame
    for known, pointer in _recent:
        if known is frame:
            return pointer
    pid, at = os.getpid(), _position[0]
    if at + size > RING_BYTES:
        at = 0
    _ring(pid, create=True)[at : at + size] = frame
    _position[0] = at + size
    pointer = POINTER.pack(POINTS, pid, at, size)
    _recent.insert(0, (frame, pointer))
    del _recent[3:]
    return pointer


def followed(frame: bytes | memoryview) -> bytes | memoryview:
    """The message that a frame is, or points to."""
    if frame[0] != POINTS:
        return frame
    _, pid, at, size = POINTER.unpack(frame)
    return _ring(pid, create=False)[at : at + size]
