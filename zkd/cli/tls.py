"""`zkd tls`: certificates for an ensemble and its clients, and what is wrong with those there are.

The folder that `init` makes holds an authority (ca.pem, ca.key) and one PEM file with key and
certificate for each server and client. `renew` issues again what ends soon, with the same key and
names; running servers take new files by themselves.
"""

from __future__ import annotations

import datetime
import json
from collections.abc import Iterable
from pathlib import Path

import click

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.config import Config
from zkd.ensemble.secured import names
from zkd.ensemble.secured.names import CA_CERTIFICATE, CA_KEY
from zkd.local.service_files import closed_stores
from zkd.system import rights, textfiles
from zkd.system.ownership import adopt, make_folder
from zkd.tls import authority
from zkd.tls.authority import Identity
from zkd.tls.examine import Finding, examine, names_of
from zkd.tls.sets import Set, sets_of

CA_DAYS = 3650
DAYS = 397
RENEW_DAYS = 60
_HELP = {"help_option_names": ["-h", "--help"]}
_FOLDER = click.argument("folder", type=click.Path(path_type=Path, file_okay=False))
_DAYS = click.option(
    "--days", default=DAYS, show_default=True, help="How long the certificates are valid."
)


@click.group(context_settings=_HELP)
def tls() -> None:
    """Create and check certificates for TLS."""


@tls.command()
@_FOLDER
@click.option(
    "--config",
    type=click.Path(path_type=Path),
    help="Configuration whose server lines name the hosts.",
)
@click.option("--server", "servers", multiple=True, metavar="NAME=HOST,...", help="One server.")
@click.option("--client", "clients", multiple=True, metavar="NAME", help="One client.")
@_DAYS
@rights.private()
def init(
    folder: Path,
    config: Path | None,
    servers: tuple[str, ...],
    clients: tuple[str, ...],
    days: int,
) -> None:
    """Create an authority in FOLDER, if it has none, and certificates signed by it.

    \b
    zkd tls init certs --server zk1=zk1.example,10.0.0.1 --server zk2=zk2.example --client app
    """
    wanted = dict(_parsed(server) for server in servers)
    if config is not None:
        wanted |= _servers_of(configuration.load(config))
    if not wanted and not clients:
        wanted = {"server": ["localhost", "127.0.0.1", "::1"]}
        clients = ("client",)
    make_folder(folder)
    ca = _authority(folder)
    for name, hosts in [*wanted.items(), *((client, []) for client in clients)]:
        path = folder / f"{name}.pem"
        if path.exists():
            raise OperatorError("the file already exists", str(path), "`zkd tls renew` replaces it")
        subject = authority.subject(name)
        _write(path, authority.issue(ca, subject, hosts, _now(), days, serves=bool(hosts)))
        click.echo(f"wrote {path}" + (f" for {', '.join(hosts)}" if hosts else ""))
    if wanted:
        _tell_keys(folder, next(iter(wanted)))


@tls.command()
@_FOLDER
@click.option(
    "--within",
    default=RENEW_DAYS,
    show_default=True,
    help="Renew certificates that expire within so many days.",
)
@_DAYS
@rights.private()
def renew(folder: Path, within: int, days: int) -> None:
    """Replace certificates that expire soon, in a FOLDER of `zkd tls init` or `zkd ensemble
    create`. Keys and names stay the same.
    """
    ca, now = _authority(folder, make=False), _now()
    for path in _certificates_in(folder):
        old = _read(path)
        left = (old.certificate.not_valid_after_utc - now).days
        if left > within and old.certificate.not_valid_before_utc <= now:
            click.echo(f"{path} is valid for {left} more days")
            continue
        hosts = [name for _, name in names_of(old.certificate)]
        subject, serves = old.certificate.subject, authority.is_for_servers(old.certificate)
        _write(path, authority.issue(ca, subject, hosts, now, days, key=old.key, serves=serves))
        click.echo(f"{path} is now valid for {days} days")


@tls.command()
@click.argument("config", type=click.Path(path_type=Path))
@click.option(
    "--host",
    "hosts",
    multiple=True,
    help="A host name that clients use; the certificate must have it.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def check(config: Path, hosts: tuple[str, ...], as_json: bool) -> None:
    """Report faults of the key and trust stores that CONFIG names.

    Exit status 1 if something does not work.
    """
    sets = sets_of(server := configuration.load(config))
    if not sets:
        raise OperatorError("TLS is not used with this configuration", str(config))
    found = {one.prefix: examine(_with(one, hosts), _now()) for one in sets}
    for one in sets:
        closed = closed_stores(server, one)
        found[one.prefix][:0] = [Finding(True, c.what, str(c.path), c.command) for c in closed]
    wrong = any(finding.wrong for findings in found.values() for finding in findings)
    if as_json:
        listed = {prefix: [vars(one) for one in findings] for prefix, findings in found.items()}
        click.echo(json.dumps({"ok": not wrong, "sets": listed}, indent=2))
    else:
        for prefix, findings in found.items():
            _print(prefix, findings)
    if wrong:
        raise click.exceptions.Exit(1)


def _certificates_in(folder: Path) -> list[Path]:
    """The files with a key and a certificate. An ensemble's directory has them below it, too."""
    patterns = ["*.pem"]
    if (folder / names.TEMPLATE).exists():
        patterns += ["*/*.pem", f"{names.USERS}/*/*.pem"]
    found = (path for pattern in patterns for path in sorted(folder.glob(pattern)))
    return [path for path in found if path.name != CA_CERTIFICATE]


def _with(one: Set, hosts: tuple[str, ...]) -> Set:
    return one if one.mutual else Set(one.prefix, one.settings, hosts)


def _print(prefix: str, findings: Iterable[Finding]) -> None:
    findings = list(findings)
    click.echo(f"{prefix}*: {'no faults' if not findings else ''}".rstrip())
    for finding in findings:
        click.echo(f"  {'fault' if finding.wrong else 'warning'}: {printable(finding.what)}")
        click.echo(f"    where: {printable(finding.where)}\n    to fix it: {finding.mend}")


def _parsed(server: str) -> tuple[str, list[str]]:
    name, _, hosts = server.partition("=")
    found = [host.strip() for host in (hosts or name).split(",") if host.strip()]
    if not name or "/" in name or not found:
        raise click.BadParameter(f"{server} is not NAME=HOST,...", param_hint="--server")
    return name, found


def _servers_of(config: Config) -> dict[str, list[str]]:
    """A certificate for each server line, for all of its addresses."""
    lines = config.membership.servers.values()
    return {f"server.{line.id}": [place.host for place in line.addresses] for line in lines}


def _authority(folder: Path, *, make: bool = True) -> Identity:
    certificate, key = folder / CA_CERTIFICATE, folder / CA_KEY
    if key.exists():
        return _read(key, certificate)
    if not make:
        raise OperatorError(
            f"there is no {CA_KEY}", str(folder), "give a folder that `zkd tls init` has written"
        )
    ca = authority.new_authority(authority.subject("zkd CA"), _now(), CA_DAYS)
    key.write_bytes(ca.key_pem())
    certificate.write_bytes(ca.certificate_pem())
    certificate.chmod(0o644)
    adopt(certificate)
    click.echo(f"created the authority {certificate}; keep {key} on a machine that runs no server")
    return ca


def _read(*paths: Path) -> Identity:
    try:
        return authority.read_identity(b"".join(textfiles.pem(one.read_bytes()) for one in paths))
    except (OSError, ValueError) as e:
        what = f"cannot read a key and its certificate: {e}"
        raise OperatorError(what, ", ".join(map(str, paths)), "see `zkd tls init`") from None


def _write(path: Path, identity: Identity) -> None:
    """In one step: a running server may read it at any moment. The server's user can read its
    file when root writes it; the key of a client stays root's."""
    new = path.with_suffix(".new")
    with new.open("wb") as file:
        if path.exists():
            rights.keep_access(file.fileno(), path.stat())
        elif names_of(identity.certificate):
            adopt(new)
        file.write(identity.key_pem() + identity.certificate_pem())
    new.replace(path)


def _tell_keys(folder: Path, name: str) -> None:
    click.echo("\nin zoo.cfg of that server:")
    for prefix in ("ssl.", "ssl.quorum."):
        click.echo(f"  {prefix}keyStore.location={(folder / f'{name}.pem').absolute()}")
        click.echo(f"  {prefix}trustStore.location={(folder / CA_CERTIFICATE).absolute()}")


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)
