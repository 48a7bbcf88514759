"""Public: zkd's own rules for text, files, addresses and the tree, for plugins that follow them.

Slow modules are imported by the functions that need them, because every process loads plugins.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zkd.base import http_guard
from zkd.base.addresses import java_form as java_address
from zkd.base.ensemble_identity import EPOCH_JUMP
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.java_patterns import translate as java_pattern
from zkd.base.system import network
from zkd.base.system.flag import Flag
from zkd.base.system.known_names import add_machine_names
from zkd.base.system.network import destinations
from zkd.base.system.rights import open_log
from zkd.base.system.rights import private as private_files
from zkd.config import load
from zkd.config.omission import Omission, read_paths
from zkd.config.tls.names import common_names
from zkd.plugins.api import Config, SnapshotSource
from zkd.plugins.loader import required_auth
from zkd.tree.paths import is_valid as is_valid_path

if TYPE_CHECKING:
    import ssl

__all__ = [
    "INTERVAL_S",
    "CrossSiteGuard",
    "Flag",
    "OperatorError",
    "common_names",
    "current_tree",
    "destinations",
    "interval_s",
    "is_required",
    "is_restore",
    "is_valid_path",
    "java_address",
    "java_pattern",
    "listen",
    "metrics_tls",
    "omitted_values",
    "open_log",
    "printable",
    "private_files",
    "refuse_revoked",
    "require_forward_secrecy",
]

INTERVAL_S: Final = 10.0


def is_required(config: Config, plugin: str) -> bool:
    """Return whether `authProvider.X` or another key requires an auth plugin (`auth.sasl`)."""
    return plugin in required_auth(config)


def interval_s(text: str | None) -> float:
    """Parse an exporter's `interval`: seconds, with an optional `s`. Raises ValueError."""
    seconds = INTERVAL_S if text is None else float(text.strip().removesuffix("s"))
    if seconds <= 0:
        raise ValueError(f"interval={text} must be greater than 0 seconds")
    return seconds


def listen(host: str, port: int) -> list[socket.socket]:
    """Return a listening socket for each address that `host` has here. Raises OSError."""
    return network.listen(network.local(network.resolve(host, port)))


def metrics_tls(config: Config) -> ssl.SSLContext:
    """Return a server's context for the keys `metricsProvider.ssl.*`, which reloads changed
    certificates. Raises OperatorError if the key store or the trust store is unusable."""
    from zkd.config.tls.contexts import server_context

    keys = {key: value for key, value in config.items() if key.startswith("metricsProvider.")}
    return server_context(load(None, keys).metrics_tls, "metricsProvider.ssl.")


def refuse_revoked(context: ssl.SSLContext, pem: bytes) -> None:
    """Make a client's context refuse servers whose chain has a certificate that a revocation list
    in the PEM text names. Raises ValueError if a list is unreadable."""
    from zkd.config.tls import handshakes

    handshakes.refuse_revoked(context, pem)


def require_forward_secrecy(context: ssl.SSLContext) -> None:
    """Remove the cipher suites without forward secrecy from a context."""
    from zkd.config.tls import contexts

    contexts.require_forward_secrecy(context)


class CrossSiteGuard:
    """The admin server's protection from pages of other sites, for a plugin's read-only HTTP port.

    `admin.hosts` lists the trusted sites. Header names have their usual spelling (`User-Agent`).
    """

    def __init__(self, config: Config) -> None:
        hosts = config.get("admin.hosts", "").split(",")
        self._trusted = [host.strip() for host in hosts if host.strip()]
        self._machine_names: set[str] = set()
        add_machine_names(self._machine_names)

    def refusal(self, method: str, headers: Mapping[str, str]) -> tuple[int, str] | None:
        """Return the status and the text with which to refuse a request, or None to answer it."""
        request = http_guard.GuardedRequest(method, headers, harmless=True)
        refusal = http_guard.refusal(request, (), self._trusted)
        return None if refusal is None else (refusal.status, refusal.text)

    def is_own(self, host: str) -> bool:
        """Return whether a Host header names this server, which rules out DNS rebinding."""
        return http_guard.is_own(host, self._machine_names, self._trusted)


@contextmanager
def current_tree(config: Config, upto: int) -> Iterator[SnapshotSource]:
    """Return a context manager with the server's tree, for an observer. `config` is the hook's.

    The tree includes the committed zxid `upto`, and may be later: its `zxid` is the position from
    which to continue. Raises OperatorError or apsw.Error, also while a starting server has no files
    yet, and after damage in the log until the next flush.
    """
    from zkd.plugins.trees import open_current, tree_settings

    directories = Path(config["dataDir"]), Path(config["dataLogDir"])
    with closing(open_current(*directories, tree_settings(config), upto=upto)) as tree:
        yield tree


def is_restore(before: int, zxid: int) -> bool:
    """Return whether a restore or a recovery lies between two consecutive commits' zxids."""
    return (zxid >> 32) - (before >> 32) > EPOCH_JUMP


def omitted_values(config: Config) -> Callable[[str, bytes | None], bool]:
    """Return a function of path and data that says whether `history.omit` forbids storing them."""
    return Omission(read_paths(config.get("history.omit", ""))).omits
