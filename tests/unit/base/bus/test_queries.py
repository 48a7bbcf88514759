"""The forms on the bus: queries, as the servers of all releases read them, and transactions."""

from __future__ import annotations

import marshal
from typing import Any, get_args

import pytest

from zkd.base.bus import messages
from zkd.base.bus import queries as q
from zkd.base.bus.messages import KINDS, QueryMessage, ReplyMessage, decode, encode
from zkd.base.bus.txns import BODY, DATA, EFFECTS, FEW_TXNS, are_large, frames_of, of_message
from zkd.base.pieces import PIECE_BYTES, Pieces, joined
from zkd.tree.effects import ACL, CHANGED, CREATED, DELETED, SESSION, STAT

RELEASED = [
    (q.Statistics(), {"parts": []}),
    (q.Statistics({"sessions", "connections"}), {"parts": ["connections", "sessions"]}),
    (q.Statistics(steps=[7]), {"parts": ["steps"], "zxids": [7]}),
    (q.Statistics(["metrics"], clients=[7]), {"parts": ["metrics"], "clients": [7]}),
    (q.Statistics(owners=[7]), {"parts": [], "owners": [7]}),
    (q.Reset("connections"), {"parts": [], "reset": "connections"}),
    (q.Reset("server"), {"parts": [], "reset": "server"}),
    (q.Reset("observers"), {"parts": [], "reset": "observers"}),
    (q.SetTraceMask(0), {"parts": [], "trace_mask": 0}),
    (q.ShedConnections(5), {"parts": [], "shed": 5}),
    (q.MoveLeader(0), {"parts": [], "move_leader": 0}),
    (q.Flush(2.0), {"parts": [], "flush": 2.0}),
    (q.Purge(), {"parts": [], "purge": True}),
    (q.AskMembers(b"body", 2.0, [2]), {"parts": [], "members": (b"body", 2.0, [2])}),
    (q.LastApplied(), {"console": ("applied", ())}),
    (q.Znodes(["/a"], 9), {"console": ("znodes", (["/a"], 9))}),
    (q.Children("/a", "b", 9), {"console": ("children", ("/a", "b", 9))}),
    (q.ListSessions(1, 9), {"console": ("session_page", (1, 9))}),
    (q.SessionConnections([7]), {"console": ("sessions", ([7],))}),
    (q.SessionCount(), {"console": ("session_count", ())}),
    (q.ConnectedCallers(), {"console": ("connected_callers", ())}),
    (q.Departed([7]), {"console": ("departed", ([7],))}),
    (q.RecentRequests(7), {"console": ("recent_requests", (7,))}),
    (q.WatchPaths(7, 9), {"console": ("watch_paths", (7, 9))}),
    (q.Ephemerals(7, 9), {"console": ("ephemerals", (7, 9))}),
    (q.SlowRequests(), {"console": ("slow_requests", ())}),
    (q.CloseSession(7), {"console": ("close_session", (7,))}),
]


@pytest.mark.parametrize(("query", "form"), RELEASED)
def test_a_query_keeps_its_released_form(query, form):
    assert decode(encode(QueryMessage(1, q.pack(query), ("admin", 1)))).form == form
    assert type(q.unpack(form)) is type(query)
    assert q.pack(q.unpack(form)) == form


def test_every_query_has_a_released_form():
    assert {type(query) for query, _ in RELEASED} == set(get_args(q.Query))


def test_an_order_of_a_later_release_is_answered_with_statistics():
    assert isinstance(q.unpack({"parts": [], "later": 1}), q.Statistics)


def test_an_order_is_carried_out_before_the_figures_are_collected():
    done = []

    def statistics(asked):
        return {"done": len(done), "parts": asked.parts}

    orders = {q.ShedConnections: lambda order: done.append(order) or {"shed": order.percent}}
    assert q.reply(q.MoveLeader(5), statistics, orders) == {"done": 0, "parts": ()}
    assert q.reply(q.ShedConnections(5), statistics, orders) == {"done": 1, "parts": (), "shed": 5}
    assert q.reply(q.Statistics(["sizes"]), statistics, orders) == {"done": 1, "parts": ["sizes"]}


STATS = bytes(68)
VALUE = bytes(range(256)) * 40
HEAD = bytes(32)


def record(path: str, data: bytes) -> bytes:
    raw = path.encode()
    return len(raw).to_bytes(4, "big") + raw + len(data).to_bytes(4, "big") + data


def txn(body: bytes, *effects: Any) -> tuple[Any, ...]:
    return (1, 2, 3, 4, 0, body, list(effects), None)


def test_storage_gets_a_large_value_once() -> None:
    body = HEAD + record("/a/ü", VALUE) + bytes(16)
    batch = [txn(body, (CHANGED, "/a/ü", STATS, VALUE)), txn(body, (STAT, "/a", STATS))]
    _, sent = frames_of(1, 2, batch)
    assert len(sent) < len(marshal.dumps(batch, 2)) - 0.9 * len(VALUE)
    assert of_message(decode(joined(sent))) == batch


def test_what_is_not_where_most_bodies_have_it_is_sent_as_it_is() -> None:
    multi = HEAD + bytes(9) + record("/a", VALUE) + record("/b", VALUE)
    effects: list[Any] = [
        (CREATED, "/a", STATS, VALUE, None),
        (CREATED, "/b", STATS, None, b"acl"),
        (CHANGED, "/b", STATS, b""),
        (ACL, "/b", STATS, b"acl" * 400),
        (DELETED, "/c", 0),
        (SESSION, 7, 4000),
    ]
    batch = [txn(multi, *effects), txn(b"", *effects), txn(HEAD + record("/b", b""), *effects)]
    assert of_message(decode(joined(frames_of(1, 2, batch)[1]))) == batch


@pytest.mark.parametrize(("value", "count"), [(VALUE, 1), (b"small", FEW_TXNS + 1)])
def test_front_ends_get_only_the_header_of_a_body(value: bytes, count: int) -> None:
    whole = txn(HEAD + record("/a", value), (CHANGED, "/a", STATS, value))
    for_frontends, for_storage = map(decode, map(joined, frames_of(1, 2, [whole] * count)))
    assert for_frontends == (1, 2, [(*whole[:BODY], HEAD, *whole[BODY + 1 :])] * count)
    assert of_message(for_storage) == [whole] * count


def test_neither_the_peer_nor_storage_copies_a_large_value() -> None:
    body = HEAD + record("/a", VALUE) + bytes(16)
    view = memoryview(body)[-16 - len(VALUE) : -16]
    batch = [txn(body, (CHANGED, "/a", STATS, view))] * 2
    for_frontends, for_storage = frames_of(1, 2, batch)
    for frame, value in ((for_frontends, view), (for_storage, body)):
        assert isinstance(frame, Pieces)
        assert [piece is value for piece in frame.pieces] == [False, True, False, True, False]
    assert type(decode(joined(for_frontends)).txns[1][EFFECTS][0][DATA]) is bytes
    _, last = of_message(decode(joined(for_storage)))
    assert last == batch[1]
    assert last[EFFECTS][0][DATA].obj is last[BODY]


def test_a_value_does_not_keep_a_much_longer_transaction_in_memory() -> None:
    whole = txn(HEAD + record("/a", VALUE) + VALUE, (CHANGED, "/a", STATS, VALUE))
    (received,) = of_message(decode(joined(frames_of(1, 2, [whole])[1])))
    assert type(received[EFFECTS][0][DATA]) is bytes


def test_a_message_in_pieces_is_what_marshal_writes() -> None:
    payloads = [VALUE, None, bytes(PIECE_BYTES - 1), bytes(PIECE_BYTES), (7, "text"), VALUE]
    values: list[Any] = []
    items = [(1, 2, 3, messages.set_aside(payload, values)) for payload in payloads]
    frame = messages.with_values(messages.requests_frame(1, 2, items), values)
    expected = messages.requests_frame(1, 2, [(1, 2, 3, payload) for payload in payloads])
    assert (len(values), len(frame), joined(frame)) == (3, len(expected), expected)


def test_only_large_transactions_are_worth_it() -> None:
    small = [txn(HEAD + record("/a", bytes(100)), (CHANGED, "/a", STATS, bytes(100)))]
    assert not are_large(small * 32)
    assert are_large([txn(HEAD + record("/a", VALUE))] * 2)


def test_query_and_reply_have_the_frames_of_all_releases() -> None:
    frames = {
        marshal.dumps((15, 7, {}, ("admin", 1)), 2): QueryMessage(7, {}, ("admin", 1)),
        marshal.dumps((16, 7, "peer", {}), 2): ReplyMessage(7, "peer", {}),
    }
    for frame, message in frames.items():
        assert encode(message) == frame
        assert (type(decode(frame)), decode(frame)) == (type(message), message)
    assert len(set(KINDS.values())) == len(KINDS)


def test_the_frames_of_a_write_are_those_of_their_messages() -> None:
    for frame, message in (
        (messages.requests_frame, messages.RequestsMessage(1, 2, [(3, 4, 5, b"")])),
        (messages.txns_frame, messages.TxnsMessage(1, 2, [(3,)])),
        (messages.committed_frame, messages.CommittedMessage(1, 2)),
        (messages.durable_frame, messages.DurableMessage(1, 2, 3, 4, 5)),
    ):
        assert frame(*message) == messages.encode(message)
