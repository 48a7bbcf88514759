"""The routes that read the tree: children, search, a znode, the size of a subtree."""

from __future__ import annotations

import time
from typing import Final

from zkd.audit.sinks import PERMISSIONS
from zkd.config.gate import Requester, letters
from zkd.jute.protocol import Perm
from zkd.jute.records import Stat
from zkd.server.admin.console import scans, values
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.storage.reader import TreeReader
from zkd.storage.schema import join
from zkd.tree import acl as acls
from zkd.tree import ephemeral, quota
from zkd.tree import stat as stats
from zkd.tree.paths import ROOT

PAGE_MAX: Final = 1000
SEARCH_WITHIN_S: Final = 0.5
SIZE_WITHIN_S: Final = 1.0
QUOTA_DEPTH_MAX: Final = 64
QUOTA_BYTES: Final = 1024
LAST_CHARACTER: Final = "\U0010ffff"
"""It sorts behind every character of a name."""


def children(call: Call) -> Json:
    """A page of the children of a znode."""
    path, prefix = call.path(), call.text("prefix")
    limit = call.number("limit", 200, 1, PAGE_MAX)
    parent = call.znode(path)
    after = max(call.text("cursor"), _just_before(prefix))
    page, more = call.console.frontends.children(path, after, limit)
    below = path.rstrip("/") + "/"
    rows = [
        {"name": name}
        | values.summary(
            child.stat,
            call.console.settings,
            readable=call.caller.may_read(child.acl, path=below + name),
        )
        for name, child in page.items()
        if name.startswith(prefix)
    ]
    return {
        "path": path,
        "total": stats.num_children(parent.stat),
        "next": rows[-1]["name"] if more and rows and len(rows) == len(page) else None,
        "children": rows,
    }


def _just_before(prefix: str) -> str:
    """A text that sorts before all names with this prefix, and behind all smaller names."""
    if not prefix or prefix[-1] in "\0\ue000":  # no name has them, and they have no predecessor
        return prefix
    return prefix[:-1] + chr(ord(prefix[-1]) - 1) + LAST_CHARACTER


def search(call: Call) -> Json:
    """The znodes below a path whose name or path contains a text."""
    top, wanted = call.path(ROOT), call.text("q").casefold()
    limit = call.number("limit", 100, 1, PAGE_MAX)
    if not wanted:
        raise ApiError("bad_request", "`q` must be part of a name or path.")
    cursors = call.console.cursors
    after = cursors.place(call.text("cursor")) if call.text("cursor") else None
    call.znode(top)
    deadline, in_path = time.monotonic() + SEARCH_WITHIN_S, "/" in wanted
    matches: list[Json] = []
    with scans.tree_file(call.config) as reader:
        listable = {top.rstrip("/"): True}
        for rows in scans.slices(reader, top, after=after):
            for parent, name in rows:
                if wanted not in (f"{parent}/{name}" if in_path else name).casefold():
                    continue
                path = join(parent, name)
                if _may_list(call.caller, reader, parent, listable) and (node := reader.node(path)):
                    readable = call.caller.may_read(node[2], path=path)
                    fields = values.summary(node[1], call.console.settings, readable=readable)
                    matches.append({"path": path} | fields)
                    if len(matches) == limit:
                        return {"matches": matches, "next": cursors.add((parent, name))}
            if len(rows) == scans.SLICE_ROWS and time.monotonic() > deadline:
                return {"matches": matches, "next": cursors.add(rows[-1])}
    return {"matches": matches, "next": None}


def _may_list(caller: Requester, reader: TreeReader, path: str, known: dict[str, bool]) -> bool:
    """Whether the caller may list a znode and all above it, up to one that is in `known`. The
    results are added to `known`."""
    unknown = []
    while path not in known:
        unknown.append(path)
        path = path.rpartition("/")[0]
    allowed = known[path]
    for below in reversed(unknown):
        node = reader.node(below) if allowed else None
        allowed = known[below] = node is not None and caller.may_read(node[2], path=below)
    return allowed


def znode(call: Call) -> Json:
    """A znode with its data, stat, ACL and quota."""
    path, limit, settings = call.path(), call.data_limit(), call.console.settings
    node = call.znode(path, data_bytes=1 << 31)
    kind = values.kind_of(node.stat, settings)
    asked = dict.fromkeys((Perm.CREATE, Perm.DELETE), path.rstrip("/") + "/")  # any child
    allowed = sum(
        bit for bit, _ in PERMISSIONS if call.caller.may(node.acl, bit, asked.get(bit, path))
    )
    shown = node.acl if allowed & Perm.ADMIN else acls.redact(node.acl)
    return {
        "path": path,
        "kind": kind,
        "ttl_ms": ephemeral.ttl_ms(stats.owner(node.stat)) if kind == "ttl" else None,
        **values.data_fields(node.data, limit),
        "stat": values.stat_fields(Stat.from_bytes(stats.client_stat(node.stat, settings))),
        "acl": [
            {"scheme": scheme, "id": id_, "perms": letters(perms)}
            for perms, scheme, id_ in acls.parse(shown)
        ],
        "allowed": letters(allowed),
        "quota": _quota(call, path),
    }


def _quota(call: Call, path: str) -> Json | None:
    """The nearest quota at or above a path, if the caller may read its znodes."""
    names = path.rstrip("/").split("/")[:QUOTA_DEPTH_MAX]
    subtrees = ["/".join(names[:depth]) for depth in range(len(names), 0, -1)]
    wanted = [make(one) for one in subtrees for make in (quota.limits_path, quota.stats_path)]
    found = {
        place: node.data
        for place, node in call.console.frontends.znodes(wanted, QUOTA_BYTES).items()
        if call.caller.may_read(node.acl, path=place)
    }
    nearest = next((one for one in subtrees if quota.limits_path(one) in found), None)
    if nearest is None:
        return None
    limits = quota.QuotaLimits.parse(found[quota.limits_path(nearest)])
    used = quota.parse(found.get(quota.stats_path(nearest)))
    numbers = {
        "count": limits.count,
        "bytes": limits.size,
        "hard_count": limits.count_hard,
        "hard_bytes": limits.size_hard,
        "used_count": used.get("count", -1),
        "used_bytes": used.get("bytes", -1),
    }
    return {"path": nearest or ROOT} | {key: n if n >= 0 else None for key, n in numbers.items()}


def subtree(call: Call) -> Json:
    """The number of znodes and the bytes of data in a subtree."""
    path = call.path()
    node = call.znode(path)
    with scans.tree_file(call.config) as reader:
        deadline = time.monotonic() + SIZE_WITHIN_S
        size = scans.size_of(reader, path, node.stat, deadline, call.caller)
    return {"path": path} | size.fields(call.caller)
