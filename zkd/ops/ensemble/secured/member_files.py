"""A member's directory, and the installation of its files on the member's machine."""

from __future__ import annotations

import itertools
import os
import pwd
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.sasl import digest, users
from zkd.base.system import textfiles
from zkd.base.system.files import replacing
from zkd.config import Config, ConfigError, Level, dynamic_files, properties
from zkd.config.logins import client_schemes
from zkd.config.resolve import JAVA_PROVIDERS
from zkd.config.servers import Membership
from zkd.config.tls import authority
from zkd.config.tls.examine import certificates, dates
from zkd.ops.ensemble.secured import names, separation, texts
from zkd.ops.ensemble.secured.directory import checked, read_text, reporting, shared_files
from zkd.ops.ensemble.secured.handover import make_directory, set_access
from zkd.plugins import loader
from zkd.plugins.checking import check_plugins
from zkd.plugins.configuration import plugin_config

_FOR_THE_SERVER: Final = (
    names.CA_CERTIFICATE, names.SERVER_CERTIFICATE, names.USERS_FILE, names.SESSION_KEY,
)  # fmt: skip
_FOR_THE_OPERATOR: Final = (names.OPERATOR_PASSWORD, names.PROFILE)


@dataclass(frozen=True, slots=True)
class MemberFiles:
    """A directory of `zkd ensemble create`. `config_dir`: where its zoo.cfg expects the files.
    `shared`: the names of the `files` that the further settings name."""

    source: Path
    id: int
    files: dict[str, bytes]
    members: Membership
    config_dir: Path
    data_dir: Path
    log_dir: Path
    shared: tuple[str, ...] = ()

    @property
    def host(self) -> str:
        return self.members.servers[self.id].addresses[0].host

    @property
    def config(self) -> Path:
        return self.config_dir / names.CONFIG


def read(source: Path) -> MemberFiles:
    """Read and check a member's directory. Raises OperatorError."""
    needed = (names.CONFIG, names.MYID, *_FOR_THE_SERVER, *_FOR_THE_OPERATOR)
    with reporting(source):
        if missing := [name for name in needed if not on_disk.is_file(source / name)]:
            raise OperatorError(
                f"this is not a member's directory: it contains no {missing[0]}",
                str(source),
                "specify DIRECTORY/HOST as written by `zkd ensemble create`",
            )
        files = {name: (source / name).read_bytes() for name in needed}
    number = read_text(source / names.MYID).strip()
    if not (number.isascii() and number.isdigit() and len(number) <= 3):
        raise OperatorError(
            "this is not a server ID", str(source / names.MYID), code="invalid_myid"
        )
    text = properties.decode(files[names.CONFIG])
    config = checked(text, int(number), str(source / names.CONFIG))
    _refuse_stale_password(source)
    for name in (names.CA_CERTIFICATE, names.SERVER_CERTIFICATE):
        _refuse_invalid(source / name, files[name])
    values = texts.values(text)
    data_dir = Path(values["dataDir"])
    log_dir = Path(values.get("dataLogDir", data_dir))
    config_dir = Path(values["session.key"]).parent
    shared = shared_files(source)
    places = {str(config_dir / name): source / name for name in files}
    places |= {str(config_dir / name): source / names.SHARED_FILES / name for name in shared}
    _refuse_unusable_logins(config, places, source / names.CONFIG)
    directories = config_dir, data_dir, log_dir
    return MemberFiles(source, int(number), files | shared, config.listed, *directories, (*shared,))


def _refuse_unusable_logins(config: Config, places: Mapping[str, Path], where: Path) -> None:
    """Raise OperatorError if a login plugin is missing or has a wrong setting, because the server
    would not start. `places` maps the future path of each file to its present path."""
    raw = {key: str(places.get(value, value)) for key, value in plugin_config(config).items()}
    wanted = {".".join(key.split(".")[1:3]) for key in raw if key.startswith("plugin.auth.")}
    if missing := sorted(wanted - {plugin.source.plugin for plugin in loader.installed(raw)}):
        raise OperatorError(
            f"the settings need the plugin {missing[0]}, which is not installed on this machine",
            str(where),
            "install it with `zkd install-plugins`, and run this command again; nothing has been "
            "changed",
            code="plugin_missing",
        )
    if not wanted:
        return
    plugins = check_plugins(raw)
    if errors := [finding for finding in plugins.findings if finding.level is Level.ERROR]:
        raise ConfigError(errors, str(where))
    schemes = {provider.item.scheme for provider in plugins.providers} | {*JAVA_PROVIDERS.values()}
    if unknown := sorted(client_schemes(config) - schemes):
        mend = "list the schemes of the plugins in enforce.auth.schemes"
        raise OperatorError(
            f"no plugin provides the scheme {unknown[0]}", str(where), mend, code="plugin_missing"
        )


def _refuse_stale_password(source: Path) -> None:
    """Raise OperatorError unless the users file has the operator's password. The installation and
    the member's profile log in with that password."""
    known = users.read(source / names.USERS_FILE).groups["clients"].get(names.OPERATOR, ())
    path = source / names.OPERATOR_PASSWORD
    if digest.keys(names.OPERATOR, digest.CLIENTS.realm, read_text(path).strip())[0] not in known:
        raise OperatorError(
            f"{names.USERS_FILE} has no user {names.OPERATOR} with this password",
            str(path),
            f"correct {names.OPERATOR_PASSWORD} or {names.USERS_FILE} in the ensemble's directory, "
            "run `zkd ensemble create` on it, and install the member's directory again",
        )


def _refuse_invalid(path: Path, data: bytes) -> None:
    """Raise OperatorError if a certificate is unreadable, expired or not yet valid. A running
    server would load such a certificate, and its clients would then refuse it."""
    try:
        chain = certificates(textfiles.pem(data))
    except ValueError:
        chain = []
    if not chain:
        raise OperatorError(
            "this file contains no readable certificate", str(path), "copy it again"
        )
    now = authority.now()
    wrong = [finding for finding in dates(chain, path, now) if finding.wrong]
    is_ca = path.name == names.CA_CERTIFICATE
    if wrong and not (is_ca and len(wrong) < len(chain)):  # an old CA may stay beside its successor
        again = "create the ensemble's directory again" if is_ca else "run `zkd tls renew` there"
        raise OperatorError(
            f"{wrong[0].what}, and this machine's clock says {now:%Y-%m-%d %H:%M} UTC",
            str(path),
            "check the clocks of this machine and the workstation; if this machine's clock is "
            f"correct, {again}",
            code=wrong[0].code,
        )


def stored_id(member: MemberFiles) -> str | None:
    """The text of myid in the member's dataDir, if there is such a file."""
    path = member.data_dir / names.MYID
    return read_text(path).strip() if on_disk.exists(path) else None


def is_installed(member: MemberFiles) -> bool:
    """Whether the machine has this member's configuration; its data may be lost."""
    if stored_id(member) not in (None, str(member.id)):
        return False
    key = member.config_dir / names.SESSION_KEY
    if not (on_disk.exists(key) and on_disk.exists(member.config)):
        return False
    named = texts.values(read_text(member.config)).get("session.key") == str(key)
    return named and key.read_bytes() == member.files[names.SESSION_KEY]


def put(
    member: MemberFiles, user: pwd.struct_passwd | None, *, is_update: bool, replace_settings: bool
) -> Iterator[str]:
    """Install the member's files, zoo.cfg last, and yield a line for each step. Raises OSError.

    `user` is the server's user, if that is not the present user. An update keeps the installed
    profile and zoo.cfg. With `replace_settings`, it keeps only the members of that zoo.cfg.
    """
    if not on_disk.exists(member.config_dir):
        make_directory(member.config_dir)
        if user is not None:
            set_access(member.config_dir, 0o750, group=user.pw_gid)
    for name in (*_FOR_THE_SERVER, *member.shared, *_FOR_THE_OPERATOR, names.CONFIG):
        path, data = member.config_dir / name, member.files[name]
        group = -1 if user is None or name in _FOR_THE_OPERATOR else user.pw_gid
        if on_disk.exists(path) and path.read_bytes() == data:
            _restrict(path, group)
        elif is_update and on_disk.exists(path) and name in (names.CONFIG, names.PROFILE):
            if _settings(path.read_bytes()) == _settings(data):
                continue
            if replace_settings and name == names.CONFIG:
                yield from _replace_settings(path, data, group)
            else:
                yield f"kept {path}, which differs from {member.source / name}"
        else:
            yield from _replace(path, data, group)


def update_default_acls(member: MemberFiles) -> Iterator[str]:
    """Bring the default ACLs of an installed zoo.cfg in line with the member's users, and say so if
    they have changed. Raises OSError."""
    installed = read_text(member.config)
    text = separation.for_users(installed, _clients(member.source / names.USERS_FILE))
    if texts.values(text) != texts.values(installed):
        dynamic_files.replace_file(member.config, text.encode(), member.config)
        yield f"updated the users' default ACLs in {member.config}"


def _replace_settings(path: Path, data: bytes, group: int) -> Iterator[str]:
    installed = read_text(path)
    text = texts.with_members_of(properties.decode(data), installed)
    for key in ("dataDir", "dataLogDir"):
        if (present := texts.values(installed).get(key)) != texts.values(text).get(key):
            what = f"the new settings change {key}, so the server would not find its data"
            mend = f"keep {key}={present} in the new zoo.cfg" if present else f"remove {key}"
            raise OperatorError(what, str(path), mend, code="data_would_move")
    yield from _replace(path, text.encode(), group)
    yield "a running server needs a restart for the new settings"


def _settings(data: bytes) -> dict[str, str]:
    """The values of a file without its members, which the server moves to a dynamic file."""
    return texts.values(dynamic_files.without_members(properties.decode(data)))


def _replace(path: Path, data: bytes, group: int) -> Iterator[str]:
    """Write a file in one step, because a running server may read it, and keep the old one."""
    numbered = (path.with_name(f"{path.name}.old.{number}") for number in itertools.count(1))
    old = (
        next(entry for entry in numbered if not os.path.lexists(entry))
        if on_disk.exists(path)
        else None
    )
    with replacing(path, sync="content and name", mode=0o600) as file:
        _restrict(Path(file.name), group)
        file.write(data)
        file.flush()  # a full disk must not leave a second name of the present file
        if old is not None:
            os.link(path, old)
    if old is None:
        yield f"wrote {path}"
        return
    yield f"wrote {path}; the previous file is {old.name}"
    if path.name == names.USERS_FILE:
        before, after = _clients(old), _clients(path)
        for changed, can in ((before - after, "no longer"), (after - before, "now")):
            if changed:
                yield f"these users can {can} log in here: {', '.join(sorted(changed))}"


def _clients(path: Path) -> set[str]:
    try:
        return set(users.read(path).groups["clients"])
    except OperatorError:
        return set()


def _restrict(path: Path, group: int) -> None:
    set_access(path, 0o600 if group == -1 else 0o640, group=group)
