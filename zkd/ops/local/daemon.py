"""Runs a server in the background without a service manager, and keeps its PID file."""

from __future__ import annotations

import os
import select
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.files import replace_bytes
from zkd.base.system.ownership import adopt, make_folder

START_WITHIN_S: Final = 30.0
"""A server that is still starting after this time, for example with a long log, counts as started.
"""
STOP_WITHIN_S: Final = 30.0
_LOOK_AGAIN_S: Final = 0.02
_SERVERS: Final = ("zkd: supervisor", "org.apache.zookeeper.server.")
"""Parts of a server's command line. During a migration, the PID file may be Apache ZooKeeper's."""


def server_in(pid_file: Path) -> int | None:
    """Return the PID in the file if a server has that PID. Raises OSError."""
    try:
        text = pid_file.read_bytes().strip()
    except FileNotFoundError:
        return None
    return int(text) if text.isdigit() and len(text) < 10 and _is_server(int(text)) else None


def _is_server(pid: int) -> bool:
    """Whether the process `pid` is a server. After a crash or a reboot, the PID in a file may
    belong to any process."""
    import psutil

    with suppress(psutil.Error, OSError):
        command = " ".join(psutil.Process(pid).cmdline())
        is_process = psutil.pid_exists(pid)  # false for the ID of a thread
        return is_process and any(part in command for part in _SERVERS)
    try:
        os.kill(pid, 0)
    except PermissionError:  # /proc hides the processes of other users
        return True
    except ProcessLookupError:
        pass
    return False


def write_pid(pid_file: Path, pid: int) -> None:
    """Write a PID file, without a newline like Apache ZooKeeper's. Raises OSError."""
    make_folder(pid_file.parent)
    if pid_file.is_char_device():  # /dev/null
        return
    try:
        replace_bytes(pid_file, b"%d" % pid, sync="nothing")
    except PermissionError:
        if not on_disk.exists(pid_file):
            raise
        _overwrite(pid_file, b"%d" % pid)


def _overwrite(pid_file: Path, content: bytes) -> None:
    """Write a file that was created for this user in another user's directory."""
    with open(os.open(pid_file, os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW), "wb") as file:
        file.write(content)


def stop(pid: int) -> bool:
    """Send SIGTERM to a server, and return whether it has exited in time. Raises OSError."""
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGTERM)
    end = time.monotonic() + STOP_WITHIN_S
    while _is_server(pid):
        if time.monotonic() > end:
            return False
        time.sleep(_LOOK_AGAIN_S)
    return True


def stop_by_file(pid_file: Path) -> None:
    """Stop the server in a PID file, and remove the file. Raises OperatorError and OSError."""
    if (pid := server_in(pid_file)) and not stop(pid):
        what = f"process {pid} is still running {STOP_WITHIN_S:g} s after SIGTERM"
        raise OperatorError(what, str(pid_file), f"kill -KILL {pid}")
    try:
        if not pid_file.is_char_device():
            pid_file.unlink()
    except PermissionError:
        _overwrite(pid_file, b"")


def open_output(path: Path) -> int:
    """Open the file to which a server appends its output. Raises OSError."""
    make_folder(path.parent)
    is_new = not os.path.lexists(path)
    flags = os.O_RDWR | os.O_APPEND | os.O_CREAT
    folder = path.parent.stat()
    if os.geteuid() == 0 and (folder.st_uid != 0 or folder.st_mode & 0o022):
        flags |= os.O_NOFOLLOW  # another user could make root write anywhere
    descriptor = os.open(path, flags, 0o640)
    if is_new:
        adopt(path)
    return descriptor


class Fork:
    """A new process in its own session, whose output goes to a file. As with `os.fork`, both
    processes continue, and `pid` is 0 in the new one."""

    def __init__(self, output: int, pid_file: Path) -> None:
        self._pid_file = pid_file
        self._listening, self._reporting = os.pipe()
        sys.stdout.flush()
        self.pid = os.fork()
        if self.pid:
            os.close(self._reporting)
            return
        os.setsid()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(output, 1)
        os.dup2(output, 2)
        # The caller may wait for the end of any inherited pipe, or hold a lock by flock(1).
        # psutil lists no pipes.
        last = max(int(entry.name) for entry in Path("/proc/self/fd").iterdir())
        os.closerange(3, self._reporting)
        os.closerange(self._reporting + 1, last + 1)

    def report_ready(self) -> None:
        """In the new process: write the PID file, even if the parent was interrupted, and end the
        parent's wait. A start that fails therefore never replaces another server's PID."""
        with suppress(OSError):  # the parent tries again, and reports the error
            write_pid(self._pid_file, os.getpid())
        with suppress(OSError):
            os.write(self._reporting, b"\n")

    def has_started(self) -> bool:
        """In the parent: wait for `report_ready`. Returns False if the process exits first."""
        if select.select([self._listening], [], [], START_WITHIN_S)[0]:
            return bool(os.read(self._listening, 1))
        return not os.waitpid(self.pid, os.WNOHANG)[0]
