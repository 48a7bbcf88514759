"""Ownership of files that root writes for a server: they must belong to the server's user.

Commands are often typed as root, for a server that runs as another user. What they leave in a
directory gets the owner of that directory, so that the server can open, replace and remove it.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.bus.places import SOCKETS_NAME, SOCKETS_RECORD
from zkd.base.system import rights

ROOT: Final = 0
_LEFT_ALONE: Final = ("lost+found", SOCKETS_NAME, SOCKETS_RECORD)
"""The names whose owner is never changed. They belong to the file system, or to the running
server."""


def give_to_owner(folder: Path) -> None:
    """Give everything below `folder` that belongs to root to the owner of `folder`.

    Does nothing for another user than root, and in a directory of root's. Links are not followed,
    and files with several names are left alone: one of them may lie elsewhere.
    """
    if os.geteuid() != ROOT or not on_disk.is_dir(folder):
        return
    owner = folder.stat()
    if owner.st_uid == ROOT:
        return
    for _, folders, files, place in os.fwalk(folder):
        folders[:] = [name for name in folders if name not in _LEFT_ALONE]
        for name in (*folders, *(name for name in files if name not in _LEFT_ALONE)):
            try:
                found = os.stat(name, dir_fd=place, follow_symlinks=False)
                single = stat.S_ISREG(found.st_mode) and found.st_nlink == 1
                if found.st_uid == ROOT and (single or stat.S_ISDIR(found.st_mode)):
                    os.chown(name, owner.st_uid, owner.st_gid, dir_fd=place, follow_symlinks=False)
            except FileNotFoundError:  # a running server has removed it
                continue


def adopt(path: Path) -> None:
    """Give a file that root has just created to the owner of its directory.

    If root owns the directory and another group may enter it, as with /etc/zkd, that group may read
    the file.
    """
    if os.geteuid() != ROOT:
        return
    owner = path.parent.stat()
    os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
    if owner.st_uid == ROOT != owner.st_gid:
        mode = stat.S_IMODE(path.stat().st_mode)
        path.chmod(mode | (stat.S_IRGRP | stat.S_IXGRP if on_disk.is_dir(path) else stat.S_IRGRP))


def make_folder(folder: Path) -> bool:
    """Create a directory and its parents, each for the owner of its parent. Return whether the
    directory was missing. Raises OSError."""
    missing = [one for one in (folder, *folder.parents) if not on_disk.exists(one)]
    for one in reversed(missing):
        one.mkdir(exist_ok=True)
        adopt(one)
        _sync_name(one)
    if not on_disk.is_dir(folder):
        raise NotADirectoryError(20, os.strerror(20), str(folder))
    return bool(missing)


def _sync_name(path: Path) -> None:
    """Sync the parent of a new directory. Otherwise a power loss could remove the directory with
    all files that were synced in it."""
    with suppress(PermissionError):
        descriptor = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def mend(path: Path) -> str:
    """Return the command with which root gives a directory to this process's user, if another user
    owns something in it; otherwise "". `path` is the directory, or a file in it."""
    folder = next((one for one in (path, *path.parents) if on_disk.is_dir(one)), path)
    user = os.geteuid()
    if user == ROOT:
        return ""
    try:
        owners = {one.lstat().st_uid for one in (folder, *folder.iterdir())} - {user}
    except OSError:
        try:
            owners = {folder.stat().st_uid} - {user}
        except OSError:
            return ""
    if not owners:
        return ""
    whose = " and ".join(sorted(map(rights.user_name, owners)))
    return f"files there belong to {whose}; run as root: {rights.how_to_own(folder)}"
