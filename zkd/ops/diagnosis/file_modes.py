"""Finds the files of a server that have the wrong permissions, for `zkd doctor`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from zkd import config as configuration
from zkd.base import on_disk
from zkd.config import Config, exposures
from zkd.config.exposures import Exposure, open_secrets
from zkd.ops.client.target import Target
from zkd.ops.local import data_folders
from zkd.ops.local.server_files import require_folders
from zkd.ops.local.service_files import closed_files
from zkd.plugins.checking import named_files
from zkd.plugins.loader import required_auth


def local_files(target: Target) -> Config | None:
    """Return the target's configuration if it has files here, and is not named by an address."""
    config = target.config
    if config is None and target.names_data:
        config = target.files
    elif config is None and not target.is_named and target.named is None:
        config = configuration.load(None, {})
    return config if config is not None and on_disk.is_dir(config.data_dir) else None


def wrong_permissions(server: Config) -> list[exposures.Exposure]:
    """Return the files that are open to every user, or closed to the server's own user. Raises
    OperatorError."""
    require_folders(server)
    exposed = [*exposures.readable(server), *exposures.writable(server)]
    closed = [*data_folders.foreign(server), *closed_files(server)]
    return [*exposed, *closed, *wrong_plugin_files(server)]


def file_object(exposure: exposures.Exposure) -> dict[str, object]:
    """Return an entry of `zkd doctor files --json`."""
    return {
        "path": str(exposure.path),
        "what": exposure.what,
        "mend": exposure.command,
        "starts": exposure.starts,
        "code": exposure.code,
    }


def wrong_plugin_files(server: Config) -> Iterator[Exposure]:
    """The secret files that every user can read, and the files that the server's user cannot read.
    The server starts without such a plugin, unless the configuration requires the plugin."""
    files = named_files(server.raw)
    known = {exposure.path for exposure in closed_files(server)} if files else set()
    required = required_auth(server.raw)
    for file in sorted(files, key=lambda file: file.plugin not in required):
        exposed = open_secrets([file.path] if file.is_secret else [])
        for wrong in (*exposed, *closed_files(server, [(file.key, file.path)])):
            if wrong.path in known:
                continue
            known.add(wrong.path)
            if file.plugin in required:
                yield wrong
            else:
                without = f"until then, the server starts without the plugin {file.plugin}"
                advice = "; ".join(filter(None, (wrong.advice, without)))
                yield replace(wrong, advice=advice, starts=True)
