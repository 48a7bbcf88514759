"""Validation: sessions, and what a write asks of the one that it is sent in."""

from __future__ import annotations

import pytest
from tree_support import (
    OTHER,
    SESSION,
    Server,
    base_of,
    record_of,
)

from tests.harness.trees import encode_multi
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.codec import buffer, int_, string
from zkd.base.jute.protocol import Err, Op
from zkd.tree import effects as fx
from zkd.tree.settings import TreeSettings


@pytest.mark.parametrize(
    ("error", "flags", "code"),
    [
        (Err.SESSION_EXPIRED, 0, Err.SESSION_EXPIRED),
        (Err.SESSION_MOVED, 0, Err.SESSION_MOVED),
        (Err.UNKNOWN_SESSION, 0, Err.UNKNOWN_SESSION),
        (Err.UNKNOWN_SESSION, 1, Err.SESSION_EXPIRED),
        (Err.EPHEMERAL_ON_LOCAL_SESSION, 0, 0),
        (Err.EPHEMERAL_ON_LOCAL_SESSION, 3, Err.EPHEMERAL_ON_LOCAL_SESSION),
        (Err.SESSION_EXPIRED, 9, Err.BAD_ARGUMENTS),
    ],
)
def test_create_looks_at_the_session_after_the_flags(error: int, flags: int, code: int) -> None:
    assert Server().create("/a", flags=flags, error=error)[0] == code


@pytest.mark.parametrize(
    ("op", "body"),
    [
        (Op.DELETE, string("/none") + int_(-1)),
        (Op.SET_DATA, string("bad") + buffer(b"") + int_(-1)),
        (Op.SET_ACL, rec.SetACLRequest("bad", (), -1).encode()),
    ],
)
def test_other_writes_look_at_the_session_first(op: int, body: bytes) -> None:
    assert Server().ask(op, body, error=Err.SESSION_MOVED)[0] == Err.SESSION_MOVED
    multi = encode_multi([(Op.CHECK, rec.CheckVersionRequest("/", -1))])
    _, _, _, results = Server().ask(Op.MULTI, multi, error=Err.SESSION_MOVED)
    assert results == [Err.SESSION_MOVED]


def test_createsession_and_closesession() -> None:
    server = Server()
    err, body, effects, _ = server.ask(Op.CREATE_SESSION, int_(30_000))
    assert (err, effects) == (0, [(fx.SESSION, SESSION, 30_000)])
    assert txn.decode(body) == txn.DecodedTxn(
        txn.TxnHeader(SESSION, 1, 1, server.time_ms, Op.CREATE_SESSION),
        rec.CreateSessionTxn(30_000),
        0x51C6D660,
    )
    server.create("/p")
    server.create("/p/b", flags=1)
    server.create("/a", flags=1)
    server.create("/other", flags=1, session=OTHER)
    err, body, effects, _ = server.ask(Op.CLOSE_SESSION, b"")
    assert err == 0
    assert record_of(body) == rec.CloseSessionTxn(("/a", "/p/b"))
    assert [effect[:2] for effect in effects] == [
        (fx.DELETED, "/a"),
        (fx.STAT, "/"),
        (fx.DELETED, "/p/b"),
        (fx.STAT, "/p"),
        (fx.CLOSED, SESSION),
    ]
    assert effects[0] == (fx.DELETED, "/a", SESSION)
    assert server.stat("/p")["children"] == 0
    assert server.stat("/p")["pzxid"] == server.zxid
    assert server.stat("/p")["cversion"] == 1
    assert server.state.sessions == {}
    assert server.state.ephemerals(OTHER) == ["/other"]


@pytest.mark.parametrize("cache_bytes", [0, 1 << 20])
def test_closesession_changes_a_parent_once_for_each_run_of_children(cache_bytes: int) -> None:
    server = Server(cache_bytes=cache_bytes)
    server.ask(Op.CREATE_SESSION, int_(30_000))
    for path in ("/p", "/p/c"):
        server.create(path)
    for path in ("/p/d", "/p/c/x", "/p/b"):
        server.create(path, flags=1)
    server.state.nodes.rebase(base_of(server))
    for path in ("/p/e", "/p/a"):
        server.create(path, flags=1)
    assert server.state.ephemerals_by_session() == {
        SESSION: ["/p/a", "/p/b", "/p/c/x", "/p/d", "/p/e"]
    }
    _, _, effects, _ = server.ask(Op.CLOSE_SESSION, b"")
    assert [effect[fx.PATH] for effect in effects[:-1]] == [
        "/p/a", "/p/b", "/p", "/p/c/x", "/p/c", "/p/d", "/p/e", "/p",
    ]  # fmt: skip
    assert [server.stat(path)["children"] for path in ("/p", "/p/c")] == [1, 0]
    assert server.state.digest == base_of(server).digest


def test_a_replayed_closesession_without_its_ephemeral_advances_the_pzxid() -> None:
    leader, replica = Server(), Server()
    for server in (leader, replica):
        server.create("/p")
    leader.create("/p/e", flags=1)
    replica.state.process(leader.ask(Op.CLOSE_SESSION, b"")[1])
    assert (replica.stat("/p")["pzxid"], replica.stat("/p")["children"]) == (leader.zxid, 0)


def test_closesession_too_large_for_the_wire_is_a_header_alone() -> None:
    server = Server(TreeSettings(txn_max_bytes=400))
    for number in range(30):
        assert server.create(f"/ephemeral-{number:03d}", flags=1)[0] == 0
    _, body, effects, _ = server.ask(Op.CLOSE_SESSION, b"")
    assert len(body) == 32
    assert len(effects) == 32, "30 znodes, their parent, the session"
    replica = Server(server.settings)
    for one in server.log:
        applied = replica.state.process(one[1])
    assert applied.effects == effects
    assert replica.state.digest == server.state.digest == base_of(server).digest


def test_closesession_without_paths_when_so_configured() -> None:
    server = Server(TreeSettings(close_session_txn=False))
    server.create("/e", flags=1)
    _, body, effects, _ = server.ask(Op.CLOSE_SESSION, b"")
    assert len(body) == 32
    assert effects[0] == (fx.DELETED, "/e", SESSION)
