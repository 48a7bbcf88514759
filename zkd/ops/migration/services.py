"""Stops and starts a server: by its systemd unit, or as a background process like zkServer.sh's."""

from __future__ import annotations

import os
import re
import resource
import shlex
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import psutil

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.service_user import ServiceUser
from zkd.ops.local import daemon

POLL_S: Final = 0.25
_LOG_BYTES: Final = 1 << 16
_LAUNCH: Final = 'printf %s $$ >"$0"; exec >>"$1" 2>&1; shift; exec "$@"'
"""A script that writes the PID file as the server's user, and becomes the server."""


@dataclass(slots=True)
class ManagedServer:
    """How a server is run. systemd runs it if `unit` is set, and otherwise `command` does. With
    neither, the operator starts it.

    `enable_by` is the argument of `systemctl enable`, or empty for a unit that does not start at
    boot.
    """

    uid: int
    gid: int
    groups: list[int] = field(default_factory=list)
    unit: str = ""
    enable_by: str = ""
    command: list[str] = field(default_factory=list)
    environ: dict[str, str] = field(default_factory=dict, repr=False)
    directory: str = "/"
    output: str = os.devnull
    pid_file: str = os.devnull
    umask: int = 0o077
    open_files: int = 0

    @property
    def user(self) -> ServiceUser:
        return ServiceUser(self.uid, self.gid, tuple(self.groups))

    @property
    def log(self) -> str:
        """Where the operator finds the server's output."""
        return f"journalctl -u {self.unit}" if self.unit else self.output

    def as_user(self) -> AbstractContextManager[None]:
        """Act as the server's user. That user chooses the paths in its configuration, so root must
        not open them with its own rights."""
        return self.user.assumed() if os.geteuid() == 0 != self.uid else nullcontext()

    def credentials(self) -> dict[str, Any]:
        """Return the arguments with which `subprocess` runs a program as the server's user."""
        as_user = {"user": self.uid, "group": self.gid, "extra_groups": self.groups}
        return as_user if os.geteuid() == 0 != self.uid else {}

    def is_running(self) -> bool:
        """Whether the server runs or is starting. A unit that awaits its restart does not run."""
        if self.unit:
            state = unit_properties(self.unit)
            return bool(state["Job"]) or state["SubState"] not in ("dead", "failed", "auto-restart")
        return bool(self._pids())

    def start(self) -> None:
        """Start the server unless it runs, without waiting until it serves."""
        if self.enable_by:
            systemctl("enable", self.enable_by)
        if self.unit:
            # An init script's unit stays active after its server has exited.
            if unit_properties(self.unit)["SubState"] in ("exited", "failed"):
                stop_unit(self.unit)
            systemctl("start", "--no-block", self.unit)
        elif self.command and not self._pids():
            hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
            with suppress(ValueError):  # only a privileged process may raise the hard limit
                resource.setrlimit(resource.RLIMIT_NOFILE, (max(hard, self.open_files),) * 2)
            subprocess.run(
                ["/bin/sh", "-c", '"$@" &', "sh", "/bin/sh", "-c", _LAUNCH, self.pid_file,
                 self.output, *self.command],
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                cwd=self.directory if on_disk.is_dir(Path(self.directory)) else "/",
                env=self.environ, umask=self.umask, start_new_session=True, check=False,
                **self.credentials(),
            )  # fmt: skip

    def stop(self) -> None:
        """Stop the server, and keep systemd from starting it at boot. Raises OperatorError."""
        if self.enable_by and unit_properties(self.unit)["LoadState"] == "loaded":
            systemctl("disable", "--no-reload", self.unit)
        if self.unit:
            stop_unit(self.unit)
        for number in (signal.SIGTERM, signal.SIGKILL):
            for pid in self._pids():
                with suppress(ProcessLookupError):
                    os.kill(pid, number)
            wait_until(lambda: not self._pids(), daemon.STOP_WITHIN_S)
        if pids := self._pids():
            mend = "check the disk, on which the process may be waiting"
            raise OperatorError(f"process {pids[0]} does not exit", "", mend, code="server_running")
        if self.pid_file != os.devnull:
            with self.as_user(), suppress(OSError):  # an init script's file may belong to root
                Path(self.pid_file).unlink()

    def _pids(self) -> list[int]:
        """Return the processes that run `command`. A script passes its last arguments on, and zkd
        then changes its title, after which only the PID file identifies it."""
        if not self.command:
            return []
        found = {daemon.server_in(Path(self.pid_file)) or 0}
        for process, words in command_lines():
            with suppress(psutil.Error, OSError):  # the process has exited
                is_same = words[1 - len(self.command) :] == self.command[1:]
                if is_same and Path(process.cwd()) == Path(self.directory):
                    found.add(process.pid)
        return [pid for pid in found if _owner_of(pid) == self.uid]

    def recent_output(self, since: float) -> str:
        """Return the end of the server's output. The journal is read from the Unix time `since`."""
        if self.unit:
            command = ["journalctl", "-u", self.unit, "-qocat", "-n300", f"--since=@{since:.0f}"]
            done = subprocess.run(command, capture_output=True, check=False)
            return done.stdout[-_LOG_BYTES:].decode(errors="replace")
        with suppress(OSError), self.as_user(), Path(self.output).open("rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - _LOG_BYTES))
            return file.read(_LOG_BYTES).decode(errors="replace")
        return ""


def _owner_of(pid: int) -> int | None:
    with suppress(psutil.Error, OSError):
        return psutil.Process(pid).uids().effective
    return None


def command_lines() -> Iterator[tuple[psutil.Process, list[str]]]:
    """Yield each process that this user may inspect, with its command line. Processes in containers
    are omitted, because their paths mean other files. A rollback repeats a command line exactly,
    and psutil would replace its carriage returns."""
    for process in psutil.process_iter():
        with suppress(OSError):
            if Path(f"/proc/{process.pid}/root").samefile("/"):
                words = os.fsdecode(Path(f"/proc/{process.pid}/cmdline").read_bytes()).split("\0")
                yield process, words[:-1]


def systemctl(*words: str) -> str:
    """Run systemctl, and return its output. Raises OperatorError."""
    command = ["systemctl", *words]
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        what = f"this command failed: {' '.join(done.stderr.split())}"
        raise OperatorError(what, " ".join(command), code="command_failed")
    return done.stdout


def stop_unit(unit: str) -> None:
    """Stop a unit, but not the units that require it. Raises OperatorError."""
    if unit_properties(unit)["ActiveState"] != "inactive":
        systemctl("stop", "--job-mode=ignore-requirements", "--", unit)
        if unit_properties(unit)["ActiveState"] == "failed":  # a JVM exits with 143
            systemctl("reset-failed", "--", unit)


def service_of(pid: int) -> str:
    """Return the systemd service that contains a process, or "". Raises OSError."""
    groups = Path(f"/proc/{pid}/cgroup").read_text()
    found = re.search(r"^(?:0:|\d+:name=systemd):(?:/[^/]+\.slice)*/([^/]+\.service)", groups, re.M)
    return found[1] if found and on_disk.is_dir(Path("/run/systemd/system")) else ""


def has_settled(unit: str, stopped: int) -> bool:
    """Whether systemd has either restarted or ended a unit whose main process was `stopped`. Raises
    OperatorError."""
    state = unit_properties(unit)
    is_at_rest = state["ActiveState"] in ("active", "inactive", "failed") and not state["Job"]
    return is_at_rest and state["MainPID"] != str(stopped)


def unit_properties(unit: str) -> dict[str, str]:
    """Return all properties of a systemd unit. Raises OperatorError."""
    lines = (line.partition("=") for line in systemctl("show", "--all", "--", unit).splitlines())
    return {name: text for name, _, text in lines}


def unit_words(text: str) -> list[str]:
    """Split a property that is a list. systemctl quotes a name that has a backslash."""
    return shlex.split(text) if '"' in text else text.split()


def wait_until(condition: Callable[[], object], within_s: float) -> bool:
    """Poll a condition, and return whether it became true in time."""
    end = time.monotonic() + within_s
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(POLL_S)
    return True
