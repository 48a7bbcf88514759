"""The directories that the supervisor maintains: for the bus's sockets, and for temporary files.

The socket directory can vanish, for example at a logout. The supervisor recreates it, elsewhere if
necessary, and each process listens there again. Existing connections are not interrupted.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import socket
import stat
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.bus import places
from zkd.base.bus.places import SOCKETS_NAME, SOCKETS_RECORD
from zkd.base.errors import OperatorError
from zkd.base.system.files import open_descriptor
from zkd.config import Config, holder, running
from zkd.config.runtime import default_runtime_dir, make_runtime_dir, other_places
from zkd.config.runtime import record as write_record
from zkd.telemetry.logs import Log

CHECK_EVERY_S: Final = 1.0


class SocketFolder:
    """Maintains the directory of the bus's sockets, whose current location is `path`."""

    def __init__(self, config: Config, log: Log) -> None:
        self._config = config
        self._log = log
        self.path = config.runtime_dir
        self._next_check = 0.0
        self._is_recorded = False
        self._stated: tuple[Mapping[str, str], bytes] = {}, b""
        """The settings that were last stated, and their statement."""
        self._refusal = ""
        """The last logged reason why the directory could not be recreated."""

    def make(self) -> None:
        """Create the socket directory at the server's start. Raises OperatorError."""
        wanted = self._config.runtime_dir
        others = () if "runtime.dir" in self._config.raw else self._others()
        self.path = make_runtime_dir((wanted, *others), self._config.data_dir)
        if self.path != wanted:
            self._log.warning(
                "runtime_dir.elsewhere", folder=str(self.path), instead_of=str(wanted),
                reason="a Unix socket cannot be created there, or another server is using the "
"directory",
            )  # fmt: skip
        with contextlib.suppress(OSError):
            places.remove_dead(self.path)
        self.write_holder()

    def write_holder(self) -> None:
        """Record in the socket directory which server uses it, and with which settings."""
        with contextlib.suppress(OSError):
            holder.state(self.path, self._config.data_dir)
            holder.state_whereabouts(self.path, self._config)
            if self._stated[0] is not self._config.raw:
                self._stated = self._config.raw, running.statement(self._config)
            holder.state_settings(self.path, self._stated[1])

    def _others(self) -> Iterator[Path]:
        return other_places(self._config.data_dir, os.environ, os.getuid())

    def listen(self, name: str, launch: int) -> socket.socket:
        """Bind the Unix socket on which a child receives bus messages. Raises OSError."""
        self.keep()
        try:
            return places.listen(self.path, name, launch)
        except OSError as error:  # a full or broken disk, or the directory is gone just now
            if not self._move(str(error)):
                raise
            return places.listen(self.path, name, launch)

    def has_sockets_of(self, launches: Mapping[str, int]) -> bool:
        """Return whether the bus sockets of all these process launches exist."""
        self.keep()
        paths = (places.direct_place(self.path, name, launch) for name, launch in launches.items())
        return all(map(os.path.exists, paths))

    def check(self, now: float) -> bool:
        """At most once a second, recreate a missing socket directory; return True if recreated."""
        if now < self._next_check:
            return False
        self._next_check = now + CHECK_EVERY_S
        has_moved = self.keep()
        self.write_holder()
        return has_moved

    def keep(self) -> bool:
        """Recreate the socket directory if it is gone. Return True if it was recreated."""
        try:
            status = self.path.lstat()
            if stat.S_ISDIR(status.st_mode):
                if stat.S_IMODE(status.st_mode) != 0o700:
                    self.path.chmod(0o700)
                return False
            reason = "it is no longer a directory"
        except OSError as error:
            reason = str(error.strerror)
        return self._move(reason)

    def _move(self, reason: str) -> bool:
        """Recreate the socket directory, elsewhere if necessary. Return whether that succeeded."""
        before = self.path
        data_dir = self._config.data_dir
        wanted = (self._config.runtime_dir, default_runtime_dir(data_dir, os.environ))
        candidates = [
            folder
            for folder in dict.fromkeys((*wanted, *self._others()))
            if on_disk.is_dir(data_dir)
            or not folder.is_relative_to(data_dir)  # that is not made again
        ]
        try:
            self.path = make_runtime_dir(candidates, data_dir)
        except OperatorError as refusal:
            if refusal.what != self._refusal:
                self._refusal = refusal.what
                self._log.error(
                    "runtime_dir.lost", folder=str(before), reason=refusal.what, code=refusal.code
                )
            return False
        self._refusal = ""
        self.write_holder()
        self._log.warning(
            "runtime_dir.made_again", folder=str(self.path), before=str(before), reason=reason
        )
        if self._is_recorded:
            self.record()
        return True

    def record(self) -> None:
        """Record the directory's path in dataDir, for commands on this machine. Call this only
        after the server has locked its data."""
        self.write_holder()
        if self.path != (left := self._config.data_dir / SOCKETS_NAME):
            _remove(left)  # of a server that was killed
        try:
            write_record(self._config.data_dir, self.path)
            self._is_recorded = True
        except OSError as error:  # a full disk; most commands find the directory without the file
            self._log.warning("runtime_dir.not_recorded", reason=str(error))

    def remove(self) -> None:
        """Remove the socket directory and its record in dataDir, after all children have ended."""
        if self._is_recorded:
            with contextlib.suppress(OSError):
                (self._config.data_dir / SOCKETS_RECORD).unlink()
        _remove(self.path)


def _remove(folder: Path) -> None:
    """Remove a directory of sockets, unless a server uses it."""
    with contextlib.suppress(OSError):
        places.remove_dead(folder)
        if not holder.is_in_use(folder):
            for name in (holder.STATEMENT, holder.WHEREABOUTS, holder.SETTINGS):
                (folder / name).unlink(missing_ok=True)
            folder.rmdir()


TEMPORARY_PREFIX = "temporary-"
_TEMPORARY_VARIABLES = ("TMPDIR", "TEMP", "TMP")
_USUAL_TEMPORARY = ("/tmp", "/var/tmp", "/usr/tmp")


@contextlib.contextmanager
def temporary_folder(data_dir: Path) -> Iterator[None]:
    """Provide a directory for temporary files in dataDir if the usual ones are read-only or full.
    Enter this context, which sets TMPDIR and SQLITE_TMPDIR, before the first use of `tempfile`. The
    directory is locked while in use, so that the next start can remove a killed server's files."""
    _remove_stale_temporary_folders(data_dir)
    if _has_temporary_folder():
        yield
        return
    try:
        folder = tempfile.mkdtemp(prefix=TEMPORARY_PREFIX, dir=data_dir)
    except OSError:  # a server whose disk is full starts without
        yield
        return
    lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with contextlib.suppress(OSError):
            fcntl.flock(lock, fcntl.LOCK_SH)
        tempfile.tempdir = folder
        os.environ |= {"TMPDIR": folder, "SQLITE_TMPDIR": folder}
        yield
    finally:
        os.close(lock)
        shutil.rmtree(folder, ignore_errors=True)


def _has_temporary_folder() -> bool:
    """Return whether `tempfile` finds a usable directory other than the working directory."""
    try:
        folder = tempfile.gettempdir()
    except FileNotFoundError:
        return False
    named = filter(None, map(os.environ.get, _TEMPORARY_VARIABLES))
    return folder in (*_USUAL_TEMPORARY, *map(os.path.abspath, named))


def _remove_stale_temporary_folders(data_dir: Path) -> None:
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
    for folder in data_dir.glob(f"{TEMPORARY_PREFIX}*"):
        with contextlib.suppress(OSError), open_descriptor(folder, flags) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            shutil.rmtree(folder, ignore_errors=True)
