"""Transaction IDs: `zxid = epoch << 32 | counter`, a signed 64-bit number as on the wire.

A negative zxid has a negative epoch, as in Java. Counter 0 stands for the beginning of an epoch,
not for a transaction. `COUNTER_MAX` is never proposed, because the leader steps down first; so
`zxid + 1` never leaves a transaction's epoch. Source: Apache ZooKeeper's `ZxidUtils.java`.
"""

from __future__ import annotations

from typing import Final

COUNTER_MAX: Final = 0xFFFFFFFF
LOWEST: Final = -(1 << 63)
"""Long.MIN_VALUE: below every zxid; also the leader and the epoch in the vote of an observer."""


def epoch_of(zxid: int) -> int:
    return zxid >> 32


def counter_of(zxid: int) -> int:
    return zxid & COUNTER_MAX


def start_of(epoch: int) -> int:
    """The zxid that stands for the beginning of `epoch`."""
    return epoch << 32


def is_new_epoch(zxid: int) -> bool:
    """Whether `zxid` stands for the beginning of an epoch, and not for a transaction."""
    return zxid & COUNTER_MAX == 0


def text(zxid: int) -> str:
    """Format a zxid as Apache ZooKeeper logs it: hexadecimal, in two's complement if negative."""
    return f"0x{zxid & 0xFFFFFFFFFFFFFFFF:x}"
