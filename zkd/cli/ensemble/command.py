"""The `zkd ensemble` command group. The default subcommand is `status`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from zkd.cli import options
from zkd.cli.ensemble.change import add, demote, promote, remove, replace
from zkd.cli.ensemble.create import create, install
from zkd.cli.ensemble.recover import fork, recover
from zkd.cli.ensemble.restart import restart, upgrade
from zkd.cli.tables import plain, width_of
from zkd.ops.client.addresses import DEFAULT_PORT
from zkd.ops.client.server_status import all_healthy
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.examination import examine_members
from zkd.ops.ensemble.member import MemberInfo, Survey
from zkd.ops.ensemble.strength import strength_of
from zkd.ops.ensemble.survey import find_witness, survey
from zkd.telemetry.status.problems import Problem


class _StatusByDefault(options.Group):
    """A group whose first word may also be the address of a server."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args or args[0] not in (*self.commands, *ctx.help_option_names):
            args = ["status", *args]
        return super().parse_args(ctx, args)


@click.group(cls=_StatusByDefault)
def ensemble() -> None:
    """Create, inspect, restart or change an ensemble.

    The default COMMAND is `status`: `zkd ensemble -s HOST:PORT` is the same as `zkd ensemble status
    -s HOST:PORT`.
    """


@ensemble.command()
@options.server(options.ANSWER_S)
@options.as_json()
def status(target: Target, as_json: bool) -> None:
    """Show the state of all members of a server's ensemble.

    One address is usually enough. If the members use different client ports that are not in their
    server.N lines, specify all addresses. `zkd ensemble` without a subcommand is the same command.

    Lag is the number of transactions by which a member trails the leader, and ms is its average
    latency. A zkd server reports Disk to other hosts only if 4lw.commands.whitelist includes
    `conf`.

    Exit status: 0 if clients can read and write on every member, otherwise 1. The reasons and
    all problems are printed below the table. A leader with leaderServes=no does not count.
    """
    surveyed = survey(target.server, target)
    find_witness(surveyed, target)
    found = examine_members(target, surveyed)
    if as_json:
        options.print_json(as_object(surveyed) | {"problems": found.problems_json()})
    else:
        print_table(surveyed, found.further())
    raise SystemExit(0 if all_healthy([member.status for member in surveyed.members]) else 1)


for command in (
    create, install, restart, upgrade, add, remove, replace, promote, demote, recover, fork,
):  # fmt: skip
    ensemble.add_command(command)


# -- the table of members --------------------------------------------------------------------------

_UNITS = "KMGT"
TITLES = ("", "Server", "Role", "Zxid", "Lag", "Epoch", "ms", "Version", "Clients", "Disk")
"""The first column has the number of the member; `ms` is its average latency."""
FEED_TITLES = ("Region", "From", "Age")
"""Further columns, if the ensemble has regions or an observer is cut off. `From` is the member that
feeds this member, and `Age` the age of its data."""
_NUMBERS = frozenset({"", "Lag", "Epoch", "ms", "Clients", "Disk", "From", "Age"})


def row(member: MemberInfo) -> list[str]:
    """Return a member's cells; a cell is empty if the member does not report its value."""
    facts = member.status.facts
    latency = facts.get("latency_avg_ms")
    return [
        _text(member.id),
        member.status.server.removesuffix(f":{DEFAULT_PORT}"),
        member.mode or _silence(member),
        _text(facts.get("zxid", facts.get("logged_zxid"))),
        _text(member.lag),
        _text(member.epoch),
        "" if latency is None else f"{latency:.1f}",
        member.version,
        _text(facts.get("connections")),
        "" if member.disk_bytes is None else short_size(member.disk_bytes),
    ]


def feed_row(member: MemberInfo) -> list[str]:
    """Return a member's cells below `FEED_TITLES`."""
    facts = member.status.facts
    age_s = facts.get("data_age_seconds")
    age = "" if age_s is None else f"{age_s:.1f}s"
    return [_text(facts.get("region")), _text(facts.get("fed_by")), age]


def _text(value: object) -> str:
    return "" if value is None else str(value)


def _silence(member: MemberInfo) -> str:
    """Return the text that replaces the role of a member that does not serve."""
    if member.status.other_id is not None:
        return "not queried"
    return "waiting" if member.waits else "no response"


def short_size(count: int) -> str:
    """Bytes as `ls -h` writes them: 512, 4.1M, 31G."""
    value, unit = float(count), ""
    for larger in _UNITS:
        if value < 1000:
            break
        value, unit = value / 1024, larger
    return f"{value:.0f}{unit}" if value >= 10 or not unit else f"{value:.1f}{unit}"


def remarks(ensemble: Survey, further: Sequence[Problem] = ()) -> list[str]:
    """Return the problems of single members, the `further` problems of the verdict, and the number
    of members that may be lost."""
    lines = [
        f"{member.name}: {text}"
        for member in ensemble.members
        for text in filter(None, (member.status.error, *member.status.facts.get("problems", ())))
    ]
    if not ensemble.current:
        lines.append(
            "no server reported the membership: these members are from the configuration file"
            if ensemble.membership.servers
            else "no server reported the other members: specify the CONFIG of a member"
        )
    lines += map(str, further)
    if ensemble.membership.servers:
        lines.append(summary(ensemble))
    return lines


def summary(ensemble: Survey) -> str:
    """The voters that serve, and how many of them may be lost."""
    working = ensemble.working()
    voters = [line.id for line in ensemble.membership.voters()]
    serving = len(working.intersection(voters))
    strength = strength_of(ensemble.membership, working)
    if ensemble.witness is not None:
        return (
            f"{serving} of {len(voters)} voters respond and are serving. Server {ensemble.witness} "
            "has completed a sync, so a quorum exists, but this command did not reach all of it"
        )
    if strength.spare < 0 and working:
        return f"{serving} of {len(voters)} voters are serving, and no member confirms a quorum"
    return f"{serving} of {len(voters)} voters are serving: {strength.lost}"


def as_object(ensemble: Survey) -> dict[str, Any]:
    """Return the object of `zkd ensemble status --json`."""
    spare = strength_of(ensemble.membership, ensemble.working()).spare
    return {
        "version": f"{ensemble.membership.version:x}",
        "current": ensemble.current,
        "may_be_lost": max(0, spare) if ensemble.membership.servers else 0,
        "quorum": spare >= 0 or ensemble.witness is not None
        if ensemble.membership.servers
        else ensemble.members[0].status.usable,
        "members": [member.as_object() for member in ensemble.members],
    }


def print_table(ensemble: Survey, further: Sequence[Problem] = ()) -> None:
    """Print the members and the remarks. Only a terminal gets long names folded."""
    from rich.console import Console
    from rich.table import Table

    console = Console(highlight=False)
    table = Table(box=None, padding=(0, 1, 0, 0), header_style="bold")
    has_feeds = any(
        "region" in member.status.facts or (member.waits and not member.votes)
        for member in ensemble.members
    )
    for title in (*TITLES, *FEED_TITLES) if has_feeds else TITLES:
        table.add_column(
            title,
            justify="right" if title in _NUMBERS else "left",
            overflow="fold",
            no_wrap=title != "Server",
        )
    for server in ensemble.members:
        table.add_row(*map(plain, row(server) + (feed_row(server) if has_feeds else [])))
    if not console.is_terminal:
        console.width = width_of(console, table)
    console.print(table)
    for text in remarks(ensemble, further):
        console.print(plain(text), soft_wrap=True)
