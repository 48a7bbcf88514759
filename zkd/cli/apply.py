"""`zkd apply`: makes data, ACLs and quotas match a YAML file."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Final

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.units import plural
from zkd.cli import options, terminal
from zkd.cli.past_trees import data_lines
from zkd.cli.progress import bar
from zkd.cli.undo_text import CHARACTERS_SHOWN
from zkd.config.declaration import read_declaration
from zkd.ops.client.access import connected, longest_request
from zkd.ops.client.session import ZkError
from zkd.ops.client.subtree.applying import Applier
from zkd.ops.client.subtree.describing import describe
from zkd.ops.client.subtree.drift import Drift, PlannedChange
from zkd.ops.client.target import Target
from zkd.ops.client.text import data_object, explain

_DATA_LINES: Final = 40
"""The changed lines of one value that a plan shows. They fill a screen."""
_NOTES: Final = {
    "no_auth": "this session lacks a permission to change {}",
    "lockout": "the file denies this session the read or the admin permission on {}",
    "unreadable": "this session may not read {}; such a subtree is left as it is",
    "ephemeral": "the ACL differs on {}, but an ephemeral znode belongs to its client",
    "masked": "password hashes were not compared on {}; that requires the admin permission",
    "not_enforced": "the quota of {} is not enforced; set enforceQuota=true on all servers",
    "enforcement_unknown": "the quota of {} requires enforceQuota=true; -s CONFIG checks that",
}


@click.command()
@click.argument("file", type=options.FILE)
@options.server(options.SESSION_S)
@options.plan("Show the old and new values; change nothing.")
@options.yes()
@click.option("--force", is_flag=True, help="Accept a lockout of this session, or a likely NoAuth.")
@click.option(
    "--create-from", "top", type=options.ZNODE,
    help="Write a new FILE with the ACLs and quotas of this subtree; change no znode.",
)  # fmt: skip
@options.as_json("Print a JSON object with plan, drift, changes, notes and undo.")
def apply(
    file: Path, target: Target, plan: bool, yes: bool, force: bool, top: str | None, as_json: bool
) -> None:
    """Make the data, ACLs and quotas that the YAML file FILE names match that file.

    The command shows its plan, and asks for confirmation. It deletes no znode, and prints the
    `zkd undo` command that reverts its changes. It also works on Apache ZooKeeper.

    Exit status: 1 if --plan finds a difference, or if an ACL hides a part of a subtree.
    """
    if top and plan:
        raise click.UsageError("specify either --create-from or --plan, not both")
    if top:
        with connected(target) as client:
            count = describe(client, top, file)
        text = f"wrote {plural(count, 'znode')} to {printable(str(file))}"
        return options.print_result(as_json, {"file": str(file), "znodes": count}, text)
    declaration, undo = read_declaration(file), []
    with connected(target) as client:
        drift = Drift(client, declaration, target.config)
        with bar(as_json) as progress:
            drift.find(progress)
        applier, asks = Applier(drift, longest_request(target)), not (plan or yes)
        if drift.changes:
            applier.try_acls(only_unusual=plan)
        for change in drift.changes if asks or not as_json else ():
            click.echo("\n    ".join(_lines(change)), err=asks)
        for reason, (count, first) in drift.notes.items():
            terminal.warn(_NOTES[reason].format(first + f" and {count - 1:,} more" * (count > 1)))
        if drift.changes and not plan:
            if not force:
                _require_access(drift)
            if asks:
                options.confirm("Apply this?", "add --yes to carry out this plan")
            undo = _write(applier, as_json)
    _print_result(drift, undo, plan=plan, as_json=as_json)
    raise SystemExit(int("unreadable" in drift.notes or (plan and bool(drift.changes))))


def _require_access(drift: Drift) -> None:
    for code in ("no_auth", "lockout"):
        if code in drift.notes:
            what = f"nothing was changed: {_NOTES[code].format(drift.notes[code][1])}"
            mend = "log in as another user, grant this user the permission, or add --force"
            raise OperatorError(what, "", mend, code=code)


def _write(applier: Applier, as_json: bool) -> list[str]:
    try:
        with bar(as_json) as progress:
            applier.write(progress)
    except ZkError as error:
        steps = ["fix the cause, and repeat the command to finish", *applier.undo_commands()]
        mend = "; to revert it: ".join(steps)
        what = f"the file may be partly applied: {explain(error)}"
        raise OperatorError(what, "", mend, code=error.name) from None
    return applier.undo_commands()


def _lines(change: PlannedChange) -> Iterator[str]:
    """Yield the heading of a change, and its old and new value."""
    old, new = change.old or ("(other ACLs)" if change.example else None), change.new
    which = f", on {plural(change.znodes, 'znode')} such as {change.example}"
    yield printable(f"{change.path}: {change.kind}{which if change.example else ''}")
    if isinstance(new, bytes):
        lines = data_lines(old if isinstance(old, bytes) else None, new)
        yield from (shown := [line[:CHARACTERS_SHOWN] for line in lines[:_DATA_LINES]])
        if shown != lines:
            yield "... (--json has the whole values)"
    elif new is not None:
        if old is not None:
            yield f"- {_value_text(old)}"
        yield f"+ {_value_text(new)}{' (with another password hash)' * (old == new)}"


def _value_text(value: object) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{key}: {limit}" for key, limit in value.items()) or "no limits"
    return printable(str(value))


def _print_result(drift: Drift, undo: list[str], *, plan: bool, as_json: bool) -> None:
    changes = [
        {key: data_object(one) if isinstance(one, bytes) else one for key, one in fields.items()}
        for fields in map(asdict, drift.changes)
    ]
    notes = {
        key: {"znodes": count, "example": first} for key, (count, first) in drift.notes.items()
    }
    head = {"plan": plan, "drift": bool(changes) or "unreadable" in notes, "changes": changes}
    total = plural(sum(change.znodes for change in drift.changes), "change")
    text = f"{'planned' if plan else 'applied'}: {total}" if changes else "no changes"
    lines = (f"to revert this: {command}" for command in undo)
    options.print_result(as_json, head | {"notes": notes, "undo": undo}, text, *lines)
