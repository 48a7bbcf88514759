"""The routes that export, delete and copy a subtree.

Each reads the subtree from the tree file, as it was at one zxid. The formats are the ones of
`zkd subtree` (zkd/ops/client/subtree), and batches.py writes.

An undo of a deletion is prevented by a missing CREATE or a tenant's paths, by a history that lacks
the tree or a value, by the limits of a plan, by a quota that is already exceeded, by counters while
Apache ZooKeeper leads, or by a container or TTL parent that the caller could not restore.
"""

from __future__ import annotations

import io
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final

from zkd.base import budget
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import int_at, long_at, wrap_int
from zkd.base.jute.protocol import Perm
from zkd.base.units import hexadecimal, size
from zkd.config.omission import Omission
from zkd.ops.client import requests as rq
from zkd.ops.client.subtree import exporting, lines, portable, writing
from zkd.ops.client.subtree.counters import CounterTally
from zkd.ops.local.processes import refresh_tree_file
from zkd.plugins.api import SnapshotNode
from zkd.server.admin.console import (
    batches,
    ensemble_routes,
    history_routes,
    past,
    past_acls,
    scans,
    tree_routes,
    values,
)
from zkd.server.admin.console.call import Call, valid_path
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.storage.files import tree_path
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import join
from zkd.tree import acl as acls
from zkd.tree import ephemeral, rewrite
from zkd.tree import stat as stats
from zkd.tree.paths import ROOT, SYSTEM, is_below, parent_and_name
from zkd.tree.stat import CVERSION, data_length, num_children, owner
from zkd.tree.tenants import TenantIdentities
from zkd.zab.zxid import counter_of

ZNODES_MAX: Final = 50_000
COPIED_MAX: Final = 20_000
SURELY_UNDONE: Final = 15_000
"""The znodes that a plan covers within restore_plans.PLAN_WITHIN_S, with a tenth of a CPU core."""
NAMED_MAX: Final = 20
FLUSHED_WITHIN_S: Final = 6.0
FLUSHED_POLL_S: Final = 0.05
DELETING_S: Final = 5.0
"""A request begins no further batch of deletes after this time."""
COUNTER_STEP: Final = 1 << 30


@dataclass(slots=True)
class Subtree:
    """The znodes that a caller can list and read, each after its parent. `hidden`: the znodes that
    the caller can list and cannot read. Nothing below them is included."""

    zxid: int
    nodes: list[SnapshotNode] = field(default_factory=list)
    hidden: list[str] = field(default_factory=list)


def export(call: Call) -> Json:
    """A subtree in the format of `zkd subtree export`, and what the file lacks."""
    top, file = call.path(), io.BytesIO()
    subtree = read(call, top, "zkd subtree export", with_data=True)
    znodes = _as_shown(call, subtree, top)
    with _refusing("exported"):
        count = exporting.export(
            znodes, top, subtree.zxid, file, lambda *_: None, refused=subtree.hidden
        )
    return {
        "path": top,
        "znodes": count,
        "left_out": first_paths(subtree.hidden),
        "masked": first_paths([]),
        "file": file.getvalue().decode(),
    }


def deletion(call: Call) -> Json:
    """The plan for the deletion of a subtree."""
    top = call.path()
    subtree, forbidden = _doomed(call, top)
    settings = call.console.settings
    ephemerals = [node for node in subtree.nodes if values.owner_of(node.stat, settings)]
    return {
        "path": top,
        "zxid": hexadecimal(subtree.zxid),
        "znodes": len(subtree.nodes),
        "bytes": sum(stats.data_length(node.stat) for node in subtree.nodes),
        "ephemerals": first_paths([node.path for node in ephemerals]),
        "sessions": len({stats.owner(node.stat) for node in ephemerals}),
        "forbidden": first_paths(forbidden),
        "undo_obstacles": [] if forbidden else _undo_obstacles(call, subtree.nodes),
    }


def delete(call: Call) -> Json:
    """Delete a subtree in which no znode and no value is newer than its plan."""
    top, planned = call.path(), call.hexadecimal("zxid")
    subtree, forbidden = _doomed(call, top)
    if forbidden:
        text = f"The ACLs do not let you read and delete {forbidden[0]}. Nothing was deleted."
        raise ApiError("no_auth", text)
    seen = {node.path: node.stat for node in subtree.nodes}
    for field_at, verb in ((stats.CZXID, "created"), (stats.MZXID, "changed")):
        for path, stat in seen.items():
            if long_at(stat, field_at) > planned:
                raise batches.outdated(path, verb)
    writes = [(path, rq.delete(path, int_at(seen[path], stats.VERSION))) for path in reversed(seen)]
    deadline = time.monotonic() + DELETING_S
    with batches.writer(call, "deletion", writes, seen) as writer:
        for batch in writer.batches(writing.BATCH):
            writer.send(batch)
            if time.monotonic() > deadline:
                break
    deleted = writer.done - writer.vanished
    return {"path": top, "deleted": deleted, "complete": writer.done == len(writes)}


def copy(call: Call) -> Json:
    """Copy a subtree with its ACLs and sequence counters, but without ephemeral znodes."""
    source, top, caller = call.path(), valid_path(call.body.get("to"), "to"), call.caller
    if is_below(top, source) or is_below(top, SYSTEM):
        raise ApiError("refused", f"The copy cannot be inside its source, or inside {SYSTEM}.")
    call.parent(top, Perm.CREATE)
    if call.console.frontends.znodes([top]):
        raise ApiError("node_exists", f"{top} already exists. Choose another path.")
    subtree = read(call, source, "zkd cp", COPIED_MAX, with_data=True)
    if subtree.hidden:
        text = f"The ACL of {subtree.hidden[0]} hides its data from you. Nothing was copied."
        raise ApiError("no_auth", text)
    acl_of = {node.path: node.acl for node in subtree.nodes}
    creations: dict[str, rq.WireRequest] = {}
    omission, tally = Omission(call.config.history_omit), CounterTally()
    with _refusing("copied"):
        shown = map(tally.note, _as_shown(call, subtree, source))
        znodes = list(portable.from_source(shown, source))
    for znode in znodes:
        if znode.kind != lines.EPHEMERAL:
            original, path = znode.below(source), znode.below(top)
            if omission.omits(original, znode.data) and not omission.covers(path):
                text = f"history.omit covers {original} but not {path}, so the history would"
                raise ApiError("refused", f"{text} record its value. Choose a path that it covers.")
            if znode.path:
                parent = parent_and_name(original)[0]
                caller.demand(acl_of[parent], Perm.CREATE, parent, path)
            creations[path] = writing.creation(path, znode)
    if not creations:
        raise ApiError("refused", "An ephemeral znode cannot be copied.")
    wanted = tally.wanted(top)
    if wanted and not tally.needed() and batches.counter_refusals(call):
        wanted = {}  # names alone do not prevent a copy
    counters = [part for path, counter in wanted.items() for part in _counter_parts(path, counter)]
    with batches.writer(call, "copy", list(creations.items()), {}, counters) as writer:
        for batch in writer.batches(writing.BATCH):
            writer.send(batch)
    skipped = len(znodes) - len(creations)
    return {"path": top, "created": len(creations), "ephemerals_skipped": skipped}


def _counter_parts(path: str, counter: int) -> list[bytes]:
    """Return the parts of a rewrite that set a sequence counter. One part moves a counter by less
    than half its range, so a wrapped counter takes several parts."""
    steps = [*range(COUNTER_STEP, counter, COUNTER_STEP), counter]
    return [rewrite.set_counter(path, wrap_int(step)) for step in steps]


# -- reading -------------------------------------------------------------------------------------


def read(
    call: Call, top: str, command: str, most: int = ZNODES_MAX, *, with_data: bool = False
) -> Subtree:
    """Read a subtree of at most `most` znodes. `command` can do the same without a limit.
    /zookeeper is no part of the subtree at the root."""

    def too_large(limit: str) -> ApiError:
        return ApiError("too_large", f"The console's limit for this is {limit}. Use `{command}`.")

    call.znode(top)
    bytes_max = budget.CONSOLE_SUBTREE.of(call.config.memory_budget)
    with scans.tree_file(call.config) as reader:
        _catch_up(call, reader)
        subtree, size = Subtree(reader.zxid), 0
        readable: set[str] = set()
        for path in _paths(reader, top, most, too_large(f"{most:,} znodes")):
            if path != top and parent_and_name(path)[0] not in readable:
                continue
            if (node := reader.node(path)) is None:
                raise ApiError("no_node", f"The znode {path} does not exist.")
            data, stat, acl = node
            if path == top:
                call.caller.demand(acl, Perm.READ, top)
            elif not call.caller.may_read(acl, path=path):
                subtree.hidden.append(path)
                continue
            readable.add(path)
            data = data if with_data else None
            size += len(path) + len(acl or b"") + len(data or b"")
            if size > bytes_max:
                raise too_large(f"{bytes_max // 10**6} MB")
            subtree.nodes.append(SnapshotNode(path, data, stat, acl))
    return subtree


def _paths(reader: TreeReader, top: str, most: int, too_many: ApiError) -> Iterator[str]:
    """The paths of a subtree. They are counted first, so that too many are refused quickly."""
    count, place = reader.count_below(top, None, most)
    if place is not None and count < most:
        count += reader.count_below(top, place, most)[0]
    if count >= most:
        raise too_many
    yield top
    for rows in scans.slices(reader, top):
        paths = (join(parent, name) for parent, name in rows)
        yield from (path for path in paths if top != ROOT or path != SYSTEM)


def _catch_up(call: Call, reader: TreeReader) -> None:
    """Wait until the reader has all changes that clients of this server have seen."""
    applied = history_routes.committed(call)
    deadline = time.monotonic() + FLUSHED_WITHIN_S
    while counter_of(applied) and reader.refresh() < applied:
        if time.monotonic() > deadline:
            text = "The tree file lacks the latest changes. Try again later."
            raise ApiError("unavailable", text)
        time.sleep(FLUSHED_POLL_S)
        refresh_tree_file(call.config, deadline - time.monotonic())


def _as_shown(call: Call, subtree: Subtree, top: str) -> Iterator[lines.SubtreeZnode]:
    """Yield the znodes of a subtree, with their ACLs as getACL shows them to the caller."""
    for node in subtree.nodes:
        sees_hashes = node.acl is None or call.caller.may(node.acl, Perm.ADMIN, node.path)
        shown = node if sees_hashes else replace(node, acl=acls.redact(node.acl))
        yield exporting.znode_of(shown, top)


@contextmanager
def _refusing(verb: str) -> Iterator[None]:
    """Raise what portable.py refuses as ApiError."""
    try:
        yield
    except OperatorError as error:
        text = f"Nothing was {verb}. At {error.where}, {error.what}: {error.mend}."
        raise ApiError("no_auth" if error.code == "masked_hash" else "refused", text) from None


def first_paths(paths: list[str]) -> Json:
    """The number of paths, and the first NAMED_MAX of them."""
    return {"count": len(paths), "paths": paths[:NAMED_MAX]}


def _doomed(call: Call, top: str) -> tuple[Subtree, list[str]]:
    """A subtree that is to be deleted, and the paths that the caller cannot read or delete."""
    if top == ROOT or is_below(top, SYSTEM):
        raise ApiError("refused", f"The console deletes no subtree at / or in {SYSTEM}.")
    applied, node = history_routes.committed(call), call.znode(top)
    subtree = Subtree(applied, [SnapshotNode(top, None, node.stat, node.acl)])
    if stats.num_children(node.stat):  # the plan for one znode does not wait for the tree file
        subtree = read(call, top, "zkd shell deleteall")
    above = parent_and_name(top)[0]
    acl_of = {znode.path: znode.acl for znode in subtree.nodes}
    acl_of[above] = call.console.frontends.znode(above).acl
    kept = [
        znode.path
        for znode in subtree.nodes
        if not call.caller.may(acl_of[parent_and_name(znode.path)[0]], Perm.DELETE, znode.path)
    ]
    return subtree, kept + subtree.hidden


# -- why the caller could not undo a deletion ------------------------------------------------------
# Whoever may delete a znode also sees it in the history (history_routes.py). The obstacles are the
# permissions and the limits that a restore needs in addition (restore_plans.py).


def _undo_obstacles(call: Call, nodes: Sequence[SnapshotNode]) -> list[str]:
    """One sentence for each obstacle. `nodes`: a subtree, parents first. Its ephemeral znodes are
    never restored, and are no obstacle."""
    lasting = [node for node in nodes if not values.owner_of(node.stat, call.console.settings)]
    if not lasting:
        return ["An ephemeral znode is never restored."]
    obstacles = [*_of_history(call), *_of_znodes(call, lasting), *_of_limits(call, nodes[0].path)]
    if len(nodes) > (most := call.config.console_restore_znodes):
        obstacles.append(f"The console restores at most {most:,} znodes (console.restore.znodes).")
    elif len(nodes) > SURELY_UNDONE:
        obstacles.append(
            f"On a busy server, the undo of more than {SURELY_UNDONE:,} znodes can exceed the "
            "console's time limit. `zkd undo` has no such limit."
        )
    return obstacles


def _of_history(call: Call) -> Iterator[str]:
    committed = history_routes.committed(call)
    try:
        with past.opened(call.config, committed) as timeline:
            is_recorded = any(span.last >= committed for span in timeline.restorable())
            tree_bytes = tree_path(timeline.data_dir, timeline.meta.generation).stat().st_size
            needs_copy = past.needs_whole_copy(timeline)
    except ApiError as error:
        yield str(error)
        return
    if not is_recorded:
        yield "The history of this server does not have the present tree (history.retain)."
    needs_acls = not call.caller.may_read_all_past()
    most = past_acls.TREE_BYTES_MAX if needs_acls else past.TREE_BYTES_MAX
    if needs_copy and tree_bytes > most:
        yield f"The whole tree exceeds {size(most)}, so the console may not find its earlier state."


def _of_znodes(call: Call, nodes: Sequence[SnapshotNode]) -> Iterator[str]:
    above = parent_and_name(nodes[0].path)[0]
    holder = call.console.frontends.znode(above)
    acl_of = {node.path: node.acl for node in nodes} | {above: holder.acl}
    kind = ephemeral.kind(owner(holder.stat), call.console.settings)
    if kind in (ephemeral.CONTAINER, ephemeral.TTL) and num_children(holder.stat) == 1:
        higher = call.console.frontends.znode(parent_and_name(above)[0]).acl
        if not all(call.caller.may(higher, bit, above) for bit in (Perm.CREATE, Perm.DELETE)):
            yield f"The server will remove {above} when it is empty, and you may not restore it."
    for znode in nodes:
        parent = parent_and_name(znode.path)[0]
        if not call.caller.may(acl_of[parent], Perm.CREATE, znode.path):
            yield f"You lack the create permission on {parent}."
            break
    if not all(call.caller.may_read_past(node.acl, path=node.path) for node in nodes):
        yield "Without a role, you can restore only znodes whose ACL names you."
    omission = Omission(call.config.history_omit)
    omitted = (node.path for node in nodes if data_length(node.stat) and omission.covers(node.path))
    if first := next(omitted, None):
        yield f"The history does not have the value of {first} (history.omit)."
    bytes_max = budget.CONSOLE_RESTORE.of(call.config.memory_budget)
    if sum(data_length(node.stat) for node in nodes) > bytes_max:
        yield f"The console restores at most {size(bytes_max)} of data."
    if any(int_at(node.stat, CVERSION) != num_children(node.stat) for node in nodes):
        yield from batches.counter_refusals(call)


def _of_limits(call: Call, top: str) -> Iterator[str]:
    """Yield the tenant's limits and the quotas that would prevent undoing a deletion. A restore
    returns to the present usage, so only a limit that is already exceeded stops it."""
    tenants = call.config.tenants
    own = TenantIdentities(tenants).tenant_of(call.caller.identities)
    if own is not None and own.confines and not any(is_below(top, path) for path in own.paths):
        yield f"Your tenant may not add znodes or data at {top}."
    pairs = []
    if call.console.settings.enforce_quota and (quota := tree_routes.nearest_quota(call, top)[0]):
        pairs += [(quota[f"used_{unit}"], quota[f"hard_{unit}"]) for unit in ("count", "bytes")]
    names = {tenant.name for tenant in tenants if any(is_below(top, path) for path in tenant.paths)}
    if names:
        rows = ensemble_routes.joined_tenants(call.console.reports.get("tenants").answers)
        pairs += [
            (row[unit], row[f"{unit}_limit"] or None)
            for row in rows
            for unit in ("znodes", "bytes")
            if row["tenant"] in names
        ]
    if any(limit is not None and (used or 0) > limit for used, limit in pairs):
        yield "The usage already exceeds a hard quota or the limit of a tenant."
