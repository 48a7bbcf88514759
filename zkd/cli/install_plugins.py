"""`zkd install-plugins`: install plugins into the plugin directory."""

from __future__ import annotations

import click

from zkd.base.escape import printable
from zkd.cli import options
from zkd.ops.local import plugin_directory


@click.command("install-plugins")
@click.argument("requirements", metavar="[REQUIREMENT]...", nargs=-1)
@options.replace("Remove the plugins that were installed before, and install each REQUIREMENT.")
@options.as_json()
def install_plugins(requirements: tuple[str, ...], replace: bool, as_json: bool) -> None:
    """Install plugins and their libraries into a directory that upgrades of zkd keep.

    A REQUIREMENT is a wheel, a source directory, or a name for pip such as `acme-zkd-token==1.0`.
    zkd's own libraries are never replaced. If the installation fails, nothing is changed.

    Restart the server afterward.
    """
    if not requirements and not replace:
        raise click.UsageError("specify a REQUIREMENT, or --replace to remove all plugins")
    packages = plugin_directory.install(requirements, replace=replace)
    listed = ", ".join(f"{name} {version}" for name, version in packages.items())
    options.print_result(
        as_json,
        {"directory": str(plugin_directory.DIRECTORY), "packages": packages},
        printable(f"{plugin_directory.DIRECTORY} now has {listed or 'no packages'}"),
        "running servers were not restarted; restart them to load the change",
    )
