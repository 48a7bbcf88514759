"""`zkd ensemble add`, `remove`, `replace`, `promote` and `demote`: one `reconfig` request each."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import click

from zkd.base.escape import printable
from zkd.cli import options, terminal
from zkd.config.servers import OBSERVER, PARTICIPANT, Membership
from zkd.config.tls.contexts import sets_of
from zkd.ops.client.target import Target
from zkd.ops.ensemble import changes
from zkd.ops.ensemble.changes import Grouping, MembershipChange
from zkd.ops.ensemble.member import MemberInfo
from zkd.ops.ensemble.reconfigure import (
    ALLOW_PLAIN,
    ChangePlan,
    Make,
    carry_out,
    plain_change,
    plan_of,
    source_for,
    wait_for_all,
    write_first_configuration,
)
from zkd.ops.ensemble.strength import strength_of
from zkd.ops.ensemble.survey import members_of
from zkd.ops.reasons import reason_lists

_LINE = "HOST:QUORUM_PORT:ELECTION_PORT[:observer][;CLIENT_PORT]"
_changing = options.together(
    options.server(options.ANSWER_S, argument=False),
    options.plan("Show the quorum, ports, lag and any objections to the change; change nothing."),
    options.as_json(),
)
_allow_plain = click.option(
    ALLOW_PLAIN, "allow_plain", is_flag=True,
    help="Allow the new server a plaintext client port even though no member has one.",
)  # fmt: skip
_in_group = options.together(
    click.option("--group", type=int, help="The server's group, if the ensemble uses groups."),
    click.option("--weight", type=click.IntRange(0), help="The server's weight in its group."),
)
_write = options.Shared("--write", name="file", type=options.FILE, metavar="FILE")


@click.command()
@click.argument("lines", metavar=f"N={_LINE}...", nargs=-1, required=True)
@_write(
    "Write the initial configuration for the new server, based on the CONFIG in --server; do not "
    "add the server yet.",
)
@_allow_plain
@_in_group
@_changing
def add(lines: tuple[str, ...], file: Path | None, **given: Any) -> None:
    """Add running servers that have caught up with the leader.

    First start the new server with the configuration that --write generates. It connects as an
    observer and receives all data. Then run this command to give the server its role. Quote a
    server line that contains a semicolon.

    Membership changes require reconfigEnabled=true on all servers, and either WRITE permission on
    /zookeeper/config or a superuser. It is normal for a quorum port to be reported as closed: only
    voters and members of a region listen on it.

    \b
    zkd ensemble add 4=zk4:2888:3888 -s zk1 --plan
    """
    place = Grouping(given.pop("group"), given.pop("weight"))

    def make(before: Membership, port: int | None) -> MembershipChange:
        return changes.add(before, [changes.read_line(line, port) for line in lines], place)

    if file is not None and len(lines) != 1:
        raise click.UsageError("--write requires exactly one new server")
    _join(file, make, **given)


@click.command()
@click.argument("numbers", metavar="N...", type=click.IntRange(0, 255), nargs=-1, required=True)
@_changing
def remove(numbers: tuple[int, ...], **given: Any) -> None:
    """Remove servers from the ensemble.

    Stop the servers afterwards. If the leader is removed, another server takes over.
    """
    _run(lambda before, _: changes.remove(before, numbers), **given)


@click.command()
@click.argument("number", metavar="N", type=click.IntRange(0, 255))
@click.argument("line", metavar=f"[N=]{_LINE}")
@_write(
    "Write the initial configuration for the new server, based on the CONFIG in --server. If the "
    "new server reuses ID N on another host, the lost server N is removed now.",
)
@_allow_plain
@_in_group
@_changing
def replace(number: int, line: str, file: Path | None, **given: Any) -> None:
    """Replace server N with another server.

    If the new server has its own ID, start it first, as for `zkd ensemble add`. The replacement is
    then a single step.

    With the same ID and the same host, the command changes the ports of server N while it runs.

    A new server on another host can reuse ID N only if server N is lost. In that case --write
    removes server N and prints the command that adds the new server.
    """
    place = Grouping(given.pop("group"), given.pop("weight"))

    def make(before: Membership, port: int | None) -> MembershipChange:
        new = changes.read_line(line, port, number)
        if file is not None and changes.moves(before, number, new):
            return changes.vacate(before, number, new, place)
        return changes.substitute(before, number, new, place)

    _join(file, make, **given)


@click.command()
@click.argument("number", metavar="N", type=click.IntRange(0, 255))
@_in_group
@_changing
def promote(number: int, **given: Any) -> None:
    """Promote an observer to a voter."""
    place = Grouping(given.pop("group"), given.pop("weight"))
    _run(lambda before, port: changes.give_role(before, number, PARTICIPANT, port, place), **given)


@click.command()
@click.argument("number", metavar="N", type=click.IntRange(0, 255))
@_changing
def demote(number: int, **given: Any) -> None:
    """Demote a voter to an observer. If it is the leader, another server takes over."""
    _run(lambda before, port: changes.give_role(before, number, OBSERVER, port), **given)


def _join(
    file: Path | None, make: Make, target: Target, allow_plain: bool, plan: bool, as_json: bool
) -> None:
    """Make a change by which a server joins, or with `file` write the server's first configuration.
    A lost member leaves first if the new server gets its number on another host."""
    if file is None:
        _run(make, target, plan, as_json, allow_plain)
        return
    source = source_for(file, target.server)
    change = plain_change(make, members_of(target.server, target), target, allow_plain=allow_plain)
    if change.successor is None:
        line = change.joining[0]
        write_first_configuration(file, source, change.before, line)
        click.echo(printable(f"wrote {file}: start server {line.id} with it, then add it"))
        stores = sets_of(target.config) if target.config is not None else []
        for path in dict.fromkeys(store.settings.key_store_location for store in stores):
            click.echo(printable(f"it needs a certificate for {line.addresses[0].host} in {path}"))
        return
    _run(make, target, plan, as_json, allow_plain)
    if plan:
        return
    line, place = change.successor
    write_first_configuration(file, source, change.after, line)
    words = ["zkd", "ensemble", "add", f"{line.id}={line}", *target.options()]
    words += [ALLOW_PLAIN] if allow_plain else []
    for name, value in (("--group", place.group), ("--weight", place.weight)):
        words += [] if value is None else [name, str(value)]
    text = f"wrote {file}: start the new server {line.id} with it, then: {shlex.join(words)}"
    click.echo(printable(text), err=as_json)


def _run(make: Make, target: Target, plan: bool, as_json: bool, allow_plain: bool = True) -> None:
    """Show a change and make it, or exit with status 1. Commands without the option for
    `allow_plain` keep the ports of a line."""
    planned = plan_of(make, members_of(target.server, target), target, allow_plain=allow_plain)
    report = planned.as_object()
    if not as_json:
        _show(planned)
    if not plan and not planned.refused:
        version = carry_out(planned, target)
        late = wait_for_all(planned, target)
        report |= {"version": f"{version:x}", **reason_lists("late", late)}
        if not as_json:
            click.echo(f"done: the configuration has version {version:x}")
            for text in (*map(str, late), *_afterwards(planned.change)):
                click.echo(printable(text))
    elif planned.refused and not as_json:
        click.echo("nothing was changed", err=True)
    if as_json:
        options.print_json(report)
    if planned.refused:
        raise SystemExit(1)


def _show(plan: ChangePlan) -> None:
    for joiner in plan.joiners:
        click.echo(printable(f"server {joiner.line.id}: {joiner.line}"))
        member = joiner.member
        lag = "" if member.lag is None else f", {member.lag or 'no'} transactions behind the leader"
        click.echo(printable(f"  client port    {member.mode or _state(member)}{lag}"))
        for reached in joiner.reached:
            address = reached.address
            click.echo(f"  election port  {address.election_port} {reached.election}")
            click.echo(f"  quorum port    {address.quorum_port} {reached.quorum}")
    for sid in plan.change.leaving:
        click.echo(printable(f"server {sid} leaves: {plan.change.before.servers[sid]}"))
    click.echo(f"before: {strength_of(plan.change.before)}")
    click.echo(f"after:  {strength_of(plan.change.after)}")
    for remark in changes.remarks(plan.change):
        click.echo(f"note: {remark}")
    for reason in plan.refused:
        click.echo(terminal.with_code(f"refused: {reason}", reason.code), err=True)


def _state(member: MemberInfo) -> str:
    return "open, but not serving" if member.waits else member.status.error or ""


def _afterwards(change: MembershipChange) -> list[str]:
    """Return the steps that remain for the operator."""
    gone = ", ".join(map(str, change.leaving))
    new = [line.id for line in change.joining if line.id not in change.before.servers]
    if change.successor is not None:
        return [f"server {gone} is no longer a member: never start the old server again"]
    steps = [f"stop server {gone}: it is no longer a member"] if gone else []
    if gone or new:
        steps.append("update the connect strings of the clients")
        steps.append(
            "a server that cannot write its zoo.cfg keeps the old server lines there, and uses "
            "the new lines from its dataDir"
        )
    return steps
