"""`zkd install-service`: have systemd run the server of a configuration."""

from __future__ import annotations

from pathlib import Path

import click

from zkd.cli import options
from zkd.local import units


@click.command("install-service")
@click.argument("file", metavar="CONFIG", type=options.FILE)
@click.option(
    "--root", type=click.Path(path_type=Path, file_okay=False),
    default=Path("/"),
    help="Write below this directory, to build a package. CONFIG is read from there, too.",
)  # fmt: skip
@click.option(
    "--program",
    type=options.FILE,
    help="The zkd program that the service runs. [default: this one]",
)
@options.as_json()
def install_service(file: Path, root: Path, program: Path | None, as_json: bool) -> None:
    """Write the systemd units for the server of CONFIG, and show the next commands.

    /etc/zkd/zoo.cfg becomes the service `zkd`, any other NAME.cfg becomes `zkd@NAME`. If the Debian
    package has installed the units, only their drop-ins are written.
    """
    service = units.plan(file.absolute(), program, root.absolute())
    written = service.write(root.absolute())
    if removal := units.unhiding_steps(service, root.absolute()):
        click.echo(
            "warning: these files hide the package's units; remove them unless you have edited "
            "them:" + "".join(f"\n    {step}" for step in removal),
            err=True,
        )
    if as_json:
        result = {"service": service.name, "written": written, "next": service.next_steps()}
        options.print_json(result)
        return
    for name in written:
        click.echo(f"wrote {name}")
    backups = " and backups" if service.backs_up else ""
    click.echo(f"\nTo start {service.name} and take hourly snapshots{backups}, run as root:\n")
    for step in service.next_steps():
        click.echo(f"    {step}")
