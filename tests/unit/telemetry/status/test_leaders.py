"""The leaders of applications, in the znodes that the applications have really written."""

from __future__ import annotations

import json
import random
from collections import defaultdict

import pytest

from tests.harness.leaders import LEADERS, recorded
from zkd.telemetry.status.leaders import DATA_MAX, MEMBER_MAX, RULES, beside, leader_at, may_lead
from zkd.telemetry.status.locks import QUEUE, Lock, LockZnode, lock_of


class Tree:
    """Ephemeral znodes, each with a session of its own. `cost` counts the znodes returned."""

    def __init__(self, data, persistent=()):
        self.znodes, self.below, self.cost = {}, defaultdict(list), 0
        for number, (path, value) in enumerate(data.items(), 1):
            parent, _, name = path.rpartition("/")
            znode = LockZnode(name, 0 if path in persistent else number, number)
            self.znodes[path] = znode, value
            self.below[parent].append(znode)

    def read(self, paths):
        self.cost += len(paths)
        return {path: self.znodes[path] for path in paths if path in self.znodes}

    def children(self, path):
        self.cost += len(self.below.get(path, ()))
        return self.below.get(path, ())

    def leaders(self):
        found = {}
        for path in [*filter(may_lead, self.znodes), *self.below]:
            plain = Lock(path, QUEUE, (), ())
            if beside(plain, found) == plain and (lock := leader_at(path, self)):
                found[path] = lock.role, lock.holders[0].member, [w.member for w in lock.waiters]
        return found


def test_each_rule_has_a_recording():
    roles = {role for leaders in LEADERS.values() for role, _, _ in leaders.values()}
    assert roles == {rule.role for rule in RULES}


@pytest.mark.parametrize("chroot", ["", "/a", "/leader/{shard}/master"])
@pytest.mark.parametrize("application", LEADERS)
def test_the_recorded_leaders_are_named_below_any_chroot(application, chroot):
    expected = {chroot + path: leader for path, leader in LEADERS[application].items()}
    assert Tree(recorded(application, chroot)).leaders() == expected


@pytest.mark.parametrize("application", LEADERS)
@pytest.mark.parametrize(
    "data",
    [b"", b"worker-1", b"7", b"[]", b'{"id": "a", "brokerid": "1"}', b"[" * DATA_MAX, b"\x80" * 99],
    ids=range(7),
)
def test_the_same_paths_with_other_data_have_no_leader(application, data):
    assert Tree(dict.fromkeys(recorded(application), data)).leaders() == {}


@pytest.mark.parametrize("application", LEADERS)
def test_persistent_znodes_and_long_data_have_no_leader(application):
    znodes = recorded(application)
    assert Tree(znodes, persistent=znodes).leaders() == {}
    assert Tree({path: data + b" " * DATA_MAX for path, data in znodes.items()}).leaders() == {}


@pytest.mark.parametrize("application", LEADERS)
def test_damaged_data_raises_nothing_and_gives_only_text(application):
    chance, znodes = random.Random(1), recorded(application)

    def damaged(data):
        at = chance.randint(0, len(data))
        put = chance.choice([chance.randbytes(1), b"\\ud800", b"9" * 300, b""])
        return data[:at] + put + data[at + chance.choice([0, 1, 999]) :]

    for _ in range(300):
        for _, leader, waiters in (
            Tree({p: damaged(d) for p, d in znodes.items()}).leaders().values()
        ):
            assert all(len(one.encode().decode()) <= MEMBER_MAX for one in (leader, *waiters))


def test_solrs_queue_keeps_its_first_znode_as_the_holder():
    znodes, queue = recorded("solr"), "/overseer_elect/election"
    tree = Tree(znodes)
    lock, plain = leader_at(queue, tree), lock_of(queue, LockZnode("", 0, 0), tree.children(queue))
    assert (lock.role, lock.holders[0].member) == LEADERS["solr"]["/overseer_elect/leader"][:2]
    assert lock.recipe == plain.recipe
    assert [one.path for one in (*lock.holders, *lock.waiters)] == [
        one.path for one in (*plain.holders, *plain.waiters)
    ]
    del znodes["/overseer_elect/leader"]
    assert leader_at(queue, Tree(znodes)) is None  # the first candidate has not taken over yet


def test_a_member_with_the_name_of_a_lock_is_not_listed_beside_its_leader():
    member = lock_of("/demo/members/primary", LockZnode("primary", 1, 0), ())
    assert beside(member, {"/demo/leader"}) is None
    assert beside(member, {"/other/leader"}) == member


def test_the_start_times_of_region_servers_are_no_sequence_numbers():
    servers = Tree(recorded("hbase")).children("/hbase/rs")
    assert len(servers) == 2
    assert lock_of("/hbase/rs", LockZnode("rs", 0, 0), servers) is None


def test_each_znode_of_many_shards_is_read_once():
    znodes = {}
    for shard in range(2000):
        leader = {"core_node_name": "core_node1", "node_name": "a"}
        znodes[f"/collections/c/leaders/s{shard}/leader"] = json.dumps(leader).encode()
        for n in (1, 10):
            znodes[f"/collections/c/leader_elect/s{shard}/election/-5-core_node{n}-n_{n:010}"] = b""
    tree = Tree(znodes)
    expected = ("Solr shard leader", "core_node1 on a", ["core_node10"])
    assert list(tree.leaders().values()) == [expected] * 2000
    assert tree.cost == len(znodes)
