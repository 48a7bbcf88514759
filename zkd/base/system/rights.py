"""The permissions of a server's files for users other than its own user and group.

What zkd writes is its user's alone: whoever writes state does it under `private()`.
"""

from __future__ import annotations

import os
import pwd
import shlex
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from zkd.base import on_disk

PRIVATE = 0o077
"""The umask under which files are 0600 and directories 0700."""


@contextmanager
def private() -> Iterator[None]:
    """Set the umask for the block, so that only this process's user can access new files."""
    before = os.umask(PRIVATE)
    try:
        yield
    finally:
        os.umask(before)


def keep_access(descriptor: int, before: os.stat_result) -> None:
    """Give a new file or directory the owner, group and mode of the one whose place it takes.

    Where this user may not give it to that group, no group gets access.
    """
    mode = stat.S_IMODE(before.st_mode)
    for user in (before.st_uid, -1):
        with suppress(OSError):  # EINVAL in a user namespace that does not map the user or group
            os.fchown(descriptor, user, before.st_gid)
            break
    if os.fstat(descriptor).st_gid != before.st_gid:  # it may be inherited from the directory
        mode &= ~stat.S_IRWXG
    os.fchmod(descriptor, mode)


def open_log(path: Path, before: os.stat_result | None) -> int:
    """Open a log file to append to it. If there is none, a new one gets the owner, group and mode
    of `before`, the file that had this name. Raises OSError."""
    flags = os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC
    try:
        return os.open(path, flags)
    except FileNotFoundError:
        pass
    if before is not None:
        with suppress(FileExistsError):  # another process has just made it
            descriptor = os.open(path, flags | os.O_CREAT | os.O_EXCL, 0o600)
            keep_access(descriptor, before)
            return descriptor
    return os.open(path, flags | os.O_CREAT, 0o640)


def open_to_others(path: Path) -> bool:
    """Return whether the modes of a file and of its directories let every user read the file."""
    try:
        return bool(path.stat().st_mode & stat.S_IROTH) and others_can_enter(path.resolve().parent)
    except OSError:  # it is not there, or not for us to see
        return False


def others_can_enter(folder: Path) -> bool:
    """Return whether every user can enter a directory and its parents. Raises OSError."""
    real = folder.resolve()
    return all(one.stat().st_mode & stat.S_IXOTH for one in (real, *real.parents))


def close_to_others(path: Path) -> None:
    """Do what `chmod o=` does, but follow no link. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        os.fchmod(descriptor, stat.S_IMODE(os.fstat(descriptor).st_mode) & ~stat.S_IRWXO)
    finally:
        os.close(descriptor)


# -- what this user may not do, and what to type ---------------------------------------------------


def is_read_only(path: Path) -> bool:
    """Return whether the file system of a file or directory is mounted read-only."""
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def try_making(path: Path) -> None:
    """Raise the OSError with which creating a missing path and its parents would fail. The probe
    is a file without a name, so nothing is left."""
    above = next(parent for parent in path.absolute().parents if os.path.lexists(parent))
    tempfile.TemporaryFile(dir=above).close()


def obstacle(path: Path) -> Path:
    """Return the first directory above `path` that this user cannot enter, or else `path`."""
    for folder in reversed(path.parents):
        if not os.access(folder, os.X_OK):
            return folder
    return path


def how_to_open(path: Path, whole: Path | None = None) -> str:
    """Return the advice, with a command, by which this user gets access to a file or directory.

    `whole` is the directory whose files all belong to one user. Raises OSError if there is no such
    file.
    """
    found = obstacle(path)
    if found not in (path, whole):  # it holds other things too, and stays its owner's
        passing = f"chmod a+x {shlex.quote(str(found))}"
        return (
            "choose a location that this user can access, or give all users access to these "
            f"directories: {passing}"
        )
    owner, me = user_name(found.stat().st_uid), user_name(os.geteuid())
    given = found if whole is None else whole
    if owner == me:
        every = "-R " if on_disk.is_dir(given) else ""
        return f"chmod {every}u+rwX {shlex.quote(str(given))}"
    other = "" if owner == "root" else f"start the server as {owner}, or "
    return f"it belongs to {owner}; {other}run as root: {how_to_own(given)}"


def how_to_read(path: Path, error: OSError, otherwise: str) -> str:
    """Return the advice for a file that this user has failed to read. Unless access was denied, the
    advice is `otherwise`."""
    if isinstance(error, PermissionError):
        with suppress(OSError):
            return how_to_open(path)
    return otherwise


def how_to_own(path: Path) -> str:
    """Return the command with which root gives a file or a whole directory to this user."""
    return how_to_give(path, os.geteuid(), os.getegid())


def how_to_give(path: Path, user: int, group: int) -> str:
    """Return the command with which root gives a file or a whole directory to a user.

    `group` is needed for a user without an entry in the passwd database, because chown refuses
    `1234:`, a number without a group.
    """
    name = user_name(user)
    every = "-R " if on_disk.is_dir(path) else ""
    return f"chown {every}{name}:{group if name.isdecimal() else ''} {shlex.quote(str(path))}"


def how_to_make(folder: Path, user: int | None = None) -> str:
    """Return the command with which root creates a directory for a user, by default this user."""
    owner = user_name(os.geteuid() if user is None else user)
    return f"install -d -m 700 -o {owner} {shlex.quote(str(folder))}"


def user_name(user: int) -> str:
    """Return a user's name, or the number if the user has no entry in the passwd database."""
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return str(user)


# -- what others may do ----------------------------------------------------------------------------


def writable_by_others(path: Path) -> Path | None:
    """Return the directory through which any user can change the content of the directory `path`,
    or None. That is `path` itself, or a parent in which any user could replace it."""
    try:
        real = path.resolve()
        for folder in (real, *real.parents):
            mode = folder.stat().st_mode
            theirs = mode & stat.S_IWOTH and (folder == real or not mode & stat.S_ISVTX)
            if theirs and others_can_enter(folder):
                return folder
    except OSError:
        pass
    return None
