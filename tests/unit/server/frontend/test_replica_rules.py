"""The replica: its settings, its events, and catching up from the files."""

from __future__ import annotations

from unittest.mock import Mock

import apsw
import pytest
from one_process import NEGATIVE_SESSION

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import states
from zkd.server.frontend.replica import replica as module
from zkd.server.frontend.replica.cache import CHILDREN, CHILDREN2, EXISTS, GET_DATA
from zkd.server.frontend.replica.replica import Replica, cache_share
from zkd.storage.errors import RowDamaged
from zkd.storage.txnlog.log import LogReader
from zkd.tree import effects as fx
from zkd.tree.errors import Undecided
from zkd.tree.paths import CONFIG
from zkd.tree.stat import data_length

pytestmark = pytest.mark.usefixtures("clock")

SECRET = ((30, "world", "anyone"),)


def create(path, acl=wire.OPEN, flags=0):
    return Op.CREATE, wire.create(path, path.encode(), acl, flags)


def another(front) -> Replica:
    """Return the replica of a front-end that has just been launched."""
    frontend = front.frontend
    applied = type(frontend.applied)(frontend.child.board.view, 0)
    return Replica(frontend.config, frontend.auth, applied, frontend.clients, frontend.metrics)


def unannounced(front, client, *requests, flush=False):
    """Have the peer and storage do requests, of which the front-end hears nothing."""
    front.peer.prepare([(client.connection.number, 0, *request) for request in requests])
    front.peer.store(flush=flush)


def test_the_front_ends_divide_what_the_peer_leaves() -> None:
    shares = [cache_share(1001, frontends) for frontends in (1, 2, 4)]
    assert str(shares) == "[751, 417, 225]"


@pytest.mark.parametrize(
    ("settings", "cached"),
    [
        ({"maxResponseCacheSize": "0", "maxGetChildrenResponseCacheSize": "1"}, (0, 0, 1, 1)),
        ({"maxResponseCacheSize": "1", "maxGetChildrenResponseCacheSize": "0"}, (1, 1, 0, 0)),
        ({"audit.enable": "true", "audit.reads": "true"}, (0, 0, 0, 0)),
        ({"audit.enable": "true"}, (1, 1, 1, 1)),
        ({"audit.reads": "true"}, (1, 1, 1, 1)),
    ],
)
def test_settings_decide_which_replies_are_cached(begin, settings, cached) -> None:
    front = begin(**settings)
    replica, client = front.frontend.replica, front.client()
    keys = [op + wire.watched("/zookeeper") for op in (GET_DATA, EXISTS, CHILDREN, CHILDREN2)]
    keys.append(GET_DATA + wire.watched("/zookeeper/quota"))
    client.batch(*[(key[3], key[4:]) for key in keys])
    assert [replica.cache.get(key) is not None for key in keys] == [*cached, cached[0]]
    is_off = settings.get("maxGetChildrenResponseCacheSize") == "0"
    assert replica.view.listings.has("/zookeeper") != is_off


def test_events_are_counted_and_go_only_to_readers(front, monkeypatch, logged) -> None:
    replica, writer, watchers = (
        front.frontend.replica,
        front.client(),
        [front.client(), front.client()],
    )
    writer.ask(*create("/secret", SECRET))
    for watcher in watchers:
        watcher.ask(Op.ADD_WATCH, wire.versioned("/secret", 0))
        watcher.ask(Op.ADD_WATCH, wire.versioned("/", 1))
    writer.ask(*create("/secret/a"))
    writer.ask(Op.SET_DATA, wire.set_data("/secret", b"", -1))
    writer.ask(Op.SET_DATA, wire.set_data("/secret/a", b"", -1))
    assert (replica.events, replica.event_bytes) == (4, 4 * len(watchers[0].transport.written) // 2)
    assert [watcher.connection.sent for watcher in watchers] == [5, 5]
    assert front.metric("node_changed_watch_count")[:2] == (2, 4)
    asked = []

    def late(acl, perm, identities, auth, path):
        asked.append((perm, path))
        raise Undecided

    monkeypatch.setattr(module.acls, "check", late)
    with pytest.raises(Undecided):
        replica.may(writer.connection, b"acl", 2, "")
    for _ in range(2):
        assert not replica.may_hear(watchers[0].connection, b"acl", "/b")
    replica.apply(9, [(3, "/secret", replica.view.get("/secret").stat, b"")])
    assert asked == [(2, "/"), (1, "/b"), (1, "/b"), (1, "/secret")]
    assert [line["reason"] for line in logged("client.refused")] == ["auth.undecided"] * 2


def test_skip_acl_lets_everyone_read(begin) -> None:
    client = begin(skipACL="yes").client()
    client.ask(*create("/secret", SECRET))
    assert client.ask(Op.GET_DATA, wire.watched("/secret"))[0] == 0


def test_only_the_watchers_of_a_damaged_znode_are_closed(front, monkeypatch) -> None:
    replica, (writer, of_znode, of_parent) = (
        front.frontend.replica,
        [front.client() for _ in range(3)],
    )
    writer.ask(*create("/a"))
    of_znode.ask(Op.EXISTS, wire.watched("/a", 1))
    of_parent.ask(Op.GET_CHILDREN, wire.watched("/", 1))
    get, damage = replica.view.get, RowDamaged("a row is damaged", "/a")

    def damaged(path):
        if path == "/a":
            raise damage
        return get(path)

    monkeypatch.setattr(replica.view, "get", damaged)
    writer.ask(Op.DELETE, wire.versioned("/a", -1))
    assert (of_znode.state, of_parent.xids()) == (states.CLOSED, [wire.EVENT_XID])
    opened = []
    monkeypatch.setattr(module, "open_tree", lambda *_, on_damage, **__: opened.append(on_damage))
    replica.open_tree()
    opened[0](damage)
    assert front.metric("zkd_tree_damage_total") == 1


def test_a_new_replica_begins_with_the_tree_file_and_the_log(begin) -> None:
    front = begin()
    client = front.client()
    unannounced(front, client, create("/file"), flush=True)
    unannounced(front, client, create("/log"), create("/later"))
    replica = another(front)
    assert (replica.pinned_bytes, replica.view) == (0, None)
    replica.take_configured(bus.ConfiguredMessage(b"first", 5, 0))
    replica.add_watch(client.connection, "/log", 1)
    replica.catch_up(2)
    assert replica.events == 0
    assert replica.pinned_bytes > 0
    assert (replica.applied, replica.view.applied) == (2, 2)
    exist = [replica.view.get(path) is not None for path in ("/file", "/log", "/later")]
    assert exist == [True, True, False]
    assert replica.view.get("/zookeeper/config").data == b"first"
    replica.take_configured(bus.ConfiguredMessage(b"second", 6, 0))
    assert replica.view.get("/zookeeper/config").data == b"second"
    behind = another(front)
    behind.catch_up(0)
    assert behind.applied == 1
    for one in (replica, behind):
        one.view.reader.close()


@pytest.mark.parametrize("is_configured_first", [True, False])
def test_a_new_acl_does_not_hide_the_present_configuration(front, is_configured_first) -> None:
    """The effect has the stat of the tree file, which gets a configuration only at a start."""
    replica = another(front)
    replica.catch_up(0)
    view, message = replica.view, bus.ConfiguredMessage(b"version=5", 5, 0)
    stored = view.get(CONFIG).stat
    if is_configured_first:
        replica.take_configured(message)
    view.install(1, (fx.ACL, CONFIG, stored, None))
    if not is_configured_first:
        replica.take_configured(message)
    node = view.get(CONFIG)
    assert (node.data, data_length(node.stat), node.acl) == (b"version=5", 9, None)
    view.reader.close()


@pytest.mark.parametrize(
    ("generation", "after", "upto", "is_used"),
    [(0, 0, 4, True), (0, 1, 3, True), (1, 0, 4, False), (0, 2, 4, False), (0, 0, 2, False)],
)
def test_the_peers_replay_replaces_the_log_if_it_has_all_that_the_file_lacks(
    front, monkeypatch, generation, after, upto, is_used
) -> None:
    client, paths = front.client(), ("/file", "/second", "/third", "/uncommitted")
    txns = []
    for path in paths:
        txns += front.peer.prepare([(client.connection.number, 0, *create(path))])[0]
        front.peer.store(flush=path == "/file")
    generation += front.frontend.replica.view.reader.generation
    frames = [bus.txns_frame(0, 0, [txn]) for txn in txns[after:upto]]
    read, reads, replica = LogReader.read, [], another(front)
    monkeypatch.setattr(LogReader, "read", lambda *asked: reads.append(asked) or read(*asked))
    replica.catch_up(3, (generation, after, upto, frames))
    assert (replica.applied, not reads) == (3, is_used)
    (from_log := another(front)).catch_up(3)
    assert replica.pinned_bytes == from_log.pinned_bytes
    assert replica.view.unflushed("/")[""].keys() == {"", "second", "third"}
    assert [replica.view.get(path).data.decode() for path in paths[:3]] == list(paths[:3])
    for one in (replica, from_log):
        one.view.reader.close()


def test_a_replay_fires_only_new_events_and_ends_sessions(front, monkeypatch) -> None:
    replica, watcher, leaving = front.frontend.replica, front.client(), front.client()
    front.peer.store(flush=True)
    watcher.ask(*create("/old"))
    watcher.ask(Op.ADD_WATCH, wire.versioned("/", 1))
    reader = replica.view.reader
    replica.catch_up(1)
    assert replica.view.reader is reader
    unannounced(front, leaving, create("/new"), (Op.CLOSE_SESSION, b""))
    front.peer.begin_again()
    assert [wire.event(reply[3])[2] for reply in watcher.replies()] == ["/new"]
    assert (watcher.state, leaving.state) == (states.OPEN, states.CLOSED)
    front.peer.store(flush=True)
    unannounced(front, watcher, create("/last"))
    front.peer.begin_again()
    assert (watcher.state, watcher.xids()) == (states.OPEN, [wire.EVENT_XID])
    assert not replica.is_replaced()
    monkeypatch.setattr(replica.view.reader, "generation", 99)
    replica.catch_up(0)
    assert (replica.applied, replica.is_replaced()) == (4, False)
    assert watcher.ask(Op.EXISTS, wire.watched("/last"))[0] == 0
    assert watcher.ask(Op.EXISTS, wire.watched("/none"))[0] == Err.NO_NODE


def test_a_replay_begins_again_only_if_a_newer_tree_file_passes_the_damage(
    front, monkeypatch
) -> None:
    replica, damage, asked = front.frontend.replica, apsw.CorruptError(), []
    unannounced(front, front.client(), create("/a"))
    read, close, logs = LogReader.read, LogReader.close, set()

    def damaged(log, *zxids):
        logs.add(log)
        if len(asked) < 2:
            raise damage
        return read(log, *zxids)

    monkeypatch.setattr(LogReader, "read", damaged)
    monkeypatch.setattr(LogReader, "close", lambda log: logs.discard(log) or close(log))
    monkeypatch.setattr(module, "can_replay_again", lambda *rest: asked.append(rest) or asked[1:])
    with pytest.raises(apsw.CorruptError):
        replica.catch_up(1)
    assert len(asked) == 1
    replica.catch_up(1)
    assert asked == [(front.frontend.config, 0, damage)] * 2
    assert (replica.applied, logs) == (1, set())
    monkeypatch.setattr(LogReader, "close", closed := Mock())
    assert (replica.is_replaced(), closed.call_count) == (False, 1)


def test_a_jump_spares_former_watchers_and_shows_the_tree_file(front) -> None:
    client, replica = front.client(), front.frontend.replica
    client.ask(Op.EXISTS, wire.watched("/none", 1))
    replica.apply(0, [(3, "/none", bytes(68), b"")])
    client.connection.flush()
    assert client.xids() == [wire.EVENT_XID]
    front.peer.callers[client.connection.number] = NEGATIVE_SESSION, ()
    unannounced(front, client, create("/e", flags=wire.EPHEMERAL), flush=True)
    front.peer.begin_again()
    assert client.state == states.OPEN
    assert wire.Body(client.ask(Op.EXISTS, wire.watched("/e"))[1]).stat().owner == NEGATIVE_SESSION
    assert replica.cache.get(GET_DATA + wire.watched("/e")) is not None
