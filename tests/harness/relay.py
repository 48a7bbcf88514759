"""Passes Ethernet frames on between two interfaces, in both directions, each after a delay.

    python -m tests.harness.relay INTERFACE INTERFACE MILLISECONDS [BITS_PER_SECOND [LOSS]]

With a rate, each direction has a queue of QUEUE_S, and frames that do not fit are dropped.
LOSS is the share of frames that are dropped at random, from 0 to 1.
Says "ready" once it does. The frames keep what the kernel notes beside them (checksums still to be
made, segments still to be cut: packet(7), PACKET_VNET_HDR), so that links need no change for it.
"""

from __future__ import annotations

import contextlib
import math
import random
import select
import socket
import sys
import time
from collections import deque

_SOL_PACKET = 263
_PACKET_VNET_HDR = 15
_PACKET_IGNORE_OUTGOING = 23
_ETH_P_ALL = 3
_NOTE_BYTES = 10
_FRAME_MAX = _NOTE_BYTES + 14 + 65536
QUEUE_S = 0.2


def _open(interface: str) -> socket.socket:
    wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_P_ALL))
    wire.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
    wire.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
    wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
    wire.bind((interface, 0))
    wire.setblocking(False)
    return wire


def run(
    one: str, other: str, delay_s: float, bits_per_s: float = math.inf, loss: float = 0.0
) -> None:
    """Pass frames on for ever."""
    wires = [_open(one), _open(other)]
    across = {wires[0]: wires[1], wires[1]: wires[0]}
    late: dict[socket.socket, deque[tuple[float, bytes]]] = {wire: deque() for wire in wires}
    free_at = dict.fromkeys(wires, 0.0)
    print("ready", flush=True)
    while True:
        due = [frames[0][0] for frames in late.values() if frames]
        wait = max(min(due) - time.monotonic(), 0) if due else None
        readable, _, _ = select.select(wires, [], [], wait)
        now = time.monotonic()
        for wire in readable:
            with contextlib.suppress(BlockingIOError):
                while True:
                    frame = wire.recv(_FRAME_MAX)
                    if free_at[wire] - now <= QUEUE_S and random.random() >= loss:
                        takes_s = 8 * (len(frame) - _NOTE_BYTES) / bits_per_s
                        free_at[wire] = max(free_at[wire], now) + takes_s
                        late[wire].append((free_at[wire] + delay_s, frame))
        for wire, frames in late.items():
            while frames and frames[0][0] <= now:
                # A full queue or a link that is down: the frame is lost, as on any network.
                with contextlib.suppress(OSError):
                    across[wire].send(frames.popleft()[1])


if __name__ == "__main__":
    run(sys.argv[1], sys.argv[2], float(sys.argv[3]) / 1000, *map(float, sys.argv[4:]))
