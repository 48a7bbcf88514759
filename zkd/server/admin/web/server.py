"""The lifecycle of the admin server, which runs in one thread with its own event loop.

The supervisor opens the port (`ports.listen_for_admin`). One that is taken does not keep the server
from starting: that is logged once, and the port is tried again every RETRY_S until it is free.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import ssl
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.system import lookups, network
from zkd.config.tls.contexts import admin_context
from zkd.server.admin.console.state import Console
from zkd.server.admin.web.handlers import Site
from zkd.server.admin.web.ports import Port
from zkd.server.admin.web.routes import AdminApplication

RETRY_S: Final = 2.0
UNLIMITED_S: Final = 10 * 365 * 86_400.0
"""For admin.idleTimeout=0."""
BODY_MAX: Final = 64 << 10
"""Bytes of a request's body, but for a snapshot to be restored."""


class WebServer:
    """The thread of the admin server. Start it once; `stop` may be called from another thread."""

    def __init__(self, site: Site, listeners: Sequence[socket.socket] = ()) -> None:
        """`listeners`: the port's sockets, if they are there already."""
        self._site = site
        self._listeners = listeners
        self._config = site.config
        self._log = site.log
        self._loop: asyncio.AbstractEventLoop | None = None
        self._ending: asyncio.Event | None = None
        self._thread = threading.Thread(target=self._run, name="web", daemon=True)

    def start(self) -> None:
        """Begin to listen as soon as the port is free."""
        self._thread.start()

    def stop(self, timeout_s: float) -> None:
        """End all connections; what does not end in time is left behind."""
        loop, ending = self._loop, self._ending
        if loop is not None and ending is not None:
            loop.call_soon_threadsafe(ending.set)
            self._thread.join(timeout_s)

    def _run(self) -> None:
        try:
            asyncio.run(self._main())
        except OperatorError as error:
            self._log.error("web.refused", what=error.what, where=error.where, mend=error.mend)
        except Exception as error:  # noqa: BLE001  the thread's main loop
            self._log.exception("web.failed", error)

    async def _main(self) -> None:
        self._ending = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        config = self._config
        console = Console(self._site)
        port = Port(
            AdminApplication(self._site, console),
            log=self._log,
            tls=self._tls(),
            plain=not config.admin_force_https,
            insecure=partial(self._site.count, "insecure_admin_count"),
            idle_timeout_s=config.admin_idle_timeout / 1000 or UNLIMITED_S,
            body_max=BODY_MAX,
        )
        sockets = await self._bind()
        port.add_sockets(sockets)
        if sockets:
            self._log.info(
                "web.listening",
                address=config.admin_server_address,
                port=sockets[0].getsockname()[1],
                commands=config.admin_command_url,
            )
        console.monitor.start()
        await self._ending.wait()
        console.monitor.stop()
        port.stop()
        self._site.trail.stop()

    def _tls(self) -> Callable[[], ssl.SSLContext] | None:
        context = admin_context(self._config, self._log)
        return None if context is None else lambda: context

    async def _bind(self) -> list[socket.socket]:
        """The port's sockets; none if the server ends before it is free."""
        assert self._ending is not None
        if self._listeners:
            return list(self._listeners)
        host, number = self._config.admin_server_address, self._config.admin_server_port
        warned = False
        while not self._ending.is_set():
            try:
                return network.listen(network.local(await lookups.resolve(host, number)))
            except OSError as error:
                if not warned:
                    taken = error.errno == errno.EADDRINUSE
                    key, value = ("Port", "free port") if taken else ("Address", "local address")
                    self._log.warning(
                        "web.port_taken" if taken else "web.cannot_listen",
                        address=host,
                        port=number,
                        reason=error.strerror or str(error),
                        mend=f"set admin.server{key} to a {value}, or admin.enableServer=false",
                    )
                    warned = True
            try:
                await asyncio.wait_for(self._ending.wait(), RETRY_S)
            except TimeoutError:
                continue
        return []
