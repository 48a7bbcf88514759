"""The distance between members: their connections lead through delay.c, on loopback.

It needs no root. The relay of tests/harness/network.py delays real packets, but it is written in
Python, and would take CPU time from the servers.

The measured round trip is up to 0.1 ms longer than the nominal one. As root, the forwarder has
real-time priority; otherwise busy servers can make it late. JVMs are warmed up without the delay. A
row whose requests took less than one round trip is `not delayed`, and gets no ratio.
"""

from __future__ import annotations

import contextlib
import socket
import struct
import subprocess
import time
from collections.abc import Iterable, Iterator
from statistics import median

from tests.harness.servers import free_port
from tests.performance.bench.generator import BenchError, build

PROBES = 15
"""Each takes a round trip, and they differ by microseconds."""
_SO_TIMESTAMPNS = 35
_TIMESPEC = struct.Struct("@ll")


class Distance:
    """A running forwarder. `entrances` has the port that leads to each target port."""

    def __init__(
        self, process: subprocess.Popen[str], entrances: dict[int, int], probe: socket.socket
    ) -> None:
        self.entrances, self._process, self._probe = entrances, process, probe

    def set(self, round_trip_ms: float) -> None:
        """Delay each direction of all connections by half of this time. Raises BenchError."""
        with contextlib.suppress(BrokenPipeError):
            print(round(round_trip_ms * 500), file=self._process.stdin, flush=True)
        if not self._process.stdout.readline():
            raise BenchError("the forwarder between the members has ended")

    def round_trip_ms(self) -> float:
        """Measure the median round trip of a byte through the forwarder."""
        entrance = "127.0.0.1", self.entrances[self._probe.getsockname()[1]]
        with socket.create_connection(entrance) as near, self._probe.accept()[0] as far:
            for end in (near, far):
                end.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
            return median(_way_ms(near, far) + _way_ms(far, near) for _ in range(PROBES))


def _way_ms(sender: socket.socket, receiver: socket.socket) -> float:
    """The time until a byte arrives, by the kernel's timestamp. As with ping, the time that the
    receiver needs to wake up is not part of it."""
    sent_ns = time.time_ns()
    sender.send(b"?")
    _, notes, *_ = receiver.recvmsg(1, socket.CMSG_SPACE(_TIMESPEC.size))
    seconds, ns = _TIMESPEC.unpack(notes[0][2]) if notes else (0, time.time_ns())
    return (seconds * 10**9 + ns - sent_ns) / 1e6


@contextlib.contextmanager
def forwarding(targets: Iterable[int]) -> Iterator[Distance]:
    """Run a forwarder to these ports until the context ends. It begins without a delay."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        entrances = {port: free_port() for port in (*targets, probe.getsockname()[1])}
        command = [build("delay"), *(f"{near}:{far}" for far, near in entrances.items())]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
            distance = Distance(process, entrances, probe)
            distance.set(0)
            yield distance
