"""What the tests of the log's rows share: bodies, an open log, and a view of system calls."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

import pytest

from zkd.base import failpoints
from zkd.storage.txnlog.log import LogReader, LogWriter

EPOCH = 1 << 32


def row(zxid, size=40, filler=b"x"):
    """A row whose body has the zxid where a transaction's header has it."""
    head = bytes(12) + zxid.to_bytes(8, "big", signed=True)
    return zxid, (head + filler * size)[:size]


def rows(first, sizes):
    return [row(zxid, size) for zxid, size in enumerate(sizes, first)]


def descriptors(folder):
    """The names of the files below `folder` that this process has open."""
    names = []
    for link in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):
            names.append(str(link.readlink()))
    return sorted(Path(name).name for name in names if name.startswith(f"{folder}/"))


@contextlib.contextmanager
def opened(folder, **options):
    """A log's writer and a reader. Closing them must close every file."""
    log = LogWriter(folder / "transactions.db", cache_bytes=1 << 20, **options)
    reader = LogReader(log.path)
    try:
        yield log, reader
    finally:
        reader.close()
        log.close()
    assert descriptors(folder) == []


@contextlib.contextmanager
def armed(points):
    failpoints.arm(points)
    try:
        yield
    finally:
        failpoints.arm("")


@contextlib.contextmanager
def system_calls(*names):
    """Collect the calls of these functions of `os` as (function, file's name, other arguments)."""
    calls = []

    def spy(name, function):
        def call(fd, *arguments):
            calls.append((name, Path(f"/proc/self/fd/{fd}").readlink().name, *arguments))
            return function(fd, *arguments)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in names:
            patch.setattr(os, name, spy(name, getattr(os, name)))
        yield calls


@contextlib.contextmanager
def without_standard_input():
    """Let the next file get the descriptor 0, and check that the block closes it."""
    saved = os.dup(0)
    os.close(0)
    try:
        yield
        assert not Path("/proc/self/fd/0").exists()
    finally:
        os.dup2(saved, 0)
        os.close(saved)


def failing(number):
    """A stand-in for a system call that fails with this `errno`."""

    def call(*_):
        raise OSError(number, os.strerror(number))

    return call
