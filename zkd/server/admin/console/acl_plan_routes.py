"""The routes that plan an edit of all ACLs in a subtree, and carry it out.

The server keeps no plan: each request plans again, and writes only under the fingerprint that was
confirmed. No multi can contain a setACL, so the writes of a batch are sent without waiting.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import asdict
from functools import partial
from typing import Final

from zkd.base.jute.codec import string
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.config.gate import Denied
from zkd.ops.client import requests as rq
from zkd.ops.client.subtree import writing
from zkd.ops.restore.consequences import Gain
from zkd.server.admin.console import acl_edits, acl_plans, acl_routes, subtree_routes, write_routes
from zkd.server.admin.console.acl_plans import MODES, REMOVE, Edit, Plan, Planner, Step
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.subtree_routes import BYTES_MAX, NAMED_MAX
from zkd.server.admin.console.values import Json
from zkd.tree import acl as acls
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.paths import SYSTEM, is_below
from zkd.tree.stat import AVERSION

PLAN_WITHIN_S: Final = 20
WRITING_S: Final = 10.0
"""A request begins no further batch after this time."""
COMMAND: Final = "zkd shell setAcl -R"


def plan(call: Call) -> Json:
    """What an edit of all ACLs in a subtree would do. Nothing is changed."""
    planned = _planned(call)
    gained, lost = planned.gains_and_losses()
    return {
        "path": call.path(),
        "plan": acl_plans.fingerprint(planned.steps),
        "changed": len(planned.steps),
        "unchanged": planned.unchanged,
        "skipped": {reason: _some(paths) for reason, paths in planned.skipped.items()},
        "locked_out": _some(planned.locked_out),
        "gains": _most_common(gained),
        "losses": _most_common(lost),
    }


def carry_out(call: Call) -> Json:
    """Edit all ACLs in a subtree as a plan has shown it."""
    shown = call.body.get("plan")
    if not isinstance(shown, str):
        raise ApiError("bad_request", "`plan` must be the field `plan` of the plan.")
    planned = _planned(call)
    if acl_plans.fingerprint(planned.steps) != shown:
        raise ApiError("bad_version", "The subtree has other ACLs than this plan has shown.")
    if planned.locked_out and call.body.get("force") is not True:
        text = f"You could no longer read {planned.locked_out[0]}, or no longer change its ACL."
        raise ApiError("lockout", text)
    left = {step.path: step for step in planned.steps}
    deadline, changed = time.monotonic() + WRITING_S, 0
    with write_routes.Session(call) as session:
        try:
            for batch in _batches(call, planned):
                for _ in _send(call, session, batch):
                    changed += 1
                for step in batch:
                    del left[step.path]
                if time.monotonic() > deadline:
                    break
        except (ApiError, Denied) as error:
            if not changed:
                raise
            text = f"This stopped after {changed:,} of {len(planned.steps):,} ACLs, which remain."
            raise type(error)(error.code, f"{text} {error}") from error
    rest = acl_plans.fingerprint(left.values())
    return {"path": call.path(), "changed": changed, "complete": not left, "plan": rest}


def _some(paths: list[str]) -> Json:
    return {"count": len(paths), "paths": paths[:NAMED_MAX]}


def _most_common(found: Counter[Gain]) -> Json:
    listed = [asdict(gain) | {"znodes": znodes} for gain, znodes in found.most_common(NAMED_MAX)]
    return {"count": len(found), "entries": listed}


def _edit(call: Call) -> Edit:
    """The edit of the request. The caller needs ADMIN at the top, whose hashes it may reuse."""
    mode, top = call.body.get("mode"), call.path()
    if not isinstance(mode, str) or mode not in MODES:
        raise ApiError("bad_request", f"`mode` must be one of {', '.join(MODES)}.")
    if is_below(top, SYSTEM):
        raise ApiError("refused", f"The console edits the ACLs in {SYSTEM} only one by one.")
    present = acls.parse(call.znode(top, Perm.ADMIN).acl)
    if mode == REMOVE:
        return Edit(mode, acl_edits.removed_entries(call.body.get("acl")))
    return Edit(mode, acls.parse(acl_routes.given_acl(call, present, None)))


def _planned(call: Call) -> Plan:
    edit, deadline = _edit(call), time.monotonic() + PLAN_WITHIN_S
    found = subtree_routes.without_data(call, COMMAND)
    defaults = DefaultAcls(call.config.default_acls)
    planner = Planner(edit, defaults, call.caller.may, partial(acl_routes.stored, call))
    for node in found.nodes:
        planner.add(node.path, node.acl)
        if planner.plan.size > BYTES_MAX or time.monotonic() > deadline:
            limits = f"{BYTES_MAX // 10**6} MB of ACLs and {PLAN_WITHIN_S} s"
            text = f"The console's limits for this are {limits}. Use `{COMMAND}`."
            raise ApiError("too_large", text)
    for path in found.hidden:
        planner.skip(path, acl_plans.UNREADABLE)
    return planner.plan


def _request(step: Step, aversion: bytes) -> rq.Request:
    return rq.Request(Op.SET_ACL, string(step.path) + acls.expand(step.new) + aversion)


def _batches(call: Call, planned: Plan) -> Iterator[list[Step]]:
    """A batch has one depth, so a refusal leaves the znodes above it as they are."""
    for level in planned.levels():
        by_path = {step.path: step for step in level}
        sized = ((step.path, _request(step, b"")) for step in level)
        for batch in writing.multis(sized, call.config.jute_maxbuffer, writing.BATCH):
            yield [by_path[path] for path, _ in batch]


def _send(call: Call, session: write_routes.Session, batch: list[Step]) -> Iterator[str]:
    """Write a batch, and yield the paths that were changed. A znode that is gone is left out."""
    call.confirm_login()
    session.begin()
    present = call.console.frontends.znodes(step.path for step in batch)
    requests = {}
    for step in batch:
        if (node := present.get(step.path)) is None or node.acl == step.new:
            continue
        if node.acl != step.old:
            raise ApiError("bad_version", f"The ACL of {step.path} was changed after the plan.")
        requests[step.path] = _request(step, node.stat[AVERSION : AVERSION + 4])
    codes = dict(zip(requests, session.write_each(list(requests.values())), strict=True))
    yield from (path for path, code in codes.items() if code == Err.OK)
    for path, code in codes.items():
        if code not in (Err.OK, Err.NO_NODE):
            error = write_routes.refusal(code)
            raise ApiError(error.code, f"{path}: {error}")
