"""The verdict on an ensemble of three voters, of which server 3 leads and server 1 is asked."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Any

import pytest

from tests.harness.errors import assert_facts
from zkd.base.errors import Reason
from zkd.base.jute.election import WaitReport
from zkd.config.servers import parse_membership
from zkd.ops.ensemble.reports import PROBLEMS_MAX, MemberReport, of_replies, of_symptoms
from zkd.ops.ensemble.verdict import Verdict, judge
from zkd.ops.local.members import Replies, Silence
from zkd.server.admin.standing import samples_of
from zkd.telemetry.metrics.render import monitor
from zkd.telemetry.status.problems import Problem, Symptoms
from zkd.telemetry.status.reasons import LATE, LEADER_ONLY, NO_LEADER, PEER_SILENT, Complaint

THREE = parse_membership("\n".join(f"server.{sid}=zk{sid}:2888:3888" for sid in (1, 2, 3)))
TIMEOUT = Silence("timeout", "it has stopped responding")
LOOKING = {"role": "looking", "serving": False, "reason": NO_LEADER, "leader_id": None}


def member(
    sid: int, metrics: dict[str, Any] | None = None, waits: str = "0 0 0", **fields: Any
) -> MemberReport:
    """`waits`: the seconds of a write, of the disk and of the CPU."""
    names = (f"zkd_{name}_wait_seconds" for name in ("write", "disk", "cpu"))
    gauges: dict[str, Any] = dict(zip(names, map(float, waits.split()), strict=False))
    if sid == 3:
        gauges["zkd_follower_lag_txns"] = {"1": 0, "2": 0}
    fields = {"role": "leader" if sid == 3 else "follower", "leader_id": 3} | fields
    return of_symptoms(sid, Symptoms(metrics=gauges | (metrics or {}), **fields), is_asked=sid == 1)


def leader(trips: str, waits: str = "0 0 0", **metrics: Any) -> MemberReport:
    by_id = dict(zip("12", map(float, trips.split()), strict=True))
    return member(3, {"zkd_learner_wait_seconds": by_id, **metrics}, waits)


def verdict(*special: MemberReport) -> Verdict:
    reports = {sid: member(sid) for sid in (1, 2, 3)} | {one.id: one for one in special}
    return judge(list(reports.values()), THREE)


def named(*special: MemberReport) -> list[tuple[str, int | None]]:
    return [(one.code, one.member) for one in verdict(*special).problems()]


def test_a_healthy_ensemble_has_no_problem() -> None:
    assert (named(), verdict().unknown) == ([], [])
    assert named(member(3, serving=False, reason=LEADER_ONLY)) == []


def test_each_members_own_problems_name_it() -> None:
    found = verdict(member(2, {"zkd_backup_failed": 1}), member(3, silent=["frontend 1"]))
    hung, backup = found.problems()
    assert (hung.code, hung.member, hung.severity) == ("process_silent", 3, "critical")
    assert_facts(hung.text, "Server 3", "frontend 1")
    assert_facts(backup.text, "Server 2")
    assert [one.code for one in found.of(2)] == ["backup_failed"]
    assert found.problems(without=[2]) == [hung]


def test_a_problem_can_be_about_another_member() -> None:
    port = Problem("warning", "some_port", "Server 3 cannot be reached.", "", None, 3)
    [found] = verdict(replace(member(2), problems=[port])).problems()
    assert (found.member, found.reporter) == (3, 2)


def test_a_problem_of_the_tree_is_listed_once() -> None:
    members = [member(sid, {"zkd_keeper_stored": 1}) for sid in (1, 2, 3)]
    assert named(*members) == [("keeper_stored", None)]
    assert verdict(*members).problems(without=[1]) == []


def test_a_member_that_does_not_answer_is_a_problem() -> None:
    frozen = MemberReport(2, silence=TIMEOUT)
    assert named(frozen) == [("member_silent", 2)], "the leader still has it"
    assert verdict(frozen).members[1].serving is None
    dropped = member(3, {"zkd_follower_lag_txns": {"1": 0}})
    assert named(frozen, dropped) == [("quorum_at_risk", None), ("member_down", 2)]
    assert named(MemberReport(3, silence=TIMEOUT)) == [("member_silent", 3)], "the others follow it"


@pytest.mark.parametrize("reason", ["unreachable", "timeout"])
@pytest.mark.parametrize("of_leader", ["answer", "apache", "unreachable"])
def test_without_the_leaders_table_a_member_that_runs_is_not_down(
    reason: Any, of_leader: Any
) -> None:
    def of_2(own: MemberReport, *connected: int) -> list[str]:
        answers = {3: {"role": "leader", "serving": True, "problems": []}}  # as 1.3.0 answers
        silent = {2: Silence(reason, "why")}
        if of_leader != "answer":
            answers, silent[3] = {}, Silence(of_leader, "why")
        replies = Replies(1, answers, silent, frozenset(connected))
        return [code for code, sid in named(own, *of_replies(replies).values()) if sid != 3]

    assert of_2(member(1)) == ["quorum_at_risk", "member_down"]
    assert of_2(member(1), 2) == ["member_silent"]
    closed = member(1, complaints=[Complaint("port_unreachable", "why", 2)])
    assert of_2(closed) == ["port_unreachable", "member_silent"]


def test_a_connection_outweighs_only_a_table_that_cannot_have_the_member() -> None:
    frozen = MemberReport(2, silence=TIMEOUT, is_connected=True)
    assert ("member_down", 2) in named(frozen, member(3, {"zkd_follower_lag_txns": {"1": 0}}))
    assert ("member_down", 2) in named(member(1, **LOOKING), frozen, replace(frozen, id=3))
    assert named(replace(frozen, id=4)) == [("member_silent", 4)], "another member may feed it"


@pytest.mark.parametrize("is_asked", [False, True])
def test_a_member_without_the_serving_leader_is_referred_to_their_link(is_asked: bool) -> None:
    cut_off = replace(member(1, **LOOKING), is_asked=is_asked)
    dropped = member(3, {"zkd_follower_lag_txns": {"2": 0}})
    (found,) = verdict(cut_off, dropped).of(1)
    assert found.runbook == "quorum-loss"
    assert_facts(found.action, "network", "server 3")


def test_apache_zookeeper_is_unknown_while_the_leader_has_it() -> None:
    apache = MemberReport(2, silence=Silence("apache", ""))
    assert (named(apache), verdict(apache).unknown) == ([], [2])
    assert ("member_down", 2) in named(apache, member(3, {"zkd_follower_lag_txns": {"1": 0}}))


def test_a_member_that_cannot_ask_blames_nobody_else() -> None:
    own = member(1, role="", serving=False, reason=PEER_SILENT, leader_id=None)
    others = (MemberReport(sid, silence=Silence("error", "it was not asked")) for sid in (2, 3))
    assert {sid for _, sid in named(own, *others)} == {1}


def test_a_lost_quorum_names_the_voters_that_are_down() -> None:
    down = [MemberReport(sid, silence=TIMEOUT) for sid in (2, 3)]
    outage, *rest = verdict(member(1, **LOOKING), *down).problems()
    assert_facts(outage.text, "quorum", 2, 3)
    assert [one.code for one in (outage, *rest)] == ["no_leader", "member_down", "member_down"]
    assert named(*(member(sid, **LOOKING) for sid in (1, 2, 3))) == [("no_leader", 1)]


def test_several_leaders_are_named() -> None:
    assert named(member(2, role="leader")) == [("several_leaders", 2), ("several_leaders", 3)]


@pytest.mark.parametrize(
    ("special", "code", "sid", "severity"),
    [
        ([member(2, waits="0 0.5 0")], "member_disk_slow", 2, "warning"),
        ([member(3, waits="0 4 0"), member(1, waits="2 0 0")], "member_disk_slow", 3, "critical"),
        ([member(2, waits="1.5 1 0.9"), leader("0 1")], "member_cpu_slow", 2, "critical"),
        ([leader("0.9 0.9", waits="0.9 0.9 0.9")], "member_cpu_slow", 3, "warning"),
        ([leader("0.01 0.8")], "member_network_slow", 2, "warning"),
        ([leader("0 0.8"), member(2, waits="")], "member_network_slow", 2, "warning"),
        ([leader("2 3")], "network_slow", None, "warning"),
        ([member(2, {"zkd_standing_aside": 1})], "standing_aside", 2, "warning"),
        ([member(2, serving=False, reason=LATE)], "member_not_serving", 2, "warning"),
    ],
)
def test_the_slow_member_is_named_with_the_cause(
    special: list[MemberReport], code: str, sid: int | None, severity: str
) -> None:
    [found] = verdict(*special).problems()
    assert (found.code, found.member, found.severity) == (code, sid, severity)


@pytest.mark.parametrize(
    ("report", "code"),
    [(WaitReport(20_000, 0), "member_disk_slow"), (WaitReport(2000, 7000), "member_cpu_slow")],
)
def test_a_slow_member_that_cannot_answer_is_named_with_its_cause(
    report: WaitReport, code: str
) -> None:
    silent = of_replies(Replies(1, silent={2: TIMEOUT}, waits={2: report}))[2]
    assert named(silent, leader("0 7")) == [(code, 2), ("member_silent", 2)]
    assert (code, 2) in named(silent, member(3, {"zkd_follower_lag_txns": {"1": 0}}))


def test_a_late_member_knows_its_link_if_the_leader_is_too_busy_to_time_it() -> None:
    late = member(2, waits="2 0 0", serving=False, reason=LATE)
    assert ("member_network_slow", 2) in named(late, leader("0 0"))


def test_a_probe_that_a_slow_member_has_missed_shows_no_closed_port() -> None:
    own = member(1, complaints=[Complaint("port_unreachable", "no answer", 2)])
    assert named(own, member(2, waits="0 0 2")) == [("member_cpu_slow", 2)]
    assert named(own, leader("0 1")) == [("member_network_slow", 2)]
    assert ("port_unreachable", 2) in named(own, member(2, waits="0 2 0"))


@pytest.mark.parametrize("waits", [("1 0.5 0", "1 0.3 0", "1 0.6 0"), ("2 1 1", "2 2 2", "3 1 1")])
def test_nobody_is_blamed_if_all_are_slow(waits: tuple[str, str, str]) -> None:
    followers = member(1, waits=waits[0]), member(2, waits=waits[1])
    assert named(*followers, leader("0.1 0.1", waits[2])) == []


def test_one_member_with_gauges_has_nobody_to_be_compared_with() -> None:
    assert named(member(1, waits="1 1 0"), member(2, waits=""), member(3, waits="")) == []


@pytest.mark.parametrize("of_others", ["", "0 6 0"])
def test_a_stalled_disk_is_critical_without_a_comparison(of_others: str) -> None:
    others = (member(sid, waits=of_others) for sid in (2, 3))
    [found] = verdict(member(1, waits="0 5 0"), *others).of(1)
    assert (found.code, found.severity) == ("member_disk_slow", "critical")


def test_the_followers_of_a_sick_leader_are_not_blamed() -> None:
    behind = {"zkd_follower_lag_txns": {"1": 20_000, "2": 30_000}}
    slow = member(1, rates={"write_p95_ms": 900})
    assert named(slow, member(3, behind)) == [("leader_unreachable", 3)]
    assert named(slow, leader("1 3", "0 1 1", **behind)) == [
        ("leader_unreachable", 3),
        ("member_cpu_slow", 3),
    ]
    closed = [Complaint("port_unreachable", "it cannot be reached", sid) for sid in (1, 2)]
    assert named(member(3, behind, complaints=closed)) == [("leader_unreachable", 3)]
    replaced = member(2, {"zkd_standing_aside": 1}, "0 0 1")
    assert named(slow, replaced) == [("standing_aside", 2), ("member_cpu_slow", 2)]
    stuck = {"serving": False, "reason": Reason("connecting", "it waits for server 3")}
    alone = member(3, serving=False, reason=Reason("awaiting_followers", "it waits"))
    found = named(replace(member(1, **stuck), is_asked=False), member(2, **stuck), alone)
    assert (found[0], {sid for _, sid in found}) == (("leader_unreachable", 3), {3})
    one_behind = member(3, {"zkd_follower_lag_txns": {"1": 0, "2": 30_000}})
    assert named(one_behind) == [("member_lags", 2)]


def test_mntr_shows_the_same_lag_as_a_dump() -> None:
    dump = {"zkd_follower_lag_txns": {"1": 0, "2": 30_000}}
    by_words = of_symptoms(3, Symptoms(role="leader", metrics=monitor(dump)), is_asked=False)
    assert named(by_words) == [("member_lags", 2)]


def test_what_another_member_sends_stays_text_and_makes_few_labels() -> None:
    rows = [
        asdict(Problem("x:y", f"code{number}", "\x1b[2J", "\n", "../\x1b", 1000 + number))
        for number in range(1000)
    ]
    rows[0]["code"] = 'a"b:c'
    answer = {"role": "follower", "serving": True, "problems": rows}
    found = verdict(*of_replies(Replies(1, {2: answer})).values())
    assert all(f"{one} {one.page}".isprintable() for one in found.problems())
    samples = samples_of(found, 1)
    assert len(samples) == PROBLEMS_MAX
    assert "2:complaint:warning:false" in samples
    assert {(key[0], key.count(":")) for key in samples} == {("2", 3)}
