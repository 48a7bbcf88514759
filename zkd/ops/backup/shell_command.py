"""Runs an operator's shell command unattended, and terminates it if it makes no progress."""

from __future__ import annotations

import contextlib
import io
import os
import select
import shlex
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, BinaryIO, Final

from zkd.base.errors import OperatorError
from zkd.base.system import shell
from zkd.config.kinds import show_ms
from zkd.config.redaction import Redactor

NAME: Final = "{name}"
"""Stands for the name of a file in a command."""
_ERROR_BYTES: Final = 600
"""How much of the end of a command's standard error a message shows."""
_KEPT_BYTES: Final = 16 * _ERROR_BYTES
"""How much of a command's output is kept. This is more than a message shows, so that a secret at
the cut is still recognized."""


@dataclass(frozen=True, slots=True)
class ShellCommand:
    """A command for /bin/sh. Messages name its `key`, because its `text` may contain a password."""

    key: str
    text: str
    timeout_ms: int

    @contextlib.contextmanager
    def output(
        self, name: str = "", source: BinaryIO | None = None, *, is_data: bool = True
    ) -> Iterator[BinaryIO]:
        """Start the command for the file `name`, and yield its standard output.

        `source`: an open file for its standard input. Reading raises OperatorError if the command
        hangs, and at the end if it has failed. A command that is not read to its end is ended.
        Unless the output `is_data`, an error quotes it too.
        """
        text = self.text.replace(NAME, shlex.quote(name)) if name else self.text
        with contextlib.ExitStack() as stack:
            try:
                process = stack.enter_context(shell.detached(text, source))
            except (OSError, ValueError) as error:
                raise OperatorError(
                    f"the command cannot be started: {error}", self.key, code="command_failed"
                ) from None
            yield io.BufferedReader(_Output(self, name, process, source, is_data))

    def run(self, name: str, source: BinaryIO | None = None) -> None:
        """Run the command to its end. Raises OperatorError with the end of its output."""
        with self.output(name, source, is_data=False) as printed:
            while printed.read(io.DEFAULT_BUFFER_SIZE):
                continue


def _tail(text: str) -> str:
    """The end of a text. A cut is marked, and falls between words unless only one word is left."""
    if len(text) <= _ERROR_BYTES:
        return text
    end = text[-_ERROR_BYTES - 1 :]
    return "[...] " + (end.lstrip() if end[0].isspace() else end.split(maxsplit=1)[-1])


class _Output(io.RawIOBase):
    """The standard output of a running command. It ends when the command has ended well."""

    def __init__(
        self,
        command: ShellCommand,
        name: str,
        process: subprocess.Popen[bytes],
        source: BinaryIO | None,
        is_data: bool,
    ) -> None:
        assert process.stdout is not None
        assert process.stderr is not None
        self._command, self._name, self._process, self._source = command, name, process, source
        self._stdout = process.stdout.fileno()
        self._open = [self._stdout, process.stderr.fileno()]
        self._errors = self._printed = b""
        self._is_data = is_data

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        """Wait for output. The pipes are not read to their end, because a process that the command
        leaves behind, such as the master connection of ssh, may keep them open."""
        offset, since = self._offset(), time.monotonic()
        while True:
            ended = self._process.poll() is not None
            ready = self._ready(0 if ended else shell.POLL_S)
            for descriptor in ready:
                data = os.read(descriptor, len(buffer))
                if not data:
                    self._open.remove(descriptor)
                elif descriptor == self._stdout:
                    if not self._is_data:
                        self._printed = (self._printed + data)[-_KEPT_BYTES:]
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
                    f"made no progress for {show_ms(self._command.timeout_ms)} and was terminated",
                    "check that the destination is responding; if it is slow, increase "
                    "backup.timeout. A command that retries silently hides the error: limit its "
                    "retries (rclone: --low-level-retries 2)",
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
            raise self._error(f"failed with {how}", "run it manually as the same user")

    def _error(self, what: str, mend: str) -> OperatorError:
        redactor = Redactor({"": self._command.text})
        lines = []
        # Some programs print the store's answer, but `tee` prints the file.
        is_text = "\ufffd" not in self._printed.decode(errors="replace")[3:]
        for output in (self._printed if is_text else b"", self._errors):
            lines += _tail(redactor.text(output.decode(errors="replace"))).splitlines()
        said = " / ".join(line.strip() for line in lines if line.strip())
        where = f"{self._command.key} of {self._name}" if self._name else self._command.key
        return OperatorError(
            f"the command {what}" + (f": {said}" if said else ""),
            where,
            mend,
            code="command_failed",
        )
