"""A model of an ensemble's life, with real backups: a restore gives the right tree or refuses.

Members lag, get snapshots and are backed up while stopped. The ensemble is restored and recovered,
the clock jumps both ways, and files are lost. The suite `faults` runs many seeds and prints the
counts; RESTORE_SEEDS=FIRST-LAST chooses them.
"""

from __future__ import annotations

import os
import random
import shutil
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import pytest
from machines import EMPTY, Clock, Machine, Version, history_of, named, names_at

from tests.harness.variants import in_suite
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.ops.archive.history import Moment

STEPS = 30
LOSSES = 4
"""How often files are taken away from the backup of one seed."""
HOUR_MS = 3_600_000


@dataclass(frozen=True)
class Period:
    """The clock went from `begin` to `end` while the ensemble had one tree."""

    version: Version
    begin: int
    end: int
    jumped: bool


class World:
    """What has happened, and what the backups were given. In a `diligent` world the first member
    never lags, all that it logs is backed up, and writes show both ends of each jump."""

    def __init__(self, seed: int, directory: Path, clock: Clock) -> None:
        self.chance = chance = random.Random(seed)
        self.directory, self.clock, self.to = directory, clock, directory / "backup"
        self.diligent, self.jumps = chance.random() < 0.5, chance.random() < 0.6
        self.is_named = chance.random() < 0.7
        """Whether the data have an ID from the beginning; otherwise they may get it later."""
        self.ensemble = named(1) if self.is_named else EnsembleIdentity()
        self.size = chance.choice((1, 2, 3))
        self.machines = [self._machine().install(EMPTY, self.ensemble) for _ in range(self.size)]
        self.stopped: set[Machine] = set()
        self.version, self.epoch, self.life = EMPTY, 1, 0
        self.periods: list[Period] = []
        self.lives: dict[Machine, int] = dict.fromkeys(self.machines, 0)
        self.bases: dict[str, Version] = {}
        self.covered: set[Version] = set()
        self.known: dict[tuple[Version, int], tuple[int, int]] = {}
        """For a version in a life, the periods for which a backup knows that it was the tree."""
        self.began: dict[Version, tuple[int, int]] = {}
        """The life and the period in which a version was written."""
        self.last: tuple[int, int, Version] = (0, 0, EMPTY)
        self.backup(self.machines[0])
        self.write()

    def _machine(self) -> Machine:
        data = self.directory / f"data-{len(list(self.directory.iterdir()))}"
        return Machine(data, self.to, member=self.size > 1)

    def live(self) -> None:
        deeds = {self.write: 8, self.back_up_any: 8, self.lag: 3, self.catch_up: 2, self.elect: 1}
        deeds |= {self.restore: 1.5, self.recover: 0.5, self.settle: 0.5, self.jump: self.jumps * 2}
        for deed in self.chance.choices(list(deeds), list(deeds.values()), k=STEPS):
            deed()
        if self.diligent:
            self.backup(self.machines[0])

    def _move_clock(self, by_ms: int, *, jumped: bool = False) -> None:
        self.periods.append(Period(self.version, self.clock.ms, self.clock.ms + by_ms, jumped))
        self.clock.ms += by_ms

    def wait(self) -> None:
        self._move_clock(self.chance.randrange(3000, 60_000))

    def write(self, *, at_once: bool = False) -> None:
        for number in range(self.chance.randint(1, 3)):
            if number or not at_once:
                self.wait()
            self.version = self.version.next(self.clock.ms, self.epoch)
            self.began[self.version] = self.life, len(self.periods)
        for machine in self.machines:
            if machine not in self.stopped:
                machine.reach(self.version)
                if self.chance.random() < 0.4:
                    machine.flush()

    def jump(self) -> None:
        if self.diligent:
            self.write()
        by_ms = self.chance.choice((-1, 1)) * self.chance.choice((HOUR_MS // 12, 720 * HOUR_MS))
        for _ in range(self.chance.randint(1, 2)):  # the second jump sets the clock right
            self._move_clock(by_ms, jumped=True)
            by_ms = -by_ms
            if self.diligent or self.chance.random() < 0.5:
                self.write(at_once=self.diligent)
            else:
                self.back_up_any()

    def elect(self) -> None:
        self.epoch += 1

    def settle(self) -> None:
        if not self.ensemble.known:
            self.ensemble = named(self.life + 1, self.ensemble)
            for machine in set(self.machines) - self.stopped:
                machine.rename(self.ensemble)

    def lag(self) -> None:
        if self.size > 1:
            self.stopped.add(machine := self.chance.choice(self.machines[1:]))
            machine.flush()

    def catch_up(self) -> None:
        for machine in [one for one in self.machines if one in self.stopped][:1]:
            self.stopped.remove(machine)
            if self.lives[machine] != self.life or self.chance.random() < 0.5:
                machine.install(self.version, self.ensemble)
            machine.reach(self.version)
            machine.rename(self.ensemble)
            self.lives[machine] = self.life

    def back_up_any(self) -> None:
        self.backup(self.chance.choice(self.machines))

    def backup(self, machine: Machine) -> None:
        self.wait()
        serving = machine not in self.stopped
        done = machine.backup(serving=serving, snapshot=self.chance.random() < 0.25)
        assert not (done.contenders and self.is_named and self.lives[machine] == self.life)
        base = self.bases.setdefault(done.timeline, machine.flushed)
        sent = machine.version.all()[len(base.all()) :]
        self.covered |= {base, *sent} - {EMPTY}
        life = self.lives[machine]
        for version, following in zip(sent, [*sent[1:], None], strict=False):
            its_life, begin = self.began[version]
            end = begin
            if following is not None and self.began[following][0] == its_life:
                end = self.began[following][1]
            elif following is None and serving and its_life == life:
                end = len(self.periods)
            known = self.known.get((version, its_life), (0, 0))
            self.known[version, its_life] = max(known, (begin, end))
        self.last = max(
            self.last, (life, machine.version.zxid, machine.version), key=lambda one: one[:2]
        )

    def _renew(self, version: Version, ensemble: EnsembleIdentity) -> None:
        self.wait()
        self.version, self.epoch, self.life = version, ensemble.floor + 1, self.life + 1
        self.ensemble = ensemble
        self.stopped = set(self.machines)
        for machine in self.machines:
            machine.flush()

    def _serve(self, machine: Machine) -> None:
        self.lives[machine] = self.life
        if self.size > 1 and self.chance.random() < 0.3:
            self.backup(machine)  # before it has an ID
        self.stopped.remove(machine)
        if self.is_named:
            self.settle()
        if self.diligent:
            self.backup(machine)

    def restore(self) -> None:
        """Restore the first member from the backup, on its machine or on new ones."""
        if self.diligent:
            self.backup(self.machines[0])
        if not self.covered:
            return
        version = self.chance.choice(sorted(self.covered, key=lambda one: one.zxid))
        history = history_of(self.to)
        point = history.find(Moment(version.zxid))
        highest = max(history.highest_zxid(), self.epoch << 32)
        given_up = [*history.given_up(point), self.ensemble]
        if self.chance.random() < 0.3:
            self.machines = [self._machine().install(EMPTY, EnsembleIdentity())]
        self._renew(version, history.identity_at(point).renewed(highest, given_up))
        self._serve(self.machines[0].install(version, self.ensemble))
        while len(self.machines) < self.size:
            self.machines.append(self._machine().install(version, self.ensemble))
            self.lives[self.machines[-1]] = self.life

    def recover(self) -> None:
        """Continue with the log of one member, which may be behind."""
        survivor = self.chance.choice(self.machines)
        if self.size == 1 or self.lives[survivor] != self.life or survivor.version is EMPTY:
            return
        if self.diligent:
            self.backup(self.machines[0])
        self.machines.sort(key=lambda one: one is not survivor)
        self._renew(survivor.version, survivor.ensemble.renewed(self.epoch << 32, [self.ensemble]))
        survivor.rename(self.ensemble)
        self._serve(survivor)

    # -- the right answers ---------------------------------------------------------------------

    def questions(self) -> list[tuple[Moment, set[Version], bool]]:
        """Moments, each with its right trees and whether a whole backup has to know it."""
        found = [(Moment(), {self.last[2]}, self.is_named)]
        for version in self.chance.sample(list(self.began), min(5, len(self.began))):
            found.append((Moment(version.zxid), {version}, version in self.covered))
        for period in self.chance.sample(self.periods, 15):
            low, high = sorted((period.begin, period.end))
            found.append(self._at(self.chance.randrange(low + 1, high) + 0.5))
        return found

    def _at(self, time_ms: float) -> tuple[Moment, set[Version], bool]:
        passed = [(n, one) for n, one in enumerate(self.periods) if one.begin < time_ms < one.end]
        right = {one.version for _, one in passed}
        is_due = False
        for begin, end in self.known.values():
            if any(begin <= number < end for number, _ in passed):
                before, after = self.periods[:begin], self.periods[end:]
                is_due |= (
                    all(one.begin <= one.end for one in self.periods[begin:end])
                    and all(one.begin <= self.periods[begin].begin for one in before)
                    and all(one.end >= self.periods[end - 1].end for one in after)
                )
        return Moment(time_ms=time_ms), right, is_due and self.is_named

    def shown_at(self, moment: Moment) -> set[Version]:
        """The trees that there were when the clock really showed a time."""
        time_ms = moment.time_ms or 0
        running = (one for one in self.periods if not one.jumped)
        return {one.version for one in running if one.begin < time_ms < one.end}


def check(world: World, directory: Path, counts: Counter[str], lost: list[str]) -> None:
    history = history_of(directory)
    trees: dict[tuple[str, int], frozenset[str]] = {}
    for moment, right, is_due in world.questions():
        kind = "with lost files" if lost else "whole"
        try:
            point = history.find(moment)
            if (key := (point.timeline.name, point.zxid)) not in trees:
                trees[key] = names_at(point)
        except OperatorError as error:
            if is_due and not lost:
                raise AssertionError(f"{moment} is refused: {error}") from error
            counts[f"{kind}: refused"] += 1
            continue
        if world.diligent and not lost and (shown := world.shown_at(moment)):
            assert len(shown) == 1, f"{moment} was shown more than once, and gives {key}"
            right = shown
        assert trees[key] in {one.names() for one in right}, f"{moment}: {key} for {right}; {lost}"
        counts[f"{kind}: right"] += 1
        counts["whole: had to be answered"] += is_due and not lost


def run(seed: int, directory: Path, clock: Clock) -> Counter[str]:
    directory.mkdir()
    world = World(seed, directory, clock)
    world.live()
    names = sorted(path.name for path in world.to.iterdir())
    # The names of timelines are random, so the seed chooses among files in the order of writing.
    order = list(world.bases)
    names.sort(key=lambda name: order.index(name[:8]))
    counts = Counter(seeds=1, timelines=len(order), restores=world.life)
    counts["jumps"] = sum(one.jumped for one in world.periods)
    check(world, world.to, counts, [])
    for _ in range(LOSSES):
        lost = world.chance.sample(names, world.chance.randint(1, 3))
        left = [name for name in names if name not in lost]
        if {name[:8] for name in left} != set(order):
            continue  # nothing shows that a timeline has existed when all its files are lost
        damaged = directory / "damaged"
        damaged.mkdir()
        for name in left:
            (damaged / name).hardlink_to(world.to / name)
        check(world, damaged, counts, lost)
        counts["lost files"] += len(lost)
        shutil.rmtree(damaged)
    shutil.rmtree(directory)
    return counts


# 81: a recovered server's log begins with the empty tree. 367: a restore follows a corrected clock.
@pytest.mark.parametrize(
    "seed", [0, 1, 81, 367, *(in_suite("faults", seed) for seed in range(2, 6))]
)
def test_a_restore_gives_the_right_tree_or_refuses(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    counts = run(seed, tmp_path / "world", Clock(monkeypatch))
    assert counts["whole: right"]


@pytest.mark.suite("faults")
def test_many_restores_give_the_right_tree_or_refuse(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, last = map(int, os.environ.get("RESTORE_SEEDS", "0-399").split("-"))
    counts, failures = Counter[str](), []
    for seed in range(first, last + 1):
        try:
            counts += run(seed, tmp_path / str(seed), Clock(monkeypatch))
        except (AssertionError, OperatorError) as error:
            failures.append(f"seed {seed}: {error}")
    print("".join(f"\n{number:8}  {what}" for what, number in sorted(counts.items())))
    assert not failures, "\n".join(failures)
