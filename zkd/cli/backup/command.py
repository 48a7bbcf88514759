"""`zkd backup`: send a server's snapshots and transactions to a destination."""

from __future__ import annotations

import errno
import json
import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import apsw
import click

from zkd.archive.store import FolderStore
from zkd.backup import status
from zkd.backup.command_store import CommandStore
from zkd.backup.edited_commands import EditedCommands
from zkd.backup.sending import Round, Sender
from zkd.backup.state import Locked
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.units import size
from zkd.cli import explain
from zkd.cli.backup.destination import BackupJob, with_target
from zkd.cli.files import bar
from zkd.config.kinds import MINUTE
from zkd.local.processes import recent_callers
from zkd.system import ownership

NICENESS: Final = 10
RETRY_MAX_S: Final = 30.0
"""The longest pause of --follow after a round that failed."""
_LOOK_S: Final = 0.1


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@with_target
@click.option("--follow", is_flag=True, help="Continue with new transactions until it is stopped.")
@click.option("--snapshot", is_flag=True, help="Send a new snapshot, even if none is due.")
@click.option("--start-over", is_flag=True, help="Accept a destination that was emptied.")
@click.option(
    "--take-over",
    is_flag=True,
    help="Make this server's state the last one, in place of another ensemble's or a copy's.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object for each round.")
def backup(
    target: BackupJob,
    follow: bool,
    snapshot: bool,
    start_over: bool,
    take_over: bool,
    as_json: bool,
) -> None:
    """Back up a running or stopped server to a folder, or by a command that takes a stream.

    The first backup sends a snapshot, later ones the new transactions, and a new snapshot when one
    is due. Files that the keys `backup.keep.*` do not keep are removed. The options for the
    destination take the place of the keys `backup.to`, `backup.put` and so on.

    With --follow it sends new transactions every second, and tries again after errors.
    """
    os.nice(NICENESS)
    store = target.destination.store
    if isinstance(store, CommandStore):
        store.require_put()
    elif click.get_current_context().params["to"] is not None:
        _make_folder(target, store)
    with bar(as_json or follow) as progress:
        callers = partial(recent_callers, target.config)
        sender = Sender(target.config, target.destination, target.committed, callers, progress)
        job = _Job(target, sender, snapshot=snapshot, start_over=start_over, take_over=take_over)
        if follow:
            _Follower(target, job, as_json).run()
            return
        with job.locked():
            done = job.round(last=True)
    click.echo(_as_json(target, done) if as_json else _as_text(target, done))
    if done.complete_ms is None:
        click.echo(
            "this member does not serve, or cannot be asked: its ensemble may have later "
            "transactions",
            err=True,
        )


def _make_folder(target: BackupJob, store: FolderStore) -> None:
    """Create the folder of --to for the server's user, unless it has had backups before."""
    data_dir = target.config.data_dir
    if target.destination.state.timelines() or not data_dir.is_dir():
        return
    with suppress(FileExistsError, FileNotFoundError):  # the round reports a missing parent
        store.path.mkdir()
        if os.geteuid() == ownership.ROOT:
            owner = data_dir.stat()
            os.chown(store.path, owner.st_uid, owner.st_gid, follow_symlinks=False)


class _Job:
    """Rounds with their status for the metrics. The three options apply until one round is good."""

    def __init__(
        self,
        target: BackupJob,
        sender: Sender,
        *,
        snapshot: bool,
        start_over: bool,
        take_over: bool,
    ) -> None:
        self._target, self._sender = target, sender
        self._snapshot, self._start_over, self._take_over = snapshot, start_over, take_over
        self._edited = EditedCommands(target.config, target.destination)
        self._has_warned = False

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the lock of the destination. Errors leave as OperatorError, and are recorded."""
        target = self._target
        try:
            try:
                with target.destination.state.locked(target.destination.store.where):
                    self._edited.adopt_unnamed()
                    if not self._has_warned:
                        for warning in self._edited.warnings():
                            click.echo(warning, err=True)
                        self._has_warned = True
                    yield
            except (OSError, apsw.Error) as error:
                raise _explained(error, target.config.data_dir) from error
        except OperatorError as error:
            shown = _with_remedy_for_units(error, target.config.source)
            if target.is_monitored and not isinstance(error, Locked):
                status.record_failure(target.config.data_dir, status.BACKUP, str(shown))
            raise shown from error.__cause__

    def round(self, *, last: bool) -> Round:
        """Do one round, within `locked`."""
        if self._start_over:
            self._target.destination.state.forget()
            self._start_over = False
        snapshot = self._snapshot or self._edited.needs_snapshot()
        done = self._sender.send(last=last, snapshot=snapshot, take_over=self._take_over)
        self._edited.record_good_round()
        self._snapshot = self._take_over = False
        if self._target.is_monitored and done.complete_ms is not None:
            data_dir = self._target.config.data_dir
            times = done.complete_ms / 1000, done.seconds, done.shortfall_ms / 1000
            status.record_success(data_dir, status.BACKUP, *times, bool(done.contenders))
        return done


def _explained(error: OSError | apsw.Error, data_dir: Path) -> OperatorError:
    where = str(getattr(error, "filename", None) or data_dir)
    mend = "run this as the user of the server, or as root"
    what = getattr(error, "strerror", None) or error
    return OperatorError(
        f"the backup has failed: {what}", where, mend if isinstance(error, PermissionError) else ""
    )


def _with_remedy_for_units(error: OperatorError, file: Path | None) -> OperatorError:
    """The units of systemd see a directory as read-only unless a drop-in names it."""
    if getattr(error.__cause__, "errno", None) != errno.EROFS:
        return error
    return OperatorError(
        error.what,
        error.where,
        f"under systemd, run `zkd install-service {file or 'CONFIG'}` and `systemctl daemon-reload`"
        " as root, which lets the units write there; otherwise mount the volume for writing",
    )


class _Follower:
    """Repeats rounds until SIGTERM, and then does a last one. Each new error is printed once."""

    def __init__(self, target: BackupJob, job: _Job, as_json: bool) -> None:
        self._target, self._job, self._as_json = target, job, as_json
        config = target.config
        is_chosen = target.destination.can_remove or "backup.follow.interval" in config.raw
        self._interval_s = (config.backup_follow_interval if is_chosen else MINUTE) / 1000
        self._pause_s = self._interval_s
        self._stopping = False
        self._error: str | None = None
        """The last error; empty after a good round, and None before the first round."""

    def run(self) -> None:
        """Raises OperatorError if another backup runs at the start, or the last round fails."""
        signal.signal(signal.SIGTERM, self._stop)
        while True:
            try:
                with self._job.locked():
                    if self._rounds():
                        return
            except OperatorError as error:
                if self._stopping or (self._error is None and isinstance(error, Locked)):
                    raise
                if error.what != self._error:
                    click.echo(f"{explain(error)}\n  it is tried again", err=True)
                self._error = error.what
                self._pause_s = min(2 * self._pause_s, RETRY_MAX_S)
                self._sleep(self._pause_s)

    def _rounds(self) -> bool:
        """True after the last round. False if the lock's file was removed with the dataDir."""
        warned = 0
        while self._target.destination.state.scratch.is_dir():
            last = self._stopping
            done = self._job.round(last=last)
            if self._as_json and done.size:
                click.echo(_as_json(self._target, done))
            elif not self._as_json and (
                self._error != ""
                or done.snapshot is not None
                or last
                or warned != len(_warnings(done))
            ):
                click.echo(_as_text(self._target, done))
            warned = len(_warnings(done))
            if last:
                return True
            self._error, self._pause_s = "", self._interval_s
            self._sleep(self._interval_s - done.seconds)
        return False

    def _stop(self, *_: object) -> None:
        self._stopping = True

    def _sleep(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while not self._stopping and (left := end - time.monotonic()) > 0:
            time.sleep(min(left, _LOOK_S))


def _as_json(target: BackupJob, done: Round) -> str:
    return json.dumps(
        {
            "destination": target.destination.store.where,
            "timeline": done.timeline,
            "zxid": f"0x{done.zxid:x}",
            "complete": done.complete_ms is not None,
            "snapshot": None if done.snapshot is None else done.snapshot.name,
            "gap": done.gap,
            "transactions": done.transactions,
            "bytes": done.size,
            "removed": done.removed,
            "seconds": round(done.seconds, 3),
            "warnings": _warnings(done),
        }
    )


def _as_text(target: BackupJob, done: Round) -> str:
    snapshot = "" if done.snapshot is None else f"a snapshot at 0x{done.snapshot.zxid:x} and "
    removed = f"; removed {done.removed} old files" if done.removed else ""
    lines = [
        f"backed up to 0x{done.zxid:x} in {printable(target.destination.store.where)}",
        f"sent {snapshot}{done.transactions} transactions, {size(done.size)}, "
        f"{done.seconds:.2f} s{removed}",
    ]
    if done.gap:
        lines.append(
            "there is a gap before this snapshot; to avoid gaps, back up more often or raise "
            "history.retain"
        )
    return "\n".join([*lines, *(f"warning: {printable(one)}" for one in _warnings(done))])


def _warnings(done: Round) -> list[str]:
    found = [
        f"timeline {one} comes from another copy of these data or from another ensemble, so a "
        "restore would not take this server's last state; if this server is the right one, run "
        "zkd backup once with --take-over"
        for one in done.contenders
    ]
    if done.shortfall_ms:
        found.append(
            "the backup has a gap within backup.keep.transactions; `zkd backup list` shows it"
        )
    return found
