"""The listening ports of a front-end, from the first accepted client to shutdown."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any, Final

from zkd.base.bus.places import is_there, trusted_place
from zkd.config.derived import listen_backlog
from zkd.server.frontend.connections.admin_clients import AdminClient
from zkd.server.frontend.connections.connection import Connection
from zkd.server.frontend.shared import Shared, start_task

LOOK_EVERY_S: Final = 1.0
"""How often the socket of the admin process is looked for."""
STOP_LIMIT_S: Final = 0.3
"""How long a stopping front-end waits for the answers to requests that are in flight."""


class Listener:
    """The ports of one front-end."""

    def __init__(self, shared: Shared, tls: Any) -> None:
        """`tls`: the TlsPort, if there is one."""
        self._shared = shared
        self._tls = tls
        self._begun = False
        self._servers: list[asyncio.AbstractServer] = []
        self._inside: asyncio.AbstractServer | None = None

    def begin(self, *, ready: bool = True) -> None:
        """Accept connections (once). `ready`: the supervisor hears that this process is."""
        shared, child = self._shared, self._shared.child
        if self._begun:
            if ready:
                child.ready()
            return
        self._begun = True
        plain: Callable[[], asyncio.BaseProtocol] = lambda: Connection(shared)  # noqa: E731
        if shared.config.client_port_unification:
            plain = self._tls.either

        async def serve() -> None:
            # The loop calls listen() again, by default with a backlog of 100.
            create = partial(shared.loop.create_server, backlog=listen_backlog(shared.config))
            for listener in child.listeners:
                self._servers.append(await create(plain, sock=listener))
            for listener in child.secure_listeners:
                self._servers.append(await create(self._tls.secure, sock=listener))
            await self._listen_inside()
            if ready:
                child.ready()

        start_task(shared, serve())

    async def _listen_inside(self) -> None:
        """Accept the clients that restore. The socket is made again when it is gone."""
        shared = self._shared
        place = trusted_place(shared.child.runtime_dir, shared.child.name)
        if self._inside is None or not is_there(place):
            with contextlib.suppress(OSError):  # no directory: the supervisor makes another
                before, self._inside = self._inside, None
                if before is not None:
                    before.close()
                self._inside = await shared.loop.create_unix_server(
                    lambda: AdminClient(shared), place
                )
        if not shared.child.stopping:
            shared.loop.call_later(LOOK_EVERY_S, lambda: start_task(shared, self._listen_inside()))

    def close(self) -> None:
        """Let no more clients in."""
        for server in self._servers:
            server.close()
        self._servers.clear()
        if self._inside is not None:
            self._inside.close()

    def end(self) -> None:
        """Let no more clients in, and stop the loop when the requests in flight have been answered,
        or after a short time."""
        self.close()
        patience_s = min(
            self._shared.config.request_throttler_shutdown_timeout / 1000, STOP_LIMIT_S
        )
        self._end_soon(monotonic() + patience_s)

    def _end_soon(self, deadline: float) -> None:
        shared = self._shared
        waiting = shared.to_peer.outstanding() > 0
        if waiting and monotonic() < deadline:
            shared.loop.call_later(0.01, self._end_soon, deadline)
            return
        for client in list(shared.clients.connections.values()):
            client.flush()
            client.close("the server is shutting down")
        shared.loop.call_later(0.02, shared.loop.stop)
