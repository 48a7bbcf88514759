"""What the simulation is worth: the protocol is broken in one way at a time, and it finds out.

`seeds` are fixed, and start shortly before the one that finds it where that is not among the first.
From 40,000 on they are a few that each find it, because those lives are longer.
`blind` leaves out the rules that would see the fault itself: then its result must show.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Executor
from contextlib import nullcontext
from dataclasses import dataclass

import pytest

from tests.faults.simulation.mutations import MUTATIONS, mutated, recorded_lives
from tests.faults.simulation.plan import (
    EARLY,
    EDITED,
    LATE,
    LIMPING,
    MARKED,
    RELAYED,
    STRANGERS,
    sample,
    seeds_with,
)
from tests.faults.simulation.run import Result, run
from tests.faults.simulation.volumes import ONE_HISTORY

TELLING = frozenset({"durable", "promises"})
"""The rules on what a server says, whatever comes of it."""
TAKING_PART = frozenset({"strangers", "history"})
"""The rules that see a stranger before its data are delivered."""


@dataclass(frozen=True)
class Case:
    name: str
    rules: frozenset[str]
    seeds: Sequence[int] = range(10)
    blind: frozenset[str] = frozenset()

    def __str__(self) -> str:
        return self.name.replace(" ", "-") + ("-blind" if self.blind else "")


def case(
    name: str, *rules: str, seeds: Sequence[int] = range(10), blind: frozenset[str] = frozenset()
) -> Case:
    return Case(name, frozenset(rules), seeds, blind)


EDITING = range(EDITED, EDITED + 20)
MARKING = range(MARKED, MARKED + 100)
AHEAD = range(EARLY, EARLY + 20)
STRANGE = range(STRANGERS, STRANGERS + 50)
SLOW = range(LIMPING, LIMPING + 60)
NEWEST = range(LATE, LATE + 60)
SPLIT = range(RELAYED, RELAYED + 30, 3)

CASES = [
    case("acknowledge before sync", "durable"),
    case("acknowledge before sync", "future", blind=TELLING),
    case("leader acknowledges before sync", "future"),
    case("promise before sync", "durable"),
    case("forget the promised epoch", "promises"),
    case("promise twice", "promises"),
    case("count an observer in a quorum", "leaders", "future"),
    case("skip trunc", "history", "future"),
    case("commit out of order", "history", "future", "sessions"),
    case("commit without a quorum", "future"),
    case("count stale acks", "future", seeds=range(250, 260)),
    case("commit before uptodate", "future", "history", "leaders", seeds=range(33, 43)),
    case("follow a leader that is behind", "history", "leaders", blind=TELLING),
    case("vote for what is not durable", "durable"),
    case("serve before the quorum", "leaders"),
    case("answer a sync at once", "syncs", seeds=range(26, 36)),
    case("forward out of order", "sessions"),
    case("install without the rows above", "durable", seeds=range(47, 57)),
    case("install without the rows above", "future", "history", blind=TELLING),
    case("commit a reconfiguration by the old quorum", "configurations", seeds=range(10018, 10030)),
    case("activate what is proposed", "configurations", seeds=range(10033, 10038)),
    case("lead by the edited list alone", "leaders", seeds=EDITING),
    case("forget the old list when an epoch begins", "leaders", "future", seeds=EDITING),
    case("count empty voters", "acknowledged", "history", "leaders", seeds=(40011, 40033, 40075)),
    case("count old disks", "acknowledged", "history", "leaders", seeds=MARKING),
    case("mark what is only sent", "accused", seeds=MARKING),
    case("admit strangers", "strangers", seeds=(40007, 40020, 40026)),
    case("admit strangers", "foreign", seeds=(40007, 40020, 40026), blind=TAKING_PART),
    case("found by a quorum", "empty", seeds=STRANGE, blind=ONE_HISTORY | {"identity"}),
    case("trust data without an id", "strangers", seeds=STRANGE),
    case("trust data without an id", "foreign", seeds=STRANGE, blind=TAKING_PART | ONE_HISTORY),
    case("let empty voters choose an ensemble", "foreign", seeds=(1000079, 1000366, 1000367)),
    case("take the id before the snapshot", "strangers", seeds=(1000041, 1000063, 1000070)),
    case("settle an id without a quorum", "identity", seeds=(40024, 40039)),
    case("put nothing aside", "aside", seeds=(40045, 40120)),
    case("ignore the floor", "zxids", seeds=(40015, 40037, 40054)),
    case("serve without a lease", "locks", seeds=(40001, 40006, 40009)),
    case("confirm without a quorum", "locks", seeds=(40002, 40022, 40029)),
    case("offer no side connection", "heartbeats", seeds=(40003, 40056, 40087)),
    case("overlook a stalled disk", "stalled disk", seeds=(40012, 40016, 40035)),
    case("resume without a barrier", "once", seeds=(50044,)),
    case("resume without a revalidation", "kept", seeds=(50024,)),
    case("resend without a fence", "once", seeds=(50000,)),
    case("resend everything", "once", seeds=(50012,)),
    case("resend nothing", "order", seeds=(50012,)),
    case("resume without a presence check", "abandoned", seeds=(50016,)),
    case("assume that replies arrive", "abandoned", seeds=(50016,)),
    case("confirm without resuming", "locks", seeds=(50008, 50012)),
    case("attach without a sync", "results", seeds=(50068,)),
    case("reply with sessionmoved", "results", "order", seeds=(50068,)),
    case("keep watches over a snapshot", "watches", seeds=(50068,)),
    case("keep writes over a snapshot", "once", seeds=(50136,)),
    case("read from an older snapshot", "reads", seeds=(50032, 50112)),
    case("go on behind a lost request", "order", seeds=seeds_with("cut_observer", 6)),
    case("spare no session", "spared", seeds=seeds_with("cut_observer", 6)),
    case("take any mark for delivered", "age", seeds=seeds_with("slow_observer", 6)),
    case("reply for the whole lease", "timers", seeds=seeds_with("unheard_owner", 6)),
    case("keep a second stream", "one stream", seeds=SPLIT),
    case("confirm at the relay", "locks", seeds=SPLIT),
    case("never suspect the leader", "silence", seeds=(60001, 60008, 60000)),
    case("agree with every suspicion", "silence", seeds=(60009, 60014, 60027)),
    case("commit early before the leaders sync", "future", seeds=AHEAD),
    case("deliver an early commit before sync", "future", seeds=AHEAD),
    case("commit early without a quorum", "future", seeds=AHEAD),
    case("forget early commits", "history", "rejoins", seeds=AHEAD),
    case("take an empty log for all that was delivered", "rejoins", seeds=(200017, 200049)),
    case("take an early commit for a real one", "future", seeds=SLOW),
    case("send no commit point", "slow disk", seeds=SLOW),
    case("never stand aside", "late leader", seeds=(3000011, 3000031, 3000054)),
    case("check no quorum", "syncs", "confirmations", seeds=NEWEST),
    case("let any follower vouch", "syncs", "confirmations", seeds=NEWEST),
    case("let an observer vouch", "syncs", "confirmations", seeds=NEWEST),
    case("vouch by the next configuration alone", "confirmations", seeds=NEWEST),
]


def lives(which: Case):
    return recorded_lives() if which.seeds[0] < STRANGERS else nullcontext()


def first_found(which: Case) -> Result | None:
    with lives(which), mutated(which.name):
        for seed in which.seeds:
            result = run(seed, without=which.blind)
            if result.failure:
                return result
    return None


@pytest.mark.suite("mutations")
@pytest.mark.parametrize("which", CASES, ids=str)
def test_a_broken_protocol_is_found_out(which: Case, sources: Executor) -> None:
    """The seed that finds the fault holds without the fault."""
    result = sources.submit(first_found, which).result()
    assert result is not None, f"not within {which.seeds}"
    assert result.rule in which.rules, result.failure
    with lives(which):
        assert run(result.plan.seed).failure is None


def failed_rules(name: str, seeds: Sequence[int]) -> list[str]:
    with mutated(name):
        return [run(seed).rule for seed in seeds]


@pytest.mark.suite("mutations")
def test_many_seeds_of_a_sample_find_a_stale_sync(sources: Executor) -> None:
    """Otherwise a sample without a failure would say little about the proof of leadership."""
    rules = sources.submit(failed_rules, "check no quorum", sample(20, "1")).result()
    assert rules.count("syncs") >= 4


def test_every_mutation_has_a_case() -> None:
    assert {which.name for which in CASES} == set(MUTATIONS)
