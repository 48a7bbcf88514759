"""A TCP port on loopback that passes connections on to a server, until a test disturbs it."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress


class Forwarder:
    """A context manager. Unless `accepts`, new connections are closed at once. Unless `answers`,
    the server's bytes are dropped."""

    def __init__(self, server: str) -> None:
        host, _, port = server.rpartition(":")
        self.accepts = self.answers = True
        self._server = (host, int(port))
        self._links: list[socket.socket] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.hosts = f"127.0.0.1:{self._listener.getsockname()[1]}"

    def __enter__(self) -> Forwarder:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        with self._listener:
            self._listener.shutdown(socket.SHUT_RDWR)
        self.cut()
        for link in self._links:
            link.close()

    def cut(self) -> None:
        """End all present connections."""
        for link in list(self._links):
            with suppress(OSError):
                link.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                near = self._listener.accept()[0]
                if not self.accepts:
                    near.close()
                    continue
                far = socket.create_connection(self._server)
                self._links += [near, far]
                for ends in ((near, far, False), (far, near, True)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source: socket.socket, sink: socket.socket, from_server: bool) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                if self.answers or not from_server:
                    sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)
