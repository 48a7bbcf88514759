"""Decides a request without carrying it out, for `why` (docs/development/access.md).

The question follows the path of a sync, and the leader's decision follows the path in the reply.
Apache ZooKeeper and older releases ignore the question, and their reply has no decision.
"""

from __future__ import annotations

from typing import Final

from zkd.base.jute.codec import Malformed, Reader, buffer, int_, string
from zkd.base.jute.protocol import NO_SPACE, WHY, Err, Op, Perm
from zkd.tree import acl as acls
from zkd.tree.acl import SUPER, Identity
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.errors import ClientRefusal
from zkd.tree.nodes import PNode
from zkd.tree.operations import Operations, Refusals, RequestContext
from zkd.tree.paths import is_valid, parent_and_name
from zkd.tree.quota import is_quota_node
from zkd.tree.stat import data_length
from zkd.tree.state import TreeState
from zkd.tree.tenants import TenantIdentities

QUESTION_BYTES: Final = 16 << 10
OTHERS_MAX: Final = 16
"""A larger question gets no decision, because the leader matches each identity with each entry."""
BUILT_IN: Final = ("digest", "ip", "sasl", "x509")
_CONFINED: Final = "a tenant may add znodes, data and ACL entries only in its own paths"
_REASONS: Final = {
    Err.NO_NODE: "the znode does not exist",
    Err.NODE_EXISTS: "the znode already exists",
    Err.NOT_EMPTY: "the znode has children",
    Err.NO_CHILDREN_FOR_EPHEMERALS: "an ephemeral znode cannot have children",
    Err.BAD_ARGUMENTS: "the server reserves this path",
    Err.INVALID_ACL: "the new ACL is invalid; for example, a default ACL with auth: needs a login",
    NO_SPACE: "the tree is full",
}


def decide(
    sync: bytes, asker: tuple[Identity, ...], real: Operations, defaults: DefaultAcls
) -> bytes | None:
    """Return the encoded decision; None if there is no question that the asker may put."""
    reader, state, context = Reader(sync), real.state, RequestContext()
    operations = Operations(state, real.settings, real.registry, Refusals())
    operations.acl_limits, operations.ceiling = real.acl_limits, real.ceiling
    context.identities, context.is_dry = asker, True
    try:
        path = reader.string() or ""
        if reader.buffer() != WHY or len(sync) > QUESTION_BYTES or not is_valid(path):
            return None
        perm = reader.int_()
        others = [(reader.string() or "", reader.string() or "") for _ in range(reader.int_())]
        place = parent_and_name(path)[0] if perm in (Perm.CREATE, Perm.DELETE) else path
        node = state.get(place)
        if node is None or len(others) > OTHERS_MAX:
            return None
        if others:
            operations.permit(node.acl, Perm.ADMIN, context, place)
            if SUPER not in dict(asker) and dict(others).keys() - {*BUILT_IN, SUPER}:
                return None  # a plugin expects only the IDs that it has issued
            context.identities = _with_hashes(others, node, state)
    except Malformed, ClientRefusal:
        return None
    try:
        operations.permit(node.acl, perm, context, path)
        if perm in (Perm.CREATE, Perm.WRITE, Perm.DELETE, Perm.ADMIN):
            op, body = _write(path, perm, node)
            operations.perform(op, defaults.rewritten(op, body, 1 << 31) or body, context, [])
    except ClientRefusal as refusal:
        reason = _limit(operations, perm, asker) or _REASONS.get(refusal.err, "")
        is_known = reason or refusal.err in (Err.OK, Err.NO_AUTH)
        return int_(refusal.err) + string(reason) if is_known else None
    return int_(Err.OK) + string("")


def _with_hashes(others: list[Identity], node: PNode, state: TreeState) -> tuple[Identity, ...]:
    """Give each `digest:USER` the hashes that the ACL and the tenants have for that user."""
    named = [(scheme or "", id_ or "") for _, scheme, id_ in acls.parse(node.acl)]
    named += [one for tenant in state.tenants.owners.values() for one in tenant.identities]
    users = {id_ for scheme, id_ in others if scheme == "digest"}
    hashed = [one for one in named if one[0] == "digest" and one[1].partition(":")[0] in users]
    return tuple(dict.fromkeys(others + hashed))


def _write(path: str, perm: int, node: PNode) -> tuple[int, bytes]:
    """Return the write that needs `perm` on `node`. It adds one byte of data, or one ACL entry."""
    size = 1 + (data_length(node.stat) if perm == Perm.WRITE else 0)
    data = buffer(b"x=0".rjust(size, b"x") if is_quota_node(path) else bytes(size))
    if perm == Perm.CREATE:
        return Op.CREATE, string(path) + data + acls.WORLD_ALL + int_(0)
    if perm == Perm.WRITE:
        return Op.SET_DATA, string(path) + data + int_(-1)
    if perm == Perm.ADMIN:
        longer = acls.encode([*acls.parse(node.acl), (0, "world", "anyone")])
        return Op.SET_ACL, string(path) + longer + int_(-1)
    return Op.DELETE, string(path) + int_(-1)


def _limit(operations: Operations, perm: int, asker: tuple[Identity, ...]) -> str:
    """Name the limit that has refused a dry run. A tenant's paths are only for its own clients."""
    refusals, quotas = operations.refusals, operations.state.quotas
    write = {Perm.WRITE: "longer data", Perm.ADMIN: "a longer ACL"}.get(perm, "the new znode")
    for _, _, refusal in refusals.tenants:
        tenant, key = refusal.tenant, refusal.tenant.key(refusal.setting)
        if refusal.setting != "paths":
            return f"{write} would exceed {key}={refusal.limit}"
        is_shown = SUPER in dict(asker) or TenantIdentities([tenant]).tenant_of(asker)
        return f"{write} would be outside {key}={refusal.limit}" if is_shown else _CONFINED
    for prefix in [over.prefix for over in refusals.quotas if over.hard]:
        limits, usage = quotas.limits[prefix], quotas.usage_of(prefix) or {}
        is_count = perm == Perm.CREATE and limits.exceeded(usage, 1, 0) == "hard"
        limit = f"{limits.count_hard} znodes" if is_count else f"{limits.size_hard} bytes"
        return f"{write} would exceed the hard quota of {limit} on {prefix}"
    return "".join(f"{write} would exceed {one.key}={one.limit}" for one in refusals.acls)
