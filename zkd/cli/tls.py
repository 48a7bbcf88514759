"""`zkd tls`: create, renew and check the certificates of an ensemble and its clients."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

from zkd import config as configuration
from zkd.base.escape import printable
from zkd.cli import options, withdrawal
from zkd.cli.terminal import code_line
from zkd.config.loader import read_members
from zkd.config.tls import ca_directory
from zkd.config.tls.authority import DAYS
from zkd.config.tls.ca_directory import CA_CERTIFICATE, CA_KEY
from zkd.config.tls.examine import TlsFinding
from zkd.ops.client.target import Target
from zkd.ops.ensemble.secured.directory import certificates_in
from zkd.ops.ensemble.withdrawal import of_cas
from zkd.ops.local.service_files import store_findings

_DAY_S = 86400
_DIRECTORY = click.argument("directory", type=click.Path(path_type=Path, file_okay=False))


@click.group(cls=options.Group)
def tls() -> None:
    """Create, check and renew TLS certificates."""


@tls.command()
@_DIRECTORY
@options.config("Issue a certificate for each server line in this configuration.")
@click.option(
    "--member", "members", multiple=True, metavar="NAME=HOST,...",
    help="Issue a server certificate for these hosts; may be repeated.",
)  # fmt: skip
@click.option(
    "--client",
    "clients",
    multiple=True,
    metavar="NAME",
    help="Issue a client certificate with the subject CN=NAME; may be repeated.",
)
@options.days(type=click.IntRange(min=1), default=DAYS)
@options.as_json()
def init(
    directory: Path, config: Path | None, members: Sequence[str], clients: Sequence[str], days: int,
    as_json: bool,
) -> None:  # fmt: skip
    """Issue certificates from the CA in DIRECTORY, creating the CA if necessary.

    \b
    zkd tls init certs --member zk1=zk1.example,10.0.0.1 --client app
    """
    wanted = dict(map(_parsed, members))
    if config is not None:
        for line in read_members(config).servers.values():
            wanted[f"server.{line.id}"] = [place.host for place in line.addresses]
    if not wanted and not clients:
        wanted, clients = {"server": ["localhost", "127.0.0.1", "::1"]}, ["client"]
    certificate = directory / CA_CERTIFICATE
    if ca_directory.create_ca(directory):
        keep = f"keep {directory / CA_KEY} on a host that does not run a server"
        click.echo(f"created the CA {certificate}; {keep}", err=as_json)
    named, written = [*wanted.items(), *((client, []) for client in clients)], []
    for (_, hosts), path in zip(named, ca_directory.issue(directory, named, days), strict=True):
        written.append({"file": str(path), "hosts": hosts})
        if not as_json:
            click.echo(f"wrote {path}" + (f" for {', '.join(hosts)}" if hosts else ""))
    if as_json:
        options.print_json({"ca": str(certificate), "certificates": written})
    elif wanted:
        _tell_keys(directory, next(iter(wanted)))


@tls.command()
@_DIRECTORY
@click.option(
    "--within", type=options.Duration(bare="d", zero=True), default="60d", show_default=True,
    help="Renew certificates that expire within this time; a bare number means days.",
)  # fmt: skip
@options.days(type=click.IntRange(min=1), default=DAYS)
@options.as_json()
def renew(directory: Path, within: float, days: int, as_json: bool) -> None:
    """Renew certificates that expire soon.

    DIRECTORY is a directory created by `zkd tls init` or `zkd ensemble create`. The keys and names
    do not change. Each new certificate is verified with the ca.pem beside it. If one fails, no file
    is replaced.
    """
    certificates = []
    for one in ca_directory.renew(directory, certificates_in(directory), within / _DAY_S, days):
        path, renewed, left = one.path, one.is_renewed, one.days_left
        certificates.append({"file": str(path), "renewed": renewed, "days_left": left})
        if not as_json:
            text = f"now valid for {left} days" if renewed else f"valid for {left} more days"
            click.echo(f"{path} is {text}")
    if as_json:
        options.print_json({"certificates": certificates})


@tls.command()
@click.argument("trust_store", type=options.FILE)
@click.argument("ca_file", type=options.FILE)
@withdrawal.check_options
@options.as_json()
def withdraw(trust_store: Path, ca_file: Path, as_json: bool, **check: Any) -> None:
    """Remove the CA in CA_FILE from TRUST_STORE. Both are PEM files.

    The command first asks the server on this host who still uses a certificate from that CA. If a
    caller or a member does, or if a member does not answer, the command needs a confirmation.
    """
    cas = ca_directory.cas_in(ca_file)
    if not check["plan"] and ca_directory.without(trust_store, cas) is None:
        text = printable(f"{trust_store} does not contain the CA of {ca_file}")
        options.print_result(as_json, {"file": str(trust_store)}, text)
        return
    find, remove = partial(of_cas, cas), partial(ca_directory.withdraw, trust_store, cas)
    what = f"the CA of {ca_file} from {trust_store}"
    withdrawal.withdraw(what, find, remove, as_json=as_json, **check)


@tls.command()
@options.server()
@click.option(
    "--host", "hosts", multiple=True,
    help="Check that the certificate is valid for this host name; may be repeated.",
)  # fmt: skip
@options.as_json()
def check(target: Target, hosts: tuple[str, ...], as_json: bool) -> None:
    """Check the key stores and trust stores named in a server's CONFIG.

    The command checks dates, keys, names, chains and permissions. When run as root, it tests
    whether the owner of dataDir, or else the service's user, can read each file.

    Exit status: 1 if there are errors.
    """
    reported = store_findings(configuration.load(target.config_file), hosts)
    wrong = any(finding.wrong for findings in reported.values() for finding in findings)
    if as_json:
        listed = {
            prefix: [vars(finding) for finding in findings] for prefix, findings in reported.items()
        }
        options.print_json({"ok": not wrong, "sets": listed}, indent=2)
    else:
        for prefix, findings in reported.items():
            _print(prefix, findings)
    if wrong:
        raise SystemExit(1)


def _print(prefix: str, findings: Sequence[TlsFinding]) -> None:
    click.echo(f"{prefix}*: {'no problems found' if not findings else ''}".rstrip())
    for finding in findings:
        click.echo(f"  {'error' if finding.wrong else 'warning'}: {printable(finding.what)}")
        click.echo(f"    where: {printable(finding.where)}\n    to fix it: {finding.mend}")
        if finding.code:
            click.echo(f"  {code_line(finding.code)}")


def _parsed(server: str) -> tuple[str, list[str]]:
    name, _, hosts = server.partition("=")
    parsed = [host.strip() for host in (hosts or name).split(",") if host.strip()]
    if not name or "/" in name or not parsed:
        raise click.BadParameter(f"{server} is not NAME=HOST,...", param_hint="--member")
    return name, parsed


def _tell_keys(directory: Path, name: str) -> None:
    click.echo("\nadd to that server's zoo.cfg:")
    for prefix in ("ssl.", "ssl.quorum."):
        click.echo(f"  {prefix}keyStore.location={(directory / f'{name}.pem').absolute()}")
        click.echo(f"  {prefix}trustStore.location={(directory / CA_CERTIFICATE).absolute()}")
