"""zkd's own write: versions and counters come out exactly, and a follower's replay agrees."""

from __future__ import annotations

import pytest
from tree_support import ANYONE, SUPER, MemoryBase, Server

from zkd.base.jute import txn
from zkd.base.jute.protocol import Err, Op
from zkd.tree import acl as acls
from zkd.tree import effects as fx
from zkd.tree import rewrite as rw
from zkd.tree.ephemeral import CONTAINER_OWNER, ttl_owner
from zkd.tree.prepare import Prepared
from zkd.tree.settings import TreeSettings
from zkd.tree.state import TreeState

TYPES = TreeSettings(extended_types_enabled=True)
READ = acls.encode([(1, "world", "anyone")])


class Both:
    """A leader that prepares and a follower that replays."""

    def __init__(self) -> None:
        self.leader = Server(TYPES)
        self.follower = TreeState(MemoryBase(), cache_bytes=1 << 20, settings=TYPES)
        self.replayed = 0

    def rewrite(self, *parts: bytes) -> Prepared:
        done = self.leader.ask(Op.REWRITE, b"".join(parts), identities=SUPER)
        self.replay()
        return done

    def replay(self) -> None:
        """The follower has everything then, and sees the same."""
        for err, body, effects, _ in self.leader.log[self.replayed :]:
            applied = self.follower.process(body)
            assert (applied.err, applied.effects) == (err, effects)
        self.replayed = len(self.leader.log)
        assert self.follower.digest_mismatches == 0
        assert self.follower.digest == self.leader.state.digest

    def stat(self, path: str) -> dict[str, int]:
        return self.leader.stat(path)


def test_a_node_gets_its_versions_and_its_counter() -> None:
    both = Both()
    err, body, _, results = both.rewrite(
        rw.create("/a", b"data", READ, version=7, counter=12, parents_counter=40)
    )
    assert (err, results) == (0, None)
    kinds = [part.type for part in txn.decode(body).record.txns]
    assert kinds == [Op.CREATE, Op.SET_DATA, Op.CREATE, Op.DELETE]
    stat = both.stat("/a")
    assert (stat["version"], stat["cversion"], stat["aversion"]) == (7, 12, 0)
    assert (stat["children"], stat["data_length"]) == (0, 4)
    assert both.stat("/")["cversion"] == 40
    both.rewrite(rw.set_acl("/a", None, 3))
    assert both.stat("/a")["aversion"] == 3


@pytest.mark.parametrize("owner", [CONTAINER_OWNER, ttl_owner(5000)])
def test_a_node_keeps_its_kind(owner: int) -> None:
    both = Both()
    both.rewrite(rw.create("/a", None, None, raw_owner=owner, counter=2))
    assert both.stat("/a")["owner"] == owner


def test_a_counter_never_goes_back_and_names_are_not_used_again() -> None:
    both = Both()
    for _ in range(5):
        both.leader.create("/n-", flags=2)
    both.rewrite(rw.delete("/n-0000000003"), rw.create("/x", b"", None, parents_counter=2))
    assert both.stat("/")["cversion"] == 6
    both.rewrite(rw.set_counter("/", 3))
    assert both.stat("/")["cversion"] == 6
    assert both.leader.create("/n-", flags=2)[2][0][1] == "/n-0000000006"


def test_a_create_advances_a_counter_where_it_wraps() -> None:
    both = Both()
    both.rewrite(*(rw.set_counter("/", counter) for counter in (1 << 30, -(1 << 31), -2)))
    for name, counter in (("/a", -1), ("/b", 0), ("/c", 1)):
        both.rewrite(rw.create(name, b"", None, parents_counter=-5))
        assert both.stat("/")["cversion"] == counter


def test_a_replaced_node_passes_a_version_that_is_newer_than_the_plan() -> None:
    both = Both()
    both.rewrite(rw.create("/a", b"", None, version=6))
    both.rewrite(rw.delete("/a"), rw.create("/a", b"", None, raw_owner=CONTAINER_OWNER, version=6))
    assert both.stat("/a")["version"] == 7


def test_children_that_change_are_seen_in_pzxid_though_the_counter_stands() -> None:
    """So watches that are set again after a reconnection fire."""
    both = Both()
    both.leader.create("/a")
    for name in "bc":
        both.leader.create(f"/a/{name}")
    both.leader.delete("/a/b")
    both.rewrite(rw.create("/a/b", b"", None))
    assert both.stat("/a")["cversion"] == 2
    assert both.stat("/a")["pzxid"] == both.leader.zxid
    assert both.stat("/a")["children"] == 2


def test_a_child_of_the_passing_ones_name_stays() -> None:
    both = Both()
    both.leader.create("/a")
    both.leader.create(f"/a/{rw.PASSING}", b"mine")
    _, _, effects, _ = both.rewrite(rw.set_counter("/a", 9))
    assert [one[1] for one in effects if one[0] == fx.DELETED] == [f"/a/{rw.PASSING}-"]
    assert both.stat("/a")["children"] == 1


def test_what_clients_have_changed_meanwhile_is_left_as_it_is() -> None:
    both = Both()
    both.leader.create("/a", b"theirs")
    both.leader.create("/a/b")
    both.leader.create("/mine", flags=1)
    err, body, effects, _ = both.rewrite(
        rw.delete("/a"),
        rw.delete("/gone"),
        rw.create("/a", b"", None),
        rw.create("/gone/b", b"", None),
        rw.create("/mine/b", b"", None),
        rw.set_data("/gone", b"", 1),
        rw.delete("/zookeeper/quota"),
    )
    assert (err, effects) == (0, [])
    assert txn.decode(body).record.txns == ()
    assert both.rewrite(rw.set_acl("/gone", None, 1))[0] == Err.NO_NODE


@pytest.mark.parametrize(
    "body",
    [
        b"x" + rw.delete("/a")[1:],
        rw.delete("/a")[:-1],
        rw.delete("/zookeeper/config"),
        rw.set_acl("/zookeeper/config", None, 0),
        rw.set_acl("/a", None, 0) + rw.delete("/a"),
        rw.set_data("/a", b"", 1) + rw.create("/b", b"", None, raw_owner=5),
    ],
)
def test_what_is_no_rewrite_changes_nothing(body: bytes) -> None:
    both = Both()
    both.leader.create("/a", b"data")
    before = both.leader.state.digest
    assert both.rewrite(body) == (Err.MARSHALLING_ERROR, b"", [], None)
    assert both.leader.state.digest == before
    assert both.stat("/a")["version"] == 0


def test_nobody_else_may() -> None:
    """It is an operation that the server does not know."""
    server = Server()
    for identities in (ANYONE, (("digest", "super:x"),), (("super", "me"),)):
        assert server.ask(Op.REWRITE, rw.delete("/a"), identities=identities)[0] == (
            Err.UNIMPLEMENTED
        )


def test_one_too_large_for_the_wire_is_refused_and_named() -> None:
    server = Server(TreeSettings(txn_max_bytes=1000))
    answer = server.ask(Op.REWRITE, rw.create("/a", b"x" * 1000, None), identities=SUPER)
    assert answer[0] == Err.MARSHALLING_ERROR
    assert server.preparer.refusals.too_large[-1].op == Op.REWRITE
    assert server.state.get("/a") is None
