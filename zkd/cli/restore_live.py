"""Runs the restore of a running server for a command, and prints its plan and its result."""

from __future__ import annotations

import dataclasses
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, redirect_stdout
from itertools import islice
from typing import Any, Final

import click

from zkd.base.escape import printable
from zkd.base.system.termination import ignoring_hangup
from zkd.base.units import hexadecimal, plural
from zkd.cli import options, terminal
from zkd.cli.progress import bar
from zkd.ops.local.processes import folder_of_server
from zkd.ops.reasons import reason_fields
from zkd.ops.restore import live
from zkd.ops.restore.live import CHANGE, CREATE, DELETE, Outcome, Plan, Preview, Request
from zkd.ops.restore.past import PastTree, RestoreSource
from zkd.ops.restore.remains import Remains

LINES_SHOWN: Final = 10
FEW_LINES: Final = 3
REMAINS_SHOWN: Final = 6
"""The limits of the steps, of the warnings and of the differences, with which an undo fits on a
screen. --plan and --json have none."""
EFFECTS: Final = {
    "sessions_expire": "all sessions expire, and their ephemeral znodes are deleted",
    "rejected_by_members": "the other members reject this member, unless they are empty or are "
    "restored in the same way",
}
"""What replacing a server's data does besides changing znodes: the JSON field, and its text."""


@contextmanager
def past_of(
    source: RestoreSource, request: Request, *, plan: bool, quiet: bool
) -> Iterator[PastTree]:
    """Open the tree for a running server's restore, with a progress bar. Raises OperatorError."""
    server = request.server
    if not plan:
        folder_of_server(server)  # fails before the long read if the server is not running
    with ExitStack() as stack:
        with bar(quiet) as progress:
            past = stack.enter_context(source.opened(server, request.below, progress, partial=True))
        yield past


def warn(text: str) -> None:
    """Print a warning of a restore on standard error."""
    click.echo(f"warning: {printable(text)}", err=True)


def show_plan(past: PastTree, request: Request, as_json: bool) -> None:
    """Print what a restore of a running server would change. Raises OperatorError."""
    with live.previewed(past, request) as preview:
        print_plan(preview, as_json)


def print_plan(
    preview: Preview,
    as_json: bool,
    fields: Mapping[str, Any] | None = None,
    limit: int | None = None,
    *,
    action: str | None = None,
    with_remains: bool = True,
) -> None:
    """Print a plan. The JSON object also gets `fields`; the text lists at most `limit` znodes.
    `action` is the name of the action that the plan undoes."""
    past, request, plan, refusal = preview.past, preview.request, preview.plan, preview.refusal
    effects = {
        "sessions_expire": preview.sessions_expire,
        "rejected_by_members": preview.rejected_by_members,
    }
    if as_json:
        head = live_report(past, request, plan, Outcome(plan.counts, plan.remains))
        head |= reason_fields("refusal", refusal) | effects | dict(fields or {})
        steps = ({"op": verb, "path": path} for verb, path in plan.steps())
        options.print_json_with_list(head, "plan", steps)
        return
    print_some((f"{verb} {printable(path)}" for verb, path in plan.steps()), limit)
    print_some(_warnings(plan, request), limit and FEW_LINES)
    for effect in filter(effects.get, effects):
        print(f"warning: {EFFECTS[effect]}")
    what = "the missing znodes from the state" if request.only_missing else "the state"
    what = f"undo action {action}" if action else f"restore {what} at {past}"
    _print_summary(f"plan to {what}", past, plan.counts)
    if with_remains:
        print_remains("would still be different:", plan.remains, whole=limit is None)
    if refusal is not None:
        terminal.tell(f"warning: this restore would currently be refused: {refusal}")


def confirm_plan(past: PastTree, request: Request) -> None:
    """Show a plan that changes or deletes znodes, and ask. The question concerns the state to
    restore, so clients may write before the answer. Raises Abort and OperatorError."""
    with live.previewed(past, request) as preview, redirect_stdout(sys.stderr):
        counts = preview.plan.counts
        if preview.refusal is not None or not (counts[CHANGE] or counts[DELETE]):
            return
        print_plan(preview, as_json=False, limit=LINES_SHOWN)
    options.confirm("Revert the znodes of all applications?", "add --yes")


def restore_live(past: PastTree, request: Request, as_json: bool) -> None:
    """Plan the restore of a running server, and carry it out. Raises OperatorError."""
    with live.prepared(past, request) as job:
        carry_out(job, as_json, {}, warns=True)


def carry_out(
    job: live.LiveRestore,
    as_json: bool,
    fields: Mapping[str, Any],
    *,
    warns: bool,
    action: str | None = None,
) -> Outcome:
    """Print the rollback command, restore, and print the result. The JSON object also gets
    `fields`. `warns`: the plan's warnings are printed too. `action`: see `print_plan`. Raises
    OperatorError."""
    past, request = job.past, job.request
    if not as_json:
        if job.way_back is not None:
            click.echo(f"to undo: {printable(job.way_back)}")
        if warns:
            print_some(_warnings(job.plan, request), None)
    try:
        with ignoring_hangup(), bar(as_json) as progress:
            outcome = job.carry_out(progress)
    except KeyboardInterrupt as interrupt:
        if as_json and job.way_back is not None:
            interrupt.add_note(f"to undo: {job.way_back}")
        raise
    zxids = {"first_zxid": hex(job.began), "last_zxid": hex(job.session.zxid)}
    if as_json:
        report = live_report(past, request, job.plan, outcome)
        options.print_json(report | zxids | {"undo": job.way_back, **fields})
    else:
        path = printable(request.below)
        what = "as it was" if _is_exact(request, job.plan, outcome.remains) else "from the state"
        what = (
            f"the missing znodes of {path} from the state"
            if request.only_missing
            else f"{path} {what}"
        )
        head = f"undid action {action}" if action else f"restored {what} at {past}"
        _print_summary(head, past, outcome.counts)
        print_remains("still different:", outcome.remains, whole=not request.is_undo)
    if job.plan.omitted:
        terminal.tell(
            f"warning: skipped {plural(len(job.plan.omitted), 'znode')} with omitted values "
            "(history.omit); restore from a backup or a snapshot to get them back"
        )
        raise SystemExit(1)
    return outcome


def _is_exact(request: Request, plan: Plan, remains: Remains) -> bool:
    """Whether the restore leaves no difference that it was asked to remove."""
    return not (remains or plan.omitted or (plan.ephemerals and not request.delete_ephemerals))


def print_some(
    lines: Iterable[str], limit: int | None, indent: str = "", more: str = "--plan shows all"
) -> None:
    """Print at most `limit` lines, and count the others."""
    lines = iter(lines)
    for line in islice(lines, limit):
        print(indent + line)
    if rest := sum(1 for _ in lines):
        print(f"{indent}... and {rest} more ({more})")


def print_remains(head: str, remains: Remains, *, whole: bool) -> None:
    if remains:
        print(head)
    print_some(
        remains.lines(whole=whole), None if whole else REMAINS_SHOWN, "    ", "--json has all"
    )


def _warnings(plan: Plan, request: Request) -> Iterator[str]:
    """Yield what a restore does besides its writes, and what it leaves out."""
    for limit in plan.exceeded:
        yield f"warning: {limit}"
    if plan.damage is not None:
        yield f"warning: the limits were not checked: {printable(plan.damage)}; see `zkd check`"
    if live.has_unknown_tenants(request.server):
        yield "warning: the limits of tenants were not checked; specify the server's CONFIG"
    for acl in plan.widened:
        yield f"warning: {acl}"
    for path in plan.omitted:
        yield f"skip {printable(path)}: the history omits its value (history.omit)"
    for path, session in plan.ephemerals.items():
        whose = f"session {hexadecimal(session)}"
        if request.delete_ephemerals:
            yield f"warning: {whose} is not notified that it loses {printable(path)}"
        else:
            yield f"keep {printable(path)} and its ancestors: {whose} owns it"


def _print_summary(head: str, past: PastTree, counts: Counter[str]) -> None:
    numbers = f"{counts[CREATE]} created, {counts[CHANGE]} changed, {counts[DELETE]} deleted"
    click.echo(f"{head}: {numbers}")
    for remark in past.remarks():
        click.echo(remark, err=True)


def live_report(past: PastTree, request: Request, plan: Plan, outcome: Outcome) -> dict[str, Any]:
    counts, remains = outcome
    ephemerals = [
        {"path": path, "session": hexadecimal(session)} for path, session in plan.ephemerals.items()
    ]
    return {
        "source": past.where,
        "zxid": hex(past.reader.zxid),
        **past.chosen(),
        "path": request.below,
        "created": counts[CREATE],
        "changed": counts[CHANGE],
        "deleted": counts[DELETE],
        "omitted": plan.omitted,
        "widened_acls": [dataclasses.asdict(acl) for acl in plan.widened],
        "exceeded_limits": [dataclasses.asdict(limit) for limit in plan.exceeded],
        "tenants_checked": not (plan.damage or live.has_unknown_tenants(request.server)),
        "ephemerals_kept": [] if request.delete_ephemerals else ephemerals,
        "ephemerals_deleted": ephemerals if request.delete_ephemerals else [],
        **remains.fields(),
        "exact": _is_exact(request, plan, remains),
    }
