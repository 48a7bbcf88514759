"""How far a member has copied the callers of each server, and which gaps it still waits for.

docs/development/storage-formats.md, "Callers of other members", has the rules.
"""

from __future__ import annotations

from collections.abc import Mapping, Set

from zkd.ops.local.members import Silence

Ranges = list[tuple[int, int]]
"""Ranges of zxids, each as `after` and `upto`."""


class Progress:
    """The part of the progress that is not stored. `reached` stays before a gap that a silent
    member may fill, and `ahead` goes on behind the gap."""

    def __init__(self) -> None:
        self.ahead: dict[int, int] = {}
        """By server ID: the zxid after which the next page is asked for."""
        self._awaited: set[int] = set()

    def advance(
        self,
        reached: Mapping[int, int],
        after: Mapping[int, int],
        pages: Mapping[int, Ranges],
        silent: Mapping[int, Silence],
        left_out: Set[int],
    ) -> dict[int, int]:
        """Take the pages of a round, and return the new `reached`. `after` has the zxid that the
        round asked from, for each server. The members `left_out` were not asked."""
        complete = {sid: reached[sid] if sid in self.ahead else zxid for sid, zxid in after.items()}
        for sid, ranges in pages.items():
            begin = after[sid]
            if min(ranges)[0] > begin and not left_out:
                begin = min(ranges)[0]
                if may_deliver := {one for one in silent if has_callers(one, silent[one], sid)}:
                    self._awaited |= may_deliver
                    self.ahead[sid] = begin
            (self.ahead if sid in self.ahead else complete)[sid] = end_of_run(begin, ranges)
        if self._awaited - silent.keys() - left_out:  # a member has answered, or was removed
            self.ahead, self._awaited = {}, set()
        return complete


def has_callers(member: int, why: Silence, server: int) -> bool:
    """Whether a silent member may have callers of a server. Apache ZooKeeper has no callers, and an
    earlier release has only its own."""
    return why.reason != "apache" and (why.reason != "older" or member == server)


def end_of_run(zxid: int, ranges: Ranges) -> int:
    """Continue from a zxid through the ranges that follow it without a gap."""
    for after, upto in sorted(ranges):
        if after <= zxid:
            zxid = max(zxid, upto)
    return zxid
