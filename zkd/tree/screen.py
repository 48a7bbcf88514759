"""The ACL check before a write is forwarded to the leader (`enableEagerACLCheck`).

It refuses only a write that the local copy of the node's ACL forbids, or that sets an invalid ACL.
The leader decides everything else. The local copy may be behind the leader's.

Source: `ZooKeeperServer.java` (`authWriteRequest`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from zkd.base.jute.codec import Malformed, Reader
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.tree import acl as acls
from zkd.tree.acl import AclRegistry, Identity
from zkd.tree.errors import ClientRefusal, TooLong, Undecided
from zkd.tree.multi import read_path_and_acl
from zkd.tree.paths import parent_and_name

SCREENED = {
    Op.CREATE: Perm.CREATE,
    Op.CREATE2: Perm.CREATE,
    Op.DELETE: Perm.DELETE,
    Op.SET_DATA: Perm.WRITE,
    Op.SET_ACL: Perm.ADMIN,
}
_OF_THE_PARENT = (Op.CREATE, Op.CREATE2, Op.DELETE)


class _Node(Protocol):
    acl: bytes | None


class _Tree(Protocol):
    def get(self, path: str) -> _Node | None: ...


def refusal(
    op: int,
    body: bytes,
    identities: Iterable[Identity],
    tree: _Tree,
    registry: AclRegistry,
    limits: acls.AclLimits = acls.NO_LIMITS,
) -> int:
    """Check a write against this server's tree: return NOAUTH, INVALIDACL, or 0 to forward it.
    `body` follows the RequestHeader. The leader refuses a new ACL that is larger than `limits`."""
    perm = SCREENED.get(op)
    if perm is None:
        return 0
    known = tuple(identities)
    try:
        path = _path(op, body, known, registry, limits)
        if path is None:
            return 0
        deciding = parent_and_name(path)[0] if op in _OF_THE_PARENT else path
    except TooLong:
        return 0
    except ClientRefusal as refused:
        return refused.err if refused.err == Err.INVALID_ACL else 0
    except Malformed:
        return 0
    try:
        node = tree.get(deciding)
        allowed = node is None or acls.check(node.acl, perm, known, registry, path)
    except Undecided, ClientRefusal:  # the row may be damaged here and intact on the leader
        return 0
    return 0 if allowed else Err.NO_AUTH


def _path(
    op: int,
    body: bytes,
    identities: tuple[Identity, ...],
    registry: AclRegistry,
    limits: acls.AclLimits,
) -> str | None:
    """Return the path of a request. Raises ClientRefusal if the ACL that it sets is invalid."""
    if op in (Op.DELETE, Op.SET_DATA):
        return Reader(body).string()
    path, start, end = read_path_and_acl(op, Reader(body))
    acls.accept(body[start:end], identities, registry, limits)
    return path
