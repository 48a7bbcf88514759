"""The readers of transactions treat each kind of damage in the log as a gap."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import apsw
import pytest

from tests.harness.errors import raises
from tests.unit.ops.archive.machines import EMPTY, Clock, Machine, named, restored
from zkd.ops.apache.exporting import export
from zkd.ops.archive import recording, server
from zkd.ops.archive.changes import Wanted
from zkd.ops.archive.history import ArchiveHistory
from zkd.ops.archive.latest import last_changes
from zkd.ops.archive.segment import zxid_of
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local import processes
from zkd.ops.local.replaying import passing_damage
from zkd.ops.snapshots.taking import DEFAULT_FORMAT, take
from zkd.server.admin.observers.feed import Gap, ObservedLog
from zkd.storage.files import LOG_NAME
from zkd.storage.repair.check import check, with_harmless_repair

LAST = 400
CHANGE = "UPDATE txn SET body = CAST(body || 'x' AS BLOB) WHERE zxid"
DAMAGE = {
    "body": (f"{CHANGE} = 200", {200}),
    "first": (f"{CHANGE} = 1", {1}),
    "last": (f"{CHANGE} = {LAST}", {LAST}),
    "several": (f"{CHANGE} IN (7, 8, 10, 300)", {7, 8, 10, 300}),
    "checksum": (f"UPDATE txn SET crc = crc + 1 WHERE zxid = {LAST}", {LAST}),
    "missing": ("DELETE FROM txn WHERE zxid = 200", {200, 201}),
    "number": ("UPDATE txn SET body = 5 WHERE zxid = 200", {200}),
    "text": ("UPDATE txn SET body = CAST(body || x'ff' AS TEXT) WHERE zxid = 200", {200}),
    "page": ("", None),
}
"""A statement that causes the damage, and the zxids that can no longer be verified."""


@pytest.fixture(name="clock")
def _clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    return Clock(monkeypatch)


@pytest.fixture(name="machine")
def _machine(tmp_path: Path, clock: Clock) -> Machine:
    machine = Machine(tmp_path / "data", tmp_path / "to").install(EMPTY, named(1))
    machine.backup()
    version = EMPTY
    for _ in range(LAST):
        clock.ms += 10
        version = version.next(clock.ms)
    machine.reach(version)
    return machine


def execute(path: Path, statement: str) -> None:
    with closing(apsw.Connection(str(path))) as db:
        db.execute(statement)
        db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)


def damage(machine: Machine, kind: str) -> None:
    path = machine.data / LOG_NAME
    execute(path, DAMAGE[kind][0] or "PRAGMA user_version = 0")
    if kind == "page":
        content = bytearray(path.read_bytes())
        page_bytes = int.from_bytes(content[16:18], "big")
        content[content.rindex(machine.version.all()[199].body()) // page_bytes * page_bytes] = 99
        path.write_bytes(content)


def observed(machine: Machine) -> list[int]:
    zxids, after = [], 0
    with closing(ObservedLog(machine.data)) as log:
        while after < LAST:
            try:
                zxids += [zxid for zxid, _ in log.read(after)]
                after = zxids[-1]
            except Gap as damaged:
                after = damaged.upto
    return zxids


@pytest.mark.parametrize("kind", DAMAGE)
def test_the_history_and_observers_get_all_other_transactions(machine: Machine, kind: str) -> None:
    machine.flush()
    damage(machine, kind)
    for _ in ("from the log", "from the files"):
        with closing(ServerTimeline(machine.data, machine.data)) as timeline:
            assert timeline.spans()[-1].first > 0
            zxids = [zxid_of(body) for segment in timeline.segments() for body in segment]
            spanned = [range(span.first + 1, span.last + 1) for span in timeline.spans()]
            assert zxids == [zxid for span in spanned for zxid in span] == observed(machine)
            lost = set(range(1, LAST + 1)).difference(zxids)
            assert lost == DAMAGE[kind][1] if kind != "page" else 200 in lost and len(lost) < 100
            recording.seal(timeline, recording.origin_of(machine.config))


@pytest.mark.parametrize("kind", DAMAGE)
def test_a_search_from_the_end_continues_below_damage_that_it_finds(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    monkeypatch.setattr(server, "SEGMENT_BYTES", 1)  # the opening examines only the first rows
    machine.flush()
    damage(machine, kind)
    with closing(ServerTimeline(machine.data, machine.data)) as timeline:
        found = last_changes(ArchiveHistory([timeline], ""), Wanted("/", recursive=True), LAST)
    assert [change.zxid for change in found] == observed(machine)


@pytest.mark.parametrize("kind", DAMAGE)
def test_a_backup_gets_a_gap_and_one_snapshot(machine: Machine, clock: Clock, kind: str) -> None:
    machine.flush()
    damage(machine, kind)
    done = machine.backup()
    assert (done.gap, done.damage is not None, done.zxid) == (True, True, LAST)
    machine.write(clock)
    done = machine.backup()
    assert (done.snapshot, done.transactions) == (None, 1)
    assert restored(machine.to) == machine.version.names()


def test_a_damaged_checksum_within_a_segment_costs_nothing(machine: Machine) -> None:
    execute(machine.data / LOG_NAME, "UPDATE txn SET crc = crc + 1 WHERE zxid = 200")
    assert machine.backup().transactions == LAST


def test_a_damaged_time_does_not_look_like_another_servers_data(machine: Machine) -> None:
    recording.seal_history(machine.config)
    name = machine.backup().timeline
    execute(machine.data / LOG_NAME, f"UPDATE txn SET body = zeroblob(60) WHERE zxid = {LAST}")
    done = machine.backup()
    assert (done.timeline, done.gap, done.contenders) == (name, False, ())


@pytest.mark.parametrize("file", [LOG_NAME, "tree-1.db"])
def test_a_later_format_needs_a_later_release(machine: Machine, file: str) -> None:
    execute(machine.data / file, "UPDATE meta SET value = 99 WHERE key = 'format'")
    [finding] = check(machine.data, machine.data)
    assert finding.code == "unknown_format"
    assert "--replace" not in finding.mend


def test_repairs_that_lose_nothing_come_first(machine: Machine) -> None:
    damage(machine, "body")
    [finding] = check(machine.data, machine.data)
    assert with_harmless_repair(finding, is_running=False, is_member=False) == finding
    mend = with_harmless_repair(finding, is_running=True, is_member=True).mend
    assert mend.index("init --empty") < mend.index("--accept-log-end")


def test_a_backup_that_cannot_pass_the_damage_says_so_and_sends_no_snapshot(
    machine: Machine, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    damage(machine, "body")
    monkeypatch.setattr(machine, "flush", lambda: None)  # the server is stopped
    for _ in range(2):
        clock.ms += 30_000
        with raises("log_corrupt", "0xc7"):
            machine.backup(last=False)
    assert len(list(machine.to.glob("*-tree-*"))) == 1


@pytest.mark.parametrize("kind", ["body", "page"])
@pytest.mark.parametrize("command", ["snapshot", "export"])
def test_a_command_has_storage_flush_past_it(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, kind: str, command: str
) -> None:
    damage(machine, kind)
    monkeypatch.setattr(processes, "refresh_tree_file", lambda *_, **__: machine.flush())
    config, output = machine.config, tmp_path / "output"
    if command == "export":
        assert export(config, output, None, None, lambda *_: None).zxid == LAST
    else:
        assert passing_damage(config, take)(config, DEFAULT_FORMAT, output).zxid == LAST


def test_a_lasting_error_ends_a_replay_on_a_busy_server(
    machine: Machine, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replay() -> None:
        assert machine.write(clock).zxid < LAST + 10
        raise apsw.IOError

    monkeypatch.setattr(processes, "refresh_tree_file", lambda *_, **__: machine.flush())
    with pytest.raises(apsw.IOError):
        passing_damage(machine.config, replay)()
