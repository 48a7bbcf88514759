"""`zkd plugins new`: write the project of a new plugin."""

from __future__ import annotations

from pathlib import Path

import click

from zkd.base.escape import printable
from zkd.cli import options
from zkd.plugins.template import write_project


@click.command()
@click.argument("plugin", metavar="KIND.NAME")
@click.argument("directory", type=click.Path(path_type=Path))
@options.as_json()
def new(plugin: str, directory: Path, as_json: bool) -> None:
    """Write the project of a new plugin, with its test.

    KIND is auth, observer, snapshot or metrics. The project has the manual's example of that kind.
    DIRECTORY is created if necessary. No file is overwritten, and nothing is installed.

    \b
    zkd plugins new auth.token token-plugin
    """
    files = [str(path) for path in write_project(plugin, directory)]
    if as_json:
        options.print_json({"plugin": plugin, "files": files})
        return
    for file in files:
        click.echo(printable(f"wrote {file}"))
    click.echo("To test it, run there: python -m pip install . pytest && python -m pytest")
