"""Wall clock slots in which the members of an ensemble take turns at heavy work.

All members get the same transactions, so they would flush, checkpoint and take snapshots together,
and the whole quorum would be slow at once. Unix time is therefore divided into cycles of one slot
for each member, in the order of their IDs. The clocks must agree to a fraction of a slot.

    work              starts                          does not wait if
    tree flush        in its slot of a 2 s cycle      it is urgent (schedule.py), or asked for
    tree checkpoint   one second after that slot      the WAL has tripled, or the disk is full
    log checkpoint    in its slot of 150 ms           the WAL has grown by half, or a full disk
    timed snapshot    in its slot of snapshot.slot    snapshot.slot=0
"""

from __future__ import annotations

from typing import Final

OPEN_SHARE: Final = 0.5
"""The share of a member's time slot in which heavy work may begin; the rest is for finishing."""


def wait_for_slot(rank: int, members: int, slot_s: float, now: float) -> float:
    """Return the seconds from Unix time `now` until member `rank` (from 0) may start heavy work.
    Members take turns of `slot_s` seconds; the result is 0.0 in the first half of its own turn."""
    since = since_slot(rank, members, slot_s, now)
    return 0.0 if since <= slot_s * OPEN_SHARE else members * slot_s - since


def since_slot(rank: int, members: int, slot_s: float, now: float) -> float:
    """Return the seconds since member `rank` last began its turn for heavy work, at Unix time
    `now`. Turns last `slot_s`; the result is 0.0 for a standalone server, and if `slot_s` is 0."""
    if members < 2 or slot_s <= 0:
        return 0.0
    return (now - rank * slot_s) % (members * slot_s)
