"""`zkd ensemble restart` and `zkd ensemble upgrade`."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.connecting import asking, from_any_member
from zkd.client.access import Access
from zkd.ensemble.member import Ensemble, Member, ids
from zkd.ensemble.order import irreplaceable, order
from zkd.ensemble.rolling import (
    BY_SSH,
    COMMAND_TIMEOUT_S,
    NotBack,
    Rolling,
    on_this_machine,
    settled,
)
from zkd.ensemble.strength import strength_of
from zkd.ensemble.survey import members_of
from zkd.ensemble.template import check

Command = Callable[..., Any]
WAIT_S = 300.0


def numbers(_: click.Context, option: click.Parameter, value: str | None) -> frozenset[int]:
    """The callback of an option or argument such as 1,2,3."""
    try:
        return frozenset(int(one) for one in value.split(",")) if value else frozenset()
    except ValueError:
        raise click.BadParameter(f"{value!r} is not a list of numbers such as 1,2") from None


def _one_at_a_time(command: Command) -> Command:
    """The options that both commands have."""
    for option in (
        click.option("--json", "as_json", is_flag=True, help="Print a JSON object at the end."),
        click.option(
            "--plan", "only_plan", is_flag=True, help="Show the order and the checks; do nothing."
        ),
        click.option(
            "--done", callback=numbers, metavar="N,...",
            help="Leave these servers out. A run that stops says which ones it has restarted.",
        ),
        click.option(
            "--canary", is_flag=True, help="Stop after the first server, to see how it does."
        ),
        click.option(
            "-w", "--wait",
            default=WAIT_S, show_default=True, metavar="SECONDS",
            help="How long a server may take until it has caught up.",
        ),
        click.option(
            "--command-timeout", type=click.FloatRange(min=0, min_open=True),
            default=COMMAND_TIMEOUT_S, show_default=True, metavar="SECONDS",
            help="How long each command may run before it is terminated.",
        ),
        click.option(
            "--undo", metavar="COMMAND",
            help="What takes back your change on a server that does not return, such as an old "
            "configuration; it is restarted again then. {host} and {id} are put in.",
        ),
        click.option(
            "--run", metavar="COMMAND",
            help="What restarts a server; {host} and {id} are put in. "
            f"[default: {BY_SSH}; without ssh on this machine]",
        ),
        asking,
        from_any_member,
    ):  # fmt: skip
        command = option(command)
    return command


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@_one_at_a_time
@click.pass_context
def restart(context: click.Context, /, **options: Any) -> None:
    """Restart all members, one at a time, while clients are served.

    Observers are first, the leader is last: if it runs zkd, it hands over before it stops. The next
    server is stopped only when all serve and have caught up.

    Exit status 0: all have restarted. 1: it stopped at one; how to go on is said there.
    """
    context.exit(_roll("restart", options))


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--install", required=True, metavar="COMMAND",
    help="What installs the new version for one server, before its restart; {host} and {id} are "
    "put in.",
)  # fmt: skip
@_one_at_a_time
@click.pass_context
def upgrade(context: click.Context, /, **options: Any) -> None:
    """Install another version on all members and restart them, one at a time.

    The order, the checks and the exit status are those of `zkd ensemble restart`. The version of
    each server before and after is shown.
    """
    context.exit(_roll("upgrade", options))


def _roll(name: str, options: dict[str, Any]) -> int:
    access: Access = options["access"]
    servers = access.target
    for option in ("run", "install", "undo"):
        if options.get(option) is not None:
            check(options[option], f"--{option}")
    as_json = options["as_json"]
    ensemble, faults = settled(members_of(servers, access), access, access.timeout_s)
    rolling = Rolling(
        access,
        options["run"],
        options.get("install"),
        options["undo"],
        on_this_machine(ensemble.members) if options["run"] is None else None,
        options["wait"],
        lambda text: click.echo(printable(text), err=as_json),
        set(options["done"]),
        command_timeout_s=options["command_timeout"],
    )
    left = order(ensemble, rolling.done)
    faults = [*faults, *_unfit(ensemble, left, rolling.done)]
    commands = [rolling.commands(member) for member in left]
    if options["only_plan"]:
        _show_plan(ensemble, left, commands, faults, as_json=as_json)
        return 1 if faults else 0
    if faults:
        raise OperatorError(
            "no server is restarted: " + "; ".join(faults),
            servers,
            "see `zkd ensemble` until all members serve and keep up",
        )
    stopped = None
    try:
        rolling.go(ensemble, only_one=options["canary"])
    except NotBack as error:
        stopped = error
    finally:
        rest = [one for one in left if one.id not in rolling.done]
        go_on = _go_on(name, servers, options, rolling.done) if rest else ""
        _tell_end(stopped, rest, go_on)
    if as_json:
        click.echo(json.dumps(_result(rolling, rest, stopped, go_on)))
    return 0 if stopped is None else 1


def _unfit(ensemble: Ensemble, left: Sequence[Member], done: set[int]) -> Iterator[str]:
    """What is wrong with restarting these members of this ensemble at all."""
    for sid in sorted(done - set(ids(ensemble.members))):
        yield f"--done names server {sid}, which is no member"
    for one in irreplaceable(ensemble, left):
        yield f"without {one.name} there is no quorum: clients would have to wait while it restarts"


def _show_plan(
    ensemble: Ensemble,
    left: Sequence[Member],
    commands: Sequence[Sequence[str]],
    faults: Sequence[str],
    *,
    as_json: bool,
) -> None:
    if as_json:
        steps = [
            {"id": one.id, "server": one.status.server, "mode": one.mode, "commands": list(run)}
            for one, run in zip(left, commands, strict=True)
        ]
        click.echo(json.dumps({"order": steps, "hindrances": list(faults)}))
        return
    for number, (one, run) in enumerate(zip(left, commands, strict=True), 1):
        click.echo(printable(f"{number}. {one.name}, {one.mode or 'does not serve'}"))
        for command in run:
            click.echo(printable(f"     {command}"))
    click.echo(strength_of(ensemble.membership))
    for fault in faults:
        click.echo(printable(f"not now: {fault}"))


def _go_on(name: str, servers: str, options: dict[str, Any], done: set[int]) -> str:
    """The command that goes on where this one ends."""
    words = ["zkd", "ensemble", name, servers, *options["access"].options()]
    for option in ("install", "run", "undo"):
        if options.get(option) is not None:
            words += [f"--{option}", options[option]]
    if options["wait"] != WAIT_S:
        words += ["--wait", f"{options['wait']:g}"]
    if options["command_timeout"] != COMMAND_TIMEOUT_S:
        words += ["--command-timeout", f"{options['command_timeout']:g}"]
    if done:
        words += ["--done", ",".join(map(str, sorted(done)))]
    return shlex.join(words)


def _tell_end(stopped: NotBack | None, rest: Sequence[Member], go_on: str) -> None:
    """What went wrong, which servers have not restarted, and how to go on with them."""
    lines = []
    if stopped is not None:
        lines += f"{stopped.member.name}: {stopped}".splitlines()
    if rest:
        lines.append(f"not restarted: {', '.join(one.name for one in rest)}")
        lines.append(f"to go on when all serve: {go_on}")
    for line in lines:
        click.echo(printable(line), err=True)


def _result(
    rolling: Rolling, rest: Sequence[Member], stopped: NotBack | None, go_on: str
) -> dict[str, Any]:
    return {
        "restarted": [one.as_object() for one in rolling.restarted],
        "left": [one.id for one in rest],
        "stopped_at": None if stopped is None else stopped.member.id,
        "error": None if stopped is None else str(stopped),
        "go_on": go_on or None,
    }
