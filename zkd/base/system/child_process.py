"""A child process that an event loop can wait for.

uvloop's own subprocesses call setuid, which the system call filter of zkd's service refuses.
"""

from __future__ import annotations

import asyncio
import subprocess
import threading
from collections.abc import Sequence
from contextlib import suppress


class ChildProcess:
    """A program without standard input, which inherits the descriptors `pass_fds`. A thread reaps
    it. The constructor needs a running loop, and raises OSError."""

    def __init__(self, command: Sequence[str], pass_fds: Sequence[int]) -> None:
        self._loop = asyncio.get_running_loop()
        self._exited = asyncio.Event()
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=pass_fds)
        threading.Thread(target=self._reap, name="child process", daemon=True).start()

    @property
    def returncode(self) -> int | None:
        """The exit status, as `subprocess` reports it, or None while the process runs."""
        return self._process.returncode

    def kill(self) -> None:
        """Send SIGKILL, unless the process has exited."""
        self._process.kill()

    async def wait(self) -> int:
        """Wait for the exit, and return the status."""
        await self._exited.wait()
        return self._process.wait()

    def _reap(self) -> None:
        self._process.wait()
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._exited.set)
