"""`zkd ensemble create`: write the files of a secured ensemble on a workstation."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.install_service import CONFIGURATIONS, STATE
from zkd.cli.tls import DAYS
from zkd.config import dynamic_files
from zkd.config.reader import is_dynamic
from zkd.config.risks import grade, risks
from zkd.config.servers import OBSERVER, PARTICIPANT, Membership, PeerAddress, ServerLine
from zkd.ensemble.secured import directory as files_in
from zkd.ensemble.secured import names, texts
from zkd.ensemble.secured.contents import Contents, Files, new_secrets
from zkd.sasl import users as users_file

_PORT = click.IntRange(1, 65535)
_PORTS = ("client_port", "quorum_port", "election_port", "metrics_port", "admin_port")
_FIRST_RUN_ONLY = (*_PORTS, "config_dir", "data_dir", "settings")
_ID_MAX = 255


@dataclass(slots=True)
class Written:
    """The result of one run. `joiners`: members of `members` that the ensemble does not know.
    `changed`: the files that were replaced in the directories of members."""

    is_new: bool
    members: list[ServerLine] = field(default_factory=list)
    joiners: list[ServerLine] = field(default_factory=list)
    users: list[str] = field(default_factory=list)
    changed: list[Path] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@click.argument("hosts", metavar="[HOST]...", nargs=-1)
@click.option("--observer", "observers", multiple=True, metavar="HOST",
              help="A member without a vote; may be repeated.")  # fmt: skip
@click.option("--user", "users", multiple=True, metavar="NAME",
              help="An application, which gets a certificate, a login and the znode /NAME; may "
              "be repeated.")  # fmt: skip
@click.option(
    "--client-port", type=_PORT, default=2281, show_default=True, help="Port for clients."
)
@click.option("--quorum-port", type=_PORT, default=2888, show_default=True, help="Leader's port.")
@click.option("--election-port", type=_PORT, default=3888, show_default=True,
              help="Port for elections.")  # fmt: skip
@click.option("--metrics-port", type=_PORT, default=7000, show_default=True,
              help="Port for Prometheus.")  # fmt: skip
@click.option("--admin-port", type=_PORT, default=8080, show_default=True,
              help="Port of the admin server, on loopback.")  # fmt: skip
@click.option("--config-dir", metavar="PATH", show_default=str(CONFIGURATIONS),
              help="Where a member's files go; may contain {id} and {host}.")  # fmt: skip
@click.option("--data-dir", metavar="PATH", show_default=str(STATE),
              help="A member's dataDir; may contain {id} and {host}.")  # fmt: skip
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE",
              help="Another line for zoo.cfg; may be repeated.")  # fmt: skip
@click.option("--days", type=click.IntRange(1, 3650), default=DAYS, show_default=True,
              help="How long the certificates are valid.")  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@click.pass_context
def create(context: click.Context, /, directory: Path, **options: Any) -> None:
    """Write the files of an ensemble with TLS, logins, an audit log and metrics.

    DIRECTORY gets a subdirectory for each HOST, which `zkd ensemble install` installs on that host.
    Beside them are the CA, the operator's profile and a configuration for Prometheus. A later run
    adds further hosts and users; it replaces no key and no password.

    \b
    zkd ensemble create main zk1 zk2 zk3 --user app
    """
    voters = [names.host_name(host) for host in options["hosts"]]
    observers = [names.host_name(host) for host in options["observers"]]
    users = [names.user_name(user) for user in options["users"]]
    names.refuse_duplicates([*voters, *observers])
    names.refuse_duplicates(users)
    roles = dict.fromkeys(voters, PARTICIPANT) | dict.fromkeys(observers, OBSERVER)
    if files_in.is_new(directory):
        if not voters:
            raise click.UsageError("a new ensemble needs the HOST of at least one voter")
        written = _begin(directory, roles, users, options)
    else:
        _refuse_first_run_options(context, directory)
        written = _extend(directory, roles, users, options["days"])
    _tell(directory, written, as_json=options["as_json"])


def _begin(
    directory: Path, roles: Mapping[str, str], users: Sequence[str], options: Mapping[str, Any]
) -> Written:
    """Write a new ensemble."""
    ports = [options[name] for name in _PORTS]
    if twice := next((port for port in ports if ports.count(port) > 1), None):
        raise click.UsageError(f"port {twice} is given for two purposes")
    ports_of = PeerAddress("", options["quorum_port"], options["election_port"])
    lines = _new_lines(Membership(), roles, ports_of)
    template = texts.with_lines(texts.template(_choices(directory, list(roles), options)), lines)
    name = directory.resolve().name
    contents = Contents(name, template, new_secrets(name), options["days"])
    members = texts.membership(template)
    files: Files = {}
    for user in users:
        files |= contents.application(user)
    for line in lines:
        files |= contents.member(members, line) | contents.target(line)
    written = Written(True, lines, users=list(users))
    written.warnings += _warnings(files, lines, members, "the options")
    files_in.add(directory, files | contents.shared())
    return written


def _extend(directory: Path, roles: Mapping[str, str], users: Sequence[str], days: int) -> Written:
    """Write the members and users that an existing ensemble directory does not have."""
    source = directory / names.TEMPLATE
    before = files_in.read_text(source)
    members = _members_in(before, source)
    known = {line.addresses[0].host: line for line in members.servers.values()}
    further = {host: role for host, role in roles.items() if host not in known}
    joiners = _new_lines(members, further, next(iter(known.values())).addresses[0])
    again = [known[host] for host in roles if host in known and not (directory / host).exists()]
    template = texts.with_lines(before, joiners)
    secrets = files_in.read_secrets(directory)
    contents = Contents(directory.resolve().name, template, secrets, days)
    written = Written(False, [*again, *joiners], joiners)
    written.users = [user for user in users if user not in (secrets.users.get("clients") or {})]
    files: Files = {}
    for user in written.users:
        files |= contents.application(user)
    for line in written.members:
        first = replace(line, role=OBSERVER) if line in joiners else line
        files |= contents.member(members, first)
        targets = contents.target(line).items()
        files |= {name: data for name, data in targets if not (directory / name).exists()}
    if written.members:
        after = _members_in(template, source)
        written.warnings += _warnings(files, written.members, after, str(source))
    files_in.add(directory, files)
    if joiners:
        with files_in.reporting(source):
            dynamic_files.replace_file(source, template.encode(), source)
    if written.users:
        users_file.write(directory / names.USERS_FILE, secrets.users)
    copies = (directory / host / names.USERS_FILE for host in known)
    for copy in filter(Path.exists, copies):
        if users_file.document(copy) != secrets.users:
            users_file.write(copy, secrets.users)
            written.changed.append(copy)
    passwords = (directory / host / names.OPERATOR_PASSWORD for host in known)
    for copy in filter(Path.exists, passwords):
        if files_in.read_text(copy).strip() != secrets.operator_password:
            with files_in.reporting(copy):
                dynamic_files.replace_file(copy, f"{secrets.operator_password}\n".encode(), copy)
            written.changed.append(copy)
    return written


def _members_in(template: str, source: Path) -> Membership:
    try:
        members = texts.membership(template)
    except ValueError as error:
        raise OperatorError(str(error), str(source)) from None
    if not members.voters():
        raise OperatorError("there is no server line of a voter", str(source))
    return members


def _new_lines(
    before: Membership, roles: Mapping[str, str], ports: PeerAddress
) -> list[ServerLine]:
    """Lines for new hosts, with the numbers after the highest present one."""
    hosts = [*(line.addresses[0].host for line in before.servers.values()), *roles]
    if local := [host for host in hosts if names.is_loopback(host)]:
        if len(local) < len(hosts):
            what = "members on other machines cannot reach a loopback address"
            raise OperatorError(what, local[0], "give the name of that machine in the network")
        if "localhost" in local and len(local) > 1:
            what = "members on one machine need an address each"
            raise OperatorError(what, "localhost", "give 127.0.0.1 127.0.0.2 127.0.0.3")
    first = max(before.servers, default=0) + 1
    if first + len(roles) - 1 > _ID_MAX:
        raise OperatorError(f"the number of a server can be at most {_ID_MAX}")
    return [
        ServerLine(number, (replace(ports, host=host),), role)
        for number, (host, role) in enumerate(roles.items(), first)
    ]


def _choices(directory: Path, hosts: Sequence[str], options: Mapping[str, Any]) -> texts.Choices:
    loopback = names.is_loopback(hosts[0])
    own = directory.resolve() / names.INSTALLED / "{id}"
    defaults = (own / "conf", own / "data") if loopback else (CONFIGURATIONS, STATE)
    paths = []
    for option, default in zip(("config-dir", "data-dir"), defaults, strict=True):
        path = options[option.replace("-", "_")] or str(default)
        if not Path(path).is_absolute() or not path.isprintable():
            raise click.BadParameter(f"{path!r} is not an absolute path", param_hint=f"--{option}")
        if loopback and len(hosts) > 1 and "{id}" not in path and "{host}" not in path:
            what = "members on one machine need a directory each: put {id} into the path"
            raise click.BadParameter(what, param_hint=f"--{option}")
        paths.append(str(Path(path)))
    return texts.Choices(
        config_dir=paths[0],
        data_dir=paths[1],
        client_port=options["client_port"],
        metrics_port=options["metrics_port"],
        admin_port=options["admin_port"],
        loopback=loopback,
        settings=_settings(options["settings"]),
    )


def _settings(given: Sequence[str]) -> dict[str, str]:
    found = {}
    for text in given:
        key, equals, value = (part.strip() for part in text.partition("="))
        if not key or not equals or not text.isprintable():
            raise click.BadParameter("give KEY=VALUE on one line", param_hint="--set")
        if is_dynamic(key):
            raise click.BadParameter(f"{key} is made from the hosts", param_hint="--set")
        found[key] = value
    return found


def _refuse_first_run_options(context: click.Context, directory: Path) -> None:
    for option in context.command.params:
        name = option.name or ""
        if (
            name in _FIRST_RUN_ONLY
            and context.get_parameter_source(name) != ParameterSource.DEFAULT
        ):
            raise OperatorError(
                f"{option.opts[0]} applies only to a new ensemble",
                str(directory),
                f"leave it out; new members get the settings of {directory / names.TEMPLATE}",
            )


def _warnings(
    files: Files, lines: Sequence[ServerLine], members: Membership, where: str
) -> list[str]:
    """Check the new members' configurations. Raises OperatorError if one could not start."""
    found = []
    for line in lines:
        text = files[f"{line.addresses[0].host}/{names.CONFIG}"].decode()
        config = files_in.checked(text, line.id, where)
        if config.secure_listen_port <= 0:
            raise OperatorError("the profiles need a secureClientPort", where)
        found += [f"grade {grade([risk])}: {risk.key}: {risk.what}" for risk in risks(config)]
    voters = len(members.voters())
    if voters == 1:
        found.append("an ensemble with one voter stops when that voter fails")
    elif voters % 2 == 0:
        found.append(f"{voters} voters tolerate no more failures than {voters - 1}")
    return list(dict.fromkeys(found))


def _next_steps(directory: Path, written: Written) -> Iterator[str]:
    hosts = [line.addresses[0].host for line in written.members]
    for host in dict.fromkeys((*(path.parent.name for path in written.changed), *hosts)):
        if names.is_loopback(host):
            yield shlex.join(["zkd", "ensemble", "install", str(directory / host)])
        else:
            place = f"[{host}]" if ":" in host else host
            yield shlex.join(["scp", "-qr", str(directory / host), f"{place}:"])
            yield shlex.join(["ssh", host, "zkd", "ensemble", "install", host])
    profile = ["--profile", str(directory / names.PROFILE)]
    for line in written.joiners:
        value = str(line).removesuffix(f":{PARTICIPANT}")
        yield shlex.join(["zkd", "ensemble", "add", f"{line.id}={value}", *profile])
    if written.is_new:
        yield shlex.join(["zkd", "status", *profile])


def _tell(directory: Path, written: Written, *, as_json: bool) -> None:
    steps = list(_next_steps(directory, written))
    members = {line.addresses[0].host: line for line in written.members}
    if as_json:
        listed = [{"id": one.id, "host": host, "role": one.role} for host, one in members.items()]
        result = {"members": listed, "users": written.users, "warnings": written.warnings}
        click.echo(json.dumps(result | {"next": steps}))
        return
    said = [f"wrote {directory / host} for server {line.id}" for host, line in members.items()]
    said += [f"wrote {directory / names.USERS / user} for user {user}" for user in written.users]
    said += [f"updated {path}" for path in written.changed]
    if written.is_new:
        said.append(f"wrote the CA, the operator's profile and prometheus.yml in {directory}")
        said.append(f"keep {directory / names.CA_KEY} on a machine that runs no server")
    for text in said or [f"nothing to write: {directory} has these hosts and users"]:
        click.echo(printable(text))
    for text in written.warnings:
        click.echo(printable(f"warning: {text}"), err=True)
    if steps:
        click.echo("\nNext:\n")
    for step in steps:
        click.echo(printable(f"    {step}"))
