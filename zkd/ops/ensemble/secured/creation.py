"""Writes the directory of a secured ensemble, and adds members and users to it."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath
from typing import Final

from zkd.base import on_disk
from zkd.base.addresses import WILDCARDS, is_loopback
from zkd.base.errors import OperatorError
from zkd.base.sasl import users as users_file
from zkd.base.system.service_user import SERVICE_CONFIGS
from zkd.config import dynamic_files, properties
from zkd.config.findings import Level
from zkd.config.reader import comment_advice, is_dynamic
from zkd.config.resolve import JAVA_PROVIDERS
from zkd.config.risks import grade, risks
from zkd.config.servers import OBSERVER, PARTICIPANT, Membership, PeerAddress, ServerLine
from zkd.ops.ensemble.secured import directory as files_in
from zkd.ops.ensemble.secured import names, separation, texts
from zkd.ops.ensemble.secured.contents import EnsembleFiles, Files, below, new_secrets
from zkd.ops.ensemble.secured.texts import Choices
from zkd.ops.local.units import STATE

_ID_MAX = 255


@dataclass(slots=True)
class Written:
    """The result of one run. `joiners`: members of `members` that the ensemble does not know.
    `changed`: the files that were replaced in the subdirectories."""

    is_new: bool
    members: list[ServerLine] = field(default_factory=list)
    joiners: list[ServerLine] = field(default_factory=list)
    users: list[str] = field(default_factory=list)
    changed: list[Path] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    has_new_settings: bool = False


def roles_of(voters: Sequence[str], observers: Sequence[str]) -> dict[str, str]:
    """Return the role of each host by its canonical name. Raises OperatorError."""
    hosts = [names.host_name(host) for host in (*voters, *observers)]
    names.refuse_duplicates(hosts)
    return {host: PARTICIPANT if n < len(voters) else OBSERVER for n, host in enumerate(hosts)}


def user_names(users: Sequence[str]) -> list[str]:
    """Return the checked names of the applications. Raises OperatorError."""
    names.refuse_duplicates(users)
    return [names.user_name(user) for user in users]


def begin(
    directory: Path,
    roles: Mapping[str, str],
    users: Sequence[str],
    choices: Choices,
    days: int,
    settings_file: Path | None = None,
) -> Written:
    """Write a new ensemble. `settings_file`: its further settings. Raises OperatorError."""
    if PARTICIPANT not in roles.values():
        raise OperatorError(
            "a new ensemble requires the HOST of at least one voter", code="missing_key"
        )
    ports = [choices.client_port, choices.metrics_port, choices.admin_port]
    ports += [choices.quorum_port, choices.election_port]
    if twice := next((port for port in ports if ports.count(port) > 1), None):
        raise OperatorError(f"port {twice} is specified for two purposes", code="port_in_use")
    for key, value in choices.settings.items():
        if not (key + value).isprintable():
            raise OperatorError("specify KEY=VALUE on one line", "--set", code="invalid_syntax")
        if is_dynamic(key):
            raise OperatorError(f"{key} is generated from the hosts", "--set", code="reserved_key")
    ports_of = PeerAddress("", choices.quorum_port, choices.election_port)
    lines = _new_lines(Membership(), roles, ports_of)
    shared = is_loopback(next(iter(roles)))
    own = directory.resolve() / names.INSTALLED / "{id}"
    conf, data = (own / "conf", own / "data") if shared else (SERVICE_CONFIGS, STATE)
    several = shared and len(roles) > 1
    choices = replace(
        choices,
        config_dir=_path("--config-dir", choices.config_dir or str(conf), several=several),
        data_dir=_path("--data-dir", choices.data_dir or str(data), several=several),
    )
    template = texts.template(choices, loopback=shared) + separation.EMPTY_BLOCK
    more = read(settings_file, template) if settings_file else None
    if more is not None:
        if twice_set := [key for key in choices.settings if key in more.values]:
            mend = f"put the setting into {settings_file}"
            raise OperatorError(
                f"--settings also determines {twice_set[0]}", "--set", mend, code="conflicting_keys"
            )
        template = applied(template, more.values)
    template = texts.with_lines(separation.for_users(template, users), lines)
    name = directory.resolve().name
    contents = EnsembleFiles(name, template, new_secrets(name), days, more.files if more else {})
    members = texts.membership(template)
    files: Files = {}
    for user in users:
        files |= contents.application(user)
    for line in lines:
        files |= contents.member(members, line) | contents.target(line)
    written = Written(True, lines, users=list(users))
    written.warnings += _warnings(files, lines, members, str(settings_file or "the options"))
    files_in.add(directory, files | contents.shared())
    return written


def extend(
    directory: Path,
    roles: Mapping[str, str],
    users: Sequence[str],
    days: int,
    settings_file: Path | None = None,
) -> Written:
    """Write the members and users that an ensemble directory lacks, and update its copies.

    `settings_file` replaces the further settings of all members."""
    source = directory / names.TEMPLATE
    before = stored = files_in.read_text(source)
    members = _members_in(before, source)
    known = {line.addresses[0].host: line for line in members.servers.values()}
    present = [line for host, line in known.items() if on_disk.exists(directory / host)]
    named = files_in.shared_files(directory)
    configs: Files = {}
    if settings_file is not None:
        more = read(settings_file, before)
        before, named = applied(before, more.values), named | dict(more.files)
        configs = _with_settings(directory, present, more.values)
    new = {host: role for host, role in roles.items() if host not in known}
    joiners = _new_lines(members, new, next(iter(known.values())).addresses[0])
    again = [
        known[host] for host in roles if host in known and not on_disk.exists(directory / host)
    ]
    secrets = files_in.read_secrets(directory)
    clients = {*users, *map(str, secrets.users.get("clients") or {})}
    template = texts.with_lines(separation.for_users(before, clients), joiners)
    configs = _with_users(directory, present, configs, clients)
    contents = EnsembleFiles(directory.resolve().name, template, secrets, days, named)
    written = Written(False, [*again, *joiners], joiners, has_new_settings=bool(settings_file))
    if settings_file is not None:
        absent = [host for host, line in known.items() if line not in (*present, *again)]
        written.warnings += _left_behind(absent, named, template)
    written.users = [user for user in users if user not in (secrets.users.get("clients") or {})]
    files: Files = {}
    for user in written.users:
        files |= contents.application(user)
    for line in written.members:
        first = replace(line, role=OBSERVER) if line in joiners else line
        files |= contents.member(members, first)
        targets = contents.target(line).items()
        files |= {name: data for name, data in targets if not on_disk.exists(directory / name)}
    if checked := [*written.members, *(present if settings_file else ())]:
        after, where = _members_in(template, source), str(settings_file or source)
        written.warnings += _warnings(files | configs, checked, after, where)
    for name in files_in.dropped_cas(directory):
        written.warnings.append(f"the copies of {names.CA_CERTIFICATE} no longer have a CA {name}")
    files_in.add(directory, files)
    if settings_file or template.strip() != stored.strip():
        files_in.update(directory, {names.TEMPLATE: template.encode()} | contents.named_files())
    for line in present:
        configs |= below(line.addresses[0].host, contents.named_files())
    for copy in files_in.trust_copies(directory):
        configs[str(copy.relative_to(directory))] = secrets.trusted
    written.changed += files_in.update(directory, configs)
    if written.users:
        users_file.write(directory / names.USERS_FILE, secrets.users)
    copies = (directory / host / names.USERS_FILE for host in known)
    for copy in filter(on_disk.exists, copies):
        if users_file.document(copy) != secrets.users:
            users_file.write(copy, secrets.users)
            written.changed.append(copy)
    passwords = (directory / host / names.OPERATOR_PASSWORD for host in known)
    for copy in filter(on_disk.exists, passwords):
        if files_in.read_text(copy).strip() != secrets.operator_password:
            with files_in.reporting(copy):
                dynamic_files.replace_file(copy, f"{secrets.operator_password}\n".encode(), copy)
            written.changed.append(copy)
    return written


def _left_behind(absent: Sequence[str], named: Files, template: str) -> Iterator[str]:
    """Yield a warning for each member and each file that new settings do not reach."""
    for host in absent:
        yield f"{host} has no directory here and keeps its old settings; add {host} to the command"
    used = {Path(value).name for value in texts.values(template).values()}
    for name in sorted(named.keys() - used):
        yield f"no setting names {name} any more; remove it from each {names.SHARED_FILES}/"


def _with_settings(
    directory: Path, lines: Sequence[ServerLine], values: Mapping[str, str]
) -> Files:
    """Return the zoo.cfg of each of these members, with other further settings."""
    configs = {}
    for line in lines:
        name = f"{line.addresses[0].host}/{names.CONFIG}"
        own = {key: texts.for_member(value, line) for key, value in values.items()}
        configs[name] = applied(files_in.read_text(directory / name), own).encode()
    return configs


def _with_users(
    directory: Path, lines: Sequence[ServerLine], configs: Files, users: set[str]
) -> Files:
    """Return the changed zoo.cfg files of these members, with the default ACLs of `users`.
    `configs`: the files that have changed so far."""
    changed = dict(configs)
    for name in (f"{line.addresses[0].host}/{names.CONFIG}" for line in lines):
        if on_disk.exists(directory / name):
            text = (
                configs[name].decode() if name in configs else files_in.read_text(directory / name)
            )
            if (separated := separation.for_users(text, users)) != text:
                changed[name] = separated.encode()
    return changed


def _path(option: str, path: str, *, several: bool) -> str:
    """Check the path of a member's directory. `several`: members share one machine."""
    if not Path(path).is_absolute() or not path.isprintable():
        raise OperatorError(f"{path!r} is not an absolute path", option, code="relative_path")
    if several and "{id}" not in path and "{host}" not in path:
        what = "members on the same machine need separate directories: put {id} in the path"
        raise OperatorError(what, option, code="conflicting_keys")
    return str(Path(path))


def _members_in(template: str, source: Path) -> Membership:
    try:
        members = texts.membership(template)
    except ValueError as error:
        raise OperatorError(str(error), str(source)) from None
    if not members.voters():
        raise OperatorError("there is no server line for a voter", str(source), code="missing_key")
    return members


def _new_lines(
    before: Membership, roles: Mapping[str, str], ports: PeerAddress
) -> list[ServerLine]:
    """Return lines for new hosts, with the numbers after the highest present one."""
    hosts = [*(line.addresses[0].host for line in before.servers.values()), *roles]
    if local := [host for host in hosts if is_loopback(host)]:
        if len(local) < len(hosts):
            what = "members on other machines cannot reach a loopback address"
            raise OperatorError(
                what,
                local[0],
                "specify that machine's host name on the network",
                code="loopback_address",
            )
        if "localhost" in local and len(local) > 1:
            what = "members on the same machine need separate addresses"
            raise OperatorError(
                what, "localhost", "use 127.0.0.1 127.0.0.2 127.0.0.3", code="duplicate_address"
            )
    first = max(before.servers, default=0) + 1
    if first + len(roles) - 1 > _ID_MAX:
        raise OperatorError(f"a server ID can be at most {_ID_MAX}", code="invalid_value")
    return [
        ServerLine(number, (replace(ports, host=host),), role)
        for number, (host, role) in enumerate(roles.items(), first)
    ]


def _warnings(
    files: Files, lines: Sequence[ServerLine], members: Membership, where: str
) -> list[str]:
    """Check the new members' configurations. Raises OperatorError if one could not start."""
    warnings = []
    for line in lines:
        text = files[f"{line.addresses[0].host}/{names.CONFIG}"].decode()
        config = files_in.checked(text, line.id, where)
        if config.secure_listen_port <= 0:
            raise OperatorError(
                "the profiles require a secureClientPort", where, code="missing_key"
            )
        if names.OPERATOR not in (config.super_user, *config.super_users.values()):
            warnings.append(f"{names.OPERATOR} is not a superuser; name others in superUser.NAME")
        is_shared = len(members.servers) > 1 and is_loopback(line.addresses[0].host)
        if is_shared and config.admin_server_address in WILDCARDS:
            warnings.append(
                "only one member of a machine gets the admin port; unset admin.serverAddress"
            )
        warnings += [
            f"{where}: {finding.what}" + (f" ({finding.mend})" if finding.mend else "")
            for finding in config.warnings
            if finding.level is not Level.NOTE and finding.key != "server"  # see the voters below
        ]
        warnings += [f"grade {grade([risk])}: {risk.key}: {risk.what}" for risk in risks(config)]
    voters = len(members.voters())
    if voters == 1:
        warnings.append("an ensemble with one voter stops when that voter fails")
    elif voters % 2 == 0:
        warnings.append(f"{voters} voters tolerate no more failures than {voters - 1}")
    return list(dict.fromkeys(warnings))


def next_steps(directory: Path, written: Written) -> Iterator[str]:
    """Yield the commands that install what was written."""
    hosts = [line.addresses[0].host for line in written.members]
    owners = (path.relative_to(directory).parts[0] for path in written.changed)
    changed = [name for name in owners if name not in (names.USERS, names.PROMETHEUS)]
    is_rewritten = len(written.members) > len(written.joiners)
    replaces = written.has_new_settings and (bool(changed) or is_rewritten)
    option = ["--replace-settings"] if replaces else []
    installed = dict.fromkeys((*changed, *hosts))
    for host in installed:
        if is_loopback(host):
            yield shlex.join(["zkd", "ensemble", "install", str(directory / host), *option])
        else:
            place = f"[{host}]" if ":" in host else host
            yield shlex.join(["scp", "-qr", str(directory / host), f"{place}:"])
            yield shlex.join(["ssh", host, "zkd", "ensemble", "install", host, *option])
    profile = ["--profile", str(directory / names.PROFILE)]
    if replaces and not all(map(is_loopback, installed)):  # `restart` needs ssh
        yield shlex.join(["zkd", "ensemble", "restart", *profile])
    for line in written.joiners:
        value = str(line).removesuffix(f":{PARTICIPANT}")
        yield shlex.join(["zkd", "ensemble", "add", f"{line.id}={value}", *profile])
    if written.is_new:
        yield shlex.join(["zkd", "status", *profile])


# -- the further settings of `--settings`, and the files that they name ----------------------------
# The settings are one marked block of template.cfg and of each zoo.cfg. A line that the block
# overrides stays as a marked comment, so that a later file replaces the block without a trace.

_BEGIN: Final = "# Begin of the settings from `zkd ensemble create --settings`.\n"
_END: Final = "# End of the settings from `zkd ensemble create --settings`.\n"
"""The marks of the block in existing files. These texts never change."""
_BLOCK: Final = re.compile(f"{re.escape(_BEGIN)}.*?{re.escape(_END)}", re.DOTALL)
_OVERRIDDEN: Final = "#overridden: "
_LOGIN_KEY: Final = re.compile(r"plugin\.auth\.([^.]+)\.")
_ENFORCED: Final = "enforce.auth.schemes"
_FIXED: Final = frozenset({"datadir", "session.key", "secureclientport"})
"""The keys, in lower case, that further settings cannot change. The installation and the profiles
depend on them."""


@dataclass(frozen=True, slots=True)
class Further:
    """The further settings of an ensemble. `values` has them by key, and `files` has the contents
    of the files that they name."""

    values: Mapping[str, str]
    files: Mapping[str, bytes]


def read(source: Path, template: str) -> Further:
    """Read a file of settings for the ensemble of `template`. Raises OperatorError.

    A value /etc/zkd/NAME stands for the file NAME beside `source`, which each member gets in its
    configuration directory."""
    entries, bad = properties.parse(files_in.read_text(source))
    if bad:
        raise OperatorError(bad[0].what, f"{source}:{bad[0].line}", code="invalid_syntax")
    config_dir = PurePosixPath(texts.values(template).get("session.key", "")).parent
    values: dict[str, str] = {}
    files: dict[str, bytes] = {}
    for entry in entries:
        key, value, where = entry.key, entry.value.strip(), f"{source}:{entry.line}"
        if not (key + value).isprintable() or re.search(r"[\s=:\\]", key):
            raise OperatorError("specify KEY=VALUE on one line", where, code="invalid_syntax")
        if is_dynamic(key) or key.lower() in _FIXED:
            mend = "remove the line; the hosts and the other options determine it"
            raise OperatorError(
                f"{key} cannot be set in this file", where, mend, code="reserved_key"
            )
        if key in values:
            raise OperatorError(
                f"{key} is set twice", where, "merge the two lines", code="duplicate_key"
            )
        path = PurePosixPath(value)
        if path.parent in (PurePosixPath(SERVICE_CONFIGS), config_dir):
            files |= _named_file(source.parent / path.name, key, where)
            value = str(config_dir / path.name)
        values[key] = value
    return Further(_completed(values), files)


def _named_file(path: Path, key: str, where: str) -> dict[str, bytes]:
    with files_in.reporting(path):
        if path.name in names.OF_A_MEMBER:
            if not on_disk.exists(path):
                return {}  # the ensemble's own file
            what = f"each member already has another file named {path.name}"
            raise OperatorError(
                what, where, f"rename {path}, and change {key}", code="reserved_name"
            )
        if not on_disk.is_file(path):
            if mend := comment_advice(path.name):
                what = f"{key}: the text after # is part of the file's name"
                raise OperatorError(what, where, mend, code="comment_in_value")
            mend = (
                f"put the file there; for a file that the members already have, use a path "
                f"outside {SERVICE_CONFIGS}"
            )
            raise OperatorError(
                f"{key} names a file for the members, but {path} is missing",
                where,
                mend,
                code="not_found",
            )
        return {path.name: path.read_bytes()}


def _completed(values: Mapping[str, str]) -> dict[str, str]:
    """Return the settings, with what their login plugins need and they do not set themselves."""
    login_names = (match[1] for match in map(_LOGIN_KEY.match, values) if match)
    plugins = [name for name in dict.fromkeys(login_names) if name not in JAVA_PROVIDERS.values()]
    if not plugins:
        return dict(values)
    implied = {f"authProvider.{name}": f"plugin:{name}" for name in plugins} | {
        "sessionRequireClientSASLAuth": "false",
        "enforce.auth.enabled": "true",
        _ENFORCED: ",".join(plugins),
        # People have no certificates of their own, and auth: would store a shared one.
        "ssl.clientAuth": "want",
        "roles.required": "true",
        "4lw.operators": f"{names.OPERATOR},{names.MEMBER_PREFIX}[0-9]*",
    }
    whole = implied | dict(values)
    schemes = ("sasl", *whole[_ENFORCED].replace(",", " ").split())  # the operator's login
    return whole | {_ENFORCED: ",".join(dict.fromkeys(schemes))}


def applied(text: str, values: Mapping[str, str]) -> str:
    """Return a configuration with these further settings in place of its earlier ones. Pure."""
    text = _BLOCK.sub("", text.replace("\r\n", "\n"))
    text = re.sub(f"(?m)^{_OVERRIDDEN}", "", text).rstrip("\n") + "\n"
    keys = {key.lower() for key in values}
    kept = (
        re.sub(r"(?m)^(?=.)", _OVERRIDDEN, piece)
        if any(key.lower() in keys for key in texts.values(piece))
        else piece
        for piece in properties.pieces(text)
    )
    return f"{''.join(kept)}\n{_BEGIN}{texts.lines(values)}{_END}"
