"""The files of a container's server (zoo.cfg and myid), and the variables that it refuses."""

from __future__ import annotations

import dataclasses
import re
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from zkd import config as configuration
from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.sasl.java_properties import PROPERTY
from zkd.base.system import rights
from zkd.base.system.files import replace_bytes
from zkd.base.system.ownership import adopt, make_folder
from zkd.config import ConfigError, dynamic_files
from zkd.config.loader import Examination
from zkd.config.reader import GivenKey, is_dynamic
from zkd.ops.container import variables
from zkd.storage.apache.log_file import FOLDER as APACHE
from zkd.storage.files import find_log

NAME = "zoo.cfg"
HEADING = "# Written by `zkd container` from the environment at each start. Changes are lost.\n"
"""The line by which a later start recognizes a generated file. This text never changes."""
OTHER_DATA_DIRS = (Path("/bitnami/zookeeper/data"), Path("/var/lib/zookeeper/data"))
"""The dataDir of Bitnami's and of Confluent's image. The official image has the same as zkd's."""
_MEMBERS = "# Members in the environment: "


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """The configuration file of the server, and the settings that are added to a mounted one."""

    file: Path
    mounted: bool
    overrides: Mapping[str, str]


def source_of(environ: Mapping[str, str], warn: variables.Warn | None = None) -> ConfigFile:
    """Return the configuration file that the variables select: a mounted file, or the path of a
    generated one. Nothing is written. Raises OperatorError."""
    file = Path(variables.value_of(environ, "ZOO_CONF_DIR") or "/conf") / NAME
    if on_disk.is_dir(file):
        mend = (
            "Docker mounts a new directory if the file does not exist on the host: check the host "
            "path"
        )
        raise OperatorError("this is a directory, not a file", str(file), mend, code="not_a_file")
    if not (on_disk.exists(file) or on_disk.is_symlink(file)):
        data_dir = variables.merged(variables.settings(environ))["dataDir"].text
        return ConfigFile(Path(data_dir).absolute() / NAME, False, {})
    # As in Apache ZooKeeper, a line of the file wins over a Java flag.
    written = configuration.examine(file).raw
    added = variables.merged(variables.flags(environ, written=written, warn=warn))
    return ConfigFile(
        file, True, {name: setting.text for name, setting in added.items() if name not in written}
    )


@rights.private()
def prepare(
    environ: Mapping[str, str], hostname: str | None, warn: variables.Warn | None = None
) -> ConfigFile:
    """Write zoo.cfg unless it is mounted, and myid if a member lacks it. `hostname` gives the id
    in place of the variables. Raises OperatorError, and leaves both files as they were then."""
    my_id = variables.server_id(environ, hostname)
    source = source_of(environ, warn)
    if source.mounted:
        refuse_requests(environ, configuration.examine(source.file, source.overrides).raw)
        _check(source.file, source.overrides, my_id, {})
        return source
    given = variables.settings(environ, my_id.text if my_id else "1", warn)
    settings = list(variables.merged(given).values())
    refuse_requests(environ, {setting.name: setting.text for setting in settings})
    before = _generated_before(source.file)
    text = text_of(settings)
    _make(source.file.parent)
    with tempfile.NamedTemporaryFile("w", dir=source.file.parent, prefix=f".{NAME}.") as draft:
        draft.write(text)
        draft.flush()
        origins = {
            f"{draft.name}:{2 + 2 * n}": setting.where for n, setting in enumerate(settings, 1)
        }
        _check(Path(draft.name), {}, my_id, origins | {draft.name: "the environment"})
        if _members_comment(settings) in before:
            text = _with_reconfiguration(text, source.file)
        dynamic_files.replace_file(source.file, text.encode(), Path(draft.name))
    adopt(source.file)
    return source


def refuse_other_data(source: ConfigFile) -> None:
    """Raise OperatorError if the server would start empty beside the volume of the image that it
    replaces."""
    for old in filter(_may_have_files, (folder / APACHE for folder in OTHER_DATA_DIRS)):
        config = configuration.load(source.file, source.overrides)
        if not on_disk.exists(find_log(config.data_log_dir)):
            raise OperatorError(
                f"this volume contains Apache ZooKeeper data, and {config.data_dir} has no data",
                str(old),
                f"keep {config.data_dir} on a volume, and run `zkd import` (docs/install.md); to "
                "start empty, do not mount the old volume",
                code="apache_data",
            )


def _may_have_files(folder: Path) -> bool:
    try:
        return any(folder.iterdir())
    except OSError as error:
        return isinstance(error, PermissionError)  # each image has its own user


def text_of(settings: Sequence[GivenKey]) -> str:
    """Return the text of a generated zoo.cfg. A comment before each setting names its origin."""
    lines = (
        f"# {setting.where}\n{setting.name}={_escaped(setting.text)}\n" for setting in settings
    )
    return HEADING + _members_comment(settings) + "".join(lines)


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").encode(errors="replace").decode()


def _members_comment(settings: Sequence[GivenKey]) -> str:
    members = sorted(
        f"{setting.name}={_escaped(setting.text)}"
        for setting in settings
        if is_dynamic(setting.name)
    )
    return f"{_MEMBERS}{' '.join(members) or 'none'}\n"


def _generated_before(file: Path) -> str:
    """The text of the last start, or empty. Raises OperatorError for a file of another origin."""
    if not on_disk.exists(file):
        return ""
    text = file.read_text(errors="replace")
    if not text.startswith(HEADING):
        what = "this file was not generated by zkd, and would be overwritten"
        raise OperatorError(
            what, str(file), f"mount it as /conf/{NAME}, or move it away", code="file_exists"
        )
    return text


def _with_reconfiguration(text: str, file: Path) -> str:
    """Return `text` with the members that `reconfig` has written into the file of the last start.
    Otherwise the server would take the variables' older members for an operator's edit."""
    last = configuration.examine(file).config
    if last is None or last.dynamic_config_file is None or last.my_id is None:
        return text
    mine = last.listed.servers.get(last.my_id)
    return dynamic_files.static_text(text, last.dynamic_config_file, mine)


def _check(
    file: Path, overrides: Mapping[str, str], my_id: GivenKey | None, origins: Mapping[str, str]
) -> None:
    """Write a missing myid, and raise ConfigError if the server would not start. `origins` has
    the names that an error shows in place of `file:line`."""
    examined = configuration.examine(file, overrides)
    sid, path = int(my_id.text) if my_id else 1, Path(examined.raw.get("dataDir", "")) / "myid"
    if "dataDir" in examined.raw and _needs_myid(examined, sid) and not on_disk.exists(path):
        _make(path.parent)
        replace_bytes(path, f"{sid}\n".encode(), sync="content and name", adopted=True)
        with_myid = configuration.examine(file, overrides)
        if with_myid.config is None:
            path.unlink()
        if examined.config is None:  # a configuration that works without myid still starts
            examined = with_myid
        if any(fault.key == "myid" for fault in examined.errors):
            what = f"{sid} is not a valid ID for this server"
            mend = "specify the N of one of the server.N entries (at most 254 with TTL znodes)"
            raise OperatorError(
                what, my_id.where if my_id else "ZOO_MY_ID", mend, code="invalid_myid"
            )
    config = examined.config
    if config is None:
        faults = [
            dataclasses.replace(fault, where=origins.get(fault.where, fault.where))
            for fault in examined.errors
        ]
        raise ConfigError(faults, origins.get(str(file), str(file)))
    if config.distributed and my_id is not None and config.my_id != int(my_id.text):
        what = f"this data belongs to server {config.my_id}, but {my_id.where} says {my_id.text}"
        mend = "give this server its own volume, or correct the server ID"
        raise OperatorError(what, str(config.data_dir / "myid"), mend, code="wrong_server_id")


def _needs_myid(examined: Examination, sid: int) -> bool:
    """Whether the server needs myid to start, or to find the client ports in its server line."""
    if examined.config is None:
        return any(fault.key == "myid" for fault in examined.errors)
    line = examined.config.listed.servers.get(sid)
    return line is not None and line.serves_clients


def _make(folder: Path) -> None:
    """Make a directory in which this user can write. Raises OperatorError."""
    mend = "mount a volume there that is owned by the container's user (1000 in zkd's image)"
    with os_errors_as("cannot be written", folder, mend):
        make_folder(folder)
        tempfile.TemporaryFile(dir=folder).close()


# -- variables of the ZooKeeper images that have no effect in zkd ----------------------------------
# If such a variable requests authentication, TLS or an ensemble, the server does not start, because
# it would be unprotected or serve a separate tree. The words in the variable's name decide, so the
# rule also covers variables that an image adds later.

_PREFIXES = ("ZOO_", "ZOOKEEPER_")
_OTHER_FLAGS = ("KAFKA_OPTS", "EXTRA_ARGS", "JAVA_OPTS", "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS")
_ANONYMOUS = "ALLOW_ANONYMOUS_LOGIN"
_OFF = ("false", "no", "0")
_ON = ("true", "yes", "1")
_ONE_SERVER = re.compile(r"[\w.-]+:[0-9]+:[0-9]+")

_INTO = "into ZOO_CFG_EXTRA or a mounted zoo.cfg"
_ASK_LOGINS = f"put the keys of docs/sasl.md {_INTO}"
_ASK_MEMBERS = "specify the members with ZOO_SERVERS and ZOO_MY_ID (docs/install.md)"
_REQUESTS = {
    "TLS|SSL|SECURE|X509|CERT|KEY.?STORE|TRUST.?STORE": f"put the keys of docs/tls.md {_INTO}",
    "AUTH|SASL|JAAS|KERBEROS|LOGIN|PASSWORD|SUPER": _ASK_LOGINS,
    "SERVERS|SERVER.[0-9]|PEERS|ENSEMBLE|GROUPS|WEIGHTS|DYNAMIC.?CONFIG|ID_FILE": _ASK_MEMBERS,
}
"""For each feature, the words in the names of variables that ask for it, and the remedy that says
how to configure it in zkd."""

_DETAIL = re.compile(
    r"ZOO_(TLS_(?!.*ENABLE)\w+|(CLIENT|SERVER|QUORUM_[A-Z]+)_(USER|PASSWORD)S?(_FILE)?)"
)
"""Bitnami's image reads these variables only if a switch of `variables.PROTECTIONS` is on."""
_LINK = re.compile(r".*_(SERVICE_(HOST|PORT\w*)|PORT_[0-9]+_(TCP|UDP)\w*)")
"""Kubernetes sets these variables for each service, also for a service named zookeeper."""


def ineffective_variables(environ: Mapping[str, str], *, mounted: bool) -> list[str]:
    """The variables that are set for ZooKeeper and have no effect."""
    flags = (name for name in _OTHER_FLAGS if any(variables.flags(environ, (name,))))
    return sorted([*_unread(environ, mounted=mounted), *flags])


def refuse_requests(environ: Mapping[str, str], settings: Mapping[str, str]) -> None:
    """Raise OperatorError if a variable asks for a login, TLS or members, and zkd never reads it.

    A variable that a mounted zoo.cfg makes ineffective is not refused: the images ignore it too.
    Neither is a request that `settings`, the server's configuration, fulfils.
    """
    asked = [(name, name, "") for name in variables.PROTECTIONS if variables.is_on(environ, name)]
    for name in _unread(environ, mounted=False):
        text = variables.value_of(environ, name)
        if text.lower() not in _OFF and not _DETAIL.fullmatch(name):
            asked.append((name, name, text))
    for flag in variables.flags(environ, _OTHER_FLAGS):
        is_harmless = "jmxremote" in flag.name or flag.name.startswith(PROPERTY)  # zkd has no JMX
        if flag.text.lower() not in _OFF and not is_harmless:
            asked.append((flag.where, flag.name, flag.text))
    if variables.value_of(environ, _ANONYMOUS).lower() in _OFF:
        asked.append((_ANONYMOUS, _ANONYMOUS, ""))
    for variable, name, text in asked:
        for words, mend in _REQUESTS.items():
            if re.search(words, name, re.IGNORECASE):
                if _is_fulfilled(words, name, text, settings):
                    break
                is_member = mend is _ASK_MEMBERS
                lost = "the other members" if is_member else "the protection that it requests"
                what = f"zkd does not support this variable, and will not start without {lost}"
                raise OperatorError(
                    what, variable, f"{mend}, and remove the variable", code="unsupported"
                )


def _is_fulfilled(words: str, name: str, text: str, settings: Mapping[str, str]) -> bool:
    """Whether `settings` already provide what the variable `name` asks for.

    A request for members is fulfilled if the server has members or needs none. Any other request is
    fulfilled if a key of the same feature has the variable's value.
    """
    if _REQUESTS[words] is _ASK_MEMBERS:
        is_alone = name.endswith("SERVERS") and _ONE_SERVER.fullmatch(text) is not None
        return is_alone or any(is_dynamic(key) or key == "dynamicConfigFile" for key in settings)
    same = (key for key, value in settings.items() if value == text)
    return text.lower() not in ("", *_ON) and any(re.search(words, key, re.I) for key in same)


def _unread(environ: Mapping[str, str], *, mounted: bool) -> Iterator[str]:
    by_name = (given.where for given in variables.keys_by_name(environ))
    read = variables.ALWAYS if mounted else variables.KNOWN.union(by_name)
    for name in sorted(environ.keys() - read):
        text = variables.value_of(environ, name)
        is_link = _LINK.fullmatch(name) or text.startswith("tcp://")
        if name.startswith(_PREFIXES) and text and not is_link:
            yield name
