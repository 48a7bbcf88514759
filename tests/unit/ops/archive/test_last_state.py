"""Which server may write to a backup, and which state a restore takes from it."""

from __future__ import annotations

import json
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import pytest
from machines import BEGIN_MS, EMPTY, Clock, Machine, Version, history_of, named, restored

from tests.harness.errors import assert_facts, raises
from zkd import cli
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.config.kinds import DAY, HOUR
from zkd.ops.archive import recording
from zkd.ops.archive.history import ArchiveHistory, Moment
from zkd.ops.archive.manifest import Manifest, ServerOrigin
from zkd.ops.archive.recording import origin_of
from zkd.ops.archive.server import ServerTimeline
from zkd.storage import identity

pytestmark = pytest.mark.system

NAMELESS = EnsembleIdentity()


class Site:
    """Machines with one clock and one destination."""

    def __init__(self, directory: Path, clock: Clock) -> None:
        self.directory, self.clock, self.to = directory, clock, directory / "backup"

    def path(self) -> Path:
        return self.directory / f"data-{len(list(self.directory.iterdir()))}"

    def machine(
        self, ensemble: EnsembleIdentity, version: Version = EMPTY, *, member: bool = False
    ) -> Machine:
        return Machine(self.path(), self.to, member=member).install(version, ensemble)

    def backed_up(self, ensemble: EnsembleIdentity, *, member: bool = False) -> Machine:
        """A machine with three transactions, all in the backup."""
        machine = self.machine(ensemble, member=member)
        machine.write(self.clock, 3)
        machine.backup()
        return machine

    def files(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.to.iterdir()}

    def as_of_release_0_2(self) -> None:
        """Remove the keys that release 0.2 did not write."""
        for path in self.to.glob("*.json"):
            found = json.loads(path.read_text())
            path.write_text(
                json.dumps({k: found[k] for k in ("format", "origin", "zxid", "time_ms")})
            )


@pytest.fixture(name="site")
def _site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    return Site(tmp_path, Clock(monkeypatch))


def successor(machine: Machine, number: int) -> EnsembleIdentity:
    return named(number, machine.ensemble.renewed(machine.version.zxid))


# -- the last state ----------------------------------------------------------------------------


@pytest.mark.parametrize("lost", ["txns-0000000000000001-*", "txns-0000040100000001-*", "json"])
def test_a_lost_file_of_the_last_timeline_never_gives_an_earlier_one(site: Site, lost: str) -> None:
    machine = site.backed_up(named(1))
    machine.install(machine.version.all()[0], successor(machine, 2))
    for _ in range(2):
        machine.write(site.clock)
        name = machine.backup().timeline
    assert restored(site.to) == machine.version.names()
    next(site.to.glob(f"{name}?{lost}")).unlink()
    with pytest.raises(OperatorError, match=name):
        restored(site.to)


def test_the_snapshot_of_a_stopped_member_is_not_the_last_state(site: Site) -> None:
    ahead = site.backed_up(named(1), member=True)
    stopped = site.machine(named(1), ahead.version, member=True)
    missed = ahead.write(site.clock)
    ahead.write(site.clock)
    ahead.backup()
    site.clock.ms += HOUR
    stopped.backup(serving=False, snapshot=True)
    assert restored(site.to) == ahead.version.names()
    assert restored(site.to, time_ms=missed.time_ms + 1) == missed.names()
    with raises("moment_unavailable"):
        restored(site.to, time_ms=site.clock.ms - 1)


def test_a_damaged_file_of_another_member_does_not_prevent_a_restore(site: Site) -> None:
    first = site.backed_up(named(1), member=True)
    second = site.machine(named(1), member=True)
    second.reach(first.version)
    names = [machine.backup().timeline for machine in (first, second)]
    for damaged, sound in (names, names[::-1]):
        path = next(site.to.glob(f"{damaged}-txns-*"))
        content = path.read_bytes()
        path.write_bytes(content[:-5])
        history = history_of(site.to)
        assert history.passed_over(history.find(Moment(), sound)) == []
        path.write_bytes(content)


def test_a_member_that_is_behind_does_not_purge_the_last_state(site: Site) -> None:
    ahead = site.backed_up(named(1), member=True)
    keys = {"backup.keep.transactions": "7d"}
    stopped = Machine(site.path(), site.to, member=True, **keys)
    stopped.install(ahead.version.all()[0], named(1))
    site.clock.ms += 30 * DAY
    stopped.backup(serving=False)
    assert restored(site.to) == ahead.version.names()


def test_a_backup_with_a_clock_that_is_ahead_does_not_stay_the_last(site: Site) -> None:
    machine = site.backed_up(named(1))
    site.clock.ms += 30 * DAY
    machine.backup(snapshot=True)
    site.clock.ms -= 30 * DAY
    machine.install(machine.version.all()[0], successor(machine, 2)).write(site.clock)
    machine.backup()
    assert restored(site.to) == machine.version.names()


def test_a_restore_that_was_undone_before_it_served_is_not_the_last_state(site: Site) -> None:
    machine = site.backed_up(named(1))
    aside = machine.copy(site.path())
    machine.install(machine.version.all()[0], machine.ensemble.renewed(3)).backup()
    (aside.data / "backup").rename(aside.data / "earlier")
    (machine.data / "backup").rename(aside.data / "backup")
    between = aside.write(site.clock)
    aside.write(site.clock)
    assert not aside.backup().contenders
    assert restored(site.to) == aside.version.names()
    assert restored(site.to, time_ms=between.time_ms + 1) == between.names()


# -- times -------------------------------------------------------------------------------------


@pytest.mark.parametrize("source", ["backup", "log"])
def test_a_time_that_the_clock_has_skipped_and_then_shown_is_refused(
    site: Site, source: str
) -> None:
    machine = site.backed_up(named(1))
    before = machine.version.all()[1]
    site.clock.ms += HOUR
    machine.write(site.clock, 2)
    site.clock.ms -= HOUR
    asked = [site.clock.ms, machine.write(site.clock).time_ms + 1]
    site.clock.ms += 2 * HOUR
    after = machine.write(site.clock)
    machine.backup()
    with closing(ServerTimeline(machine.data, machine.data)) as server:
        history = history_of(site.to) if source == "backup" else ArchiveHistory([server], "")
        for time_ms in asked:
            with raises("moment_ambiguous", "clock", "0x3", "0x6"):
                history.find(Moment(time_ms=time_ms))
        for version in (before, after):
            assert history.find(Moment(time_ms=version.time_ms + 1)).zxid == version.zxid
        changes = history.changes("/", recursive=True, until=Moment(time_ms=asked[1]))
        assert [one.zxid for one in changes] == [1, 2, 3, 6]


def test_the_log_fills_in_what_the_history_has_dropped(site: Site) -> None:
    machine = site.machine(named(1))
    for _ in range(3):
        machine.write(site.clock, 2)
        with closing(ServerTimeline(machine.data, machine.data)) as server:
            files = list(recording.record(server, ServerOrigin("", ""), server.committed))
    for path in (machine.data / "history").glob("*.zst"):
        if path.name != files[0].name:
            path.unlink()
    with closing(ServerTimeline(machine.data, machine.data)) as server:
        changes = ArchiveHistory([server], "").changes("/", recursive=True)
        assert [one.zxid for one in changes] == [1, 2, 3, 4, 5, 6]
        assert sum(map(len, server.unbroken(0, 6))) == 6


# -- who may write -----------------------------------------------------------------------------


@pytest.mark.parametrize("ids", [(named(1), named(2)), (NAMELESS, named(2)), (NAMELESS, NAMELESS)])
@pytest.mark.parametrize("writes", [0, 5])
def test_another_ensemble_at_the_same_place_is_refused_until_it_takes_over(
    site: Site, ids: tuple[EnsembleIdentity, EnsembleIdentity], writes: int
) -> None:
    """Without writes it is a server that has lost its data."""
    machine = site.backed_up(ids[0])
    original, before = machine.copy(site.path()), site.files()
    (machine.data / "backup").rename(site.path())
    machine.install(EMPTY, ids[1]).write(site.clock, writes)
    with raises("other_ensemble", "--from-backup", "--take-over"):
        machine.backup()
    assert site.files() == before
    machine.backup(take_over=True)
    assert not machine.backup().contenders
    assert restored(site.to) == machine.version.names()
    with raises("taken_over"):
        original.backup()
    original.backup(take_over=True)
    assert restored(site.to) == original.version.names()


def test_a_fork_is_refused(site: Site) -> None:
    original = site.backed_up(named(1))
    before, fork = site.files(), original.copy(site.path())
    for ensemble in (original.ensemble.forked(), named(2, original.ensemble.forked())):
        fork.rename(ensemble)
        with raises("other_ensemble"):
            fork.backup()
    assert site.files() == before


@pytest.mark.parametrize("first", ["original", "copy"])
def test_a_plain_copy_gets_its_own_timeline_and_both_are_warned(site: Site, first: str) -> None:
    original = site.backed_up(named(1))
    copy = original.copy(site.path())
    both = [original, copy] if first == "original" else [copy, original]
    for _ in range(3):
        for machine in both:
            machine.write(site.clock)
        rounds = [machine.backup() for machine in both]
    assert all(done.contenders and done.snapshot is None for done in rounds)
    for moment in ({}, {"zxid": 5}, {"time_ms": both[0].version.time_ms}):
        with pytest.raises(OperatorError, match="--timeline"):
            restored(site.to, **moment)
    for machine, done in zip(both, rounds, strict=True):
        assert restored(site.to, done.timeline) == machine.version.names()
    assert not original.backup(take_over=True).contenders
    assert restored(site.to) == original.version.names()
    with raises("taken_over"):
        copy.backup()


@pytest.mark.parametrize("copied", ["taker", "fellow"])
@pytest.mark.parametrize("before", ["", "fellow", "copy takes over"])
@pytest.mark.parametrize("lead", [-1, 0, 1])
@pytest.mark.system
def test_a_take_over_locks_out_the_copy_and_no_other_member(
    site: Site, copied: str, before: str, lead: int
) -> None:
    """`lead`: the number of transactions by which the other member is ahead of the taker."""
    taker = site.backed_up(named(1), member=True)
    fellow = site.machine(named(1), member=True)
    fellow.reach(taker.version)
    fellow.backup()
    copy = (taker if copied == "taker" else fellow).copy(site.path())
    copy.write(site.clock, 2)
    copy.backup()
    fellow.reach(taker.write(site.clock, 2))
    if before:
        fellow.backup()
    if before == "copy takes over":
        taker.backup()
        copy.backup(take_over=True)
        with raises("taken_over"):
            fellow.backup()
    taker.write(site.clock)
    taker.flush()
    taker.backup(take_over=True)
    if lead >= 0:
        fellow.reach(taker.version)
        fellow.write(site.clock, lead)
    for _ in range(2):
        assert not fellow.backup().contenders
        with raises("taken_over"):
            copy.backup()
        last = max(taker.version, fellow.version, key=lambda one: one.zxid)
        assert restored(site.to) == last.names()
        taker.reach(last)
        fellow.reach(taker.write(site.clock))
        assert not taker.backup().contenders


def test_a_copy_that_has_all_transactions_of_the_taker_is_locked_out(site: Site) -> None:
    original = site.backed_up(named(1), member=True)
    copy = original.copy(site.path())
    copy.write(site.clock)
    copy.backup()
    original.backup(take_over=True)
    with raises("taken_over"):
        copy.backup()
    assert restored(site.to) == original.version.names()


def test_a_member_that_began_as_a_copy_of_another_shares_the_destination(site: Site) -> None:
    first = site.backed_up(named(1), member=True)
    second = first.copy(site.path())
    first.write(site.clock)
    first.backup()
    second.backup(serving=False)
    second.install(first.write(site.clock), named(1))
    for machine in (second, first, second, first):
        assert not machine.backup().contenders
    assert restored(site.to) == first.version.names()


def test_a_continuous_backup_notices_a_copy_at_once(site: Site) -> None:
    original = site.backed_up(named(1))
    sender, copy = original.sender(), original.copy(site.path())
    name = original.backup(sender, last=False).timeline
    copy.write(site.clock)
    assert copy.backup().timeline == name
    original.write(site.clock, 2)
    done = original.backup(sender, last=False)
    assert done.contenders
    assert restored(site.to, done.timeline) == original.version.names()


@pytest.mark.parametrize("same_state", [False, True])
def test_a_restored_server_continues_the_backup_unless_the_original_lives_on(
    site: Site, same_state: bool
) -> None:
    original = site.backed_up(named(1))
    new = original.copy(site.path()) if same_state else Machine(site.path(), site.to)
    new.install(original.version.all()[1], successor(original, 2)).write(site.clock)
    assert not new.backup().contenders
    assert original.backup().contenders  # it is stopped, and its timer runs
    assert restored(site.to) == restored(site.to, time_ms=site.clock.ms) == new.version.names()
    original.write(site.clock)
    assert original.backup().contenders
    with raises("moment_ambiguous", "--timeline"):
        restored(site.to)
    original.backup(take_over=True)
    assert restored(site.to) == original.version.names()


def test_an_upgraded_server_continues_and_a_new_machine_restores(site: Site) -> None:
    machine = site.backed_up(NAMELESS)
    site.as_of_release_0_2()
    (timeline,) = history_of(site.to).timelines
    machine.rename(named(1))
    machine.write(site.clock)
    done = machine.backup()
    assert (done.timeline, done.snapshot, done.contenders) == (timeline.name, None, ())
    assert history_of(site.to).find(Moment()).ensemble == named(1)
    site.as_of_release_0_2()
    new = site.machine(named(2, NAMELESS.renewed(4)), machine.version.all()[0])
    new.write(site.clock)
    assert not new.backup().contenders
    assert restored(site.to) == new.version.names()


def test_members_without_an_identity_are_recognized_by_their_data(site: Site) -> None:
    first = site.backed_up(NAMELESS, member=True)
    late = site.machine(NAMELESS, first.write(site.clock, 2), member=True)
    late.write(site.clock)
    assert not late.backup().contenders
    assert restored(site.to) == late.version.names()


def test_timelines_of_release_0_2_are_not_ordered_by_their_times_alone(site: Site) -> None:
    precious = site.backed_up(NAMELESS)
    site.machine(NAMELESS).backup(take_over=True)
    site.as_of_release_0_2()
    with pytest.raises(OperatorError, match="--timeline"):
        restored(site.to)
    assert restored(site.to, precious.backup(take_over=True).timeline) == precious.version.names()


def test_a_wildcard_address_is_not_shared_with_other_machines(tmp_path: Path) -> None:
    (tmp_path / "myid").write_text("1")
    lines = {"server.1": "0.0.0.0:2888:3888", "server.2": "zk2:2888:3888"}
    machine = Machine(tmp_path, tmp_path, initLimit="5", syncLimit="2", **lines)
    assert "0.0.0.0:2888" not in origin_of(machine.config).members


def test_a_manifest_keeps_the_keys_that_release_0_2_reads() -> None:
    manifest = Manifest(ServerOrigin("zk1", "/d"), 3, 9, named(1), ("0000000a",), first=0)
    assert Manifest.decode(manifest.encode(), "") == manifest
    origin = {"host": "zk1", "data_dir": "/d", "server": 0, "members": []}
    known = {"format": 1, "origin": origin, "zxid": 3, "time_ms": 9}
    assert known.items() <= json.loads(manifest.encode()).items()


# -- reach -------------------------------------------------------------------------------------


def test_a_backup_is_short_while_its_gap_is_within_the_kept_time(site: Site) -> None:
    machine = Machine(site.path(), site.to, **{"backup.keep.transactions": "7d"})
    machine.install(EMPTY, named(1)).write(site.clock)
    assert machine.backup().shortfall_ms == 0  # it is young, and has lost nothing
    machine.write(site.clock, 2)
    machine.purge()
    assert machine.backup().shortfall_ms == 7 * DAY
    for days in (2, 0):
        site.clock.ms += 5 * DAY
        machine.write(site.clock)
        machine.flush()
        assert round(machine.backup().shortfall_ms / DAY) == days


@pytest.mark.parametrize("omit", [(), ("/other",)])
def test_a_damaged_tree_gets_neither_into_a_backup_nor_into_the_history(site: Site, omit) -> None:
    machine = site.backed_up(named(1))
    machine.flush()
    with closing(apsw.Connection(str(machine.data / "tree-1.db"))) as db:
        db.execute("UPDATE node SET data = x'01' WHERE name = ?", (machine.version.name,))
    before = site.files()
    with raises("row_damaged", machine.version.name) as raised:
        machine.backup(snapshot=True)
    assert raised.value.where == str(machine.data / "tree-1.db")
    assert site.files() == before
    with closing(ServerTimeline(machine.data, machine.data, omit=omit)) as server:
        with raises("row_damaged", machine.version.name):
            server.put_snapshot(server.store)
        assert server.store.names() == []


# -- the command -------------------------------------------------------------------------------


def test_a_restore_prints_what_it_has_chosen(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    machine = site.backed_up(named(1))
    first = machine.backup().timeline
    machine.install(machine.version, successor(machine, 2)).write(site.clock)
    second = machine.backup().timeline
    restore = ["restore", str(site.to), "--at", "2", "--data"]
    assert cli.main([*restore, str(site.path())]) == 0
    lines = capsys.readouterr().out.splitlines()
    when = "2027-01-15T08:00:20.000Z"
    assert_facts(lines[0], "0x2", when, first, named(1))
    assert_facts(lines[1], second, named(2))
    assert cli.main([*restore, str(site.path()), "--json"]) == 0
    chosen = {"time": when, "timeline": first, "ensemble_id": named(1).id, "passed_over": [second]}
    assert chosen.items() <= json.loads(capsys.readouterr().out).items()


@pytest.mark.parametrize("ensemble", [named(2), NAMELESS])
def test_a_restore_refuses_another_ensemble_at_the_same_place(
    site: Site, ensemble: EnsembleIdentity, capsys: pytest.CaptureFixture[str]
) -> None:
    machine = site.backed_up(named(1))
    machine.install(EMPTY.next(BEGIN_MS), ensemble)
    assert cli.main(["restore", str(site.to), "--data", str(machine.data), "--replace"]) == 2
    assert "--other-ensemble" in capsys.readouterr().err
    assert identity.read(machine.data) == ensemble


def test_a_fork_that_goes_back_to_before_the_fork_stays_a_fork(site: Site) -> None:
    machine = site.machine(named(1))
    machine.write(site.clock, 3)
    with closing(ServerTimeline(machine.data, machine.data)) as server:
        recording.seal(server, ServerOrigin("", ""))
    machine.purge()
    machine.rename(named(2, machine.ensemble.forked()))
    assert cli.main(["restore", "--data", str(machine.data), "--at", "2", "--replace"]) == 0
    renewed = replace(identity.read(machine.data), floor=0)
    assert renewed == EnsembleIdentity(former=(named(2).id,), copy_of=(named(1).id,))


@pytest.mark.parametrize("source", ["backup", "snapshot"])
def test_a_fork_that_takes_the_later_data_of_its_original_stays_a_fork(
    site: Site, source: str
) -> None:
    original = site.backed_up(named(1))
    fork = original.copy(site.path())
    fork.rename(named(2, original.ensemble.forked()))
    original.install(original.version, successor(original, 3))
    original.write(site.clock)
    original.backup()
    path = site.to if source == "backup" else original.data / "tree-1.db"
    restore = ["restore", str(path), "--data", str(fork.data), "--replace", "--other-ensemble"]
    assert cli.main(restore) == 0
    renewed = identity.read(fork.data)
    assert replace(renewed, floor=0) == EnsembleIdentity(
        former=(named(2).id,), copy_of=(named(1).id,)
    )
    assert renewed.floor > original.version.zxid >> 32


@pytest.mark.parametrize("after_loss", [named(2), NAMELESS])
def test_a_server_without_its_data_is_refused_where_files_cannot_be_read(
    site: Site, after_loss: EnsembleIdentity
) -> None:
    keys = {"backup.to": "", "backup.put": f"cat > {site.to}/{{name}}"}
    machine = Machine(site.path(), site.to, **keys).install(EMPTY, named(1))
    machine.write(site.clock, 3)
    machine.backup()
    machine.install(machine.version, successor(machine, 3))
    machine.backup()
    before = site.files()
    machine.install(EMPTY, after_loss).write(site.clock)
    with raises("other_ensemble", "--take-over"):
        machine.backup()
    assert site.files() == before
    machine.backup(take_over=True)
    machine.backup()
    assert restored(site.to) == machine.version.names()


def test_an_upgraded_server_takes_its_old_backup_without_a_common_znode(site: Site) -> None:
    machine = site.machine(NAMELESS)
    machine.write(site.clock, 3)
    machine.backup()
    site.as_of_release_0_2()
    with closing(ServerTimeline(machine.data, machine.data)) as server:
        recording.seal(server, ServerOrigin("", ""))
    machine.install(EMPTY.next(BEGIN_MS), named(1))
    assert cli.main(["restore", str(site.to), "--data", str(machine.data), "--replace"]) == 0
