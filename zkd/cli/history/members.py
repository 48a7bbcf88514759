"""`zkd history callers`: answers the `zkd history` of another member."""

from __future__ import annotations

import sys

import click

from zkd.base.errors import OperatorError
from zkd.cli import options
from zkd.client.target import Target


@click.command()
@options.server()
def callers(target: Target) -> None:
    """Print this member's clients that sent the zxids on standard input, one a line.

    `zkd history` runs this on other members, by the command in history.ask.
    """
    try:
        zxids = [int(line, 16) for line in sys.stdin if line.strip()]
    except ValueError:
        raise OperatorError(
            "a line is not a zxid", "standard input", "give 0x... on each"
        ) from None
    with target.history() as history:
        for caller in set(history.callers(zxids)):
            options.print_json(caller)
