"""The configured backup destination: a directory, or shell commands for S3, restic or ssh."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.ops.archive.names import SnapshotFile, parse
from zkd.ops.archive.store import FolderStore, Store
from zkd.ops.backup.shell_command import NAME, ShellCommand
from zkd.ops.backup.state import BackupState, name_for

_STATE_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")

_WORD: Final = re.compile(r"""[^\s/"',]+""")
"""A word in the output of backup.list, which may be a list of paths, a table or JSON."""


@dataclass(frozen=True, slots=True)
class Destination:
    """A store, and what the server remembers of it."""

    store: FolderStore | CommandStore
    state: BackupState

    @property
    def can_read(self) -> bool:
        return isinstance(self.store, FolderStore) or self.store.commands.get is not None

    @property
    def can_remove(self) -> bool:
        return isinstance(self.store, FolderStore) or self.store.commands.delete is not None

    @property
    def spools(self) -> bool:
        """Whether each file is written to dataDir before it is sent."""
        return isinstance(self.store, CommandStore)

    def names(self) -> list[str]:
        """The names of its files. Raises OperatorError, also if its directory is missing."""
        if isinstance(self.store, FolderStore) and not on_disk.is_dir(self.store.path):
            raise OperatorError(
                "the backup directory does not exist",
                self.store.where,
                "mount its volume; if it is new, create it and make the server's user its owner",
                code="directory_missing",
            )
        return self.store.names()

    def has_unsent_snapshot(self) -> bool:
        """Whether a snapshot waits in the outbox."""
        return any(map(_is_snapshot, self.state.unsent()))

    def sizes(self) -> dict[str, int]:
        """The bytes of each file by its name; with commands only of those that this server sent."""
        return self.store.sizes() if isinstance(self.store, FolderStore) else self.state.sent()


def _is_snapshot(path: Path) -> bool:
    return isinstance(parse(path.name), SnapshotFile)


def is_configured(config: Config) -> bool:
    """Whether the configuration names a destination."""
    return config.backup_to is not None or bool(config.backup_put or config.backup_get)


def state_of(config: Config) -> BackupState:
    """Return the server's record of the destination in the keys backup.*, without checking those
    keys."""
    if config.backup_to is not None:
        return BackupState(config.data_dir, name_for(os.path.normpath(config.backup_to)))
    return BackupState(config.data_dir, config.backup_name or name_for(config.backup_put))


def destination_of(config: Config) -> Destination:
    """The destination of the keys backup.*. OperatorError if there is none, or a key is wrong."""
    where = str(config.source or "")
    if not is_configured(config):
        raise OperatorError(
            "no backup destination is configured",
            where,
            "set backup.to to a directory, or backup.put to a command (docs/backup.md)",
            code="missing_key",
        )
    commands = Commands(
        _command("backup.put", config.backup_put, config.backup_timeout),
        _command("backup.get", config.backup_get, config.backup_timeout),
        _command("backup.list", config.backup_list, config.backup_timeout),
        _command("backup.delete", config.backup_delete, config.backup_timeout),
    )
    state = state_of(config)
    if config.backup_to is None:
        if not _STATE_NAME.fullmatch(state.name):
            mend = "use up to 64 letters, digits, - and _, starting with a letter or a digit"
            raise OperatorError(
                "backup.name is not a valid name", where, mend, code="invalid_value"
            )
        return Destination(CommandStore("the destination of backup.put", commands, state), state)
    if given := commands.put or commands.get or commands.list or commands.delete:
        raise OperatorError(
            f"backup.to and {given.key} are both set",
            where,
            "remove one of them",
            code="conflicting_keys",
        )
    if config.backup_name:
        raise OperatorError(
            "backup.to and backup.name are both set",
            where,
            "remove backup.name",
            code="conflicting_keys",
        )
    require_absolute(config.backup_to)
    return Destination(FolderStore(Path(os.path.normpath(config.backup_to))), state)


def configured_store(config: Config) -> Store:
    """The store of the keys backup.*, for reading. OperatorError if none is configured."""
    store = destination_of(config).store
    if isinstance(store, CommandStore):
        store.require_get()
    return store


def require_absolute(folder: Path) -> None:
    """Raise OperatorError unless the value of backup.to is an absolute path."""
    if not folder.is_absolute():
        mend = (
            "specify the absolute path of a directory; for S3, ssh and other remote storage, use "
            "backup.put"
        )
        raise OperatorError(
            "backup.to is not an absolute path", str(folder), mend, code="relative_path"
        )


def _command(key: str, text: str, timeout_ms: int) -> ShellCommand | None:
    if text and key != "backup.list" and NAME not in text:
        mend = f"put {NAME} where the file name belongs: a backup consists of many files"
        raise OperatorError(f"the command does not contain {NAME}", key, mend, code="invalid_value")
    return ShellCommand(key, text, timeout_ms) if text else None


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

    def __init__(self, where: str, commands: Commands, state: BackupState) -> None:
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

    def resend(self, *, snapshots: bool = False) -> list[str]:
        """Resend the files whose command failed or was interrupted, and return their names: either
        the `snapshots`, or all other files."""
        paths = [path for path in self._state.unsent() if _is_snapshot(path) == snapshots]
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
                code="command_failed",
            )
        self._state.record_sent(path.name, size)
        path.unlink()

    def _required(self, command: ShellCommand | None, key: str, action: str) -> ShellCommand:
        if command is None:
            raise OperatorError(
                f"files cannot be {action} there, because backup.{key} is not set",
                self.where,
                f"set backup.{key} to a shell command, or use --{key}",
                code="missing_key",
            )
        return command
