"""`zkd restore --path`, `--live` and `--plan`: what is printed of a restore by transactions."""

from __future__ import annotations

from collections import Counter
from typing import Any

import click

from zkd.base.escape import printable
from zkd.base.units import hexadecimal
from zkd.cli import options, terminal
from zkd.cli.progress import bar
from zkd.local.processes import committed_of
from zkd.restore import live
from zkd.restore.live import CHANGE, CREATE, DELETE, Plan, Request
from zkd.restore.past import PastTree


def show_plan(past: PastTree, request: Request, as_json: bool) -> None:
    """Print what a restore would change, and change nothing. Raises OperatorError."""
    committed = committed_of(request.server)
    with live.first_plan(past, request, committed) as plan:
        refusal = None if committed is None else live.refusal(request.server)
        if as_json:
            head = _report(past, request, plan, plan.counts) | {"refusal": refusal}
            steps = ({"op": verb, "path": path} for verb, path in plan.steps())
            options.print_json_with_list(head, "plan", steps)
            return
        for verb, path in plan.steps():
            print(verb, printable(path))
    _print_ephemerals(plan, request)
    _print_summary(f"as it was at {past}, would be", past, plan.counts)
    if refusal is not None:
        terminal.tell(f"warning: this restore would be refused now: {refusal}")


def restore_live(past: PastTree, request: Request, as_json: bool) -> None:
    """Print the way back, restore, and print what was done. Raises OperatorError."""
    with live.prepared(past, request) as job:
        if not as_json:
            if job.way_back is not None:
                click.echo(f"to go back: {printable(job.way_back)}")
            _print_ephemerals(job.plan, request)
        with bar(as_json) as progress:
            counts = job.carry_out(progress)
        zxids = {"first_zxid": hex(job.began), "last_zxid": hex(job.session.zxid)}
    if as_json:
        report = _report(past, request, job.plan, counts)
        options.print_json(report | zxids | {"undo": job.way_back})
    else:
        _print_summary(f"restored {printable(request.below)} as it was at {past}", past, counts)


def _print_ephemerals(plan: Plan, request: Request) -> None:
    """Name the ephemerals that are in the way, and what happens to them."""
    for path, session in plan.ephemerals.items():
        whose = f"session {hexadecimal(session)}"
        if request.delete_ephemerals:
            print(f"warning: {whose} is not notified that it loses {printable(path)}")
        else:
            print(f"keep {printable(path)} and the znodes above it: {whose} owns it")


def _print_summary(head: str, past: PastTree, counts: Counter[str]) -> None:
    numbers = f"{counts[CREATE]} created, {counts[CHANGE]} changed, {counts[DELETE]} deleted"
    click.echo(f"{head}: {numbers}")
    for remark in past.remarks():
        click.echo(remark, err=True)


def _report(past: PastTree, request: Request, plan: Plan, counts: Counter[str]) -> dict[str, Any]:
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
        "ephemerals_kept": [] if request.delete_ephemerals else ephemerals,
        "ephemerals_deleted": ephemerals if request.delete_ephemerals else [],
    }
