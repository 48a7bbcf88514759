"""The first seeds hold, and meet everything that can happen; `--sample` tries others."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.faults.simulation.mutations import recorded_lives
from tests.faults.simulation.plan import (
    BEATING,
    EARLY,
    EDITED,
    FLUSHED,
    GENTLE,
    LATE,
    LIMPING,
    MARKED,
    OPERATED,
    RECONFIGURED,
    RELAYED,
    RESUMED,
    STALE,
    STRANGERS,
    plan,
    seeds_with,
)
from tests.faults.simulation.run import run

SEEDS = range(300)

MET = [
    *("DIFF", "TRUNC", "SNAP", "epochs", "OBSERVING", "expired", "refused", "synced"),
    *("crash:torn", "crash:lost", "crash:kept", "crash points:output", "crash points:Append"),
    *("crash points:SaveEpochs", "crash points:InstallSnapshot", "crash points:Stream"),
    *("crash points:Truncate", "staged", "final before UPTODATE"),
    *("partitions", "one-way partitions", "connections cut", "losses", "stalls", "clock jumps"),
    *("hand-overs", "hand-overs refused", "trees differ", "leaders outvoted", "blackouts"),
    *("logs lost", "orphans", "ahead of the leader's disk", "oracle's words"),
    *("traps:ACKEPOCH", "traps:LEADERINFO", "traps:NEWLEADER", "traps:ACK", "traps:UPTODATE"),
]


def recorded_life(seed):
    with recorded_lives():
        return run(seed)


@pytest.fixture
def rerun(sources):
    """Returns the life in which a seed has found a fault. It must hold with today's rules too."""

    def both_lives(seed):
        assert run(seed).failure is None
        return sources.submit(recorded_life, seed).result()

    return both_lives


def test_nothing_is_lost_and_all_heal() -> None:
    assert [(r.plan.seed, r.failure) for r in map(run, SEEDS[:40]) if r.failure] == []


@pytest.mark.suite("faults")
def test_all_seeds_hold_and_meet_whatever_can_happen() -> None:
    results = [run(seed) for seed in SEEDS]
    assert [(r.plan.seed, r.failure) for r in results if r.failure] == []
    counts: Counter[str] = Counter()
    for result in results:
        counts += result.counts
    assert [what for what in MET if not counts[what]] == []
    assert counts["transactions"] > 100 * len(SEEDS) // 2


def test_members_may_change_meanwhile() -> None:
    """Also the leader, most voters at once, and while servers crash and networks break."""
    seeds = 30
    counts: Counter[str] = Counter()
    for seed in range(RECONFIGURED, RECONFIGURED + seeds):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    assert counts["reconfigurations"] > seeds // 2


def test_operators_may_edit_the_lists_meanwhile() -> None:
    """In the files of all servers or of some, and restart them in any order."""
    seeds = 10
    counts: Counter[str] = Counter()
    for seed in range(EDITED, EDITED + seeds):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    assert counts["edited lists serve"] > seeds


@pytest.mark.suite("faults")
def test_what_is_sent_before_a_connection_is_closed_may_arrive() -> None:
    """Then a leader that hands over is followed by the one that it names."""
    counts: Counter[str] = Counter()
    for seed in range(FLUSHED, FLUSHED + 30):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    assert counts["leaders appointed"] > 2


@pytest.mark.suite("faults")
def test_the_guarantees_hold_while_operators_change_volumes() -> None:
    """Also while disks stall and links are saturated, among all other faults."""
    counts: Counter[str] = Counter()
    with_old_volumes = (40043, 40073, 40091)
    for seed in (*range(OPERATED, OPERATED + 20), *with_old_volumes):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    met = (
        *("wiped volumes", "foreign volumes", "old volumes", "recoveries", "restores"),
        *("stalled disks", "saturated links", "strangers refused", "expiries checked"),
        *("leases ended", "side connections"),
    )
    assert [what for what in met if not counts[what]] == []


def test_no_empty_or_foreign_tree_is_served_while_a_member_has_the_data() -> None:
    seeds = 60
    counts = Counter()
    for seed in range(STRANGERS, STRANGERS + seeds):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    met = (
        *("wiped majorities", "wiped majorities beside a stranger with an ID", "foreign volumes"),
        *("wiped majorities beside a stranger without an ID", "foreign volumes without an ID"),
        *("strangers that run Apache ZooKeeper", "foreign data replaced"),
    )
    assert [what for what in met if not counts[what]] == []


@pytest.mark.suite("faults")
@pytest.mark.parametrize("seed", [203110, 203631, 953253])
def test_a_recovery_ends_the_stall_after_an_undetected_rollback(seed: int, rerun) -> None:
    assert rerun(seed).failure is None


@pytest.mark.suite("faults")
def test_some_servers_or_all_use_heartbeats() -> None:
    counts: Counter[str] = Counter()
    for seed in range(BEATING, BEATING + 10):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    met = ("silent leaders left", "trials:frozen leader", "trials:bad link")
    assert [what for what in met if not counts[what]] == []


def test_regions_return_to_one_stream() -> None:
    seeds = 6
    counts: Counter[str] = Counter()
    for seed in range(RELAYED, RELAYED + seeds):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    assert counts["relays joined"] > seeds


def test_connections_outlast_roles() -> None:
    """Mostly gentle lives, in which many do."""
    counts: Counter[str] = Counter()
    for seed in (*range(RESUMED + 1, RESUMED + GENTLE), *range(RESUMED, RESUMED + 100, GENTLE)):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    met = (
        *("resumed:in a later epoch", "resumed:in the same epoch", "resumed:syncs resent"),
        *("resumed:writes answered from the history", "resumed:writes resent"),
        *("closed:snapshot", "closed:no fence", "closed:SESSIONMOVED", "closed:lease"),
        *("closed:the client may have left", "closed:election.wait is over"),
        *("late requests of an old link", "clients that have moved unnoticed"),
        *("restarts of a peer with connections", "reads without a role", "watch events"),
    )
    assert [what for what in met if not counts[what]] == []


@pytest.mark.suite("faults")
def test_observers_serve_old_data() -> None:
    counts: Counter[str] = Counter()
    for seed in (
        *range(STALE, STALE + 18),
        *seeds_with("cut_observer", 4),
        *seeds_with("slow_observer", 4),
    ):
        result = run(seed)
        assert result.failure is None, f"seed {seed}: {result.failure}"
        counts += result.counts
    met = (
        *("connections cut off", "sessions attached without a leader", "sessions created again"),
        *("closed:a write or sync cannot reach the leader", "closed:the data are too old"),
        *("withheld replies sent", "relays joined"),
    )
    assert [what for what in met if not counts[what]] == []


def test_a_foreign_log_of_the_same_epoch_confirms_no_early_commit():
    """The leader took its last zxid for an acknowledgment."""
    assert run(1007653).failure is None


def test_a_decision_is_canceled_if_a_voters_id_excludes_its_candidate():
    assert run(1009615).failure is None


def test_old_volumes_are_found() -> None:
    results = [run(seed) for seed in range(MARKED, MARKED + 20)]
    assert {one.plan.seed: one.failure for one in results if one.failure} == {}
    for what in ("old volumes with witnesses", "old disks found"):
        assert any(one.counts[what] for one in results)


def test_followers_may_be_ahead_of_their_leader() -> None:
    results = [run(seed) for seed in range(EARLY, EARLY + 20)]
    assert {one.plan.seed: one.failure for one in results if one.failure} == {}
    for what in ("first deliveries by followers", "followers ahead of the leader"):
        assert any(one.counts[what] for one in results)


def test_servers_may_be_ahead_of_their_disks() -> None:
    results = [run(seed) for seed in range(LIMPING, LIMPING + 20)]
    assert {one.plan.seed: one.failure for one in results if one.failure} == {}
    for role in ("LEADING", "FOLLOWING", "OBSERVING"):
        assert any(one.counts[f"delivered ahead of the disk:{role}"] for one in results)


def test_replaced_leaders_are_asked_and_sessions_are_claimed() -> None:
    results = [run(seed) for seed in range(LATE, LATE + 20)]
    assert {one.plan.seed: one.failure for one in results if one.failure} == {}
    met = (
        *(f"asked under a deposed leader:{role}" for role in ("LEADING", "FOLLOWING", "OBSERVING")),
        *("deposed leaders with a pending reconfiguration", "claims accepted", "claims declined"),
    )
    assert [what for what in met if not any(one.counts[what] for one in results)] == []


def test_the_plans_are_of_every_kind() -> None:
    plans = [plan(seed) for seed in SEEDS]
    assert {p.voters for p in plans} == {2, 3, 4, 5, 6, 7}
    assert {p.voters for p in plans if p.oracle} == {2}
    assert {len(p.by_master) for p in plans} >= {0, 1, 2}
    assert any(p.groups for p in plans)


def traced(seed: int, hash_seed: str) -> bytes:
    done = subprocess.run(
        [sys.executable, "-m", "tests.faults.simulation", str(seed), "--trace"],
        env=os.environ | {"PYTHONHASHSEED": hash_seed},
        stdout=subprocess.PIPE,
        check=True,
    )
    return done.stdout


def test_a_seed_is_one_run_in_every_process() -> None:
    assert traced(5, "1") == traced(5, "2")
    assert traced(OPERATED + 7, "1") == traced(OPERATED + 7, "2")


LATER = ("blackout",)
"""Deeds that came after all of these seeds: with them they would live other lives."""

NAMED = {
    2911: "an observer and a voter without its database answered each other's votes for ever",
    8855: "a promise two epochs above the leader's keeps a server out for two elections",
    9119: "the same",
    9245: "an observer with a leader and a voter without one answered each other for ever",
    6670: "a request came to a server that had not yet heard that its leader was gone",
}


@pytest.mark.parametrize("seed", NAMED, ids=str)
def test_seeds_that_found_something(seed: int) -> None:
    """As they were."""
    assert run(seed, undone=("hand_over", "differ", *LATER)).failure is None, NAMED[seed]


def test_a_leader_that_was_contradicted_is_no_obstacle_afterwards() -> None:
    """It had a row more than all others, who sent it away where they needed its vote."""
    assert run(11161, undone=LATER).failure is None


def test_a_wiped_voter_does_not_elect_a_restored_one_that_has_missed_the_first_epoch(rerun) -> None:
    """The two settled a second ID, without the writes since the restore."""
    assert rerun(40866).failure is None


def test_a_wiped_voter_does_not_elect_one_that_crashed_before_the_first_transaction(rerun) -> None:
    """That one had neither a transaction nor a settled ID, and passed for a founder."""
    assert rerun(41806).failure is None


def test_an_ensemble_is_recovered_after_an_old_volume_has_cost_the_quorum(rerun) -> None:
    """Two of three voters put their data aside, and then wait for an operator."""
    assert rerun(41530).failure is None


def test_a_voter_of_a_lost_history_does_not_keep_the_others_from_electing(rerun) -> None:
    """It withheld its vote, and its mark made the restarted leader wait for that vote."""
    assert rerun(138313).failure is None


@pytest.mark.parametrize(("seed", "emptied"), [(101434, 2), (102694, 2), (137241, 1)])
def test_observers_stay_out_of_an_epoch_that_an_old_volume_has_repeated(seed, emptied, rerun):
    result = rerun(seed)
    assert (result.failure, result.counts["emptied observers"]) == (None, emptied)


def test_committed_data_is_put_aside_although_two_leaders_have_used_the_last_epoch(rerun) -> None:
    result = rerun(55866)
    assert not result.failure
    assert result.counts["put aside"]


def test_a_configuration_whose_transaction_never_came_is_not_activated(rerun) -> None:
    """A learner had it from NEWLEADER, and was elected."""
    assert rerun(43057).failure is None


def test_a_server_with_a_new_role_puts_nothing_aside(rerun) -> None:
    """It judged its leader by a vote from before the ensemble had an ID."""
    assert rerun(40975).failure is None


def test_an_empty_voter_counts_by_the_lists_of_a_candidate_that_keeps_the_same(rerun) -> None:
    """It counted by an edited list that had never served, and waited for a voter without a log."""
    assert rerun(48080).failure is None


def test_a_leader_that_is_elected_again_after_its_retirement_retires_again(rerun) -> None:
    """Until then a member did not find it, because all lists called it an observer."""
    assert rerun(46796).failure is None


def test_all_servers_rank_the_voters_of_a_list_alike_that_is_both_kept_and_proposed(rerun) -> None:
    """The servers that kept it voted for one candidate, and those that heard of it for another."""
    assert rerun(44372).failure is None


def test_a_server_that_has_missed_an_edit_makes_nobody_forget_the_edited_list() -> None:
    """Its configuration had the higher version, and an epoch then stood without that list."""
    assert run(21454).failure is None


def test_nobody_votes_for_what_a_server_was() -> None:
    """A server out of reach repeated the vote for one that had dropped its last rows since."""
    assert run(8961, undone=LATER).failure is None


@pytest.mark.parametrize("seed", [10628, 11575])
def test_the_best_vote_is_repeated_though_others_repeat_theirs(seed: int, rerun) -> None:
    """Members had been changed, and the server with the longest log was silent for ever."""
    assert rerun(seed).failure is None


def test_an_observer_that_becomes_a_voter_is_there_for_the_leader() -> None:
    """It asked followers alone, and none of them served before it had followed."""
    assert run(16513).failure is None


def test_a_server_that_must_not_lead_votes_for_none_that_has_to_refuse_it() -> None:
    """Its log was the longest, and its votes let the other two lead in turn, never together."""
    assert run(11368).failure is None
