"""The listening sockets that the supervisor opens: for clients, and for the admin server."""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.derived import listen_backlog
from zkd.http.listener import listen_on_all

PLACES: Final = ("listen_address", "listen_port", "secure_listen_address", "secure_listen_port")
"""The attributes of a configuration that say where clients are served."""


def places(config: Config) -> tuple[str | int, ...]:
    """Where clients are served: address and port, and both for TLS. All ways to name every address
    of the machine are the same place."""
    found = (getattr(config, name) for name in PLACES)
    return tuple("" if place in ("0.0.0.0", "::") else place for place in found)


def listen(config: Config) -> list[tuple[socket.socket | None, socket.socket | None]]:
    """For each front-end a socket that listens on the client port, and one on the port for TLS;
    None where there is no such port. Raises OperatorError that names who has a port."""
    plain = _port(config, config.listen_address, config.listen_port, "clientPort")
    secure = _port(
        config, config.secure_listen_address, config.secure_listen_port, "secureClientPort"
    )
    return list(zip(plain, secure, strict=True))


def listen_for_admin(config: Config) -> list[socket.socket]:
    """The admin server's sockets, which listen before any client is served: whoever waits for the
    client port may then ask the admin server. None if the port cannot be had; the admin process
    logs the reason and tries again."""
    if not config.admin_enable_server:
        return []
    try:
        return listen_on_all(config.admin_server_address, config.admin_server_port)
    except OSError:
        return []


def _port(config: Config, host: str, port: int, key: str) -> Sequence[socket.socket | None]:
    """One listening socket for each front-end, all on one port.

    The port is first bound without SO_REUSEPORT: otherwise a second server of the same user would
    silently share it.
    """
    if port < 0:
        return [None] * config.frontends
    host = host or "::"
    family, address = _resolve(host, port, key)
    probe = _socket(family)
    try:
        probe.bind(address)
    except OSError as e:
        if family == socket.AF_INET6 and e.errno == errno.EADDRNOTAVAIL and host == "::":
            family, address = _resolve("0.0.0.0", port, key)
            probe.close()
            probe = _socket(family)
            probe.bind(address)
        else:
            raise _taken(e, host, port, key) from None
    finally:
        probe.close()
    sockets = []
    for _ in range(config.frontends):
        s = _socket(family)
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        s.bind(address)
        s.listen(listen_backlog(config))
        s.setblocking(False)
        sockets.append(s)
    return sockets


def _resolve(host: str, port: int, key: str) -> tuple[socket.AddressFamily, tuple[object, ...]]:
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except (socket.gaierror, UnicodeError) as e:
        reason = e.strerror if isinstance(e, OSError) else "this is not a valid host name"
        raise OperatorError(
            what=f"cannot resolve {key}Address: {reason}",
            where=host,
            mend=f"specify an address of this machine, or remove {key}Address",
        ) from None
    return found[0][0], found[0][4]


def _socket(family: socket.AddressFamily) -> socket.socket:
    s = socket.socket(family, socket.SOCK_STREAM)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if family == socket.AF_INET6:
        s.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    return s


def _taken(e: OSError, host: str, port: int, key: str) -> OperatorError:
    holder = _holder(port) if e.errno == errno.EADDRINUSE else ""
    mend = f"stop the other process, or set another {key} or {key}Address"
    if e.errno == errno.EADDRNOTAVAIL:
        mend = f"set {key}Address to an address of this machine, or remove it"
    return OperatorError(
        what=f"cannot listen on the client port: {e.strerror}"
        + (f", held by {holder}" if holder else ""),
        where=f"{host}:{port}",
        mend=mend,
    )


def _holder(port: int) -> str:
    """The process that listens on a TCP port, as `title (pid N)`; empty if it cannot be seen."""
    inodes = set()
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with contextlib.suppress(OSError):
            for line in Path(table).read_text().splitlines()[1:]:
                fields = line.split()
                if fields[3] == "0A" and int(fields[1].rsplit(":", 1)[1], 16) == port:
                    inodes.add(f"socket:[{fields[9]}]")
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            for fd in (process / "fd").iterdir():
                if str(fd.readlink()) in inodes:
                    title = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode().strip()
                    return f"{title} (pid {process.name})"
    return ""
