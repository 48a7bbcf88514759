"""Running a command of /bin/sh, and ending it with the processes that it has started.

`run` is for commands that an operator watches: sudo and ssh may ask for a password on the terminal,
and a server that the command starts in the background can write to its output after zkd has ended.
`detached` is for unattended commands: signals for zkd do not reach them, and they end with zkd.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final

POLL_S: Final = 0.05
GRACE_S: Final = 2
"""The time between SIGTERM and SIGKILL, in which a command can release its locks."""
FINISH_S: Final = 5
"""The time in which a command may finish by itself when zkd is stopped. A short command of restic
spends much of its second in a step in which any signal leaves its lock behind."""
_NEEDS_SIGINT: Final = "restic"
"""Old releases of this program, such as Debian 12's, release their lock at SIGINT, and not at
SIGTERM. Later releases treat both alike."""
_OUTPUT_BYTES: Final = 8192
_FROM_ENVIRONMENT: Final = 'eval "unset ZKD_COMMAND; $ZKD_COMMAND"'
"""Every user of the machine can read the arguments of a shell, but not its environment."""
_GUARD: Final = (
    "read group && ! read finished && kill -s TERM -- -$group && "
    f"sleep {GRACE_S} && kill -s KILL -- -$group"
)
"""A script that reads a process group, and ends the group if its input closes without a second
line. The kernel closes the input when this process ends, also by SIGKILL."""


def run(command: str, within_s: float | None = None) -> tuple[int | None, str]:
    """Run a command, and return its exit status (None if it timed out) and the end of its output.
    Processes that it leaves in the background are not awaited."""
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            command, shell=True, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
        try:
            status = process.wait(within_s)
        except subprocess.TimeoutExpired:
            status = None
        finally:
            if process.poll() is None:
                _end_family(process)
        size = os.fstat(output.fileno()).st_size
        end = os.pread(output.fileno(), _OUTPUT_BYTES, max(0, size - _OUTPUT_BYTES))
    return status, end.decode("utf-8", "replace")


def _end_family(process: subprocess.Popen[bytes]) -> None:
    """Send SIGTERM to the shell and its descendants, and SIGKILL to the shell if it stays."""
    import psutil

    from zkd.base.system.family import children

    family = children(process.pid, recursive=True)
    with suppress(PermissionError):  # the shell has become sudo
        process.terminate()
    for member in family:
        with suppress(psutil.Error):
            member.terminate()
    try:
        process.wait(GRACE_S)
    except subprocess.TimeoutExpired:
        with suppress(PermissionError):  # the shell has become sudo
            process.kill()
            process.wait()


@contextmanager
def detached(command: str, source: BinaryIO | None = None) -> Iterator[subprocess.Popen[bytes]]:
    """Start a command in a session of its own, with pipes for its output and `source` as its input.
    It is ended if it outlasts the block or this process. If the block is left because this process
    is being stopped, the command first gets FINISH_S. Raises OSError and ValueError."""
    with (
        _start(_GUARD, subprocess.PIPE, subprocess.DEVNULL) as guard,
        _start(command, source or subprocess.DEVNULL, subprocess.PIPE) as process,
    ):
        try:
            _send_line(guard, str(process.pid))
            yield process
        except BaseException as error:
            if not isinstance(error, Exception | GeneratorExit):
                deadline = time.monotonic() + FINISH_S
                while process.poll() is None and time.monotonic() < deadline:
                    _discard_output(process)
            raise
        finally:
            if process.returncode is None:
                _end_group(process)
            _send_line(guard, "finished")


def _start(command: str, stdin: BinaryIO | int, output: int) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        _FROM_ENVIRONMENT,
        env=os.environ | {"ZKD_COMMAND": command},
        shell=True,
        bufsize=0,
        stdin=stdin,
        stdout=output,
        stderr=output,
        start_new_session=True,
    )


def _send_line(guard: subprocess.Popen[bytes], line: str) -> None:
    assert guard.stdin is not None
    with suppress(BrokenPipeError):  # systemd signals all processes of a unit
        guard.stdin.write(f"{line}\n".encode())


def _end_group(process: subprocess.Popen[bytes]) -> None:
    """Ask the processes of a command to end, and send SIGKILL to those that outlast GRACE_S."""
    with suppress(ProcessLookupError, PermissionError):
        _ask_to_end(process.pid)
        deadline = time.monotonic() + GRACE_S
        while time.monotonic() < deadline:
            _discard_output(process)
            process.poll()
            os.killpg(process.pid, 0)
        os.killpg(process.pid, signal.SIGKILL)


def _ask_to_end(group: int) -> None:
    """Send SIGTERM to the processes of a group, but SIGINT to those of _NEEDS_SIGINT."""
    import psutil

    names = {}
    for pid in psutil.pids():
        with suppress(OSError, psutil.Error):
            if os.getpgid(pid) == group:
                names[pid] = psutil.Process(pid).name()
    if _NEEDS_SIGINT not in names.values():
        os.killpg(group, signal.SIGTERM)  # this also reaches a process that has just started
        return
    # Shells come first, or they would go on with their next command.
    for pid in sorted(names, key=lambda pid: names[pid] == _NEEDS_SIGINT):
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGINT if names[pid] == _NEEDS_SIGINT else signal.SIGTERM)


def _discard_output(process: subprocess.Popen[bytes]) -> None:
    """Empty a command's pipes, or else wait for POLL_S. A full pipe would keep it from ending."""
    pipes = [pipe for pipe in (process.stdout, process.stderr) if pipe is not None]
    pieces = [pipe.read(_OUTPUT_BYTES) for pipe in select.select(pipes, [], [], 0)[0]]
    if not any(pieces):
        time.sleep(POLL_S)
