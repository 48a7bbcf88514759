"""The directory of the sockets between the processes, which the supervisor maintains.

Directories vanish while a server runs: a user logs out, a job cleans up. The supervisor makes the
directory again, in another place if it has to, and says where it is together with the launches of
the processes; each process then listens there again (`Child.stay_reachable`). Connections between
the processes need no directory and are not interrupted.
"""

from __future__ import annotations

import contextlib
import os
import socket
import stat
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

LOOK_EVERY_S: Final = 1.0


class SocketFolder:
    """`path`: where the directory is at present."""

    def __init__(self, config: Config, log: Log) -> None:
        self._config = config
        self._log = log
        self.path = config.runtime_dir
        self._next_look = 0.0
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
        self._state()

    def _state(self) -> None:
        """Say whose sockets these are. dataDir may be missing, or be replaced at any time."""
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

    def is_whole(self, launches: Mapping[str, int]) -> bool:
        """Whether a new process can connect to all others; `launches`: theirs by name."""
        self.keep()
        paths = (places.direct_place(self.path, name, launch) for name, launch in launches.items())
        return all(map(os.path.exists, paths))

    def look(self, now: float) -> bool:
        """`keep`, at most once a second."""
        if now < self._next_look:
            return False
        self._next_look = now + LOOK_EVERY_S
        has_moved = self.keep()
        self._state()
        return has_moved

    def keep(self) -> bool:
        """Make the directory again if it is gone; whether the processes need its new path."""
        try:
            found = self.path.lstat()
            if stat.S_ISDIR(found.st_mode):
                if stat.S_IMODE(found.st_mode) != 0o700:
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
        self._state()
        self._log.warning(
            "runtime_dir.made_again", folder=str(self.path), before=str(before), reason=reason
        )
        if self._is_recorded:
            self.record()
        return True

    def record(self) -> None:
        """Let commands on this machine find the directory: this server has the data for itself."""
        self._state()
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
