"""Returns a server from zkd to Apache ZooKeeper, after a failed switch or on request.

Normally, Apache ZooKeeper starts on its old files and catches up from the leader. An export needs
space for a draft, in zkd's dataDir or in /var/tmp. Without a systemd unit, Apache ZooKeeper starts
with its recorded command line, and with zkd's jute.maxbuffer and extendedTypesEnabled.
"""

from __future__ import annotations

import os
import time
from contextlib import closing
from pathlib import Path
from typing import Final

import apsw

from zkd import config as configuration
from zkd.base import failpoints, on_disk
from zkd.base.errors import OperatorError
from zkd.base.units import hexadecimal
from zkd.config import Config, running
from zkd.ops.local.acknowledged import current_tree
from zkd.ops.migration import host_units, installing, old_data
from zkd.ops.migration.members import MemberProbe, is_alone, runs_zkd
from zkd.ops.migration.plan import MigrationOrder
from zkd.ops.migration.record import MigrationRecord, MigrationStage, locked, read_record
from zkd.ops.migration.services import POLL_S, systemctl, unit_properties, wait_until
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import KEY_NAME, find_log
from zkd.storage.txnlog.log import MAX_ZXID, LogReader
from zkd.zab.sessions.tracker import is_keyed

ELECTION_S: Final = 30.0
"""How long the other members may take to elect a leader after this member has stopped."""
RESTART_S: Final = 120.0
"""The least time that Apache ZooKeeper gets to load its data and to serve."""
_GONE_SHOWN: Final = 5
_SESSIONS_SHOWN: Final = 20


def switch_back(order: MigrationOrder, *, is_confirmed: bool) -> None:
    """Roll back a migration, whether finished or interrupted. `is_confirmed` means that the
    operator has adapted Apache ZooKeeper to all changes since the migration, and accepts the end of
    the sessions with secret passwords. Raises OperatorError.
    """
    if read_record(order.config) is None:
        what = "no server is migrated to this configuration, or it is rolled back already"
        mend = "if the switch had --output, specify the same file"
        raise OperatorError(what, str(order.config), mend, code="not_migrated")
    with locked(order.config):
        if (record := read_record(order.config)) is None:
            return
        if record.stage in (MigrationStage.STARTING, MigrationStage.MIGRATED):
            host_units.mount(record)
            config = running.load(order.config, {})
            changes, ending = _changes(record, config), _ending_sessions(order, record, config)
            if not is_confirmed:
                _require_no_loss(record, changes, ending)
            if ending:
                order.say(f"warning: {ending}")
            if changes:
                _update_java_options(record, config)
            members = MemberProbe(config, order.target)
            if members.own().mode in ("leader", "follower"):
                members.require_quorum("; to accept the outage, stop zkd and repeat the command")
            _require_old_unit(record)
            exports = is_alone(config) and record.unchanged_zxid is None
            old_data.prepare_return(record, config, exports=exports)
        go_back(order, record)


def _require_no_loss(record: MigrationRecord, changes: list[str], ending: str) -> None:
    """Raise OperatorError if there are changes since the migration, or sessions that will end."""
    if changes:
        what = f"Apache ZooKeeper may be unable to take over: {'; '.join(changes)}"
        what += f"; also, {ending}" if ending else ""
        mend = "bring its installation up to date (docs/migration.md), then add --yes"
        raise OperatorError(what, record.config, mend, code="confirmation_required")
    if ending:
        mend = "stop their clients, or add --yes to accept that (docs/migration.md)"
        raise OperatorError(ending, record.config, mend, code="confirmation_required")


def _ending_sessions(order: MigrationOrder, record: MigrationRecord, config: Config) -> str:
    """Describe the open sessions whose passwords Apache ZooKeeper cannot check; "" if none."""
    fate = "will end when their clients connect to Apache ZooKeeper"
    is_set = "session.key" in config.raw
    try:
        with record.new.as_user(), leaving_no_trace():
            if not (is_set or on_disk.exists(config.data_dir / KEY_NAME)):
                return ""
            with closing(current_tree(config, MAX_ZXID)) as tree:
                ending = sorted(one for one in tree.sessions() if is_set or is_keyed(one))
    except OperatorError, OSError, apsw.Error:  # damage must not prevent a rollback
        order.say(f"warning: sessions that were opened since the migration has finished {fate}")
        return ""
    if not ending:
        return ""
    shown = ", ".join(map(hexadecimal, ending[:_SESSIONS_SHOWN]))
    more = f" and {len(ending) - _SESSIONS_SHOWN} more" if len(ending) > _SESSIONS_SHOWN else ""
    return f"the sessions with secret passwords {fate}: {shown}{more}"


def _changes(record: MigrationRecord, config: Config) -> list[str]:
    """Return the deleted parts of the old installation, and the settings that differ from zkd's."""
    gone = [path for path in (*record.old_dirs, *record.old_files) if not os.access(path, os.F_OK)]
    lines = {f"server.{sid}": str(line) for sid, line in config.servers.items()}
    present = installing.rollback_settings({**config.raw, **lines})
    names = sorted(dict(present.items() ^ record.old_settings.items()))
    changes = [f"{path} is gone" for path in dict.fromkeys(gone)][:_GONE_SHOWN]
    for name in names:
        old, new = (values.get(name, "unset") for values in (record.old_settings, present))
        changes.append(f"{name} was {old}, and is {new} now")
    return changes


def _require_old_unit(record: MigrationRecord) -> None:
    """Raise OperatorError if systemd could not start Apache ZooKeeper."""
    if not (name := record.old.unit):
        return
    state = unit_properties(name)["LoadState"]
    if state == "masked":
        what, mend = "Apache ZooKeeper's unit is masked", f"run systemctl unmask {name}"
        raise OperatorError(what, name, mend, code="other_service")
    file = record.old_unit_file
    is_linked = record.old.enable_by in record.old_files  # `enable` makes the link again
    if (file and not os.access(file, os.F_OK)) or not (state == "loaded" or is_linked):
        what, mend = "Apache ZooKeeper's unit is gone or unusable", f"restore {file or name}"
        raise OperatorError(what, name, mend, code="not_found")


def _update_java_options(record: MigrationRecord, config: Config) -> None:
    """Add zkd's limits to the recorded command, which does not read java.env again."""
    options = [
        record.old.environ.get("_JAVA_OPTIONS", ""),
        f"-Djute.maxbuffer={config.jute_maxbuffer}",
        "-Dzookeeper.extendedTypesEnabled=true" * config.extended_types_enabled,
    ]
    record.old.environ["_JAVA_OPTIONS"] = " ".join(filter(None, options))


def go_back(order: MigrationOrder, record: MigrationRecord) -> None:
    """Take the steps from any stage back to Apache ZooKeeper. Raises OperatorError."""
    if record.stage is MigrationStage.STOPPING:
        record.enter(MigrationStage.RESTARTING)
    elif record.stage in (MigrationStage.STARTING, MigrationStage.MIGRATED):
        record.enter(MigrationStage.RETURNING)
    if record.stage is MigrationStage.RETURNING:
        _stop_zkd(order, record)
        record.enter(MigrationStage.RESTARTING)
    if record.stage is MigrationStage.RESTARTING:
        host_units.mount(record)  # the configuration needs myid
        old_data.let_in(record)
        _start_apache(order, record)
        host_units.resume_bound_units(record)
        record.enter(MigrationStage.INSTALLING)  # only the installed files remain
    for path in installing.uninstall(record):
        order.say(f"kept zkd's files as {path}")
    record.remove()


def _stop_zkd(order: MigrationOrder, record: MigrationRecord) -> None:
    """Stop zkd, and export the writes that Apache ZooKeeper cannot get from a leader. If the export
    fails, zkd has the only current data, and is started again."""
    host_units.mount(record)
    config = configuration.load(order.config)
    host_units.pause_bound_units(record)
    host_units.remove_stand_in(record)
    record.new.stop()
    if not wait_until(lambda: not record.is_zkd_running(), 5):
        what = "zkd still runs, because something else than this command has started it"
        mend = "stop zkd, and repeat the command"
        raise OperatorError(what, str(config.data_dir), mend, code="server_running")
    order.say("stopped zkd")
    failpoints.hit("migrate.step")
    try:
        record.is_exported = not _old_data_suffices(order, record, config)
        if record.is_exported:
            old_data.export(record, config, order.progress)
            order.say(f"exported zkd's data to {record.old_dirs[0]}")
    except OperatorError, OSError:
        record.enter(MigrationStage.STARTING)
        host_units.start_zkd(record, order.say)
        host_units.resume_bound_units(record)
        order.say("started zkd again, because its data could not be exported")
        raise


def _old_data_suffices(order: MigrationOrder, record: MigrationRecord, config: Config) -> bool:
    """Whether Apache ZooKeeper can start on its old files without the loss of a write."""
    if not all(on_disk.is_dir(path) for path in old_data.kept(record)):
        return False
    with record.new.as_user():
        last = last_zxid(config.data_log_dir)
    if last == record.unchanged_zxid:
        return True
    members = MemberProbe(config, order.target)
    return not is_alone(config) and wait_until(lambda: members.others_carry_on(last), ELECTION_S)


def last_zxid(log_dir: Path) -> int:
    """Return the last zxid of a stopped zkd server: 0 without a log, and -1 with a damaged one."""
    if not on_disk.exists(find_log(log_dir)):
        return 0
    try:
        with leaving_no_trace(), closing(LogReader(find_log(log_dir))) as log:
            return log.last()
    except OperatorError, apsw.Error:
        return -1


def _start_apache(order: MigrationOrder, record: MigrationRecord) -> None:
    """Start Apache ZooKeeper. Raises OperatorError if it does not serve in time."""
    if not record.old.command:
        order.say("warning: Apache ZooKeeper was stopped before the migration; start it yourself")
        return
    config = configuration.load(order.config)
    members = MemberProbe(config, order.target)
    if not ((own := members.own()).mode or own.waits):
        record.old.start()
    elif record.old.enable_by:
        systemctl("enable", record.old.enable_by)
    failpoints.hit("migrate.step")
    order.say("started Apache ZooKeeper")
    end = time.monotonic() + max(order.wait_s, RESTART_S)
    while not (own := members.own()).status.usable or runs_zkd(own):
        if own.waits and not is_alone(config) and not members.can_elect():
            order.say("Apache ZooKeeper waits for the other members")
            return
        if time.monotonic() > end or not (own.waits or wait_until(record.old.is_running, 5)):
            what = f"Apache ZooKeeper does not serve: {own.status.error or 'zkd has its port'}"
            mend = "see its log, and repeat the command; --switch returns to zkd instead"
            raise OperatorError(what, members.address, mend, code="not_serving")
        time.sleep(POLL_S)
    order.say(f"Apache ZooKeeper serves as {own.mode}")
