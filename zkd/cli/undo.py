"""`zkd undo`: the restore of a subtree from the server's history, with a plan and a question."""

from __future__ import annotations

import os
import shlex
import sys
from contextlib import ExitStack, redirect_stdout
from dataclasses import replace
from typing import Any, Final

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.system import rights
from zkd.base.system.termination import unwound_on_sigterm
from zkd.base.units import plural
from zkd.cli import options, restore, terminal
from zkd.cli.past_trees import data_lines
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import Moment, time_text
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.member_callers import with_callers
from zkd.ops.reasons import reason_fields
from zkd.ops.restore import live, undoing
from zkd.ops.restore.live import Preview, Request
from zkd.ops.restore.past import PastTree, RestoreSource
from zkd.plugins.trees import require_data

LINES_SHOWN: Final = 20
CHARACTERS_SHOWN: Final = 400
"""The limits of the list of znodes, and of the differences of a value. --plan has none."""


@click.command()
@click.argument("path", type=options.ZNODE)
@options.server()
@options.at("Undo all changes of the subtree after this point in time.")
@options.before("Undo all changes of the subtree from this transaction on.")
@options.timeline()
@options.only_missing("With --at or --before: do not change or delete existing znodes.")
@options.plan()
@options.yes()
@options.as_json()
@rights.private()
@unwound_on_sigterm()
def undo(
    path: str,
    target: Target,
    at: Moment | None,
    before: Moment | None,
    timeline: str | None,
    only_missing: bool,
    plan: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Undo the last change or the deletion of the znode PATH.

    The command shows what it would undo and who did it, and asks for confirmation. Without a
    terminal, add --yes. Run it on the host of a running server, as root or as the server's user.

    If the last change of PATH set its data or ACL, only that znode is restored, so a second undo
    repeats the change. If PATH was deleted, its subtree is restored as it was before that session's
    consecutive deletions in it, at most 10 s apart. A creation is not undone.

    With --at or --before, the whole subtree returns to that point in time, and newer znodes are
    deleted.

    The writes, the exit status and the JSON fields are those of `zkd restore --path`. In addition,
    `authors` lists the ten sessions with the most changes, and `other_changes` counts the rest.
    """
    moment = at or before
    if at and before:
        raise click.UsageError("specify either --at or --before, not both")
    if moment is None and (only_missing or timeline):
        raise click.UsageError("--only-missing and --timeline require --at or --before")
    _check_server(path, target)
    request = Request(
        target.files,
        path,
        only_missing,
        other_ensemble=False,
        delete_ephemerals=False,
        is_undo=True,
    )
    with ExitStack() as stack:
        if moment is None:
            opened = restore.before_last_change(request, plan=plan, quiet=as_json)
            past, request, change = stack.enter_context(opened)
            what, warning = str(change), change.warning
        else:
            require_data(request.server)
            source = RestoreSource(None, False, moment, timeline)
            past = stack.enter_context(restore.past_of(source, request, plan=plan, quiet=as_json))
            kind = "deletions" if only_missing else "changes"
            what, warning = f"the {kind} at and below {path} after 0x{past.reader.zxid:x}", None
        verb = "undoing" if yes and not plan else "would undo"
        click.echo(f"{verb} {printable(what)}", err=as_json)
        if warning is not None:
            restore.warn(warning)
        if plan:
            _show_plan(past, request, as_json)
        else:
            _undo(past, request, yes, as_json)


def _check_server(path: str, target: Target) -> None:
    """Raise UsageError if SERVER is a backup, or seems to be meant as a time or as PATH."""
    given = target.given
    if given and not os.path.lexists(given):
        if options.MOMENT.read(given):
            raise click.UsageError(f"specify a point in time with --at {shlex.quote(given)}")
        if options.ZNODE.read(given) and os.path.lexists(path):
            raise click.UsageError(f"there is no {printable(given)}: specify SERVER after PATH")
    if target.stored is not None:
        raise click.UsageError(
            "SERVER is neither a CONFIG nor a data directory; for a backup or a snapshot, run "
            "`zkd restore SOURCE --path PATH`"
        )


def _show_plan(past: PastTree, request: Request, as_json: bool) -> None:
    with live.previewed(past, request) as preview:
        authors = _authors(preview)
        if not as_json:
            _print_changes(preview, authors, whole=True)
        restore.print_plan(preview, as_json, _fields(authors))


def _undo(past: PastTree, request: Request, yes: bool, as_json: bool) -> None:
    with live.previewed(past, request) as preview:
        if (refusal := preview.refusal) is not None:
            raise OperatorError(refusal.text, code=refusal.code)
        authors = _authors(preview)
        asks = not yes and preview.plan.size > 0
        if asks or not as_json:
            with redirect_stdout(sys.stderr if asks else sys.stdout):  # beside the question
                _print_changes(preview, authors, whole=False)
                restore.print_plan(preview, as_json=False, limit=LINES_SHOWN)
    if asks:
        options.confirm("Undo this?", "add --yes to carry out this plan")
    with live.prepared(past, request) as job:
        if not yes:
            undoing.require_unchanged(preview.plan, job.plan, request.below)
        restore.carry_out(job, as_json, _fields(authors), warns=False)


def _authors(preview: Preview) -> undoing.Authors:
    authors, server = undoing.authors_of(preview, restore.warn), preview.request.server
    if not server.history_ask:
        return authors
    asked = with_callers(authors.last, server, server.history_ask, terminal.tell)
    return replace(authors, last=list(asked))


def _print_changes(preview: Preview, authors: undoing.Authors, *, whole: bool) -> None:
    """Print the authors, and for a single znode how the undo changes its value."""
    for entry in authors.last:
        count = authors.counts[entry.session]
        when = f"{'the last ' * (count > 1)}at {time_text(entry.time_ms)}"
        terminal.say(f"{plural(count, 'change')} by {_client(entry)}, {when}")
        if entry.caller is None and entry.author_unknown is not None:
            terminal.say(f"    {entry.author_unknown.text}")
    if authors.other_changes:
        print(f"{plural(authors.other_changes, 'change')} by other sessions")
    plan, request = preview.plan, preview.request
    is_single = request.only_znode or all(
        step == (live.CHANGE, request.below) for step in plan.steps()
    )
    if not (is_single and plan.size) or plan.omitted:
        return
    lines = data_lines(*undoing.values_of(preview))
    shown = lines if whole else [line[:CHARACTERS_SHOWN] for line in lines[:LINES_SHOWN]]
    if shown:
        print("the undo changes the data:", *shown, sep="\n    ")
    if shown != lines:
        print("    ... (--plan shows all)")


def _client(entry: HistoryEntry) -> str:
    if entry.by_server:
        return "the server"
    caller = entry.caller
    known = " from ".join(filter(None, (caller.identity, caller.address))) if caller else ""
    return f"{known or 'an unknown client'} (session {entry.session:#x})"


def _fields(authors: undoing.Authors) -> dict[str, Any]:
    named = [
        {
            "session": hex(entry.session),
            "address": entry.caller and entry.caller.address,
            "identity": entry.caller and entry.caller.identity,
            **reason_fields("author_unknown", entry.author_unknown),
            "changes": authors.counts[entry.session],
            "zxid": hex(entry.zxid),
            "time": time_text(entry.time_ms),
        }
        for entry in authors.last
    ]
    return {"authors": named, "other_changes": authors.other_changes}
