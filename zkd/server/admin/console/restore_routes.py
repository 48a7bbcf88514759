"""The routes that plan a restore and carry it out.

The server keeps no plan. A restore plans again, and writes only if the new plan agrees with the
plan that was shown. It writes as the caller (batches.py), one batch after the other, and
stops at the first refusal.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Container
from dataclasses import asdict
from itertools import islice
from typing import Final

from zkd.base.units import hexadecimal
from zkd.ops.client import requests as rq
from zkd.ops.local import rewriting
from zkd.ops.restore.as_user import COMPARED_MAX, SKIP, UserPlan
from zkd.ops.restore.live import CHANGE, CREATE, DELETE
from zkd.ops.restore.marks import UndoMark
from zkd.server.admin.console import acl_edits, action_plans, batches, restore_plans, values
from zkd.server.admin.console.action_plans import PlannedUndo
from zkd.server.admin.console.call import DATA_BYTES, Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.restore_plans import Planned, Wish
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import Denied

STEPS_MAX: Final = 50
"""The most listed steps of each kind."""
WRITE_WITHIN_S: Final = 60
COUNTS: Final = {DELETE: "deleted", CHANGE: "changed", SKIP: "skipped", CREATE: "created"}
"""The field that counts each kind of step. Steps are listed in this order, losses first."""
OUTDATED: Final = "The tree has changed since this plan was made. Nothing was restored."


def plan(call: Call) -> Json:
    """What the undo of an action, or a restore to the state just after a zxid, would do."""
    wish = Wish.of(call)
    planned = _planned(call, wish)
    refusals = planned.warnings.refusals
    if planned.plan.counters:
        refusals = [*refusals, *batches.counter_refusals(call)]
    fields: Json = {"refusals": refusals, "differences": _differences(planned)}
    if isinstance(planned, PlannedUndo):
        fields["part_of"] = action_plans.larger_action(call, planned.action)
    return _described(wish, planned) | fields


def restore(call: Call) -> Json:
    """Restore a subtree as a plan has shown it."""
    wish, shown = Wish.of(call), call.body.get("plan")
    if not isinstance(shown, str):
        raise ApiError("bad_request", "`plan` must be the field `plan` of GET /restore.")
    planned = _planned(call, wish)
    if isinstance(planned, PlannedUndo):
        return _described(wish, planned) | _undo(call, wish, planned, shown)
    if planned.plan.fingerprint(wish.zxid) != shown:
        raise ApiError("bad_version", OUTDATED)
    _carry_out(call, wish, planned.plan)
    return _described(wish, planned)


def _undo(call: Call, wish: Wish, planned: PlannedUndo, shown: str) -> Json:
    """Carry out an undo, and return the fields that differ from its plan. A repeat that has nothing
    to write succeeds with any plan."""
    if planned.mark is None and planned.fields["undone"]:
        return {}
    if not planned.confirm(call, shown):
        raise ApiError("bad_version", OUTDATED)
    if planned.mark is None:
        return {}
    only_acl = (step.path for step in planned.plan.steps if step.detail == "acl")
    busy = {*planned.overridden, *only_acl}
    session = _carry_out(call, wish, planned.plan, busy, planned.mark)
    try:
        lost = planned.overwritten(call, session)
    except ApiError, Denied:
        return {"exact": False, "history_gap": "the writes during the undo could not be checked"}
    return {"overwritten": lost[:STEPS_MAX], "exact": False} if lost else {}


def _planned(call: Call, wish: Wish) -> Planned:
    return (action_plans.make if wish.action else restore_plans.make)(call, wish)


def _described(wish: Wish, planned: Planned) -> Json:
    steps = planned.plan.steps
    counts = Counter(step.verb for step in steps)
    by_verb = [[step for step in steps if step.verb == verb] for verb in COUNTS]
    listed = [step for of_verb in by_verb for step in of_verb[:STEPS_MAX]]
    gains = (gain for widened in planned.warnings.widened for gain in widened.gains)
    own: Json = {"plan": planned.plan.fingerprint(wish.zxid)}
    if isinstance(planned, PlannedUndo):
        own = planned.fields | {
            "plan": planned.token(planned.seen),
            "action": wish.action_name,
            "exact": planned.fields["exact"] and not counts[SKIP],
        }
    return own | {
        "path": wish.path,
        "zxid": hexadecimal(wish.zxid),
        "scope": wish.scope,
        "op": wish.op,
        "time_ms": planned.time_ms,
        "shows_deleted": planned.shows_deleted,
        **{name: counts[verb] for verb, name in COUNTS.items()},
        "widened": len(planned.warnings.widened),
        "widened_acls": [asdict(widened) for widened in planned.warnings.widened[:STEPS_MAX]],
        "gains": [asdict(gain) for gain in dict.fromkeys(gains)],
        "admitted": len(planned.warnings.admitted),
        "admitted_to_created": [asdict(gain) for gain in planned.warnings.admitted[:STEPS_MAX]],
        "exceeded_limits": planned.warnings.exceeded,
        "steps": [{"op": step.verb, "path": step.path, "detail": step.detail} for step in listed],
    }


def _differences(planned: Planned) -> list[Json]:
    """The two sides of the first changed znodes. A plan has only znodes that the caller may read
    then and now. The znodes share the limit that one read has for its data."""
    pairs = ((path, old, new) for path, old, new in planned.plan.changes if old and new)
    some = list(islice(pairs, COMPARED_MAX))
    differences = []
    for path, old, new in some:
        data = [values.data_fields(node.data, DATA_BYTES // len(some)) for node in (old, new)]
        acls = [acl_edits.shown(node.acl, may_administer=False) for node in (old, new)]
        sides = {
            "data": None if old.data == new.data else data,
            "acl": None if old.acl == new.acl else acls,
        }
        differences.append({"path": path} | sides)
    return differences


def _carry_out(
    call: Call, wish: Wish, plan: UserPlan, busy: Container[str] = (), mark: UndoMark | None = None
) -> int:
    """Send the writes of a plan, and return their session. See `batches.writer`."""
    writes = [(write.path, rq.WireRequest(write.op, write.body)) for write in plan.writes]
    with batches.writer(
        call, "restore", writes, plan.seen, plan.counters, busy=busy, mark=mark
    ) as writer:
        deadline = time.monotonic() + WRITE_WITHIN_S
        for batch in writer.batches(rewriting.BATCH_PARTS):
            if time.monotonic() > deadline:
                raise wish.beyond(f"the console's limit of {WRITE_WITHIN_S} s for writing")
            writer.send(batch)
        return writer.session.begin().id if mark else 0
