"""The rules by which a member keeps its connections from one role to the next."""

from __future__ import annotations

import pytest

from zkd.base.jute.protocol import Op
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
