"""The run of a seed, as plain values: an ensemble, and episodes of faults that may overlap.

A plan names members by rank, because it cannot know who will lead. Rank 0 is the leader at the
beginning of the episode. The other voters follow in the order of their IDs, then the observers.
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from tests.faults.nemesis.kinds import KINDS, LASTING, NOT_FOR_APACHE, SHARED, Aim, Kind
from tests.faults.nemesis.topology import APACHE, ZKD, Topology, choose, choose_with_modes

MODES_FROM = 100
"""Lower seeds mix releases. From this seed on, ensembles have modes such as relays."""
ROLLBACKS_FROM = 200
"""From this seed on, volumes are also rolled back."""
SLOW_POWER_FROM = 300
"""From this seed on, the power also fails while a disk stalls."""
LASTING_FROM = 400
"""From this seed on, members also get the lasting faults of the scenes."""
EPISODES = 15
FAULTS_AT_ONCE = (1, 1, 1, 2, 3, 4, 4, 5)
BEGINS_S = (0.0, 1.5)
Link = tuple[int, int]
"""A sender and a receiver."""


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault. It begins `begins_s` after its episode."""

    kind: str
    members: tuple[int, ...]
    begins_s: float = 0.0
    lasts_s: float = 0.0
    amount: int = 0
    """Milliseconds of a delay or a period, percent of a loss or a core, seconds of a clock's jump,
    kbit/s of a narrow line, or the bytes above which packets are lost."""
    process: str = ""
    cuts: tuple[Link, ...] = ()

    @property
    def claims(self) -> set[tuple[str, int | None]]:
        return {
            (thing, None if thing in SHARED else member)
            for thing in KINDS[self.kind].claims
            for member in self.members
        }

    def on(self, sids: Sequence[int]) -> Fault:
        """This fault with server IDs in the place of ranks."""
        members = tuple(sids[rank] for rank in self.members)
        return replace(self, members=members, cuts=tuple((sids[a], sids[b]) for a, b in self.cuts))

    def __str__(self) -> str:
        cuts = " ".join(f"{sender}>{receiver}" for sender, receiver in self.cuts)
        whom = f"[{cuts or ' '.join(map(str, self.members))}]"
        words = (self.kind, self.process, str(self.amount or ""), whom)
        return f"{' '.join(filter(None, words))} at {self.begins_s:g} s for {self.lasts_s:g} s"


@dataclass(frozen=True, slots=True)
class Episode:
    """Faults that begin on a healthy ensemble. The ensemble must heal after the last one."""

    number: int
    faults: tuple[Fault, ...]


@dataclass(frozen=True, slots=True)
class Plan:
    seed: int
    topology: Topology
    episodes: tuple[Episode, ...]

    @property
    def kinds(self) -> set[str]:
        return {fault.kind for episode in self.episodes for fault in episode.faults}

    def without(self, kinds: Collection[str]) -> Plan:
        """This plan without some kinds of faults."""
        episodes = (
            Episode(one.number, tuple(fault for fault in one.faults if fault.kind not in kinds))
            for one in self.episodes
        )
        return replace(self, episodes=tuple(one for one in episodes if one.faults))

    def only(self, numbers: Collection[int]) -> Plan:
        """This plan with only some of its episodes."""
        return replace(self, episodes=tuple(e for e in self.episodes if e.number in numbers))

    def for_apache(self) -> Plan:
        """The same faults on Apache ZooKeeper alone, as far as they make sense there."""
        episodes = tuple(Episode(e.number, _safe_for_apache(e.faults)) for e in self.episodes)
        return Plan(self.seed, self.topology.all_apache(), episodes).without(NOT_FOR_APACHE)

    def __str__(self) -> str:
        lines = [f"seed {self.seed}: {self.topology}"]
        lines += [f"{e.number:3}  {'; '.join(map(str, e.faults))}" for e in self.episodes]
        return "\n".join(lines)


def plan(seed: int, *, small: bool = False, cold: bool = False) -> Plan:
    """The run of a seed. `small` machines run only this checkout, which has the bounds."""
    rng = random.Random(seed)
    topology = choose(rng) if seed < MODES_FROM else choose_with_modes(rng, seed)
    if small and not topology.has_modes:
        topology = replace(topology, releases=3 * ZKD, voters=3)
    topology = replace(topology, small=small, cold=cold)
    kinds = [kind for kind in KINDS.values() if kind.needs.met_by(topology)]
    first_seeds = {"roll-back": ROLLBACKS_FROM, "power-slow": SLOW_POWER_FROM}
    first_seeds |= dict.fromkeys(LASTING, LASTING_FROM)
    kinds = [kind for kind in kinds if seed >= first_seeds.get(kind.name, 0)]
    episodes = (Episode(number, _faults(rng, topology, kinds)) for number in range(1, EPISODES + 1))
    return Plan(seed, topology, tuple(episodes))


def _faults(rng: random.Random, topology: Topology, kinds: Sequence[Kind]) -> tuple[Fault, ...]:
    wanted = rng.choice(FAULTS_AT_ONCE)
    faults: list[Fault] = []
    while len(faults) < wanted:
        (kind,) = rng.choices(kinds, [kind.weight for kind in kinds])
        fault = _fault(rng, topology, kind)
        if not any(fault.claims & other.claims for other in faults):
            faults.append(fault if faults else replace(fault, begins_s=0.0))
    faults.sort(key=lambda fault: fault.begins_s)
    return _safe_for_apache(faults) if APACHE in topology.releases else tuple(faults)


def _safe_for_apache(faults: Sequence[Fault]) -> tuple[Fault, ...]:
    """An empty member of Apache ZooKeeper votes as if it had never acknowledged a write, so a wipe
    must be the only fault."""
    return tuple(fault for fault in faults if fault.kind == "wipe") or tuple(faults)


def _fault(rng: random.Random, topology: Topology, kind: Kind) -> Fault:
    members = _members(rng, topology, kind.aim)
    frontend = f"frontend {rng.randint(1, topology.frontends)}"
    processes = ("supervisor", frontend, "peer", "peer", "storage", "storage", "admin")
    return Fault(
        kind.name,
        members,
        begins_s=round(rng.uniform(*BEGINS_S), 2),
        lasts_s=round(rng.uniform(*kind.lasts_s), 2),
        amount=rng.choice(kind.amounts),
        process=rng.choice(processes) if kind.name.endswith("-process") else "",
        cuts=tuple(sorted(_cuts(rng, kind.name, members, topology.size))),
    )


def _members(rng: random.Random, topology: Topology, aim: Aim) -> tuple[int, ...]:
    """With Aim.ALL, the voters in random order and then the observers."""
    size, voters = topology.size, topology.voters
    if aim is Aim.ONE:
        return (0 if rng.random() < 0.45 else rng.randrange(1, size),)
    if aim is Aim.FOLLOWER:
        return (rng.randrange(1, voters),)
    if aim is Aim.OBSERVERS:
        return tuple(range(voters, size))
    if aim is Aim.SOME:
        return tuple(rng.sample(range(size), rng.randrange(2, size)))
    return (*rng.sample(range(voters), voters), *range(voters, size))


def _cuts(rng: random.Random, kind: str, members: Sequence[int], size: int) -> set[Link]:
    first = members[0]
    rest = [member for member in range(size) if member != first]
    if kind in ("isolate", "flapping", "long-cut", "strand", "cut-observers"):
        return _between(members, set(range(size)) - set(members))
    if kind == "halves":
        return _between(members[0::2], members[1::2])
    if kind == "bridge":
        return _between(members[1::2], members[2::2])
    if kind == "hub":
        return set(itertools.permutations(rest, 2))
    if kind == "one-way":
        sends = rng.random() < 0.5
        return {(other, first) if sends else (first, other) for other in rest}
    if kind == "random-links":
        links = list(itertools.permutations(range(size), 2))
        return set(rng.sample(links, rng.randint(1, len(links) // 2)))
    return set()


def _between(one: Iterable[int], other: Iterable[int]) -> set[Link]:
    return {link for a, b in itertools.product(one, other) for link in ((a, b), (b, a))}
