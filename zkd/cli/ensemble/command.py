"""The commands of `zkd ensemble`; without the name of one it is `status`."""

from __future__ import annotations

import click

from zkd.cli.ensemble.change import add, demote, promote, remove, replace
from zkd.cli.ensemble.create import create
from zkd.cli.ensemble.install import install
from zkd.cli.ensemble.recover import fork, recover
from zkd.cli.ensemble.restart import restart, upgrade
from zkd.cli.ensemble.status import status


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


for command in (
    status, create, install, restart, upgrade, add, remove, replace, promote, demote, recover, fork,
):  # fmt: skip
    ensemble.add_command(command)
