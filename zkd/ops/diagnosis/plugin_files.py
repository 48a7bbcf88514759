"""Finds wrong permissions of the files that plugins' settings name, for `zkd doctor`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from zkd.config import Config
from zkd.config.exposures import Exposure, open_secrets
from zkd.ops.local.service_files import closed_files
from zkd.plugins.checking import named_files
from zkd.plugins.loader import required_auth


def wrong_plugin_files(server: Config) -> Iterator[Exposure]:
    """The secret files that every user can read, and the files that the server's user cannot read.
    The server starts without such a plugin, unless the configuration requires the plugin."""
    files = named_files(server.raw)
    known = {one.path for one in closed_files(server)} if files else set()
    required = required_auth(server.raw)
    for file in sorted(files, key=lambda one: one.plugin not in required):
        exposed = open_secrets([file.path] if file.is_secret else [])
        for one in (*exposed, *closed_files(server, [(file.key, file.path)])):
            if one.path in known:
                continue
            known.add(one.path)
            if file.plugin in required:
                yield one
            else:
                without = f"until then, the server starts without the plugin {file.plugin}"
                advice = "; ".join(filter(None, (one.advice, without)))
                yield replace(one, advice=advice, starts=True)
