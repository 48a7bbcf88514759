"""A TCP proxy on loopback that can limit, cut, reset and record connections. It needs no root.

network.py has the faults that need real packets: delay, loss and partitions.
"""

from __future__ import annotations

import socket
import struct
import threading
import time
from contextlib import suppress
from typing import Self

Address = tuple[str, int]
PIECE_BYTES = 4096


class Link:
    """One connection through a proxy."""

    def __init__(self, caller: socket.socket, target: Address) -> None:
        self.target = target
        self.sockets = [caller]
        """The socket to the caller, then the socket to the target."""
        self.is_cut = False
        """Nothing passes, and the sockets stay open."""
        self.is_reset = False

    def reset(self) -> None:
        """Send RST to both sides."""
        self.is_cut = self.is_reset = True
        for end in self.sockets:
            with suppress(OSError):
                end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                end.shutdown(socket.SHUT_RD)  # wakes the link's threads, which close the sockets


class Proxy:
    """A context manager. To record or to tamper, override `opened`, `passing` and `closed`."""

    def __init__(self, server: str = "", *, patience_s: float = 0.0) -> None:
        """With `server`, a connect string, `hosts` leads there. The proxy dials a closed port again
        for `patience_s`, as a server would: the caller cannot see that the port is not open yet."""
        self.accepts = True
        """If false, new connections are closed at once."""
        self.answers = True
        """If false, the bytes from the targets are dropped."""
        self.bytes_per_s = 0
        """The rate that all links share in each direction; 0 is no limit."""
        self.translations: dict[bytes, bytes] = {}
        """Addresses that are replaced in the first bytes of each caller, as behind a NAT."""
        self.links: list[Link] = []
        self._patience_s = patience_s
        self._listeners: list[socket.socket] = []
        self._free_at = [0.0, 0.0]
        self._lock = threading.Lock()
        if server:
            host, _, port = server.rpartition(":")
            self.hosts = "{}:{}".format(*self.forward((host, int(port))))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.accepts = False
        for end in self._listeners + [end for link in self.links for end in link.sockets]:
            _shut(end)
            end.close()

    def forward(self, target: Address, entrance: Address = ("127.0.0.1", 0)) -> Address:
        """Lead connections from `entrance` to `target`. Return the address of the entrance."""
        listener = socket.create_server(entrance)
        self._listeners.append(listener)
        threading.Thread(target=self._accept, args=(listener, target), daemon=True).start()
        return listener.getsockname()

    def disconnect(self) -> None:
        """End all present connections. Both sides notice."""
        for link in list(self.links):
            for end in link.sockets:
                _shut(end)

    def cut(self, *, callers_notice: bool = False) -> None:
        """Let nothing pass until `heal`. The targets never notice."""
        self.accepts = False
        for link in list(self.links):
            link.is_cut = True
            if callers_notice:
                _shut(link.sockets[0])

    def heal(self) -> None:
        """Let new connections pass. The callers notice that the old ones have ended."""
        old = list(self.links)
        self.cut()
        self.accepts = self.answers = True
        for link in old:
            _shut(link.sockets[0])

    def opened(self, link: Link) -> None:
        """Called before the target is dialed. A link that is cut here hangs."""

    def passing(self, link: Link, data: bytes, is_answer: bool) -> None:
        """Called before `data` is passed on, in one thread for each link and direction."""

    def closed(self, link: Link) -> None:
        """Called when both directions have ended."""

    def _accept(self, listener: socket.socket, target: Address) -> None:
        with suppress(OSError):
            while True:
                link = Link(listener.accept()[0], target)
                self.links.append(link)
                threading.Thread(target=self._serve, args=(link,), daemon=True).start()

    def _serve(self, link: Link) -> None:
        self.opened(link)
        if self._dial(link):
            answers = threading.Thread(target=self._copy, args=(link, True), daemon=True)
            answers.start()
            self._copy(link, False)
            answers.join()
        if link.is_reset or not link.is_cut:
            for end in link.sockets:
                end.close()
        self.closed(link)

    def _dial(self, link: Link) -> bool:
        end = time.monotonic() + self._patience_s
        while self.accepts and not link.is_cut:
            with suppress(OSError):
                link.sockets.append(socket.create_connection(link.target))
                return True
            if time.monotonic() > end:
                break
            time.sleep(0.005)
        return False

    def _copy(self, link: Link, is_answer: bool) -> None:
        source, sink = link.sockets[is_answer], link.sockets[not is_answer]
        translations = {} if is_answer else dict(self.translations)
        try:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(PIECE_BYTES)) and not link.is_cut:
                while translations:
                    data = data.replace(*translations.popitem())
                if is_answer and not self.answers:
                    continue
                self._pace(len(data), is_answer)
                self.passing(link, data, is_answer)
                if not link.is_cut:
                    sink.sendall(data)
            if not link.is_cut:
                sink.shutdown(socket.SHUT_WR)
        except OSError:
            if not link.is_cut:
                link.reset()

    def _pace(self, size: int, is_answer: bool) -> None:
        if rate := self.bytes_per_s:
            with self._lock:
                now = time.monotonic()
                due = self._free_at[is_answer] = max(self._free_at[is_answer], now) + size / rate
            time.sleep(due - now)


def _shut(end: socket.socket) -> None:
    with suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)
