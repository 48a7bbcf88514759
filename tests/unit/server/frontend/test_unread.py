"""The limits on replies and events that clients have not read."""

from __future__ import annotations

import socket

import pytest
from one_process import Client, InOneProcess

from zkd.server.frontend.flow import unread

MB = 1 << 20


def behind(front: InOneProcess, size: int) -> Client:
    """A client whose transport is full."""
    client = front.client()
    client.transport.unread = size
    client.protocol.pause_writing()
    return client


def send(client: Client, xid: int, size: int = 0) -> None:
    client.connection.reply(xid, 0, bytes(size))
    client.connection.flush()


@pytest.mark.parametrize("closed", [False, True])
def test_what_waits_behind_a_full_transport_is_sent_in_order(
    front: InOneProcess, closed: bool
) -> None:
    client = behind(front, MB)
    for xid in (1, 2, 3):
        send(client, xid)
    assert client.replies() == []
    if closed:
        client.connection.close("session ended")
        client.protocol.connection_lost(None)
    else:
        client.protocol.resume_writing()
    assert [reply[0] for reply in client.replies()] == [1, 2, 3]
    assert front.frontend.context.unread.total == 0


def test_the_largest_stalled_connections_are_closed_until_the_rest_fits(
    front: InOneProcess,
) -> None:
    clients = [behind(front, size * MB) for size in (10, 30, 20, 50)]
    front.frontend.context.unread.tick(unread.STALLED_S / 2)
    assert not any(one.transport.closing for one in clients)
    clients[-1].transport.unread -= 1
    front.frontend.context.unread.tick(unread.STALLED_S / 2)
    assert [one.transport.aborted for one in clients] == [False, True, True, False]


def test_above_the_total_no_connection_may_fall_further_behind(front: InOneProcess) -> None:
    client = behind(front, MB)
    for xid in (1, 2, 3):
        send(client, xid, MB)
    others = [behind(front, 50 * MB) for _ in range(3)]
    assert not client.transport.closing
    for one in (client, *others):
        send(one, 4)
    assert client.transport.aborted
    assert not any(one.transport.closing for one in others)


def test_a_closed_connection_does_not_wait_for_its_client_forever(front: InOneProcess) -> None:
    closed, still_open = front.client(), behind(front, MB)
    closed.transport.unread = 100
    closed.connection.close("session ended")
    front.frontend.context.unread.tick(unread.LINGER_S - 1)
    assert not closed.transport.aborted
    front.frontend.context.unread.tick(1)
    assert closed.transport.aborted
    assert not still_open.transport.closing


def test_a_client_that_reads_from_the_kernels_buffer_is_not_stalled(front: InOneProcess) -> None:
    """The transport's buffer shrinks only when a large part of the kernel's buffer is free."""
    client = behind(front, 70 * MB)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        client.transport.get_extra_info = {"socket": ours}.get
        for _ in range(4):
            ours.send(b"x")
        for _ in range(3):
            theirs.recv(1)
            front.frontend.context.unread.tick(unread.STALLED_S / 2)
        assert not client.transport.closing
        front.frontend.context.unread.tick(unread.STALLED_S)
        assert client.transport.aborted
