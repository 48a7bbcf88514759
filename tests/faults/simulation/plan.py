"""What a seed decides before anything happens: who takes part, and how bad the world is.

Each seed turns on some of the faults and leaves others out, at rates of its own: what only a calm
world with one kind of fault shows, and what only a storm shows, both get their seeds.
"""

from __future__ import annotations

import dataclasses
import itertools
import random
from dataclasses import dataclass

from tests.faults.zab.group import SETTINGS, Group, membership
from zkd.config.servers import Membership
from zkd.zab.electing.election import OBSERVER_POLLS
from zkd.zab.leading.synchronize import DiffLimits
from zkd.zab.settings import ZabSettings

RECONFIGURED = 10_000
"""From this seed on members change. The seeds below were chosen for what they find without that."""
EDITED = 20_000
"""From this seed on operators edit the lists in the files, and restart servers in any order."""
FLUSHED = 30_000
"""From this seed on what a server sends before it closes a connection arrives, as a rule of TCP. In
the lives below it is lost. Of three lives one has no change of members, one has reconfigurations,
and one has edited lists."""
OPERATED = 40_000
"""From this seed on lives of all three kinds also have wiped, foreign and old volumes, recoveries,
restores, stalled disks, saturated links and holders of locks, and `guarantees.py` is checked."""
RESUMED = 50_000
"""From this seed up to BEATING the clients' connections outlast a role, and `ledger.py` is checked
too. These lives are shorter. Some have heartbeats, and a fifth have regions."""
GENTLE = 4
"""Few connections live through a storm, so every fourth of those seeds has none of `_STORMS`."""
_STORMS = (
    *("loss", "crash_at_write", "crash_at_output", "crash", "crash_twice", "blackout", "trap"),
    *("partition", "one_way", "orphan", "ahead", "forget", "differ", "jump", "slow_disks"),
    *("wipe", "foreign", "old_volume", "recover", "restore", "stall_disk", "saturate"),
)
BEATING = 60_000
"""From this seed on some servers or all use heartbeats and short elections."""
RELAYED = 90_000
"""From this seed on there are more observers, and the servers have regions."""
STALE = 100_000
"""From this seed on the connections of those lives outlast a role, observers serve old data, and
some clients own locks. These lives are the shortest."""
MARKED = 120_000
"""From this seed on some servers or all detect old disks, and volumes are often rolled back. These
lives are short, and have no trial."""
EARLY = 200_000
"""From this seed on some servers or all use early commits, and acks are often lost. Most of these
lives begin with three voters. They are short, and in half of them connections outlast a role."""
STRANGERS = 1_000_000
"""From this seed on those lives also have wiped majorities, and foreign volumes without an ID."""
LIMPING = 2_000_000
"""From this seed on some servers or all deliver ahead of their disks, and most lives have a disk
that stays slow. They are otherwise like those from EARLY or from STRANGERS on."""
LATE = 3_000_000
"""From this seed on some servers or all measure their waits, and stand aside. These lives are like
those from LIMPING on, and the links of one server at a time are slow."""

BOUNDS = (0, RECONFIGURED, EDITED, FLUSHED, OPERATED, RESUMED, BEATING, RELAYED, STALE, MARKED)
RANGES = [
    range(first, end)
    for first, end in itertools.pairwise((*BOUNDS, EARLY, STRANGERS, LIMPING, LATE, 4 * 10**6))
]

TIMEOUTS_MS = (400, 600, 1000, 2000, 4000)
"""Session timeouts, from 2 ticks to 20: below syncLimit and above it."""

_NOT_SHOWN = ("=0", "=0.0", "=False", "=()", "=", "=None")


@dataclass(frozen=True)
class Plan:
    """Chances are per message, write or output; weights are of one thing that is done now and then
    (`run.py`)."""

    seed: int
    voters: int
    observers: int
    by_master: tuple[int, ...]  # observers that ask followers
    groups: bool  # hierarchical quorums
    oracle: bool  # a pair of servers with an oracle
    clients: int
    rounds: int  # so often something is done
    delay_ms: tuple[int, int]
    late: tuple[float, int]  # chance, and how late
    loss: float
    repeats: float  # of the election's messages
    wire: bool
    disk_ms: int
    slow_disk_ms: int
    slow_disks: int  # so many servers have one
    snapshot_ms: int
    flush: float
    purge: float
    diff_rows_max: int
    snap_syncs_max: int
    diff_syncs_max: int
    epoch_wait_ms: int
    crash_at_write: float
    crash_at_output: float
    crash: int
    crash_leader: int
    crash_twice: int  # a server that has just come back, or a candidate's supporters
    partition: int
    one_way: int
    heal: int
    cut: int
    stall: int
    jump: int
    forget: int
    orphan: int
    ahead: int
    trap: int
    hand_over: int
    differ: int
    calm: int
    blackout: int
    reconfigure: int
    spares: int  # servers that the first configuration does not name
    edit: int
    versions: bool  # reconfigurations are enabled, whether there are any or not
    flushes: bool = False  # what was sent before a connection is closed arrives
    wipe: int = 0
    foreign: int = 0
    old_volume: int = 0
    recover: int = 0
    restore: int = 0
    stall_disk: int = 0
    saturate: int = 0
    identities: bool = False  # all servers know them from the start
    upgrade: int = 0  # or they learn to, one by one
    leases: bool = False  # each session is served only under its own lease
    side_connections: bool = False
    holders: tuple[int, ...] = ()  # the session timeout of each holder of a lock
    beating: tuple[int, ...] = ()  # the least heartbeat timeout of each server in turn; 0: none
    trial: str = ""  # what the healed ensemble has to bear at the end (`trials.py`)
    regions: tuple[tuple[int, ...], ...] = ()
    election_wait_ms: int | None = None  # None: the clients of `clients.py`
    staleness_ms: int = 0  # observer.maxStaleness
    local_clients: int = 0  # so many of the clients have local sessions
    delay_link: int = 0
    strand: int = 0
    restart_peer: int = 0
    fall_behind: int = 0
    marking: tuple[bool, ...] = ()  # whether each server in turn detects old disks
    committing_early: tuple[bool, ...] = ()  # whether each server in turn uses early commits
    lose_ack: int = 0
    measuring: tuple[bool, ...] = ()  # whether each server in turn measures its waits
    limp: int = 0
    wipe_majority: int = 0
    unnamed: int = 0  # a foreign volume without an ID
    delivering_ahead: tuple[bool, ...] = ()  # whether each server in turn delivers before its disk

    def group(self) -> Group:
        members = membership(self.voters, self.observers)
        if self.groups:
            members = grouped(members)
        group = Group(
            seed=self.seed,
            settings=self.settings(),
            members=members,
            by_master=self.by_master,
            spares=self.spares if self.reconfigure or self.edit else 0,
            leases=self.leases,
            election_wait_ms=self.election_wait_ms,
            staleness_ms=self.staleness_ms,
        )
        group.regions = tuple(frozenset(one) & frozenset(group.nodes) for one in self.regions)
        network = group.network
        network.delay_ms, network.loss, network.repeats = self.delay_ms, self.loss, self.repeats
        network.late_chance, network.late_ms = self.late
        network.wire = self.wire
        network.flushes = self.flushes
        group.guarantees.checked = self.seed >= OPERATED
        if self.identities:
            group.identifying = set(group.nodes)
        group.marking = set(itertools.compress(group.nodes, itertools.cycle(self.marking)))
        early = itertools.cycle(self.committing_early)
        group.committing_early = set(itertools.compress(group.nodes, early))
        group.measuring = set(itertools.compress(group.nodes, itertools.cycle(self.measuring)))
        ahead = itertools.cycle(self.delivering_ahead)
        group.delivering_ahead = set(itertools.compress(group.nodes, ahead))
        timeouts = zip(group.nodes, itertools.cycle(self.beating))
        group.beating = {sid: timeout_ms for sid, timeout_ms in timeouts if timeout_ms}
        group.snapshot_ms = self.snapshot_ms
        group.flush_chance, group.purge_chance = self.flush, self.purge
        group.disk_ms = dict.fromkeys(group.nodes, self.disk_ms)
        for sid in group.random.sample(sorted(members.servers), self.slow_disks):
            group.disk_ms[sid] = self.slow_disk_ms
        return group

    def settings(self) -> ZabSettings:
        return dataclasses.replace(
            SETTINGS,
            sync_limits=DiffLimits(self.diff_rows_max, -1),
            snap_syncs_max=self.snap_syncs_max,
            diff_syncs_max=self.diff_syncs_max,
            epoch_wait_ms=self.epoch_wait_ms or None,
            side_connections=self.side_connections,
            observer_master=bool(self.by_master),
            reconfig_enabled=self.versions,
            election=dataclasses.replace(
                SETTINGS.election,
                reconfig_enabled=self.versions,
                witness_ms=250,
                observer_polls=OBSERVER_POLLS if self.seed >= STRANGERS else 0,
                trusts_new_members=self.seed >= MARKED,
                authenticated=self.seed % 2 == 0,
            ),
        )

    def __str__(self) -> str:
        fields = [f"{field.name}={getattr(self, field.name)}" for field in dataclasses.fields(self)]
        return "  ".join(part for part in fields if not part.endswith(_NOT_SHOWN))


def grouped(members: Membership) -> Membership:
    """Three groups of voters, some of whom weigh twice, and of the last one nothing."""
    voters = sorted(line.id for line in members.voters())
    groups = {g: tuple(voters[g - 1 :: 3]) for g in (1, 2, 3)}
    weights = dict.fromkeys(voters, 1)
    weights[voters[0]] = 2
    if len(voters) > 5:
        weights[voters[-1]] = 0
    return Membership(members.servers, groups, weights)


def plan(seed: int) -> Plan:
    if seed >= LATE:
        return _with_late_members(seed)
    if seed >= LIMPING:
        return _with_limping_members(seed)
    if seed >= STRANGERS:
        return _with_strangers(seed)
    if seed >= EARLY:
        return _with_early_commits(seed)
    if seed >= MARKED:
        return _with_marks(seed)
    the_plan = _with_operations(seed)
    if seed < RESUMED:
        return the_plan
    if seed >= STALE:
        return _with_old_data(_with_lasting_clients(_with_heartbeats(the_plan, seed), seed))
    if seed >= BEATING:
        the_plan = _with_heartbeats(the_plan, seed)
        splits = seed >= RELAYED and seed % 3 == 0 and the_plan.trial
        return dataclasses.replace(the_plan, trial="split_region") if splits else the_plan
    beats = random.Random(f"beats {seed}").random() < (0.2 if seed % GENTLE else 0.5)
    return _with_lasting_clients(_with_heartbeats(the_plan, seed) if beats else the_plan, seed)


def sample(count: int, key: str) -> list[int]:
    """Return seeds from each range in turn. The key, such as a commit, determines them. The last
    range has five turns, because only its servers have all that a real server has."""
    rng, turns = random.Random(key), itertools.cycle(RANGES + 4 * RANGES[-1:])
    return [rng.choice(seeds) for seeds in itertools.islice(turns, count)]


def seeds_with(trial: str, count: int) -> list[int]:
    """The first seeds from STALE on that end with this trial."""
    seeds = (seed for seed in itertools.count(STALE) if plan(seed).trial == trial)
    return list(itertools.islice(seeds, count))


def _with_late_members(seed: int) -> Plan:
    dice = random.Random(f"late members {seed}")
    the_plan = plan(dice.randrange(LIMPING, LATE))
    measuring = tuple(bool(seed % 4) or dice.random() < 0.6 for _ in range(7))
    the_plan = dataclasses.replace(
        the_plan, seed=seed, measuring=measuring, limp=dice.choice((5, 20, 60))
    )
    is_alike = all(measuring) and the_plan.beating == (300,) and not the_plan.oracle
    if is_alike and dice.random() < 0.4:
        return dataclasses.replace(the_plan, trial="sick_leader")
    return the_plan


def _with_limping_members(seed: int) -> Plan:
    dice = random.Random(f"limping members {seed}")
    like = dice.randrange(EARLY, STRANGERS) if seed % 3 else dice.randrange(STRANGERS, LIMPING)
    the_plan = dataclasses.replace(plan(like), seed=seed)
    if dice.random() < 0.7:
        slow_ms = dice.choice((100, 200, 400))
        the_plan = dataclasses.replace(the_plan, slow_disks=1, slow_disk_ms=slow_ms)
    ahead = tuple(bool(seed % 4) or dice.random() < 0.6 for _ in range(7))
    has_trial = all(ahead) and not the_plan.oracle and dice.random() < 0.3
    return dataclasses.replace(
        the_plan, delivering_ahead=ahead, trial="slow_disk" if has_trial else ""
    )


def _with_strangers(seed: int) -> Plan:
    dice = random.Random(f"strangers {seed}")
    plans = (plan(dice.randrange(EARLY, STRANGERS)) for _ in itertools.count())
    the_plan = next(one for one in plans if one.identities and not one.oracle)
    if dice.random() < 0.7:  # most faults of volumes wait until the member lists agree
        the_plan = dataclasses.replace(the_plan, edit=0, reconfigure=0)
    return dataclasses.replace(
        the_plan,
        seed=seed,
        rounds=min(the_plan.rounds, 10),
        wipe_majority=dice.choice((5, 30)),
        unnamed=dice.choice((5, 30)),
        foreign=dice.choice((0, 5, 15)),
    )


def _with_early_commits(seed: int) -> Plan:
    dice = random.Random(f"early commits {seed}")
    plans = (plan(dice.randrange(MARKED, EARLY)) for _ in itertools.count())
    the_plan = next(one for one in plans if one.voters == 3 or seed % 5 == 0)
    the_plan = dataclasses.replace(the_plan, seed=seed, clients=2, rounds=2 * the_plan.rounds)
    if seed % 2 == 0:
        the_plan = _with_lasting_clients(the_plan, seed)
    return dataclasses.replace(
        the_plan,
        committing_early=tuple(bool(seed % 7) or dice.random() < 0.6 for _ in range(7)),
        lose_ack=dice.choice((0, 10, 30)),
        old_volume=the_plan.old_volume // 4,
    )


def _with_marks(seed: int) -> Plan:
    dice = random.Random(f"marks {seed}")
    like = dice.randrange(BEATING, RELAYED) if seed % 10 else dice.randrange(RELAYED, STALE)
    the_plan = plan(like)
    return dataclasses.replace(
        the_plan,
        seed=seed,
        marking=tuple(bool(seed % 4) or dice.random() < 0.7 for _ in range(7)),
        old_volume=0 if the_plan.oracle or the_plan.upgrade else dice.choice((0, 20, 60, 60)),
        clients=1,
        holders=the_plan.holders[:1] if seed % 5 == 0 else (),
        rounds=the_plan.rounds // 6,
        trial="",
    )


def _with_heartbeats(the_plan: Plan, seed: int) -> Plan:
    dice = random.Random(f"heartbeats {seed}")
    if dice.random() < 0.4:
        mixed = tuple(dice.choices((0, 0, 200, 300, 600), k=7))
        return dataclasses.replace(the_plan, side_connections=True, beating=mixed)
    trial = the_plan.trial and dice.choice((the_plan.trial, "frozen_leader", "bad_link"))
    return dataclasses.replace(the_plan, side_connections=True, beating=(300,), trial=trial)


def _with_lasting_clients(the_plan: Plan, seed: int) -> Plan:
    dice = random.Random(f"connections {seed}")
    wait_ms = dice.choice((0, 300, 1000, 3000, 3000, 3000, 3000, 3000))
    plain = wait_ms and the_plan.trial and dice.random() < 0.4
    the_plan = dataclasses.replace(
        the_plan,
        election_wait_ms=wait_ms,
        rounds=the_plan.rounds // 2,
        local_clients=dice.choice((0, 0, 1, 2)),
        delay_link=dice.randint(0, 12),
        strand=dice.randint(0, 4),
        fall_behind=dice.randint(0, 4),
        restart_peer=dice.randint(0, 3),
        trial="plain_election" if plain else the_plan.trial,
    )
    if seed % GENTLE:
        trial = the_plan.trial if dice.random() < 0.4 else ""
        return dataclasses.replace(the_plan, trial=trial, rounds=the_plan.rounds * 4 // 5)
    rare = dice.choice(("late_member", "old_snapshot"))
    return dataclasses.replace(
        the_plan,
        **dict.fromkeys(_STORMS, 0),
        trial=the_plan.trial and ("plain_election" if plain else rare),
        calm=min(the_plan.calm, 4),
    )


def _with_old_data(the_plan: Plan) -> Plan:
    dice = random.Random(f"old data {the_plan.seed}")
    trial = dice.choice(("", "", "cut_observer", "slow_observer", "unheard_owner"))
    return dataclasses.replace(
        the_plan,
        election_wait_ms=the_plan.election_wait_ms or 300,
        staleness_ms=dice.choice((1500, 4000, 60_000)),
        rounds=the_plan.rounds // 2,
        trial=the_plan.trial and trial,
    )


def _with_operations(seed: int) -> Plan:
    the_plan = _with_members(seed)
    if seed < OPERATED:
        return the_plan
    dice = random.Random(f"operations {seed}")

    def often(chance: float, most: int) -> int:
        return dice.randint(1, most) if dice.random() < chance else 0

    the_plan = dataclasses.replace(
        the_plan,
        stall_disk=often(0.4, 3),
        saturate=often(0.4, 3),
        identities=True,
        leases=True,
        # Behind an observer master the leases are exact only with side connections.
        side_connections=dice.random() < 0.7 or bool(the_plan.by_master or the_plan.regions),
        holders=tuple(dice.choices(TIMEOUTS_MS, k=dice.randint(0, 2))),
    )
    if the_plan.oracle:
        return the_plan
    the_plan = dataclasses.replace(
        the_plan, trial=dice.choice(("stalled_disk", "saturated_link", "cut_off"))
    )
    if dice.random() < 0.1:
        return dataclasses.replace(the_plan, identities=False, upgrade=dice.randint(3, 12))
    return dataclasses.replace(
        the_plan,
        wipe=often(0.5, 5),
        foreign=often(0.4, 4),
        old_volume=often(0.2, 8),
        recover=often(0.25, 2),
        restore=often(0.25, 2),
    )


def _with_regions(the_plan: Plan) -> Plan:
    """Mostly the observers are one region. Otherwise any servers, spares too, form two."""
    dice = random.Random(f"regions {the_plan.seed}")
    voters, observers = min(the_plan.voters, 5), dice.randint(2, 4)
    if the_plan.seed >= STALE and the_plan.seed % 5:  # old data need no large ensemble
        voters, observers = min(voters, 3), min(observers, 3)
        the_plan = dataclasses.replace(
            the_plan, groups=False, slow_disks=min(the_plan.slow_disks, voters)
        )
    abroad = tuple(range(voters + 1, voters + observers + 1))
    regions: tuple[tuple[int, ...], ...] = (abroad,)
    if dice.random() < 0.5:
        homes = {sid: dice.choice((0, 0, 1)) for sid in range(1, abroad[-1] + 5)}
        regions = tuple(tuple(sid for sid in homes if homes[sid] == n) for n in (0, 1))
    return dataclasses.replace(
        the_plan,
        voters=voters,
        observers=observers,
        by_master=abroad if dice.random() < 0.15 else (),
        regions=regions,
    )


def _with_members(seed: int) -> Plan:
    the_plan = dataclasses.replace(_plan(seed), flushes=seed >= FLUSHED)
    if seed >= RELAYED or (RESUMED <= seed < BEATING and seed % 5 == 3):
        the_plan = _with_regions(the_plan)
    if seed >= FLUSHED and seed % 3 == 0:
        return dataclasses.replace(the_plan, reconfigure=0, versions=False)
    if the_plan.oracle or seed < EDITED or (seed >= FLUSHED and seed % 3 == 1):
        return the_plan
    dice = random.Random(f"edits {seed}")
    versions = dice.random() < 0.4
    return dataclasses.replace(
        the_plan,
        edit=dice.randint(2, 10),
        spares=dice.randint(0, 4),
        versions=versions,
        reconfigure=dice.randint(1, 5) if versions and dice.random() < 0.5 else 0,
    )


def _plan(seed: int) -> Plan:
    dice = random.Random(f"plan {seed}")

    def some(chance: float, *values: float) -> float:
        return dice.choice(values) if dice.random() < chance else 0

    def often(chance: float, most: int) -> int:
        return dice.randint(1, most) if dice.random() < chance else 0

    oracle = dice.random() < 0.05
    voters = 2 if oracle else dice.choice((3, 3, 3, 4, 5, 5, 6, 7))
    observers = dice.randint(0, min(3, 7 - voters)) if dice.random() < 0.6 else 0
    sids = range(voters + 1, voters + observers + 1)
    by_master = tuple(sid for sid in sids if dice.random() < 0.4)
    the_plan = Plan(
        seed=seed,
        voters=voters,
        observers=observers,
        by_master=by_master,
        oracle=oracle,
        groups=voters >= 5 and dice.random() < 0.25,
        clients=dice.randint(1, 6),
        rounds=dice.randint(20, 60),
        delay_ms=dice.choice(((1, 5), (1, 20), (1, 20), (1, 80), (20, 150))),
        late=dice.choice(((0.0, 0), (0.0, 0), (0.02, 500), (0.1, 200), (0.01, 3000))),
        loss=some(0.3, 0.001, 0.005, 0.02),
        repeats=some(0.3, 0.05, 0.2),
        wire=dice.random() < 0.25,
        disk_ms=dice.choice((2, 15, 15, 60)),
        slow_disk_ms=dice.choice((100, 400, 1200)),
        slow_disks=dice.choice((0, 0, 1, 1, 2, voters - 1)),
        snapshot_ms=dice.choice((0, 30, 300)),
        flush=dice.choice((0.0, 0.1, 0.3, 0.8)),
        purge=some(0.6, 0.05, 0.3),
        diff_rows_max=dice.choice((3, 5, 20, 1000)),
        snap_syncs_max=dice.choice((1, 2, 10)),
        diff_syncs_max=dice.choice((1, 2, 100, 100)),
        epoch_wait_ms=dice.choice((0, 0, 100, 500)),
        crash_at_write=some(0.6, 0.003, 0.01, 0.05),
        crash_at_output=some(0.4, 0.0005, 0.002, 0.01),
        crash=often(0.6, 4),
        crash_leader=often(0.5, 3),
        crash_twice=often(0.3, 3),
        partition=often(0.5, 4),
        one_way=often(0.3, 3),
        heal=often(0.9, 8),
        cut=often(0.4, 4),
        stall=often(0.3, 3),
        jump=often(0.2, 2),
        forget=0 if oracle else often(0.15, 2),
        orphan=often(0.4, 3),
        ahead=often(0.4, 3),
        trap=often(0.5, 4),
        calm=dice.randint(1, 20),
        hand_over=often(0.4, 3),
        differ=often(0.3, 2),
        blackout=often(0.3, 2),
        reconfigure=0 if oracle or seed < RECONFIGURED else dice.randint(2, 8),
        spares=dice.randint(0, 3),
        edit=0,
        versions=False,
    )
    return dataclasses.replace(the_plan, versions=bool(the_plan.reconfigure))
