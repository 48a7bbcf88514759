"""Decides where to listen and how to connect, for every port, by Java's rules.

- A wildcard means all addresses of both families (`NET_InetAddressToSockaddr` in the JDK).
- A name's IPv4 addresses come first (`InetAddress.getAllByName`). Java uses only the first address.
  zkd also uses the others, so a client may come by any of them.
- An address or a family that this machine lacks is skipped.
- An IPv6 address may be in brackets.

Each family has its own socket, so an IPv4 client never appears as `::ffff:a.b.c.d`.
A function that takes a host waits for DNS if the host is a name. Event loops use `lookups.py`.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Collection, Iterable, Sequence
from contextlib import ExitStack, suppress
from typing import Any, Final, NamedTuple

from zkd.base.addresses import parse_ip, without_brackets
from zkd.base.errors import OperatorError, system_code

BACKLOG: Final = 128
_UNREACHABLE: Final = (errno.ENETUNREACH, errno.ETIMEDOUT, errno.EHOSTDOWN, errno.EHOSTUNREACH)
_LACKING: Final = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.ENODEV, errno.EINVAL)
"""Errors for an address that this machine cannot use. The last two come from link-local ones."""
_IP_FREEBIND: Final = 15
"""From Linux's include/uapi/linux/in.h. The option also applies to IPv6 sockets."""
_FREE_PORT_TRIES: Final = 10


class SocketAddress(NamedTuple):
    """A numeric address with its port, as the socket calls take it."""

    family: socket.AddressFamily
    address: tuple[Any, ...]

    @property
    def host(self) -> str:
        return str(self.address[0])

    def at(self, port: int) -> SocketAddress:
        """Return the same address with another port."""
        return SocketAddress(self.family, (self.address[0], port, *self.address[2:]))


def show(address: object) -> str:
    """Format a socket's address for logs and messages."""
    if isinstance(address, tuple) and len(address) >= 2:
        host, port = without_brackets(str(address[0])), address[1]
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return str(address or "unknown")


def resolve(host: str, port: int = 0, *, numeric: bool = False) -> list[SocketAddress]:
    """Return the addresses of a host, IPv4 first. An empty host is a wildcard. With `numeric`, a
    name is an error. Raises OSError."""
    name, flags = without_brackets(host) or "::", socket.AI_NUMERICHOST if numeric else 0
    try:
        answers = socket.getaddrinfo(name, 0, type=socket.SOCK_STREAM, flags=flags)
    except ValueError:  # an empty or long label, or a NUL character
        raise socket.gaierror(socket.EAI_NONAME, "this is not a valid host name") from None
    found = []
    for family, _, _, _, address in answers:
        ip = parse_ip(str(address[0]))
        if ip is not None and ip.is_unspecified:
            return [
                SocketAddress(socket.AF_INET, ("0.0.0.0", port)),
                SocketAddress(socket.AF_INET6, ("::", port)),
            ]
        if ip is not None and ip.version == 4:
            found.append(SocketAddress(socket.AF_INET, (str(ip), port)))
        else:
            found.append(SocketAddress(family, address).at(port))
    return sorted(dict.fromkeys(found), key=lambda place: place.family != socket.AF_INET)


def is_local(place: SocketAddress, *, later: bool = False) -> bool:
    """Return whether this machine has the address. With `later`, it only needs the family."""
    try:
        _bound(place.at(0), later=later).close()
    except OSError as error:
        if error.errno not in _LACKING:
            raise
        return False
    return True


def local(places: Iterable[SocketAddress]) -> list[SocketAddress]:
    """Return the addresses that this machine has. Raises OSError if it has none."""
    if found := list(filter(is_local, places)):
        return found
    raise OSError(errno.EADDRNOTAVAIL, "this machine does not have the address")


def places_to_bind(host: str, port: int, key: str) -> list[SocketAddress]:
    """Return the addresses on which a server listens for `host`, the value of `key`. The port is
    not bound, so it may be in use. Raises OperatorError if no server could listen."""
    try:
        return local(resolve(host, port))
    except OSError as error:
        verb = "resolve" if isinstance(error, socket.gaierror) else "listen on"
        raise OperatorError(
            f"cannot {verb} {key}: {error.strerror}",
            show((host, port)),
            f"set {key} to a name or address of this machine, or to 0.0.0.0 for all addresses",
            code=bind_code(error),
        ) from None


def bind_code(error: OSError) -> str:
    """Return the code of an OperatorError for an address that cannot be resolved or bound."""
    if error.errno in _LACKING or (error.errno or 0) < 0:  # the resolver's numbers are negative
        return "invalid_address"
    return "privileged_port" if error.errno == errno.EACCES else system_code(error)


def loss_code(error: Exception | None) -> str:
    """Return the code for a connection that the other end has closed or that the network has lost;
    "" for any other error. `error` is None after an orderly close."""
    if error is None or isinstance(error, ConnectionError):
        return "connection_lost"
    return "unreachable" if isinstance(error, OSError) and error.errno in _UNREACHABLE else ""


def listen(
    places: Sequence[SocketAddress],
    backlog: int = BACKLOG,
    *,
    shared: bool = False,
    later: Collection[SocketAddress] = (),
) -> list[socket.socket]:
    """Return a non-blocking listening socket for each address.

    Port 0 is one free port for all addresses. `shared` lets other sockets of this user listen on
    the port. The machine need not have the addresses in `later` yet. Raises OSError, with the
    address as its `filename`.
    """
    sockets = _all_bound(places, shared, later)
    try:
        for sock in sockets:
            sock.listen(backlog)
    except OSError as error:  # another process has bound the port at the same moment
        where = show(sock.getsockname())
        for sock in sockets:
            sock.close()
        raise OSError(error.errno, error.strerror, where) from None
    return sockets


def unused(places: Sequence[SocketAddress]) -> list[SocketAddress]:
    """Return the addresses, with a free port in place of 0. Raises OSError as `listen` does."""
    with ExitStack() as closing:
        sockets = [closing.enter_context(sock) for sock in _all_bound(places, False, ())]
        return [SocketAddress(sock.family, sock.getsockname()) for sock in sockets]


def _all_bound(
    places: Sequence[SocketAddress],
    shared: bool,
    later: Collection[SocketAddress],
    tries: int = _FREE_PORT_TRIES,
) -> list[socket.socket]:
    sockets: list[socket.socket] = []
    for place in places:
        is_chosen = bool(sockets) and place.address[1] == 0
        wanted = place.at(sockets[0].getsockname()[1]) if is_chosen else place
        try:
            sockets.append(_bound(wanted, shared=shared, later=place in later))
        except OSError as error:
            for sock in sockets:
                sock.close()
            if is_chosen and error.errno == errno.EADDRINUSE and tries > 1:
                return _all_bound(places, shared, later, tries - 1)
            raise OSError(error.errno, error.strerror, show(wanted.address)) from None
    return sockets


def _bound(place: SocketAddress, *, shared: bool = False, later: bool = False) -> socket.socket:
    with ExitStack() as closing:
        sock = closing.enter_context(socket.socket(place.family, socket.SOCK_STREAM))
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if shared:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if later:
            sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        if place.family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind(place.address)
        closing.pop_all()
    return sock


def destinations(host: str, port: int) -> list[SocketAddress]:
    """Return the addresses of a host to which this machine has a route, IPv4 first. If there is no
    route, return all, so that the attempt reports the reason. Raises OSError."""
    places = resolve(host, port)
    return places if len(places) == 1 else list(filter(_has_route, places)) or places


def _has_route(place: SocketAddress) -> bool:
    try:
        with socket.socket(place.family, socket.SOCK_DGRAM) as sock:
            sock.connect(place.address)  # sends nothing
    except OSError:
        return False
    return True


def connect(host: str, port: int, timeout_s: float) -> socket.socket:
    """Connect to the first address of a host that answers. Each address gets `timeout_s`. A
    wildcard means this machine. Raises OSError."""
    *first, last = destinations(host, port)
    for place in first:
        with suppress(OSError):
            return _connected(place, timeout_s)
    return _connected(last, timeout_s)


def _connected(place: SocketAddress, timeout_s: float) -> socket.socket:
    with ExitStack() as closing:
        sock = closing.enter_context(socket.socket(place.family, socket.SOCK_STREAM))
        sock.settimeout(timeout_s)
        sock.connect(place.address)
        closing.pop_all()
    return sock
