"""The server and the destination of a backup command, from the configuration and the options."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system import ownership
from zkd.base.system.files import make_durable
from zkd.config import Config, running
from zkd.ops.archive.timeline import Timeline, timelines
from zkd.ops.backup import status
from zkd.ops.backup.destination import (
    CommandStore,
    Destination,
    destination_of,
    is_configured,
    state_of,
)


@dataclass(frozen=True, slots=True)
class BackupJob:
    """A server and a destination. `is_monitored`: the server's metrics are about this destination,
    because the server's configuration names no other one. `is_assumed`: the command line names a
    destination but no server, so the destination may belong to another server."""

    config: Config
    destination: Destination
    is_monitored: bool
    is_assumed: bool = False

    def timelines(self) -> list[Timeline]:
        """The timelines at the destination. OperatorError if none has a snapshot or a segment."""
        store = self.destination.store
        listed = timelines(store)
        if not any(timeline.pieces() for timeline in listed):
            mend = "mount its volume, or run `zkd backup`"
            if isinstance(store, CommandStore) and store.commands.list is None:
                mend = "run `zkd backup`; if this is not the server's machine, set backup.list"
            raise OperatorError("no backup found", store.where, mend, code="no_backup")
        return listed

    def prepare_writing(self, *, create: bool) -> None:
        """Check that files can be sent to the destination. Raises OperatorError.

        A destination of commands needs backup.put. With `create`, a missing directory is created
        for the server's user, unless the server has sent backups there before.
        """
        store, data_dir = self.destination.store, self.config.data_dir
        if isinstance(store, CommandStore):
            store.require_put()
        elif create and not self.destination.state.timelines() and on_disk.is_dir(data_dir):
            # The round reports a parent that is missing or is no directory.
            with suppress(FileExistsError, FileNotFoundError, NotADirectoryError):
                store.path.mkdir()
                if os.geteuid() == ownership.ROOT:
                    owner = data_dir.stat()
                    os.chown(store.path, owner.st_uid, owner.st_gid, follow_symlinks=False)
                make_durable(store.path)


def job_of(
    file: Path | None,
    directories: Mapping[str, str],
    to: Path | None,
    commands: Mapping[str, str | None],
    settings: Mapping[str, str],
    *,
    is_named: bool,
) -> BackupJob:
    """Return the job for the server that `file` and `directories` configure.

    The directory `to`, the `commands` (by their keys) and `settings` override that configuration.
    `is_named` is false for the default server. Raises OperatorError.
    """
    configured = running.load(file, directories)
    overrides = {**directories, **settings}
    if to is not None or commands["backup.put"] not in (None, "", configured.backup_put):
        overrides.setdefault("backup.name", "")
    if to is not None or commands["backup.put"]:  # another destination: no key of CONFIG applies
        overrides |= dict.fromkeys(commands, "") | {"backup.to": str(to.absolute() if to else "")}
    elif any(commands.values()):
        overrides["backup.to"] = ""
    overrides |= {key: text for key, text in commands.items() if text}
    config = running.load(file, overrides)
    destination = destination_of(config)
    if is_configured(configured):
        own: str | None = state_of(configured).name
        status.record_configured(configured.data_dir, own)
    else:
        own = status.configured_name(config.data_dir)
    reads_elsewhere = configured.backup_get and config.backup_get not in ("", configured.backup_get)
    is_monitored = own in (None, destination.state.name) and not reads_elsewhere
    is_assumed = not is_named and bool((file or directories) and (to or any(commands.values())))
    return BackupJob(config, destination, is_monitored, is_assumed)
