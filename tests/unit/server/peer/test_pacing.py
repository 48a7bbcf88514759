"""When a leader proposes its next batch: with near and far followers, and returning clients."""

import pytest

from zkd.server.peer.member.pacing import (
    FAR,
    FULL_BATCH,
    FULL_BYTES,
    GATHER_MAX_S,
    PAUSE_MAX,
    REMOTE_S,
    Pacing,
)

SYNC_S = 0.001


def txns(sessions, last=0, size=32):
    return [(last, 0, 0, 0, 0, session.to_bytes(8).ljust(size), [], None) for session in sessions]


class Leader:
    """A `Pacing` with a clock and a zxid."""

    def __init__(self):
        self.pacing, self.zxid, self.now = Pacing(), 0, 1.0

    def proposes(self, sessions):
        self.zxid += 1
        self.pacing.proposed(txns(sessions, self.zxid), self.now)

    def commits(self, sessions, *, late_s=0.0, sync_s=SYNC_S, waiting=0):
        """Propose a batch that is committed `late_s` after the leader's own sync."""
        self.proposes(sessions)
        self.now += sync_s
        self.pacing.progress(self.zxid, self.zxid - 1, waiting, self.now)
        self.now += late_s
        self.pacing.progress(self.zxid, self.zxid, waiting, self.now)

    def waits(self, sessions, after_s=0.0):
        return self.pacing.waits(txns(sessions), self.now + after_s)

    def waits_for_the_commit(self):
        self.proposes([1])
        assert self.waits([2]), "for its own disk in any case"
        assert not self.waits(range(FULL_BATCH))
        assert not self.pacing.waits(txns([2, 3], size=FULL_BYTES // 2), self.now)
        self.pacing.progress(self.zxid, self.zxid - 1, 1, self.now)
        return self.waits([2])


@pytest.fixture
def leader():
    return Leader()


def test_a_batch_waits_for_the_commit_of_near_followers(leader):
    leader.commits([1], late_s=0.0001)
    assert leader.waits_for_the_commit()


def test_a_quorum_does_without_the_disk_of_the_leader(leader):
    leader.proposes([1])
    leader.pacing.progress(0, leader.zxid, 0, leader.now)
    assert not leader.waits([1])


def test_no_round_trip_is_added_once_the_followers_are_far(leader):
    for left in range(100, 0, -1):
        leader.commits([1], late_s=0.0 if left > FAR else 2 * REMOTE_S)
    assert not leader.waits_for_the_commit()


def test_one_slow_sync_of_the_leader_does_not_hide_the_distance(leader):
    for left in range(100, 0, -1):
        leader.commits([1], late_s=0.05 if left > 1 else 0.0)
    assert not leader.waits_for_the_commit()


def test_a_lone_client_never_waits(leader):
    for _ in range(10):
        leader.commits([1])
        assert not leader.waits([1])


def test_a_batch_waits_until_the_answered_clients_are_back(leader):
    leader.commits([1, 2, 3], waiting=2)
    assert leader.waits([4, 5, 1, 2])
    assert not leader.waits([4, 5, 1, 2, 3])


@pytest.mark.parametrize(("sync_s", "longest_s"), [(SYNC_S, 2 * SYNC_S), (0.1, GATHER_MAX_S)])
def test_the_wait_for_clients_is_limited(leader, sync_s, longest_s):
    leader.commits([1, 2], sync_s=sync_s)
    assert leader.pacing.gathers_until == pytest.approx(leader.now + longest_s)
    assert leader.waits([1], 0.9 * longest_s)
    assert not leader.waits([1], 1.1 * longest_s)


def test_a_leader_with_remote_followers_waits_for_no_client(leader):
    leader.commits([1, 2], late_s=2 * REMOTE_S)
    assert not leader.waits([1])


def count_waits(leader, batches):
    """Return how many batches have waited with only their first transaction there."""
    waits = 0
    for sessions in batches:
        waits += leader.waits(sessions[:1])
        leader.commits(sessions, late_s=0.001)
    return waits


def test_clients_that_do_not_come_back_are_rarely_waited_for(leader):
    others = [[2 * number, 2 * number + 1] for number in range(10 * PAUSE_MAX)]
    assert count_waits(leader, others) < 20
    assert not leader.waits_for_the_commit(), "the followers are too far for that"
    assert count_waits(leader, [[1, 2]] * (PAUSE_MAX + 100)) >= 99
