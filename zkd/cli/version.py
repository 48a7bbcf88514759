"""`zkd version`."""

from __future__ import annotations

import click

from zkd import __version__
from zkd.base import installation
from zkd.cli import options
from zkd.telemetry.status.environment import COMPATIBLE_WITH


@click.command()
@options.as_json()
def version(as_json: bool) -> None:
    """Show the version of zkd and how it was installed.

    The output includes the compatible ZooKeeper version, the location of the manual, and whether
    the modules that serve requests are compiled.
    """
    plain = installation.plain()
    if as_json:
        report = {"zkd": __version__, "zookeeper": COMPATIBLE_WITH, "compiled": plain is None}
        report["manual"] = str(installation.manual())
        if plain is not None:
            report |= {"not_compiled_because": plain.reason, "to_compile": plain.mend}
        options.print_json(report)
        return
    click.echo(f"zkd {__version__}, compatible with Apache ZooKeeper {COMPATIBLE_WITH}")
    if plain is None:
        click.echo("compiled to machine code")
    else:
        click.echo(f"not compiled, so each request takes more CPU time: {plain.reason}")
        click.echo(f"to compile it: {plain.mend}")
    click.echo(f"the manual (docs/) is in {installation.manual()}")
