"""The commands of `zkd ensemble`; without the name of one it is `status`."""

from __future__ import annotations

from difflib import get_close_matches

import click

from zkd.cli.ensemble.change import add, demote, promote, remove, replace
from zkd.cli.ensemble.create import create
from zkd.cli.ensemble.fork import fork
from zkd.cli.ensemble.install import install
from zkd.cli.ensemble.recover import recover
from zkd.cli.ensemble.restart import restart, upgrade
from zkd.cli.ensemble.status import status

_HELP = ("-h", "--help")


class _StatusByDefault(click.Group):
    """A group whose first word may also be the address of a server."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        first = args[0] if args else ""
        if first not in self.commands and first not in _HELP:
            if meant := get_close_matches(first, self.commands, 1, 0.75):
                raise click.UsageError(f"there is no command {first!r}; is {meant[0]!r} meant?")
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
