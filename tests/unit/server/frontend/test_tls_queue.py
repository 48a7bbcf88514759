"""The order of waiting TLS handshakes. A client is named by its address and a number."""

from __future__ import annotations

import pytest

from zkd.server.frontend.ports import tls_queue
from zkd.server.frontend.ports.tls_queue import STEPS_JUDGED, CrowdEvidence, HandshakeQueue


def add(queue: HandshakeQueue, clients: str, now: float = 0.0, *, begun: bool = False) -> None:
    for client in clients.split():
        queue.add(client[0], client, now, begun=begun)


def take(queue: HandshakeQueue, count: int) -> str:
    return " ".join(str(queue.take()) for _ in range(count))


def test_addresses_take_turns_and_the_newest_is_first() -> None:
    queue = HandshakeQueue()
    add(queue, "a1 b1 b2 c1 a2 a3")
    assert take(queue, 6) == "a3 c1 b2 a2 b1 a1"
    assert not queue


def test_an_address_that_keeps_coming_gets_one_turn_in_a_round() -> None:
    queue = HandshakeQueue()
    add(queue, "a1 b1 c1")
    taken = []
    for number in range(5):
        add(queue, f"x{number}")
        taken.append(take(queue, 1))
    assert taken == ["x0", "c1", "b1", "a1", "x4"]


def test_a_stream_of_new_addresses_does_not_prolong_a_round_for_ever(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tls_queue, "ROUND_MAX", 2)
    queue = HandshakeQueue()
    add(queue, "b1 c1 a1")
    assert take(queue, 2) == "a1 c1"
    add(queue, "a2")
    assert take(queue, 2) == "a2 b1"


@pytest.mark.parametrize("has_left", [False, True])
def test_an_empty_queue_remembers_no_address(has_left: bool) -> None:
    queue = HandshakeQueue()
    add(queue, "b1 a1")
    assert take(queue, 1) == "a1"
    if has_left:
        queue.remove("b", "b1")
    else:
        assert take(queue, 1) == "b1"
    add(queue, "c1 a2")
    assert take(queue, 2) == "a2 c1"


def test_begun_handshakes_come_first_but_leave_turns_for_new_ones() -> None:
    queue = HandshakeQueue()
    add(queue, "x1 x2 x3 x4 x5 x6", begun=True)
    add(queue, "a1 b1")
    assert take(queue, 8) == "x6 x5 x4 x3 b1 x2 x1 a1"


def test_the_queue_is_busy_until_its_last_client_is_served_or_has_left() -> None:
    queue = HandshakeQueue()
    add(queue, "a1", 10.0)
    add(queue, "b1", 11.0, begun=True)
    queue.remove("a", "a1")
    queue.remove("b", "b2")
    assert queue.busy_for(13.0) == 3.0
    assert take(queue, 1) == "b1"
    assert queue.busy_for(13.0) == 0.0
    add(queue, "a2", 14.0)
    assert queue.busy_for(15.0) == 1.0


def test_a_session_proves_a_crowd_once_and_only_if_it_is_older_than_the_crowd() -> None:
    evidence = CrowdEvidence()

    def proves(first_session: int, *, is_resumed: bool) -> bool:
        for session in range(first_session, first_session + STEPS_JUDGED):
            evidence.steps += 2
            evidence.count_session(session, is_resumed=is_resumed)
        return evidence.take_verdict()

    assert proves(1000, is_resumed=True)
    assert not proves(1000, is_resumed=True)
    assert not proves(2000, is_resumed=False)
    assert not proves(2000, is_resumed=True)
