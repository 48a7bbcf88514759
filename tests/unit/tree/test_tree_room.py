"""Which writes a full tree refuses, and which members decide that the tree is full."""

import pytest
from tree_support import OPEN, Server

from tests.harness import wire
from zkd.base.jute import records as rec
from zkd.base.jute.protocol import NO_SPACE, Err, Op
from zkd.tree import rewrite
from zkd.tree.clickhouse.requests import extended
from zkd.tree.prepare import TRUSTED
from zkd.tree.room import MARKS_MAX, UNLIMITED, Footprints, Fullness, limiting_member
from zkd.tree.settings import TreeSettings

MIB = 1 << 20
SETTINGS = TreeSettings(clickhouse_extensions=True)
LONG_ACL = (*OPEN, rec.ACL(1, rec.Id("ip", "10.0.0.1")))
DELETE = (wire.DELETE, wire.versioned("/a", -1))
CHECK = (wire.CHECK, wire.versioned("/", -1))


def create(path, size):
    return wire.CREATE, wire.create(path, bytes(size), wire.OPEN, 0)


@pytest.fixture
def full():
    """A full tree with /a. In the end, a replay of the log must give the same tree."""
    server, replica = Server(SETTINGS), Server(SETTINGS).state
    server.create("/a", bytes(1000))
    server.preparer.operations.ceiling = -UNLIMITED
    yield server
    for _, body, _, results in server.log:
        assert replica.process(body).results == results
    assert (replica.digest, replica.footprint()) == (server.state.digest, server.state.footprint())


def test_only_writes_that_grow_the_tree_are_refused(full):
    assert full.create("/b")[0] == NO_SPACE
    assert full.set_data("/a", bytes(1001))[0] == NO_SPACE
    assert full.set_acl("/a", LONG_ACL)[0] == NO_SPACE
    assert full.create("/a")[0] == Err.NODE_EXISTS
    assert full.set_data("/a", bytes(1001), 5)[0] == Err.BAD_VERSION
    assert full.preparer.refusals.no_space == 3
    assert full.ask(Op.CREATE_SESSION, wire.int_(4000))[0] == 0
    assert full.set_data("/a", bytes(1000))[0] == 0
    assert full.set_acl("/a", (rec.ACL(1, OPEN[0].id),))[0] == 0
    assert full.delete("/a")[0] == 0
    assert full.ask(Op.CLOSE_SESSION, b"")[0] == 0


def test_a_multi_counts_by_its_net_effect(full):
    ops = [CHECK, create("/b", 1001), DELETE]
    _, body, effects, results = full.ask(Op.MULTI, wire.multi(ops))
    assert (effects, results) == ([], [0, NO_SPACE, Err.RUNTIME_INCONSISTENCY])
    assert len(body) < 200, "refused data is not logged"
    assert full.ask(Op.MULTI, wire.multi([create("/b", 1)] * 2))[3] == [0, Err.NODE_EXISTS]
    assert full.ask(Op.MULTI, wire.multi([create("/b", 1000), DELETE]))[3] == [Op.CREATE, Op.DELETE]


def test_the_writes_of_clickhouse_count_by_their_effect(full):
    def results(op, body):
        return full.ask(Op.MULTI, extended(op, body))[3]

    assert results(Op.CREATE_IF_NOT_EXISTS, create("/b", 0)[1]) == [NO_SPACE]
    assert results(Op.CREATE_IF_NOT_EXISTS, create("/a", 0)[1]) == [Op.CHECK]
    assert results(Op.REMOVE_RECURSIVE, DELETE[1]) == [Op.DELETE, Op.CHECK]


def test_a_batch_of_a_restore_counts_by_its_net_effect():
    server, step = Server(), rewrite.create("/b", b"", None)
    server.create("/a")
    server.preparer.operations.ceiling = -UNLIMITED
    assert server.ask(Op.REWRITE, step, identities=(TRUSTED,))[0] == NO_SPACE
    assert server.state.get("/b") is None
    assert server.ask(Op.REWRITE, step + rewrite.delete("/a"), identities=(TRUSTED,))[0] == 0


def test_a_full_ensemble_can_get_a_new_member():
    server = Server(TreeSettings(reconfig_enabled=True))
    server.preparer.operations.ceiling = -UNLIMITED
    server.preparer.operations.next_configuration = lambda *_: b"a longer list"
    request = rec.ReconfigRequest("server.4=d:1:2", None, None, -1).encode()
    assert server.ask(Op.RECONFIG, request, identities=(TRUSTED,))[0] == 0


def test_the_tree_grows_exactly_to_the_ceiling():
    server = Server()
    empty = server.state.footprint()
    server.create("/a", b"x", acl=LONG_ACL)
    server.preparer.operations.ceiling = server.state.footprint()
    server.delete("/a")
    assert server.state.footprint() == empty
    assert server.create("/a", b"xx", acl=LONG_ACL)[0] == NO_SPACE
    assert server.create("/a", b"x", acl=LONG_ACL)[0] == 0


@pytest.mark.parametrize(
    ("headroom", "expected"),
    [
        pytest.param({1: 9, 2: 1, 3: 8}, 2, id="equal volumes"),
        pytest.param({1: 9, 2: 9, 3: 8, 4: 2}, 4, id="an equal observer"),
        pytest.param({1: 100, 2: -9, 3: 99}, 3, id="one follower is filled"),
        pytest.param({1: 100, 2: 99, 3: 100, 4: 0}, 2, id="an observer is filled"),
        pytest.param({1: 100, 2: 0, 4: 100}, 2, id="the quorum needs the follower"),
        pytest.param({1: 100, 2: 3, 3: 1}, 3, id="both followers are small"),
        pytest.param({1: 0, 2: 100, 3: 100}, 1, id="the leader"),
    ],
)
def test_the_member_that_limits_the_tree(headroom, expected):
    headroom = {member: mib * MIB for member, mib in headroom.items()}
    assert limiting_member(headroom, 1, lambda members: len(members - {4}) >= 2, 0) == expected


def test_growth_resumes_only_after_room_has_lasted():
    fullness, states = Fullness(), []
    for step, mib in enumerate([1, 0, 1, 3, 9, 3, 9, 9, 9, 1]):
        fullness.judge(7, mib * MIB, step / 2, strict=False)
        states.append(fullness.member)
    assert states == [None, *[7] * 7, None, None]


def test_an_old_report_never_hides_growth():
    footprints, last = Footprints(0), 3 * MARKS_MAX
    for zxid in range(1, last + 1):
        footprints.note(zxid, zxid * MIB)
    assert all(footprints.at(zxid) <= zxid * MIB for zxid in range(last))
    assert footprints.at(last - 1000) == (last - 1000) * MIB
