"""What a copy of a subtree may carry. Every export, copy and import passes through here. No I/O.

A masked password hash is refused: it matches no password, so the copy would lock its owner out.

The usage of a quota is the server's own count, and is left out. A quota without its zookeeper_stats
is not enforced, so a writer creates that znode beside the limits. The server then counts the
subtree (`DataTree.createNode` of Apache ZooKeeper, and zkd/tree/quota.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from posixpath import dirname, join

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.jute.records import ACL
from zkd.ops.client.subtree.lines import SubtreeZnode
from zkd.tree.acl import is_masked
from zkd.tree.quota import LIMITS_NODE, STATS_NODE, is_quota_node, is_usage, render


def refuse_masked(acl: Iterable[ACL], where: str, mend: str) -> None:
    """Raise OperatorError if an ACL has a masked password hash."""
    for entry in acl:
        if is_masked(entry.id.scheme, id_ := entry.id.id or ""):
            what = f"digest:{printable(id_)} has a masked hash, which matches no password"
            raise OperatorError(what, printable(where), mend, code="masked_hash")


def from_source(znodes: Iterable[SubtreeZnode], top: str) -> Iterator[SubtreeZnode]:
    """Yield the znodes of the subtree at `top` that a copy carries. Raises OperatorError."""
    if is_usage(top):
        what = "this znode is the server's own count, which cannot be copied"
        mend = "specify its parent, which has the quota's limits"
        raise OperatorError(what, printable(top), mend, code="usage")
    mend = (
        "log in as a user with the admin permission on this znode; if the znode itself stores the "
        "mask, correct its ACL"
    )
    for znode in znodes:
        if not is_usage(path := znode.below(top)):
            refuse_masked(znode.acl, path, mend)
            yield znode


def for_destination(znodes: Iterable[SubtreeZnode], top: str) -> Iterator[SubtreeZnode]:
    """Yield the znodes that a subtree at `top` needs: the limits of each quota are followed by an
    empty usage. It is only for a create, and must not replace an existing usage."""
    for znode in znodes:
        if not is_usage(path := znode.below(top)):
            yield znode
            if znode.path and is_quota_node(path):
                usage = join(dirname(znode.path), STATS_NODE)
                yield SubtreeZnode(usage, render({"count": 0, "bytes": 0}), znode.acl)


def listed_as(znode: SubtreeZnode, top: str) -> str:
    """Return the relative path by which a file lists a znode. A usage goes with its limits."""
    is_implied = is_usage(znode.below(top))
    return join(dirname(znode.path), LIMITS_NODE) if is_implied else znode.path
