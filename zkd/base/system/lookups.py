"""Resolves names for event loops, so that no name waits for another.

Each lookup has its own thread. In the loop's pool, a few names that wait for DNS would hold up a
name that is in /etc/hosts, and the end of the process.

A name keeps its last addresses until a lookup finds new ones, whether DNS is silent, fails, or
answers that the name does not exist. Otherwise no election could succeed during an outage of DNS.
Apache ZooKeeper does the same for the other servers (`MultipleAddresses.recreateSocketAddress`).
"""

from __future__ import annotations

import asyncio
import socket
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

from zkd.base.system import network
from zkd.base.system.network import SocketAddress

PATIENCE_S: Final = 0.5
"""How long a lookup may take before the last addresses are used."""
NAMES_MAX: Final = 256
"""The limit for running lookups, and for remembered names. Other servers can send names."""


@dataclass
class _Lookup:
    began: float = field(default_factory=monotonic)
    waiting: set[asyncio.Future[None]] = field(default_factory=set)
    places: list[SocketAddress] = field(default_factory=list)
    error: tuple[object, ...] = (socket.EAI_AGAIN, "DNS does not answer")


_lock: Final = threading.Lock()
_running: Final[dict[str, _Lookup]] = {}
_last: Final[dict[str, list[SocketAddress]]] = {}


async def resolve(host: str, port: int = 0, *, fresh: bool = False) -> list[SocketAddress]:
    """Return the addresses of a host, as `network.resolve` does. With `fresh`, the last addresses
    are never used. Raises OSError."""
    with suppress(socket.gaierror):
        return network.resolve(host, port, numeric=True)
    done = asyncio.get_running_loop().create_future()
    with _lock:
        lookup = _running.get(host) or _start(host)
        lookup.waiting.add(done)
        is_known = host in _last and not fresh
    try:
        patience_s = max(0.0, lookup.began + PATIENCE_S - monotonic())
        await asyncio.wait([done], timeout=patience_s if is_known else None)
    finally:
        with _lock:
            lookup.waiting.discard(done)
            places = lookup.places or (None if fresh else _last.get(host))
    if places:
        return [place.at(port) for place in places]
    raise socket.gaierror(*lookup.error)


def last(host: str) -> list[SocketAddress]:
    """Return the addresses that a name had when a lookup last succeeded; none for an IP address."""
    with _lock:
        return _last.get(host, [])


def _start(host: str) -> _Lookup:
    if len(_running) >= NAMES_MAX:
        raise socket.gaierror(socket.EAI_AGAIN, "too many names are waiting for DNS")
    lookup = _Lookup()
    try:
        threading.Thread(target=_run, args=(host, lookup), name="lookup", daemon=True).start()
    except RuntimeError as error:  # the limit of threads
        raise socket.gaierror(socket.EAI_AGAIN, str(error)) from None
    _running[host] = lookup
    return lookup


def _run(host: str, lookup: _Lookup) -> None:
    try:
        lookup.places = network.resolve(host)
    except OSError as error:
        lookup.error = error.args
    with _lock:
        del _running[host]
        if places := lookup.places or _last.get(host):
            _last.pop(host, None)  # the name that was looked up longest ago is forgotten first
            _last[host] = places
            if len(_last) > NAMES_MAX:
                del _last[next(iter(_last))]
        for done in lookup.waiting:
            with suppress(RuntimeError):  # the loop is closed
                done.get_loop().call_soon_threadsafe(done.set_result, None)
