"""Loads the configuration files into a `Config`, or reports all of their errors.

It opens the configuration, its dynamic file, its JAAS file, dataDir/myid and dataDir/members.json,
and creates nothing.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import glob
import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from typing import Any

from zkd.base.addresses import WILDCARDS
from zkd.base.errors import OperatorError, system_code
from zkd.base.system import rights, textfiles
from zkd.config import jaas_lines, needs, reader, remembered, resolve
from zkd.config.findings import ConfigError, Finding, Level
from zkd.config.model import Config
from zkd.config.reader import COMMAND_LINE, GivenKey, Settings
from zkd.config.redaction import HIDDEN, Redactor, is_stray
from zkd.config.servers import Membership, ServerLine, parse_membership


@dataclass(frozen=True, slots=True)
class PluginKey:
    """What a plugin has declared about one of its keys."""

    help: str
    is_secret: bool
    reloadable: bool


@dataclass(frozen=True, slots=True)
class Examination:
    """`config` is None if there are errors; `raw` and `where`: text and place of each set key."""

    config: Config | None
    findings: tuple[Finding, ...]
    raw: Mapping[str, str]
    where: Mapping[str, str]
    plugin_keys: Mapping[str, PluginKey] = dataclasses.field(default_factory=dict)

    @property
    def errors(self) -> tuple[Finding, ...]:
        return tuple(finding for finding in self.findings if finding.level is Level.ERROR)

    def valid_config(self, path: str | Path | None) -> Config:
        """Return `config`, or raise ConfigError with all errors of the file at `path`."""
        if self.config is None:
            raise ConfigError(self.errors, str(path or COMMAND_LINE))
        return self.config


def load(
    path: str | Path | None, overrides: Mapping[str, str] | None = None, *, strict: bool = False
) -> Config:
    """The configuration of a file (None: a standalone server on loopback), overrides on top.

    `strict` refuses unknown keys. Raises ConfigError (an OperatorError) that tells all errors.
    """
    return examine(path, overrides, strict=strict).valid_config(path)


def examine(
    path: str | Path | None,
    overrides: Mapping[str, str] | None = None,
    *,
    strict: bool = False,
    text_only: bool = False,
    skips: Callable[[str], bool] = lambda name: False,
) -> Examination:
    """Read everything and find all errors. Raises OperatorError only if the file is unreadable.

    `text_only`: read nothing in dataDir, and look for the dynamic file only beside `path`.
    `skips` selects the keys whose lines in the file are ignored.
    """
    source = Path(path) if path is not None else None
    lines: list[GivenKey] = []
    findings: list[Finding] = []
    if source is not None:
        lines, findings = reader.given(_bytes(source), source)
    lines = [line for line in lines if not skips(line.name)]
    options = [GivenKey(name, text, COMMAND_LINE) for name, text in (overrides or {}).items()]
    lines, options = jaas_lines.resolved(lines, options)
    settings = reader.read(lines, options)
    settings.findings[:0] = findings
    config = _build(settings, source, text_only=text_only)
    found = tuple(map(_refused, settings.findings)) if strict else tuple(settings.findings)
    found = _without_secrets(found, [*lines, *options])
    if any(finding.level is Level.ERROR for finding in found):
        config = None
    if config is not None:
        config = dataclasses.replace(config, warnings=found)
    return Examination(config, found, settings.raw, settings.where)


def data_directories(path: Path) -> tuple[Path, Path]:
    """Return dataDir and dataLogDir of a configuration whose myid may still be missing.

    Raises OperatorError for any other error."""
    examined = examine(path)
    if examined.config is not None:
        return examined.config.data_dir, examined.config.data_log_dir
    if others := tuple(fault for fault in examined.errors if fault.key != "myid"):
        raise ConfigError(others, str(path))
    data_dir = Path(examined.raw["dataDir"]).absolute()
    return data_dir, Path(examined.raw.get("dataLogDir", data_dir)).absolute()


def read_members(path: Path) -> Membership:
    """Return the members of a configuration, also on a machine that lacks the server's files.

    Raises OperatorError for an error in the server lines, or for any error if there are none."""
    examined = examine(path)
    if examined.config is not None:
        return examined.config.membership
    settings = reader.read(reader.given(_bytes(path), path)[0])
    settings.findings.clear()
    listed = _membership(settings)
    if not listed.servers or any(one.level is Level.ERROR for one in settings.findings):
        raise ConfigError(examined.errors, str(path))
    return listed


def _without_secrets(found: tuple[Finding, ...], lines: list[GivenKey]) -> tuple[Finding, ...]:
    """Findings quote values and unknown keys."""
    if not found:
        return found
    redactor = Redactor()
    redactor.learn_settings((line.name, line.text) for line in lines)
    strays = {line.name for line in lines if is_stray(line.name, line.text)}
    return tuple(
        dataclasses.replace(one, key=HIDDEN, what=f"unknown key {HIDDEN}")
        if one.key in strays and one.code == "unknown_key"
        else dataclasses.replace(one, what=redactor.text(one.what))
        for one in found
    )


def _refused(finding: Finding) -> Finding:
    if finding.code == "unknown_key":
        return dataclasses.replace(finding, level=Level.ERROR)
    return finding


def _bytes(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        mend = rights.how_to_read(path, error, "specify an existing file")
        raise OperatorError(
            f"cannot be read: {error.strerror}", str(path), mend, code=system_code(error)
        ) from error


def _build(settings: Settings, source: Path | None, *, text_only: bool) -> Config | None:
    if source is None:
        resolve.without_file(settings.values)
    resolve.fill_in(settings, source, os.environ)
    before = len(settings.findings)
    listed = _membership(settings, source.parent if source and text_only else None)
    kept = _remembered(settings) if listed.servers and not text_only else None
    # What a member lacks is nothing to tell where its lines could not be read.
    whole = not any(
        finding.level is Level.ERROR or finding.code == "not_checked"
        for finding in settings.findings[before:]
    )
    if not text_only:
        my_id = _my_id(settings) if listed.servers else None
        return _of_member(settings, source, listed, kept, my_id, whole=whole)

    def misfit(sid: int) -> tuple[int, int]:
        trial = copy.deepcopy(settings)
        _of_member(trial, source, listed, None, sid, whole=whole)
        return sum(one.level is Level.ERROR for one in trial.findings), len(trial.findings)

    likeliest = min(listed.servers, key=misfit, default=None)
    config = _of_member(settings, source, listed, None, likeliest, whole=whole)
    return config and dataclasses.replace(config, my_id=None)


def _of_member(
    settings: Settings,
    source: Path | None,
    listed: Membership,
    kept: remembered.Remembered | None,
    my_id: int | None,
    *,
    whole: bool,
) -> Config | None:
    """Check the settings for the server `my_id`. `whole`: all server lines could be read."""
    values = settings.values
    membership = remembered.in_force(listed, kept)
    agreed = kept is not None and membership is kept.active and membership.version > 0
    if agreed and not remembered.is_like(listed, membership):
        what = (
            f"the ensemble has committed a different membership (version {membership.version:x}), "
            "which overrides the server lines in the files"
        )
        settings.add(
            Level.NOTE, "server", what, "use zkd ensemble to change the members", code="ignored_key"
        )
    standalone = values.get("standalone_enabled", True)
    distributed = whole and resolve.check_membership(
        settings,
        membership,
        standalone_enabled=standalone,
        my_id=my_id,
        listed=listed,
        agreed=agreed,
    )
    mine = None if my_id is None else _with_client_port(settings, my_id, membership, listed)
    if mine is None and my_id is not None and agreed and not settings.has_port_key:
        mine = _earlier_line(settings, my_id, listed.version)
    unknown_line = distributed and my_id is None  # reported already, and it may have the port
    in_line = any(line.serves_clients for line in membership.servers.values())
    is_nobody = whole and not distributed and my_id not in membership.servers
    if is_nobody and in_line and mine is None and not settings.has_port_key:
        resolve.check_my_id(settings, membership.servers, my_id)  # only myid leads to the port
        unknown_line = True
    resolve.check(settings, distributed, mine is not None or not whole or unknown_line)
    resolve.check_region_members(settings, membership)
    needs.judge(settings, membership, distributed=distributed or not whole)
    listening = _listening(
        settings, mine, listed=remembered.alike(membership, listed), agreed=agreed
    )
    if any(finding.level is Level.ERROR for finding in settings.findings):
        return None
    # Plugins know no defaults, so `raw` always has both directories, as absolute paths.
    folders = {"dataDir": str(values["data_dir"]), "dataLogDir": str(values["data_log_dir"])}
    return Config(
        **_arguments(values),
        source=source.absolute() if source else None,
        raw=MappingProxyType(settings.texts() | folders),
        overridden=frozenset(key for key, at in settings.where.items() if at == COMMAND_LINE),
        listed=listed,
        membership=membership,
        my_id=my_id,
        distributed=distributed,
        **listening,
    )


def _arguments(values: Mapping[str, Any]) -> dict[str, Any]:
    """Values by attribute, those of nested groups gathered into their dataclass."""
    arguments: dict[str, Any] = {}
    nested: dict[str, dict[str, Any]] = {}
    for attribute, value in values.items():
        outer, dot, inner = attribute.partition(".")
        if dot:
            nested.setdefault(outer, {})[inner] = value
        else:
            arguments[attribute] = MappingProxyType(value) if isinstance(value, dict) else value
    for field in dataclasses.fields(Config):
        if field.name in nested:
            arguments[field.name] = field.metadata["group"](**nested[field.name])
    return arguments


def _membership(settings: Settings, beside: Path | None = None) -> Membership:
    """The server lines. With `beside`, the dynamic file is in that directory, and is optional."""
    dynamic: Path | None = settings.values.get("dynamic_config_file")
    if dynamic is None:
        return reader.membership(settings, settings.dynamic)
    for line in settings.dynamic:
        what = f"{line.name} must be in the file specified by dynamicConfigFile"
        settings.add(
            Level.ERROR,
            line.name,
            what,
            f"move the line to {dynamic}",
            line.where,
            code="misplaced_key",
        )
    if beside is not None and not os.access(dynamic := beside / dynamic.name, os.F_OK):
        what, mend = "the server lines were not checked", f"put the dynamic file at {dynamic}"
        settings.add(Level.NOTE, "dynamicConfigFile", what, mend, code="not_checked")
        return Membership()
    try:
        data = _bytes(dynamic)
    except OperatorError as error:
        settings.add(
            Level.ERROR,
            "dynamicConfigFile",
            f"{error.where} {error.what}",
            error.mend,
            code=error.code,
        )
        return Membership()
    lines, findings = reader.given(data, dynamic)
    settings.findings.extend(findings)
    for line in lines:
        if not reader.is_dynamic(line.name):
            what = f"{line.name} is not allowed in a dynamic configuration file"
            settings.add(
                Level.ERROR,
                line.name,
                what,
                "move the line to the main file",
                line.where,
                code="misplaced_key",
            )
        elif line.name == "version":
            what = "the version of a dynamic configuration file belongs in its name, not in a line"
            settings.add(
                Level.WARNING, "version", what, "remove the line", line.where, code="misplaced_key"
            )
    wanted = [line for line in lines if reader.is_dynamic(line.name)]
    if not wanted:
        level = Level.WARNING if settings.has_port_key else Level.ERROR
        what = f"{dynamic} has no server lines, so this server is not a member of an ensemble"
        mend = (
            "restore the server lines from another member; only for a standalone server, remove "
            "dynamicConfigFile and set clientPort"
        )
        settings.add(level, "dynamicConfigFile", what, mend, code="invalid_membership")
    return reader.membership(settings, wanted, version=version_of(dynamic))


def _remembered(settings: Settings) -> remembered.Remembered | None:
    """What dataDir/members.json says; None if there is no such file, or if it is damaged."""
    folder: Path | None = settings.values.get("data_dir")
    try:
        return None if folder is None else remembered.read(folder)
    except OperatorError as error:
        settings.add(
            Level.ERROR, "dataDir", f"{error.where} {error.what}", error.mend, code=error.code
        )
        return None


def _with_client_port(
    settings: Settings, my_id: int, membership: Membership, listed: Membership
) -> ServerLine | None:
    """This server's line, if it names a client port. The line in the files counts if a
    reconfiguration has removed this server, or has left it without any client port."""
    line = membership.servers.get(my_id)
    if line is not None and line.serves_clients:
        return line
    if line is not None and settings.has_port_key:
        return None
    line = listed.servers.get(my_id)
    return line if line is not None and line.serves_clients else None


def _earlier_line(settings: Settings, my_id: int, version: int) -> ServerLine | None:
    """This server's last line with a client port in the dynamic files before `version`. Release 0.2
    has left a server without any client port in its files if a new line named none."""
    dynamic: Path | None = settings.values.get("dynamic_config_file")
    files = [] if dynamic is None else dynamic.parent.glob(f"{glob.escape(dynamic.stem)}.*")
    for path in sorted(files, key=version_of, reverse=True):
        with contextlib.suppress(OSError, ValueError):
            line = parse_membership(textfiles.decode(path.read_bytes())).servers.get(my_id)
            if version_of(path) < version and line is not None and line.serves_clients:
                what = f"no client port is set; using the last known port, from {path}"
                settings.add(
                    Level.WARNING,
                    "clientPort",
                    what,
                    "add the line clientPort=PORT",
                    code="missing_key",
                )
                return line
    return None


def version_of(dynamic: Path) -> int:
    """The hexadecimal ending of a dynamic file's name, 0 without one: zoo.cfg.dynamic.1a -> 26."""
    try:
        return int(dynamic.name.rpartition(".")[2], 16)
    except ValueError:
        return 0


def _my_id(settings: Settings) -> int | None:
    folder: Path | None = settings.values.get("data_dir")
    if folder is None:
        return None
    path = folder / "myid"
    try:
        text = textfiles.decode(path.read_bytes())
    except FileNotFoundError:
        return None
    except OSError as error:
        mend = rights.how_to_open(path, folder) if isinstance(error, PermissionError) else ""
        settings.add(
            Level.ERROR,
            "myid",
            f"cannot be read: {error.strerror}",
            mend,
            str(path),
            code=system_code(error),
        )
        return None
    first = text.splitlines()[0].strip() if text.strip() else ""
    if not (first.isascii() and first.isdigit()):
        what = f"'{first}' is not a server ID"
        mend = "the file must contain the N of this server's server.N line"
        settings.add(Level.ERROR, "myid", what, mend, str(path), code="invalid_myid")
        return None
    return int(first)


def _listening(
    settings: Settings, mine: ServerLine | None, *, listed: bool, agreed: bool
) -> dict[str, Any]:
    """Addresses of the client ports: the server's line wins, and must not contradict the keys if
    it is `listed` beside them. A line that the ensemble has `agreed` on wins over the command line,
    which a reconfiguration cannot rewrite."""
    values = settings.values
    out: dict[str, Any] = {}
    plain, secure = (mine.client, mine.secure_client) if mine else (None, None)
    for prefix, key, attribute, endpoint in (
        ("listen", "clientPort", "client_port", plain),
        ("secure_listen", "secureClientPort", "secure_client_port", secure),
    ):
        address: str = values.get(f"{attribute}_address", "")
        port: int = values.get(attribute, -1)
        if endpoint is not None and mine is not None:
            open_to_all = not address or address in WILDCARDS
            overruled = agreed and settings.where.get(key) == COMMAND_LINE
            if (listed and not overruled and port != -1) and (
                port != endpoint.port or (not open_to_all and address != endpoint.host)
            ):
                what = (
                    f"{key} is {address or '*'}:{port}, but server.{mine.id} specifies {endpoint}"
                )
                settings.add(
                    Level.ERROR,
                    key,
                    what,
                    f"remove {key} and {key}Address",
                    code="conflicting_keys",
                )
            address, port = endpoint.host, endpoint.port
        out[f"{prefix}_address"], out[f"{prefix}_port"] = address, port
    return out
