"""Validation: multi, requests that cannot be read or are too large, and defects."""

from __future__ import annotations

import pytest
from tree_support import (
    ANYONE,
    OPEN,
    OTHER,
    SESSION,
    Registry,
    Server,
    base_of,
    create_op,
    entry,
    record_of,
    stat_of,
)

from tests.harness import wire
from tests.harness.trees import encode_multi, encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.codec import buffer, int_, long, string
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.tree import acl as acls
from zkd.tree.effects import CHANGED, CREATED
from zkd.tree.prepare import Preparer
from zkd.tree.settings import TreeSettings
from zkd.tree.state import TreeState, replay

EXTENDED = TreeSettings(extended_types_enabled=True)


def test_multi_does_all_with_one_zxid() -> None:
    server = Server()
    ops = [
        create_op("/a"),
        create_op("/a/s", 2, Op.CREATE2),
        create_op("/a/c", 4),
        (Op.SET_DATA, rec.SetDataRequest("/a", b"new", 0)),
        (Op.CHECK, rec.CheckVersionRequest("/a", 1)),
        create_op("/gone"),
        (Op.DELETE, rec.DeleteRequest("/gone", -1)),
    ]
    err, body, effects, results = server.ask(Op.MULTI, encode_multi(ops))
    assert err == 0
    assert results == [
        Op.CREATE,
        Op.CREATE2,
        Op.CREATE2,
        Op.SET_DATA,
        Op.CHECK,
        Op.CREATE,
        Op.DELETE,
    ]
    shown = [effect for effect in effects if effect[0] in (CREATED, CHANGED)]
    assert [effect[1] for effect in shown] == ["/a", "/a/s0000000000", "/a/c", "/a", "/gone"]
    assert stat_of(shown[1][2])["czxid"] == 1
    assert stat_of(shown[3][2])["version"] == 1
    parts = record_of(body).txns
    assert [part.type for part in parts] == [1, 15, 19, 5, 13, 1, 2]
    assert parts[4].data == rec.CheckVersionTxn("/a", 2).encode()
    assert stat_of(effects[-1][2])["cversion"] == 2
    assert server.state.digest == base_of(server).digest


def test_failed_multi_undoes_everything_and_says_which_operation_failed() -> None:
    server = Server()
    server.create("/p")
    server.create("/p/old")
    before = base_of(server)
    counts = (server.state.digest, server.state.node_count, server.state.data_bytes)
    ops = [
        create_op("/p/s", 2),
        (Op.SET_DATA, rec.SetDataRequest("/p/old", b"x", -1)),
        (Op.DELETE, rec.DeleteRequest("/p/old", -1)),
        create_op("/none/x"),
        create_op("/p/after"),
    ]
    err, body, effects, results = server.ask(Op.MULTI, encode_multi(ops))
    assert (err, effects) == (0, [])
    assert results == [0, 0, 0, Err.NO_NODE, Err.RUNTIME_INCONSISTENCY]
    assert [part.type for part in record_of(body).txns] == [1, 5, 2, -1, -1]
    assert record_of(body).txns[3].data == int_(Err.NO_NODE)
    assert txn.decode(body).digest == server.state.digest == counts[0]
    assert (server.state.digest, server.state.node_count, server.state.data_bytes) == counts
    for path, (_, stat, _) in before.nodes.items():
        assert stat_of(stat) == server.stat(path)
    assert server.create("/p/s", flags=2)[2][0][1] == "/p/s0000000001"


def test_empty_multi_succeeds() -> None:
    err, body, effects, results = Server().ask(Op.MULTI, encode_multi([]))
    assert (err, effects, results) == (0, [], [])
    assert txn.decode(body).header.type == Op.MULTI


@pytest.mark.parametrize(
    "ops",
    [
        [(Op.GET_DATA, rec.ReadRequest("/", False))],
        [(Op.DELETE_CONTAINER, rec.PathRequest("/a"))],
        [(Op.SET_ACL, rec.SetACLRequest("/", OPEN, -1))],
        [create_op("/a", 7)],
        [create_op("/a", 5)],
        [(Op.CREATE, rec.CreateRequest("/a", b"", None, 0))],
        [(Op.DELETE, rec.DeleteRequest(None, -1))],
        [create_op("/a"), (99, rec.PathRequest("/"))],
    ],
)
def test_multi_that_cannot_be_read(ops: list[tuple[int, rec.Record]]) -> None:
    server = Server()
    header = b"".join(
        rec.MultiHeader(op, False, -1).encode() + record.encode() for op, record in ops
    )
    body = header + rec.MultiHeader(-1, True, -1).encode()
    err, _, effects, results = server.ask(Op.MULTI, body)
    assert (err, effects, results) == (Err.MARSHALLING_ERROR, [], None)
    assert server.state.get("/a") is None


@pytest.mark.parametrize("acl", [(entry(31, "digest", None),), (entry(31, "auth", None),) * 2])
def test_an_acl_with_a_null_that_cannot_be_checked_refuses_the_whole_multi(
    acl: tuple[rec.ACL, ...],
) -> None:
    server = Server()
    ops = [create_op("/a"), (Op.CREATE, rec.CreateRequest("/b", b"", acl, 0))]
    before = server.state.digest
    err, body, effects, results = server.ask(Op.MULTI, encode_multi(ops))
    assert (err, effects, results) == (Err.MARSHALLING_ERROR, [], None)
    assert txn.decode(body).header.type == Op.ERROR
    assert server.state.get("/a") is None
    assert server.state.digest == before


def test_an_acl_with_a_null_id_of_an_unknown_scheme_fails_its_operation() -> None:
    acl = (entry(31, "nosuch", None),)
    ops = [create_op("/a"), (Op.CREATE, rec.CreateRequest("/b", b"", acl, 0))]
    err, _, _, results = Server().ask(Op.MULTI, encode_multi(ops))
    assert (err, results) == (0, [0, Err.INVALID_ACL])


@pytest.mark.parametrize(("flags", "spent"), [(0, 0), (4, 0), (5, 0), (6, 0), (7, 1), (-1, 1)])
def test_a_null_acl_in_a_multi_uses_no_zxid_if_the_flags_are_good(flags: int, spent: int) -> None:
    server = Server()
    ops = [(Op.CREATE, rec.CreateRequest("/a", b"", None, flags))]
    assert server.ask(Op.MULTI, encode_multi(ops))[0] == Err.MARSHALLING_ERROR
    assert server.state.zxid == spent


def test_createttl_in_a_multi_that_is_no_ttl_node_is_a_create() -> None:
    server = Server(EXTENDED)
    ops: list[tuple[int, rec.Record]] = [
        (Op.CREATE_TTL, rec.CreateTTLRequest("/a", b"", OPEN, 0, 5)),
        (Op.CREATE_TTL, rec.CreateTTLRequest("/b", b"", OPEN, 5, 5)),
    ]
    _, body, _, results = server.ask(Op.MULTI, encode_multi(ops))
    assert [part.type for part in record_of(body).txns] == [Op.CREATE, Op.CREATE_TTL]
    assert results == [Op.CREATE, Op.CREATE2]


# ---- bytes that are no request, and requests too large


@pytest.mark.parametrize(
    ("op", "body"),
    [
        (Op.CREATE, b""),
        (Op.CREATE, int_(-5)),
        (Op.CREATE, int_(1 << 30) + b"/a"),
        (Op.CREATE, string("/a") + int_(-2) + acls.WORLD_ALL + int_(0)),
        (Op.CREATE, string("/a") + int_(99) + acls.WORLD_ALL + int_(0)),
        (Op.CREATE, string("/a") + buffer(b"") + acls.WORLD_ALL),
        (Op.CREATE, string("/a") + buffer(b"") + int_(1 << 28) + int_(0)),
        (Op.CREATE_TTL, rec.CreateRequest("/a", b"", OPEN, 5).encode()),
        (Op.SET_DATA, string("/")),
        (Op.SET_DATA, string("/") + int_(-2) + int_(0)),
        (Op.SET_DATA, int_(-2) + int_(0) + int_(0)),
        (Op.DELETE, string("/a")),
        (Op.SET_ACL, string("/a") + acls.WORLD_ALL),
        (Op.MULTI, b""),
        (Op.MULTI, encode_multi([create_op("/a")])[:-9]),
        (Op.CREATE_SESSION, b"\0"),
        (Op.RECONFIG, b"\0"),
    ],
)
def test_truncated_and_nonsensical_bodies_are_marshalling_errors(op: int, body: bytes) -> None:
    server = Server()
    err, txn, effects, _ = server.ask(op, body)
    assert (err, effects) == (Err.MARSHALLING_ERROR, [])
    uses_a_zxid = op == Op.MULTI  # only a multi does, as in Apache ZooKeeper
    assert (server.state.zxid, bool(txn)) == (int(uses_a_zxid), uses_a_zxid)


def test_bytes_behind_a_request_are_ignored() -> None:
    server = Server()
    body = rec.CreateRequest("/a", b"x", OPEN, 0).encode() + b"rubbish"
    _, ours, _, _ = server.ask(Op.CREATE, body)
    assert record_of(ours) == rec.CreateTxn("/a", b"x", OPEN, False, 1)
    _, ours, _, _ = server.ask(Op.SET_DATA, string("/a") + buffer(b"y") + int_(-1) + b"more")
    assert record_of(ours) == rec.SetDataTxn("/a", b"y", 1)
    assert server.ask(Op.DELETE, string("/a") + int_(-1) + b"more")[1][32:37] == string("/a")[:5]


def test_what_nobody_could_read_back_is_refused_and_named() -> None:
    server = Server(TreeSettings(txn_max_bytes=300))
    assert server.create("/fits", b"x" * 200)[0] == 0
    assert server.create("/large", b"x" * 300)[0] == Err.MARSHALLING_ERROR
    assert server.set_data("/fits", b"x" * 300)[0] == Err.MARSHALLING_ERROR
    ops = [create_op(f"/m{number}") for number in range(9)]
    digest = server.state.digest
    err, _, effects, results = server.ask(Op.MULTI, encode_multi(ops))
    assert (err, effects, results) == (Err.MARSHALLING_ERROR, [], None)
    assert server.state.digest == digest
    assert server.state.get("/m0") is None
    many = tuple(entry(1, "ip", f"10.0.0.{n}") for n in range(20))
    assert server.set_acl("/fits", many)[0] == Err.MARSHALLING_ERROR
    named = [
        (one.session, one.op, one.path, one.size > 300)
        for one in server.preparer.refusals.too_large
    ]
    assert named == [
        (SESSION, Op.CREATE, "/large", True),
        (SESSION, Op.SET_DATA, "/fits", True),
        (SESSION, Op.MULTI, None, True),
        (SESSION, Op.SET_ACL, "/fits", True),
    ]
    assert all(len(one[1]) <= 300 for one in server.log)


def test_operations_that_are_none() -> None:
    server = Server()
    assert server.ask(Op.CHECK, string("/") + int_(-1))[0] == Err.UNIMPLEMENTED
    assert server.ask(Op.GET_DATA, b"")[0] == Err.UNIMPLEMENTED
    reconfig = string(None) * 2 + string("x") + long(-1)
    assert server.ask(Op.RECONFIG, reconfig)[0] == Err.RECONFIG_DISABLED
    enabled = Server(TreeSettings(reconfig_enabled=True))
    assert enabled.ask(Op.RECONFIG, reconfig)[0] == Err.UNIMPLEMENTED


def test_without_digests_transactions_end_with_their_record() -> None:
    server = Server(TreeSettings(digest_enabled=False))
    assert txn.decode(server.create("/a")[1]).digest is None
    assert txn.decode(server.ask(Op.MULTI, encode_multi([create_op("/b")]))[1]).digest is None


def test_an_error_of_the_peers_own_uses_up_a_zxid() -> None:
    server = Server()
    err, body, effects, results = server.preparer.error(9, Err.SESSION_MOVED, OTHER, 3, 77)
    assert (err, effects, results) == (Err.SESSION_MOVED, [], None)
    assert txn.decode(body).header == txn.TxnHeader(OTHER, 3, 9, 77, Op.ERROR)
    assert server.state.zxid == 9


def test_reads_by_identity_need_no_anyone() -> None:
    server = Server()
    server.create("/a", acl=(entry(Perm.WRITE, "ip", "127.0.0.1"),))
    assert server.set_data("/a", b"x")[0] == 0
    assert server.create("/a/b", identities=ANYONE)[0] == Err.NO_AUTH


def test_a_failed_multi_in_a_diff_of_apache_has_the_results_of_the_proposal() -> None:
    """Apache ZooKeeper has changed the type of every part to error, and kept its bytes."""
    ops = [create_op("/a"), (Op.CHECK, rec.CheckVersionRequest("/a", 9)), create_op("/b")]
    _, body, _, results = Server().ask(Op.MULTI, encode_multi(ops))
    proposed = txn.decode(body)
    parts = tuple(rec.Txn(Op.ERROR, part.data) for part in proposed.record.txns)
    applied = replay(Server().state, encode_txn(proposed.header, rec.MultiTxn(parts)))
    assert applied.results == results == [0, Err.BAD_VERSION, Err.RUNTIME_INCONSISTENCY]
    assert applied.effects == []


GOOD = wire.create("/a", b"1", wire.OPEN, 0)
BAD = wire.create("/b", b"1", [(31, "digest", "ann:x")], 0)


class Broken(Registry):
    """Raises for each entry of an ACL that it has to check."""

    def __init__(self, error: Exception) -> None:
        self.error = error

    def is_valid(self, scheme: str, id_: str) -> bool:
        raise self.error


def failing(error: Exception) -> tuple[Server, list[tuple[BaseException, int, int]]]:
    """A server with that registry, and the mistakes that it reports."""
    server = Server()
    server.preparer = Preparer(server.state, server.settings, Broken(error))
    reported: list[tuple[BaseException, int, int]] = []
    server.preparer.on_defect = lambda *what: reported.append(what)
    return server, reported


@pytest.mark.parametrize(
    ("op", "body"),
    [(Op.CREATE, BAD), (Op.MULTI, wire.multi([(wire.CREATE, GOOD), (wire.CREATE, BAD)]))],
)
def test_the_write_fails_and_the_log_gives_the_same_tree(op: int, body: bytes) -> None:
    error = KeyError("a mistake")
    server, reported = failing(error)
    assert server.create("/before", b"")[0] == 0
    err, _, effects, results = server.ask(op, body)
    assert (err, effects, results) == (Err.MARSHALLING_ERROR, [], None)
    assert reported == [(error, op, SESSION)]
    assert server.ask(Op.CREATE, GOOD)[0] == 0
    other = TreeState(server.base, cache_bytes=1 << 20, settings=server.settings)
    for _, body, _, _ in server.log:
        other.apply(body)
    state = server.state
    assert (other.zxid, other.digest, other.node_count) == (3, state.digest, state.node_count)
    assert other.digest_mismatches == 0


@pytest.mark.parametrize("error", [OSError(5, "Input/output error"), MemoryError()])
def test_a_fault_of_the_machine_is_not_the_requests(error: Exception) -> None:
    server, reported = failing(error)
    with pytest.raises(type(error)):
        server.ask(Op.CREATE, BAD)
    assert reported == []


def test_a_mistake_in_the_middle_of_a_change_is_raised() -> None:
    server, reported = failing(KeyError())
    server.create("/a", b"")
    root = server.state.nodes.changed()["/"]
    root.stat = root.stat[:60]  # without the pzxid, which only the change reads
    with pytest.raises((IndexError, ValueError)):
        server.ask(Op.DELETE, wire.versioned("/a", -1))
    assert reported == []
