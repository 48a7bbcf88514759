"""Switches a server from Apache ZooKeeper to zkd. If a step fails, the server is switched back."""

from __future__ import annotations

import re
import time
from contextlib import suppress
from typing import Final

from zkd import config as configuration
from zkd.base import failpoints, on_disk
from zkd.base.bus.queries import Reply, Statistics
from zkd.base.errors import OperatorError, system_code
from zkd.base.units import plural
from zkd.config import Config, ConfigError, Level
from zkd.ops.apache.importing import Imported, ImportOptions, import_folders
from zkd.ops.client.access import session
from zkd.ops.diagnosis.config_check import examine_here
from zkd.ops.local.processes import ask
from zkd.ops.migration import host_units, installing, old_data
from zkd.ops.migration.members import MemberProbe, is_alone, runs_zkd
from zkd.ops.migration.plan import MigrationOrder, MigrationPlan
from zkd.ops.migration.record import MigrationRecord, MigrationStage, locked, new_stamp, read_record
from zkd.ops.migration.services import POLL_S, wait_until
from zkd.ops.migration.switch_back import ELECTION_S, go_back, last_zxid
from zkd.storage.files import TREES
from zkd.storage.space.survey import file_bytes

_REPORT_S: Final = 5.0
_PROGRESS_BYTES: Final = 4 << 20
"""The growth of the tree file, beyond its largest size so far, that counts as progress."""
_COMPLAINT: Final = re.compile(
    r"^(?:\S+ )?((?:WARNING|ERROR|CRITICAL) .*)|^(zkd: .*(?:\n  .*)*)", re.M
)
"""A line of the log with one of these levels, or the error of a refused start."""
_COMPLAINTS_SHOWN: Final = 4


def resume(order: MigrationOrder) -> bool:
    """Finish what an interrupted run has begun, and return whether zkd is the server now. Raises
    OperatorError."""
    if read_record(order.config) is None:
        return False
    with locked(order.config):
        if (record := read_record(order.config)) is None:
            return False
        if record.stage in (MigrationStage.STOPPING, MigrationStage.STARTING):
            order.say("continuing an interrupted switch")
            _run(order, record, None)
        elif record.stage is not MigrationStage.MIGRATED:
            order.say("undoing an interrupted run")
            try:
                go_back(order, record)
            except OperatorError as error:
                if record.stage is not MigrationStage.RESTARTING:
                    raise
                old_data.let_in(record)
                order.say(f"returning to zkd: {error.what}")
                record.stamp, record.is_exported = new_stamp(), False
                record.enter(MigrationStage.STOPPING)
                _run(order, record, None)
        return record.stage is MigrationStage.MIGRATED


def switch(order: MigrationOrder, plan: MigrationPlan) -> None:
    """Carry out a plan that has no obstacles. Raises OperatorError."""
    record = installing.new_record(plan)
    installing.make_config_directory(record)
    with locked(order.config):
        if read_record(order.config) is not None:
            what = "another zkd migrate has run in the meantime"
            raise OperatorError(what, record.config, "repeat the command", code="directory_in_use")
        record.enter(MigrationStage.INSTALLING)
        _run(order, record, plan)


def _run(order: MigrationOrder, record: MigrationRecord, plan: MigrationPlan | None) -> None:
    try:
        if plan is not None:
            _install(order, record, plan)
            record.enter(MigrationStage.STOPPING)
        host_units.mount(record)
        config = configuration.load(order.config)
        members = MemberProbe(config, order.target)
        if record.stage is MigrationStage.STOPPING:
            _stop_apache(order, record, config, members)
            record.enter(MigrationStage.STARTING)
        _start_zkd(order, record, config, members)
        if not is_alone(config):
            order.say(_compare_trees(config, members))
    except (OperatorError, OSError) as error:
        cause = error if isinstance(error, OperatorError) else _of_system(error)
        order.say(f"switching back: {' '.join(cause.lines())}")
        go_back(order, record)
        what = f"the switch was undone, because {' '.join(cause.lines())}"
        raise OperatorError(what, cause.where, cause.mend, code="switch_failed") from None
    for step in (installing.enable_timers, host_units.resume_bound_units):
        try:
            step(record)
        except OperatorError as error:  # the operator may have masked a unit
            order.say(f"warning: {error}")
    if record.old.unit and record.new.unit:
        order.say(f"{record.old.unit} is now a stand-in: restart and monitor {record.new.unit}")
    record.unchanged_zxid = None  # a lost log must not look like an unused one
    record.enter(MigrationStage.MIGRATED)


def _of_system(error: OSError) -> OperatorError:
    what = f"a file operation failed: {error.strerror}"
    return OperatorError(what, str(error.filename or ""), code=system_code(error))


def _install(order: MigrationOrder, record: MigrationRecord, plan: MigrationPlan) -> None:
    """Write the new server's files, and check them as `zkd config check` does."""
    installing.install(plan, record)
    examined = examine_here(order.config, {}, strict=True, measured=False)
    findings = [*examined.findings, *(order.dry_run(examined.config) if examined.config else ())]
    if errors := [finding for finding in findings if finding.level is Level.ERROR]:
        raise ConfigError(errors, record.config)
    order.say(f"wrote {order.config}")


def _stop_apache(
    order: MigrationOrder, record: MigrationRecord, config: Config, members: MemberProbe
) -> None:
    if members.own().mode in ("leader", "follower"):
        members.require_quorum()
    host_units.pause_bound_units(record)
    host_units.stop_old(record)
    failpoints.hit("migrate.step")
    if not wait_until(lambda: not members.is_port_used(), 5):
        what = "the client port is still in use"
        raise OperatorError(
            what, members.address, "stop what restarts the server", code="port_in_use"
        )
    old_data.lock_out(record)
    order.say(f"stopped Apache ZooKeeper; its data is in {old_data.kept(record)[0]}")
    if is_alone(config):
        imported = _import(order, record, config)
        if imported.refusal is not None:
            raise imported.refusal
        with record.new.as_user():
            record.unchanged_zxid = last_zxid(config.data_log_dir)
        counts = f"{plural(imported.nodes, 'znode')} and {plural(imported.sessions, 'session')}"
        order.say(f"imported {counts}; all match the source")
        for warning in imported.source.warnings:
            order.say(f"warning: {warning}")


def _import(order: MigrationOrder, record: MigrationRecord, config: Config) -> Imported:
    with old_data.opened(record, config) as source:
        options = ImportOptions(
            replace=True,
            accept_log_end=order.accept_log_end or not source.logs(),
            accept_digest=not config.digest_enabled,
        )
        return import_folders(source, config, options, order.progress)


def _start_zkd(
    order: MigrationOrder, record: MigrationRecord, config: Config, members: MemberProbe
) -> None:
    """Start zkd, wait until it serves, and show the complaints in its log. Raises OperatorError."""
    # An empty member votes for any member with data. Without a leader, it
    # could elect a member that lacks writes which only the locked-out files have.
    may_start = is_alone(config) or record.new.is_running()
    if not may_start and not wait_until(members.others_carry_on, ELECTION_S):
        what = "the other members have no leader"
        raise OperatorError(what, "", "switch one member at a time", code="no_quorum")
    since = time.time() - 1
    host_units.start_zkd(record, order.say)
    failpoints.hit("migrate.step")
    order.say("started zkd")
    failure = _await_service(order, record, config, members)
    output = record.new.recent_output(since)
    complaints = [logged or refusal for logged, refusal in _COMPLAINT.findall(output)]
    lines = dict.fromkeys(complaints or (output.splitlines() if failure else ()))
    for line in list(lines)[-_COMPLAINTS_SHOWN:]:
        order.say(f"zkd's log: {' '.join(line.split())}")
    if failure:
        mend = "remove the cause that zkd's log names, and repeat the command"
        raise OperatorError(failure, record.new.log, mend, code="not_serving")
    order.say(f"zkd serves as {members.own().mode}")


def _await_service(
    order: MigrationOrder, record: MigrationRecord, config: Config, members: MemberProbe
) -> str:
    """Wait until zkd serves, and return why it does not. The time limit begins anew while the
    leader's tree arrives, but not for a member that fetches the same tree again and again."""
    progressed = reported = time.monotonic()
    largest = 0
    while not ((own := members.own()).status.usable and runs_zkd(own)):
        now = time.monotonic()
        received = max(map(file_bytes, config.data_dir.glob(f"{TREES}*")), default=0)
        if received > largest + _PROGRESS_BYTES:
            largest, progressed = received, now
        state = own.status.blocker.text or own.status.error or "another server has its port"
        if not wait_until(record.new.is_running, 4 * POLL_S):
            return "zkd has exited"
        if now > progressed + order.wait_s:
            return f"zkd has made no progress for {order.wait_s:g} s: {state}"
        if now > reported + _REPORT_S:
            order.say(f"waiting for zkd: {state}")
            reported = now
        time.sleep(POLL_S)
    return ""


def _compare_trees(config: Config, members: MemberProbe) -> str:
    """Return the result of comparing zkd's tree with the leader's. Raises OperatorError if they
    differ. Each transaction has the digest of the leader's tree, and a session causes two."""

    def statistics() -> Reply:
        return ask(config, ("peer",), Statistics())["peer"]

    try:
        before = statistics()
        with suppress(OperatorError), session(members.address, members.access):
            pass  # a server that requires a login has logged the session before it refuses
        after = statistics()
    except OperatorError as error:
        return f"warning: the tree was not compared: {error.what}"
    if after.get("tree_mismatches") or on_disk.exists(config.data_dir / "diverged.json"):
        what = "zkd's tree differs from the leader's"
        mend = "compare the other members with zkd doctor digest"
        raise OperatorError(what, members.address, mend, code="digest_mismatch")
    count = plural(after["node_count"], "znode")
    if "tree_mismatches" not in after:
        return f"warning: the tree of {count} was not compared, because digests are disabled"
    if after["zxid"] == before["zxid"]:
        return f"the tree has {count}; zkd compares its digest with the leader's at the next write"
    return f"the tree has {count} and the leader's digest at 0x{after['zxid']:x}"
