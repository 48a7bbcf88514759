"""Commits: the replies to the peer's transactions and answers, their statistics, and batches."""

from __future__ import annotations

from unittest.mock import Mock, call

import pytest
from one_process import INCARNATION, LAUNCH, NEGATIVE_SESSION, PASSWORD, SESSION

from tests.harness import wire
from tests.integration.clickhouse import keeper
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import EFFECTS
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import NO_OP
from zkd.server.frontend.serving import commits
from zkd.tree.clickhouse.requests import extended

pytestmark = pytest.mark.usefixtures("clock")

SET = (Op.SET_DATA, wire.set_data("/", b"", -1))
GET = (Op.GET_ACL, wire.text("/"))
SYNC = (Op.SYNC, wire.text("/"))
CLOSE = (Op.CLOSE_SESSION, b"")


def sent(client, *requests):
    """Send requests together, and return what the peer gets."""
    client.batch(*requests)
    client.front.iterate()
    return client.front.peer.requests()


def answer(client, kind, payload=None, xid=1):
    peer = client.front.peer
    peer.announce([], [(client.connection.number, xid, peer.zxid, kind, payload)])


def commit(front, *txns):
    front.peer.announce(list(txns), [])
    front.peer.tell(bus.DurableMessage, 0, front.peer.zxid, 0, -1)


def end_with(client, request, err, results):
    """Send a write, and commit a transaction for it that has this error and these results."""
    ((number, xid, _, _),) = sent(client, request)
    client.front.peer.zxid += 1
    commit(client.front, (client.front.peer.zxid, LAUNCH, number, xid, err, bytes(32), [], results))


def spy(monkeypatch, part, name) -> Mock:
    """Record the calls of a method of another part of the front-end."""
    recorder = Mock(wraps=getattr(part, name))
    monkeypatch.setattr(part, name, recorder)
    return recorder


def test_the_statistics_of_a_write_and_of_the_reads_behind_it(front, clock):
    client, counters = front.client(), front.frontend.reporters.counters
    connection = client.connection
    requests = sent(client, SET, GET, (Op.PING, b""), SET, SET)
    clock.now += 0.25
    front.peer.work(requests[:1])
    assert (counters.done_ops, counters.done_ms) == ([Op.SET_DATA], [250])
    assert counters.waits == [(Op.GET_ACL, 2, 250)]
    assert (connection.last_latency, connection.waited_ms, connection.sent) == (250, 0, 4)
    assert counters.reply_sizes == [16 + len(reply[3]) for reply in client.replies()]
    clock.now += 0.25
    front.peer.work(requests[1:])
    assert (connection.last_op, connection.last_xid, connection.last_zxid) == (Op.SET_DATA, 5, 3)
    assert (connection.last_latency, len(counters.waits), counters.refused_ops) == (500, 1, [])
    client.replies()
    client.ask(Op.CREATE, wire.create("/a", b"", [(1, "world", "anyone")], 0))
    denied = (Op.SET_DATA, wire.set_data("/a", b"", -1))
    assert client.ask(*denied)[0] == Err.NO_AUTH
    assert (connection.last_op, counters.refused_ops) == (NO_OP, [Op.SET_DATA])
    assert front.metric("zkd_acl_denied_total") == {"SETD": 1}
    (txn,), _ = front.peer.prepare(sent(client, (Op.MULTI, wire.multi([denied]))))
    commit(front, (*txn[:4], Err.NO_AUTH, *txn[5:]))
    assert (connection.last_op, counters.refused_ops) == (Op.MULTI, [Op.SET_DATA])
    front.peer.work(sent(client, SET, (Op.GET_ALL_CHILDREN_NUMBER, wire.text("/"))))
    assert len(counters.waits) == 1
    front.iterate()
    connection.trusted = True
    end_with(client, (Op.REWRITE, b""), Err.NO_AUTH, None)
    assert front.metric("zkd_acl_denied_total")["NA"] == 1


def test_a_slow_write_is_logged_and_traced(begin, clock, monkeypatch, logged):
    front = begin(**{"slow.request.ms": "250"})
    client, reporters = front.client(), front.frontend.reporters
    slow, traced = spy(monkeypatch, reporters.slow_requests, "add"), Mock()
    monkeypatch.setattr(reporters.traces, "wrote", traced)
    missing = (Op.DELETE, wire.versioned("/none", -1))
    create = (Op.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    requests, arrived = sent(client, SET, create, missing, CLOSE), clock.now
    clock.now += 0.25
    front.peer.work(requests[:1])
    clock.now += 0.25
    reporters.counters.tracing = True
    txns, _ = front.peer.prepare(requests[1:])
    commit(front, *txns)
    assert slow.mock_calls == [
        call(client.connection, op, path, 500, zxid, clock.now)
        for zxid, (op, path) in enumerate(((Op.CREATE, "/a"), (Op.DELETE, ""), (CLOSE[0], "")), 2)
    ]
    assert traced.mock_calls[0] == call(client.connection, Op.CREATE, txns[0], arrived, 22)
    assert client.xids() == [1, 2, 3, 4]
    assert logged("client.closed")[0]["reason"] == "closed by the client"


def test_the_metrics_of_a_batch(front, clock, monkeypatch):
    watcher, writer, frontend = front.client(), front.client(), front.frontend
    watcher.ask(Op.ADD_WATCH, wire.versioned("/", 0))
    batches = spy(monkeypatch, frontend.reporters.commit_metrics, "applied")
    events = spy(monkeypatch, frontend.metrics, "watch_events")
    points = spy(monkeypatch, commits.failpoints, "hit")
    for count in (1, 2):
        front.peer.work(sent(writer, *[SET] * count))
    watcher.replies()
    watcher.ask(*SYNC)
    commit(front, (4, 0, *front.peer.prepare([(0, 0, Op.DELETE, b"")])[0][0][2:]))
    counts = [(1, 1, 2), (2, 2, 2), (1, 0, 0)]
    assert batches.mock_calls == [call(clock.now, *count) for count in counts]
    assert events.mock_calls == [call(1, clock.now), call(2, clock.now)]
    assert sum(front.metric("zkd_watch_delivery_seconds")[0]) == 3
    assert call("frontend.before-replies") in points.mock_calls
    frontend.reporters.commit_metrics.batches = 0
    front.peer.work(sent(writer, SET))
    assert batches.call_count == 3


def test_a_long_batch_is_applied_in_turns(front, clock, monkeypatch):
    client, frontend = front.client(), front.frontend
    apply = frontend.replica.apply

    def slowly(*arguments):
        clock.now += commits.APPLY_S * 0.6
        return apply(*arguments)

    monkeypatch.setattr(frontend.replica, "apply", slowly)
    front.peer.announce(*front.peer.prepare(sent(client, *[SET] * 9)))
    frontend.from_peer.take_durable(bus.DurableMessage(INCARNATION, 0, 9, 0, -1))
    applied = []
    for step in (*[frontend.commits.apply_ready] * 2, *[front.turn] * 3):
        step()
        applied.append(frontend.replica.view.applied)
    assert applied == [2, 4, 6, 8, 9]
    assert not front.loop._ready


def test_a_commit_releases_waiting_writes(begin, clock, monkeypatch):
    front = begin(globalOutstandingLimit="1")
    client, frontend = front.client(), front.frontend
    requests = sent(client, SET, SET, SET)
    assert len(requests) == 2
    throttled = spy(monkeypatch, frontend.to_peer, "release_throttled")
    overdue = spy(monkeypatch, frontend.renewals, "close_overdue")
    frontend.grant.leases_due = clock.now
    front.peer.work(requests)
    front.iterate()
    assert (len(front.peer.requests()), throttled.called, overdue.called) == (1, True, False)
    clock.now += 1
    frontend.commits.apply_ready()
    assert overdue.call_count == 1


def test_changes_are_freed_in_steps_once_the_tree_file_has_them(front, monkeypatch):
    client, frontend = front.client(), front.frontend
    view, from_peer = frontend.replica.view, frontend.from_peer
    front.peer.work(sent(client, SET), durable=False)
    front.peer.store(flush=True)
    from_peer.newest_tree_version = 5
    frontend.commits.read_newest_tree()
    assert (view.reader.zxid, from_peer.tree_version) == (0, -1)
    from_peer.committed = 1
    unpin = Mock(side_effect=[True, True, False, False])
    monkeypatch.setattr(view, "unpin", unpin)
    timers = spy(monkeypatch, front.loop, "call_later")
    for _ in range(2):
        frontend.commits.read_newest_tree()
    assert (view.reader.zxid, from_peer.tree_version, unpin.call_count) == (1, 5, 1)
    released = spy(monkeypatch, frontend.writes, "release")
    for timer in timers.mock_calls:
        assert timer.args[0] == commits.UNPIN_PAUSE_S
        timer.args[1]()
    assert (unpin.call_count, released.call_count) == (3, 2)
    frontend.replica.started, from_peer.newest_tree_version = False, 6
    frontend.commits.read_newest_tree()
    assert from_peer.tree_version == 5


def test_an_answer_without_a_transaction(begin, clock, logged):
    front = begin(largeRequestThreshold="1")
    frontend = front.frontend
    for kind, payload, codes, reason in (
        (bus.SYNCED, None, [(1, 0), (2, 0)], None),
        (bus.THROTTLED, None, [(1, Err.THROTTLED_OP), (2, 0)], None),
        (bus.UNREADABLE, None, [(1, Err.MARSHALLING_ERROR), (2, 0)], None),
        (bus.DENIED, Err.NO_AUTH, [(1, Err.NO_AUTH), (2, 0)], None),
        (bus.SESSION_CLOSED, None, [(1, 0), (2, 0)], "closed by the client"),
        (bus.MOVED, "moved", [], "moved"),
    ):
        client = front.client()
        sent(client, SYNC, GET)
        clock.now += 0.25
        answer(client, kind, payload)
        assert client.codes() == codes
        assert [line["reason"] for line in logged("client.closed")] == [reason] * bool(reason)
        assert (client.connection.latency_max >= 250) == (kind != bus.MOVED)
        assert client.connection.waited_ms == frontend.to_peer.in_flight == 0
        assert frontend.writes.large.in_flight == 0
    counters = frontend.reporters.counters
    assert (counters.done_ops, counters.done_ms) == ([Op.SYNC], [250])
    answer(client, bus.SYNCED)
    client = front.client()
    answer(client, bus.SYNCED)
    assert (client.state, client.replies()) == (states.OPEN, [])
    client.ask(*SET)
    assert frontend.writes.large.in_flight == 0
    client.ask(*SYNC)
    assert client.connection.last_op == Op.SYNC
    sent(client, SET)
    answer(client, bus.THROTTLED, xid=3)
    assert (client.connection.last_op, front.metric("throttled_ops")) == (NO_OP, 2)
    assert logged("client.failed") == []


def test_the_reply_to_a_sync_has_its_path(front, logged):
    client = front.client()
    for path in ("/a", "", None):
        assert client.ask(Op.SYNC, wire.text(path)) == (0, wire.text(path))
    assert client.ask(Op.SYNC, b"\0") == (Err.MARSHALLING_ERROR, b"")
    (line,) = logged("request.malformed")
    assert line.pop("reason") != "None"
    session = hex(client.connection.session)
    assert line == {"session": session, "opcode": Op.SYNC, "client": "127.0.0.1:40000"}


def test_the_reply_to_a_sync_ends_with_the_peers_decision(front):
    client = front.client()
    sent(client, SYNC)
    answer(client, bus.SYNCED, b"decision")
    assert [reply[3] for reply in client.replies()] == [wire.text("/") + b"decision"]


def test_requests_that_wait_only_for_a_write_continue_after_its_commit(begin):
    front = begin(**{"clickhouse.extensions": "true", "jute.maxbuffer": "1000"})
    client = front.client()
    client.ask(Op.GET_DATA, wire.watched(keeper.FLAGS))
    requests = sent(client, SET, (Op.SET_DATA, wire.set_data("/", bytes(2000), -1)), GET)
    assert client.codes() == []
    front.peer.work(requests)
    front.iterate()
    assert client.codes() == [(2, 0), (3, Err.BAD_ARGUMENTS), (4, 0)]


def test_a_result_finishes_the_reads_before_its_request(front, logged):
    for request in (SET, SYNC):
        client = front.client()
        requests = sent(client, SYNC, (Op.GET_ALL_CHILDREN_NUMBER, wire.text("/")))
        client.connection.add_deferred(3, GET[0], wire.int_(GET[0]) + GET[1])
        front.frontend.writes.submit(client.connection, 4, *request)
        front.frontend.to_peer.flush()
        later = front.peer.requests()
        front.peer.work(requests)
        assert isinstance(client.connection.pending[0], states.Running)
        front.peer.work(later)
        assert client.xids() == [1, 2, 3, 4]
    for request in (SET, SYNC):
        client = front.client()
        ((number, xid, *rest),) = sent(client, request)
        front.peer.work([(number, xid + 1, *rest)])
    assert [type(line["error"]) for line in logged("client.failed")] == [AssertionError] * 2


def test_a_read_before_a_result_may_close_the_connection(front, logged):
    for request in (SET, SYNC):
        client = front.client()
        requests = sent(client, request)
        client.connection.pending.insert(0, states.Deferred(0, 77, b""))
        front.peer.work(requests)
        assert client.state == states.CLOSED
    assert (logged("client.failed"), front.metric("stale_replies")) == ([], 1)


def test_a_moved_session_gets_no_reply(front):
    for request, err, results in (
        (SET, Err.SESSION_MOVED, None),
        ((Op.MULTI, wire.multi([SET])), 0, [Err.SESSION_MOVED]),
    ):
        client = front.client()
        end_with(client, request, err, results)
        assert (client.state, client.replies()) == (states.CLOSED, [])


@pytest.mark.parametrize("alone", [True, False])
def test_a_session_that_a_transaction_creates(front, monkeypatch, alone):
    frontend, client = front.frontend, front.connect()
    attach = spy(monkeypatch, frontend.handshakes, "attach")
    created = spy(monkeypatch, frontend.renewals, "created")
    client.send(wire.frame(wire.connect_request()))
    front.peer.requests()
    frontend.from_peer.alone, frontend.from_peer.committed = alone, 9
    number, effects = client.connection.number, [(7, SESSION, 5000), (9, 0)]
    txn = (1, LAUNCH, number, 0, 0, bytes(32), effects, (SESSION, 5000, PASSWORD))
    front.peer.announce([txn], [])
    assert attach.mock_calls == [
        call(client.connection, SESSION, 5000, PASSWORD, 5000 * (not alone))
    ]
    assert not frontend.to_peer._opening
    assert created.mock_calls == ([] if alone else [call(SESSION, 5000)])
    response, client.transport.written = client.transport.written, b""
    sent(client, (Op.CREATE_SESSION, wire.int_(1)), (Op.PING, b""))
    front.peer.announce([(2, LAUNCH, number, 1, 0, bytes(32), [], None)], [])
    assert client.transport.written.startswith(response)
    assert client.xids()[1:] == [wire.PING_XID]
    ended = [(8, SESSION), (6, "/", frontend.replica.view.get("/").stat, b"")]
    front.peer.announce([(3, 0, 0, 0, 0, bytes(32), ended, None)], [])
    assert client.state == states.CLOSED


def test_a_session_has_one_connection_and_needs_its_password(front):
    first = front.client()
    for password, session in ((bytes(16), 0), (PASSWORD, first.connection.session)):
        assert first.state == states.OPEN
        second = front.connect()
        hello = wire.connect_request(session=first.connection.session, password=password)
        second.send(wire.frame(hello))
        front.frontend.to_peer.in_flight = 1
        front.peer.work()
        assert wire.connected(second.transport.written[4:]).session == session
        assert front.frontend.to_peer.in_flight == 1
    assert (first.state, second.state) == (states.CLOSED, states.OPEN)


def test_history_learns_who_has_written(front, monkeypatch):
    client, leaving, callers = front.client(), front.client(), front.frontend.reporters.callers
    names = ("wrote", "wrote_elsewhere", "wrote_later")
    wrote, elsewhere, later = (spy(monkeypatch, callers, name) for name in names)
    requests = sent(client, SET, SET, SET) + sent(leaving, SET, SET)
    leaving.protocol.connection_lost(None)
    own, again, moved, other, late = front.peer.prepare(requests)[0]
    moved, other = ((txn[0], LAUNCH + 1, *txn[2:]) for txn in (moved, other))
    assert other[EFFECTS]
    commit(front, own, again, moved, other, late)
    assert wrote.mock_calls == [call(client.connection, own)]
    assert (elsewhere.mock_calls, later.mock_calls) == ([call(moved)], [call(late)])
    assert (client.xids(), front.frontend.to_peer.in_flight) == ([1, 2], 2)


def test_after_an_election_resumption_finds_the_client_of_a_transaction(front, monkeypatch):
    client, resumption = front.client(), front.frontend.resumption
    monkeypatch.setattr(resumption, "applied", applied := Mock())
    monkeypatch.setattr(resumption, "take_resumed", resumed := Mock())
    for xid, waiting in ((1, "kept"), (3, "departed")):
        (txn,), (synced,) = front.peer.prepare(sent(client, SYNC, SET))
        anonymous = (txn[0], 0, 0, 0, *txn[4:])

        def addressed(found, answer, txn=txn, synced=synced, anonymous=anonymous):
            assert found == anonymous
            answer(synced)
            return txn

        with monkeypatch.context() as patch:
            patch.setattr(resumption, waiting, {None: None})
            patch.setattr(resumption, "addressed", addressed)
            commit(front, anonymous)
        assert client.xids() == [xid, xid + 1]
        applied.assert_called_with(anonymous)
    sent(client, SYNC)
    answer(client, bus.RESUMED, [30], xid=7)
    assert (resumed.mock_calls, client.state) == ([call(7, [30])], states.OPEN)


def test_the_writes_of_clickhouse_get_its_replies(begin):
    front = begin(**{"clickhouse.extensions": "true"})
    client = front.client()
    client.ask(Op.GET_DATA, wire.watched(keeper.FLAGS))
    create = (keeper.CREATE_IF_NOT_EXISTS, keeper.create("/a"))
    absent = (keeper.CHECK_NOT_EXISTS, wire.versioned("/b", -1))
    assert client.ask(*create) == (0, wire.text("/a"))
    assert client.ask(*absent) == (0, b"")
    front.peer.callers[client.connection.number] = NEGATIVE_SESSION, ()
    ephemeral = (Op.CREATE2, keeper.create("/c", wire.EPHEMERAL))
    assert keeper.decode(Op.CREATE2, *client.ask(*ephemeral))[1].owner == NEGATIVE_SESSION
    change = (Op.SET_DATA, wire.set_data("/c", b"", -1))
    for parts in ([absent, create, change], [SET]):
        results = keeper.decode(Op.MULTI, *client.ask(Op.MULTI, wire.multi(parts)))
        assert [op for op, _ in results] == [op for op, _ in parts]
    for request, err, results in (
        (SET, Err.QUOTA_EXCEEDED, None),
        (create, Err.QUOTA_EXCEEDED, None),
        (create, 0, [Err.QUOTA_EXCEEDED]),
    ):
        end_with(client, request, err, results)
        assert client.codes() == [(client.xid, Err.SYSTEM_ERROR)]


def test_an_ordinary_multi_keeps_its_reply_beside_clickhouse(begin):
    client = begin(largeRequestThreshold="1", **{"clickhouse.extensions": "true"}).client()
    end_with(client, (Op.MULTI, wire.multi([SET])), 0, [Err.BAD_VERSION])
    assert client.codes() == [(1, 0)]


@pytest.mark.parametrize("extensions", ["true", "false"])
def test_a_request_that_only_looks_like_an_extended_multi(begin, extensions):
    front = begin(largeRequestThreshold="1", **{"clickhouse.extensions": extensions})
    client, body = front.client(), extended(keeper.CREATE_IF_NOT_EXISTS, keeper.create("/a"))
    if extensions == "true":
        end_with(client, (Op.DELETE, body), 0, None)
    else:
        end_with(client, (Op.MULTI, body), 0, [Err.BAD_ARGUMENTS])
    assert client.codes() == [(1, 0)]
