"""Reads a subtree from a snapshot or a server's files, which record the real type of each znode."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import int_at
from zkd.base.jute.records import ACL, Id
from zkd.ops.client.subtree import lines
from zkd.ops.client.target import Target
from zkd.ops.client.trees import opened_tree
from zkd.plugins.api import SnapshotNode
from zkd.tree import acl, ephemeral, stat
from zkd.tree.paths import SYSTEM, is_below
from zkd.tree.settings import TreeSettings


def names_files(target: Target) -> bool:
    """Return whether a target is a snapshot or a data directory. A directory without a tree whose
    name may be a host's is not: `zkd ensemble create` names its directories after hosts."""
    if (path := target.path) is None:
        return False
    if path.is_dir():
        return path.name != target.given or any(path.glob("*.db"))
    return target.data is not None or target.stored is not None


@contextmanager
def stored_subtree(
    files: Target, top: str, warn: Callable[[str], None]
) -> Iterator[tuple[int, Iterator[SnapshotNode]]]:
    """Yield the zxid of the files, and the znodes at and below `top`, sorted by parent and name.

    `/zookeeper` is no part of `/`. Raises OperatorError, also if `top` does not exist.
    """
    with opened_tree(files, warn) as tree:

        def nodes() -> Iterator[SnapshotNode]:
            found = False
            for node in tree.nodes():
                if is_below(node.path, top) and not (top == "/" and is_below(node.path, SYSTEM)):
                    found = True
                    yield node
            if not found:
                raise OperatorError("there is no such znode", top, f"it is not in {files.path}")

        yield tree.zxid, nodes()


def znode_of(node: SnapshotNode, top: str) -> lines.Znode:
    """Return a stored znode as a znode of the subtree at `top`."""
    owner = stat.owner(node.stat)
    kind = ephemeral.KIND_NAMES[ephemeral.kind(owner, TreeSettings())]
    if owner & ~ephemeral.MAX_TTL_MS == ephemeral.CONTAINER_OWNER and kind == lines.EPHEMERAL:
        kind = lines.TTL  # as Apache ZooKeeper 3.5.3 wrote it
    entries = tuple(ACL(perms, Id(scheme, ident)) for perms, scheme, ident in acl.parse(node.acl))
    ttl_ms = ephemeral.ttl_ms(owner) if kind == lines.TTL else 0
    counter = int_at(node.stat, stat.CVERSION) & lines.COUNTER_MAX
    return lines.Znode(node.path[len(top) :].lstrip("/"), node.data, entries, kind, ttl_ms, counter)
