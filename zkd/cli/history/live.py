"""`zkd restore --path`, `--live` and `--plan`: the steps, and what is printed of them."""

from __future__ import annotations

import json
import shlex
from collections import Counter
from contextlib import AbstractContextManager, ExitStack, closing
from dataclasses import dataclass
from typing import Any

import click

from zkd.archive.recording import base_of
from zkd.archive.replay import no_such_znode
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli import terminal
from zkd.cli.files import arguments_for, bar
from zkd.config import Config
from zkd.local.histories import server_history
from zkd.local.processes import committed_of, folder_of_server
from zkd.local.rewriting import AGAIN, Session
from zkd.restore import rewriting
from zkd.restore.past import PastTree, require_same_ensemble
from zkd.restore.rewriting import CHANGE, CREATE, DELETE, Plan
from zkd.snapshots.taking import DEFAULT_FORMAT, take
from zkd.storage.difference import Leaves
from zkd.storage.rows import Rows
from zkd.tree.paths import ROOT


@dataclass(frozen=True, slots=True)
class Request:
    """What the options ask for."""

    server: Config
    below: str
    only_missing: bool
    other_ensemble: bool
    as_json: bool
    delete_ephemerals: bool = False


def show_plan(past: PastTree, request: Request) -> None:
    """Print what a restore would change, and change nothing. Raises OperatorError."""
    with ExitStack() as stack:
        committed = committed_of(request.server)
        plan = _first_plan(stack, past, request, committed)
        refusal = None if committed is None else _refusal(request.server)
        if request.as_json:
            head = _report(past, request, plan.counts) | _ephemerals(plan, request)
            head["refusal"] = refusal
            print(json.dumps(head)[:-1], end=', "plan": [')
            for number, (verb, path) in enumerate(plan.steps()):
                print(", " * bool(number) + json.dumps({"op": verb, "path": path}), end="")
            print("]}")
            return
        for verb, path in plan.steps():
            print(verb, printable(path))
        _print_ephemerals(plan, request)
        print(f"as it was at {past}, would be: {_summary(plan.counts)}")
        for remark in past.remarks():
            click.echo(remark, err=True)
        if refusal is not None:
            terminal.tell(f"warning: this restore would be refused now: {refusal}")


def _refusal(server: Config) -> str | None:
    """Why the leader of a serving member would refuse a restore; None if it would not. The question
    takes a session, which changes no znode."""
    try:
        Session(folder_of_server(server)).close()
    except OperatorError as error:
        advice = error.mend.removesuffix(AGAIN).removesuffix(", then ")
        return f"{error.what}; {advice}" if advice else error.what
    return None


def restore_live(past: PastTree, request: Request) -> None:
    """Write what differs, and print what was done. Raises OperatorError."""
    server = request.server
    with ExitStack() as stack:
        session = stack.enter_context(closing(Session(folder_of_server(server))))
        began = session.zxid
        plan = _first_plan(stack, past, request, began)
        way_back = _way_back(request, began) if plan.counts.keys() - {CREATE} else None
        if way_back is not None and not request.as_json:
            click.echo(f"to go back: {printable(way_back)}")
        if not request.as_json:
            _print_ephemerals(plan, request)
        progress = stack.enter_context(bar(request.as_json))
        rewriting.carry_out(plan, session, server, progress)
        counts = plan.counts
        if plan.size and not request.only_missing:
            leaves = rewriting.not_left_over(plan, began)
            with rewriting.present_tree(server, session.zxid) as present:
                again = _planned(present, past, request, leaves)
                rest = stack.enter_context(again)
            rewriting.carry_out(rest, session, server, progress)
            counts = counts + rest.counts
        ended = session.zxid
    if request.as_json:
        more = {"first_zxid": hex(began), "last_zxid": hex(ended), "undo": way_back}
        click.echo(json.dumps(_report(past, request, counts) | _ephemerals(plan, request) | more))
    else:
        click.echo(f"restored {printable(request.below)} as it was at {past}: {_summary(counts)}")
        for remark in past.remarks():
            click.echo(remark, err=True)


def _first_plan(stack: ExitStack, past: PastTree, request: Request, committed: int | None) -> Plan:
    """The plan against the server's tree, valid until the stack is closed."""
    if past.reader.node(request.below) is None:
        raise no_such_znode(request.below, past.reader.zxid)
    server = request.server
    leaves = rewriting.existing if request.only_missing else None
    with rewriting.present_tree(server, committed) as present:
        if not request.other_ensemble:
            require_same_ensemble(past, server, present, present.node_count)
        return stack.enter_context(_planned(present, past, request, leaves))


def _planned(
    present: Rows, past: PastTree, request: Request, leaves: Leaves | None
) -> AbstractContextManager[Plan]:
    wanted = past.reader, request.server, request.below
    return rewriting.planned(present, *wanted, leaves, delete_ephemerals=request.delete_ephemerals)


def _ephemerals(plan: Plan, request: Request) -> dict[str, Any]:
    found = [
        {"path": path, "session": hex(session & (1 << 64) - 1)}
        for path, session in plan.ephemerals.items()
    ]
    if request.delete_ephemerals:
        return {"ephemerals_kept": [], "ephemerals_deleted": found}
    return {"ephemerals_kept": found, "ephemerals_deleted": []}


def _print_ephemerals(plan: Plan, request: Request) -> None:
    """Name the ephemerals that are in the way, and what happens to them."""
    for path, session in plan.ephemerals.items():
        whose = f"session 0x{session & (1 << 64) - 1:x}"
        if request.delete_ephemerals:
            print(f"warning: {whose} is not notified that it loses {printable(path)}")
        else:
            print(f"keep {printable(path)} and the znodes above it: {whose} owns it")


def _way_back(request: Request, zxid: int) -> str:
    """The command that brings back the state of a zxid. If the history cannot, a snapshot is taken
    for it."""
    server = request.server
    with server_history(server) as history:
        present = history.timelines[-1]
        base = base_of(present)
        source = []
        if base is not None and base.zxid <= zxid:
            several = len(history.timelines) > 1
            source = ["--to-zxid", hex(zxid), *["--timeline", present.name] * several]
    if not source or not server.history_retain:
        source = [str(take(server, DEFAULT_FORMAT, None, committed=zxid, by_hand=True).path)]
    what = ["--live"] if request.below == ROOT else ["--path", request.below]
    return shlex.join(["zkd", "restore", *source, *arguments_for(server), *what])


def _report(past: PastTree, request: Request, counts: Counter[str]) -> dict[str, Any]:
    return {
        "source": past.where,
        "zxid": hex(past.reader.zxid),
        **past.chosen(),
        "path": request.below,
        "created": counts[CREATE],
        "changed": counts[CHANGE],
        "deleted": counts[DELETE],
    }


def _summary(counts: Counter[str]) -> str:
    return f"{counts[CREATE]} created, {counts[CHANGE]} changed, {counts[DELETE]} deleted"
