"""A backup continues across new timelines from their beginnings, or reports a gap."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import pytest
from machines import EMPTY, Clock, Machine, Version, history_of, named, restored

from tests.harness.errors import raises
from zkd import cli
from zkd.ops.archive import recording
from zkd.ops.archive.manifest import ServerOrigin
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.backup.rounds import warnings_of
from zkd.ops.backup.verification import _read_all

ORIGIN = ServerOrigin("", "")


@pytest.fixture(name="clock")
def _clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    return Clock(monkeypatch)


@pytest.fixture(name="machine")
def _machine(tmp_path: Path, clock: Clock) -> Machine:
    machine = Machine(tmp_path / "data", tmp_path / "backup").install(EMPTY, named(1))
    machine.write(clock, 2)
    machine.backup()
    return machine


def seal(machine: Machine) -> None:
    with closing(ServerTimeline(machine.data, machine.data)) as server:
        recording.seal(server, ORIGIN)


def begin_history(machine: Machine, *, tree: bool = True) -> None:
    """Do what the server's recorder does in a new timeline."""
    with closing(ServerTimeline(machine.data, machine.data)) as server:
        recording.begin(server, ORIGIN, machine.flushed.zxid)
        if tree:
            server.put_snapshot(server.store)


def restore(machine: Machine, number: int, *, tree: bool = True) -> None:
    seal(machine)
    ensemble = named(number, machine.ensemble.renewed(machine.version.zxid))
    begin_history(machine.install(machine.version, ensemble), tree=tree)


def write(machine: Machine, clock: Clock) -> list[Version]:
    versions = [machine.write(clock) for _ in range(3)]
    machine.flush()
    return versions


def holds(machine: Machine, versions: list[Version]) -> None:
    for version in versions:
        assert restored(machine.to, zxid=version.zxid) == version.names()
    assert restored(machine.to) == machine.version.names()
    assert _read_all(list(history_of(machine.to).timelines), lambda *_: None)[1] == []


@pytest.mark.parametrize("restores", [1, 3])
def test_all_timelines_between_two_runs_are_sent(machine, clock, restores: int) -> None:
    versions = write(machine, clock)
    for number in range(restores):
        restore(machine, number + 2)
        versions += write(machine, clock)
    done = machine.backup()
    assert (done.gap, warnings_of(done), done.transactions) == (False, [], len(versions))
    holds(machine, versions)
    assert restored(machine.to, time_ms=versions[-4].time_ms + 1) == versions[-4].names()
    again = machine.backup()
    assert (again.gap, again.snapshot, again.transactions) == (False, None, 0)


@pytest.mark.parametrize("wiped", [False, True])
def test_the_timeline_after_a_synchronization_is_sent_whole(machine, clock, wiped: bool) -> None:
    version = machine.version
    begin_history(machine.install(EMPTY if wiped else version, machine.ensemble), tree=not wiped)
    machine.reach(version)
    versions = write(machine, clock)
    assert not machine.backup().gap
    holds(machine, versions)


def test_a_server_that_was_restored_on_another_host_continues(machine, clock, tmp_path) -> None:
    ensemble = named(2, machine.ensemble.renewed(machine.version.zxid))
    other = Machine(tmp_path / "other", machine.to).install(machine.version, ensemble)
    begin_history(other)
    versions = write(other, clock)
    assert not other.backup().gap
    holds(other, versions)


def test_a_first_backup_begins_with_the_present(tmp_path: Path, clock: Clock) -> None:
    machine = Machine(tmp_path / "data", tmp_path / "backup").install(EMPTY, named(1))
    write(machine, clock)
    restore(machine, 2)
    write(machine, clock)
    done = machine.backup()
    assert (done.gap, warnings_of(done), done.transactions) == (False, [], 0)


@pytest.mark.parametrize("ended", [False, True])
def test_a_beginning_without_a_snapshot_is_a_gap(machine, clock, ended: bool) -> None:
    restore(machine, 2, tree=False)
    write(machine, clock)
    if ended:
        restore(machine, 3)
    first, second = machine.backup(), machine.backup()
    assert (first.gap, second.gap) == (True, False)
    for done in (first, second):
        assert "backup_gap" in [warning.code for warning in warnings_of(done)]
    holds(machine, [])


@pytest.mark.parametrize("restores", [1, 2])
def test_no_beginning_takes_the_last_disk_space(machine, clock, monkeypatch, restores: int) -> None:
    versions = []
    for number in range(restores):
        restore(machine, number + 2)
        versions += write(machine, clock)
    nearly_full = shutil.disk_usage(machine.data)._replace(free=1 << 20)
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "disk_usage", lambda _: nearly_full)
        with raises("disk_full", "16 MB", " 1 MB"):
            machine.backup()
    assert sum(len(one.snapshots) for one in history_of(machine.to).timelines) == 1
    assert not machine.backup().gap
    holds(machine, versions)


def test_the_lost_end_of_an_earlier_timeline_is_a_gap(machine, clock) -> None:
    machine.write(clock)
    machine.purge()
    machine.write(clock)
    restore(machine, 2)
    done = machine.backup()
    assert done.gap
    assert done.shortfall_ms


def test_transactions_before_the_first_snapshot_are_reported_once(machine, clock) -> None:
    seal(machine)
    machine.install(machine.version, machine.ensemble)
    write(machine, clock)
    begin_history(machine)
    versions = write(machine, clock)
    done = machine.backup()
    assert (done.gap, warnings_of(done)) == (True, [])
    holds(machine, versions)


def test_a_timeline_that_keeps_the_log_leaves_no_gap(machine, clock) -> None:
    machine.purge()
    versions = write(machine, clock)
    seal(machine)
    machine.rename(named(2, machine.ensemble.renewed(machine.version.zxid)))
    begin_history(machine)
    versions += write(machine, clock)
    done = machine.backup()
    assert (done.gap, warnings_of(done)) == (False, [])
    holds(machine, versions)


@pytest.mark.parametrize("is_covered", [False, True])
def test_what_a_snapshot_from_the_leader_skips_is_a_gap(
    machine, clock, tmp_path, is_covered: bool
) -> None:
    """The member loses its log with one transaction that it had, and never gets three others."""
    leader = Machine(tmp_path / "leader", machine.to).install(EMPTY, machine.ensemble)
    leader.reach(machine.version)
    if is_covered:
        leader.backup()
    skipped = [machine.write(clock)]
    leader.reach(machine.version)
    skipped += write(leader, clock)
    if is_covered:
        leader.backup()
    begin_history(machine.install(leader.version, machine.ensemble))
    versions = write(machine, clock)
    assert [machine.backup().gap for _ in range(2)] == [not is_covered, False]
    holds(machine, versions + skipped * is_covered)
    for version in [] if is_covered else skipped[:-1]:
        for moment in ({"zxid": version.zxid}, {"time_ms": version.time_ms + 1}):
            with raises("moment_unavailable"):
                restored(machine.to, **moment)


def test_a_restore_to_a_later_state_leaves_no_gap(machine, clock) -> None:
    later = machine.version.next(clock.ms).next(clock.ms)
    seal(machine)
    begin_history(machine.install(later, named(2, machine.ensemble.renewed(later.zxid))))
    versions = write(machine, clock)
    assert not machine.backup().gap
    holds(machine, versions)


def test_a_later_restore_does_not_fill_the_gap_of_a_snapshot(machine, clock, tmp_path) -> None:
    """The restored timeline begins before the gap and ends after it, without its transactions."""
    before = machine.version
    later = before.next(clock.ms).next(clock.ms).next(clock.ms)
    identity = named(2, machine.ensemble.renewed(later.zxid))
    other = Machine(tmp_path / "other", machine.to).install(before, identity)
    other.backup()
    write(other, clock)
    other.backup()
    begin_history(machine.install(later, machine.ensemble))
    write(machine, clock)
    assert machine.backup().gap


def test_a_damaged_server_refuses_the_backup_of_another_ensemble(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    clock = Clock(monkeypatch)
    own, other = (
        Machine(tmp_path / f"data-{n}", tmp_path / f"backup-{n}").install(EMPTY, named(n))
        for n in (1, 2)
    )
    for machine in (own, other):
        machine.write(clock)
        machine.backup()
    (own.data / "tree-1.db").write_bytes(b"damaged" * 1000)
    target = ["--data", str(own.data), "--replace"]
    assert cli.main(["restore", str(other.to), *target]) == 2
    assert "--other-ensemble" in capsys.readouterr().err
    assert cli.main(["restore", str(own.to), *target]) == 0
