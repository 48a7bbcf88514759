"""A store that is accessed through an operator's shell commands, such as S3, restic or ssh."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from zkd.base.errors import OperatorError
from zkd.ops.archive.names import parse
from zkd.ops.archive.store import Store
from zkd.ops.backup.shell_command import ShellCommand
from zkd.ops.backup.state import State

_WORD: Final = re.compile(r"""[^\s/"',]+""")
"""A word in the output of backup.list, which may be a list of paths, a table or JSON."""


@dataclass(frozen=True, slots=True)
class Commands:
    """The commands of the keys backup.put, backup.get, backup.list and backup.delete."""

    put: ShellCommand | None
    get: ShellCommand | None
    list: ShellCommand | None
    delete: ShellCommand | None


class CommandStore(Store):
    """Runs one command for each file.

    A file is written to the state's outbox first and is the command's standard input from there,
    so the command never sees the end of a stream that was cut. The file leaves the outbox when the
    command has succeeded. Until then it is not listed, and `resend` sends it again.
    """

    def __init__(self, where: str, commands: Commands, state: State) -> None:
        self.where = where
        self.commands = commands
        self._state = state

    def names(self) -> list[str]:
        """The names that backup.list prints; without that command, those that were sent."""
        if self.commands.list is None:
            return sorted(self._state.sent())
        with self.commands.list.output() as printed:
            words = (word for line in printed for word in _WORD.findall(line.decode("latin-1")))
            listed = {word for word in words if parse(word) is not None}
        unfinished = {path.name for path in self._state.unsent()} - self._state.sent().keys()
        return sorted(listed - unfinished)

    @contextlib.contextmanager
    def open(self, name: str) -> Iterator[BinaryIO]:
        """The output of backup.get; reading its end raises OperatorError if the command failed."""
        with self.require_get().output(name) as printed:
            yield printed

    def put(self, name: str, chunks: Iterable[bytes]) -> None:
        """Store a file by backup.put."""
        self.require_put()
        self._send(self._state.spool(name, chunks))

    def remove(self, name: str) -> None:
        """Remove a file by backup.delete."""
        self._required(self.commands.delete, "delete", "removed").run(name)
        self._state.record_removed(name)

    def place(self, name: str) -> str:
        return f"{name} at {self.where}"

    def resend(self) -> list[str]:
        """Send the files again whose command failed or was interrupted; their names."""
        paths = self._state.unsent()
        for path in paths:
            self._send(path)
        return [path.name for path in paths]

    def require_put(self) -> ShellCommand:
        """The command backup.put; OperatorError if it is not set."""
        return self._required(self.commands.put, "put", "written")

    def require_get(self) -> ShellCommand:
        """The command backup.get; OperatorError if it is not set."""
        return self._required(self.commands.get, "get", "read")

    def _send(self, path: Path) -> None:
        with path.open("rb", buffering=0) as source:
            self.require_put().run(path.name, source)
            taken, size = source.tell(), path.stat().st_size
        if taken < size:
            raise OperatorError(
                f"the command exited with status 0, but read only {taken} of {size} bytes",
                f"backup.put of {path.name}",
                "it must read all of its standard input; if it opens /dev/stdin, start it with "
                "`cat |`",
            )
        self._state.record_sent(path.name, size)
        path.unlink()

    def _required(self, command: ShellCommand | None, key: str, action: str) -> ShellCommand:
        if command is None:
            raise OperatorError(
                f"files cannot be {action} there, because backup.{key} is not set",
                self.where,
                f"set backup.{key} to a shell command, or use --{key}",
            )
        return command
