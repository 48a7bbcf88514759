"""Plans a restore for a user of the console, within limits.

The past tree and the comparison are those of `zkd restore --path`; zkd/ops/restore/as_user.py
reduces the result to the caller's rights. What the caller may read follows the rules of
history_routes.py.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import asdict, dataclass
from typing import Final

from zkd.base import budget
from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Perm
from zkd.base.omitted import is_omitted
from zkd.base.units import size
from zkd.ops.archive.replay import tree_at
from zkd.ops.local.acknowledged import current_tree
from zkd.ops.restore import consequences, live
from zkd.ops.restore.as_user import UNDOABLE, Reducer, User, UserPlan
from zkd.ops.restore.consequences import (
    HARD_QUOTA,
    TENANT,
    ExceededLimit,
    Gain,
    WidenedAcl,
    ZnodeChange,
)
from zkd.ops.restore.selection import WriteRange, read_name
from zkd.plugins.trees import CACHE_BYTES, CurrentTree
from zkd.server.admin.console import history_routes, past, past_acls
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.past import TREE_BYTES_MAX
from zkd.server.admin.console.values import Json
from zkd.server.admin.console.visibility import above
from zkd.server.admin.gate import UNKNOWN, Need, meets
from zkd.storage.errors import RowDamaged
from zkd.storage.treefile.named import NamedRow, node_at, subtree_rows
from zkd.storage.treefile.reader import Node, Row, RowSource
from zkd.tree import ephemeral, quota
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.stat import owner
from zkd.tree.state import TreeState

SUBTREE: Final = "subtree"
MISSING: Final = "missing"
ZNODE: Final = "znode"
SCOPES: Final = (SUBTREE, MISSING, ZNODE)
PLAN_WITHIN_S: Final = 60
"""A plan takes up to 0.4 ms of CPU for each znode, so 20 s for the default of
console.restore.znodes. The rest is for a server that is busy."""


@dataclass(frozen=True, slots=True)
class Wish:
    """The request to return `path` to its state just after `zxid`. `scope` is one of SCOPES.
    `op`: one of UNDOABLE, to undo only the changes of this operation. With `action`, the request
    is to undo that action instead, which begins just after `zxid`."""

    path: str
    zxid: int
    scope: str
    op: str | None
    action: Sequence[WriteRange] = ()

    @classmethod
    def of(cls, call: Call) -> Wish:
        """The arguments of a call. Raises ApiError."""
        if call.text("until"):  # to ignore it would restore more than the caller has asked for
            raise ApiError("bad_request", "`until` is not supported. Use `action`.")
        if call.text("action"):
            if any(map(call.text, ("zxid", "scope", "op"))):
                raise ApiError("bad_request", "`action` conflicts with `zxid`, `scope` and `op`.")
            if (ranges := read_name(call.text("action"))) is None:
                raise ApiError("bad_request", "`action` must be an action of /history/subtree.")
            return cls(call.path(), ranges[0].first - 1, SUBTREE, None, ranges)
        scope, op = call.text("scope") or SUBTREE, call.text("op") or None
        wish = cls(call.path(), call.hexadecimal("zxid"), scope, op)
        if op is not None and (op not in UNDOABLE or scope == MISSING):
            text = f"`op` must be one of {', '.join(UNDOABLE)}, and conflicts with `scope=missing`."
            raise ApiError("bad_request", text)
        if wish.scope not in SCOPES:
            raise ApiError("bad_request", f"`scope` must be one of {', '.join(SCOPES)}.")
        return wish

    @property
    def action_name(self) -> str | None:
        return ",".join(map(str, self.action)) or None

    def command(self, *more: str) -> str:
        """The command that does the same on a server."""
        what = ["--action", self.action_name] if self.action_name else ["--at", hex(self.zxid)]
        words = ["zkd", "undo", self.path, *what, *["--only-missing"] * (self.scope == MISSING)]
        return shlex.join([*words, *more])

    def beyond(self, limit: str) -> ApiError:
        """The refusal of a restore that exceeds a limit."""
        command = self.command("--plan")
        also = ", which also restores the children" if self.scope == ZNODE else ""
        also = ", which undoes all kinds of changes" if self.op else also
        return ApiError("too_large", f"This exceeds {limit}. On a server, use `{command}`{also}.")


@dataclass(frozen=True, slots=True)
class Planned:
    """The plan of a restore with its warnings. `time_ms` is the time of the restored state, if the
    history has its transaction."""

    plan: UserPlan
    time_ms: int | None
    shows_deleted: bool
    warnings: Warnings


class Limits:
    """The limits of one plan. The methods raise ApiError."""

    def __init__(self, wish: Wish, znodes: int) -> None:
        self.deadline = time.monotonic() + PLAN_WITHIN_S
        self.wish = wish
        self._znodes = znodes

    def check_time(self, *progress: object) -> None:
        if time.monotonic() > self.deadline:
            raise self.wish.beyond(f"the console's limit of {PLAN_WITHIN_S} s for a plan")

    def check_tree(self, tree_bytes: int) -> None:
        self.check_time()
        if tree_bytes > TREE_BYTES_MAX:
            raise self.wish.beyond(f"the console's limit of {size(TREE_BYTES_MAX)} for the tree")

    def rows(self, tree: RowSource) -> Iterator[NamedRow]:
        """The rows of the requested subtree."""
        for count, row in enumerate(subtree_rows(tree, self.wish.path)):
            if count == self._znodes:
                raise self.wish.beyond(f"console.restore.znodes ({self._znodes})")
            yield row


@dataclass(frozen=True, slots=True)
class _Limited:
    """A tree that is read only until the deadline. For the scope ZNODE it lists no children."""

    tree: RowSource
    limits: Limits

    def node(self, path: str) -> Node | None:
        return self.tree.node(path)

    def scan(self, after: tuple[str, str], limit: int) -> list[Row]:
        self.limits.check_time()
        return [] if self.limits.wish.scope == ZNODE else self.tree.scan(after, limit)


def make(call: Call, wish: Wish) -> Planned:
    """Plan a restore for the caller. Raises ApiError and Denied."""
    _, after = history_routes.allowed(call, wish.path)
    committed = history_routes.committed_including(call, wish.zxid)
    history_routes.demand_later(call, wish.zxid, after)
    limits = Limits(wish, call.config.console_restore_znodes)
    shows_deleted = history_routes.sees_deleted(call, wish.path)
    with past.opened(call.config, committed, limits.check_tree) as timeline:
        point = past.point_at(timeline, wish.zxid)
        settings = call.console.settings
        with tree_at(
            point,
            settings,
            wish.path,
            limits.check_time,
            partial=True,
            flush_bytes=call.bytes_max // 2,
        ) as reader:
            then = _Limited(reader, limits)
            plan, warnings = _compare(call, then, point.zxid, shows_deleted)
        return Planned(plan, point.time_ms(), shows_deleted, warnings)


def _compare(
    call: Call, then: _Limited, zxid: int, shows_deleted: bool
) -> tuple[UserPlan, Warnings]:
    config, settings, limits = call.config, call.console.settings, then.limits
    path, only_missing = limits.wish.path, limits.wish.scope == MISSING
    if then.node(path) is None:
        raise ApiError("no_node", f"The znode {path} did not exist at this zxid.")
    kinds = {row.path: ephemeral.kind(owner(row.stat), settings) for row in limits.rows(then)}
    with ExitStack() as stack:
        upto = history_routes.committed(call)
        tree = stack.enter_context(closing(current_tree(config, upto)))
        now = _Limited(tree, limits)
        for _ in limits.rows(now):
            pass
        missing = [ancestor for ancestor in above(path) if now.node(ancestor) is None]
        old_acls = past_acls.opened_acls(config, tree.zxid, [*missing, *kinds], limits.deadline)
        user = user_of(call, stack.enter_context(old_acls), zxid, shows_deleted)
        for absent in (*missing, path):
            if not user.may_read(absent, node_at(now, absent), node_at(then, absent)):
                limits.check_time()
                raise history_routes.closed(absent)
        if kinds[path] == ephemeral.NORMAL:
            text = "This znode was ephemeral, so only its client can restore it."
            raise ApiError("refused", text)
        if any(is_omitted(node.data) for place in missing if (node := node_at(then, place))):
            text = "A parent is missing, and history.omit has left out its value. Create it first."
            raise ApiError("refused", text)
        reducer = Reducer(
            user, now, then, settings, path, only_missing=only_missing, op=limits.wish.op
        )
        ephemerals = (kind for kind in kinds if kinds[kind] == ephemeral.NORMAL)
        request = live.Request(config, path, only_missing, False, False, keeps_types=True)
        own = reduced(reducer, now, then, request, limits, ephemerals)
        return own, warnings_of(call, own, tree, then)


def reduced(
    reducer: Reducer,
    now: RowSource,
    then: RowSource,
    request: live.Request,
    limits: Limits,
    past_ephemerals: Iterable[str] = (),
) -> UserPlan:
    """Compare two trees, and return the caller's part of the writes. Raises ApiError."""
    with ExitStack() as stack:
        try:
            plan = stack.enter_context(live.planned(now, then, request, reducer.leaves))
        except OperatorError as error:
            raise ApiError("refused", f"This cannot be restored: {error.what}.") from error
        limits.check_time()
        bytes_max = budget.CONSOLE_RESTORE.of(request.server.memory_budget)
        if plan.file.stat().st_size > bytes_max:
            raise limits.wish.beyond(f"the console's limit of {size(bytes_max)} of data")
        return reducer.reduce(plan, past_ephemerals)


def user_of(call: Call, acls: past_acls.SubtreeAcls, zxid: int, shows_deleted: bool) -> User:
    caller, reads_everything = call.caller, call.caller.may_read_all_past()

    def may_read_deleted(path: str, acl: bytes | None) -> bool:
        return reads_everything or caller.may_read_past(acl, acls.last(path, zxid, acl), path=path)

    def may_read_past(path: str, acl: bytes | None) -> bool:
        return caller.may_read_past(acl, path=path)

    return User(caller.may, may_read_past, may_read_deleted if shows_deleted else None)


# -- the warnings of a plan: new access, exceeded limits and refusals ------------------------------
# The plan has only znodes that the caller may read then and now, so the caller may also read both
# ACLs, without their hashes. The name and the numbers of a limit need the permission to read them.


@dataclass(frozen=True, slots=True)
class Warnings:
    """The consequences of a restore. `admitted` lists who gets access to the created znodes.
    `exceeded` has the exceeded limits, as JSON for this caller. `refusals` says why the leader
    would refuse a write."""

    widened: list[WidenedAcl]
    admitted: list[Gain]
    exceeded: list[Json]
    refusals: list[str]


def warnings_of(call: Call, plan: UserPlan, present: CurrentTree, past: RowSource) -> Warnings:
    def changes(prefix: str) -> Iterator[ZnodeChange]:
        return (change for change in plan.changes if change.path.startswith(prefix))

    try:
        exceeded = consequences.exceeded_limits(changes, present, call.config.tenants, at_peak=True)
    except RowDamaged:  # elsewhere in the tree; the leader still applies the limits that it knows
        exceeded = []
    enforced = {TENANT, HARD_QUOTA} if call.console.settings.enforce_quota else {TENANT}
    refusals = []
    if any(limit.kind in enforced for limit in exceeded):
        refusals.append("The restore would stop at the first write that exceeds a limit.")
    if outside := _outside_tenant(call, plan, present):
        refusals.append(f"Your tenant may not add znodes or data at {outside}.")
    limits = [_shown(call, present, limit) for limit in exceeded]
    return Warnings(list(_widened(call, plan, past)), _admitted(call, plan), limits, refusals)


def _widened(call: Call, plan: UserPlan, past: RowSource) -> Iterator[WidenedAcl]:
    """Yield the znodes whose old value gets further readers. A value that is restored without its
    ACL is exposed to the readers that the znode has now."""
    defaults = DefaultAcls(call.config.default_acls)
    for path, before, after in plan.changes:
        if before is None or after is None or (then := node_at(past, path)) is None:
            continue
        if before.acl == after.acl:
            gains = consequences.gains(then.acl, before.acl, Perm.READ)
        else:
            default = defaults.of(path) if after.acl is None else None
            gains = consequences.gains(before.acl, default.acl if default else after.acl)
        if gains:
            yield WidenedAcl(path, gains)


def _admitted(call: Call, plan: UserPlan) -> list[Gain]:
    """Return who gets access to the recreated znodes. A deleted znode returns with its ACL, which
    may name users who were removed since then."""
    defaults = DefaultAcls(call.config.default_acls)
    created: dict[bytes | None, None] = {}
    for path, before, after in plan.changes:
        if before is None and after is not None:
            default = defaults.of(path) if after.acl is None else None
            created[default.acl if default else after.acl] = None
    return list(dict.fromkeys(gain for acl in created for gain in consequences.gains(UNKNOWN, acl)))


def _outside_tenant(call: Call, plan: UserPlan, present: CurrentTree) -> str | None:
    """The first path at which the caller's tenant may not write what the plan writes."""
    if not any(tenant.confines for tenant in call.config.tenants):
        return None
    settings = call.console.settings
    book = TreeState(present.reader, cache_bytes=CACHE_BYTES, settings=settings).tenants
    book.configure(call.config.tenants)
    for change in plan.changes:
        refusal = book.refusal(change.path, *change.growth, change.metadata, call.caller.identities)
        if refusal is not None and refusal.setting == "paths":
            return change.path
    return None


def _shown(call: Call, present: CurrentTree, limit: ExceededLimit) -> Json:
    if limit.kind == TENANT:
        is_visible = meets(call.config, Need.STATUS, call.caller)
    else:
        paths = quota.limits_path(limit.name), quota.stats_path(limit.name)
        nodes = ((path, node_at(present, path)) for path in paths)
        is_visible = all(node and call.caller.may_read(node.acl, path=path) for path, node in nodes)
    return asdict(limit) | ({} if is_visible else dict.fromkeys(("name", "limit", "usage")))
