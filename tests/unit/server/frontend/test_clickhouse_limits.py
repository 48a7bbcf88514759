"""ClickHouse at a front-end's limits: its error codes, long requests and streamed replies."""

from itertools import pairwise

import pytest

from tests.harness import wire
from tests.integration.clickhouse import keeper
from tests.integration.clickhouse.keeper import BAD_ARGUMENTS, FLAGS, QUOTA, SYSTEM_ERROR
from zkd.base.bus import messages
from zkd.server.frontend.connections import states
from zkd.server.frontend.reading import streams
from zkd.server.frontend.serving import pipeline

pytestmark = pytest.mark.system

ON = {"clickhouse.extensions": "true", "memory.budget": "256MB"}
REQUEST_MAX = 8 << 20
VALUE = b"v" * 100_000
GET = (wire.GET_DATA, wire.watched("/a"))
MISSING = (wire.EXISTS, wire.watched("/t/" + "x" * 1000))


def clickhouse(front, probe=FLAGS):
    client = front.client()
    client.ask(wire.GET_DATA, wire.watched(probe))
    return client


def create(client, path, data=b"", acl=wire.OPEN, flags=0):
    assert client.ask(wire.CREATE, wire.create(path, data, acl, flags))[0] == 0


def answers(client):
    """Wait for the replies to all requests of a client."""
    connection = client.connection

    def is_done():
        client.front.peer.work()
        return not (connection.pending or connection.unhandled_bytes())

    client.front.until(is_done, 30)
    assert client.state == states.OPEN
    return client.replies()


def trickle(client, *requests):
    """Send requests in pieces, as far as the front-end reads. The first header is split too."""
    data = b"".join(wire.frame(wire.request(xid, *one)) for xid, one in enumerate(requests, 1))
    cuts = [0, 2, 6, 10, *range(70_000, len(data), 70_000), len(data)]
    for start, stop in pairwise(cuts):
        client.front.until(lambda: client.front.peer.work() or client.transport.reading, 30)
        client.protocol.data_received(data[start:stop])


def stall(client, reads):
    """Send a multiRead, and take only the first piece of its reply."""
    client.transport.is_full = True
    client.request(wire.MULTI_READ, wire.multi(reads))
    client.front.until(lambda: client.transport.written)


def drain(client):
    client.transport.is_full, client.transport.unread = False, 0
    client.protocol.resume_writing()


@pytest.mark.parametrize("key", ["true", "false"])
@pytest.mark.parametrize("probe", [FLAGS, "/keeper/api_version", f"/root{FLAGS}", "/other"])
def test_only_clickhouse_gets_other_codes(begin, key, probe):
    limits = {"watch.limit.connection": "1", "enforceQuota": "true"}
    front = begin(**limits, **{"clickhouse.extensions": key})
    clickhouse(front, probe)  # the cache must not hide the second client's read
    client = clickhouse(front, probe)
    quota, throttled = (QUOTA, -127) if probe == "/other" else (SYSTEM_ERROR, SYSTEM_ERROR)
    create(client, "/a")
    create(client, "/zookeeper/quota/a")
    create(client, "/zookeeper/quota/a/zookeeper_limits", b"count=-1,bytes=-1=;countHardLimit=1")
    create(client, "/zookeeper/quota/a/zookeeper_stats", b"count=1,bytes=0")
    write, check = (wire.CREATE, keeper.create("/a/b")), (wire.CHECK, wire.versioned("/", -1))
    assert client.ask(*write)[0] == quota
    results = keeper.decode(wire.MULTI, *client.ask(wire.MULTI, wire.multi([check, write, check])))
    assert [code for _, code in results] == [0, quota, keeper.INCONSISTENCY]
    assert [client.ask(wire.EXISTS, wire.watched(path, 1))[0] for path in ("/", "/a")] == [0, quota]
    xid = client.request(*write)
    answer = (client.connection.number, xid, front.peer.zxid, messages.THROTTLED, None)
    front.peer.tell(messages.AnswersMessage, front.peer.seq, [answer])
    assert client.replies()[0][2] == throttled


def test_clickhouse_without_a_required_login_gets_authfailed(begin):
    front = begin(**{"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"})
    assert front.client().ask(wire.GET_DATA, wire.watched(FLAGS))[0] == -115
    assert front.client().ask(*GET)[0] == -124


@pytest.mark.parametrize("rate", [{}, {"tenant.t.paths": "/t", "tenant.t.requests": "3500"}])
def test_long_requests_keep_their_order_and_the_connection(begin, rate):
    front = begin(**ON, **rate)
    client = clickhouse(front)
    long_read = (wire.MULTI_READ, wire.multi([MISSING] * 4000 + [GET]))
    trickle(
        client,
        long_read,
        (wire.CREATE, keeper.create("/a")),
        (wire.SET_DATA, wire.set_data("/a", bytes(1 << 20), -1)),
        long_read,
        (wire.DELETE, wire.versioned("/a", 0)),
        (wire.MULTI_READ, wire.multi([MISSING] * (REQUEST_MAX // 1000))),
        (wire.MULTI_READ, wire.multi([MISSING] * 200)[:-5]),
        GET,
    )
    found = answers(client)
    codes = [0, 0, BAD_ARGUMENTS, 0, 0, BAD_ARGUMENTS, keeper.MARSHALLING, keeper.NO_NODE]
    assert [(xid, err) for xid, _, err, _ in found] == list(enumerate(codes, 1))
    before, after = (keeper.decode(wire.MULTI_READ, *found[index][2:]) for index in (0, 3))
    assert before[:-1] == after[:-1] == [(wire.EXISTS, keeper.NO_NODE)] * 4000
    assert (before[-1][1], after[-1][1][0]) == (keeper.NO_NODE, "")


def test_a_request_that_takes_several_turns_to_assemble_is_answered(begin, monkeypatch):
    monkeypatch.setattr(pipeline, "TURN_S", 0.0)
    front = begin(**ON)
    client = clickhouse(front)
    client.connection.hold()
    client.request(wire.MULTI_READ, wire.multi([MISSING] * 100))
    front.frontend.pipeline.resume_held(client.connection)
    assert answers(client)[0][2] == 0


def test_another_client_may_not_send_a_long_multi_read(begin):
    client = begin(**ON).client()
    client.request(wire.MULTI_READ, wire.multi([MISSING] * 1100))
    assert client.state == states.CLOSED


def test_a_stream_shows_one_moment_and_waits_for_its_client(begin):
    front = begin(**ON)
    client, other = clickhouse(front), front.client()
    create(other, "/a", VALUE)
    create(other, "/a/gone")
    create(other, "/a/mine", flags=wire.EPHEMERAL)
    create(other, "/secret", acl=[(31, "digest", "ann:nobody")])
    client.ask(wire.GET_DATA, wire.watched("/a", 1))
    paths = ["", "/", "a", "/a", "/a/", "/a/gone", "/a/new", "/secret", "/zookeeper/config", FLAGS]
    ops = (wire.GET_DATA, wire.EXISTS, wire.GET_CHILDREN, wire.GET_CHILDREN2)
    reads = [(op, wire.watched(path)) for op in ops for path in paths[:-1]]
    reads += [(keeper.FILTERED_LIST, keeper.filtered(p, kind)) for p in paths for kind in range(3)]
    at_once = keeper.decode(wire.MULTI_READ, *client.ask(wire.MULTI_READ, wire.multi(reads)))
    stall(client, [GET] * 30 + reads)
    other.ask(wire.SET_DATA, wire.set_data("/a", b"", -1))
    other.ask(wire.DELETE, wire.versioned("/a/gone", -1))
    create(other, "/a/new")
    assert (len(client.transport.written), front.frontend.unread.total) == (states.OWN_BYTES, 0)
    drain(client)
    reply, event = answers(client)
    assert keeper.decode(wire.MULTI_READ, *reply[2:])[30:] == at_once
    assert event[:2] == (wire.EVENT_XID, reply[1] + 1)


def test_a_stream_waits_for_room_until_a_stalled_client_is_closed(begin, monkeypatch):
    monkeypatch.setattr(streams, "STREAMS_MAX", 1)
    front = begin(**ON)
    stalled, waiting, other = clickhouse(front), clickhouse(front), front.client()
    create(other, "/a", VALUE)
    waiting.ask(wire.EXISTS, wire.watched("/b", 1))
    stall(stalled, [GET] * 30)
    waiting.request(wire.MULTI_READ, wire.multi([GET] * 30))
    create(other, "/b")
    monkeypatch.setattr(streams, "STALLED_S", 0.1)
    event, reply = answers(waiting)
    assert stalled.state == states.CLOSED
    assert (event[:2], reply[2]) == ((wire.EVENT_XID, reply[1]), 0)
    assert front.frontend.replica.view.holds == []


def test_a_stream_ends_after_its_client_has_given_up(begin):
    front = begin(**ON)
    client = clickhouse(front)
    create(client, "/a", VALUE)
    client.connection.timeout_ms, client.transport.is_full = 20, True
    client.request(wire.MULTI_READ, wire.multi([GET] * 30))
    front.until(lambda: client.state == states.CLOSED and not front.frontend.replica.view.holds)


def test_a_stream_that_loses_its_permission_is_not_completed(begin):
    front = begin(**ON)
    client = clickhouse(front)
    create(client, "/a", VALUE, [(31, "ip", "127.0.0.1")])
    stall(client, [GET] * 30)
    client.connection.identities = ()
    drain(client)
    front.until(lambda: client.state == states.CLOSED)
    assert len(client.transport.written) < 2 * len(VALUE)
