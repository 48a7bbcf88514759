"""Reverse lookups of clients' addresses.

Each address has its own thread. The event loop runs only two lookups at a time, so two addresses
that wait for DNS would hold up a client whose name is in /etc/hosts.
"""

from __future__ import annotations

import asyncio
import socket
import threading
from contextlib import suppress


class ClientNames:
    """The running lookups of one event loop. Clients with the same address share a lookup."""

    def __init__(self) -> None:
        self._running: dict[str, asyncio.Future[str]] = {}

    async def name_of(self, address: str) -> str:
        """Return the name of an address, or "" if it has none."""
        if address not in self._running:
            loop = asyncio.get_running_loop()
            thread = threading.Thread(target=self._ask, args=(loop, address), daemon=True)
            try:
                thread.start()
            except RuntimeError:  # the limit of threads
                return ""
            self._running[address] = loop.create_future()
        return await asyncio.shield(self._running[address])

    def _ask(self, loop: asyncio.AbstractEventLoop, address: str) -> None:
        name = ""
        with suppress(OSError, UnicodeError):
            name = socket.gethostbyaddr(address)[0]  # getnameinfo holds the GIL in Python 3.11.2
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(lambda: self._running.pop(address).set_result(name))
