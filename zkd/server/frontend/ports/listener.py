"""A front-end's listening ports. The supervisor binds them, and all front-ends accept on them."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Coroutine
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any, Final

from zkd.base import on_disk
from zkd.base.bus.places import trusted_place
from zkd.config.derived import listen_backlog
from zkd.server.child import Child
from zkd.server.frontend.connections.client import Clients
from zkd.server.frontend.connections.socket_buffers import limit_unsent
from zkd.server.frontend.ports.acceptor import ClientAcceptor
from zkd.server.frontend.writing.to_peer import ToPeer

CHECK_EVERY_S: Final = 1.0
"""The interval between checks that the Unix socket for trusted clients still exists."""
STOP_LIMIT_S: Final = 0.3
"""The maximum time that a stopping front-end waits for the answers to requests in flight."""


class BackgroundTasks:
    """Keeps tasks alive until they are done: the event loop refers to them only weakly."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.running: set[asyncio.Task[None]] = set()
        self._loop = loop

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self.running.add(task)
        task.add_done_callback(self.running.discard)


class Listener:
    """Accepts connections on the client ports, and on the Unix socket for admin and restore."""

    def __init__(
        self,
        child: Child,
        loop: asyncio.AbstractEventLoop,
        tasks: BackgroundTasks,
        clients: Clients,
        to_peer: ToPeer,
        acceptor: ClientAcceptor,
        tls: Any,
    ) -> None:
        self._child = child
        self._loop = loop
        self._tasks = tasks
        self._clients = clients
        self._to_peer = to_peer
        self._acceptor = acceptor
        self._tls = tls
        self._begun = False
        self._sockets = {*child.listeners, *child.secure_listeners}
        """The open listening sockets, including any that are replaced before they are used."""
        self._servers: dict[socket.socket, asyncio.AbstractServer] = {}
        self._changing = asyncio.Lock()
        self._trusted: asyncio.AbstractServer | None = None
        self._next_check: asyncio.TimerHandle | None = None
        self._is_closed = False

    def begin(self, *, ready: bool = True) -> None:
        """Start accepting connections if not yet begun. With `ready`, notify the supervisor."""
        if not self._begun:
            self._begun = True
            self._tasks.start(self._listen(ready))
        elif ready:
            self._child.ready()

    def move(self, tls: Any) -> None:
        """Accept on the child's new sockets in place of the old ones. Connections stay open."""
        self._tls = tls
        if self._begun:
            self._tasks.start(self._listen_for_clients())

    async def _listen(self, ready: bool) -> None:
        await self._listen_for_clients()
        await self._listen_for_trusted()
        if ready:
            self._child.ready()

    async def _listen_for_clients(self) -> None:
        """Accept on exactly the sockets that the child has now."""
        child = self._child
        plain = (
            self._tls.either if child.config.client_port_unification else self._acceptor.protocol
        )
        # The loop calls listen() again, by default with a backlog of 100.
        create = partial(self._loop.create_server, backlog=listen_backlog(child.config))
        async with self._changing:
            wanted = dict.fromkeys(child.listeners, plain)
            for listener in child.secure_listeners:
                wanted[listener] = self._tls.secure
            for listener in self._servers.keys() - wanted.keys():
                self._servers.pop(listener).close()
            for listener in self._sockets - wanted.keys():
                listener.close()
            self._sockets = set(wanted)
            for listener, protocol in wanted.items():
                if listener not in self._servers and not child.stopping:
                    limit_unsent(listener)
                    self._servers[listener] = await create(protocol, sock=listener)

    async def _listen_for_trusted(self) -> None:
        """Listen on the Unix socket for trusted clients, and re-create it whenever it vanishes."""
        if self._is_closed:
            return
        place = trusted_place(self._child.runtime_dir, self._child.name)
        if self._trusted is None or not on_disk.exists(Path(place)):
            with contextlib.suppress(OSError):  # no directory: the supervisor makes another
                before, self._trusted = self._trusted, None
                if before is not None:
                    before.close()
                protocol = partial(self._acceptor.protocol, trusted=True)
                self._trusted = await self._loop.create_unix_server(protocol, place)
        if not self._child.stopping:
            self._next_check = self._loop.call_later(
                CHECK_EVERY_S, lambda: self._tasks.start(self._listen_for_trusted())
            )

    def close(self) -> None:
        """Stop accepting connections, also on the Unix socket."""
        self._is_closed = True
        if self._next_check is not None:
            self._next_check.cancel()
        for server in self._servers.values():
            server.close()
        self._servers.clear()
        if self._trusted is not None:
            self._trusted.close()

    def shut_down(self) -> None:
        """Stop accepting connections. When the requests in flight are answered, or after at most
        STOP_LIMIT_S, close all connections and stop the event loop."""
        self.close()
        wait_s = min(self._child.config.request_throttler_shutdown_timeout / 1000, STOP_LIMIT_S)
        self._stop_when_answered(monotonic() + wait_s)

    def _stop_when_answered(self, deadline: float) -> None:
        if self._to_peer.outstanding() > 0 and monotonic() < deadline:
            self._loop.call_later(0.01, self._stop_when_answered, deadline)
            return
        for client in list(self._clients.connections.values()):
            client.flush()
            client.close("the server is shutting down")
        self._loop.call_later(0.02, self._loop.stop)
