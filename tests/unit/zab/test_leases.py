"""When a member must stop serving a session, and when it keeps a connection over an election."""

from __future__ import annotations

import pytest

from zkd.base.jute.protocol import Op
from zkd.zab.sessions.leases import GRACE_MS, NEVER, Leases
from zkd.zab.sessions.resumption import (
    NO_REQUEST,
    UNKNOWN,
    answered,
    fresh_until,
    is_fenced,
    is_present,
    must_revalidate,
    reassure_at,
)


def leased(timeout_ms: int = 3000) -> Leases:
    leases = Leases()
    leases.begin(1, timeout_ms, 0)
    return leases


def report(leases: Leases, at_ms: int) -> None:
    leases.heard(1, at_ms)
    leases.ask(at_ms)


def test_a_lease_without_a_confirmation_ends_after_two_thirds_of_the_timeout() -> None:
    leases = leased()
    report(leases, 1000)
    assert (leases.due_ms, leases.overdue(1999), leases.overdue(2000)) == (2000, [], [1])
    assert (leases.due_ms, leases.ask_ms) == (NEVER, NEVER)


def test_a_confirmation_vouches_for_the_time_at_which_it_was_asked_for() -> None:
    leases = leased()
    report(leases, 100)
    report(leases, 1000)
    leases.confirmed(100, 0, 1900)
    assert leases.until(1) == 2100


def test_confirmations_do_not_renew_the_lease_of_a_silent_client() -> None:
    leases = leased()
    leases.ask(2500)
    leases.confirmed(2500, 0, 2501)
    assert (leases.overdue(2699), leases.overdue(2700)) == ([], [1])


def test_a_late_confirmation_does_not_revive_a_session_that_may_have_expired() -> None:
    leases = leased()
    report(leases, 2600)
    leases.confirmed(2600, 0, 3100)
    assert leases.overdue(3100) == [1]


def test_without_a_role_the_timer_of_a_client_ends_before_its_session() -> None:
    """The timer takes 2000 ms. The last ping that the leader has heard came at 1000."""
    leases = leased()
    report(leases, 1000)
    leases.ask(1900)
    leases.confirmed(1900, 0, 1901)
    assert leases.replies_until(1) == leases.replies_due_ms == 2400
    leases.role_ended()
    assert leases.replies_due_ms == 0
    assert 2000 < leases.replies_until(1) < 1000 + 3000 + GRACE_MS - 2000
    leases.role_began(2500)
    leases.ask(2501)
    assert leases.replies_until(1) < 2500
    leases.confirmed(2501, 0, 2502)
    assert leases.replies_until(1) > 2502


def test_a_sign_of_life_that_a_master_may_still_hold_does_not_count() -> None:
    leases = leased()
    report(leases, 1000)
    leases.confirmed(1000, 500, 1001)
    assert leases.until(1) == 2700
    leases.ask(1500)
    leases.confirmed(1500, 500, 1501)
    assert leases.until(1) == 3500


def test_a_new_leader_would_use_the_timeout_with_which_the_session_was_created() -> None:
    leases = Leases()
    leases.begin(1, 30_000, 0, created_with_ms=3000)
    assert leases.until(1) == 2000


def test_a_client_that_pings_keeps_its_lease_with_round_trips_of_half_its_timeout() -> None:
    leases = leased()
    asked: list[int] = []
    for now in range(30_000):
        if now % 1000 == 0:
            leases.heard(1, now)
        if now >= leases.ask_ms:
            leases.ask(now)
            asked.append(now)
        if asked and now == asked[0] + 1500:
            leases.confirmed(asked.pop(0), 0, now)
        assert not leases.overdue(now), now


def test_the_shortest_timeout_decides_how_often_to_ask() -> None:
    leases = leased(32_000)
    leases.ask(0)
    leases.begin(2, 1600, 0)
    assert leases.ask_ms == 100
    leases.end(2)
    assert leases.ask_ms == 2000


def test_a_returning_client_waits_for_a_confirmation_that_was_asked_for_after_it_came() -> None:
    leases = leased()
    leases.ask(10)
    leases.wait(2, 3000)
    leases.wait(3, 3000)
    leases.end(3)
    assert leases.confirmed(10, 0, 12) == []
    assert leases.ask_ms <= 12, "at once"
    leases.ask(12)
    assert leases.confirmed(12, 0, 13) == [2]


def test_a_client_that_returns_after_an_election_does_not_wait_for_a_lost_answer():
    leases = Leases()
    leases.begin(1, 40_000, 0)
    leases.ask(2500)
    leases.end(1)
    leases.wait(2, 40_000)
    assert leases.ask_ms == 2501


# ---- resumption

WRITE, SYNC, CLOSE = Op.SET_DATA, Op.SYNC, Op.CLOSE_SESSION


def test_only_the_same_leader_knows_an_earlier_link() -> None:
    assert must_revalidate(3, 3)
    assert not must_revalidate(3, 4)


@pytest.mark.parametrize("local", [False, True])
@pytest.mark.parametrize("relayed", [False, True])
def test_a_later_epoch_fences_every_session(local: bool, relayed: bool) -> None:
    assert is_fenced(3, 4, local=local, relayed=relayed)


def test_within_an_epoch_only_the_owner_is_a_fence() -> None:
    assert is_fenced(3, 3, local=False, relayed=False)
    assert not is_fenced(3, 3, local=True, relayed=False)
    assert not is_fenced(3, 3, local=False, relayed=True)


@pytest.mark.parametrize(
    ("requests", "cxid", "kind", "position"),
    [
        pytest.param([(7, WRITE), (8, WRITE)], 7, WRITE, 0, id="the oldest write"),
        pytest.param([(7, WRITE)], 7, Op.ERROR, 0, id="an error is a result"),
        pytest.param([(5, SYNC), (6, SYNC), (7, WRITE)], 7, WRITE, 2, id="behind syncs"),
        pytest.param([(7, WRITE), (8, WRITE)], 8, WRITE, UNKNOWN, id="a write is skipped"),
        pytest.param([(7, WRITE), (8, CLOSE)], 8, CLOSE, UNKNOWN, id="a close overtakes"),
        pytest.param([(8, CLOSE)], 8, CLOSE, 0, id="the client's own close"),
        pytest.param([(0, WRITE)], 0, CLOSE, NO_REQUEST, id="an expiry has the cxid 0"),
        pytest.param([(0, WRITE)], 0, Op.CREATE_SESSION, NO_REQUEST, id="so has an upgrade"),
        pytest.param([(7, CLOSE)], 7, WRITE, NO_REQUEST, id="a write is no close"),
        pytest.param([(7, SYNC)], 7, WRITE, NO_REQUEST, id="a sync has no transaction"),
        pytest.param([(7, WRITE)], 6, WRITE, NO_REQUEST, id="another cxid"),
        pytest.param([], 7, WRITE, NO_REQUEST, id="nothing in flight"),
        pytest.param([(2**31 - 1, WRITE), (1, WRITE)], 2**31 - 1, WRITE, 0, id="xids wrap"),
    ],
)
def test_a_transaction_answers_the_oldest_write(
    requests: list[tuple[int, int]], cxid: int, kind: int, position: int
) -> None:
    assert answered(requests, cxid, kind) == position


@pytest.mark.parametrize(("heard_ms", "answered_ms"), [(1000, 5000), (5000, 1000)])
def test_a_client_must_be_both_heard_and_answered(heard_ms: int, answered_ms: int) -> None:
    assert is_present(6999, heard_ms, answered_ms, 10_000, retransmitting=False)
    assert not is_present(7000, heard_ms, answered_ms, 10_000, retransmitting=False)


def test_a_client_whose_replies_may_be_lost_must_have_been_heard_recently() -> None:
    assert is_present(2999, 1000, 1000, 10_000, retransmitting=True)
    assert not is_present(3000, 1000, 1000, 10_000, retransmitting=True)


@pytest.mark.parametrize("timeout_ms", [400, 4000, 40_000])
def test_a_fresh_client_has_not_given_up_after_the_longest_time_without_a_reply(
    timeout_ms: int,
) -> None:
    """Its last reply came at 0, and it was heard just before the next one was due."""
    assert fresh_until(reassure_at(0, timeout_ms), timeout_ms) < timeout_ms * 2 // 3


def test_an_idle_client_pings_before_it_would_be_reassured() -> None:
    assert reassure_at(0, 30_000) > 10_000
