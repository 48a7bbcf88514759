"""A well-behaved client beside the bad ones: it must not notice them."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Iterator, Sequence

from tests.harness import wire
from tests.harness.servers import Server


def _cpu_clock(pid: int) -> int:
    """The clock of the CPU time that a process has used, as clock_getcpuclockid(3) makes it."""
    return ~pid << 3 | 2


class Witness(threading.Thread):
    """Writes and reads its own node without a pause until told to stop.

    `slowest_s` is the longest round trip, `fault` is what went wrong, if anything did. Of a round
    trip only that time counts in which one process of the server was computing: a machine that
    stands still makes no client wait for another. A server that waits for something is caught by
    the connection's timeout.
    """

    def __init__(self, port: int, pids: Sequence[int]) -> None:
        super().__init__(name="witness", daemon=True)
        self.client = wire.Client(port)
        self._clocks = [_cpu_clock(pid) for pid in pids]
        self.rounds = 0
        self.slowest_s = 0.0
        self.fault = ""
        self._stop_event = threading.Event()
        err, _ = self.client.call(wire.CREATE, wire.create("/witness", b"", wire.OPEN, 1))
        if err:
            raise AssertionError(f"the witness could not make its node: {err}")

    def run(self) -> None:
        try:
            while not self._stop_event.is_set():
                self._round()
        except (OSError, ValueError, wire.ServerSilent) as error:
            self.fault = repr(error)

    def _round(self) -> None:
        self.rounds += 1
        data = str(self.rounds).encode()
        begin, used_s = time.monotonic(), self._used_s()
        err, _ = self.client.call(wire.SET_DATA, wire.set_data("/witness", data, -1))
        read_err, body = self.client.call(wire.GET_DATA, wire.watched("/witness"))
        computed_s = max(now - before for now, before in zip(self._used_s(), used_s, strict=True))
        self.slowest_s = max(self.slowest_s, min(computed_s, time.monotonic() - begin))
        if err or read_err or body[4 : 4 + len(data)] != data:
            self.fault = f"round {self.rounds}: {err}, {read_err}, {body[:40]!r}"
            self._stop_event.set()

    def _used_s(self) -> list[float]:
        return [time.clock_gettime(clock) for clock in self._clocks]

    def end(self) -> None:
        self._stop_event.set()
        self.join(30)
        if not self.fault:
            self.client.close()


@contextlib.contextmanager
def watching(server: Server, bound_s: float = 2.0) -> Iterator[Witness]:
    """A witness at work; at the end it must have worked, each round trip within the bound."""
    witness = Witness(server.port, server.all_pids())
    witness.start()
    try:
        yield witness
    finally:
        witness.end()
    assert not witness.fault, witness.fault
    assert witness.rounds > 0
    assert witness.slowest_s < bound_s, f"a round trip took {witness.slowest_s:.2f} s"
