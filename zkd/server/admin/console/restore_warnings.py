"""What the plan of a restore warns its caller of: new access, exceeded limits and refusals.

The plan has only znodes that the caller may read then and now, so the caller may also read both
ACLs, without their hashes. The name and the numbers of a limit need the permission to read them.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass

from zkd.base.jute.protocol import Perm
from zkd.config.gate import UNKNOWN, Need, meets
from zkd.ops.restore import consequences
from zkd.ops.restore.as_user import UserPlan
from zkd.ops.restore.consequences import HARD_QUOTA, TENANT, Change, ExceededLimit, Gain, WidenedAcl
from zkd.plugins.trees import CACHE_BYTES, CurrentTree
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.values import Json
from zkd.storage.errors import RowDamaged
from zkd.storage.treefile.reader import RowSource
from zkd.tree import quota
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.state import TreeState


@dataclass(frozen=True, slots=True)
class Warnings:
    """`admitted`: who gets access to the created znodes. `exceeded`: as JSON for this caller.
    `refusals`: why the leader would refuse a write."""

    widened: list[WidenedAcl]
    admitted: list[Gain]
    exceeded: list[Json]
    refusals: list[str]


def of(call: Call, plan: UserPlan, present: CurrentTree, past: RowSource) -> Warnings:
    """The warnings of a plan."""

    def changes(prefix: str) -> Iterator[Change]:
        return (one for one in plan.changes if one.path.startswith(prefix))

    try:
        exceeded = consequences.exceeded_limits(changes, present, call.config.tenants, at_peak=True)
    except RowDamaged:  # elsewhere in the tree; the leader still applies the limits that it knows
        exceeded = []
    enforced = {TENANT, HARD_QUOTA} if call.console.settings.enforce_quota else {TENANT}
    refusals = []
    if any(one.kind in enforced for one in exceeded):
        refusals.append("The restore would stop at the first write that exceeds a limit.")
    if outside := _outside_tenant(call, plan, present):
        refusals.append(f"Your tenant may not add znodes or data at {outside}.")
    limits = [_shown(call, present, one) for one in exceeded]
    return Warnings(list(_widened(call, plan, past)), _admitted(call, plan), limits, refusals)


def _widened(call: Call, plan: UserPlan, past: RowSource) -> Iterator[WidenedAcl]:
    """A value that returns without its ACL is exposed to the readers that the znode has now."""
    defaults = DefaultAcls(call.config.default_acls)
    for path, before, after in plan.changes:
        if before is None or after is None or (then := past.node(path)) is None:
            continue
        if before[2] == after[2]:
            gains = consequences.gains(then[2], before[2], Perm.READ)
        else:
            default = defaults.of(path) if after[2] is None else None
            gains = consequences.gains(before[2], default.acl if default else after[2])
        if gains:
            yield WidenedAcl(path, gains)


def _admitted(call: Call, plan: UserPlan) -> list[Gain]:
    """A deleted znode returns with its ACL, which may name users who were removed since then."""
    defaults = DefaultAcls(call.config.default_acls)
    created: dict[bytes | None, None] = {}
    for path, before, after in plan.changes:
        if before is None and after is not None:
            default = defaults.of(path) if after[2] is None else None
            created[default.acl if default else after[2]] = None
    return list(dict.fromkeys(gain for acl in created for gain in consequences.gains(UNKNOWN, acl)))


def _outside_tenant(call: Call, plan: UserPlan, present: CurrentTree) -> str | None:
    """The first path at which the caller's tenant may not write what the plan writes."""
    if not any(tenant.confines for tenant in call.config.tenants):
        return None
    settings = call.console.settings
    book = TreeState(present.reader, cache_bytes=CACHE_BYTES, settings=settings).tenants
    book.configure(call.config.tenants)
    for one in plan.changes:
        refusal = book.refusal(one.path, *one.growth, one.metadata, call.caller.identities)
        if refusal is not None and refusal.setting == "paths":
            return one.path
    return None


def _shown(call: Call, present: CurrentTree, limit: ExceededLimit) -> Json:
    if limit.kind == TENANT:
        is_visible = meets(call.config, Need.STATUS, call.caller)
    else:
        paths = quota.limits_path(limit.name), quota.stats_path(limit.name)
        nodes = ((path, present.node(path)) for path in paths)
        is_visible = all(node and call.caller.may_read(node[2], path=path) for path, node in nodes)
    return asdict(limit) | ({} if is_visible else dict.fromkeys(("name", "limit", "usage")))
