"""A client that sends without waiting takes a bounded part of a front-end, without any tenant."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.server.frontend.connection import PIECE_BYTES

Begin = Callable[..., InOneProcess]
LONG_PATH = "/" + "x" * 1000


def frames(count: int, op: int, body: bytes) -> bytes:
    return b"".join(wire.frame(wire.request(n + 1, op, body)) for n in range(count))


@pytest.mark.parametrize("limit", [1, 40])
def test_writes_beyond_the_outstanding_limit_stay_at_the_front_end(
    begin: Begin, limit: int
) -> None:
    front = begin(globalOutstandingLimit=str(limit))
    flooding, quiet = front.client(), front.client()
    write = wire.set_data("/", bytes(1000), -1)
    flooding.send(frames(250, wire.SET_DATA, write))
    assert front.shared.to_peer.in_flight <= limit + PIECE_BYTES // 1000
    quiet.request(wire.SET_DATA, write)
    assert quiet.transport.reading
    assert not flooding.transport.reading
    found = []

    def answered() -> bool:
        front.peer.work()
        found.extend(flooding.replies())
        return len(found) == 250

    front.until(answered)
    assert [(xid, err) for xid, _, err, _ in found] == [(n + 1, 0) for n in range(250)]
    assert quiet.replies()[0][1] <= limit + PIECE_BYTES // 1000 + 1
    assert flooding.transport.reading


def test_a_connection_is_not_read_from_while_much_of_it_is_unhandled(begin: Begin) -> None:
    front = begin(**{"jute.maxbuffer": "4096"})
    client = front.client()
    connection = client.connection
    connection.data_received(frames(4000, wire.EXISTS, wire.watched(LONG_PATH)))
    assert 0 < connection.sent < 4000
    while sum(map(len, connection.buffer)) > 4096:
        assert not client.transport.reading
        connection.answer_more()
    front.until(lambda: connection.sent == 4001)
    assert client.transport.reading
    assert [reply[0] for reply in client.replies()] == list(range(1, 4001))
