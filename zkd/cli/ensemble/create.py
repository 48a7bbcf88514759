"""`zkd ensemble create` and `install`: write the files of a secured ensemble, and install them."""

from __future__ import annotations

from collections.abc import Container, Sequence
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.system.service_user import SERVICE_CONFIGS
from zkd.cli import options
from zkd.config.tls.authority import DAYS
from zkd.ops.ensemble.secured import creation, installation, names
from zkd.ops.ensemble.secured.creation import Written
from zkd.ops.ensemble.secured.directory import is_new
from zkd.ops.ensemble.secured.texts import Choices
from zkd.ops.local.units import STATE


def _port(name: str, default: int, text: str) -> options.Decorator:
    return options.Shared(name, type=click.IntRange(1, 65535))(text, default=default)


@click.command()
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@click.argument("hosts", metavar="[HOST]...", nargs=-1)
@click.option("--observer", "observers", multiple=True, metavar="HOST",
              help="Add a non-voting member; may be repeated.")  # fmt: skip
@click.option("--user", "users", multiple=True, metavar="NAME",
              help="Create a certificate, a login and the znode /NAME for an application; may be "
              "repeated.")  # fmt: skip
@_port("--client-port", 2281, "Client port.")
@_port("--quorum-port", 2888, "Quorum port, on which the leader listens.")
@_port("--election-port", 3888, "Leader election port.")
@_port("--metrics-port", 7000, "Metrics port for Prometheus.")
@_port("--admin-port", 8080, "Admin server port, on loopback.")
@click.option("--config-dir", metavar="PATH", default="", show_default=str(SERVICE_CONFIGS),
              help="A member's config directory; may contain {id} and {host}.")  # fmt: skip
@click.option("--data-dir", metavar="PATH", default="", show_default=str(STATE),
              help="A member's dataDir; may contain {id} and {host}.")  # fmt: skip
@options.settings("Add a line to zoo.cfg; may be repeated.")
@click.option("--settings", "settings_file", metavar="FILE",
              type=click.Path(path_type=Path, dir_okay=False, exists=True),
              help="Give all members these lines of zoo.cfg, such as LDAP or OIDC logins and "
              "roles, in place of an earlier FILE's. For a value /etc/zkd/NAME, they also get "
              "the file NAME beside FILE.")  # fmt: skip
@options.days(type=click.IntRange(1, 3650), default=DAYS)
@options.as_json()
@click.pass_context
def create(
    context: click.Context, /, directory: Path, hosts: Sequence[str], observers: Sequence[str],
    users: Sequence[str], settings_file: Path | None, days: int, as_json: bool,
    **first_run: Any,
) -> None:  # fmt: skip
    """Generate the files for an ensemble with TLS, authentication, an audit log and metrics.

    The command creates one subdirectory of DIRECTORY per HOST; install it on that host with `zkd
    ensemble install`. DIRECTORY also receives the CA, the operator's profile and a Prometheus
    configuration. Run the command again to add hosts or users, or with other --settings.
    Existing keys and passwords are never replaced. If you have changed ca.pem or users.yaml in
    DIRECTORY, the command updates their copies.

    \b
    zkd ensemble create main zk1 zk2 zk3 --user app
    """
    roles = creation.roles_of(hosts, observers)
    users = creation.user_names(users)
    if is_new(directory):
        written = creation.begin(directory, roles, users, Choices(**first_run), days, settings_file)
    else:
        _refuse_first_run_options(context, directory, first_run)
        written = creation.extend(directory, roles, users, days, settings_file)
    _tell(directory, written, as_json=as_json)


def _refuse_first_run_options(
    context: click.Context, directory: Path, given: Container[str]
) -> None:
    for option in context.command.params:
        name = option.name or ""
        if name in given and context.get_parameter_source(name) != ParameterSource.DEFAULT:
            raise OperatorError(
                f"{option.opts[0]} applies only to a new ensemble",
                str(directory),
                f"omit the option, or use --settings; new members use {directory / names.TEMPLATE}",
                code="usage",
            )


def _tell(directory: Path, written: Written, *, as_json: bool) -> None:
    steps = list(creation.next_steps(directory, written))
    members = {line.addresses[0].host: line for line in written.members}
    if as_json:
        listed = [
            {"id": member.id, "host": host, "role": member.role} for host, member in members.items()
        ]
        result = {"members": listed, "users": written.users, "warnings": written.warnings}
        options.print_json(result | {"next": steps})
        return
    said = [f"wrote {directory / host} for server {line.id}" for host, line in members.items()]
    said += [f"wrote {directory / names.USERS / user} for user {user}" for user in written.users]
    said += [f"updated {path}" for path in written.changed]
    if written.is_new:
        said.append(f"wrote the CA, the operator's profile and prometheus.yml in {directory}")
        said.append(f"keep {directory / names.CA_KEY} on a host that does not run a server")
    for text in said or [f"nothing to write: {directory} already contains these hosts and users"]:
        click.echo(printable(text))
    for text in written.warnings:
        click.echo(printable(f"warning: {text}"), err=True)
    if steps:
        click.echo("\nNext:\n")
    for step in steps:
        click.echo(printable(f"    {step}"))


@click.command()
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False, exists=True))
@click.option("--start", type=click.Choice(["systemd", "background", "no"]),
              help="How to start the server. In the background, it logs to dataDir/zkd.log. After "
              "`no`, repeat the command once the ensemble serves, to set the ACLs. "
              "[default: systemd for root on a host with systemd, "
              "otherwise background]")  # fmt: skip
@options.empty("Move another server's data aside. `zkd restore --undo` restores it.")
@click.option("--replace-settings", is_flag=True,
              help="Replace the settings of the installed zoo.cfg with those in DIRECTORY, and "
              "keep its members.")  # fmt: skip
@options.wait(
    "How long to wait until the server is serving.", type=options.DURATION_OR_0, default="2m"
)
@options.as_json("Print a JSON object at the end.")
def install(
    directory: Path,
    start: str | None,
    empty: bool,
    replace_settings: bool,
    wait: float,
    as_json: bool,
) -> None:
    """Install a member's DIRECTORY from `zkd ensemble create` on this host, and start the server.

    Once the ensemble serves, the command also restricts the ACL of the root znode and creates the
    users' znodes. Run it again to install new certificates and users; the data and zoo.cfg are
    kept.
    """

    def say(text: str) -> None:
        click.echo(printable(text), err=as_json)

    installed = installation.install(
        directory, start, wait, say, empty=empty, replace_settings=replace_settings
    )
    say(f"Grade {installed.grade}")
    if as_json:
        options.print_json(installed)
