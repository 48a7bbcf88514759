"""`zkd ensemble add`, `remove`, `replace`, `promote` and `demote`: one `reconfig` request each."""

from __future__ import annotations

import json
import os
import shlex
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.connecting import asking
from zkd.client.access import Access
from zkd.client.addresses import config_in
from zkd.config import properties
from zkd.config.servers import OBSERVER, PARTICIPANT, Membership, ServerLine
from zkd.ensemble import changes
from zkd.ensemble.changes import MembershipChange, Place
from zkd.ensemble.client_ports import ALLOW_PLAIN
from zkd.ensemble.first_configuration import for_new_server
from zkd.ensemble.member import Member
from zkd.ensemble.reconfigure import Make, Plan, carry_out, plain_change, plan_of, wait_for_all
from zkd.ensemble.strength import strength_of
from zkd.ensemble.survey import members_of
from zkd.tls.sets import sets_of

Command = Callable[..., Any]
_LINE = "HOST:QUORUM_PORT:ELECTION_PORT[:observer][;CLIENT_PORT]"


def _changing(command: Command) -> Command:
    """The options that all of these commands have."""
    for option in (
        click.option("--json", "as_json", is_flag=True, help="Print a JSON object."),
        click.option(
            "--plan", "only_plan", is_flag=True,
            help="Show quorum, ports and lag, and what is wrong with the change; change nothing.",
        ),
        asking,
        click.option(
            "-s", "--server", "servers",
            metavar="HOST:PORT,...|CONFIG",
            help="One member or more.",
        ),
    ):  # fmt: skip
        command = option(command)
    return command


_allow_plain = click.option(
    ALLOW_PLAIN, "allow_plain", is_flag=True,
    help="Let the new server have a client port without TLS, although no member has one.",
)  # fmt: skip


def _in_group(command: Command) -> Command:
    """The options of new voters."""
    for option in (
        click.option("--weight", type=click.IntRange(0), help="Its weight in the group."),
        click.option("--group", type=int, help="Its group, if the ensemble has groups."),
    ):
        command = option(command)
    return command


_SETTINGS = {"help_option_names": ["-h", "--help"]}


@click.command(context_settings=_SETTINGS)
@click.argument("lines", metavar=f"N={_LINE}...", nargs=-1, required=True)
@click.option(
    "--write", "file", type=click.Path(path_type=Path), metavar="FILE",
    help="Write the configuration with which the new server has to start, made of the CONFIG in "
    "--server; add nothing yet.",
)  # fmt: skip
@_allow_plain
@_in_group
@_changing
@click.pass_context
def add(
    context: click.Context, /, lines: tuple[str, ...], file: Path | None, **options: Any
) -> None:
    """Add servers that run and are up to date.

    Start a new server first, with the configuration that --write makes: as an observer it gets all
    data. This command then gives it its role. Quote a line with a semicolon.
    """
    place = Place(options.pop("group"), options.pop("weight"))

    def make(before: Membership, port: int | None) -> MembershipChange:
        return changes.add(before, [changes.read_line(one, port) for one in lines], place)

    if file is not None:
        if len(lines) != 1:
            raise click.UsageError("--write needs one new server")
        _write_first(file, make, options["access"], allow_plain=options["allow_plain"])
        return
    context.exit(_run(make, **options))


@click.command(context_settings=_SETTINGS)
@click.argument("numbers", metavar="N...", type=click.IntRange(0, 255), nargs=-1, required=True)
@_changing
@click.pass_context
def remove(context: click.Context, /, numbers: tuple[int, ...], **options: Any) -> None:
    """Remove servers from the ensemble.

    Stop them afterwards. If the leader is among them, another server takes over.
    """
    context.exit(_run(lambda before, _: changes.remove(before, numbers), **options))


@click.command(context_settings=_SETTINGS)
@click.argument("number", metavar="N", type=click.IntRange(0, 255))
@click.argument("line", metavar=f"[N=]{_LINE}")
@click.option(
    "--write", "file", type=click.Path(path_type=Path), metavar="FILE",
    help="Write the configuration with which the new server has to start, made of the CONFIG in "
    "--server. If it shall have the number N on another host, server N, which is lost, leaves now.",
)  # fmt: skip
@_allow_plain
@_in_group
@_changing
@click.pass_context
def replace(
    context: click.Context, /, number: int, line: str, file: Path | None, **options: Any
) -> None:
    """Put another server in the place of server N.

    A new server with a number of its own runs already, as for `zkd ensemble add`: then this is one
    step. With the number N and the same host, server N itself gets other ports while it runs.

    On another host a new server can get the number N if server N is lost. --write lets server N
    leave, and shows the command with which the new one joins.
    """
    place = Place(options.pop("group"), options.pop("weight"))

    def make(before: Membership, port: int | None) -> MembershipChange:
        new = changes.read_line(line, port, number)
        if file is not None and changes.moves(before, number, new):
            return changes.vacate(before, number, new, place)
        return changes.substitute(before, number, new, place)

    if file is None:
        context.exit(_run(make, **options))
    context.exit(_write_successor(file, make, **options))


@click.command(context_settings=_SETTINGS)
@click.argument("number", metavar="N", type=click.IntRange(0, 255))
@_in_group
@_changing
@click.pass_context
def promote(context: click.Context, /, number: int, **options: Any) -> None:
    """Give an observer a vote."""
    place = Place(options.pop("group"), options.pop("weight"))
    context.exit(
        _run(
            lambda before, port: changes.give_role(before, number, PARTICIPANT, port, place),
            **options,
        )
    )


@click.command(context_settings=_SETTINGS)
@click.argument("number", metavar="N", type=click.IntRange(0, 255))
@_changing
@click.pass_context
def demote(context: click.Context, /, number: int, **options: Any) -> None:
    """Make a voter an observer. If it leads, another server takes over."""
    context.exit(
        _run(lambda before, port: changes.give_role(before, number, OBSERVER, port), **options)
    )


def _write_first(file: Path, make: Make, access: Access, *, allow_plain: bool) -> None:
    """Write the first configuration of the server that joins by this change. OperatorError."""
    source = _source(file, access.target)
    change = plain_change(make, members_of(access.target, access), access, allow_plain=allow_plain)
    _write(file, source, change.before, change.joining[0])
    click.echo(printable(f"wrote {file}: start server {change.joining[0].id} with it, then add it"))
    if access.config is not None:
        host = change.joining[0].addresses[0].host
        for path in dict.fromkeys(
            one.settings.key_store_location for one in sets_of(access.config)
        ):
            click.echo(printable(f"it needs a certificate for {host} in {path}"))


def _write_successor(file: Path, make: Make, **options: Any) -> int:
    """The same for `replace`. A member that is lost leaves if the new server shall have its number
    on another host."""
    access: Access = options["access"]
    servers = access.target
    source = _source(file, servers)
    allow_plain = options["allow_plain"]
    change = plain_change(make, members_of(servers, access), access, allow_plain=allow_plain)
    if change.successor is None:
        _write_first(file, make, access, allow_plain=allow_plain)
        return 0
    line, place = change.successor
    status = _run(make, **options)
    if status or options["only_plan"]:
        return status
    _write(file, source, change.after, line)
    words = ["zkd", "ensemble", "add", f"{line.id}={line}", *access.options()]
    words += [ALLOW_PLAIN] if allow_plain else []
    for name, value in (("--group", place.group), ("--weight", place.weight)):
        words += [] if value is None else [name, str(value)]
    text = f"wrote {file}: start the new server {line.id} with it, then: {shlex.join(words)}"
    click.echo(printable(text), err=options["as_json"])
    return 0


def _source(file: Path, servers: str) -> Path:
    """The configuration of which the first one of a new server is made."""
    source = config_in(servers)
    if source is None:
        raise click.UsageError("--write needs the CONFIG of a member in -s")
    if file.exists():
        raise OperatorError("there is such a file already", str(file), "choose another name")
    if not os.access(file.absolute().parent, os.W_OK):
        where = str(file.absolute().parent)
        raise OperatorError("no file can be written here", where, "choose another folder")
    return source


def _write(file: Path, source: Path, membership: Membership, line: ServerLine) -> None:
    text = properties.decode(source.read_bytes())
    file.touch(0o600)  # there may be secrets in it
    shutil.copymode(source, file)
    file.write_text(for_new_server(text, membership, line))


def _run(make: Make, **options: Any) -> int:
    access: Access = options["access"]
    only_plan, as_json = options["only_plan"], options["as_json"]
    allow_plain = options.get("allow_plain", True)  # other commands keep the ports of a line
    plan = plan_of(make, members_of(access.target, access), access, allow_plain=allow_plain)
    found = plan.as_object()
    if not as_json:
        _show(plan)
    if not only_plan and not plan.refused:
        version = carry_out(plan, access)
        found["version"] = f"{version:x}"
        late = wait_for_all(plan, access)
        found["late"] = late
        if not as_json:
            click.echo(f"done: the configuration has version {version:x}")
            for text in (*late, *_afterwards(plan.change)):
                click.echo(printable(text))
    elif plan.refused and not as_json:
        click.echo("nothing was changed", err=True)
    if as_json:
        click.echo(json.dumps(found))
    return 1 if plan.refused else 0


def _show(plan: Plan) -> None:
    for one in plan.joiners:
        click.echo(printable(f"server {one.line.id}: {one.line}"))
        member = one.member
        lag = "" if member.lag is None else f", {member.lag or 'no'} transactions behind the leader"
        click.echo(printable(f"  client port    {member.mode or _state(member)}{lag}"))
        for reached in one.reached:
            address = reached.address
            click.echo(f"  election port  {address.election_port} {reached.election}")
            click.echo(f"  quorum port    {address.quorum_port} {reached.quorum}")
    for sid in plan.change.leaving:
        click.echo(printable(f"server {sid} leaves: {plan.change.before.servers[sid]}"))
    click.echo(f"before: {strength_of(plan.change.before)}")
    click.echo(f"after:  {strength_of(plan.change.after)}")
    for text in changes.remarks(plan.change):
        click.echo(f"note: {text}")
    for text in plan.refused:
        click.echo(printable(f"refused: {text}"), err=True)


def _state(member: Member) -> str:
    return "open, but it does not serve" if member.waits else member.status.error or ""


def _afterwards(change: MembershipChange) -> list[str]:
    """What is left to do for the operator."""
    gone = ", ".join(map(str, change.leaving))
    new = [line.id for line in change.joining if line.id not in change.before.servers]
    if change.successor is not None:
        return [f"server {gone} does not count any more: never start it again"]
    found = [f"stop server {gone}: it does not count any more"] if gone else []
    if gone or new:
        found.append("write the new addresses into the connect strings of the clients")
        found.append(
            "a server that may not write its zoo.cfg keeps the old server lines there, and uses "
            "the new ones from its dataDir"
        )
    return found
