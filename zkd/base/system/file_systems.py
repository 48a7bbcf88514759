"""Tests whether a file system is local, and has the features that a data directory needs.

The probe uses a file of its own and writes no data, so it works beside a running server. Any error
that does not mean "not supported", such as a full disk, proves nothing and is ignored.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum
from pathlib import Path

from zkd.base import syscalls
from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_folder

NOT_SUPPORTED = (errno.EINVAL, errno.ENODEV, errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP)
LOCAL_TYPES = frozenset(
    {"btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "ramfs", "tmpfs", "xfs", "zfs"}
)
"""The file systems whose kernel caches answer a repeated stat(2), unlike NFS or FUSE."""


class Feature(StrEnum):
    """A feature of a file system. A server can run without MODES only."""

    LOCKS = "file locks"
    MAPPINGS = "shared memory mappings (mmap)"
    DIRECTORY_SYNC = "fsync of directories"
    MODES = "private file modes"


_REMEDIES = {
    Feature.LOCKS: "; on NFS, you can instead start the lock service or mount version 4",
    Feature.MAPPINGS: "; on FUSE, you can instead mount without direct_io",
}


def is_local(path: Path) -> bool:
    """Return whether a file, its directories and the targets of their links are known to be on
    local file systems."""
    import psutil  # most commands do not need it

    try:
        types = {Path(one.mountpoint): one.fstype for one in psutil.disk_partitions(all=True)}
        targets = [Path(os.path.realpath(part)) for part in (path, *path.absolute().parents)]
    except OSError:
        return False
    return all(
        next((types[part] for part in (target, *target.parents) if part in types), "")
        in LOCAL_TYPES
        for target in targets
    )


def nearest_directory(folder: Path) -> Path:
    """Return `folder`, or the directory in which its missing part would be created."""
    return next(filter(os.path.isdir, (folder, *folder.absolute().parents)))


def require_features(folder: Path) -> list[Feature]:
    """Probe the file system of a directory, which need not exist yet. Raises OperatorError if a
    server cannot run there. Returns the missing features that a server can do without."""
    missing = list(_missing_features(nearest_directory(folder)))
    if needed := [feature for feature in missing if feature is not Feature.MODES]:
        raise unsuitable(folder, *needed)
    return missing


def unsuitable(folder: Path, *missing: Feature) -> OperatorError:
    """Return the error for a directory whose file system lacks these features."""
    remedy = _REMEDIES.get(missing[0], "") if len(missing) == 1 else ""
    return OperatorError(
        f"the file system of this directory does not support {' or '.join(missing)}",
        str(folder),
        f"choose a directory on a file system such as ext4 or XFS{remedy}",
        code="unsuitable_file_system",
    )


def _missing_features(folder: Path) -> Iterator[Feature]:
    with suppress(OSError), _scratch_file(folder) as descriptor:
        for feature, attempt in ((Feature.LOCKS, _lock), (Feature.MAPPINGS, _map)):
            try:
                attempt(descriptor)
            except OSError as error:
                if error.errno in NOT_SUPPORTED:
                    yield feature
        if os.fstat(descriptor).st_mode & stat.S_IROTH:
            yield Feature.MODES
    try:
        sync_folder(folder)
    except OSError as error:
        if error.errno in NOT_SUPPORTED and os.access(folder, os.W_OK):
            yield Feature.DIRECTORY_SYNC


@contextmanager
def _scratch_file(folder: Path) -> Iterator[int]:
    """Yield the descriptor of a new file with mode 0600, if possible one without a name. A name is
    removed last, because NFS and FUSE rename an open file instead of removing it."""
    with ExitStack() as cleanup:
        try:
            descriptor = os.open(folder, syscalls.O_TMPFILE | os.O_RDWR, 0o600)
        except OSError:
            descriptor, name = tempfile.mkstemp(prefix=".zkd-probe-", dir=folder)
            cleanup.callback(os.unlink, name)
        cleanup.callback(os.close, descriptor)
        yield descriptor


def _lock(descriptor: int) -> None:
    """Take zkd's kind of lock and then SQLite's. On NFS, the two would conflict."""
    for lock in (fcntl.flock, fcntl.lockf):
        lock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        lock(descriptor, fcntl.LOCK_UN)


def _map(descriptor: int) -> None:
    """Map a page as SQLite maps its -shm file. On a full disk, touching it would raise SIGBUS."""
    os.ftruncate(descriptor, mmap.PAGESIZE)
    with suppress(ValueError):  # the file system still reports the old size
        mmap.mmap(descriptor, mmap.PAGESIZE).close()
