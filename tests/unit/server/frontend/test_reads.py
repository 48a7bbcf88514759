"""The requests that a front-end answers itself, and its replica of the tree."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from one_process import InOneProcess

from tests.harness import wire
from tests.integration.clickhouse import keeper
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.reading import reads, streams
from zkd.storage.database import cut_wal
from zkd.tree import watches

Begin = Callable[..., InOneProcess]
MINE: tuple[wire.Acl, ...] = ((31, "digest", "ann:nobody"),)
LONG_READS = {
    "listing": (wire.GET_CHILDREN, wire.watched("/a")),
    "count": (wire.GET_ALL_CHILDREN_NUMBER, wire.text("/a")),
    "filtered": (keeper.FILTERED_LIST, keeper.filtered("/a", 1)),
    "stream": (wire.MULTI_READ, wire.multi([(wire.GET_CHILDREN, wire.watched("/a"))] * 60)),
}


@pytest.fixture(name="front")
def _front(front: InOneProcess) -> InOneProcess:
    """With /a, /a/b and /secret, which nobody may read."""
    client = front.client()
    for path, acl in (("/a", wire.OPEN), ("/a/b", wire.OPEN), ("/secret", MINE)):
        assert client.ask(wire.CREATE, wire.create(path, b"x", acl, 0))[0] == 0
    return front


@pytest.mark.parametrize(
    ("op", "body", "err", "beginning"),
    [
        (wire.GET_DATA, wire.watched("/a"), 0, wire.buffer(b"x")),
        (wire.GET_DATA, wire.watched("/none"), -101, b""),
        (wire.GET_DATA, wire.watched("/secret"), -102, b""),
        (wire.GET_DATA, b"\0", -5, b""),
        (wire.GET_CHILDREN, wire.watched("/a"), 0, wire.texts(["b"])),
        (wire.GET_ALL_CHILDREN_NUMBER, wire.text("/a"), 0, wire.int_(1)),
        (wire.GET_EPHEMERALS, wire.text(None), 0, wire.texts([])),
        (wire.CHECK_WATCHES, wire.versioned("/a", 3), -121, b""),
        (wire.GET_ACL, wire.text("/a"), 0, wire.acls(wire.OPEN)),
    ],
)
def test_a_read_is_answered(
    front: InOneProcess, op: int, body: bytes, err: int, beginning: bytes
) -> None:
    found, answer = front.client().ask(op, body)
    assert found == err
    assert answer.startswith(beginning)


def test_the_same_read_is_answered_from_prepared_bytes_until_the_node_changes(
    front: InOneProcess,
) -> None:
    client, counters = front.client(), front.frontend.reporters.counters
    first = client.ask(wire.GET_DATA, wire.watched("/a"))
    before = counters.fast_reads
    assert client.ask(wire.GET_DATA, wire.watched("/a")) == first
    assert counters.fast_reads == before + 1
    client.ask(wire.SET_DATA, wire.set_data("/a", b"y", -1))
    _, answer = client.ask(wire.GET_DATA, wire.watched("/a"))
    assert answer.startswith(wire.buffer(b"y"))


CACHED_READS = [wire.GET_DATA, wire.EXISTS, wire.GET_CHILDREN, wire.GET_CHILDREN2]


@pytest.mark.parametrize("op", CACHED_READS)
def test_the_reply_about_a_protected_znode_is_not_served_to_others(
    front: InOneProcess, op: int
) -> None:
    owner, stranger = front.client("10.0.0.1"), front.client("10.0.0.2")
    for path in ("/own", "/own/child"):
        assert owner.ask(wire.CREATE, wire.create(path, b"x", [(31, "ip", "10.0.0.1")], 0))[0] == 0
    assert owner.ask(op, wire.watched("/own"))[0] == 0
    assert stranger.ask(op, wire.watched("/own")) == (-102, b"")


@pytest.mark.parametrize("op", CACHED_READS)
def test_a_cached_read_does_not_overtake_a_write_of_its_client(
    front: InOneProcess, op: int
) -> None:
    client = front.client()
    assert client.ask(op, wire.watched("/a"))[0] == 0
    write = client.request(wire.SET_ACL, wire.set_acl("/a", MINE, -1))
    read = client.request(op, wire.watched("/a"))
    assert client.replies() == []
    front.peer.work()
    assert [(xid, err) for xid, _, err, _ in client.replies()] == [(write, 0), (read, -102)]


@pytest.mark.parametrize("in_tree_file", [False, True])
def test_a_watcher_is_disconnected_if_its_event_cannot_be_replayed(
    front: InOneProcess, in_tree_file: bool
) -> None:
    watcher, reader, writer = front.client(), front.client(), front.client()
    watcher.ask(wire.GET_DATA, wire.watched("/a", 1))
    reader.ask(wire.GET_DATA, wire.watched("/a"))
    writer.request(wire.SET_DATA, wire.set_data("/a", b"y", -1))
    front.peer.prepare()
    front.peer.store(flush=in_tree_file)
    front.peer.begin_again()
    xids = [reply[0] for reply in watcher.replies()]
    expected = (states.CLOSED, []) if in_tree_file else (states.OPEN, [wire.EVENT_XID])
    assert (watcher.state, xids) == expected
    assert reader.ask(wire.GET_DATA, wire.watched("/a"))[1].startswith(wire.buffer(b"y"))


def test_a_watcher_hears_of_a_change_before_it_can_read_it(front: InOneProcess) -> None:
    watcher, writer = front.client(), front.client()
    watcher.ask(wire.GET_DATA, wire.watched("/a", 1))
    writer.ask(wire.SET_DATA, wire.set_data("/a", b"y", -1))
    watcher.request(wire.GET_DATA, wire.watched("/a"))
    (event, zxid, _, _), (answer, read_at, _, _) = watcher.replies()
    assert (event, answer) == (wire.EVENT_XID, 3 - 1)
    assert zxid <= read_at


def test_watches_that_are_set_again_tell_what_was_missed(front: InOneProcess) -> None:
    client = front.client()
    client.request(wire.SET_WATCHES, wire.set_watches(0, (("/a",), (), ())))
    assert [reply[0] for reply in client.replies()] == [wire.EVENT_XID, 1]


def test_the_tree_is_not_asked_for_the_children_of_a_leaf(front: InOneProcess) -> None:
    class Reader:
        def __init__(self, reader: Any) -> None:
            self.reader, self.listed = reader, 0

        def __getattr__(self, name: str) -> Any:
            return getattr(self.reader, name)

        def children(self, *place: Any) -> Any:
            self.listed += 1
            return self.reader.children(*place)

    view: Any = front.frontend.replica.view
    view.reader = reader = Reader(view.reader)
    client, leaf = front.client(), wire.watched("/a/b")
    assert client.ask(wire.GET_CHILDREN, leaf) == (0, wire.texts([]))
    client.ask(wire.MULTI_READ, wire.multi([(wire.GET_CHILDREN, leaf)] * 3))
    assert reader.listed == 0
    assert client.ask(wire.GET_CHILDREN, wire.watched("/a")) == (0, wire.texts(["b"]))
    assert reader.listed == 1


@pytest.mark.parametrize("op", [wire.GET_CHILDREN, wire.GET_CHILDREN2])
def test_the_listings_of_leaves_take_no_memory(front: InOneProcess, op: int) -> None:
    """Who walks through a large tree lists each znode once, and most have no children."""
    client, view = front.client(), front.frontend.replica.view
    client.ask(wire.GET_DATA, wire.watched("/a/b"))
    before = view.cache_bytes
    assert client.ask(op, wire.watched("/a/b"))[1].startswith(wire.texts([]))
    assert view.cache_bytes == before
    assert client.ask(op, wire.watched("/a"))[1].startswith(wire.texts(["b"]))
    assert view.cache_bytes > before


def test_a_leaf_lists_its_first_child(front: InOneProcess) -> None:
    client = front.client()
    leaf = wire.watched("/a/b")
    for op in (wire.GET_DATA, wire.EXISTS, wire.GET_CHILDREN):
        client.ask(op, leaf)
    client.ask(wire.CREATE, wire.create("/a/b/c", b"", wire.OPEN, 0))
    assert client.ask(wire.GET_CHILDREN, leaf) == (0, wire.texts(["c"]))
    client.ask(wire.DELETE, wire.versioned("/a/b/c", -1))
    assert client.ask(wire.GET_CHILDREN, leaf) == (0, wire.texts([]))
    client.ask(wire.DELETE, wire.versioned("/a/b", -1))
    assert client.ask(wire.GET_CHILDREN, leaf)[0] == -101
    assert client.ask(wire.EXISTS, leaf)[0] == -101


def test_a_multi_read_has_a_result_for_each_part(front: InOneProcess) -> None:
    parts = [(wire.GET_DATA, wire.watched("/a")), (wire.GET_DATA, wire.watched("/none"))]
    err, answer = front.client().ask(wire.MULTI_READ, wire.multi(parts))
    assert err == 0
    assert answer.startswith(wire.int_(wire.GET_DATA) + b"\0" + wire.int_(0) + wire.buffer(b"x"))
    assert answer.endswith(wire.int_(-101) + replies.MULTI_END)


def test_a_long_listing_is_one_moment_of_the_tree(front: InOneProcess) -> None:
    """Changes that are made meanwhile come behind its reply, however long it takes."""
    client = front.client()
    names = [f"n{number}" for number in range(reads.SLICE_NAMES + 1)]
    parts = [(wire.CREATE, wire.create(f"/a/{name}", b"", wire.OPEN, 0)) for name in names]
    for at in range(0, len(parts), 500):
        assert client.ask(wire.MULTI, wire.multi(parts[at : at + 500]))[0] == 0
    reader = front.client()
    reader.protocol.data_received(
        wire.frame(wire.request(1, wire.GET_CHILDREN, wire.watched("/a", 1)))
    )
    assert reader.state == states.HELD
    assert isinstance(reader.connection.pending[0], states.Running)
    client.request(wire.DELETE, wire.versioned("/a/b", -1))
    front.peer.work()
    front.until(lambda: reader.state == states.OPEN)
    (xid, zxid, _, body), (event, later, _, _) = reader.replies()
    assert (xid, event) == (1, wire.EVENT_XID)
    assert zxid < later
    assert int.from_bytes(body[:4], "big") == len(names) + 1


@pytest.mark.parametrize("is_abandoned", [False, True], ids=["answered", "abandoned"])
@pytest.mark.parametrize("kind", LONG_READS)
def test_a_long_read_closes_its_version_of_the_tree_file(
    begin: Begin, monkeypatch: pytest.MonkeyPatch, kind: str, is_abandoned: bool
) -> None:
    """A version that stays open keeps storage from emptying the WAL."""
    monkeypatch.setattr(streams, "STEP_S", 0)  # a fast machine could finish within one step
    front = begin(**{"clickhouse.extensions": "true"})
    client, peer, replica = front.client(), front.peer, front.frontend.replica
    client.ask(wire.GET_DATA, wire.watched(keeper.FLAGS))
    client.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    child = (wire.CREATE, wire.create("/a/n", b"", wire.OPEN, wire.SEQUENTIAL))
    assert client.ask(wire.MULTI, wire.multi([child] * (reads.SLICE_NAMES + 1)))[0] == 0
    peer.store(flush=True)
    peer.tree.close()
    still_referenced = replica.view.reader
    client.batch(LONG_READS[kind])
    front.turn()
    assert replica.advance()
    assert still_referenced.node("/")
    assert replica.view.holds
    if is_abandoned:
        client.protocol.connection_lost(None)
    front.until(lambda: not replica.view.holds)
    assert client.codes() == ([] if is_abandoned else [(client.xid, 0)])
    peer.engine.tree.db.wal_checkpoint()
    assert replica.advance()
    assert cut_wal(peer.engine.tree.db, 0)


def test_events_go_to_those_who_may_read_the_node(front: InOneProcess) -> None:
    writer, watcher = front.client(), front.client().connection
    replica = front.frontend.replica
    for path, acl in (("/open", wire.OPEN), ("/secret", MINE)):
        replica.add_watch(watcher, path, watches.DATA)
        writer.ask(wire.CREATE, wire.create(path, b"", acl, 0))
    assert replica.events == 1
    assert watcher.sent == 2  # with the answer to its ConnectRequest


def test_prepared_replies_are_forgotten_with_their_node(front: InOneProcess) -> None:
    replica = front.frontend.replica
    frames = [wire.int_(op) + wire.watched("/a") for op in (wire.GET_DATA, wire.EXISTS)]
    for frame in frames:
        replica.prepare(frame, b"body")
    assert all(replica.cache.get(frame) for frame in frames)
    replica.cache.drop_replies("/a")
    assert not any(replica.cache.get(frame) for frame in frames)


def test_who_may_do_what(front: InOneProcess) -> None:
    replica, client = front.frontend.replica, front.unconnected()
    client.identities = (("ip", "10.0.0.1"),)
    acl = wire.acls([(1, "ip", "10.0.0.0/8")])
    assert replica.may(client, acl, 1, "/a")
    assert not replica.may(client, acl, 2, "/a")
    assert replica.may(client, None, 31, "/a")


def test_the_bytes_of_a_reply_and_of_an_event() -> None:
    assert replies.header(3, 7, 9, -4) == wire.int_(19) + wire.int_(7) + wire.long(9) + wire.int_(
        -4
    )
    event = replies.event(watches.NODE_DELETED, "/a", 9)
    assert event[4:] == (
        wire.int_(-1) + wire.long(9) + wire.int_(0) + wire.int_(2) + wire.int_(3) + wire.text("/a")
    )


def test_a_filtered_listing_in_steps_shows_the_tree_at_its_beginning(begin: Begin) -> None:
    front = begin(**{"clickhouse.extensions": "true"})
    client = front.client()
    for path, flags in (("/a", 0), ("/a/kept", 0), ("/a/gone", 0), ("/a/mine", wire.EPHEMERAL)):
        assert client.ask(wire.CREATE, wire.create(path, b"", wire.OPEN, flags))[0] == 0
    (connection,) = front.frontend.clients.connections.values()
    steps = front.frontend.reads.clickhouse.filtered(connection, "/a", 1, 1, in_steps=True)
    names = next(steps)
    assert client.ask(wire.DELETE, wire.versioned("/a/gone", -1))[0] == 0
    assert client.ask(wire.SET_ACL, wire.set_acl("/a/kept", MINE, -1))[0] == 0
    assert sorted(names + [name for part in steps for name in part]) == ["gone", "kept"]
