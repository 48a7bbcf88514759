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

PRIVATE = 0o077
"""The umask under which files are 0600 and directories 0700."""


@contextmanager
def private() -> Iterator[None]:
    """What this process writes meanwhile is its user's alone."""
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
    """Whether everybody on the machine may read a file: by its mode and its directories'."""
    try:
        if not path.stat().st_mode & stat.S_IROTH:
            return False
        return all(folder.stat().st_mode & stat.S_IXOTH for folder in path.resolve().parents)
    except OSError:  # it is not there, or not for us to see
        return False


# -- what this user may not do, and what to type ---------------------------------------------------


def is_read_only(path: Path) -> bool:
    """Whether the file system of a file or directory is mounted without the right to write."""
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def try_making(path: Path) -> None:
    """Raise the OSError with which creating a missing path and its parents would fail. The probe
    is a file without a name, so nothing is left."""
    above = next(parent for parent in path.absolute().parents if os.path.lexists(parent))
    tempfile.TemporaryFile(dir=above).close()


def obstacle(path: Path) -> Path:
    """What keeps this user from a file or directory: itself, or a directory on the way to it."""
    for folder in reversed(path.parents):
        if not os.access(folder, os.X_OK):
            return folder
    return path


def how_to_open(path: Path, whole: Path | None = None) -> str:
    """What to type so that this user may use a file or directory.

    `whole`: the directory whose files all belong to one user. Raises OSError if there is no such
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
        every = "-R " if given.is_dir() else ""
        return f"chmod {every}u+rwX {shlex.quote(str(given))}"
    other = "" if owner == "root" else f"start the server as {owner}, or "
    return f"it belongs to {owner}; {other}run as root: {how_to_own(given)}"


def how_to_read(path: Path, error: OSError, otherwise: str) -> str:
    """The advice for a file that this user failed to read: `otherwise`, unless access is denied."""
    if isinstance(error, PermissionError):
        with suppress(OSError):
            return how_to_open(path)
    return otherwise


def how_to_own(path: Path) -> str:
    """What root types to give a file, or a directory with all that is in it, to this user."""
    return how_to_give(path, os.geteuid(), os.getegid())


def how_to_give(path: Path, user: int, group: int) -> str:
    """What root types to give a file, or a directory with all that is in it, to a user. `group` is
    for one without an entry in the passwd database: chown refuses `1234:`, a number without a
    group."""
    name = user_name(user)
    every = "-R " if path.is_dir() else ""
    return f"chown {every}{name}:{group if name.isdecimal() else ''} {shlex.quote(str(path))}"


def how_to_make(folder: Path, user: int | None = None) -> str:
    """What root types to make a directory for a user, by default for this one."""
    owner = user_name(os.geteuid() if user is None else user)
    return f"install -d -m 700 -o {owner} {shlex.quote(str(folder))}"


def user_name(user: int) -> str:
    """A user's name; the number of one without an entry in the passwd database."""
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return str(user)


# -- what others may do ----------------------------------------------------------------------------


def writable_by_others(path: Path) -> Path | None:
    """The directory by which every user of the machine can change what is in the directory `path`:
    it itself, or one above, where they could put another in its place."""
    try:
        real = path.resolve()
        for folder in (real, *real.parents):
            mode = folder.stat().st_mode
            theirs = mode & stat.S_IWOTH and (folder == real or not mode & stat.S_ISVTX)
            if theirs and all(f.stat().st_mode & stat.S_IXOTH for f in (folder, *folder.parents)):
                return folder
    except OSError:
        pass
    return None
