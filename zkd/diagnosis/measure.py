"""Measures the round trips to the other servers and the size of the tree."""

from __future__ import annotations

import contextlib
import socket
import time
from statistics import median

from zkd.config import Config
from zkd.config.advice import Measured
from zkd.config.servers import ServerLine

CONNECTS = 3
TIMEOUT_S = 3.0


def measure(config: Config) -> Measured:
    """Connect to each other server's election port, a round trip each time."""
    others = {sid: line for sid, line in config.servers.items() if sid != config.my_id}
    trees = config.data_dir.glob("tree-*.db")
    size = max((path.stat().st_size for path in trees), default=0)
    return Measured({sid: round_trip_ms(line) for sid, line in others.items()}, size)


def round_trip_ms(line: ServerLine) -> float | None:
    """The round trip to the first of a server's addresses that answers; None if none does."""
    for address in line.addresses:
        with contextlib.suppress(OSError):
            target = socket.getaddrinfo(
                address.host, address.election_port, type=socket.SOCK_STREAM
            )[0]
            return median(_connect_ms(target[0], target[4]) for _ in range(CONNECTS))
    return None


def _connect_ms(family: int, address: tuple[object, ...]) -> float:
    with socket.socket(family, socket.SOCK_STREAM) as s:
        s.settimeout(TIMEOUT_S)
        began = time.perf_counter()
        s.connect(address)
        return (time.perf_counter() - began) * 1000
