"""Transaction IDs: the leader's epoch in the high bits and a counter in the low bits.

    zxid = epoch << 32 | counter        both as on the wire: a zxid is a signed 64-bit number

The epoch of a negative zxid is negative (arithmetic shift), as Java computes it: an observer's vote
carries `LOWEST`, an empty database that must not vote carries -1. Counter 0 belongs to no
transaction: it stands for the beginning of the epoch (NEWLEADER, and the leader's tree before its
first proposal). `COUNTER_MAX` is never proposed: a leader that gets there steps down, and the next
one begins a new epoch. So `zxid + 1` is the next zxid of the epoch wherever a transaction may be.

Source: `ZxidUtils.java` of Apache ZooKeeper; docs/development/quorum-protocol.md 3 and 5.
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
