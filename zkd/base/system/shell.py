"""Running a command of /bin/sh, and ending it with the processes that it has started.

`run` is for commands that an operator watches: sudo and ssh may ask for a password on the terminal,
and a server that the command starts in the background can write to its output after zkd has ended.
`detached` is for unattended commands: signals for zkd do not reach them, and they end with zkd.
"""

from __future__ import annotations

import os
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
    It is ended if it outlasts the block or this process. Raises OSError and ValueError."""
    with (
        _start(_GUARD, subprocess.PIPE, subprocess.DEVNULL) as guard,
        _start(command, source or subprocess.DEVNULL, subprocess.PIPE) as process,
    ):
        try:
            _send_line(guard, str(process.pid))
            yield process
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
    """Send SIGTERM to the processes of a command, and SIGKILL to those that outlast GRACE_S."""
    deadline = time.monotonic() + GRACE_S
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGTERM)
        while time.monotonic() < deadline:
            time.sleep(POLL_S)
            process.poll()
            os.killpg(process.pid, 0)
        os.killpg(process.pid, signal.SIGKILL)
