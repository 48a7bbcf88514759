"""Early commits: who gets them, when, and what a leader does if their recipient comes back."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from role_support import FINAL, NEW, OLD, configuration, reconfig

from tests.faults.zab.group import membership
from tests.faults.zab.hand import SETTINGS, Hand, ack_epoch, bare, of, sent
from tests.faults.zab.rows import rows
from zkd.base.jute.quorum import Kind, LearnerInfo
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.progress import DiskMarks

EARLY = replace(SETTINGS, early_commits=True)
ASKS = {"early_commits": True}
AGAIN = 9
"""The connection of a learner that comes back. A first connection has the number of its server."""


class Leading(Hand):
    """Server 3 leads epoch 2 with all other members, which state `facts` beside their identity.
    With None, or if they are among `apache`, they state nothing."""

    def __init__(self, members=None, settings=EARLY, facts=ASKS, apache=()):
        members = members or membership(3)
        known = {"members": members, "settings": settings, "identity": FINAL}
        super().__init__(3, rows("1:1-2"), accepted=1, current=1, **known)
        self.peer.state.progress = DiskMarks(FINAL.id)
        self.lead()
        others = sorted(set(members.servers) - {3})
        for sid in others:
            self.introduce(sid, sid, None if sid in apache else facts, accepted=1)
        for packet in (ack_epoch(OLD + 2, 1), bare(Kind.ACK, NEW)):
            self.disk()
            for sid in others:
                self.packets(sid, packet)
        assert self.peer.serving

    def introduce(self, conn, sid, facts, accepted=2, *, observes=False):
        stated = b"" if facts is None else json.dumps(FINAL.fields() | facts).encode()
        observes = observes or sid in self.peer.state.committed_verifier.observers
        kind = Kind.OBSERVER_INFO if observes else Kind.FOLLOWER_INFO
        self.feed(i.Accepted(conn))
        self.packets(conn, (kind, accepted << 32, LearnerInfo(sid, identity=stated).encode(), None))

    def log_proposals(self, count=1):
        assert not of(self.propose(*[b"body"] * count), o.SendCommits)
        return self.disk()

    def acknowledge(self, sid, *counters):
        return self.packets(sid, *(bare(Kind.ACK, NEW + counter) for counter in counters))

    def come_back(self, sid, last_zxid, **facts):
        self.feed(i.Disconnected(sid))
        self.introduce(AGAIN, sid, ASKS | facts)
        return self.packets(AGAIN, ack_epoch(last_zxid, -1))


def commits(outputs):
    """The counters of the COMMITs, by connection."""
    found = {}
    for output in of(outputs, o.SendCommits):
        for conn in output.conns:
            found.setdefault(conn, []).extend(range(output.first - NEW, output.last - NEW + 1))
    return found


def is_refused(outputs):
    return [close.conn for close in of(outputs, o.Close)] == [AGAIN] and not sent(outputs, AGAIN)


def test_followers_get_each_commit_once_when_the_leader_has_logged():
    leader = Leading(membership(3, 1))
    outputs = leader.log_proposals(2)
    assert commits(outputs) == {1: [1, 2], 2: [1, 2]}
    assert not of(outputs, o.Committed | o.SendInforms)
    assert commits(leader.log_proposals()) == {1: [3], 2: [3]}
    outputs = leader.acknowledge(1, 1, 2, 3)
    assert (commits(outputs), of(outputs, o.Committed)) == ({}, [o.Committed(NEW + 3)])
    assert sent(outputs, 4) == [(Kind.INFORM, NEW + counter) for counter in (1, 2, 3)]


def test_followers_that_are_quicker_than_the_leaders_disk_get_the_usual_commit():
    leader = Leading()
    leader.log_proposals(), leader.propose(b"body"), leader.acknowledge(1, 1, 2)
    assert commits(leader.acknowledge(2, 1, 2)) == {1: [2], 2: [2]}
    assert commits(leader.disk()) == {}


@pytest.mark.parametrize(
    "changes",
    [{"facts": None}, {"facts": {}}, {"facts": {"early_commits": 1}}, {"settings": SETTINGS}],
    ids=["Apache ZooKeeper", "an earlier release", "not true", "off at the leader"],
)
def test_both_servers_must_want_early_commits(changes):
    leader = Leading(**changes)
    assert commits(leader.log_proposals()) == {}
    assert commits(leader.acknowledge(1, 1)) == {1: [1], 2: [1]}


def test_a_follower_without_early_commits_neither_hinders_nor_awaits_those_of_another():
    leader = Leading(apache={1})
    assert commits(leader.log_proposals()) == {2: [1]}
    assert sent(leader.come_back(1, NEW + 1), AGAIN)[0] == (Kind.TRUNC, OLD + 2)


@pytest.mark.parametrize(
    ("sid", "settings", "asks"), [(1, EARLY, True), (1, SETTINGS, None), (4, EARLY, None)]
)
def test_a_follower_asks_for_early_commits_if_they_are_on(sid, settings, asks):
    learner = Hand(sid, members=membership(3, 1), settings=settings, identity=FINAL)
    (output,) = of(learner.learn(3), o.SendPackets)
    assert json.loads(LearnerInfo.read(output.packets[0][2]).identity).get("early_commits") is asks


@pytest.mark.parametrize(
    ("groups", "weights", "early"),
    [
        ({}, {}, set()),
        ({1: (1, 2, 3, 4, 5)}, {1: 1, 2: 2, 3: 2, 4: 1, 5: 1}, {2}),
        ({1: (3,), 2: (1,), 3: (2, 4, 5)}, dict.fromkeys(range(1, 6), 1), {1}),
    ],
)
def test_only_a_follower_that_completes_a_quorum_gets_early_commits(groups, weights, early):
    leader = Leading(replace(membership(5), groups=groups, weights=weights))
    assert commits(leader.log_proposals()).keys() == early
    late = [commits(leader.acknowledge(sid, 1)) for sid in (4, 5, 1, 2)]
    assert sorted(conn for found in late for conn in found) == sorted({1, 2, 4, 5} - early)


def test_a_follower_gets_no_early_commit_before_it_is_up_to_date():
    leader = Leading()
    leader.come_back(1, OLD + 2)
    assert commits(leader.log_proposals()) == {2: [1]}
    assert commits(leader.acknowledge(2, 1)) == {AGAIN: [1]}


def test_a_voter_that_comes_as_an_observer_gets_no_early_commit():
    leader = Leading()
    leader.feed(i.Disconnected(1)), leader.introduce(AGAIN, 1, ASKS, observes=True)
    outputs = leader.packets(AGAIN, ack_epoch(OLD + 2, -1), bare(Kind.ACK, NEW))
    assert sent(outputs, AGAIN)[-1] == (Kind.UP_TO_DATE, -1)
    assert commits(leader.log_proposals()) == {2: [1]}


def test_a_pending_reconfiguration_suspends_early_commits():
    leader = Leading(settings=replace(EARLY, reconfig_enabled=True))
    leader.log_proposals()
    leader.propose(b"body", reconfig(configuration(NEW + 3))[1], b"body")
    assert commits(leader.disk()) == {}
    outputs = leader.acknowledge(1, 1, 2, 3)
    assert sent(outputs, 1) == [(Kind.COMMIT, NEW + 2), (Kind.COMMIT_AND_ACTIVATE, NEW + 3)]
    assert commits(leader.log_proposals()) == {1: [4, 5], 2: [4, 5]}


def test_a_followers_sync_is_answered_before_the_commit_of_a_later_write():
    leader = Leading()
    leader.propose(b"body"), leader.feed(i.LearnerSync(1))
    assert commits(leader.log_proposals()) == {1: [1], 2: [1, 2]}
    assert sent(leader.acknowledge(2, 1, 2), 1) == [(Kind.SYNC, 0), (Kind.COMMIT, NEW + 2)]


def test_a_sync_at_the_leader_waits_for_what_a_follower_may_have_answered():
    leader = Leading()
    leader.log_proposals(), leader.feed(i.Sync(7, b""))
    assert not of(leader.packets(2, (Kind.PING, NEW + 1, b"", None)), o.Synced)
    assert of(leader.acknowledge(1, 1), o.Synced) == [o.Synced(7, NEW + 1)]


@pytest.mark.parametrize(
    ("logged", "head", "kept"), [(1, "DIFF", 1), (2, "DIFF", 2), (3, "TRUNC", 2)]
)
def test_a_follower_whose_acks_were_lost_keeps_what_it_may_have_delivered(logged, head, kept):
    leader = Leading()
    leader.log_proposals(2), leader.propose(b"body")
    outputs = leader.come_back(1, NEW + logged)
    assert of(outputs, o.Committed) == [o.Committed(NEW + kept)]
    assert sent(outputs, AGAIN)[0] == (getattr(Kind, head), NEW + kept)
    assert commits(leader.disk() + leader.acknowledge(2, 1, 2, 3))[AGAIN] == [*range(kept + 1, 4)]


@pytest.mark.parametrize(
    ("last_zxid", "facts"),
    [
        (0, {}),
        (-1, {}),
        (OLD + 2, {}),
        (NEW + 1, {"rolled_back": True}),
        (NEW + 1, {"id": "", "settled": False}),
    ],
    ids=["wiped", "without a log", "an earlier epoch", "rolled back", "foreign data"],
)
def test_a_follower_that_has_lost_data_waits_until_its_early_commits_hold(last_zxid, facts):
    leader = Leading()
    leader.log_proposals(2), leader.acknowledge(2, 1)
    assert is_refused(leader.come_back(1, last_zxid, **facts))
    assert is_refused(leader.come_back(1, last_zxid, **facts))
    leader.acknowledge(2, 2), leader.log_proposals()
    assert not of(leader.come_back(1, last_zxid, **facts), o.Close)


@pytest.mark.parametrize(("last", "refused"), [(1, False), (2, True)])
def test_an_observer_that_a_follower_has_fed_is_not_truncated(last, refused):
    leader = Leading(membership(3, 1))
    leader.log_proposals(2), leader.acknowledge(1, 1)
    assert is_refused(leader.come_back(4, NEW + last)) is refused


def test_an_observer_waits_for_the_latest_early_commit_of_any_follower():
    leader = Leading(membership(3, 1))
    leader.log_proposals(), leader.acknowledge(1, 1), leader.feed(i.Disconnected(1))
    assert commits(leader.log_proposals()) == {2: [2]}
    assert is_refused(leader.come_back(4, NEW + 2))


def test_a_former_follower_that_observes_loses_proposals_that_were_not_committed_early():
    leader = Leading(membership(3, 1))
    leader.log_proposals(), leader.acknowledge(1, 1), leader.propose(b"body")
    assert sent(leader.come_back(4, NEW + 2), AGAIN)[0] == (Kind.TRUNC, NEW + 1)
