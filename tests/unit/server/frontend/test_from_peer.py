"""The peer's stream: what is applied, dropped, and asked for again."""

from __future__ import annotations

import time
from typing import Any

from one_process import INCARNATION, LAUNCH, PEER_LAUNCH, InOneProcess

from tests.harness import wire
from tests.harness.waiting import until
from zkd.base.bus import messages as bus
from zkd.server.frontend.connections import states
from zkd.server.frontend.writing.from_peer import NO_LIMIT, FromPeer


def test_a_transaction_is_applied_when_it_is_durable(front: InOneProcess) -> None:
    client = front.client()
    client.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    ((number, xid, op, payload),) = front.peer.requests()
    txn = front.peer._txn(number, xid, op, payload)
    front.peer.tell(bus.TxnsMessage, 1, [txn])
    assert client.replies() == []
    front.peer.tell(bus.DurableMessage, 0, txn[0], 0, -1)
    assert [reply[:3] for reply in client.replies()] == [(1, txn[0], 0)]
    assert front.frontend.child.board.view[0] == txn[0]


def test_an_answer_comes_behind_the_transactions_that_it_has_to_see(front: InOneProcess) -> None:
    frontend = front.frontend
    order: list[tuple[Any, ...]] = []
    stream = FromPeer(
        "frontend 1",
        LAUNCH,
        frontend.log,
        frontend.clients,
        frontend.grant,
        frontend.replica,
        frontend.to_peer,
        frontend.writes,
        apply_ready=lambda within_s: None,
        begun=lambda before: None,
        lost=lambda: None,
    )
    stream.txns.extend([(1,), (2,), (3,)])
    stream.answers.extend([(1, ("behind 1",)), (2, ("behind 2",)), (3, ("behind 3",))])
    stream.committed = 2
    assert not stream.deliver_ready(order.append, order.append, NO_LIMIT)
    assert order == [(1,), ("behind 1",), (2,)]
    stream.committed = 3
    assert not stream.deliver_ready(order.append, order.append, 0.0)
    assert order[3:] == [("behind 2",), (3,)]


def test_a_late_answer_to_a_sync_comes_before_the_write_behind_it(front: InOneProcess) -> None:
    """A leader answers a sync when its quorum has. Meanwhile it has given another client an answer
    that waits for a later zxid."""
    peer, client, other = front.peer, front.client(), front.client()
    client.request(wire.SYNC, wire.text("/"))
    client.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    sync, create = peer.requests()
    before = peer.zxid
    peer.work([create], durable=False)
    other.request(wire.SYNC, wire.text("/"))
    peer.work()
    peer.tell(bus.AnswersMessage, peer.seq, [(sync[0], sync[1], before, bus.SYNCED, None)])
    peer.tell(bus.DurableMessage, 0, peer.zxid, 0, -1)
    assert [reply[:3] for reply in client.replies()] == [(1, before, 0), (2, peer.zxid, 0)]
    assert [reply[:3] for reply in other.replies()] == [(1, peer.zxid, 0)]


def test_the_answers_of_one_connection_keep_their_order(front: InOneProcess) -> None:
    stream = front.frontend.from_peer
    answers = [(1, 1, 7), (2, 1, 9), (1, 2, 0), (3, 1, 5)]
    stream.take_answers(bus.AnswersMessage(stream.incarnation, stream.next_seq, answers))
    assert list(stream.answers) == [(5, (3, 1, 5)), (7, (1, 1, 7)), (7, (1, 2, 0)), (9, (2, 1, 9))]


def test_a_missing_batch_means_to_join_again(front: InOneProcess) -> None:
    front.peer.received()
    front.peer.tell(bus.TxnsMessage, 5, [])
    (joined,) = front.peer.received()
    assert isinstance(joined, bus.JoinMessage)
    front.peer.tell(bus.TxnsMessage, 1, [("of", "no", "incarnation")])
    assert not front.frontend.from_peer.txns


def test_who_joins_names_the_sessions_that_live_here(front: InOneProcess) -> None:
    client = front.client()
    front.peer.received()
    front.frontend.from_peer.join_again()
    (joined,) = front.peer.received()
    assert (type(joined), joined.name) == (bus.JoinMessage, "frontend 1")
    assert [(number, session) for number, session, _ in joined.connections] == [
        (client.connection.number, client.connection.session)
    ]


def test_a_peer_that_has_forgotten_its_requests_costs_those_who_wait(front: InOneProcess) -> None:
    waiting, idle = front.client(), front.client()
    waiting.request(wire.SYNC, wire.text("/"))
    deadline = time.monotonic() + 1000
    front.peer.tell(bus.BeginMessage, PEER_LAUNCH, 0, 1, True, deadline, bus.ACCEPT, True, [])
    assert (waiting.state, idle.state) == (states.CLOSED, states.OPEN)


def test_another_incarnation_renews_no_grant(front: InOneProcess) -> None:
    deadline = front.frontend.grant.deadline
    front.frontend.handlers[bus.GrantMessage](bus.GrantMessage(INCARNATION + 1, 5.0, bus.HOLD))
    assert (front.frontend.grant.deadline, front.frontend.grant.writes) == (deadline, bus.ACCEPT)


def test_without_a_grant_nobody_is_answered(front: InOneProcess) -> None:
    client = front.client()
    front.frontend.grant.deadline = 0.0
    client.request(wire.EXISTS, wire.watched("/"))
    assert client.replies() == []
    assert client.state == states.CLOSED
    assert not front.frontend.grant.serving


def test_no_message_overtakes_the_one_that_is_being_handled(front: InOneProcess) -> None:
    """A handler may resume a client, whose request asks for what other front-ends have applied."""
    frontend, order = front.peer.frontend, []

    def first(message: tuple[Any, ...]) -> None:
        front.peer.bus.send(frontend.child.name, LAUNCH, bus.TenantsMessage("frontend 2", {}))
        for _ in range(100):
            frontend.other_frontends.are_ahead()
            time.sleep(0.001)  # lets the second message arrive; the order holds either way
        order.append("first")

    frontend.handlers[bus.CountsMessage] = first
    frontend.handlers[bus.TenantsMessage] = lambda message: order.append("second")
    frontend.child.board.view[0] = 1 << 40
    front.peer.bus.send(frontend.child.name, LAUNCH, bus.CountsMessage("frontend 2", {}))
    frontend.take_messages(30.0)
    until(lambda: frontend.take_messages() or len(order) == 2)
    assert order == ["first", "second"]
