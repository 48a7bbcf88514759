"""Finds the configured files that the server's user cannot open, for checks run by root."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system import rights, service_user
from zkd.config import Config
from zkd.config.exposures import Exposure
from zkd.config.tls.contexts import Set, sets_of
from zkd.ops.local.units import HIDDEN, STATE

if TYPE_CHECKING:
    from zkd.config.tls.examine import TlsFinding


def closed_files(config: Config, more: Iterable[tuple[str, Path]] = ()) -> list[Exposure]:
    """All files and directories with which the server's user cannot start it.

    `more`: the keys and the files of plugins."""
    read = [
        ("the configuration", None if _is_draft(config) else config.source),
        ("dynamicConfigFile", config.dynamic_config_file),
        ("myid", config.data_dir / "myid"),
        ("log.config", config.log_config),
        ("session.key", config.session_key),
        ("sasl.users", config.sasl_users),
        ("sasl.keytab", config.sasl_keytab),
        ("java.security.auth.login.config", config.login_config),
        *(store for tls_set in sets_of(config) for store in _stores(tls_set)),
        *more,
    ]
    written = {"dataDir": config.data_dir, "dataLogDir": config.data_log_dir}
    # systemd gives this directory to the service's user at each start, if it is root's.
    if on_disk.exists(STATE) and STATE.stat().st_uid == 0:
        read = [(key, path) for key, path in read if path and STATE not in path.parents]
        written = {key: path for key, path in written.items() if not path.is_relative_to(STATE)}
    return [*_closed(config, [*written.items(), *read]), *_not_creatable(config, written)]


def _not_creatable(config: Config, folders: Mapping[str, Path]) -> Iterator[Exposure]:
    """The missing directories that the server's user cannot create. systemd creates STATE."""
    user = service_user.user_of(config.data_dir, config.source)
    for folder, key in {folder: key for key, folder in reversed([*folders.items()])}.items():
        if user is not None and not on_disk.exists(folder) and not folder.is_relative_to(STATE):
            above = next(parent for parent in folder.parents if on_disk.exists(parent))
            if user.denial(above, write=True):
                what = f"the server's user, {user.name}, cannot create {key}"
                command = rights.how_to_make(folder, user.uid)
                yield Exposure(what, folder, command, code="permission_denied")


def _is_draft(config: Config) -> bool:
    """Whether the file is for the service, and in a place that no unit can see. Such a file is
    checked before it is installed, for example by Ansible's `validate`."""
    source = config.source
    if source is None or not any(source.absolute().is_relative_to(hidden) for hidden in HIDDEN):
        return False
    user = service_user.user_of(config.data_dir, source)
    return user is not None and user.name == service_user.SERVICE_NAME


def store_findings(config: Config, hosts: tuple[str, ...]) -> dict[str, list[TlsFinding]]:
    """Return the errors of each set of TLS stores, by the prefix of its keys. `hosts`: the names
    that clients use. Raises OperatorError if the server uses no TLS."""
    from zkd.config.tls import authority, coverage, examine  # cryptography is slow to import

    findings = {}
    for tls_set in sets_of(config):
        closed = _closed(config, list(_stores(tls_set)))
        findings[tls_set.prefix] = [
            examine.TlsFinding(True, c.what, str(c.path), c.command, c.code) for c in closed
        ]
        named = tls_set if tls_set.mutual else Set(tls_set.prefix, tls_set.settings, hosts)
        findings[tls_set.prefix] += examine.examine(named, authority.now())
        with suppress(OperatorError, ValueError):  # `examine` has reported an unreadable store
            findings[tls_set.prefix] += coverage.Coverage(tls_set).findings(authority.now())
    if not findings:
        raise OperatorError("this configuration does not use TLS", str(config.source))
    return findings


def _stores(tls_set: Set) -> Iterator[tuple[str, Path | None]]:
    yield f"{tls_set.prefix}keyStore.location", tls_set.settings.key_store_location
    yield f"{tls_set.prefix}keyStore.passwordPath", tls_set.settings.key_store_password_path
    yield f"{tls_set.prefix}trustStore.location", tls_set.settings.trust_store_location
    yield f"{tls_set.prefix}trustStore.passwordPath", tls_set.settings.trust_store_password_path


def _closed(config: Config, paths: list[tuple[str, Path | None]]) -> list[Exposure]:
    """Return the paths that the server's user cannot open. Each obstacle is listed once, however
    many keys lead to it."""
    user = service_user.user_of(config.data_dir, config.source)
    exposures: dict[Path, Exposure] = {}
    for key, path in paths:
        if user is None or path is None or not on_disk.exists(path):
            continue
        write = key in ("dataDir", "dataLogDir")
        if denial := user.denial(path, write=write):
            action = "write to" if write else "read"
            if denial.path != path:
                action = "enter this directory to reach"
            what = f"the server's user, {user.name}, cannot {action} {key}"
            closed = Exposure(what, denial.path, denial.command, code="permission_denied")
            exposures.setdefault(denial.path, closed)
    return list(exposures.values())
