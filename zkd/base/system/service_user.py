"""Checks, run by root, of what a service's user may do with a file.

Root can read everything, so its own access proves nothing. The kernel is asked in a process of the
other user: that takes account of groups, access control lists and the directories on the path.
"""

from __future__ import annotations

import os
import pwd
import shlex
import stat
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.system import rights

SERVICE_NAME: Final = "zkd"
SERVICE_CONFIGS: Final = Path("/etc/zkd")
"""The units run the configurations in this directory as the user SERVICE_NAME."""


@dataclass(frozen=True, slots=True)
class Denial:
    """The file or directory that stops a user, and the command with which root corrects that."""

    path: Path
    command: str


@dataclass(frozen=True, slots=True)
class ServiceUser:
    """A user with the primary group and the supplementary groups."""

    uid: int
    gid: int
    groups: tuple[int, ...] = ()

    @property
    def name(self) -> str:
        return rights.user_name(self.uid)

    @contextmanager
    def assumed(self) -> Iterator[None]:
        """Let root's process act as this user within the block. An import may fail in the block."""
        groups, gids = os.getgroups(), os.getresgid()
        try:
            with suppress(OSError):  # root in a container may be unable to become this user
                os.setgroups(self.groups)
                os.setresgid(self.gid, self.gid, -1)
                os.setresuid(self.uid, self.uid, 0)
            yield
        finally:
            with suppress(OSError):
                os.setresuid(0, 0, 0)
                os.setresgid(*gids)
                os.setgroups(groups)

    def denial(self, path: Path, *, write: bool = False) -> Denial | None:
        """Why this user cannot read an existing path, or with `write` also change it; None if the
        user can. Only root may call this."""
        tests = "r" + "w" * write + "x" * on_disk.is_dir(path)
        if self._passes(tests, path):
            return None
        for directory in (path.absolute().parent, path.resolve().parent):
            if denial := self.entry_denial(directory):
                return denial
        found, commands = path.stat(), []
        if found.st_uid != self.uid:
            commands.append(rights.how_to_give(path, self.uid, self.gid))
        if not set(tests) <= set(stat.filemode(found.st_mode)[1:4]):
            commands.append(f"chmod u+{tests} {shlex.quote(str(path))}")
        return Denial(path, " && ".join(commands)) if commands else None  # a read-only mount

    def entry_denial(self, directory: Path) -> Denial | None:
        """Why this user cannot enter an existing directory; None if the user can."""
        for place in (*reversed(directory.parents), directory):
            if not self._passes("x", place):
                return Denial(place, self._how_to_enter(place))
        return None

    def _passes(self, tests: str, path: Path) -> bool:
        script = " && ".join(f'test -{letter} "$0"' for letter in tests)
        try:
            done = subprocess.run(
                ["/bin/sh", "-c", script, path.absolute()],
                user=self.uid, group=self.gid, extra_groups=self.groups, env={}, check=False,
            )  # fmt: skip
        except OSError:  # root in a container may be unable to become this user
            return True
        return done.returncode == 0

    def _how_to_enter(self, directory: Path) -> str:
        """Return the command that lets this user enter a directory. The directory keeps its owner,
        because it has other files too."""
        found, name = directory.stat(), shlex.quote(str(directory))
        if found.st_uid == self.uid:
            return f"chmod u+x {name}"
        if found.st_gid in (self.gid, *self.groups):
            return f"chmod g+x {name}"
        if found.st_gid == 0:
            return f"chown :{self.gid} {name} && chmod g=x {name}"
        return f"chmod o+x {name}"


def user_of(data_dir: Path, configuration: Path | None) -> ServiceUser | None:
    """The user who will run a server, if root asks and that user is another one.

    It is the owner of dataDir, or of the directory in which dataDir will be created. If that is
    root, it is the service's user for a configuration of the service.
    """
    if os.geteuid() != 0:
        return None
    owner = next(
        one for one in (data_dir, *data_dir.absolute().parents) if on_disk.exists(one)
    ).stat()
    of_service = configuration is not None and configuration.absolute().parent == SERVICE_CONFIGS
    if owner.st_uid == 0 and not of_service:
        return None
    try:
        entry = pwd.getpwuid(owner.st_uid) if owner.st_uid else pwd.getpwnam(SERVICE_NAME)
    except KeyError:
        return ServiceUser(owner.st_uid, owner.st_gid) if owner.st_uid else None
    return ServiceUser(
        entry.pw_uid, entry.pw_gid, tuple(os.getgrouplist(entry.pw_name, entry.pw_gid))
    )
