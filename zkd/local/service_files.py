"""The files of a configuration that the server's user cannot open, for checks that root runs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from zkd.cli.install_service import HIDDEN
from zkd.config import Config
from zkd.config.exposures import Exposure
from zkd.system import service_user
from zkd.tls.sets import Set, sets_of

STATE_DIRECTORY: Final = Path("/var/lib/zkd")
"""systemd gives this directory to the service's user at each start, if it is root's."""


def closed_files(config: Config) -> list[Exposure]:
    """All files and directories with which the server's user cannot start it."""
    read = [
        ("the configuration", None if _is_draft(config) else config.source),
        ("dynamicConfigFile", config.dynamic_config_file),
        ("myid", config.data_dir / "myid"),
        ("log.config", config.log_config),
        ("session.key", config.session_key),
        ("sasl.users", config.sasl_users),
        ("sasl.keytab", config.sasl_keytab),
        ("java.security.auth.login.config", config.login_config),
        *(store for one in sets_of(config) for store in _stores(one)),
    ]
    written = {"dataDir": config.data_dir, "dataLogDir": config.data_log_dir}
    if STATE_DIRECTORY.exists() and STATE_DIRECTORY.stat().st_uid == 0:
        read = [(key, path) for key, path in read if path and STATE_DIRECTORY not in path.parents]
        written = {
            k: path for k, path in written.items() if not path.is_relative_to(STATE_DIRECTORY)
        }
    return _closed(config, [*written.items(), *read])


def _is_draft(config: Config) -> bool:
    """Whether the file is for the service, and in a place that no unit can see. Such a file is
    checked before it is installed, for example by Ansible's `validate`."""
    source = config.source
    if source is None or not any(source.absolute().is_relative_to(one) for one in HIDDEN):
        return False
    user = service_user.user_of(config.data_dir, source)
    return user is not None and user.name == service_user.SERVICE_NAME


def closed_stores(config: Config, stores: Set) -> list[Exposure]:
    """The files of one set of TLS stores that the server's user cannot read."""
    return _closed(config, list(_stores(stores)))


def _stores(one: Set) -> Iterator[tuple[str, Path | None]]:
    yield f"{one.prefix}keyStore.location", one.settings.key_store_location
    yield f"{one.prefix}keyStore.passwordPath", one.settings.key_store_password_path
    yield f"{one.prefix}trustStore.location", one.settings.trust_store_location
    yield f"{one.prefix}trustStore.passwordPath", one.settings.trust_store_password_path


def _closed(config: Config, paths: list[tuple[str, Path | None]]) -> list[Exposure]:
    """One fault for each obstacle, however many keys lead to it."""
    user = service_user.user_of(config.data_dir, config.source)
    found: dict[Path, Exposure] = {}
    for key, path in paths:
        if user is None or path is None or not path.exists():
            continue
        write = key in ("dataDir", "dataLogDir")
        if denial := user.denial(path, write=write):
            action = "write in" if write else "read"
            if denial.path != path:
                action = "enter this directory to reach"
            what = f"the server's user, {user.name}, cannot {action} {key}"
            found.setdefault(denial.path, Exposure(what, denial.path, denial.command))
    return list(found.values())
