"""The listening sockets that the supervisor opens: for clients, and for the admin server."""

from __future__ import annotations

import errno
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

from zkd.base.addresses import WILDCARDS
from zkd.base.errors import OperatorError
from zkd.base.system import network
from zkd.base.system.network import SocketAddress
from zkd.config import Config
from zkd.config.derived import listen_backlog

KEYS = ("clientPort", "clientPortAddress", "secureClientPort", "secureClientPortAddress")
PLACES: Final = ("listen_address", "listen_port", "secure_listen_address", "secure_listen_port")
"""The attributes of a configuration that say where clients are served."""

Listeners = tuple[list[socket.socket], list[socket.socket]]
"""A front-end's plain and TLS sockets, in the order of their addresses."""


def places(config: Config) -> tuple[str | int, ...]:
    """Return the plain and TLS client addresses and ports, with "" for any wildcard address."""
    found = (getattr(config, name) for name in PLACES)
    return tuple("" if place in WILDCARDS else place for place in found)


def resolve(config: Config) -> dict[str, list[SocketAddress]]:
    """Return the addresses to bind for clientPort and secureClientPort. Raises OperatorError."""
    return {
        key: network.places_to_bind(host, port, f"{key}Address") if port >= 0 else []
        for key, host, port in (
            ("clientPort", config.listen_address, config.listen_port),
            ("secureClientPort", config.secure_listen_address, config.secure_listen_port),
        )
    }


def listen(config: Config, ports: dict[str, list[SocketAddress]]) -> list[Listeners]:
    """Bind the client ports; return each front-end's (plain, TLS) sockets. Raises OperatorError."""
    plain, secure = (_port(config, wanted, key) for key, wanted in ports.items())
    return list(zip(plain, secure, strict=True))


def listen_instead(
    config: Config,
    ports: dict[str, list[SocketAddress]],
    before: dict[str, list[SocketAddress]],
    sockets: list[Listeners],
) -> list[Listeners]:
    """Return each front-end's sockets for `ports`, while `sockets` still listen on `before`. An
    address that stays keeps its socket, and so its waiting connections. Raises OperatorError."""
    own = [place for addresses in before.values() for place in addresses]
    moved: list[Listeners] = [([], []) for _ in sockets]
    with ExitStack() as closing:
        for kind, (key, wanted) in enumerate(ports.items()):
            missing = [place for place in wanted if place not in before[key]]
            bound = _port(config, missing, key, own)
            for old, added, new in zip(sockets, bound, moved, strict=True):
                by_place = dict(zip(before[key], old[kind], strict=True))
                by_place.update(zip(missing, map(closing.enter_context, added), strict=True))
                new[kind].extend(by_place[place] for place in wanted)
        closing.pop_all()
    return moved


def listen_for_admin(config: Config) -> list[socket.socket]:
    """Bind the admin port, so that it listens as early as the client port. Return no sockets if
    that fails; the admin process then logs the reason and tries again."""
    if not config.admin_enable_server:
        return []
    try:
        found = network.resolve(config.admin_server_address, config.admin_server_port)
        return network.listen(network.local(found))
    except OSError:
        return []


def overlap(one: SocketAddress, other: SocketAddress) -> bool:
    """Return whether a listener on one address makes the other address appear to be in use."""
    same_port = one.family == other.family and one.address[1] == other.address[1] != 0
    return same_port and (
        one.host == other.host or one.host in WILDCARDS or other.host in WILDCARDS
    )


def _port(
    config: Config, wanted: list[SocketAddress], key: str, own: Sequence[SocketAddress] = ()
) -> list[list[socket.socket]]:
    """Bind the client port of the setting `key`; return each front-end's sockets. First check that
    the port is free, because SO_REUSEPORT would silently share it with another server. The check
    omits the addresses on which this server listens already (`own`)."""
    others = [place for place in wanted if not any(overlap(place, held) for held in own)]
    try:
        checked = dict(zip(others, network.unused(others), strict=True))
        free, backlog = [checked.get(place, place) for place in wanted], listen_backlog(config)
        return [network.listen(free, backlog, shared=True) for _ in range(config.frontends)]
    except OSError as error:
        from zkd.ops.local.listeners import process_at

        what = f"cannot listen on the client port: {error.strerror}"
        mend = f"stop the other process, or set another {key} or {key}Address"
        if error.errno == errno.EACCES:
            mend = f"set {key} to 1024 or above, or grant the capability CAP_NET_BIND_SERVICE"
        elif holder := process_at(wanted[0].address[1]):
            what += f", held by {holder}"
        raise OperatorError(what, error.filename, mend, code=network.bind_code(error)) from None
