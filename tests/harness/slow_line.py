"""A line between servers on loopback that can be slowed down or cut. It needs no root.

All connections through one `Line` share its rate in each direction, as on a real line.
"""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from types import TracebackType
from typing import Self

Address = tuple[str, int]
PIECE_BYTES = 4096


class Line:
    """A context manager. `bytes_per_s` may be set at any time; 0: no limit."""

    def __init__(self) -> None:
        self.bytes_per_s = 0
        self._cut = False
        self._one_way = False
        self._sockets: list[socket.socket] = []
        self._callers: list[socket.socket] = []
        self._lost: set[socket.socket] = set()
        self._free_at = [0.0, 0.0]
        self._lock = threading.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._cut = True
        for one in self._sockets:
            _shut(one)
            one.close()

    def carry(self, entrance: Address, target: Address) -> None:
        """Connections to `entrance` lead to `target`."""
        listener = socket.create_server(entrance)
        self._sockets.append(listener)
        threading.Thread(target=self._accept, args=(listener, target), daemon=True).start()

    def cut(self, *, callers_notice: bool = False) -> None:
        """Nothing passes any more. The servers that were called never notice."""
        self._cut = True
        if callers_notice:
            for one in self._callers:
                _shut(one)

    def cut_answers(self) -> None:
        """Nothing passes to the callers any more."""
        self._one_way = True

    def heal(self) -> None:
        """New connections pass. The callers notice that the old ones have ended."""
        callers, self._callers = self._callers, []
        self._lost.update(callers)
        self._cut = self._one_way = False
        for one in callers:
            _shut(one)

    def _accept(self, listener: socket.socket, target: Address) -> None:
        with contextlib.suppress(OSError):
            while True:
                near = listener.accept()[0]
                self._sockets.append(near)
                if (far := self._connect(target)) is None:
                    _shut(near)
                    continue
                self._callers.append(near)
                for ends in ((near, far, 0), (far, near, 1)):
                    ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._pass_on, args=ends, daemon=True).start()

    def _connect(self, target: Address) -> socket.socket | None:
        """Try as often as a server would: the caller cannot see that a port is not open yet."""
        for _ in range(5):
            if self._cut:
                break
            with contextlib.suppress(OSError):
                far = socket.create_connection(target)
                self._sockets.append(far)
                return far
            time.sleep(0.1)
        return None

    def _pass_on(self, source: socket.socket, target: socket.socket, direction: int) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(PIECE_BYTES)) and not self._cut:
                if direction and self._one_way:
                    continue
                if rate := self.bytes_per_s:
                    with self._lock:
                        now = time.monotonic()
                        at = max(self._free_at[direction], now) + len(data) / rate
                        self._free_at[direction] = at
                    time.sleep(at - now)
                target.sendall(data)
        if not self._cut and source not in self._lost:
            _shut(target)


def _shut(one: socket.socket) -> None:
    with contextlib.suppress(OSError):
        one.shutdown(socket.SHUT_RDWR)
