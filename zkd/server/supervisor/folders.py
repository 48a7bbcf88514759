"""The directories that the supervisor maintains: for the bus's sockets, and for temporary files.

Directories vanish while a server runs: a user logs out, a job cleans up. The supervisor makes the
directory again, in another place if it has to, and says where it is together with the launches of
the processes; each process then listens there again (`Child.stay_reachable`). Connections between
the processes need no directory and are not interrupted.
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
from typing import TYPE_CHECKING, Final

from zkd.base.bus import places
from zkd.base.bus.places import SOCKETS_NAME, SOCKETS_RECORD
from zkd.base.errors import OperatorError
from zkd.config import holder
from zkd.config.runtime import default_runtime_dir, make_runtime_dir, other_places
from zkd.config.runtime import record as write_record

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.logs import Log

CHECK_EVERY_S: Final = 1.0


class SocketFolder:
    """The directory of the bus's sockets. `path` is its present place."""

    def __init__(self, config: Config, log: Log) -> None:
        self._config = config
        self._log = log
        self.path = config.runtime_dir
        self._next_check = 0.0
        self._is_recorded = False
        self._refusal = ""
        """The last fault that was logged."""

    def make(self) -> None:
        """Make the directory for a server that starts. Raises OperatorError."""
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
        self._write_holder()

    def _write_holder(self) -> None:
        """Write into the directory which server uses it. dataDir may be missing, or be replaced at
        any time."""
        with contextlib.suppress(OSError):
            holder.state(self.path, self._config.data_dir)
            holder.state_whereabouts(self.path, self._config)

    def _others(self) -> Iterator[Path]:
        data_dir = self._config.data_dir
        yield from other_places(data_dir, os.environ, os.getuid())

    def listen(self, name: str, launch: int) -> socket.socket:
        """The listener of a process's direct inbox. Raises OSError if no directory will do."""
        self.keep()
        try:
            return places.listen(self.path, name, launch)
        except OSError as error:  # a full or broken disk, or the directory is gone just now
            if not self._move(str(error)):
                raise
            return places.listen(self.path, name, launch)

    def has_sockets_of(self, launches: Mapping[str, int]) -> bool:
        """Return whether the sockets of these launches exist, so that a new process can connect to
        them."""
        self.keep()
        paths = (places.direct_place(self.path, name, launch) for name, launch in launches.items())
        return all(map(os.path.exists, paths))

    def check(self, now: float) -> bool:
        """Call `keep` at most once a second, and return its result."""
        if now < self._next_check:
            return False
        self._next_check = now + CHECK_EVERY_S
        has_moved = self.keep()
        self._write_holder()
        return has_moved

    def keep(self) -> bool:
        """Create the directory again if it is gone. Return True if the children need its new
        path."""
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
        """Make the directory in the first place that will do; False if there is none."""
        before = self.path
        data_dir = self._config.data_dir
        wanted = (self._config.runtime_dir, default_runtime_dir(data_dir, os.environ))
        candidates = [
            folder
            for folder in dict.fromkeys((*wanted, *self._others()))
            if data_dir.is_dir() or not folder.is_relative_to(data_dir)  # that is not made again
        ]
        try:
            self.path = make_runtime_dir(candidates, data_dir)
        except OperatorError as refusal:
            if refusal.what != self._refusal:
                self._refusal = refusal.what
                self._log.error("runtime_dir.lost", folder=str(before), reason=refusal.what)
            return False
        self._refusal = ""
        self._write_holder()
        self._log.warning(
            "runtime_dir.made_again", folder=str(self.path), before=str(before), reason=reason
        )
        if self._is_recorded:
            self.record()
        return True

    def record(self) -> None:
        """Record the directory's path in dataDir, for commands on this machine. Call this only
        after the server has locked its data."""
        self._write_holder()
        if self.path != (left := self._config.data_dir / SOCKETS_NAME):
            _remove(left)  # of a server that was killed
        try:
            write_record(self._config.data_dir, self.path)
            self._is_recorded = True
        except OSError as error:  # a full disk; most commands find the directory without the file
            self._log.warning("runtime_dir.not_recorded", reason=str(error))

    def remove(self) -> None:
        """Remove what this server has left there, after the end of its processes."""
        if self._is_recorded:
            with contextlib.suppress(OSError):
                (self._config.data_dir / SOCKETS_RECORD).unlink()
        _remove(self.path)


def _remove(folder: Path) -> None:
    """Remove a directory of sockets, unless a server uses it."""
    with contextlib.suppress(OSError):
        places.remove_dead(folder)
        if not holder.is_in_use(folder):
            for name in (holder.STATEMENT, holder.WHEREABOUTS):
                (folder / name).unlink(missing_ok=True)
            folder.rmdir()


TEMPORARY_PREFIX = "temporary-"
_TEMPORARY_VARIABLES = ("TMPDIR", "TEMP", "TMP")
_USUAL_TEMPORARY = ("/tmp", "/var/tmp", "/usr/tmp")


@contextlib.contextmanager
def temporary_folder(data_dir: Path) -> Iterator[None]:
    """Give this process and its children a directory for temporary files in dataDir, if the usual
    ones cannot be written. Enter this context before the first use of `tempfile`.

    A container's root file system is often read-only, and /tmp may be full. Plugins and libraries
    find the directory by `tempfile`, TMPDIR and SQLITE_TMPDIR. It is locked while a process of the
    server runs, so that the next start can remove what a killed server left."""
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
    """Whether `tempfile` has a directory other than the current one, which is its last resort."""
    try:
        folder = tempfile.gettempdir()
    except FileNotFoundError:
        return False
    named = filter(None, map(os.environ.get, _TEMPORARY_VARIABLES))
    return folder in (*_USUAL_TEMPORARY, *map(os.path.abspath, named))


def _remove_stale_temporary_folders(data_dir: Path) -> None:
    for folder in data_dir.glob(f"{TEMPORARY_PREFIX}*"):
        with contextlib.suppress(OSError):
            lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(folder, ignore_errors=True)
            finally:
                os.close(lock)
