"""Decides how far the tree may grow, from the room that the members report. Pure.

A member reports its *room*: the bytes by which its tree file may grow after a certain zxid. The
growth of `TreeState.footprint` since that zxid is subtracted, so an old report, or the report of a
member that lags, permits no more than a current one. Deletes count only once a report includes
them, because they need not free a page.

The tree is *full* from the moment at which the room is used up. The tree stays full until there
has been RESUME_BYTES of room for RESUME_AFTER_S, so that small deletes do not switch the state.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Mapping
from typing import Final

UNLIMITED: Final = 1 << 60
"""The room of a member that reports none, such as Apache ZooKeeper."""
RESUME_BYTES: Final = 4 << 20
RESUME_AFTER_S: Final = 1.0
SPREAD_BYTES: Final = 16 << 20
SPREAD_SHARE: Final = 8
MARK_BYTES: Final = 64 << 10
MARKS_MAX: Final = 4096

IsQuorum = Callable[[set[int]], bool]


class Footprints:
    """The tree's footprint after recent transactions, to a precision of MARK_BYTES."""

    def __init__(self, footprint: int) -> None:
        self._zxids = [0]
        self._footprints = [footprint]

    def note(self, zxid: int, footprint: int) -> None:
        if abs(footprint - self._footprints[-1]) >= MARK_BYTES:
            if len(self._zxids) == MARKS_MAX:  # the older half loses precision
                del self._zxids[1 : MARKS_MAX // 2 : 2]
                del self._footprints[1 : MARKS_MAX // 2 : 2]
            self._zxids.append(zxid)
            self._footprints.append(footprint)

    def at(self, zxid: int) -> int:
        return self._footprints[bisect_right(self._zxids, zxid, 1) - 1]


class Fullness:
    """Whether the tree is full, and on which member."""

    def __init__(self) -> None:
        self.member: int | None = None
        """The ID of the member whose volume the tree has filled; None if the tree may grow."""
        self._roomy_since: float | None = None

    def reset(self, member: int | None) -> None:
        self.member, self._roomy_since = member, None

    def judge(self, member: int, room: int, now: float, *, strict: bool) -> None:
        """Take the room of the limiting member. With `strict`, the tree is also full if the room is
        too small for resuming: a write has not fitted, or the earlier state is unknown."""
        if room < RESUME_BYTES:
            if room <= 0 or strict or self.member is not None:
                self.reset(member)
        elif self._roomy_since is None:
            self._roomy_since = now
        elif now - self._roomy_since >= RESUME_AFTER_S:
            self.member = None


def spread(footprint: int) -> int:
    """Return by how much headroom may differ on equal volumes. A difference grows with the tree,
    because a tree file that was received as a snapshot is more compact than an old one."""
    return max(SPREAD_BYTES, footprint // SPREAD_SHARE)


def quorum_room(headroom: Mapping[int, int], is_quorum: IsQuorum) -> int:
    """Return the most room that all members of some quorum have; without a quorum, the least."""
    members: set[int] = set()
    for room, member in sorted([(room, member) for member, room in headroom.items()], reverse=True):
        members.add(member)
        if is_quorum(members):
            return room
    return min(headroom.values())


def limiting_member(
    headroom: Mapping[int, int], leader: int, is_quorum: IsQuorum, footprint: int
) -> int:
    """Return the member whose room limits the tree. The leader and a quorum always count. Any other
    member counts unless its room is far below theirs: such a member has a problem of its own, and
    leaves the ensemble when its disk is full."""
    least = min(headroom[leader], quorum_room(headroom, is_quorum)) - spread(footprint)
    return min([(room, member) for member, room in headroom.items() if room >= least])[1]
