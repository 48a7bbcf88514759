"""TCP connections to the provider, within a time limit that includes the name service."""

from __future__ import annotations

import socket
import threading
import time
from concurrent.futures import Future
from typing import Any, Final

ADDRESSES_MAX: Final = 4
"""The number of a host's addresses among which the time for connecting is divided."""

_answered: dict[tuple[str, int], Any] = {}
"""The address that has last accepted a connection, by host and port."""


def left_s(deadline: float) -> float:
    """Return the time until the monotonic time `deadline`. Raises TimeoutError."""
    if (left := deadline - time.monotonic()) <= 0:
        raise TimeoutError
    return left


def connect(host: str, port: int, deadline: float) -> socket.socket:
    """Connect to the first address of a host that answers. Raises OSError or ValueError.

    The address that answered last comes first, then IPv4. Each address gets a share of the time,
    so that an address that drops packets does not hide the others.
    """
    last = _answered.get((host, port))
    found = _resolve(host, port, deadline)
    found.sort(key=lambda one: (one[4] != last, one[0] != socket.AF_INET))
    errors: list[OSError] = []
    for number, (family, kind, protocol, _, address) in enumerate(found):
        share_s = left_s(deadline) / min(len(found) - number, ADDRESSES_MAX)
        try:
            with socket.socket(family, kind, protocol) as link:
                link.settimeout(share_s)
                link.connect(address)
                link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                _answered[host, port] = address
                return link.dup()
        except OSError as error:
            errors.append(error)
    raise errors[0]


def _resolve(host: str, port: int, deadline: float) -> list[Any]:
    """Look a name up in a thread, because getaddrinfo has no time limit."""
    answer: Future[list[Any]] = Future()

    def look_up() -> None:
        try:
            answer.set_result(list(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)))
        except (OSError, ValueError) as error:
            answer.set_exception(error)

    threading.Thread(target=look_up, name="oidc name service", daemon=True).start()
    return answer.result(left_s(deadline))
