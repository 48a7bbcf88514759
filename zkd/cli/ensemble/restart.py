"""`zkd ensemble restart` and `zkd ensemble upgrade`."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import click

from zkd.base.errors import OperatorError, Reason
from zkd.base.escape import printable
from zkd.cli import options, terminal
from zkd.ops.client.target import Target
from zkd.ops.ensemble.member import MemberInfo, Survey
from zkd.ops.ensemble.rolling import BY_SSH, COMMAND_TIMEOUT_S, WAIT_S, NotBack, Rolling
from zkd.ops.ensemble.strength import strength_of
from zkd.ops.reasons import one_line, reason_lists


def _numbers(_: click.Context, option: click.Parameter, value: str | None) -> set[int]:
    """Parse a list such as 1,2,3."""
    try:
        return {int(part) for part in value.split(",")} if value else set()
    except ValueError:
        raise click.BadParameter(f"{value!r} is not a list of numbers such as 1,2") from None


_one_at_a_time = options.together(
    options.server(options.ANSWER_S),
    click.option(
        "--run", metavar="COMMAND",
        help="Command that restarts a server; {host} and {id} are substituted. A member that "
        "merely does not answer is not taken as restarted. [default: "
        f"{BY_SSH}; without ssh for this host]",
    ),
    click.option(
        "--rollback", "undo", metavar="COMMAND",
        help="Command that reverts your change, such as a new configuration, on a server that "
        "does not come back. The server is then restarted again. {host} and {id} are substituted.",
    ),
    click.option(
        "--command-timeout", "command_timeout_s", type=options.DURATION,
        default=f"{COMMAND_TIMEOUT_S:g}s", show_default=True,
        help="How long each command may run before it is terminated.",
    ),
    options.wait(
        "How long to wait for a server to catch up.",
        name="wait_s", type=options.DURATION_OR_0, default=f"{WAIT_S:g}s",
    ),
    click.option("--canary", is_flag=True, help="Stop after the first server, to check it."),
    click.option(
        "--done", callback=_numbers, metavar="N,...",
        help="Skip these servers. An interrupted run prints the servers that it has restarted.",
    ),
    options.plan("Show the order and the checks; change nothing."),
    options.as_json("Print a JSON object at the end."),
)  # fmt: skip


@click.command()
@_one_at_a_time
def restart(**given: Any) -> None:
    """Perform a rolling restart: restart the members one at a time while clients are served.

    Observers are restarted first and the leader last. A zkd leader transfers leadership before it
    stops. The next server is stopped only when all members are serving and have caught up.

    {host} is the host name in the server.N line. Without --run, each server must be the systemd
    service zkd, and ssh must work without prompting.

    Exit status: 0 if all members were restarted, 1 if the run stopped at a member. The command then
    prints how to resume.

    \b
    zkd ensemble restart -s zk1
    """
    raise SystemExit(_roll("restart", **given))


@click.command()
@click.option(
    "--install", required=True, metavar="COMMAND",
    help="Command that installs the new version for one server before its restart; {host} and "
    "{id} are substituted.",
)  # fmt: skip
@_one_at_a_time
def upgrade(**given: Any) -> None:
    """Perform a rolling upgrade: install another version and restart, one member at a time.

    The order, the checks and the exit status are the same as for `zkd ensemble restart`. The
    command prints each server's version before and after.

    \b
    zkd ensemble upgrade -s zk1 --canary \\
      --install 'ssh {host} pip install /srv/zkd'
    """
    raise SystemExit(_roll("upgrade", **given))


def _roll(
    name: str, target: Target, canary: bool, plan: bool, as_json: bool, **settings: Any
) -> int:
    rolling = Rolling(
        replace(target, restarts=True),
        tell=lambda text: click.echo(printable(text), err=as_json),
        **settings,
    )
    ensemble, left, faults = rolling.prepare()
    if plan:
        _show_plan(rolling, ensemble, left, faults, as_json)
        return 1 if faults else 0
    if faults:
        raise OperatorError(
            f"no server was restarted: {one_line(faults)}",
            target.server,
            "wait until `zkd ensemble` shows that all members are serving and have caught up",
            code="ensemble_unhealthy",
        )
    stopped = None
    try:
        rolling.go(ensemble, only_one=canary)
    except NotBack as error:
        stopped = error
    finally:
        rest = [member for member in left if member.id not in rolling.done]
        go_on = _go_on(name, rolling) if rest else ""
        lines = []
        if stopped is not None:
            lines = f"{stopped.member.name}: {stopped}".splitlines()
            lines.append(terminal.code_line(stopped.code))
        if rest:
            lines.append(f"not restarted: {', '.join(member.name for member in rest)}")
            lines.append(f"to resume when all members are serving: {go_on}")
        for line in lines:
            click.echo(printable(line), err=True)
    if as_json:
        result = {
            "restarted": [member.as_object() for member in rolling.restarted],
            "left": [member.id for member in rest],
            "stopped_at": None if stopped is None else stopped.member.id,
            "error": None if stopped is None else str(stopped),
            "code": None if stopped is None else stopped.code,
            "go_on": go_on or None,
        }
        options.print_json(result)
    return 0 if stopped is None else 1


def _show_plan(
    rolling: Rolling,
    ensemble: Survey,
    left: Sequence[MemberInfo],
    faults: Sequence[Reason],
    as_json: bool,
) -> None:
    commands = [rolling.commands(member) for member in left]
    if as_json:
        steps = [
            {
                "id": member.id,
                "server": member.status.server,
                "mode": member.mode,
                "commands": list(run),
            }
            for member, run in zip(left, commands, strict=True)
        ]
        options.print_json({"order": steps, **reason_lists("hindrances", faults)})
        return
    for number, (server, run) in enumerate(zip(left, commands, strict=True), 1):
        click.echo(printable(f"{number}. {server.name}, {server.mode or 'not serving'}"))
        for command in run:
            click.echo(printable(f"     {command}"))
    click.echo(strength_of(ensemble.membership))
    for fault in faults:
        click.echo(terminal.with_code(f"blocked: {fault}", fault.code))


def _go_on(name: str, rolling: Rolling) -> str:
    """Return the command that continues where this one ends."""
    words = ["zkd", "ensemble", name, rolling.access.server, *rolling.access.options()]
    for option, command in rolling.templates().items():
        words += [option, command]
    if rolling.wait_s != WAIT_S:
        words += ["--wait", f"{rolling.wait_s:g}"]
    if rolling.command_timeout_s != COMMAND_TIMEOUT_S:
        words += ["--command-timeout", f"{rolling.command_timeout_s:g}"]
    if rolling.done:
        words += ["--done", ",".join(map(str, sorted(rolling.done)))]
    return shlex.join(words)
