"""The `config` that a plugin's hook receives, in the server and in every command."""

from __future__ import annotations

import socket
from collections.abc import Collection
from typing import Final

from zkd.config import Config
from zkd.config.logins import strangers_are_refused
from zkd.plugins import api

_KNOWING_THE_SERVER: Final = frozenset({"observer", "metrics", "traces"})
"""The kinds that run only in the admin process. The others also run where no server exists."""


def plugin_config(server: Config, kinds: Collection[str] = api.KINDS) -> api.Config:
    """Return the configuration for the plugins of these kinds: the keys that are set, and the
    entries that zkd derives from them."""
    if _KNOWING_THE_SERVER.isdisjoint(kinds):
        return server.raw
    return {**server.raw, **_identity(server), **access_entries(server)}


def _identity(server: Config) -> dict[str, str]:
    """The entries that say which server a plugin runs in."""
    port = server.listen_port if server.listen_port > 0 else server.secure_listen_port
    address = f"{socket.gethostname()}:{port}"
    if not server.servers or server.my_id is None:
        return {api.INSTANCE: address}
    return {api.INSTANCE: f"{address}/{server.my_id}", api.SERVER_ID: str(server.my_id)}


def access_entries(server: Config) -> dict[str, str]:
    """The entries that say who may read the metrics that contain names."""
    is_closed = strangers_are_refused(server) or server.roles_required
    entries = {api.LOGIN_REQUIRED: "true"} if is_closed else {}
    if server.metrics_scrapers or (is_closed and _trusts_clients(server)):
        entries[api.SCRAPERS] = ",".join(server.metrics_scrapers)
    return entries


def _trusts_clients(server: Config) -> bool:
    """Whether the metrics port accepts the certificates of clients."""
    if server.metrics_tls.trust_store_location is None:
        return False
    from zkd.config.tls.examine import share_a_ca  # only servers with TLS load cryptography

    return share_a_ca(server.metrics_tls, server.client_tls)
