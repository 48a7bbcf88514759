"""`zkd install-service`: install the systemd units for a server."""

from __future__ import annotations

from pathlib import Path

import click

from zkd.cli import options
from zkd.ops.local import units


@click.command("install-service")
@click.argument("file", metavar="CONFIG", type=options.FILE)
@click.option(
    "--root", type=click.Path(path_type=Path, file_okay=False),
    default=Path("/"),
    help="Install under this directory, for building a package. CONFIG is also read from there.",
)  # fmt: skip
@click.option(
    "--program",
    type=options.FILE,
    help="The zkd executable that the service runs. [default: this executable]",
)
@options.as_json()
def install_service(file: Path, root: Path, program: Path | None, as_json: bool) -> None:
    """Write the systemd units for the server of CONFIG, and print the next steps.

    /etc/zkd/zoo.cfg becomes the service `zkd`, and any other NAME.cfg becomes `zkd@NAME`. If the
    Debian package has installed the units, only drop-in files are written.
    """
    service = units.plan(file.absolute(), program, root.absolute())
    written = service.write(root.absolute())
    if removal := units.unhiding_steps(service, root.absolute()):
        click.echo(
            "warning: these files override the package's units; remove them unless you have "
            "edited them:" + "".join(f"\n    {step}" for step in removal),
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
