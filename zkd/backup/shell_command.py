"""One run of an operator's shell command.

The command has a session of its own, so signals for zkd do not reach it. It is ended if it makes no
progress for too long, and if this process ends for any reason.
"""

from __future__ import annotations

import contextlib
import io
import os
import select
import shlex
import signal
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, BinaryIO, Final

from zkd.base.errors import OperatorError
from zkd.config.kinds import show_ms
from zkd.config.redaction import Redactor

NAME: Final = "{name}"
"""Stands for the name of a file in a command."""
_POLL_S: Final = 0.05
_ERROR_BYTES: Final = 600
"""How much of the end of a command's standard error a message shows."""
_KEPT_BYTES: Final = 16 * _ERROR_BYTES
"""More is kept than is shown, so that a secret at the cut is still recognised."""
_FROM_ENVIRONMENT: Final = 'eval "unset ZKD_COMMAND; $ZKD_COMMAND"'
"""Every user of the machine can read the arguments of a shell, but not its environment."""
GRACE_S: Final = 2
"""The time between SIGTERM and SIGKILL, in which a command can release its locks."""
_GUARD: Final = (
    "read group && ! read finished && kill -s TERM -- -$group && "
    f"sleep {GRACE_S} && kill -s KILL -- -$group"
)
"""A script that reads a process group, and ends the group if its input closes without a second
line. The kernel closes the input when this process ends, also by SIGKILL."""


@dataclass(frozen=True, slots=True)
class ShellCommand:
    """A command for /bin/sh. Messages name its `key`, because its `text` may contain a password."""

    key: str
    text: str
    timeout_ms: int
    timeout_hint: str = "see whether the destination answers; if it is slow, raise backup.timeout"

    @contextlib.contextmanager
    def output(self, name: str = "", source: BinaryIO | None = None) -> Iterator[BinaryIO]:
        """Start the command for the file `name`, and yield its standard output.

        `source`: an open file for its standard input. Reading raises OperatorError if the command
        hangs, and at the end if it has failed. A command that is not read to its end is ended.
        """
        text = self.text.replace(NAME, shlex.quote(name)) if name else self.text
        with (
            self._start(_GUARD, subprocess.PIPE, subprocess.DEVNULL) as guard,
            self._start(text, source or subprocess.DEVNULL, subprocess.PIPE) as process,
        ):
            try:
                _send_line(guard, str(process.pid))
                yield io.BufferedReader(_Output(self, name, process, source))
            finally:
                if process.returncode is None:
                    _end_group(process)
                _send_line(guard, "finished")

    def _start(self, text: str, stdin: BinaryIO | int, output: int) -> subprocess.Popen[bytes]:
        try:
            return subprocess.Popen(
                _FROM_ENVIRONMENT,
                env=os.environ | {"ZKD_COMMAND": text},
                shell=True,
                bufsize=0,
                stdin=stdin,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        except (OSError, ValueError) as error:
            raise OperatorError(f"the command cannot be started: {error}", self.key) from None

    def run(self, name: str, source: BinaryIO | None = None) -> None:
        """Run the command to its end and discard its output. Raises OperatorError."""
        with self.output(name, source) as printed:
            while printed.read(io.DEFAULT_BUFFER_SIZE):
                continue


def _send_line(guard: subprocess.Popen[bytes], line: str) -> None:
    assert guard.stdin is not None
    with contextlib.suppress(BrokenPipeError):  # systemd signals all processes of a unit
        guard.stdin.write(f"{line}\n".encode())


def _end_group(process: subprocess.Popen[bytes]) -> None:
    """Send SIGTERM to the processes of a command, and SIGKILL to those that outlast GRACE_S."""
    deadline = time.monotonic() + GRACE_S
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGTERM)
        while time.monotonic() < deadline:
            time.sleep(_POLL_S)
            process.poll()
            os.killpg(process.pid, 0)
        os.killpg(process.pid, signal.SIGKILL)


class _Output(io.RawIOBase):
    """The standard output of a running command. It ends when the command has ended well."""

    def __init__(
        self,
        command: ShellCommand,
        name: str,
        process: subprocess.Popen[bytes],
        source: BinaryIO | None,
    ) -> None:
        assert process.stdout is not None
        assert process.stderr is not None
        self._command, self._name, self._process, self._source = command, name, process, source
        self._stdout = process.stdout.fileno()
        self._open = [self._stdout, process.stderr.fileno()]
        self._errors = b""

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        """Wait for output. The pipes are not read to their end, because a process that the command
        leaves behind, such as the master connection of ssh, may keep them open."""
        offset, since = self._offset(), time.monotonic()
        while True:
            ended = self._process.poll() is not None
            ready = self._ready(0 if ended else _POLL_S)
            for descriptor in ready:
                data = os.read(descriptor, len(buffer))
                if not data:
                    self._open.remove(descriptor)
                elif descriptor == self._stdout:
                    buffer[: len(data)] = data
                    return len(data)
                else:
                    self._errors = (self._errors + data)[-_KEPT_BYTES:]
            if ended and not ready:
                self._check_status()
                return 0
            if (now_at := self._offset()) != offset:
                offset, since = now_at, time.monotonic()
            elif time.monotonic() - since > self._command.timeout_ms / 1000:
                raise self._error(
                    f"made no progress for {show_ms(self._command.timeout_ms)} and was ended",
                    self._command.timeout_hint,
                )

    def _ready(self, within_s: float) -> list[int]:
        if self._open:
            return select.select(self._open, [], [], within_s)[0]
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(within_s)
        return []

    def _offset(self) -> int:
        """How far the command has read its standard input: both processes share the offset."""
        return 0 if self._source is None else os.lseek(self._source.fileno(), 0, os.SEEK_CUR)

    def _check_status(self) -> None:
        status = self._process.returncode
        if status != 0:
            how = f"exit status {status}" if status > 0 else f"signal {-status}"
            raise self._error(f"failed with {how}", "run it by hand, as the same user")

    def _error(self, what: str, mend: str) -> OperatorError:
        redactor = Redactor({"": self._command.text})
        errors = redactor.text(self._errors.decode(errors="replace"))
        lines = errors[-_ERROR_BYTES:].splitlines()
        said = " / ".join(line.strip() for line in lines if line.strip())
        where = f"{self._command.key} of {self._name}" if self._name else self._command.key
        return OperatorError(f"the command {what}" + (f": {said}" if said else ""), where, mend)
