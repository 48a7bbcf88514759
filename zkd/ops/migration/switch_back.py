"""Returns a server from zkd to Apache ZooKeeper, after a failed switch or on request."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Final

from zkd import config as configuration
from zkd.base import failpoints
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.ops.migration import installing, old_data
from zkd.ops.migration.members import MemberProbe, is_alone
from zkd.ops.migration.plan import MigrationOrder
from zkd.ops.migration.record import MigrationRecord, MigrationStage, locked, read_record
from zkd.ops.migration.services import unit_properties, wait_until
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import find_log
from zkd.storage.txnlog.log import LogReader

ELECTION_S: Final = 30.0
"""How long the other members may take to elect a leader after this member has stopped."""
RESTART_S: Final = 120.0
"""The least time that Apache ZooKeeper gets to load its data and to serve."""


def switch_back(order: MigrationOrder, *, is_confirmed: bool) -> None:
    """Roll back a migration, whether finished or interrupted. `is_confirmed` means that the
    operator has adapted Apache ZooKeeper to all changes since the migration. Raises OperatorError.
    """
    if read_record(order.config) is None:
        what = "zkd migrate has not migrated a server to this configuration"
        mend = "if the switch had --output, specify the same file"
        raise OperatorError(what, str(order.config), mend, code="not_migrated")
    with locked(order.config):
        if (record := read_record(order.config)) is None:
            return
        if record.stage in (MigrationStage.STARTING, MigrationStage.MIGRATED):
            config = configuration.load(order.config)
            if not is_confirmed:
                _require_unchanged(record, config)
            members = MemberProbe(config, order.target)
            if members.own().mode in ("leader", "follower"):
                members.require_quorum("; to accept the outage, stop zkd and repeat the command")
        go_back(order, record)


def _require_unchanged(record: MigrationRecord, config: Config) -> None:
    """Raise OperatorError if the old installation is gone, or does not fit zkd's data."""
    unit, gone = record.old.unit, old_data.missing(record)
    is_linked = record.old.enable_by.startswith("/")
    if unit and not is_linked and unit_properties(unit)["LoadState"] != "loaded":
        gone = unit
    if gone:
        mend = "restore it; if Apache ZooKeeper starts without it, add --yes"
        raise OperatorError("a part of the old installation is gone", gone, mend, code="not_found")
    lines = {f"server.{sid}": str(line) for sid, line in config.servers.items()}
    present = installing.rollback_settings({**config.raw, **lines})
    if names := sorted(dict(present.items() ^ record.old_settings.items())):
        raise OperatorError(
            f"these settings differ from Apache ZooKeeper's: {', '.join(names)}",
            record.config,
            "give Apache ZooKeeper the same settings (docs/migration.md), then add --yes",
            code="confirmation_required",
        )


def go_back(order: MigrationOrder, record: MigrationRecord) -> None:
    """Take the steps from any stage back to Apache ZooKeeper. Raises OperatorError."""
    if record.stage is MigrationStage.STOPPING:
        record.enter(MigrationStage.RESTARTING)
    elif record.stage in (MigrationStage.STARTING, MigrationStage.MIGRATED):
        record.enter(MigrationStage.RETURNING)
    if record.stage is MigrationStage.RETURNING:
        _stop_zkd(order, record)
        record.enter(MigrationStage.RESTARTING)
    failure = None
    if record.stage is MigrationStage.RESTARTING:
        old_data.let_in(record)
        failure = _start_apache(order, record)
        record.enter(MigrationStage.INSTALLING)  # only the installed files remain
    for path in installing.uninstall(record):
        order.say(f"kept zkd's files as {path}")
    record.remove()
    if failure is not None:
        raise failure


def _stop_zkd(order: MigrationOrder, record: MigrationRecord) -> None:
    """Stop zkd, and export the writes that Apache ZooKeeper cannot get from a leader. If the export
    fails, zkd has the only current data, and is started again."""
    config = configuration.load(order.config)
    record.new.stop()
    order.say("stopped zkd")
    failpoints.hit("migrate.step")
    try:
        record.is_exported = not _old_data_suffices(order, record, config)
        if record.is_exported:
            old_data.export(record, config, order.progress)
            order.say(f"exported zkd's data to {record.old_dirs[0]}")
    except (OperatorError, OSError):
        record.enter(MigrationStage.STARTING)
        record.new.start()
        order.say("started zkd again, because its data could not be exported")
        raise


def _old_data_suffices(order: MigrationOrder, record: MigrationRecord, config: Config) -> bool:
    """Whether Apache ZooKeeper can start on its old files without the loss of a write."""
    if not all(path.is_dir() for path in old_data.kept(record)):
        return False
    if not is_alone(config):
        members = MemberProbe(config, order.target)
        if wait_until(members.others_carry_on, ELECTION_S):
            return True
    return last_zxid(config.data_log_dir) <= record.imported_zxid


def last_zxid(log_dir: Path) -> int:
    """Return the last zxid of a stopped zkd server, or 0 if it has no log."""
    if not find_log(log_dir).exists():
        return 0
    with leaving_no_trace(), closing(LogReader(find_log(log_dir))) as log:
        return log.last()


def _start_apache(order: MigrationOrder, record: MigrationRecord) -> OperatorError | None:
    """Start Apache ZooKeeper, and return the error if it does not serve in time."""
    if not record.old.command:
        order.say(
            "Apache ZooKeeper has its data again; it was stopped before, so start it yourself"
        )
        return None
    record.old.start()
    failpoints.hit("migrate.step")
    order.say("started Apache ZooKeeper")
    config = configuration.load(order.config)
    members = MemberProbe(config, order.target)

    def is_back() -> bool:
        own = members.own()
        if own.status.usable:
            order.say(f"Apache ZooKeeper serves as {own.mode}")
        elif own.waits and not is_alone(config) and not members.can_elect():
            order.say("Apache ZooKeeper waits for the other members")
        else:
            return False
        return True

    if wait_until(is_back, max(order.wait_s, RESTART_S)):
        return None
    what = f"Apache ZooKeeper has its data, but does not serve yet: {members.own().status.error}"
    return OperatorError(what, members.address, "see its log", code="not_serving")
