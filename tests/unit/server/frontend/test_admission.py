"""Who may connect."""

from __future__ import annotations

from collections.abc import Callable

from one_process import InOneProcess, Transport

from tests.harness import wire
from zkd.server.frontend.connections import states
from zkd.server.frontend.flow.admission import SECURE
from zkd.tree.prepare import TRUSTED

Begin = Callable[..., InOneProcess]


def test_an_address_has_so_many_connections_over_all_front_ends(begin: Begin) -> None:
    front = begin(maxClientCnxns="2")
    admission = front.frontend.admission
    assert front.connect().state == states.NEW
    admission.set_counts_of("frontend 2", {"127.0.0.1": 1, SECURE + "127.0.0.1": 5})
    refused = front.connect()
    assert refused.transport.closing
    assert front.connect("10.0.0.1").state == states.NEW
    admission.set_counts_of("frontend 2", {})
    assert front.connect().state == states.NEW


def test_the_others_hear_only_of_changes(front: InOneProcess) -> None:
    admission = front.frontend.admission
    client = front.connect()
    assert admission.changed_counts() == {"127.0.0.1": 1}
    assert admission.changed_counts() is None
    client.protocol.connection_lost(None)
    assert admission.changed_counts() == {}


def test_clients_by_the_port_for_tls_count_apart(begin: Begin) -> None:
    admission = begin(maxClientCnxns="1").frontend.admission
    assert admission.connect("10.0.0.1", Transport("10.0.0.1")) == ""
    assert admission.connect("10.0.0.1", Transport("10.0.0.1"), secure=True) == ""
    assert "Too many connections" in admission.connect("10.0.0.1", Transport("10.0.0.1"))
    assert admission.own_counts() == {"10.0.0.1": 1, SECURE + "10.0.0.1": 1}


def test_requests_beyond_the_rate_of_an_address_wait(begin: Begin) -> None:
    front = begin(**{"address.requests.rate": "100", "address.rate.burst": "20ms"})
    client = front.connect()
    client.send(wire.frame(wire.connect_request()))
    front.peer.work()
    client.transport.written = b""
    client.batch(*[(wire.PING, b"")] * 4)  # the loop does not run, so no timer adds tokens
    found = client.replies()
    assert 0 < len(found) < 4
    front.until(lambda: len(client.transport.written) == 20 * (4 - len(found)))


def test_the_admin_process_needs_no_room_and_may_do_everything(begin: Begin) -> None:
    front = begin(maxClientCnxns="1")
    front.connect("")
    client = front.connect("", trusted=True)
    assert client.connection.identities == (TRUSTED,)
    assert client.connection.trusted
