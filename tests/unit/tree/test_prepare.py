"""Validation: codes, their order, transactions, and what a change does to stats.

Source of the expectations: docs/development/client-protocol.md 8 to 11, and
`PrepRequestProcessor.java` of Apache ZooKeeper 3.9.5.
"""

from __future__ import annotations

import struct

import pytest
from tree_support import (
    ALICE,
    EMPTY,
    OPEN,
    OTHER,
    SESSION,
    SUPER,
    TTL_OWNER,
    MemoryBase,
    Server,
    base_of,
    entry,
    raw_stat,
    record_of,
    stat_of,
)

from tests.harness.trees import encode_multi
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.codec import buffer, int_, string
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.tree import acl as acls
from zkd.tree import effects as fx
from zkd.tree.settings import TreeSettings

EXTENDED = TreeSettings(extended_types_enabled=True)
ALICE_ONLY = (entry(31, "digest", "alice:hash"),)


# ---- create


def test_create_makes_a_node_and_counts_in_its_parent() -> None:
    server = Server()
    err, body, effects, results = server.create("/a", b"data")
    assert (err, results) == (0, None)
    assert record_of(body) == rec.CreateTxn("/a", b"data", OPEN, False, 1)
    created, parent = effects
    assert created[:2] == (fx.CREATED, "/a")
    assert created[3:] == (b"data", None)
    assert stat_of(created[2]) == {
        **stat_of(raw_stat()),
        "czxid": 1,
        "mzxid": 1,
        "pzxid": 1,
        "ctime": server.time_ms,
        "mtime": server.time_ms,
        "data_length": 4,
    }
    assert parent[:2] == (fx.STAT, "/")
    assert stat_of(parent[2])["cversion"] == 1
    assert stat_of(parent[2])["children"] == 2
    assert stat_of(parent[2])["pzxid"] == 1


def test_null_data_stays_null() -> None:
    server = Server()
    _, body, effects, _ = server.create("/a", None)
    assert record_of(body).data is None
    assert effects[0][3] is None
    assert server.set_data("/a", None)[2][0][3] is None
    assert server.stat("/a")["data_length"] == 0


@pytest.mark.parametrize(
    ("path", "flags", "acl", "code"),
    [
        ("/a", 7, OPEN, Err.BAD_ARGUMENTS),
        ("/a", -1, OPEN, Err.BAD_ARGUMENTS),
        ("/a", 5, OPEN, Err.UNIMPLEMENTED),
        ("noslash", 0, OPEN, Err.BAD_ARGUMENTS),
        ("", 0, OPEN, Err.BAD_ARGUMENTS),
        (None, 0, OPEN, Err.MARSHALLING_ERROR),
        (None, 7, OPEN, Err.BAD_ARGUMENTS),
        ("/a\0b", 0, (), Err.BAD_ARGUMENTS),
        ("/none/a", 0, (), Err.INVALID_ACL),
        ("/none/a", 0, None, Err.INVALID_ACL),
        ("/none/a", 0, OPEN, Err.NO_NODE),
        ("/bad//x", 0, OPEN, Err.NO_NODE),
        ("//x", 0, OPEN, Err.BAD_ARGUMENTS),
        ("x/y", 0, OPEN, Err.NO_NODE),
        ("/a/", 0, OPEN, Err.NO_NODE),
        ("/here/", 0, OPEN, Err.BAD_ARGUMENTS),
        ("/here/.", 0, OPEN, Err.BAD_ARGUMENTS),
        ("/here/..", 0, OPEN, Err.BAD_ARGUMENTS),
        ("/here/\U0001f600", 0, OPEN, Err.BAD_ARGUMENTS),
        ("/here", 0, OPEN, Err.NODE_EXISTS),
        ("/", 0, OPEN, Err.NODE_EXISTS),
        ("/zookeeper", 0, OPEN, Err.NODE_EXISTS),
        ("/ephemeral/x", 0, OPEN, Err.NO_CHILDREN_FOR_EPHEMERALS),
        ("/closed/x", 0, OPEN, Err.NO_AUTH),
        ("/closed/..", 0, OPEN, Err.NO_AUTH),
    ],
)
def test_create_is_refused_by_the_first_check_that_fails(
    path: str | None, flags: int, acl: tuple[rec.ACL, ...] | None, code: int
) -> None:
    server = Server()
    server.create("/here")
    server.create("/ephemeral", flags=1)
    server.create("/closed", acl=(entry(Perm.READ, "world", "anyone"),))
    digest = server.state.digest
    err, body, effects, results = server.create(path, flags=flags, acl=acl)
    assert (err, effects, results) == (code, [], None)
    assert body == struct.pack(
        ">qiqqii", SESSION, server.zxid, server.zxid, server.time_ms, Op.ERROR, code
    )
    assert server.state.zxid == server.zxid
    assert server.state.digest == digest


def test_undecodable_utf8_in_a_path_is_a_bad_argument() -> None:
    server = Server()
    server.create("/here")
    body = buffer(b"/here/\xff") + buffer(b"") + acls.WORLD_ALL + int_(0)
    assert server.ask(Op.CREATE, body)[0] == Err.BAD_ARGUMENTS
    assert server.ask(Op.SET_DATA, buffer(b"/\xff") + buffer(b"") + int_(-1))[0] == (
        Err.BAD_ARGUMENTS
    )
    assert server.ask(Op.DELETE, buffer(b"/here/\xff") + int_(-1))[0] == Err.NO_NODE


def test_sequential_names_come_from_the_parents_counter_of_creates() -> None:
    server = Server()
    server.create("/p")
    server.create("/p/a")
    _, body, effects, _ = server.create("/p/s-", flags=2)
    assert effects[0][1] == record_of(body).path == "/p/s-0000000001"
    server.delete("/p/s-0000000001")
    assert server.create("/p/s-", flags=2)[2][0][1] == "/p/s-0000000002"
    assert server.create("/p/", flags=2)[2][0][1] == "/p/0000000003"
    assert server.create("/", flags=2)[2][0][1] == "/0000000001"
    assert server.stat("/p")["cversion"] == 4
    assert server.stat("/p")["children"] == 3


def test_the_counter_of_creates_wraps_to_negative_numbers() -> None:
    nodes = dict(EMPTY)
    nodes["/"] = (b"", raw_stat(cversion=0x7FFFFFFF, children=1), None)
    server = Server(base=MemoryBase(nodes))
    first = server.create("/s", flags=2)
    second = server.create("/s", flags=2)
    third = server.create("/s", flags=2)
    assert [one[2][0][1] for one in (first, second, third)] == [
        "/s2147483647",
        "/s-2147483648",
        "/s-2147483647",
    ]
    assert record_of(first[1]).parentCVersion == -0x80000000
    assert server.stat("/") | {"cversion": -0x7FFFFFFE, "pzxid": 3} == server.stat("/")


def test_create2_and_containers_and_ttl_nodes_have_their_own_transactions() -> None:
    server = Server(EXTENDED)
    _, body, _, _ = server.create("/two", op=Op.CREATE2)
    assert txn.decode(body).header.type == Op.CREATE2
    _, body, effects, _ = server.create("/c", op=Op.CREATE_CONTAINER, flags=4)
    assert record_of(body) == rec.CreateContainerTxn("/c", b"", OPEN, 2)
    assert stat_of(effects[0][2])["owner"] == -(1 << 63)
    _, body, effects, _ = server.create_ttl("/t", 5000)
    assert record_of(body) == rec.CreateTTLTxn("/t", b"t", OPEN, 3, 5000)
    assert stat_of(effects[0][2])["owner"] == TTL_OWNER | 5000
    _, _, effects, _ = server.create_ttl("/s", 5000, flags=6)
    assert effects[0][1] == "/s0000000003"
    assert server.create("/t/child")[0] == 0
    assert server.create("/c/child")[0] == 0


def test_flags_of_a_container_with_create_make_a_persistent_node() -> None:
    server = Server()
    _, body, effects, _ = server.create("/a", flags=4)
    assert record_of(body) == rec.CreateTxn("/a", b"", OPEN, False, 1)
    assert stat_of(effects[0][2])["owner"] == 0


@pytest.mark.parametrize(
    ("ttl", "flags", "code"),
    [
        (0, 5, Err.BAD_ARGUMENTS),
        (-1, 5, Err.BAD_ARGUMENTS),
        (1 << 40, 5, Err.BAD_ARGUMENTS),
        ((1 << 40) - 1, 5, 0),
        (5000, 0, Err.BAD_ARGUMENTS),
        (-5, 0, Err.BAD_ARGUMENTS),
        (5000, 1, Err.BAD_ARGUMENTS),
    ],
)
def test_a_ttl_must_fit_its_mode(ttl: int, flags: int, code: int) -> None:
    assert Server(EXTENDED).create_ttl("/t", ttl, flags)[0] == code


def test_ttl_nodes_need_extended_types() -> None:
    assert Server().create_ttl("/t", 5000)[0] == Err.UNIMPLEMENTED


def test_ephemerals_belong_to_their_session() -> None:
    server = Server()
    _, body, effects, _ = server.create("/e", flags=1)
    assert record_of(body).ephemeral is True
    assert stat_of(effects[0][2])["owner"] == SESSION
    server.create("/s", flags=3, session=OTHER)
    assert server.state.ephemerals(SESSION) == ["/e"]
    assert server.state.ephemerals(OTHER) == ["/s0000000001"]


# ---- delete


@pytest.mark.parametrize(
    ("path", "version", "code"),
    [
        ("/", -1, Err.BAD_ARGUMENTS),
        ("/zookeeper", -1, Err.BAD_ARGUMENTS),
        ("/zookeeper/quota", -1, Err.BAD_ARGUMENTS),
        ("/zookeeper/config", -1, Err.BAD_ARGUMENTS),
        ("noslash", -1, Err.BAD_ARGUMENTS),
        ("", -1, Err.BAD_ARGUMENTS),
        (None, -1, Err.MARSHALLING_ERROR),
        ("/a\0", -1, Err.BAD_ARGUMENTS),
        ("/none/a", -1, Err.NO_NODE),
        ("/a/none", -1, Err.NO_NODE),
        ("//", -1, Err.NO_NODE),
        ("/a", 3, Err.BAD_VERSION),
        ("/a", 0, Err.NOT_EMPTY),
        ("/a", -1, Err.NOT_EMPTY),
        ("/closed/x", 9, Err.NO_AUTH),
        ("/closed/none", -1, Err.NO_AUTH),
        ("/a/b", 0, 0),
    ],
)
def test_delete(path: str | None, version: int, code: int) -> None:
    server = Server()
    server.create("/a")
    server.create("/a/b")
    server.create("/closed", acl=ALICE_ONLY, identities=ALICE)
    server.create("/closed/x", identities=ALICE)
    assert server.delete(path, version)[0] == code


def test_delete_moves_the_parents_pzxid_and_not_its_counter() -> None:
    server = Server()
    server.create("/a")
    _, body, effects, _ = server.delete("/a")
    assert record_of(body) == rec.DeleteTxn("/a")
    assert effects[0] == (fx.DELETED, "/a", 0)
    assert effects[1][:2] == (fx.STAT, "/")
    assert stat_of(effects[1][2])["pzxid"] == 2
    assert stat_of(effects[1][2])["cversion"] == 1
    assert server.state.digest == base_of(server).digest
    assert server.state.get("/a") is None
    assert server.create("/a")[0] == 0


def test_deletecontainer_is_for_the_container_manager_alone() -> None:
    server = Server()
    server.create("/c", op=Op.CREATE_CONTAINER, flags=4)
    server.create("/c/x")
    server.create("/e", flags=1)
    server.create("/plain")
    assert server.ask(Op.DELETE_CONTAINER, string("/c"))[0] == Err.NO_AUTH
    for path, code in [
        ("/c", Err.NOT_EMPTY),
        ("/none", Err.NO_NODE),
        ("/e", Err.BAD_VERSION),
        ("/", Err.BAD_ARGUMENTS),
        (None, Err.MARSHALLING_ERROR),
        ("/plain", 0),
    ]:
        assert server.ask(Op.DELETE_CONTAINER, string(path), session=0)[0] == code, path
    server.delete("/c/x")
    err, body, effects, _ = server.ask(Op.DELETE_CONTAINER, string("/c"), session=0)
    assert err == 0
    assert txn.decode(body).header.type == Op.DELETE_CONTAINER
    assert effects[0] == (fx.DELETED, "/c", -(1 << 63))


# ---- setData, setACL


def test_setdata_moves_version_mtime_and_mzxid() -> None:
    server = Server()
    server.create("/a", b"one")
    before = server.stat("/a")
    _, body, effects, _ = server.set_data("/a", b"second", 0)
    assert record_of(body) == rec.SetDataTxn("/a", b"second", 1)
    assert effects[0][:2] == (fx.CHANGED, "/a")
    assert effects[0][3] == b"second"
    assert stat_of(effects[0][2]) == before | {
        "version": 1,
        "mzxid": 2,
        "mtime": server.time_ms,
        "data_length": 6,
    }
    assert len(effects) == 1


@pytest.mark.parametrize(
    ("path", "version", "code"),
    [
        ("/a", 1, Err.BAD_VERSION),
        ("/a/", -1, Err.BAD_ARGUMENTS),
        ("", -1, Err.BAD_ARGUMENTS),
        (None, -1, Err.BAD_ARGUMENTS),
        ("/none", 5, Err.NO_NODE),
        ("/zookeeper/config", -1, Err.NO_AUTH),
        ("/", -1, 0),
    ],
)
def test_setdata_refusals(path: str | None, version: int, code: int) -> None:
    server = Server()
    server.create("/a")
    assert server.set_data(path, b"", version)[0] == code


@pytest.mark.parametrize(("version", "following"), [(-2, 0), (0x7FFFFFFF, -0x80000000), (-1, 0)])
def test_versions_wrap_and_leave_out_the_one_that_means_any(version: int, following: int) -> None:
    nodes = dict(EMPTY) | {"/v": (b"", raw_stat(version=version, aversion=version), None)}
    server = Server(base=MemoryBase(nodes))
    checked = server.ask(Op.MULTI, encode_multi([(Op.CHECK, rec.CheckVersionRequest("/v", -1))]))
    part = record_of(checked[1]).txns[0]
    assert part.data == rec.CheckVersionTxn("/v", following).encode()
    _, body, _, _ = server.set_data("/v", b"", version)
    assert record_of(body).version == server.stat("/v")["version"] == following
    server.set_acl("/v", OPEN, version)
    assert server.stat("/v")["aversion"] == following


def test_setacl_moves_aversion_alone() -> None:
    server = Server()
    server.create("/a")
    before = server.stat("/a")
    read_only = (entry(Perm.READ | Perm.ADMIN, "world", "anyone"),)
    _, body, effects, _ = server.set_acl("/a", read_only, 0)
    assert record_of(body) == rec.SetACLTxn("/a", read_only, 1)
    encoded = acls.encode([(Perm.READ | Perm.ADMIN, "world", "anyone")])
    assert effects == [(fx.ACL, "/a", effects[0][2], encoded)]
    assert stat_of(effects[0][2]) == before | {"aversion": 1}
    assert server.set_data("/a", b"")[0] == Err.NO_AUTH
    assert server.set_acl("/a", OPEN, 0)[0] == Err.BAD_VERSION
    assert server.set_acl("/a", OPEN, 1)[2][0][3] is None


def test_setacl_checks_path_then_list_then_node() -> None:
    server = Server()
    assert server.set_acl("/bad/", ())[0] == Err.BAD_ARGUMENTS
    assert server.set_acl("/none", ())[0] == Err.INVALID_ACL
    assert server.set_acl("/none", OPEN)[0] == Err.NO_NODE
    assert server.set_acl("/zookeeper/config", OPEN, 77)[0] == Err.NO_AUTH


# ---- ACLs


def test_super_and_skipacl_pass_every_check() -> None:
    server = Server()
    server.create("/a", acl=ALICE_ONLY, identities=ALICE)
    assert server.create("/a/b")[0] == Err.NO_AUTH
    assert server.create("/a/b", identities=SUPER)[0] == 0
    assert server.create("/a/c", identities=ALICE)[0] == 0
    lax = Server(TreeSettings(skip_acl=True))
    lax.create("/a", acl=ALICE_ONLY)
    assert lax.create("/a/b")[0] == 0


def test_auth_stands_for_the_authenticated_identities() -> None:
    server = Server()
    auth = (entry(31, "auth", ""),)
    assert server.create("/a", acl=auth)[0] == Err.INVALID_ACL
    _, body, effects, _ = server.create("/a", acl=auth, identities=ALICE)
    assert record_of(body).acl == ALICE_ONLY
    assert effects[0][4] == acls.encode([(31, "digest", "alice:hash")])
    assert server.state.digest == base_of(server).digest


def test_duplicates_in_a_list_go_and_world_becomes_none() -> None:
    server = Server()
    _, body, effects, _ = server.create("/a", acl=OPEN + OPEN)
    assert record_of(body).acl == OPEN
    assert effects[0][4] is None


@pytest.mark.parametrize(
    ("scheme", "id_", "code"),
    [
        ("world", "other", Err.INVALID_ACL),
        ("digest", "nocolon", Err.INVALID_ACL),
        ("nosuch", "x", Err.INVALID_ACL),
        ("super", "", Err.INVALID_ACL),
        (None, "x", Err.INVALID_ACL),
        ("world", None, Err.MARSHALLING_ERROR),
    ],
)
def test_ids_that_no_list_may_hold(scheme: str | None, id_: str | None, code: int) -> None:
    assert Server().create("/a", acl=(entry(31, scheme, id_),))[0] == code


def test_a_negative_length_of_an_acl_is_an_empty_list() -> None:
    body = string("/a") + buffer(b"") + int_(-7) + int_(0)
    assert Server().ask(Op.CREATE, body)[0] == Err.INVALID_ACL
