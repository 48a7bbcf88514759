"""The commands of `zkd ensemble`; without the name of one it is `status`."""

from __future__ import annotations

import click

from zkd.cli import options
from zkd.cli.ensemble.change import add, demote, promote, remove, replace
from zkd.cli.ensemble.create import create, install
from zkd.cli.ensemble.recover import fork, recover
from zkd.cli.ensemble.restart import restart, upgrade
from zkd.cli.ensemble.table import as_object, print_table
from zkd.client.target import Target
from zkd.ensemble.survey import survey


class _StatusByDefault(click.Group):
    """A group whose first word may also be the address of a server."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args or args[0] not in (*self.commands, *ctx.help_option_names):
            args = ["status", *args]
        return super().parse_args(ctx, args)


@click.group(cls=_StatusByDefault)
def ensemble() -> None:
    """Create an ensemble; show, restart and change its members.

    `zkd ensemble HOST:PORT` is the same as `zkd ensemble status HOST:PORT`.
    """


@ensemble.command()
@options.server(options.ANSWER_S)
@options.as_json()
def status(target: Target, as_json: bool) -> None:
    """Show all members of the ensemble to which a server belongs.

    One address is enough. If the members have different client ports that their server.N lines do
    not name, give the addresses of all.

    Exit status 0: clients can read and write at every member. 1: they cannot; the reasons are below
    the table.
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
