"""The `zkd ensemble` command group. The default subcommand is `status`."""

from __future__ import annotations

import click

from zkd.cli import options
from zkd.cli.ensemble.change import add, demote, promote, remove, replace
from zkd.cli.ensemble.create import create, install
from zkd.cli.ensemble.recover import fork, recover
from zkd.cli.ensemble.restart import restart, upgrade
from zkd.cli.ensemble.table import as_object, print_table
from zkd.ops.client.target import Target
from zkd.ops.ensemble.survey import survey


class _StatusByDefault(click.Group):
    """A group whose first word may also be the address of a server."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args or args[0] not in (*self.commands, *ctx.help_option_names):
            args = ["status", *args]
        return super().parse_args(ctx, args)


@click.group(cls=_StatusByDefault)
def ensemble() -> None:
    """Create, inspect, restart or change an ensemble.

    The default COMMAND is `status`: `zkd ensemble HOST:PORT` is the same as `zkd ensemble status
    HOST:PORT`.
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

    Exit status: 0 if clients can read and write on every member, otherwise 1. The reasons are
    printed below the table.
    """
    found = survey(target.server, target)
    if as_json:
        options.print_json(as_object(found))
    else:
        print_table(found)
    raise SystemExit(0 if all(one.status.usable for one in found.members) else 1)


for command in (
    create, install, restart, upgrade, add, remove, replace, promote, demote, recover, fork,
):  # fmt: skip
    ensemble.add_command(command)
