"""The listening sockets that the supervisor opens: for clients, and for the admin server."""

from __future__ import annotations

import errno
import socket
from typing import Final

from zkd.base.addresses import WILDCARDS
from zkd.base.errors import OperatorError
from zkd.base.system import network
from zkd.base.system.network import SocketAddress
from zkd.config import Config
from zkd.config.derived import listen_backlog

PLACES: Final = ("listen_address", "listen_port", "secure_listen_address", "secure_listen_port")
"""The attributes of a configuration that say where clients are served."""


def places(config: Config) -> tuple[str | int, ...]:
    """Where clients are served: address and port, and both for TLS. All ways to name every address
    of the machine are the same place."""
    found = (getattr(config, name) for name in PLACES)
    return tuple("" if place in WILDCARDS else place for place in found)


def resolve(config: Config) -> dict[str, list[SocketAddress]]:
    """The addresses to bind for the plain port and the port for TLS, by the port's key. Raises
    OperatorError."""
    return {
        key: network.places_to_bind(host, port, f"{key}Address") if port >= 0 else []
        for key, host, port in (
            ("clientPort", config.listen_address, config.listen_port),
            ("secureClientPort", config.secure_listen_address, config.secure_listen_port),
        )
    }


def listen(
    config: Config, ports: dict[str, list[SocketAddress]]
) -> list[tuple[list[socket.socket], list[socket.socket]]]:
    """Return each front-end's sockets for the plain port and for the TLS port. Raises an
    OperatorError that names the process that has a port."""
    plain, secure = (_port(config, wanted, key) for key, wanted in ports.items())
    return list(zip(plain, secure, strict=True))


def listen_for_admin(config: Config) -> list[socket.socket]:
    """The admin server's sockets, which listen before any client is served: whoever waits for the
    client port may then ask the admin server. None if the port cannot be had; the admin process
    logs the reason and tries again."""
    if not config.admin_enable_server:
        return []
    try:
        found = network.resolve(config.admin_server_address, config.admin_server_port)
        return network.listen(network.local(found))
    except OSError:
        return []


def _port(config: Config, wanted: list[SocketAddress], key: str) -> list[list[socket.socket]]:
    """The sockets of each front-end, all on one port.

    The port is first bound without SO_REUSEPORT: otherwise a second server of the same user would
    silently share it.
    """
    try:
        free, backlog = network.unused(wanted), listen_backlog(config)
        return [network.listen(free, backlog, shared=True) for _ in range(config.frontends)]
    except OSError as error:
        from zkd.ops.local.listeners import process_at

        what = f"cannot listen on the client port: {error.strerror}"
        mend = f"stop the other process, or set another {key} or {key}Address"
        if error.errno == errno.EACCES:
            mend = f"set {key} to 1024 or above, or grant the capability CAP_NET_BIND_SERVICE"
        elif holder := process_at(wanted[0].address[1]):
            what += f", held by {holder}"
        raise OperatorError(what, error.filename, mend) from None
