"""The limits that the changes of a restore exceed, and the permissions that they give."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import astuple
from pathlib import Path

import pytest

from tests.harness.wire import RAW_STAT
from zkd.base.omitted import placeholder
from zkd.ops.restore.consequences import ZnodeChange, exceeded_limits, gains
from zkd.plugins.trees import CurrentTree
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.named import NamedNode
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import FRESH_NODES
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.settings import TreeSettings
from zkd.tree.tenants import Tenant


def node(data: bytes = b"", acl: bytes | None = None) -> NamedNode:
    return NamedNode(data, RAW_STAT.pack(1, 1, 1, 1, 0, 0, 0, 0, len(data), 0, 1), acl)


OLD = node(b"12345")
CREATE, DELETE = ZnodeChange("/app/new", None, node(b"123")), ZnodeChange("/app/old", OLD, None)


@pytest.fixture(name="present")
def _present(tmp_path: Path) -> Iterator[CurrentTree]:
    """/app has 2 znodes and 5 bytes."""
    writer = GenerationWriter(tmp_path, 1, bytes(16), TreeSettings())
    writer.nodes([*FRESH_NODES, ("/app", *node()), ("/app/old", *OLD)])
    writer.finish(1)
    with closing(CurrentTree(TreeReader(writer.path), (), TreeSettings())) as tree:
        yield tree


def exceeded(
    present: CurrentTree, changes: list[ZnodeChange], *tenants: Tenant, at_peak: bool = False
) -> list[tuple[object, ...]]:
    def below(prefix: str) -> Iterator[ZnodeChange]:
        return (one for one in changes if one.path.startswith(prefix))

    return [astuple(one)[2:] for one in exceeded_limits(below, present, tenants, at_peak=at_peak)]


def limit(present: CurrentTree, kind: str, znodes: int, size: int) -> list[Tenant]:
    """Limit /app by a quota, or return a tenant that does."""
    if kind == "tenant":
        return [Tenant("app", ("/app",), znodes=znodes, data_bytes=size)]
    present.changed["/zookeeper/quota/app"] = node()
    present.changed[quota.limits_path("/app")] = node(b"count=%d,bytes=%d" % (znodes, size))
    present.changed[quota.stats_path("/app")] = node(b"count=2,bytes=5")
    return []


@pytest.mark.parametrize("kind", ["quota", "tenant"])
def test_a_limit_may_be_reached_but_not_exceeded(present: CurrentTree, kind: str) -> None:
    assert exceeded(present, [CREATE], *limit(present, kind, 3, 8)) == []
    found = exceeded(present, [CREATE], *limit(present, kind, 2, 7))
    assert found == [("znodes", 2, 3), ("bytes", 7, 8)]


@pytest.mark.parametrize("kind", ["quota", "tenant"])
def test_the_peak_counts_for_writes_that_the_leader_limits(present: CurrentTree, kind: str) -> None:
    tenants = limit(present, kind, 2, 100)
    assert exceeded(present, [CREATE, DELETE], *tenants) == []
    assert exceeded(present, [CREATE, DELETE], *tenants, at_peak=True) == [("znodes", 2, 3)]


@pytest.mark.parametrize("kind", ["quota", "tenant"])
def test_an_exceeded_limit_is_named_only_if_its_usage_grows(
    present: CurrentTree, kind: str
) -> None:
    tenants = limit(present, kind, 1, 1)
    assert exceeded(present, [ZnodeChange("/app/old", OLD, node(b"123456"))], *tenants) == [
        ("bytes", 1, 6)
    ]
    assert exceeded(present, [ZnodeChange("/app/old", OLD, node(placeholder(9)))], *tenants) == []
    assert exceeded(present, [ZnodeChange("/apple", None, node())], *tenants) == []


def test_the_usage_includes_what_only_the_log_has(present: CurrentTree) -> None:
    changed = {"/app/a": node(), "/app/b": node(), "/app/old": None, "/apple": node()}
    for path, now in changed.items():
        present.changed[path] = now
    assert exceeded(present, [CREATE], *limit(present, "tenant", 3, 3)) == [("znodes", 3, 4)]


def test_a_long_path_or_acl_exceeds_the_limit_of_a_tenant(present: CurrentTree) -> None:
    tenant, acl = Tenant("app", ("/app",), metadata=7), acls.encode([(31, "ip", "::1")])
    assert exceeded(present, [CREATE], tenant) == [("metadata", 7, 8)]
    closed = node(b"12345", acl)
    assert exceeded(present, [ZnodeChange("/app/old", OLD, closed)], tenant) == [
        ("metadata", 7, len(acl))
    ]
    assert exceeded(present, [ZnodeChange("/app/old", closed, node(b"1", acl))], tenant) == []


def test_the_open_acl_is_the_widest() -> None:
    closed = acls.encode([(1, "ip", "::1")])
    assert [str(one) for one in gains(closed, None)] == ["world:anyone gains cdrwa"]
    assert gains(None, closed) == ()
