"""Predicts why a caller could not undo a deletion in the console.

Whoever may delete a znode also sees it in the history (history_routes.py). The obstacles are the
permissions and the limits that a restore needs in addition (restore_plans.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import int_at
from zkd.base.jute.protocol import Perm
from zkd.base.units import size
from zkd.config.omission import Omission
from zkd.ops.local import rewriting
from zkd.plugins.api import SnapshotNode
from zkd.server.admin.console import (
    batches,
    history_routes,
    past,
    past_acls,
    restore_plans,
    tenant_routes,
    tree_routes,
    values,
)
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.storage.files import tree_path
from zkd.tree import ephemeral
from zkd.tree.paths import is_below, parent_and_name
from zkd.tree.stat import CVERSION, data_length, num_children, owner
from zkd.tree.tenants import TenantIdentities


def of(call: Call, nodes: Sequence[SnapshotNode]) -> list[str]:
    """One sentence for each obstacle. `nodes`: a subtree, parents first. Its ephemeral znodes are
    never restored, and are no obstacle."""
    lasting = [one for one in nodes if not values.owner_of(one.stat, call.console.settings)]
    if not lasting:
        return ["An ephemeral znode is never restored."]
    found = [*_of_history(call), *_of_znodes(call, lasting), *_of_limits(call, nodes[0].path)]
    if len(nodes) > (most := call.config.console_restore_znodes):
        found.append(f"The console restores at most {most:,} znodes (console.restore.znodes).")
    return found


def _of_history(call: Call) -> Iterator[str]:
    committed = history_routes.committed(call)
    try:
        with past.opened(call.config, committed) as timeline:
            is_recorded = any(span.last >= committed for span in timeline.restorable())
            tree_bytes = tree_path(timeline.data_dir, timeline.meta.generation).stat().st_size
    except ApiError as error:
        yield str(error)
        return
    if not is_recorded:
        yield "The history of this server does not have the present tree (history.retain)."
    needs_acls = not call.caller.may_read_everything()
    most = past_acls.TREE_BYTES_MAX if needs_acls else restore_plans.TREE_BYTES_MAX
    if tree_bytes > most:
        yield f"The whole tree exceeds {size(most)}, so the console may not find its earlier state."


def _of_znodes(call: Call, nodes: Sequence[SnapshotNode]) -> Iterator[str]:
    above = parent_and_name(nodes[0].path)[0]
    holder = call.console.frontends.znode(above)
    acl_of = {one.path: one.acl for one in nodes} | {above: holder.acl}
    kind = ephemeral.kind(owner(holder.stat), call.console.settings)
    if kind in (ephemeral.CONTAINER, ephemeral.TTL) and num_children(holder.stat) == 1:
        higher = call.console.frontends.znode(parent_and_name(above)[0]).acl
        if not all(call.caller.may(higher, bit, above) for bit in (Perm.CREATE, Perm.DELETE)):
            yield f"The server will remove {above} when it is empty, and you may not restore it."
    for one in nodes:
        parent = parent_and_name(one.path)[0]
        if not call.caller.may(acl_of[parent], Perm.CREATE, one.path):
            yield f"You lack the create permission on {parent}."
            break
    omission = Omission(call.config.history_omit)
    omitted = (one.path for one in nodes if data_length(one.stat) and omission.covers(one.path))
    if first := next(omitted, None):
        yield f"The history does not have the value of {first} (history.omit)."
    if sum(data_length(one.stat) for one in nodes) > restore_plans.PLAN_BYTES_MAX:
        yield f"The console restores at most {size(restore_plans.PLAN_BYTES_MAX)} of data."
    if any(int_at(one.stat, CVERSION) != num_children(one.stat) for one in nodes):
        try:
            rewriting.Session(call.console.site.runtime_dir()).close()
        except OperatorError as error:
            yield batches.counters_refused(error.what)


def _of_limits(call: Call, top: str) -> Iterator[str]:
    """A restore returns to the present usage, so only a limit that is already exceeded stops it."""
    tenants = call.config.tenants
    own = TenantIdentities(tenants).tenant_of(call.caller.identities)
    if own is not None and own.confines and not any(is_below(top, path) for path in own.paths):
        yield f"Your tenant may not add znodes or data at {top}."
    pairs = []
    if call.console.settings.enforce_quota and (quota := tree_routes.nearest_quota(call, top)[0]):
        pairs += [(quota[f"used_{unit}"], quota[f"hard_{unit}"]) for unit in ("count", "bytes")]
    if names := {one.name for one in tenants if any(is_below(top, path) for path in one.paths)}:
        rows = tenant_routes.joined(call.console.reports.get("tenants").answers)
        pairs += [
            (row[unit], row[f"{unit}_limit"] or None)
            for row in rows
            for unit in ("znodes", "bytes")
            if row["tenant"] in names
        ]
    if any(limit is not None and (used or 0) > limit for used, limit in pairs):
        yield "The usage already exceeds a hard quota or the limit of a tenant."
