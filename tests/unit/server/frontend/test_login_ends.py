"""A connection between the end of its login and the timer that closes it."""

from __future__ import annotations

import time

from one_process import InOneProcess

from tests.harness import wire


def test_nothing_is_answered_or_written_after_the_end(front: InOneProcess) -> None:
    client = front.client()
    client.connection.login_ends = time.monotonic() + 3600
    client.request(wire.EXISTS, wire.watched("/"))
    assert len(client.replies()) == 1
    client.connection.login_ends = time.monotonic()
    client.request(wire.EXISTS, wire.watched("/"))
    client.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    assert (client.replies(), front.peer.requests()) == ([], [])


def test_a_write_that_has_waited_is_not_sent_after_the_end(front: InOneProcess) -> None:
    client = front.client()
    front.frontend.writes.outlasts_roles = True
    client.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    assert len(front.peer.requests()) == 1
    client.connection.login_ends = time.monotonic()
    front.frontend.writes.send_again(client.connection)
    front.iterate()
    assert front.peer.requests() == []
