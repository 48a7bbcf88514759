"""A proxy that adds everything between an application and its servers to a mix."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.compatibility.applications.mix import Connection, Mix
from tests.harness.proxy import Address, Link, Proxy
from tests.harness.waiting import until


class Recorder(Proxy):
    def __init__(self, mix: Mix) -> None:
        super().__init__()
        self.failures: list[Exception] = []
        self.connections: dict[Link, Connection] = {}
        self._mix = mix
        self._mix_lock = threading.Lock()

    def opened(self, link: Link) -> None:
        self.connections[link] = Connection(self._mix)

    def passing(self, link: Link, data: bytes, is_answer: bool) -> None:
        connection = self.connections[link]
        try:
            with self._mix_lock:
                (connection.from_server if is_answer else connection.from_client)(data)
        except Exception as failure:  # noqa: BLE001
            self.failures.append(failure)
            link.reset()

    def closed(self, link: Link) -> None:
        with self._mix_lock:
            self.connections.pop(link).close()


@contextmanager
def recording(mix: Mix, servers: Sequence[Address]) -> Iterator[list[Address]]:
    """Yield an address for each server. `mix` is complete afterwards."""
    with Recorder(mix) as recorder:
        yield [recorder.forward(server) for server in servers]
    until(lambda: not recorder.connections)
    if recorder.failures:
        raise ExceptionGroup("the recorder could not read a connection", recorder.failures)
