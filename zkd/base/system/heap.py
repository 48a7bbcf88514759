"""The settings of glibc's heap. With another C library the settings have no effect."""

from __future__ import annotations

import ctypes
import gc
import sys

M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_ARENA_MAX = -1, -3, -8
"""Parameters of mallopt(3)."""
KEPT_BYTES = 16 << 20
"""How much freed memory a process keeps for what it needs next."""
MAPPED_BYTES = KEPT_BYTES // 2
"""The size above which a freed block is returned to the system at once. A reply is copied once on
its way to the socket, so two such blocks must fit into the memory that is kept."""
UNKEPT_BYTES = 128 << 10
"""The same limit for a process that keeps nothing. It is the value with which glibc begins."""
_LIBC = ctypes.CDLL(None)


class _HeapFigures(ctypes.Structure):
    """struct mallinfo2 of glibc 2.33 and later."""

    _fields_ = [
        (name, ctypes.c_size_t)
        for name in (
            *("arena", "ordblks", "smblks", "hblks", "hblkhd"),
            *("usmblks", "fsmblks", "uordblks", "fordblks", "keepcost"),
        )
    ]


def keep_freed_memory(most: int = KEPT_BYTES) -> None:
    """Let the C library keep some of the memory that is freed. By itself it returns the buffers of
    each large message to the system, which has to clear all pages of the next one: a third of a
    front-end's time with values of 10 kB."""
    _call("mallopt", M_TRIM_THRESHOLD, max(most, KEPT_BYTES))
    _call("mallopt", M_MMAP_THRESHOLD, MAPPED_BYTES)


def keep_no_large_blocks() -> None:
    """Return each large block to the system when it is freed. By default glibc raises its limit to
    the largest block that has been freed. All smaller blocks then come from the heap, which grows
    whenever a lasting block is placed behind them."""
    _call("mallopt", M_TRIM_THRESHOLD, UNKEPT_BYTES)
    _call("mallopt", M_MMAP_THRESHOLD, UNKEPT_BYTES)


def reuse_large_blocks(largest: int) -> None:
    """Suspend `keep_no_large_blocks` until its next call, for a task that allocates and frees many
    blocks of up to `largest` bytes."""
    _call("mallopt", M_TRIM_THRESHOLD, 2 * largest)
    _call("mallopt", M_MMAP_THRESHOLD, largest)


def share_one_heap() -> None:
    """Let all threads use one heap. By default there are up to eight heaps for each core, and each
    grows to the size of the largest task that a thread has done in it."""
    _call("mallopt", M_ARENA_MAX, 1)


def free_scattered_objects() -> None:
    """Free what Python keeps of finished tasks: garbage cycles, its lists of free objects, and the
    names in its cache of attribute lookups. Each of these objects can hold an arena of 1 MiB."""
    sys._clear_internal_caches()
    gc.collect()


def return_free_memory() -> None:
    """Give the kernel the heap's free pages, also those between blocks that are in use."""
    _call("malloc_trim", 0)


def has_less_free(size: int) -> bool:
    """Return whether the heap's free blocks are known to total less than `size` bytes."""
    if not hasattr(_LIBC, "mallinfo2"):
        return False
    _LIBC.mallinfo2.restype = _HeapFigures
    return bool(_LIBC.mallinfo2().fordblks < size)


def _call(name: str, *arguments: int) -> None:
    if hasattr(_LIBC, name):
        getattr(_LIBC, name)(*arguments)
