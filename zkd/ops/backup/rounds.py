"""Runs the rounds of a backup, once or continuously, and records their status for the metrics."""

from __future__ import annotations

import errno
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError, Reason
from zkd.config import Config
from zkd.config.kinds import MINUTE
from zkd.ops.backup import status
from zkd.ops.backup.destination import Destination
from zkd.ops.backup.job import BackupJob
from zkd.ops.backup.sending import Round, Sender
from zkd.ops.backup.state import BackupState, Locked, name_for
from zkd.storage import database

RETRY_MAX_S: Final = 30.0
"""The longest pause of --follow after a round that failed."""
_LOOK_S: Final = 0.1


@dataclass
class Rounds:
    """The rounds of one command. `warn` gets lines for the operator. The options `snapshot`,
    `start_over` and `take_over` of `zkd backup` apply until they have had their effect."""

    job: BackupJob
    sender: Sender
    warn: Callable[[str], None]
    snapshot: bool
    start_over: bool
    take_over: bool

    def __post_init__(self) -> None:
        self._edited = EditedCommands(self.job.config, self.job.destination)
        self._has_warned = False

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the lock of the destination. Errors leave as OperatorError, and are recorded."""
        destination = self.job.destination
        with self.recording_errors(), destination.state.locked(destination.store.where):
            self._edited.adopt_unnamed()
            if not self._has_warned:
                for warning in self._edited.warnings():
                    self.warn(warning)
                self._has_warned = True
            try:
                yield
            finally:
                self.sender.cancel_snapshot()

    @contextmanager
    def recording_errors(self) -> Iterator[None]:
        """Record the errors of a block, and raise them as OperatorError."""
        job = self.job
        try:
            try:
                yield
            except (OSError, apsw.Error) as error:
                raise _explained(error, job.config.data_dir) from error
        except OperatorError as error:
            shown = _with_remedy_for_units(error, job.config.source)
            if job.is_monitored and not isinstance(error, Locked):
                status.record_failure(job.config.data_dir, status.BACKUP, str(shown))
            raise shown from error.__cause__

    def round(self, *, last: bool) -> Round:
        """Send one round of the backup, and record its status. The caller must be within
        `locked`."""
        if self.start_over:
            self.job.destination.state.forget()
            self.start_over = False
        snapshot = self.snapshot or self._edited.needs_snapshot()
        done = self.sender.send(last=last, snapshot=snapshot, take_over=self.take_over)
        self.take_over = False
        if done.snapshot is not None:
            self._edited.record_good_round()
            self.snapshot = False
        if self.job.is_monitored:
            data_dir, error = self.job.config.data_dir, str(done.snapshot_error or "")
            if done.complete_ms is not None and not self._edited.needs_snapshot():
                times = done.complete_ms / 1000, done.seconds, done.shortfall_ms / 1000
                faults = bool(done.contenders), error, str(done.removal_error or "")
                status.record_success(data_dir, status.BACKUP, *times, *faults)
            elif error:
                status.record_failure(data_dir, status.BACKUP, error)
        return done


def _explained(error: OSError | apsw.Error, data_dir: Path) -> OperatorError:
    where = str(getattr(error, "filename", None) or data_dir)
    mend = "run this as the server's user, or as root"
    what = getattr(error, "strerror", None) or error
    mend = mend if isinstance(error, PermissionError) else ""
    code = database.error_code(error)
    return OperatorError(f"the backup failed: {what}", where, mend, code=code)


def _with_remedy_for_units(error: OperatorError, file: Path | None) -> OperatorError:
    """Add a remedy to the error for a read-only directory: a systemd unit needs a drop-in that
    names it."""
    if getattr(error.__cause__, "errno", None) != errno.EROFS:
        return error
    return OperatorError(
        error.what,
        error.where,
        f"under systemd, run `zkd install-service {file or 'CONFIG'}` and `systemctl "
        "daemon-reload` as root, which lets the units write there; otherwise mount the volume "
        "read-write",
        code=error.code,
    )


class Follower:
    """Repeats rounds until SIGTERM, and then does a last one.

    `report` gets each round, and whether it is notable: the first or last one, the first after an
    error, or one with a snapshot or new warnings. `failed` gets each new error before the retry."""

    def __init__(
        self,
        rounds: Rounds,
        report: Callable[[Round, bool], None],
        failed: Callable[[OperatorError], None],
    ) -> None:
        self._rounds, self._report, self._failed = rounds, report, failed
        config = rounds.job.config
        is_chosen = rounds.job.destination.can_remove or "backup.follow.interval" in config.raw
        self._interval_s = (config.backup_follow_interval if is_chosen else MINUTE) / 1000
        self._pause_s = self._interval_s
        self._stopping = False
        self._error: str | None = None
        """The last error; empty after a good round, and None before the first round."""

    def run(self) -> None:
        """Repeat rounds until SIGTERM, and retry after errors.

        Raises OperatorError if another backup is running at the start, or if the last round fails.
        """
        signal.signal(signal.SIGTERM, self._stop)
        while True:
            try:
                with self._rounds.locked():
                    if self._repeat():
                        return
            except OperatorError as error:
                if self._stopping or (self._error is None and isinstance(error, Locked)):
                    raise
                self._pause_after(error)

    def _pause_after(self, error: OperatorError) -> None:
        if error.what != self._error:
            self._failed(error)
        self._error = error.what
        self._pause_s = min(2 * self._pause_s, RETRY_MAX_S)
        self._sleep(self._pause_s)

    def _repeat(self) -> bool:
        """Repeat rounds while holding the lock. Return True after the last round, and False if the
        lock's file has been removed with the dataDir."""
        warned, snapshot_error = 0, None
        while on_disk.is_dir(self._rounds.job.destination.state.scratch):
            last = self._stopping
            try:
                with self._rounds.recording_errors():
                    done = self._rounds.round(last=last)
            except OperatorError as error:
                if last or not self._rounds.sender.is_sending_snapshot:
                    raise
                self._pause_after(error)  # with the lock, so that the snapshot continues
                continue
            if done.snapshot_error and done.snapshot_error is not snapshot_error:
                self._failed(snapshot_error := done.snapshot_error)
            before, warned = warned, len(warnings_of(done))
            is_new = self._error != "" or done.snapshot is not None or warned != before
            self._report(done, is_new or last)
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


def warnings_of(done: Round) -> list[Reason]:
    """Return the problems that a round has found at the destination or in the server's log."""
    warnings = [
        Reason(
            "backup_contested",
            f"timeline {contender} comes from another copy of this data or from another ensemble, "
            "so a restore would not use this server's latest state; if this server is the right "
            "one, run zkd backup once with --take-over",
        )
        for contender in done.contenders
    ]
    if done.shortfall_ms:
        warnings.append(
            Reason(
                "backup_gap",
                "the backup has a gap within backup.keep.transactions; `zkd backup list` shows it",
            )
        )
    if done.damage:
        warnings.append(
            Reason(
                "log_corrupt",
                f"{done.damage}, so the backup continues from a new snapshot; run `zkd check`, and "
                "check the disk",
            )
        )
    if done.omitted:
        warnings.append(
            Reason(
                "values_omitted",
                "some transactions cannot be backed up, because they have left the log and the "
                "history omits their values (history.omit); back up more often or raise "
                "log.retain",
            )
        )
    if error := done.removal_error:
        warnings.append(
            Reason(
                "backup_not_purged",
                f"old files cannot be removed, so the destination keeps growing: {error.where}: "
                f"{error.what}; {error.mend}",
            )
        )
    return warnings


@dataclass(frozen=True, slots=True)
class EditedCommands:
    """What a backup does after the command backup.put was edited.

    The text of a command does not show whether it reaches the same place as an earlier command.
    Only backup.name says so. Without that key, an edited command is a new destination. The methods
    raise OperatorError and OSError. The caller holds the destination's lock."""

    config: Config
    destination: Destination

    def adopt_unnamed(self) -> None:
        """Give a named destination the files that its command has sent without the name."""
        state = self.destination.state
        unnamed = BackupState(self.config.data_dir, name_for(self.config.backup_put))
        if (
            self.config.backup_name
            and unnamed.name != state.name
            and on_disk.is_dir(unnamed.folder)
        ):
            with unnamed.locked(self.destination.store.where):
                state.absorb(unnamed)

    def needs_snapshot(self) -> bool:
        """Whether nothing shows that a snapshot is where the present command writes."""
        config = self.config
        if not config.backup_name or config.backup_list:
            return False
        return self.destination.state.command() != name_for(self.config.backup_put)

    def record_good_round(self) -> None:
        """Record that the present command has a snapshot."""
        if self.needs_snapshot():
            self.destination.state.record_command(name_for(self.config.backup_put))

    def warnings(self) -> list[str]:
        """Before a command's first file, return a warning for each earlier command whose files
        would be forgotten if both write to the same place."""
        state = self.destination.state
        if not self.destination.spools or state.sent():
            return []
        return [
            f"warning: this server has not used this backup.put before; the {len(sent)} files sent "
            "by another command will not be extended or removed\n  if both commands reach the same "
            f"destination, set backup.name={other.name}"
            for other in state.others()
            if (sent := other.sent()) and (not self.config.backup_list or other.unsent())
        ]
