"""`zkd container run`, `prepare` and `health`: the entry point and the probes of an image."""

from __future__ import annotations

import os
import sys

import click

from zkd.base.escape import printable
from zkd.cli import health_check, options
from zkd.cli.terminal import warn
from zkd.ops.container import files

_ID_FROM_HOSTNAME = click.option(
    "--id-from-hostname",
    is_flag=True,
    help="Use the number at the end of the host name, plus one, as the server ID: pod zkd-0 is "
    "server 1.",
)


@click.group(cls=options.Group)
def container() -> None:
    """Run a server configured by the environment variables of the ZooKeeper images."""


@container.command()
@_ID_FROM_HOSTNAME
def run(id_from_hostname: bool) -> None:
    """Run a server configured by ZOO_SERVERS, ZOO_MY_ID and related variables.

    If /conf/zoo.cfg exists, it is used as the configuration. Otherwise the command generates
    /data/zoo.cfg.
    """
    source = _prepared(id_from_hostname)
    files.refuse_other_data(source)
    settings = [f"--set={key}={text}" for key, text in source.overrides.items()]
    # A new program: the server's processes would share all that this one has imported.
    os.execv(sys.executable, [sys.executable, "-Pm", "zkd", "serve", str(source.file), *settings])


@container.command()
@_ID_FROM_HOSTNAME
@options.as_json()
def prepare(id_from_hostname: bool, as_json: bool) -> None:
    """Write the files that `zkd container run` would write, and print the path of zoo.cfg.

    Commands such as `zkd import` and `zkd restore` need that file before the first start.
    """
    source = _prepared(id_from_hostname)
    report = {"config": str(source.file), "mounted": source.mounted}
    options.print_result(as_json, report, printable(str(source.file)))


@container.command()
@click.option(
    "--liveness", "live", is_flag=True,
    help="Check only that the server is running, even without a quorum.",
)  # fmt: skip
@options.as_json()
def health(live: bool, as_json: bool) -> None:
    """Check that the server in this container is ready for clients.

    Exit status: 0 if it is ready, 1 if it is not. The reason is printed.
    """
    raise SystemExit(health_check.check(live=live, as_json=as_json))


def _prepared(id_from_hostname: bool) -> files.ConfigFile:
    source = files.prepare(os.environ, os.uname().nodename if id_from_hostname else None, warn)
    if names := files.ineffective_variables(os.environ, mounted=source.mounted):
        why = f"because {source.file} exists" if source.mounted else "in zkd"
        click.echo(printable(f"zkd: no effect {why}: {', '.join(names)}"), err=True)
    return source
