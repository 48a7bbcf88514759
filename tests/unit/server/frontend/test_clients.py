"""Who is connected, and what is counted of a client."""

from __future__ import annotations

from one_process import InOneProcess

from tests.harness import wire
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import NO_OP, Clients
from zkd.server.frontend.grant import Grant


def test_a_client_is_found_by_its_session_until_another_has_it(front: InOneProcess) -> None:
    clients, first, second = Clients(), front.unconnected(), front.unconnected()
    for client in (first, second):
        client.number, client.session = clients.next_number(), 7
        clients.add(client)
    assert clients.sessionless == {first, second}
    clients.attach(first)
    clients.attach(second)
    clients.remove(first)
    assert clients.sessions == {7: second}
    assert clients.connections == {2: second}
    clients.remove(second)
    assert not any((clients.sessions, clients.connections, clients.sessionless, clients.touched))


def test_packets_of_connections_that_have_ended_still_count(front: InOneProcess) -> None:
    clients, client = Clients(), front.unconnected()
    clients.add(client)
    client.sent, client.admitted = 5, True
    assert clients.packets_sent() == 5
    clients.remove(client)
    assert clients.packets_sent() == 5


def test_the_end_of_a_session_ends_its_connection_alone(front: InOneProcess) -> None:
    ending, staying = front.client(), front.client()
    front.frontend.clients.end_session(ending.connection.session)
    assert (ending.state, staying.state) == (states.CLOSED, states.OPEN)


def test_clients_that_wait_for_the_peer_can_be_closed(front: InOneProcess) -> None:
    waiting, idle = front.client(), front.client()
    waiting.request(wire.SYNC, wire.text("/"))
    front.frontend.clients.close_unanswered("the peer has died")
    assert (waiting.state, idle.state) == (states.CLOSED, states.OPEN)


def test_a_share_of_the_clients_is_shed(front: InOneProcess) -> None:
    clients = [front.client() for _ in range(4)]
    assert front.frontend.clients.shed(50) == 2
    assert [client.state for client in clients].count(states.CLOSED) == 2


def test_latencies_of_a_client(front: InOneProcess) -> None:
    client = front.unconnected()
    for xid, latency_ms in ((1, 4.0), (2, 1.0), (-2, 7.0)):
        client.record_reply(xid, 9, latency_ms)
    assert (client.latency_min, client.latency_max, client.latency_sum) == (1.0, 7.0, 12.0)
    assert (client.last_xid, client.last_zxid, client.timed) == (2, 9, 3)
    client.reset_statistics()
    assert (client.last_op, client.timed, client.latency_min) == (NO_OP, 0, -1.0)


def test_the_address_of_a_client_as_text(front: InOneProcess) -> None:
    client = front.unconnected()
    client.address = ("::1", 2000)
    assert client.host_port == "[::1]:2000"
    client.address = ("10.0.0.1", 2000)
    assert client.host_port == "10.0.0.1:2000"


def test_a_grant_lasts_until_its_deadline() -> None:
    grant = Grant()
    assert grant.lapsed()
    grant.deadline = float("inf")
    assert not grant.lapsed()
