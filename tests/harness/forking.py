"""Servers that are forked from a process which has already imported zkd.

More than half of the CPU time of a server's start goes into imports, and `make test` starts about
a thousand servers. A forked server runs the same `zkd serve` with the same processes. A server gets
a new interpreter if the test has changed the environment, which imports may read, or has entered a
network namespace. The same holds if tests/conftest.py has not allowed forking for the test.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from zkd.testing.throwaway import Server

if TYPE_CHECKING:
    import pytest

TEMPLATE = "tests.harness.template"
_READ_LATE = ("PYTEST_CURRENT_TEST", "NOTIFY_SOCKET")
"""Variables that no import reads."""
_forks = multiprocessing.get_context("forkserver")
_forks.set_forkserver_preload([TEMPLATE])
_lock = threading.Lock()
"""multiprocessing reads the exit status of a process from a pipe, which only one thread may do."""
_usual: tuple[dict[str, str], Path] | None = None
_allowed = False


def allow(allowed: bool) -> None:
    """Say whether servers may be forked from now on. The first call notes the usual environment."""
    global _usual, _allowed
    _allowed = allowed
    if _usual is None:
        _usual = _inherited(os.environ)


def is_possible(environment: Mapping[str, str]) -> bool:
    """Whether a server with this environment may be forked now."""
    return _allowed and _inherited(environment) == _usual


def _inherited(environment: Mapping[str, str]) -> tuple[dict[str, str], Path]:
    """What a forked server cannot change: the variables of its imports, and its network."""
    early = {name: value for name, value in environment.items() if name not in _READ_LATE}
    return early, Path("/proc/thread-self/ns/net").readlink()


def fork_throwaway_servers(patch: pytest.MonkeyPatch) -> None:
    """Have the servers of `zkd.testing` forked whenever that is possible."""
    spawn = Server._spawn

    def fork(server: Server, environment: Mapping[str, str]) -> object:
        if not is_possible(environment):
            return spawn(server, environment)
        _, folder, *arguments = server._arguments()
        return Forked(arguments, server.log, environment, folder=folder)

    patch.setattr(Server, "_spawn", fork)


def _serve(*arguments: object) -> None:
    from tests.harness.template import serve  # not in the process of the tests

    serve(*arguments)


class Forked:
    """The supervisor of `zkd serve ARGUMENTS`, with the methods of `subprocess.Popen`."""

    def __init__(
        self,
        arguments: list[str],
        log: Path,
        environment: Mapping[str, str],
        *,
        cwd: Path = Path(),
        folder: str = "",
    ) -> None:
        """`folder` is removed if the tests end without stopping the server."""
        umask = re.search(r"Umask:\s+(\d+)", Path("/proc/self/status").read_text())[1]
        log.touch()
        given = (folder, arguments, str(log), str(cwd.absolute()), dict(environment), int(umask, 8))
        self._process = _forks.Process(target=_serve, args=given, daemon=True)
        with _lock:
            self._process.start()
        self.pid: int = self._process.pid

    def poll(self) -> int | None:
        with _lock:
            return self._process.exitcode

    returncode = property(poll)

    def wait(self, timeout: float | None = None) -> int:
        began = time.monotonic()
        while (status := self.poll()) is None:
            if timeout is not None and time.monotonic() > began + timeout:
                raise subprocess.TimeoutExpired("zkd serve", timeout)
            time.sleep(0.01)  # between two looks, not instead of one
        return status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)
