"""The pipeline: frames, turns, and the reasons for which a client's requests wait."""

from __future__ import annotations

from unittest.mock import Mock, call

import pytest
from one_process import frames

from tests.harness import wire
from tests.integration.clickhouse import keeper
from zkd.base.bus import messages as bus
from zkd.base.jute.names import OP_NAMES
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.frames import Backlog
from zkd.server.frontend.reading import reads
from zkd.server.frontend.serving import pipeline

pytestmark = pytest.mark.usefixtures("clock")

PING = (Op.PING, b"")
SET = (Op.SET_DATA, wire.set_data("/", b"", -1))
SYNC = (Op.SYNC, wire.text("/"))
CACHED = (Op.EXISTS, wire.watched("/"))
"""A read whose reply has a body of 68 bytes."""
UNCACHED = (Op.EXISTS, wire.watched("/", 1))
COUNT = (Op.GET_ALL_CHILDREN_NUMBER, wire.text("/"))
LOGIN = (Op.AUTH, wire.auth("digest", b"ann:one"))
LARGE = (Op.GET_DATA, wire.watched("/large"))
FRAME_MAX = 1000
SMALL_FRAMES = {"jute.maxbuffer": str(FRAME_MAX)}


def padded(size, op=Op.GET_EPHEMERALS, xid=1):
    """Return a frame whose length field is `size`."""
    return wire.frame(wire.request(xid, op, bytes(size - 8)))


def make_slow(front, clock, op, seconds):
    handler = front.frontend.reads.handlers[op]
    answer = handler.answer

    def slowly(*arguments):
        clock.now += seconds
        answer(*arguments)

    handler.answer = slowly


def turns(client):
    """Return the number of replies so far, and then in each turn of the event loop."""
    counts = [len(client.replies())]
    while client.front.loop._ready:
        client.front.turn()
        counts.append(len(client.replies()))
    assert (client.state, client.connection.pending) == (states.OPEN, [])
    return [count for count in counts if count]


def behind_a_sync(client, *requests):
    """Send requests that wait for a sync, and answer the sync."""
    client.batch(SYNC, *requests)
    client.front.turn()
    client.front.peer.work()


def at_peer(front):
    front.frontend.to_peer.flush()
    return front.peer.requests()


def fill_room(front, monkeypatch, reply_max):
    """Let replies above `reply_max` wait for room. Return the recorder of those who wait."""
    unread = front.frontend.unread
    monkeypatch.setattr(unread, "_update_room", Mock())
    monkeypatch.setattr(unread, "wait", Mock())
    unread.room.is_full, unread.room.reply_max = True, reply_max
    return unread.wait


# -- frames ------------------------------------------------------------------------------------


def test_a_frame_may_be_split_anywhere(front):
    client, data = front.client(), frames(CACHED, PING, CACHED)
    for cut in range(1, len(data)):
        client.feed(data[:cut])
        assert len(client.replies()) == (cut >= 18) + (cut >= 30)
        start, end = (
            max(at for at in (0, 18, 30) if at <= cut),
            min(at for at in (18, 30, 48) if at > cut),
        )
        missing = 0 if cut == start else (start + 4 if cut < start + 4 else end) - cut
        assert client.connection.missing_bytes == missing, cut
        client.feed(data[cut:-1])
        client.feed(data[-1:])
        assert client.xids()[-1] == 3
        assert (client.connection.missing_bytes, client.connection.buffer) == (0, [])
    assert front.metric("netty_queued_buffer_capacity")[2:4] == (12, 18)


def test_a_frame_is_parsed_again_only_when_it_is_whole(front):
    client = front.client()
    for byte in frames(CACHED):
        client.feed(bytes([byte]))
    assert (client.xids(), front.metric("netty_queued_buffer_capacity")[0]) == ([1], 1)


def test_an_illegal_length_is_logged_with_its_request(begin, logged):
    front = begin(**SMALL_FRAMES, largeRequestThreshold="500", largeRequestMaxBytes="900")
    client, too_long = front.client(), wire.int_(FRAME_MAX + 1)
    client.feed(padded(FRAME_MAX))
    assert client.codes() == [(1, 0)]
    limit = {"reason": "frame.length", "length": 1001, "limit": 1000, "key": "jute.maxbuffer"}
    for data, fields in (
        (too_long + bytes(7), limit),
        (too_long + wire.request(1, 77), limit | {"op": "NA"}),
        (too_long + wire.request(1, *SET), limit | {"op": "SETD", "path": "/"}),
        (padded(FRAME_MAX + 1), limit | {"op": "GETE"}),
        (wire.int_(-1), {"reason": "frame.length", "length": -1}),
        (wire.int_(0), {"reason": "frame.short", "length": 0}),
        (wire.int_(7) + bytes(7), {"reason": "frame.short", "length": 7}),
        (wire.int_(7) + bytes(8), {"reason": "frame.short", "length": 7}),
        (wire.int_(FRAME_MAX), {"reason": "request.large", "bytes": FRAME_MAX}),
        (frames((Op.DELETE_CONTAINER, b"")), {"reason": "opcode.unknown", "opcode": 20}),
    ):
        client = front.client()
        client.feed(frames(PING) + data)
        (line,) = logged("client.refused")
        del line["client"], line["session"]
        assert line == fields
    assert client.xids() == [wire.PING_XID]


def test_an_overlong_request_of_clickhouse_is_skipped_in_its_turn(begin, logged):
    front = begin(**SMALL_FRAMES)
    client = front.client()
    connection = client.connection
    connection.is_clickhouse, connection.multi_read_max = True, 2000
    allowed = padded(2000, Op.MULTI_READ)
    for data in (allowed[:4], allowed[4:20], allowed[20:], padded(FRAME_MAX)[:20], bytes(984)):
        client.feed(data)
    assert client.codes() == [(1, Err.MARSHALLING_ERROR), (1, 0)]
    logged("request.refused")
    counters = front.frontend.reporters.counters
    packets, size = counters.packets_received, counters.bytes_received
    data = frames(SYNC) + padded(1001, SET[0], 2) + padded(2001, Op.MULTI_READ, 3) + frames(PING)
    client.feed(data[:100])
    assert (client.state, client.replies()) == (states.HELD, [])
    front.peer.work(at_peer(front))
    front.iterate()
    client.send(data[100:])
    assert client.codes() == [(1, 0), (2, Err.BAD_ARGUMENTS), (3, Err.BAD_ARGUMENTS), (-2, 0)]
    refused = [(line["op"], line["key"], line["limit"]) for line in logged("request.refused")]
    assert refused == [("SETD", "jute.maxbuffer", 1000), ("MLTR", "memory.budget", 2000)]
    assert (counters.packets_received - packets, counters.bytes_received - size) == (4, len(data))


def test_requests_are_counted_and_sampled(front, clock, monkeypatch):
    client, reporters = front.client(), front.frontend.reporters
    connection, counters = client.connection, reporters.counters
    client.ask(*SET)
    client.ask(*CACHED)
    monkeypatch.setattr(reporters.request_metrics, "sample", sample := Mock())
    monkeypatch.setattr(reporters.traces, "choose", choose := Mock())
    connection.reset_statistics()
    counters.packets_received = counters.bytes_received = 0
    counters.sample_at = 5
    client.batch(CACHED, UNCACHED, CACHED, CACHED)
    assert [reply[:2] for reply in client.replies()] == [(xid, 1) for xid in (3, 4, 5, 6)]
    assert (connection.received, connection.sent, counters.fast_reads) == (4, 4, 3)
    assert (connection.last_op, connection.last_xid, connection.last_zxid) == (Op.EXISTS, 6, 1)
    counters.traces = 1
    clock.now += 1
    front.frontend.clients.touched.clear()
    data = frames(CACHED, first_xid=7) + b"\0"
    client.feed(data)
    assert (connection.last_xid, counters.bytes_received) == (7, 5 * 18)
    assert sample.mock_calls == [call(connection, data, 1)]
    assert choose.mock_calls == [call(connection, data)]
    assert (connection.heard_at, front.frontend.clients.touched) == (clock.now, {connection})
    client.feed(frames(PING)[1:-1])
    assert sample.call_count == 1
    client.feed(frames(PING)[-1:] + frames(CACHED, (Op.CLOSE_SESSION, b""), PING))
    assert (connection.received, counters.bytes_received) == (8, 6 * 18 + 24)
    client.feed(frames(PING))
    assert connection.buffer == []


def test_a_reply_that_was_not_used_lately_comes_from_the_cache(front):
    client, cache = front.client(), front.frontend.replica.cache
    client.ask(*CACHED)
    cache.old, cache.young = cache.young, {}
    client.batch(CACHED, CACHED)
    assert front.frontend.reporters.counters.fast_reads == 2


def test_large_replies_wait_only_while_the_room_is_full(front, monkeypatch):
    client, counters = front.client(), front.frontend.reporters.counters
    client.ask(Op.CREATE, wire.create("/large", bytes(20_000), wire.OPEN, 0))
    client.batch(LARGE, CACHED)
    assert client.xids() == [2, 3]
    behind_a_sync(client, LARGE)
    client.batch(UNCACHED, CACHED, LARGE)
    assert client.xids() == list(range(4, 9))
    assert (counters.fast_reads, client.connection.last_xid) == (2, 8)
    for reply_max, xids, fast_reads in ((20_072, [9], 3), (20_000, [10], 3), (19_999, [], 3)):
        fill_room(front, monkeypatch, reply_max)
        client.batch(LARGE)
        assert (client.xids(), counters.fast_reads) == (xids, fast_reads)
        front.turn()


def test_a_defect_on_the_way_to_a_handler_closes_the_connection(front, monkeypatch, logged):
    client = front.client()
    monkeypatch.setattr(front.frontend.writes, "submit", Mock(side_effect=KeyError))
    client.batch(PING, SET, PING)
    assert (client.state, client.xids()) == (states.CLOSED, [wire.PING_XID])
    assert [type(line["error"]) for line in logged("client.failed")] == [KeyError]


def test_what_only_trusted_clients_and_clients_with_a_leader_may_send(front):
    trusted = front.connect("", trusted=True)
    trusted.send(wire.frame(wire.connect_request()))
    front.peer.work()
    trusted.batch((Op.REWRITE, b"rows"), (Op.AUTH, b'["10.0.0.1", 1, [["ip", "a"]]]'), PING)
    number = trusted.connection.number
    identities = (number, 0, bus.IDENTITIES, (("ip", "a"),))
    assert at_peer(front) == [(number, 1, Op.REWRITE, b"rows"), identities]
    stranger, stale = front.client(), front.client()
    stranger.batch((Op.REWRITE, b"rows"))
    stale.connection.cut_off()
    stale.batch(CACHED, SYNC)
    assert (stranger.codes(), stale.codes()) == ([(1, Err.UNIMPLEMENTED)], [(1, 0)])
    assert {op for _, _, op, _ in at_peer(front)} == {bus.GONE}
    assert stale.state == states.CLOSED


# -- turns -------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_full", [False, True])
def test_a_turn_ends_after_enough_bytes(front, monkeypatch, is_full):
    client = front.client()
    client.ask(*CACHED)
    if is_full:
        fill_room(front, monkeypatch, 68)
    monkeypatch.setattr(pipeline, "SCARCE_BYTES" if is_full else "TURN_BYTES", 2 * 68)
    monkeypatch.setattr(pipeline, "pieces_of", lambda arrived, _: [b"".join(arrived)])
    for request in (CACHED, UNCACHED):
        client.batch(*[request] * 7)
        assert turns(client) == [3, 3, 1]
    behind_a_sync(client, *[UNCACHED] * 7)
    assert turns(client) == [4, 3, 1]


def test_a_turn_ends_after_enough_time(front, clock, monkeypatch):
    client = front.client()
    monkeypatch.setattr(pipeline, "TURN_S", 2)
    make_slow(front, clock, Op.PING, 1)
    client.batch(*[PING] * 9)
    assert turns(client) == [4, 4, 1]
    behind_a_sync(client, *[PING] * 7)
    assert turns(client) == [4, 3, 1]
    monkeypatch.setattr(pipeline, "PIECE_BYTES", 12)
    client.batch(*[PING] * 7)
    assert turns(client) == [3, 3, 1]
    monkeypatch.setattr(pipeline, "TURN_S", -1)
    client.feed(padded(100) + frames(PING))
    assert turns(client) == [1, 1]
    client.batch(SET, SET, SET)
    assert len(at_peer(front)) == 3
    monkeypatch.setattr(pipeline, "PIECE_BYTES", 1000)
    monkeypatch.setattr(pipeline, "TURN_BYTES", -1)
    client.batch(SET, SET, SET)
    assert len(at_peer(front)) == 3


def test_which_input_is_handled_in_pieces(front, monkeypatch):
    connection, intake = front.client().connection, front.frontend.intake
    monkeypatch.setattr(pipeline, "PIECE_BYTES", 24)
    monkeypatch.setattr(pipeline, "SCARCE_BYTES", 12)
    monkeypatch.setattr(pipeline, "pieces_of", cut := Mock(wraps=pipeline.pieces_of))
    long = padded(60)
    for intake.is_scarce, data, piece_bytes in (
        (False, frames(PING, PING), None),
        (False, frames(PING, PING, PING), 24),
        (False, long, None),
        (False, long + long[:1], 24),
        (False, long[1:30], None),
        (False, long[30:] + frames(PING, PING), None),
        (True, long[:12], None),
        (True, long[12:] + long[:12], None),
        (True, long[12:] + long[:13], 12),
    ):
        cut.reset_mock()
        front.frontend.pipeline.receive(connection, data)
        assert cut.mock_calls == ([call([data], piece_bytes)] if piece_bytes else [])
    intake.is_scarce = False


@pytest.mark.parametrize("is_scarce", [False, True])
def test_input_waits_while_too_many_requests_are_pending(front, clock, monkeypatch, is_scarce):
    client, frontend = front.client(), front.frontend
    connection = client.connection
    monkeypatch.setattr(frontend.intake, "update", update := Mock())
    monkeypatch.setattr(frontend.intake, "is_scarce", is_scarce)
    monkeypatch.setattr(pipeline, "SCARCE_BYTES" if is_scarce else "PIECE_BYTES", len(frames(SYNC)))
    monkeypatch.setattr(pipeline, "SCARCE_PENDING", 5 if is_scarce else 99)
    frontend.writes.in_flight_max = 99 if is_scarce else 5
    client.batch(*[SYNC] * 12)
    requests = at_peer(front)
    assert (len(requests), client.state) == (6, states.HELD)
    front.peer.work(requests[:3])
    assert len(connection.pending) == 3
    clock.now += 1
    connection.pause_reading(states.NO_ROOM)
    update.reset_mock()
    front.peer.work(requests[3:4])
    assert (len(connection.pending), connection.heard_at) == (6, clock.now)
    update.assert_called_once_with(connection)
    connection.resume_reading(states.NO_ROOM)
    clock.now += 1
    front.peer.work(requests[4:] + at_peer(front)[:2])
    assert (len(connection.pending), connection.heard_at) == (4, clock.now - 1)
    assert (client.state, connection.resume_at) == (states.OPEN, 0)


def test_a_turn_handles_one_piece_at_least(front, monkeypatch):
    client, skipping = front.client(), front.client()
    client.batch(SYNC, SYNC)
    front.frontend.writes.in_flight_max = 1
    monkeypatch.setattr(pipeline, "PIECE_BYTES", len(frames(SYNC)))
    client.batch(SYNC, SYNC, SYNC)
    assert (client.state, len(client.connection.pending)) == (states.HELD, 3)
    monkeypatch.setattr(pipeline, "TURN_S", -1)
    skipping.connection.skipped_bytes = 100
    skipping.feed(bytes(100))
    assert skipping.connection.skipped_bytes == 100 - len(frames(SYNC))


@pytest.mark.parametrize("turn_s", [1, -1])
def test_a_deferred_request_may_close_its_connection(front, monkeypatch, turn_s):
    client = front.client()
    monkeypatch.setattr(pipeline, "TURN_S", turn_s)
    behind_a_sync(client, (Op.SASL, b""))
    assert client.state == states.CLOSED


def test_deferred_reads_are_sent_at_the_end_of_their_turn(front, monkeypatch):
    client, requests = front.client(), front.frontend.pipeline
    connection = client.connection
    behind_a_sync(client, COUNT)
    front.iterate()
    assert client.xids() == [1, 2]
    for xid in (3, 4):
        connection.add_deferred(xid, Op.EXISTS, frames(CACHED)[8:])
    monkeypatch.setattr(pipeline, "TURN_S", -1)
    requests.run_deferred(connection)
    assert (client.state, client.xids()) == (states.OPEN, [3])
    connection.hold()
    connection.require_login()
    requests.run_deferred(connection)
    assert len(connection.pending) == 1
    requests.finish_reads(connection)
    assert client.xids() == [4]
    monkeypatch.setattr(pipeline, "TURN_S", 1)
    connection.hold()
    requests.continue_reads(connection)
    connection.add_deferred(5, Op.PING, b"")
    requests.continue_reads(connection)
    assert (connection.yielded, client.replies()) == (False, [])
    requests.resume_held(connection)
    assert client.xids() == [wire.PING_XID]


def test_many_deferred_replies_do_not_wait_for_the_end_of_a_batch(front, monkeypatch):
    connection = (client := front.client()).connection
    monkeypatch.setattr(pipeline, "UNFLUSHED_BYTES", 68)
    for count in (1, 2):
        for _ in range(count):
            connection.add_deferred(1, Op.EXISTS, frames(CACHED)[8:])
        front.frontend.pipeline.run_deferred(connection)
        assert len(client.replies()) == (0 if count == 1 else 3)


# -- waiting -----------------------------------------------------------------------------------


def test_a_request_waits_for_the_check_of_the_grant(begin, clock, monkeypatch):
    front = begin(**{"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"})
    frontend, client, unproven = front.frontend, front.client(), front.client()
    client.ask(*LOGIN)
    connection = client.connection
    monkeypatch.setattr(frontend.pipeline, "_grant_lapsed", lapsed := Mock(return_value=True))
    frontend.grant.leases_due = clock.now - 1

    def renew():
        frontend.grant.leases_due = clock.now + 1

    client.batch(PING)
    unproven.batch(LOGIN)
    connection.add_deferred(9, Op.PING, b"")
    frontend.pipeline.take_turn(connection)
    connection.backlog = Backlog(100, 0)
    assert frontend.pipeline.serve_backlog(connection, 1) is False
    assert (client.replies(), unproven.state, lapsed.call_count) == ([], states.UNPROVEN, 4)
    lapsed.side_effect = renew
    for step in (
        lambda: frontend.pipeline.take_turn(connection),
        lambda: (
            connection.backlog.add(frames(CACHED)) or frontend.pipeline.serve_backlog(connection, 1)
        ),
        lambda: client.batch(PING),
    ):
        frontend.grant.leases_due = clock.now - 1
        step()
        assert len(client.replies()) == 1
    frontend.grant.leases_due = clock.now - 1
    unproven.send(b"")
    assert unproven.state == states.OPEN
    closing = front.client()
    frontend.grant.leases_due = clock.now - 1
    lapsed.side_effect = lambda: closing.connection.close("the lease has ended")
    closing.batch(LOGIN)
    assert closing.state == states.CLOSED


def test_a_client_that_must_log_in(begin, clock, logged):
    settings = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"}
    front = begin(**settings, **SMALL_FRAMES)
    client, counters = front.client(), front.frontend.reporters.counters
    connection = client.connection
    front.frontend.logins.expired[connection] = False
    probes = [(op, wire.watched(keeper.FLAGS)) for op in (Op.EXISTS, Op.GET_DATA)]
    data = frames((Op.GET_DATA, wire.watched("/")), probes[0], PING) + frames(LOGIN, CACHED)
    packets, size = counters.packets_received, counters.bytes_received
    clock.now += 1
    client.feed(data[:76])
    assert client.codes() == [(1, Err.NO_AUTH), (2, Err.NO_AUTH), (wire.PING_XID, 0)]
    assert (connection.missing_bytes, connection.heard_at) == (len(data) - 76 - 18, clock.now)
    client.feed(data[76:])
    assert (client.state, connection.missing_bytes) == (states.HELD, 0)
    clock.now += 1
    client.send(frames(PING))
    assert client.codes() == [(1, 0), (2, 0), (wire.PING_XID, 0)]
    assert (counters.packets_received - packets, counters.bytes_received - size) == (
        6,
        len(data) + 12,
    )
    assert (connection.is_clickhouse, connection.heard_at) == (False, clock.now)
    eager = front.connect()
    eager.send(wire.frame(wire.connect_request()) + frames(LOGIN))
    front.peer.work()
    front.iterate()
    assert eager.state == states.OPEN
    closing = front.client()
    front.frontend.logins.expired[closing.connection] = False
    closing.batch(probes[1], (Op.CLOSE_SESSION, b""), PING)
    assert closing.connection.is_clickhouse
    assert (closing.state, closing.replies()) == (states.CLOSING, [])
    front.client().batch((Op.SASL, b""))
    front.client().feed(padded(FRAME_MAX + 1))
    front.client().feed(wire.int_(7))
    refused = [(line["reason"], line.get("op")) for line in logged("client.refused")]
    assert refused == [("sasl.malformed", None), ("frame.length", "GETE"), ("frame.length", None)]


def test_which_deferred_reads_keep_later_writes_from_the_peer(front, monkeypatch):
    writer, room = front.client(), front.frontend.unread.room
    writer.ask(Op.CREATE, wire.create("/large", bytes(100), wire.OPEN, 0))

    def holds(*requests, multi_read_max=0):
        client = front.client()
        client.connection.multi_read_max = multi_read_max
        client.batch(SYNC, *requests, SET)
        is_held = len(client.connection.forwarded()) == 1
        client.connection.close("the test has seen enough")
        return is_held

    assert [holds(request) for request in (LARGE, LOGIN, (Op.SASL, b""), COUNT)] == [0, 1, 1, 1]
    assert not holds(PING, COUNT)
    monkeypatch.setattr(front.frontend.unread, "_update_room", Mock())
    for scarce, room.write_max, expected in ((99, 399, 1), (99, 400, 0), (100, 0, 0)):
        monkeypatch.setattr(pipeline, "SCARCE_BYTES", scarce)
        assert holds(LARGE, LARGE) == expected
    room.write_max = 1 << 20
    for estimate_max, multi_read_max, expected in ((99, 1, 1), (100, 1, 0), (99, 0, 0)):
        monkeypatch.setattr(pipeline, "ESTIMATE_MAX", estimate_max)
        assert holds(LARGE, multi_read_max=multi_read_max) == expected
    writer.ask(*LARGE)
    front.frontend.writes.in_flight_max = 1
    writer.batch(SYNC, LARGE)
    assert (room.promised, writer.transport.reading) == (172, False)


def test_a_ping_overtakes_a_write_that_may_wait_for_a_leader(front, clock):
    writes, after_s = front.frontend.writes, pipeline.PING_AFTER_S
    for writes.outlasts_roles, waited_s, overtakes in (
        (False, 1, False),
        (True, after_s, False),
        (True, 29.984375, True),
        (True, 30, False),
    ):
        client = front.client()
        client.batch(SET)
        clock.now += waited_s
        client.batch(CACHED, PING)
        assert client.xids() == [wire.PING_XID] * overtakes
        client.connection.close("the test has seen enough")
    client = front.client()
    client.connection.add_deferred(1, Op.PING, b"")
    client.batch(PING)
    assert (client.state, client.replies()) == (states.OPEN, [])


def test_a_large_reply_waits_for_its_turn_while_the_room_is_full(front, monkeypatch):
    client, take_turn = front.client(), front.frontend.pipeline.take_turn
    connection = client.connection
    client.ask(Op.CREATE, wire.create("/large", bytes(100), wire.OPEN, 0))
    wait = fill_room(front, monkeypatch, 100)
    assert client.ask(*LARGE)[0] == 0
    behind_a_sync(client, LARGE)
    assert (client.xids(), front.frontend.reporters.counters.fast_reads) == ([3, 4], 0)
    front.frontend.unread.room.reply_max = 99
    monkeypatch.setattr(pipeline, "ESTIMATE_MAX", 0)
    connection.multi_read_max = 1  # so that later requests stay in the buffer
    for later, pipelines in ((b"", False), (frames(PING), False), (frames(CACHED), True)):
        client.send(frames(LARGE) + later)
        assert (client.state, client.replies()) == (states.HELD, [])
        wait.assert_called_with(connection, 100, pipelines=pipelines)
        take_turn(connection)
        assert len(client.replies()) == 1 + bool(later)
    connection.multi_read_max = 0
    behind_a_sync(client, LARGE, LARGE)
    assert (client.state, client.xids()) == (states.HELD, [5])
    wait.assert_called_with(connection, 100, pipelines=True)
    take_turn(connection)
    assert client.xids() == [6]
    wait.reset_mock()
    client.protocol.pause_writing()
    take_turn(connection)
    front.frontend.pipeline.run_deferred(connection)
    assert (len(connection.pending), wait.called) == (1, False)
    client.drain()
    take_turn(connection)
    assert (client.state, client.xids()) == (states.OPEN, [7])
    misses, on_disk = front.frontend.replica.view.misses, wire.watched("/zookeeper/quota")
    front.frontend.unread.room.reply_max = -1
    front.frontend.reporters.counters.sample_at = 1000
    client.send(frames((Op.GET_DATA, on_disk)))
    assert front.frontend.replica.view.misses == misses
    take_turn(connection)
    behind_a_sync(client, LARGE, (Op.CLOSE_SESSION, b""))
    assert (client.state, client.xids()) == (states.CLOSED, [1, 8, 9, 10])


def test_replies_wait_for_a_lease_and_for_the_socket(front, monkeypatch):
    client, frontend = front.client(), front.frontend
    connection = client.connection
    monkeypatch.setattr(frontend.context, "withholds", Mock(side_effect=[True, False, False]))
    frontend.grant.replies_due = 0.0
    client.batch(CACHED)
    client.batch(UNCACHED)
    client.protocol.pause_writing()
    client.drain()
    front.iterate()
    assert (client.state, client.replies()) == (states.HELD, [])
    frontend.pipeline.release_replies(connection)
    assert (client.state, client.xids()) == (states.OPEN, [1, 2])


def test_a_read_waits_for_another_front_end_and_then_for_its_socket(begin):
    front = begin(frontends="2")
    client, writer = front.client(), front.client()
    writer.batch(SET)
    front.frontend.child.board.view[1] = 1
    client.batch(CACHED)
    client.protocol.pause_writing()
    front.peer.work(at_peer(front))
    assert (client.state, client.replies()) == (states.HELD, [])
    client.drain()
    assert [reply[:2] for reply in client.replies()] == [(1, 1)]


def test_a_connection_stays_held_until_its_long_read_ends(begin, monkeypatch):
    front = begin(frontends="2")
    client, writer, board = front.client(), front.client(), front.frontend.child.board.view
    monkeypatch.setattr(reads, "SLICE_NAMES", 1)
    listing = (Op.GET_CHILDREN, wire.watched("/zookeeper"))
    client.batch(SYNC, PING, listing)
    synced = at_peer(front)
    board[1] = 1
    client.batch(CACHED)
    front.peer.work(synced)
    writer.connection.add_forwarded(1, Op.SET_DATA)
    front.peer.work([(writer.connection.number, 1, *SET)])
    assert (client.state, client.xids()) == (states.HELD, [1, wire.PING_XID])
    front.iterate()
    assert (client.state, client.xids()) == (states.OPEN, [3, 4])
    client.batch(listing, CACHED)
    client.connection.close("the client has left")
    front.iterate()
    assert front.frontend.replica.view.holds == []
    board[1] = 2
    monkeypatch.setattr(
        front.frontend.other_frontends, "_take_messages", writer.protocol.pause_writing
    )
    writer.batch(PING)
    assert (writer.connection.buffer, front.frontend.other_frontends._waiting) == (
        [frames(PING)],
        [],
    )


# -- tenants -----------------------------------------------------------------------------------


def test_requests_beyond_a_rate_wait_in_a_backlog(begin, clock, monkeypatch):
    front = begin(**{"tenant.t.paths": "/t"}, frontends="2", **SMALL_FRAMES)
    client, frontend = front.client(), front.frontend
    connection, counters, tokens = client.connection, frontend.reporters.counters, []

    def admits(asking, frame):
        assert asking is connection
        assert int.from_bytes(frame[:4], signed=True) in OP_NAMES
        return bool(tokens and tokens.pop())

    def serve(limit, granted=9):
        tokens[:] = [True] * granted
        return frontend.pipeline.serve_backlog(connection, limit), client.xids()

    monkeypatch.setattr(frontend.tenants, "admits", admits)
    assert serve(1, 1) == (False, [])
    packets, size, heard_at = counters.packets_received, counters.bytes_received, clock.now
    connection.multi_read_max = 2000
    data = frames(*[CACHED] * 5, PING, PING, SYNC) + padded(2000, Op.MULTI_READ, 9)
    client.feed(data[:40])
    tokens.append(True)
    client.feed(data[40:] + frames(CACHED, first_xid=10)[:5])
    assert client.xids() == [1, wire.PING_XID, wire.PING_XID]
    clock.now += 1
    assert serve(2) == (True, [2, 3])
    assert serve(9, 1) == (False, [4])
    connection.pause_reading(states.WRITES_WAIT)
    assert serve(9) == (True, [])
    connection.resume_reading(states.WRITES_WAIT)
    frontend.child.board.view[1] = 1
    assert serve(9) == (True, [])
    frontend.child.board.view[1] = 0
    connection.suspend_reads()
    assert serve(9) == (True, [])
    connection.continue_reads()
    connection.hold()
    assert serve(9) == (True, [])
    connection.serve()
    assert serve(9) == (False, [5])
    assert (connection.heard_at, connection.pending[0].arrived) == (heard_at, clock.now)
    assert (counters.packets_received - packets, counters.bytes_received - size) == (9, len(data))
    client.feed(frames(CACHED, first_xid=10)[5:])
    front.peer.work(at_peer(front))
    assert client.xids() == [8, 9, 10]
    tokens.clear()
    client.feed(frames(COUNT, CACHED)[:-1])
    assert serve(9) == (False, [])
    client.send(frames(CACHED)[-1:])
    assert client.xids() == [1, 2]
    tokens.clear()
    client.batch((Op.CLOSE_SESSION, b""), CACHED)
    assert (serve(9), connection.backlog) == ((False, []), None)


def test_a_ping_behind_the_first_delayed_request_is_answered(begin, clock, monkeypatch):
    front = begin(**{"tenant.t.paths": "/t"})
    client = front.client()
    monkeypatch.setattr(front.frontend.tenants, "admits", lambda asking, frame: False)
    client.feed(frames(CACHED, PING))
    assert client.xids() == [wire.PING_XID]


def test_the_end_of_a_backlog_precedes_the_bytes_that_were_held(front):
    client, data = front.client(), frames(CACHED)
    connection, requests = client.connection, front.frontend.pipeline
    connection.backlog = Backlog(100, 0)
    client.feed(data[:5])
    connection.hold()
    client.feed(data[5:])
    requests.serve_backlog(connection, 1)
    requests.resume_held(connection)
    assert client.codes() == [(1, 0)]


def test_a_session_whose_tenant_has_no_room_for_its_watches(begin, monkeypatch, logged):
    front = begin(**{"tenant.t.paths": "/t"})
    client = front.connect()
    monkeypatch.setattr(front.frontend.tenants, "identify", identify := Mock(return_value=False))
    client.send(wire.frame(wire.connect_request()))
    front.peer.work()
    assert [line["reason"] for line in logged("client.refused")] == ["tenant.watches"]
    identify.assert_called_with(client.connection)
