"""A member that gets a snapshot from a busy Apache ZooKeeper leader ends with the leader's tree.

The snapshot is written as `DataTree.serialize` does it: sessions and ACLs first, then the znodes
depth first, each with the names that its children have at that moment. Transactions run in
between, and a multi may be half done. The member's peer, storage and front-end are the real ones.
"""

from __future__ import annotations

import io
import random
from collections.abc import Iterator
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest
from tree_support import OPEN, OTHER, SESSION, SUPER, MemoryBase, Server, entry

from tests.harness.trees import encode_multi
from zkd.base.jute import records as rec
from zkd.base.jute.codec import buffer, int_, long, string
from zkd.base.jute.protocol import Op
from zkd.server.frontend.replica.cache import Cache
from zkd.server.frontend.replica.tree_view import TreeView
from zkd.storage.apache.conversion import SIGNATURE, read_stream
from zkd.storage.repair.check import check_tree_file
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.writer import TreeWriter
from zkd.tree import effects as fx
from zkd.tree import quota
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import client_stat
from zkd.tree.state import TreeState

SETTINGS = TreeSettings(extended_types_enabled=True)
SESSIONS = (SESSION, OTHER)
PATHS = sorted({f"/{a}{b}{c}" for a in "ab" for b in ("", "/a", "/b") for c in ("", "/a", "/b")})
TREE_ID = bytes(16)


def children_of(tree: MemoryBase, path: str) -> list[str]:
    return [one for one in tree.nodes if one != "/" and (one.rpartition("/")[0] or "/") == path]


class Leader(Server):
    """A server whose `tree` follows its transactions one change at a time, and can be written."""

    def __init__(self) -> None:
        super().__init__(SETTINGS)
        self.tree = MemoryBase()
        self._installed = 0
        self.stream = b""
        self.snapshot_zxid = 0

    def changes(self) -> Iterator[None]:
        """Install what was prepared; yields after each change of a znode and its parent."""
        while self._installed < len(self.log):
            effects = self.log[self._installed][2]
            self._installed += 1
            for at, effect in enumerate(effects):
                if at and effect[0] != fx.STAT:
                    yield
                self.tree.install([effect], self.tree.zxid)
            self.tree.zxid = self._installed
            yield

    def install(self) -> None:
        for _ in self.changes():
            pass

    def snapshot(self, order: random.Random | None = None) -> Iterator[str]:
        """Write `stream`; yields each path before its znode is looked up."""
        self.install()
        tree = self.tree
        self.snapshot_zxid = tree.zxid
        ids = {acl: number for number, (_, _, acl) in enumerate(tree.nodes.values(), 1) if acl}
        self.stream = int_(len(tree.live))
        self.stream += b"".join(long(one) + int_(ms) for one, ms in tree.live.items())
        self.stream += int_(len(ids)) + b"".join(long(ids[acl]) + acl for acl in ids)
        waiting = ["/"]
        while waiting:
            path = waiting.pop()
            yield path
            if path in tree.nodes:
                data, raw, acl = tree.nodes[path]
                number = ids.setdefault(acl, 1000 + len(ids)) if acl else -1
                self.stream += string(path.rstrip("/")) + buffer(data) + long(number)
                self.stream += raw[:52] + raw[60:]
                children = sorted(children_of(tree, path), reverse=True)
                if order is not None:
                    order.shuffle(children)
                waiting += children
        self.stream += string("/") + string(SIGNATURE)


def assert_member_catches_up(leader: Leader, folder: Path) -> None:
    """Give a member the snapshot and the transactions above it, and compare it with the leader."""
    leader.install()
    truth = leader.tree
    writer = GenerationWriter(folder, 1, TREE_ID, SETTINGS)
    read_stream(io.BytesIO(leader.stream), writer)
    writer.finish(leader.snapshot_zxid)
    storage = TreeWriter(writer.path, StorageSettings(tree=SETTINGS))
    with closing(storage), closing(TreeReader(writer.path)) as base:
        peer = TreeState(base, cache_bytes=3000, settings=SETTINGS)
        view = TreeView(base, lambda: base, Cache(3000), SETTINGS)
        for _, body, _, _ in leader.log[leader.snapshot_zxid :]:
            applied = peer.process(body)
            storage.accumulate([(applied.zxid, 0, 0, 0, 0, body, applied.effects, None)])
            for effect in applied.effects:
                view.install(applied.zxid, effect)
        assert_peer_has(peer, truth)
        assert_view_has(view, truth)
        storage.flush()
    assert check_tree_file(writer.path, TREE_ID) == []
    with closing(TreeReader(writer.path)) as stored:
        assert {row[0]: row[1:] for row in stored.nodes()} == truth.nodes
        assert stored.sessions() == truth.live


def assert_peer_has(peer: TreeState, truth: MemoryBase) -> None:
    for path in sorted({*PATHS, *truth.nodes} - {"/"}):
        above = path.rpartition("/")[0] or "/"
        if (parent := peer.get(above)) is not None:
            assert peer.nodes.exists_below(parent, above, path) == (path in truth.nodes), path
        node, wanted = peer.get(path), truth.nodes.get(path)
        assert (node and (node.stat, node.acl)) == (wanted and wanted[1:]), path
    assert (peer.node_count, peer.data_bytes) == (truth.node_count + 1, truth.data_bytes)
    assert (peer.digest, peer.sessions) == (truth.digest, truth.live)
    assert sorted(peer.specials()) == sorted(truth.specials())
    for session in SESSIONS:
        assert peer.ephemerals(session) == sorted(truth.ephemerals(session))


def assert_view_has(view: TreeView, truth: MemoryBase) -> None:
    assert [path for path in PATHS if path not in truth.nodes and view.get(path)] == []
    for path, (data, raw, acl) in truth.nodes.items():
        node = view.get(path)
        assert node is not None, path
        shown = client_stat(node.stat, SETTINGS)
        assert (node.data, shown, node.acl) == (data, client_stat(raw, SETTINGS), acl), path
        names = sorted(name for some in view.listing(path, 2) for name in some)
        assert names == sorted(one.rpartition("/")[2] for one in children_of(truth, path))
    assert sum(view.descendants("/", 2)) == truth.node_count - 1
    for session in SESSIONS:
        assert view.ephemerals(session) == set(truth.ephemerals(session))


def before(path: str, leader: Leader) -> Iterator[None]:
    """Write a snapshot; yields once, before the znode at `path` is written."""
    for reached in leader.snapshot():
        if reached == path:
            yield
            leader.install()


def test_a_parent_that_was_created_again_keeps_its_child(tmp_path: Path) -> None:
    leader = Leader()
    leader.create("/a")
    for _ in before("/a", leader):
        leader.delete("/a")
        leader.create("/a")
        leader.create("/a/b")
    assert_member_catches_up(leader, tmp_path)


def test_the_old_parent_is_written_with_the_child_of_the_new_one(tmp_path: Path) -> None:
    leader = Leader()
    leader.create("/a", b"old")
    leader.create("/a/b", b"old")
    for _ in before("/a/b", leader):
        leader.delete("/a/b")
        leader.delete("/a")
        leader.create("/a", b"new")
        leader.create("/a/b", b"new")
    assert_member_catches_up(leader, tmp_path)


def test_an_acl_that_is_first_used_during_the_snapshot(tmp_path: Path) -> None:
    leader = Leader()
    leader.create("/a")
    for _ in before("/a", leader):
        leader.set_acl("/a", (entry(31, "ip", "127.0.0.1"),))
        leader.create("/a/b", acl=(entry(1, "ip", "10.0.0.1"),))
    assert_member_catches_up(leader, tmp_path)


def test_the_usage_of_a_quota_is_charged_once(tmp_path: Path) -> None:
    leader = Leader()
    for path in ("/a", "/zookeeper/quota/a", quota.limits_path("/a"), quota.stats_path("/a")):
        leader.create(path)
    for _ in before("/zookeeper", leader):
        leader.create("/a/b", b"late")
    assert leader.tree.nodes[quota.stats_path("/a")][0] == b"count=2,bytes=4"
    assert_member_catches_up(leader, tmp_path)


class Clients:
    """Random requests about a few paths, most of which succeed."""

    def __init__(self, leader: Leader, pick: random.Random) -> None:
        self.leader, self.pick = leader, pick
        self.numbers = count()

    def acl(self) -> tuple[rec.ACL, ...]:
        new = (entry(31, "digest", f"user{next(self.numbers)}:hash"),)
        return self.pick.choice((OPEN, OPEN, (entry(1, "world", "anyone"),), new))

    def data(self) -> bytes | None:
        return self.pick.choice((None, b"", b"x" * self.pick.randint(1, 20)))

    def create(self, path: str) -> tuple[int, rec.Record]:
        op, flags = self.pick.choice(
            [(Op.CREATE, 0), (Op.CREATE2, 0)] * 3
            + [(Op.CREATE, 1), (Op.CREATE2, 1), (Op.CREATE, 2)]
            + [(Op.CREATE_CONTAINER, 4), (Op.CREATE_TTL, 5)]
        )
        if op == Op.CREATE_TTL:
            return op, rec.CreateTTLRequest(path, self.data(), self.acl(), flags, 5000)
        return op, rec.CreateRequest(path, self.data(), self.acl(), flags)

    def operations(self) -> list[tuple[int, rec.Record]]:
        """A change of one znode, a subtree that is replaced, or a quota that is set or deleted."""
        pick, nodes = self.pick, self.leader.tree.nodes
        path = pick.choice([one for one in PATHS if (one.rpartition("/")[0] or "/") in nodes])
        if path not in nodes:
            return [self.create(path)]
        chance = pick.random()
        if chance < 0.3:
            return [(Op.SET_DATA, rec.SetDataRequest(path, self.data(), -1))]
        doomed = sorted((one for one in nodes if f"{one}/".startswith(f"{path}/")), reverse=True)
        deletes = [(Op.DELETE, rec.DeleteRequest(one, -1)) for one in doomed]
        again = [self.create(one) for one in reversed(doomed) if one in PATHS]
        return [*deletes, *(again if chance < 0.8 else ())]

    def toggle_quota(self) -> None:
        top = self.pick.choice(("/a", "/b"))
        paths = (f"/zookeeper/quota{top}", quota.limits_path(top), quota.stats_path(top))
        if paths[0] in self.leader.tree.nodes:
            ops = [(Op.DELETE, rec.DeleteRequest(path, -1)) for path in reversed(paths)]
        else:
            ops = [(Op.CREATE, rec.CreateRequest(path, b"count=5", OPEN, 0)) for path in paths]
        self.leader.ask(Op.MULTI, encode_multi(ops))

    def act(self) -> None:
        pick, leader = self.pick, self.leader
        session, chance = pick.choice(SESSIONS), pick.random()
        if session not in leader.tree.live:
            leader.ask(Op.CREATE_SESSION, int_(4000), session=session)
        elif chance < 0.08:
            leader.ask(Op.CLOSE_SESSION, b"", session=session)
        elif chance < 0.14:
            self.toggle_quota()
        elif chance < 0.26:
            leader.set_acl(pick.choice(["/", *PATHS]), self.acl(), identities=SUPER)
        elif len(ops := self.operations()) < 5 and chance < 0.5:
            leader.ask(Op.MULTI, encode_multi(ops), session=session, identities=SUPER)
        else:
            for op, record in ops:
                leader.ask(op, record.encode(), session=session, identities=SUPER)

    def changes(self) -> Iterator[None]:
        """Without end; yields after each change of the leader's tree."""
        while True:
            self.act()
            yield from self.leader.changes()


@pytest.mark.parametrize("first", range(0, 100, 50))
def test_any_transactions_during_a_snapshot(tmp_path: Path, first: int) -> None:
    for seed in range(first, first + 50):
        print("seed", seed)
        pick, leader = random.Random(seed), Leader()
        clients = Clients(leader, pick)
        for _ in range(40):
            clients.act()
            leader.install()
        changes = clients.changes()
        most = pick.choice((2, 10, 30))
        for _ in leader.snapshot(pick):
            for _ in range(pick.randint(0, most)):
                next(changes)
        for _ in changes:  # the transaction that is half done
            if leader.tree.zxid == leader.zxid:
                break
        assert_member_catches_up(leader, tmp_path)
