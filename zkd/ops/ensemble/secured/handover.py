"""Transfers the ownership of files and directories to the server's user.

That user may replace any name in its directories by a symbolic link at any moment. Owners and modes
are therefore changed on open files, which are reached only through the links of root or this user.
"""

from __future__ import annotations

import errno
import os
import pwd
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from zkd.base import on_disk, syscalls
from zkd.base.errors import OperatorError
from zkd.base.system.files import make_durable
from zkd.base.system.ownership import ROOT

_LINKS_MAX: Final = 40


@contextmanager
def pinned(path: Path) -> Iterator[Path]:
    """Yield a path that leads to the same file even if `path` is replaced meanwhile.

    Raises OperatorError at a symbolic link of another user, and OSError."""
    names, place, links = list(path.absolute().parts), Path(), 0
    with ExitStack() as opened:
        while names:
            name = names.pop(0)
            try:
                descriptor = os.open(place / name, syscalls.O_PATH | os.O_NOFOLLOW)
            except OSError as error:
                raise OSError(error.errno, error.strerror, str(path)) from None
            opened.callback(os.close, descriptor)
            info = os.fstat(descriptor)
            if not stat.S_ISLNK(info.st_mode):
                place = Path(f"/proc/self/fd/{descriptor}")
            elif info.st_uid not in (ROOT, os.geteuid()):
                mend = "check its target; to accept the link, change its owner with chown -h"
                where = str(place.resolve() / name)
                raise OperatorError(
                    "this symbolic link is owned by another user", where, mend, code="wrong_owner"
                )
            elif (links := links + 1) > _LINKS_MAX:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))
            else:
                names[:0] = Path(os.readlink("", dir_fd=descriptor)).parts
        yield place


def set_access(path: Path, mode: int, user: int = -1, group: int = -1) -> None:
    """Set the mode of a file or directory, and its owner and group unless they are -1."""
    with pinned(path) as same:
        os.chown(same, user, group)
        same.chmod(mode)


def make_directory(path: Path, owner: pwd.struct_passwd | None = None) -> None:
    """Create a private directory, for `owner` if given. Missing parents let every user pass."""
    for missing in reversed([parent for parent in path.parents if not on_disk.exists(parent)]):
        with pinned(missing.parent) as same:
            (same / missing.name).mkdir()
        set_access(missing, 0o755)
        make_durable(missing)
    with pinned(path.parent) as same:
        (same / path.name).mkdir(0o700, exist_ok=True)
    if owner is not None:
        set_access(path, 0o700, owner.pw_uid, owner.pw_gid)
    make_durable(path)
