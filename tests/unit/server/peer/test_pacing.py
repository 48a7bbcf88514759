"""When a leader proposes its next batch: with near and far followers, and returning clients."""

import random
from heapq import heappop, heappush
from itertools import accumulate

import pytest

from zkd.server.peer.member.clients.pacing import (
    CROWD,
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


@pytest.mark.parametrize(
    ("clients", "sync_s", "longest_s"),
    [(CROWD // 8, SYNC_S, 1.125 * SYNC_S), (2 * CROWD, SYNC_S, 2 * SYNC_S), (2, 0.1, GATHER_MAX_S)],
)
def test_the_wait_for_clients_is_limited(leader, clients, sync_s, longest_s):
    leader.commits(range(clients), sync_s=sync_s)
    assert leader.pacing.gathers_until == pytest.approx(leader.now + longest_s)
    assert leader.waits([1], 0.9 * longest_s)
    assert not leader.waits([1], 1.1 * longest_s)


def test_a_leader_with_remote_followers_waits_for_no_client(leader):
    leader.commits([1, 2], late_s=2 * REMOTE_S)
    assert not leader.waits([1])


def simulated(arrivals, closed=0, seconds=30.0):
    """Return the share of batches that waited after a commit, and their mean size. Writes come at
    the times `arrivals`, and from `closed` clients that write again soon after each reply."""
    leader, batch, waited, sizes = Leader(), [], 0, []
    due = [(leader.now + at_s, 0) for at_s in arrivals if at_s < seconds]
    due = sorted(due + [(leader.now + SYNC_S * client / 2, 1) for client in range(closed)])
    end = leader.now + seconds
    while leader.now < end:
        committed_at, has_waited = leader.now, False
        while not batch or leader.waits(batch):
            has_waited |= bool(batch)
            limit = leader.pacing.gathers_until if batch else end
            leader.now = min(due[0][0], limit) if due else limit
            if leader.now >= end:
                return waited / len(sizes), sum(sizes) / len(sizes)
            if due and due[0][0] <= leader.now:
                batch.append(heappop(due)[1])
        assert not has_waited or leader.now <= committed_at + GATHER_MAX_S
        waited, later = waited + has_waited, []
        sizes.append(len(batch))
        while due and due[0][0] <= leader.now + SYNC_S:
            later.append(heappop(due)[1])
        leader.commits(batch, waiting=len(later))
        for number in range(sum(batch)):
            heappush(due, (leader.now + SYNC_S * (0.2 + number / 100), 1))
        batch = later
    return waited / len(sizes), sum(sizes) / len(sizes)


def at_random(per_second, count=100_000):
    dice = random.Random(1)
    return accumulate(dice.expovariate(per_second) for _ in range(count))


def test_clients_that_write_after_each_reply_end_up_in_one_batch():
    _, size = simulated([], closed=8, seconds=1.0)
    assert size > 7.9


@pytest.mark.parametrize("per_second", [300, 1000, 3000])
def test_writes_that_do_not_depend_on_replies_are_rarely_delayed(per_second):
    waited, _ = simulated(at_random(per_second))
    assert waited < 0.03


def test_a_busy_client_rarely_waits_for_an_occasional_one():
    waited, _ = simulated(at_random(100), closed=1)
    assert waited < 0.03


def test_gathering_resumes_after_a_pause(leader):
    for _ in range(10):
        leader.commits([1, 2], late_s=0.001)
        if leader.waits([1]):
            leader.now = leader.pacing.gathers_until
        leader.commits([1], late_s=0.001)
    for _ in range(PAUSE_MAX):
        leader.commits([1, 2], late_s=0.001)
    assert leader.waits([1])
