"""ACLs and stats as typed values agree with what clients see, and lose nothing."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkd.base.jute import records as rec
from zkd.plugins.api import AclEntry, Change, SnapshotNode, decode_acl, encode_acl
from zkd.tree import acl, ephemeral, stat
from zkd.tree.settings import TreeSettings

OPEN = (AclEntry("world", "anyone", 31),)
OWNERS = st.sampled_from([0, 7, -(2**62), ephemeral.CONTAINER_OWNER, ephemeral.ttl_owner(5)])
STATS = st.builds(
    lambda head, owner, tail: head + owner.to_bytes(8, signed=True) + tail,
    st.binary(min_size=44, max_size=44),
    OWNERS,
    st.binary(min_size=16, max_size=16),
)


def node(owner: int = 0) -> SnapshotNode:
    return SnapshotNode("/a", b"", stat.of_new(1, 2, owner, 0), None)


@given(STATS)
def test_a_stat_is_what_a_client_sees_and_can_be_stored_again(stored: bytes) -> None:
    original = SnapshotNode("/a", None, stored, None)
    one = original.stat_fields
    assert rec.Stat.from_bytes(stat.client_stat(stored, TreeSettings())) == rec.Stat(
        one.czxid, one.mzxid, one.ctime_ms, one.mtime_ms, one.version, one.cversion, one.aversion,
        one.owner, one.data_length, one.num_children, one.pzxid,
    )  # fmt: skip
    assert SnapshotNode.of("/a", None, one, original.acl_entries) == original


def test_containers_and_ttl_znodes_have_no_owner() -> None:
    owners = (0, -(2**62), ephemeral.CONTAINER_OWNER, ephemeral.ttl_owner(5))
    stats = [node(owner).stat_fields for owner in owners]
    assert [(one.owner, one.is_container, one.ttl_ms) for one in stats] == [
        (0, False, None), (-(2**62), False, None), (0, True, None), (0, False, 5),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("fields", "fact"),
    [
        ({"owner": 1, "is_container": True}, "is_container"),
        ({"ttl_ms": 0}, "ttl"),
        ({"version": 2**31}, "2147483648"),
        ({"czxid": "1"}, "'1'"),
    ],
)
def test_an_impossible_stat_is_refused(fields: dict[str, object], fact: str) -> None:
    with pytest.raises(ValueError, match=fact):
        SnapshotNode.of("/a", b"", replace(node().stat_fields, **fields), OPEN)


def test_an_acl_has_its_entries_in_order() -> None:
    encoded = acl.encode([(1, "ip", "::1"), (31, "digest", "änn:x")])
    entries = (AclEntry("ip", "::1", 1), AclEntry("digest", "änn:x", 31))
    assert (decode_acl(encoded), encode_acl(entries)) == (entries, encoded)
    assert (decode_acl(None), encode_acl(OPEN)) == (OPEN, None)
    assert Change("set_acl", "/a", acl=encoded).acl_entries == entries


def test_only_a_change_that_sets_an_acl_has_entries() -> None:
    assert Change("create", "/a").acl_entries == OPEN
    assert Change("set_data", "/a").acl_entries == ()
