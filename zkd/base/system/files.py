"""Making files durable, and replacing a file in one step. All functions raise OSError."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Literal

from zkd.base.system.ownership import adopt

Sync = Literal["nothing", "content", "content and name"]
"""What is durable after a replacement. If the content is, a power loss leaves the old file or the
new one, whole. If the name is too, it leaves the new one."""


@contextmanager
def open_descriptor(path: Path | str, flags: int, mode: int = 0o777) -> Iterator[int]:
    """Yield the descriptor that `os.open` returns, and close it when the block ends."""
    descriptor = os.open(path, flags, mode)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def sync_folder(folder: Path) -> None:
    """Make the names in a directory durable."""
    with open_descriptor(folder, os.O_RDONLY | os.O_DIRECTORY) as descriptor:
        os.fsync(descriptor)


def sync_file(path: Path) -> None:
    """Make a file durable that no SQLite connection of this process has open."""
    with open_descriptor(path, os.O_RDONLY) as descriptor:
        os.fsync(descriptor)


def make_durable(*paths: Path) -> None:
    """Make files or directories durable together with their names; see `sync_file`."""
    for path in paths:
        sync_file(path)
    for folder in dict.fromkeys(path.parent for path in paths):
        with suppress(PermissionError):  # this user may only pass through it
            sync_folder(folder)


@contextmanager
def replacing(
    path: Path, *, sync: Sync, mode: int = 0o666, adopted: bool = False, draft: Path | None = None
) -> Iterator[BinaryIO]:
    """Yield a new file that takes the place of `path` when the block ends without an error.

    Until then its name is `draft`, by default `.NAME.new` beside `path`; an error removes it. It is
    created with `mode` less the umask. `adopted`: it gets its owner by `ownership.adopt`.
    """
    draft = draft or path.with_name(f".{path.name}.new")
    draft.unlink(missing_ok=True)  # a file or link that lies there would keep its owner and mode
    try:
        with open(draft, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            if adopted:
                adopt(draft)
            yield file
            if sync != "nothing":
                file.flush()
                os.fsync(file.fileno())
        draft.replace(path)
    except BaseException:
        with suppress(OSError):
            draft.unlink()
        raise
    if sync == "content and name":
        sync_folder(path.parent)


def replace_bytes(path: Path, data: bytes, *, sync: Sync, adopted: bool = False) -> None:
    """Replace a small file in one step; see `replacing`."""
    with replacing(path, sync=sync, adopted=adopted) as file:
        file.write(data)
