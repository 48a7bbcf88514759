"""The handlers of reads.py: malformed requests, limits, caching, estimates and extensions."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.harness import wire
from tests.integration.clickhouse import keeper
from zkd.base.bus import messages as bus
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import states
from zkd.server.frontend.reading import reads, streams
from zkd.server.frontend.reading.clickhouse import CHILD_BYTES
from zkd.server.frontend.replica.tree_view import NAME_BYTES
from zkd.tree.errors import Undecided

pytestmark = pytest.mark.usefixtures("clock")

SECRET = ((31, "digest", "ann:hash"),)
READABLE = ((31, "digest", "ann:hash"), (1, "world", "anyone"))
ON = {"clickhouse.extensions": "true"}
ADDRESS = "127.0.0.1:40000"
ZNODES = (
    ("/a", wire.OPEN, 0),
    ("/a/kept", wire.OPEN, 0),
    ("/a/mine", wire.OPEN, wire.EPHEMERAL),
    ("/secret", SECRET, 0),
    ("/readable", READABLE, 0),
)


def with_tree(front):
    """Return a client that has created ZNODES."""
    client = front.client()
    parts = [(Op.CREATE, wire.create(path, b"data", acl, flags)) for path, acl, flags in ZNODES]
    client.ask(Op.MULTI, wire.multi(parts))
    return client


def get(path, op=Op.GET_DATA):
    return op, wire.watched(path)


def multi_read(*parts):
    return Op.MULTI_READ, wire.multi(parts)


def filtered(path, kind, watch=0):
    return Op.FILTERED_LIST, keeper.filtered(path, kind, watch)


def page(path, after, limit):
    return Op.GET_CHILDREN_PAGE, wire.text(path) + wire.text(after) + wire.int_(limit)


def answer(client, op, body):
    """Return the error code and the body of a reply that may take several steps."""
    client.batch((op, body))
    while client.connection.pending:
        client.front.turn()
    ((xid, _, err, reply),) = client.replies()
    assert xid == client.xid
    return err, reply


def decoded(client, op, body):
    return keeper.decode(op, *answer(client, op, body))


def events(client):
    return [wire.event(body)[::2] for xid, _, _, body in client.replies() if xid == wire.EVENT_XID]


def test_a_malformed_read_is_answered_and_logged(front, logged):
    client = front.client()
    whole = wire.multi([get("/")])
    for op, body in (
        (Op.GET_ACL, wire.text("/a")[:-1]),
        (Op.GET_ACL, wire.text(None)),
        (Op.GET_EPHEMERALS, wire.int_(-2)),
        (Op.EXISTS, wire.text("/a")),
        page(None, "", 1),
        *[(Op.ADD_WATCH, wire.versioned("/a", mode)) for mode in (-1, 2)],
        *[(Op.CHECK_WATCHES, wire.versioned(None, kind)) for kind in (0, 6)],
        multi_read(get("/", Op.EXISTS)),
        (Op.MULTI_READ, whole[:-1]),
    ):
        assert answer(client, op, body) == (Err.MARSHALLING_ERROR, b""), (op, body)
    lines = logged("request.malformed")
    assert all(line["reason"] != "None" for line in lines)
    expected = {"session": hex(client.connection.session), "opcode": Op.GET_ACL, "client": ADDRESS}
    assert lines[0].items() > expected.items()


def test_the_edges_of_arguments(front):
    client = with_tree(front)
    stat, none = answer(client, *get("/", Op.EXISTS))[1], wire.texts([])
    for op, body, expected in (
        (*get("/a\0", Op.EXISTS), (Err.BAD_ARGUMENTS, b"")),
        (*get("/keeper/none"), (Err.NO_NODE, b"")),
        (*get("/keeper/none", Op.EXISTS), (Err.NO_NODE, b"")),
        (*page("/", "", 0), (Err.BAD_ARGUMENTS, b"")),
        (*page("/", "", reads.PAGE_MAX + 1), (Err.BAD_ARGUMENTS, b"")),
        (*page("", "t", reads.PAGE_MAX), (0, wire.texts(["zookeeper"]) + b"\0" + stat)),
        (*page("/", None, 1), (0, wire.texts(["a"]) + b"\1" + stat)),
        (Op.GET_ALL_CHILDREN_NUMBER, wire.text("/"), (0, wire.int_(8))),
        (Op.GET_ALL_CHILDREN_NUMBER, wire.text(""), (0, wire.int_(9))),
        (Op.GET_ALL_CHILDREN_NUMBER, wire.text("/secret"), (Err.NO_AUTH, b"")),
        *[
            (Op.GET_EPHEMERALS, wire.text(prefix), (0, wire.texts(["/a/mine"])))
            for prefix in (None, " ", "\0/ ", "/a/m")
        ],
        (Op.GET_EPHEMERALS, wire.text("/b"), (0, none)),
        (Op.ADD_WATCH, wire.versioned(None, 0), (0, bytes(4))),
        *[
            (op, wire.versioned(path, kind), (Err.NO_WATCHER, b""))
            for op in (Op.CHECK_WATCHES, Op.REMOVE_WATCHES)
            for path, kind in ((None, 1), ("/a", 5))
        ],
    ):
        assert answer(client, op, body) == expected, (op, body)
    assert front.frontend.replica.watches.count == 0
    client.ask(Op.CREATE, wire.create("/a/A", b"", wire.OPEN, 0))
    for path, first in (("", "a"), ("/a", "A")):
        assert answer(client, *page(path, "", 1))[1].startswith(wire.texts([first]))
    answer(client, Op.EXISTS, wire.watched("/a", 2))
    for op, err in ((Op.CHECK_WATCHES, 0), (Op.REMOVE_WATCHES, 0), (Op.CHECK_WATCHES, -121)):
        assert answer(client, op, wire.versioned("/a", 2)) == (err, b"")
    assert answer(client, *get("", Op.GET_CHILDREN2))[1].endswith(stat)
    assert answer(client, *get(""))[1].endswith(stat)
    assert decoded(client, *multi_read(get("", Op.GET_CHILDREN))) == [
        (Op.GET_CHILDREN, (["a", "readable", "secret", "zookeeper"],))
    ]


def test_an_acl_is_shown_without_hashes_unless_the_client_may_administer(front):
    client = with_tree(front)
    own = ((16, "ip", "127.0.0.1"), *SECRET)
    client.ask(Op.CREATE, wire.create("/own", b"", own, 0))
    assert answer(client, Op.GET_ACL, wire.text("/own"))[1][:-68] == wire.acls(own)
    shown = wire.acls(READABLE).replace(wire.text("ann:hash"), wire.text("ann:x"))
    assert answer(client, Op.GET_ACL, wire.text("/readable"))[1][:-68] == shown
    assert answer(client, Op.GET_ACL, wire.text("/secret"))[0] == Err.NO_AUTH
    assert front.metric("zkd_acl_denied_total") == {"GETA": 1}


def test_auth_plugins_are_asked_about_the_path_of_each_read(begin, monkeypatch):
    front = begin(**ON)
    client, replica = with_tree(front), front.frontend.replica
    asked, may = [], replica.may
    monkeypatch.setattr(replica, "may", lambda *rest: asked.append(rest[-1]) or may(*rest))
    monkeypatch.setattr(reads, "STREAMED_REQUEST", 0)
    requests = [get("/readable", op) for op in (Op.GET_DATA, Op.EXISTS, Op.GET_ACL)]
    requests += [multi_read(get("/readable")), get(keeper.FLAGS), multi_read(get("/readable"))]
    for request in requests:
        assert answer(client, *request)[0] == 0
    client.request(Op.SET_WATCHES, wire.set_watches(0, [["/readable"], [], []]))
    assert asked == ["/readable"] * 7


def test_a_read_only_server_refuses_writes_but_lets_a_session_end(front, logged):
    checking, client, closing = front.client(), front.client(), front.client()
    checking.request(Op.CHECK, wire.versioned("/", -1))
    front.frontend.grant.writes = bus.READ_ONLY
    client.batch((Op.DELETE, b""), (Op.CHECK, b""), (Op.SYNC, b""), (77, b""))
    assert client.codes() == [(1, -119), (2, -119), (3, -119), (4, Err.UNIMPLEMENTED)]
    refused = [(line["reason"], line["opcode"]) for line in logged("client.refused")]
    assert refused == [("opcode.unknown", Op.CHECK), ("opcode.unknown", 77)]
    unimplemented = wire.int_(1) + wire.long(-1) + wire.int_(Err.UNIMPLEMENTED)
    assert checking.transport.written == wire.frame(unimplemented)
    assert closing.ask(Op.CLOSE_SESSION) == (0, b"")


def test_logins_and_who_am_i(front, logged, monkeypatch):
    client = front.client()
    connection = client.connection
    client.request(Op.AUTH, wire.auth("digest", b"ann:one"))
    assert client.codes() == [(1, 0)]
    assert connection.last_op == Op.CREATE_SESSION
    connection.identities += (("digest", "bob"), ("digest", "cy:a:b"), ("new", "id"), ("old", "x"))
    names = {("ip", "127.0.0.1"): "host", ("new", "id"): "name"}
    monkeypatch.setattr(front.frontend.auth, "user_name", lambda *identity: names.get(identity))
    shown = ("ip", "host", "digest", "ann", "digest", "bob", "digest", "cy", "new", "name")
    expected = wire.int_(6) + wire.texts([*shown, "old", "x"])[4:]
    assert answer(client, Op.WHO_AM_I, b"") == (0, expected)
    begun = []
    for step in ("start", "step"):
        monkeypatch.setattr(front.frontend.authenticator, step, lambda *rest: begun.append(rest))
    client.batch((Op.AUTH, wire.auth(None, b"key")), (Op.SASL, wire.buffer(b"token")))
    assert begun == [(connection, 3, "", b"key"), (connection, 4, b"token")]
    assert connection.last_op == Op.WHO_AM_I
    for op, body in ((Op.AUTH, bytes(5)), (Op.SASL, b""), (Op.SASL, wire.buffer(None))):
        front.client().request(op, body)
    reasons = [line["reason"] for line in logged("client.refused")]
    assert (reasons, len(begun)) == (["auth.malformed", "sasl.malformed", "sasl.malformed"], 2)


def test_a_defect_in_a_handler_is_logged(front, logged):
    client = front.client()
    client.ask(Op.SET_DATA, wire.set_data("/", b"", -1))
    front.frontend.reads.handlers[Op.PING].answer = lambda *_: 1 // 0
    client.batch((Op.SYNC, wire.text("/")), (Op.PING, b""))
    front.iterate()
    front.peer.work()
    assert [type(line["error"]) for line in logged("client.failed")] == [ZeroDivisionError]


def test_only_plain_reads_of_short_replies_are_cached(front, monkeypatch):
    client, counters = with_tree(front), front.frontend.reporters.counters
    for path in ("/é", "/empty", "/empty/gone"):
        client.ask(Op.CREATE, wire.create(path, b"", wire.OPEN, 0))
    client.ask(Op.DELETE, wire.versioned("/empty/gone", -1))

    def is_cached(op, body):
        first, before = answer(client, op, body), counters.fast_reads
        assert answer(client, op, body) == first
        return counters.fast_reads > before

    for op in (Op.GET_DATA, Op.EXISTS, Op.GET_CHILDREN, Op.GET_CHILDREN2):
        for path in ("/a", "/empty", "/zookeeper/quota"):
            assert not is_cached(op, wire.watched(path, 1))
            assert not is_cached(op, wire.watched(path) + b"+")
        assert [is_cached(*get(path, op)) for path in ("/a", "/empty", "/é")] == [True, True, False]
    assert not is_cached(*get("/a/kept", Op.GET_CHILDREN))
    assert not is_cached(*get("/readable"))
    assert front.frontend.replica.cache.get(wire.int_(4) + wire.watched("/zookeeper/quota"))
    assert counters.slow_reads[Op.GET_CHILDREN2].count == 16
    front.frontend.replica.watches.remove_connection(client.connection)
    client.ask(Op.DELETE, wire.versioned("/empty", -1))
    for op in (Op.GET_DATA, Op.EXISTS, Op.GET_CHILDREN, Op.GET_CHILDREN2):
        assert answer(client, *get("/empty", op))[0] == Err.NO_NODE
    for limit in (68, 69):
        monkeypatch.setattr(reads, "HOT_MAX", limit)
        assert is_cached(*get("/a/kept", Op.EXISTS)) == (limit == 69)


def test_watched_leaves_in_the_tree_file_have_their_own_replies(front):
    client, paths = front.client(), ("/1", "/2")
    creates = [wire.create(path, path.encode(), wire.OPEN, 0) for path in paths]
    front.peer.prepare([(0, 0, Op.CREATE, body) for body in creates])
    front.peer.store(flush=True)
    front.peer.begin_again()
    for path in paths:
        assert decoded(client, Op.GET_DATA, wire.watched(path, 1))[0] == path


def test_a_listing_is_kept_and_a_long_one_takes_steps(begin, monkeypatch):
    front = begin(**{"slow.request.ms": "0"})
    client, frontend = with_tree(front), front.frontend
    monkeypatch.setattr(reads, "SLICE_NAMES", 2)
    frontend.reporters.slow_requests.last.clear()
    names = answer(client, *get("/a", Op.GET_CHILDREN))[1]
    assert frontend.replica.view.listings.get("/a").reply(b"") == names
    frontend.replica.view.listings.note("/a", "cached", True)
    assert decoded(client, *get("/a", Op.GET_CHILDREN2))[0] == ["cached", "kept", "mine"]
    client.batch(get("", Op.GET_CHILDREN2))
    assert frontend.unread._reserved == 4 * NAME_BYTES
    client.batch((Op.GET_ALL_CHILDREN_NUMBER, wire.text("/a")))
    front.until(lambda: client.state == states.OPEN)
    assert keeper.decode(Op.GET_CHILDREN2, *client.replies()[0][2:])[0][0] == "a"
    slow = [(line["op"], line["path"]) for line in frontend.reporters.slow_requests.last]
    assert slow == [("GETC", "/"), ("GETACN", "/a")]


def test_a_long_listing_that_is_kept_takes_no_steps(front, monkeypatch):
    client = with_tree(front)
    monkeypatch.setattr(reads, "SLICE_NAMES", 1)
    _, names = answer(client, *get("/a", Op.GET_CHILDREN))
    client.batch(get("/a", Op.GET_CHILDREN))
    assert [reply[3] for reply in client.replies()] == [names]


@pytest.mark.parametrize("extensions", [{}, ON])
def test_the_estimate_of_a_reply(begin, monkeypatch, extensions):
    front = begin(**extensions)
    client, handlers = with_tree(front), front.frontend.reads
    client.ask(Op.SET_DATA, wire.set_data("/", b"1234567", -1))

    def size(op, body, may_wait=False):
        return handlers.reply_bytes(op, wire.int_(op) + body, may_wait)

    for may_wait in (False, True):
        for request, expected in (
            (get("/a"), 4),
            (get(""), 7),
            (get("/none"), 0),
            (get("/zookeeper"), 0),
            (get(None), 0),
            (get("/secret", Op.EXISTS), 0),
            (get("/secret", Op.GET_ACL), len(wire.acls(SECRET))),
            (get("/a", Op.GET_ACL), 0),
            (get("/a", Op.GET_CHILDREN), 2 * NAME_BYTES),
            (get("/a/kept", Op.GET_CHILDREN2), 0),
            (multi_read(get("/a"), get("/secret", Op.EXISTS), get("")), 3 * 68 + 11),
        ):
            assert size(*request, may_wait) == expected, request
    front.frontend.replica.view.listings.build("/", iter([["a"]]))
    assert [size(*get(path, Op.GET_CHILDREN)) for path in ("", "/a")] == [9, 2 * NAME_BYTES]
    client.ask(Op.CREATE, wire.create("/" + "n" * 1000, b"", wire.OPEN, 0))
    assert size(*get("/", Op.GET_CHILDREN)) > 1000
    misses = front.frontend.replica.view.misses
    for request in (get("/zookeeper/quota"), multi_read(get("/zookeeper/quota"))):
        size(*request, True)
    assert front.frontend.replica.view.misses == misses
    three = multi_read(*[get("/a")] * 3)
    monkeypatch.setattr(reads, "ESTIMATE_MAX", 72)
    monkeypatch.setattr(reads, "STREAMED_REQUEST", 4 + len(three[1]))
    assert size(*three) == 2 * 72
    monkeypatch.setattr(reads, "STREAMED_REQUEST", 3 + len(three[1]))
    assert size(*three) == (reads.STREAMED_REPLY if extensions else 2 * 72)
    monkeypatch.setattr(reads, "SLICE_NAMES", 2)
    long = [get("", op) for op in (Op.GET_CHILDREN, Op.FILTERED_LIST, Op.GET_ALL_CHILDREN_NUMBER)]
    short = [get(""), *(get(path, Op.GET_CHILDREN2) for path in ("/a", "/none", None))]
    found = [handlers.takes_long(op, wire.int_(op) + body) for op, body in long + short]
    assert found == [True] * 3 + [False] * 4


def test_watches_are_restored_up_to_a_null(front):
    client, watches = with_tree(front), front.frontend.replica.watches
    front.frontend.metrics.interrupted()
    lists = [["/secret", "/a", "", "/gone"], ["/readable", "/new"], ["/zookeeper"]]
    client.request(Op.SET_WATCHES, wire.set_watches(0, lists))
    assert client.connection.watching
    *missed, reply = client.replies()
    assert reply[::2] == (client.xid, 0)
    found = [(zxid, *wire.event(body)[::2]) for _, zxid, _, body in missed]
    assert found == [(-1, 3, "/a"), (-1, 2, "/gone"), (-1, 1, "/readable")]
    assert sum(front.metric("zkd_watch_interruption_seconds")[0]) == 3
    assert sorted(watches.paths_of(client.connection)) == ["", "/new", "/zookeeper"]
    for lists, err, restored in (
        ([["/a"], [], [], [None, "/p"], ["/r", None]], 0, ["/a", "/p", "/p", "/r"]),
        ([["/a"], None, ["/a"], [], []], Err.MARSHALLING_ERROR, ["/a"]),
        ([[], [], ["/a", None, "/"], ["/p"], []], Err.MARSHALLING_ERROR, ["/a"]),
    ):
        watches.remove_connection(client.connection)
        assert answer(client, Op.SET_WATCHES2, wire.set_watches(1, lists))[0] == err
        assert sorted(watches.paths_of(client.connection)) == restored
    client.ask(Op.SET_ACL, wire.set_acl("/", SECRET, -1))
    assert answer(client, Op.SET_WATCHES, wire.set_watches(0, [[], [""], []]))[0] == 0


def test_a_watch_beyond_a_limit(begin, logged):
    tenant = {"tenant.t.paths": "/t", "tenant.t.watches": "1"}
    front = begin(**tenant, **{"watch.limit.connection": "3", "watch.limit.path": "1"})
    client = front.client()
    persistent = answer(client, Op.ADD_WATCH, wire.versioned("/t/a", 0))[0]
    found = [answer(client, Op.EXISTS, wire.watched(path, 1))[0] for path in ("/t/a", "/t/a", "/t")]
    assert [persistent, *found] == [-125, -101, -101, -125]
    client.ask(Op.CREATE, wire.create("/t", b"", wire.OPEN, 0))
    client.ask(Op.SET_WATCHES, wire.set_watches(9, [[], ["/t/a"], []]))
    client.request(Op.SET_WATCHES, wire.set_watches(9, [[], [], ["/t"]]))
    assert events(client) == [(wire.CHILDREN_CHANGED, "/t")]
    for paths in (["/t/b"], ["/t/a"], ["/1", "/2", "/3", "/4"]):
        other = front.client()
        other.request(Op.SET_WATCHES, wire.set_watches(0, [[], paths, []]))
        assert other.replies() == []
    reasons = [line["reason"] for line in logged("client.refused")]
    assert reasons == ["tenant.watches", "watch.limit", "watch.limit"]
    assert front.frontend.replica.watches.count == 1
    front.frontend.replica.watches.remove_connection(client.connection)
    client.request(Op.SET_WATCHES, wire.set_watches(9, [["/t"], [], ["/t"]]))
    assert events(client) == [(wire.CHILDREN_CHANGED, "/t")]


def test_a_late_auth_plugin_is_asked_once_for_a_request(front, monkeypatch):
    client = with_tree(front)
    monkeypatch.setattr(front.frontend.replica, "may", may := Mock(side_effect=Undecided))
    assert answer(client, *multi_read(*[get("/secret")] * 2)) == (Err.OPERATION_TIMEOUT, b"")
    front.frontend.metrics.interrupted()
    client.request(Op.SET_WATCHES, wire.set_watches(0, [["/a", "/secret", "/readable"], [], []]))
    assert (client.state, may.call_count) == (states.CLOSED, 2)
    assert sum(front.metric("zkd_watch_interruption_seconds")[0]) == 1


def test_the_limits_of_a_multi_read(begin, logged):
    front = begin(**{"multiRead.maxOps": "2", "multiRead.maxResponseBytes": str(2 * 85)})
    client = with_tree(front)
    assert answer(client, *multi_read(get("/a"), get("/a")))[0] == 0
    assert answer(client, *multi_read(get("/a", Op.GET_CHILDREN), get("/a")))[0] == 0
    client.ask(Op.SET_DATA, wire.set_data("/a/kept", b"12345", -1))
    for parts in ([get("/a"), get("/a/kept")], [get("/none")] * 3):
        assert answer(client, *multi_read(*parts)) == (Err.BAD_ARGUMENTS, b"")
    common = {"op": "MLTR", "client": ADDRESS, "session": hex(client.connection.session)}
    assert logged("request.refused") == [
        common | {"key": "multiRead.maxResponseBytes", "limit": 170},
        common | {"key": "multiRead.maxOps", "limit": 2},
    ]
    front.frontend.reads.over_limit(client.connection, 77, "jute.maxbuffer", 1)
    assert logged("request.refused")[0]["op"] == "NA"
    config = front.frontend.config
    for limit, err in ((1, Err.BAD_ARGUMENTS), (0, 0)):
        config.take({"multi_read_max_ops": limit, "multi_read_max_response_bytes": 0})
        assert answer(client, *multi_read(get("/a"), get("/a")))[0] == err
        config.take({"multi_read_max_ops": 0, "multi_read_max_response_bytes": limit})
        assert answer(client, *multi_read(get("/a")))[0] == err
    failed = wire.int_(-1) + b"\0" + 2 * wire.int_(Err.NO_AUTH)
    assert answer(client, *multi_read(get("/secret"))) == (0, failed + wire.multi([]))
    assert front.metric("zkd_acl_denied_total") == {"GETD": 1}


def test_the_virtual_znodes_of_clickhouse(begin):
    front = begin(**ON)
    client = front.client()
    client.ask(Op.CREATE, wire.create("/keeper2", b"stored", wire.OPEN, 0))
    assert decoded(client, *get("/keeper2"))[0] == "stored"
    assert decoded(client, *get("/keeper/api_version", Op.EXISTS)) == (wire.Stat(0, 0, 0, 0),)
    assert (client.connection.is_clickhouse, client.connection.multi_read_max) == (False, 0)
    assert decoded(client, *get("/keeper/api_version"))[0] == "2"
    for path in ("/keeper/none", "/none"):
        answer(client, *get(path))
    assert client.connection.is_clickhouse
    assert client.connection.multi_read_max > 0
    below_a_root = front.client()
    answer(below_a_root, *get(f"/root{keeper.FLAGS}"))
    assert below_a_root.connection.is_clickhouse
    front.frontend.reads.clickhouse.change(False)
    assert (client.state, below_a_root.state) == (states.CLOSED, states.OPEN)
    assert answer(below_a_root, *filtered("/", keeper.ALL))[0] == Err.UNIMPLEMENTED
    assert answer(below_a_root, *multi_read(get("/", Op.EXISTS)))[0] == Err.MARSHALLING_ERROR


@pytest.mark.parametrize("slice_names", [1, 2])
def test_a_filtered_listing(begin, monkeypatch, slice_names):
    front = begin(**ON)
    client = with_tree(front)
    monkeypatch.setattr(reads, "SLICE_NAMES", slice_names)
    (stat,) = decoded(client, *get("/a", Op.EXISTS))
    for kind, names in enumerate((["kept", "mine"], ["kept"], ["mine"])):
        assert decoded(client, *filtered("/a", kind)) == (names, stat)
    assert decoded(client, *filtered("", keeper.ALL))[0][1] == "readable"
    assert decoded(client, *filtered("", keeper.PERSISTENT)) == Err.NO_AUTH
    assert decoded(client, *filtered("/secret", keeper.PERSISTENT)) == Err.NO_AUTH
    assert front.metric("zkd_acl_denied_total") == {"GETC": 2}
    assert front.frontend.replica.watches.count == 0
    writer = front.client()
    writer.request(Op.DELETE, wire.versioned("/a/mine", -1))
    client.batch(filtered("/a", keeper.EPHEMERAL, 1))
    assert client.state == (states.HELD if slice_names == 1 else states.OPEN)
    all_names = len(wire.texts(["kept", "mine"]))
    assert front.frontend.unread._reserved == (all_names if slice_names == 1 else 0)
    front.peer.work()
    front.until(lambda: client.state == states.OPEN)
    (_, _, *listing), (_, _, _, event) = client.replies()
    assert keeper.decode(Op.FILTERED_LIST, *listing) == (["mine"], stat)
    assert wire.event(event)[::2] == (wire.CHILDREN_CHANGED, "/a")


def test_a_multi_read_of_clickhouse_has_the_same_reply_at_once_and_as_a_stream(
    begin, monkeypatch, logged
):
    front = begin(**ON, **{"multiRead.maxOps": "12"})
    client = with_tree(front)
    answer(client, *get(keeper.FLAGS))
    version = "/keeper/api_version"
    parts = [get(version), get(version, Op.EXISTS), get("/a"), get("", Op.EXISTS)]
    parts += [get("/a", Op.GET_CHILDREN), get("", Op.GET_CHILDREN2), get("/readable")]
    parts += [filtered("/a", keeper.EPHEMERAL), get("/none"), get("/secret")]
    parts += [get(version, Op.GET_CHILDREN), filtered("", keeper.PERSISTENT)]
    alone = [(op, decoded(client, op, body)) for op, body in parts]
    expected = [(Op.GET_CHILDREN2 if op == Op.FILTERED_LIST else op, one) for op, one in alone]
    request = multi_read(*parts)
    at_once = answer(client, *request)
    assert keeper.decode(Op.MULTI_READ, *at_once) == expected
    monkeypatch.setattr(reads, "STREAMED_REQUEST", 0)
    assert answer(client, *request) == at_once
    assert front.metric("zkd_acl_denied_total") == {"GETD": 3, "GETC": 3}
    monkeypatch.setattr(front.frontend.reads._streams, "_kept_max", 0)
    monkeypatch.setattr(reads, "SLICE_NAMES", 1)
    assert decoded(client, *request) == expected
    assert front.metric("zkd_acl_denied_total") == {"GETD": 4, "GETC": 4}
    assert answer(client, *multi_read(*parts, get("/")))[0] == Err.BAD_ARGUMENTS
    assert answer(client, Op.MULTI_READ, request[1][:-1])[0] == Err.MARSHALLING_ERROR
    (line,) = logged("request.malformed")
    assert line.pop("reason") != "None"
    assert line == {"session": hex(client.connection.session), "opcode": 22, "client": ADDRESS}
    other = front.client()
    assert answer(other, *multi_read(get("/none")))[1].startswith(wire.int_(-1))
    answer(other, *multi_read(get(version)))
    front.frontend.reads.clickhouse.change(False)
    assert client.state == other.state == states.CLOSED


@pytest.fixture
def streaming(begin, monkeypatch):
    """A ClickHouse whose multiReads are streams, with the shortest steps."""
    client = with_tree(begin(**ON))
    answer(client, *get(keeper.FLAGS))
    monkeypatch.setattr(reads, "STREAMED_REQUEST", 0)
    monkeypatch.setattr(reads, "SLICE_NAMES", 1)
    monkeypatch.setattr(streams, "STEP_S", 0)
    return client


def test_a_stream_does_not_list_a_child_that_was_created_after_its_start(streaming):
    front, other = streaming.front, streaming.front.client()
    create = Op.CREATE, wire.create("/a/late", b"", wire.OPEN, 0)
    other.request(*create)
    streaming.batch(multi_read(*[get("/a", Op.EXISTS)] * 5, get("/a", Op.GET_CHILDREN)))
    while not front.frontend.replica.view.holds:
        front.turn()
    front.peer.work()
    front.until(lambda: not streaming.connection.pending)
    ((_, _, err, body),) = streaming.replies()
    assert keeper.decode(Op.MULTI_READ, err, body)[-1] == (Op.GET_CHILDREN, (["kept", "mine"],))


def test_a_stream_keeps_no_listing_of_a_leaf_or_for_a_lost_client(streaming):
    front, view = streaming.front, streaming.front.frontend.replica.view
    answer(streaming, *multi_read(get("/readable", Op.GET_CHILDREN)))
    assert view.listings.bytes == 0
    streaming.batch(multi_read(get("/a", Op.GET_CHILDREN)))
    while not view.listings.has("/a"):
        front.turn()
    streaming.protocol.connection_lost(None)
    front.until(lambda: not view.holds)
    assert view.listings.bytes == 0


def test_which_multi_reads_are_streamed(begin, monkeypatch):
    front = begin(**ON)
    other, client = with_tree(front), front.client()
    answer(client, *get(keeper.FLAGS))

    def is_streamed(*parts, sender=client):
        sender.batch(multi_read(*parts))
        is_running = bool(sender.connection.pending)
        front.until(lambda: not sender.connection.pending)
        assert sender.codes() == [(sender.xid, 0)]
        return is_running

    for part, size in (
        (get("/a"), 85),
        (get("/a", Op.GET_CHILDREN), 2 * NAME_BYTES + 29),
        (get("", Op.GET_CHILDREN), 4 * NAME_BYTES + 53),
        (filtered("/a", keeper.EPHEMERAL), 2 * CHILD_BYTES + 89),
    ):
        for limit in (2 * size, 2 * size - 1):
            monkeypatch.setattr(reads, "STREAMED_REPLY", limit)
            assert is_streamed(part, part) == (limit < 2 * size), part
    monkeypatch.setattr(reads, "STREAMED_REPLY", 100)
    assert is_streamed(get("/secret"), get("/a"), get("/a"))
    assert front.metric("zkd_acl_denied_total") == {"GETD": 1}
    size = 4 + len(wire.multi([get("/a")]))
    for limit in (size, size - 1):
        monkeypatch.setattr(reads, "STREAMED_REQUEST", limit)
        assert is_streamed(get("/a")) == (limit < size)
    assert not is_streamed(get("/a"), sender=other)
    sync = (Op.SYNC, wire.text("/"))
    client.batch(sync, multi_read(get("/a")), sync)
    front.iterate()
    front.peer.work()
    assert [err for _, err in client.codes()] == [0] * 3
    for limit, err in ((2 * CHILD_BYTES - 1, -8), (1, -8), (0, 0)):
        front.frontend.config.take({"multi_read_max_response_bytes": limit})
        assert answer(other, *multi_read(filtered("/a", keeper.EPHEMERAL)))[0] == err
    front.frontend.config.take({"multi_read_max_response_bytes": 1})
    assert answer(other, *multi_read(filtered("", keeper.EPHEMERAL)))[0] == Err.BAD_ARGUMENTS
    assert front.metric("zkd_acl_denied_total") == {"GETD": 1}
