"""`zkd undo`: takes back one author's writes, or all changes of a subtree since a point in time."""

from __future__ import annotations

import os
import shlex
import sys
from contextlib import redirect_stdout
from typing import Final

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.system import rights
from zkd.base.system.termination import unwound_on_sigterm
from zkd.cli import options, restore_live, undo_text
from zkd.cli.restore_live import LINES_SHOWN
from zkd.cli.undo_action import KEEP_NEWER, TAKE_OLDER, ActionUndo, Period
from zkd.ops.archive.history import Moment
from zkd.ops.client.target import Target
from zkd.ops.restore import live, undoing
from zkd.ops.restore.live import Preview, Request
from zkd.ops.restore.past import PastTree, RestoreSource
from zkd.ops.restore.selection import EVERYONE, WriteRange, read_author
from zkd.ops.restore.sequel import ConflictChoices
from zkd.plugins.trees import require_data

Typed = tuple[str, Moment]
_TYPED_MOMENT: Final = options.MomentType(zoned=True, with_text=True)
"""The mark of an undo records the text, because an age means another moment at each run."""


@click.command()
@click.argument("path", type=options.ZNODE)
@options.server()
@click.option(
    "--by", metavar="AUTHOR",
    help="Undo the writes of this login, address or session, such as digest:deploy.",
)  # fmt: skip
@options.since("With --by: undo from this point in time on.", type=_TYPED_MOMENT)
@options.until("With --by: undo up to this point in time.", type=_TYPED_MOMENT)
@click.option(
    "--action", type=options.ACTION,
    help="Undo this action, as the list names it. A name has ranges of zxids, separated by "
    "commas. FIRST..LAST stands for the writes of the session that wrote FIRST. Without LAST, the "
    "range has all later writes of that session. FIRST..LAST+ adds the later connections of the "
    "same author, and AUTHOR@FIRST..LAST has all writes of AUTHOR.",
)  # fmt: skip
@click.option(
    "--conflicts", type=click.Choice([KEEP_NEWER, TAKE_OLDER], case_sensitive=False),
    help="The state for a znode that another client has written since. [default: ask on a "
    "terminal, otherwise newer]",
)  # fmt: skip
@click.option(
    "--take-older", "older", multiple=True, metavar="PATH|AUTHOR",
    help="Take the older state in the conflict at this znode, or in the conflicts with this "
    "author; may be repeated.",
)  # fmt: skip
@options.at(
    "Undo all changes of the subtree after this point in time. That undoes the writes of all "
    "clients, and deletes newer znodes."
)
@options.before("Undo all changes of the subtree from this transaction on.")
@options.timeline()
@options.only_missing("With --at or --before: do not change or delete existing znodes.")
@options.plan()
@options.yes()
@options.as_json(
    "Print a JSON object with the fields of `zkd restore --path`. In addition, authors lists the "
    "ten sessions with the most changes, and other_changes counts the rest. If you must choose an "
    "action, actions has the list. For an action, action has its name, and conflicts has the "
    "author and the chosen state of each conflict. The first 100 conflicts also have their newer "
    "and older states. overwritten lists the znodes in which a client's write was lost while the "
    "command ran. left_out lists the larger actions of which this is a part. If nothing was left "
    "to do, already_undone says who has undone the action, and when."
)
@rights.private()
@unwound_on_sigterm()
def undo(
    path: str,
    target: Target,
    by: str | None,
    since: Typed | None,
    until: Typed | None,
    action: list[WriteRange] | None,
    conflicts: str | None,
    older: tuple[str, ...],
    at: Moment | None,
    before: Moment | None,
    timeline: str | None,
    only_missing: bool,
    plan: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Undo what one author did at and below PATH, and keep what others have done since.

    Run it on the host of a running server, as root or as the server's user. SERVER may be a connect
    string, and PATH is then relative to its chroot.

    Name the author with --by and --since. Otherwise the command lists the recent actions, and
    proposes the last change or the deletion of PATH. It shows its plan, and asks for confirmation.
    Without a terminal, add --yes. The same command again finishes an interrupted undo, or says
    "already undone".

    The writes and the exit status are as for `zkd restore --path`. If a script must choose an
    action, the status is 2.

    \b
    zkd undo /app --plan
    zkd undo /app --by digest:deploy --since 10m --yes
    """
    moment = at or before
    if at and before:
        raise click.UsageError("specify either --at or --before, not both")
    if moment is None and (only_missing or timeline):
        raise click.UsageError("--only-missing and --timeline require --at or --before")
    if moment is not None and (action or conflicts or older or by):
        raise click.UsageError(
            "--at and --before undo the writes of all clients: omit --by, --action, --conflicts "
            "and --take-older"
        )
    period = _period(by, since, until, action)
    _check_server(path, target)
    target, chroot = target.on_this_host()
    path = (chroot + path).rstrip("/") or "/"
    taken = [
        (chroot + text).rstrip("/") or "/" if text.startswith("/") else read_author(text)
        for text in (*older, *[EVERYONE] * (conflicts == TAKE_OLDER))
    ]
    request = Request(
        target.files,
        path,
        only_missing,
        other_ensemble=False,
        delete_ephemerals=False,
        is_undo=True,
        asked=None if action else " ".join([by or "", *(t[0] for t in (since, until) if t)]),
    )
    if moment is None:
        choices = ConflictChoices(frozenset(taken))
        ActionUndo(request, plan, yes, as_json, choices, conflicts is None).run(action or period)
        return
    require_data(request.server)
    source = RestoreSource(None, False, moment, timeline)
    with restore_live.past_of(source, request, plan=plan, quiet=as_json) as past:
        verb = "undoing" if yes and not plan else "would undo"
        what = f"{'deletions' if only_missing else 'changes'} at and below {printable(path)}"
        click.echo(f"{verb} the {what} after 0x{past.reader.zxid:x}", err=as_json)
        if plan:
            _show_plan(past, request, as_json)
        else:
            _undo(past, request, yes, as_json)


def _period(
    by: str | None, since: Typed | None, until: Typed | None, action: list[WriteRange] | None
) -> Period | None:
    """Raise UsageError unless these options are complete."""
    if by is None:
        if since or until:
            raise click.UsageError(
                "--since and --until require --by; to undo the writes of all clients, use --at"
            )
        return None
    if action:
        raise click.UsageError("specify either --by or --action, not both")
    if (author := read_author(by)) in ("", EVERYONE) or since is None:
        raise click.UsageError(
            "--by requires an author and --since, as in --by 10.0.0.5 --since 10m"
        )
    if since[1] == Moment():
        raise click.UsageError("--since requires an earlier point in time, such as 10m")
    return Period(author, since[1], until[1] if until else Moment())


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
        authors = undoing.authors_of(preview, restore_live.warn)
        if not as_json:
            _print_changes(preview, authors, whole=True)
        restore_live.print_plan(preview, as_json, undo_text.author_fields(authors))


def _undo(past: PastTree, request: Request, yes: bool, as_json: bool) -> None:
    with live.previewed(past, request) as preview:
        if (refusal := preview.refusal) is not None:
            raise OperatorError(refusal.text, code=refusal.code)
        authors = undoing.authors_of(preview, restore_live.warn)
        shown = preview.plan
        asks = not yes and preview.plan.size > 0
        if asks or not as_json:
            with redirect_stdout(sys.stderr if asks else sys.stdout):  # beside the question
                _print_changes(preview, authors, whole=False)
                restore_live.print_plan(
                    preview, as_json=False, limit=LINES_SHOWN, with_remains=asks
                )
    if asks:
        options.confirm("Undo this?", "add --yes to carry out this plan")
    with live.prepared(past, request) as job:
        if not yes and not undoing.is_as_shown(job, shown, authors):
            raise undoing.outdated(request.below)
        restore_live.carry_out(job, as_json, undo_text.author_fields(authors), warns=False)


def _print_changes(preview: Preview, authors: undoing.Authors, *, whole: bool) -> None:
    """Print the authors, and for a single znode how the undo changes its value."""
    undo_text.print_authors(authors, whole=whole)
    plan = preview.plan
    is_single = all(step == (live.CHANGE, preview.request.below) for step in plan.steps())
    if is_single and plan.size and not plan.omitted:
        undo_text.print_values(*undoing.values_of(preview), whole=whole)
