"""The routes that read the history of a znode, and the rules for who may read it.

Old data needs READ by the ACL of their time, and by the last ACL of their znode: a secret that was
closed too late stays closed. Without a role, the first of these ACLs must name the caller. No ACL
of the root exempts a caller, because on a new tree every client can change that ACL. A deleted
znode also needs DELETE on the nearest znode above it, so that whoever has deleted it can find it,
or else ADMIN on the root. DELETE opens only the time since its znode was created, because whoever
creates a znode chooses its ACL.
"""

from __future__ import annotations

import time
from typing import Final

from zkd.base.bus.queries import LastApplied
from zkd.base.jute.protocol import Perm
from zkd.base.jute.records import Stat
from zkd.base.omitted import is_omitted, placeholder, size_of
from zkd.base.units import hexadecimal
from zkd.config.omission import Omission
from zkd.ops.archive import scanning
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local.authors import with_authors
from zkd.server.admin.console import acl_edits, past, past_acls, values
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.frontends import DEPTH_MAX, RawZnode
from zkd.server.admin.console.values import Json
from zkd.server.admin.console.visibility import above
from zkd.server.admin.gate import BY_LINK, NAMELESS, UNKNOWN, Denied
from zkd.storage.treefile.named import NamedNode
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.acl import expand
from zkd.tree.paths import parent_and_name

LIST_WITHIN_S: Final = 2.0
FIND_WITHIN_S: Final = 5.0
SETS_ACL: Final = ("create", "setAcl")
AUTHOR_HIDDEN: Final = "Authors are shown only to users with a role."
PAST_HIDDEN: Final = "The history requires a role, or a login that the ACL of the znode names."
DELETED_HIDDEN: Final = (
    "A deleted znode requires the permission `d` on the nearest znode above it, or `a` on /."
)


def changes(call: Call) -> Json:
    """A page of the changes of a znode, the newest first."""
    path, limit = call.path(), call.number("limit", 50, 1, 500)
    upto = call.hexadecimal("cursor") if call.text("cursor") else MAX_ZXID
    node, after = allowed(call, path)
    deadline = time.monotonic() + LIST_WITHIN_S
    entries: list[HistoryEntry] = []
    cursor = None
    with past.opened(call.config, committed(call)) as timeline:
        for step, low in scanning.backwards(timeline, path, after, upto):
            entries += step
            if len(entries) > limit:  # a page does not end within a multi
                last = entries[limit - 1].zxid
                entries, cursor = [change for change in entries if change.zxid >= last], last - 1
                break
            is_full = sum(len(change.data or b"") for change in entries) >= call.bytes_max // 2
            if low > after and (is_full or time.monotonic() > deadline):
                cursor = low
                break
        shown = _readable(call, timeline, entries, node, is_newest=upto == MAX_ZXID)
        earlier = past.earlier_changes(timeline)
    is_refusable = upto == MAX_ZXID or (node is None and not _sees_every_deletion(call))
    if entries and not shown and is_refusable:
        raise closed(path)
    senders = authors(call, shown)
    return {
        "path": path,
        "next": None if cursor is None else hexadecimal(cursor),
        "earlier_changes": earlier,
        "changes": [_change(change) | by for change, by in zip(shown, senders, strict=True)],
    }


def _sees_every_deletion(call: Call) -> bool:
    """Whether the caller may learn that a znode was deleted, without the right to read it."""
    return call.caller.may_read_open_past() and call.may_on_root(Perm.ADMIN)


def _readable(
    call: Call,
    timeline: ServerTimeline,
    entries: list[HistoryEntry],
    node: RawZnode | None,
    *,
    is_newest: bool,
) -> list[HistoryEntry]:
    """Return the entries that neither the ACL of their time nor the last ACL of their znode
    hides. `is_newest`: the znode has no later change than these."""
    if call.caller.may_read_all_past():
        return entries
    lives: list[list[HistoryEntry]] = []
    for change in reversed(entries):
        if not lives or change.op == "create":
            lives.append([])
        lives[-1].append(change)
    kept = []
    for life in lives:
        then, last = _acls_of(timeline, life, node, is_newest=is_newest and life is lives[-1])
        for change in life:
            if change.op in SETS_ACL:
                then = past_acls.set_by(change)
            if call.caller.may_read_past(then, last, path=change.path):
                kept.append(change)
    return kept[::-1]


def _acls_of(
    timeline: ServerTimeline, life: list[HistoryEntry], node: RawZnode | None, *, is_newest: bool
) -> tuple[bytes | None, bytes | None]:
    """The ACL at the first of these changes of one znode, and its last ACL. The history is searched
    only if neither the changes nor the present znode have them."""
    first = life[0]
    if first.op == "create" and life[-1].op == "delete":
        every = [past_acls.set_by(change) for change in life if change.op in SETS_ACL]
        return every[0], every[-1]
    if node is not None and is_newest and life[-1].op != "delete":
        if first.op in SETS_ACL:
            return past_acls.set_by(first), node.acl
        if all(change.op != "setAcl" for change in life):
            return node.acl, node.acl
    return past_acls.then_and_last(timeline, first.path, first.zxid - (first.op == "delete"), node)


def closed(path: str, *, is_known: bool = True) -> Denied:
    """The refusal of an earlier state."""
    text = (
        f"This requires the `r` permission both in the ACL that {path} had at that time and in its "
        "latest ACL. Without a role, the ACL of that time must name you."
    )
    if not is_known:
        text = f"The ACL that {path} had at that time was not found in the history."
    return Denied("no_auth", f"{text} The superuser and `zkd history` can read it.", BY_LINK)


def _change(change: HistoryEntry) -> Json:
    return {
        "zxid": hexadecimal(change.zxid),
        "time_ms": change.time_ms,
        "op": change.op,
        "cause": change.cause,
        "version": change.version,
        "size": change.size,
        "omitted": change.omitted,
    }


def authors(call: Call, changes: list[HistoryEntry]) -> list[Json]:
    """The fields that say who made each change."""
    if call.caller.sees_clients():
        return [_author(change, None) for change in with_authors(changes, call.config)]
    return [_author(change, AUTHOR_HIDDEN) for change in changes]


def _author(change: HistoryEntry, why_hidden: str | None) -> Json:
    shows_callers = why_hidden is None
    caller = change.caller if shows_callers else None
    unknown = change.author_unknown.text if change.author_unknown else None
    why = unknown if shows_callers or change.by_server else why_hidden
    return {
        "session": hexadecimal(change.session) if change.session and shows_callers else None,
        "user": caller.identity or None if caller else None,
        "address": caller.address or None if caller else None,
        "server": caller.server or None if caller else None,
        "author_unknown": why,
    }


def znode_at(call: Call) -> Json:
    """The data of a znode just after a transaction."""
    path, zxid, limit = call.path(), call.hexadecimal("zxid"), call.data_limit()
    node, after = allowed(call, path, data_bytes=1 << 31)
    last = committed_including(call, zxid)
    head = {"path": path, "zxid": hexadecimal(zxid)}
    if node is not None and Stat.from_bytes(node.stat).mzxid <= zxid:
        return head | _stored_state(call, path, node)
    demand_later(call, zxid, after)
    deadline = time.monotonic() + FIND_WITHIN_S
    searched = zxid
    with past.opened(call.config, last) as timeline:
        for step, searched in scanning.backwards(timeline, path, after, zxid):
            if change := next((change for change in step if change.op != "setAcl"), None):
                is_deleted = change.op == "delete"
                is_open = is_deleted and _sees_every_deletion(call)
                if not is_open:
                    _demand_past(call, timeline, change.zxid - 1 if is_deleted else zxid, node)
                exists = not is_deleted
                return head | _state(exists, change.version, change.time_ms, change.data, limit)
            if searched and time.monotonic() > deadline:
                break
        # The data can be older than the searched changes. No transaction creates the first znodes.
        if searched or (node is not None and not Stat.from_bytes(node.stat).czxid):
            reads_all = call.caller.may_read_all_past()
            most = past.TREE_BYTES_MAX if reads_all else past_acls.TREE_BYTES_MAX
            old = past.rebuilt_znode(call.config, last, path, zxid, call.bytes_max // 2, most)
            if old is not None:
                _demand_past(call, timeline, zxid, node, expand(old.acl))
                return head | _stored_state(call, path, old)
    return head | _state(False, None, None, None, limit)


def _demand_past(
    call: Call, timeline: ServerTimeline, zxid: int, now: RawZnode | None, then: bytes | None = None
) -> None:
    """Raise Denied unless the caller may read the requested znode as it was just after `zxid`.
    `now` and `then` are as for `then_and_last`."""
    if not call.caller.may_read_all_past():
        path = call.path()
        both = past_acls.then_and_last(timeline, path, zxid, now, then)
        if not call.caller.may_read_past(*both, path=path):
            raise closed(path, is_known=UNKNOWN not in both)


def _stored_state(call: Call, path: str, node: RawZnode | NamedNode) -> Json:
    """The state of a znode of a tree, without a value that `history.omit` names."""
    stat = Stat.from_bytes(node.stat)
    omits = not is_omitted(node.data) and Omission(call.config.history_omit).omits(path, node.data)
    data = placeholder(stat.dataLength) if omits else node.data
    return _state(True, stat.version, stat.mtime, data, call.data_limit())


def acl_at(call: Call) -> Json:
    """The ACL of a znode just after a transaction, without the hashes of passwords."""
    path, zxid = call.path(), call.hexadecimal("zxid")
    node, after = allowed(call, path)
    last = committed_including(call, zxid)
    demand_later(call, zxid, after)
    with past.opened(call.config, last) as timeline:
        both = past_acls.then_and_last(timeline, path, zxid, node)
    if not call.caller.may_read_past(*both, path=path):
        raise closed(path, is_known=UNKNOWN not in both)
    if both[0] == UNKNOWN:
        raise ApiError("no_history", "The history does not have the ACL at this zxid.")
    acl = acl_edits.shown(both[0], may_administer=False)
    return {"path": path, "zxid": hexadecimal(zxid), "acl": acl}


def _state(
    exists: bool, version: int | None, time_ms: int | None, data: bytes | None, limit: int
) -> Json:
    return {
        "exists": exists,
        "version": version,
        "time_ms": time_ms,
        "data_length": size_of(data),
        "omitted": is_omitted(data),
        **values.data_fields(None if is_omitted(data) else data, limit),
    }


def allowed(call: Call, path: str, data_bytes: int = 0) -> tuple[RawZnode | None, int]:
    """The znode as it is now, and the zxid above which the caller may see its changes."""
    node = call.console.frontends.znodes([path], data_bytes).get(path)
    if node is not None:
        call.caller.demand(node.acl, Perm.READ, path)
    if call.caller.schemes <= NAMELESS and not call.caller.may_read_open_past():
        raise Denied("no_auth", PAST_HIDDEN, BY_LINK)
    since = _deleted_since(call, path)
    if node is None:
        if since is None:
            raise _deleted_hidden(call)
        return None, since
    own = max(0, Stat.from_bytes(node.stat).czxid - 1)
    return node, own if since is None else min(own, since)


def demand_later(call: Call, zxid: int, after: int) -> None:
    """Raise Denied unless the caller may see the state at a zxid. `after` is from `allowed`."""
    if after and zxid <= after:
        raise _deleted_hidden(call)


def sees_deleted(call: Call, path: str) -> bool:
    """Whether the caller may ask for the znodes that were deleted at a path. DELETE on the znode at
    this path is enough too. The ACLs of the deleted znodes apply in any case."""
    if _deleted_since(call, path) is not None:
        return True
    own = call.console.frontends.znodes([path]).get(path)
    return own is not None and call.caller.may(own.acl, Perm.DELETE, path.rstrip("/") + "/")


def _deleted_since(call: Call, path: str) -> int | None:
    """The zxid above which the caller may see the former znodes at a path, or None."""
    if call.may_on_root(Perm.ADMIN):
        return 0
    beginning = "/".join(path.split("/", DEPTH_MAX + 1)[: DEPTH_MAX + 1])
    places = [*above(beginning), parent_and_name(path)[0]]
    present = call.console.frontends.znodes(places)
    nodes = [present[place] for place in places if place in present]
    granting = [node for node in nodes if call.caller.may(node.acl, Perm.DELETE, path)]
    if not granting or granting[-1] is not nodes[-1]:
        return None
    return max(0, Stat.from_bytes(granting[0].stat).czxid - 1)


def _deleted_hidden(call: Call) -> Denied:
    hint = "" if call.caller.signed else "Sign in as a user who has one of these permissions."
    return Denied("no_auth", DELETED_HIDDEN, hint)


def committed(call: Call) -> int:
    """The last zxid that clients of this server can see."""
    return int(max(call.console.frontends.ask_all(LastApplied())))


def committed_including(call: Call, zxid: int) -> int:
    """Return `committed`. Raises ApiError unless `zxid` is committed."""
    if not 0 <= zxid <= (last := committed(call)):
        raise ApiError("no_history", "This server has not committed this zxid.")
    return last
