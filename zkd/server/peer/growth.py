"""Limits the growth of the tree to the room on the volumes, and reports a full tree.

The rules are in zkd/tree/room.py. In an ensemble, member/coordination/headroom.py adds the
learners' reports.
"""

from __future__ import annotations

from time import monotonic
from typing import Final

from zkd.base.bus.messages import RoomMessage
from zkd.base.errors import NO_SPACE_MEND
from zkd.server.peer.metrics import PeerMetrics
from zkd.telemetry.logs import Log
from zkd.tree.prepare import Preparer
from zkd.tree.room import UNLIMITED, Footprints, Fullness, IsQuorum, limiting_member

Report = tuple[int, int]
"""A zxid, and the bytes by which a member's tree may grow after that transaction."""
NO_REPORT: Final = (0, UNLIMITED)


class GrowthLimit:
    """Keeps `Operations.ceiling` current while this server validates writes."""

    def __init__(self, sid: int, log: Log, metrics: PeerMetrics) -> None:
        self.sid = sid
        self._log = log
        self.own: Report = NO_REPORT
        self._learners: dict[int, Report] = {}
        self._is_quorum: IsQuorum = bool
        self._preparer: Preparer | None = None
        """The preparer of the tree whose growth this server decides; None on a learner."""
        self._footprints = Footprints(0)
        self.footprint = 0
        self.headroom: dict[int, int] = {}
        """The room of each member at the last decision, by server ID."""
        self.fullness = Fullness()
        self._was_full = False
        self._refused = metrics.counter("zkd_growth_refused_total")
        metrics.gauge("zkd_tree_full", lambda: int(self._was_full))
        metrics.gauge("zkd_tree_room_bytes", lambda: 0 if self.own == NO_REPORT else self.own[1])

    def begin(self, preparer: Preparer) -> None:
        """Begin to decide, as a standalone server or as a new leader."""
        self._preparer, self._learners = preparer, {}
        tree = preparer.state
        self._footprints = Footprints(tree.footprint() - tree.unflushed_growth())
        self._footprints.note(tree.zxid, tree.footprint())
        self.fullness.reset(self.fullness.member)
        self._decide(strict=True)

    def end(self) -> None:
        self._preparer = None

    def follow(self, full_member: int | None) -> None:
        """Take the leader's decision."""
        self.fullness.reset(full_member)
        self._log_change()

    def on_room(self, message: RoomMessage) -> None:
        self.own = (message.zxid, message.room_bytes)
        self._decide(strict=False)

    def reconsider(self) -> None:
        """Decide again with the same reports, because a tree stays full for a certain time."""
        self._decide(strict=False)

    def learners_report(self, reports: dict[int, Report], is_quorum: IsQuorum) -> None:
        self._learners, self._is_quorum = reports, is_quorum
        self._decide(strict=False)

    def prepared(self, zxid: int) -> None:
        """Note the growth and the refusals of the batch that ends with `zxid`."""
        preparer = self._preparer
        if preparer is None:
            return
        self._footprints.note(zxid, preparer.state.footprint())
        refusals = preparer.refusals
        if refusals.no_space:
            self._refused.value += refusals.no_space
            refusals.no_space = 0
            if not self._was_full:
                self._decide(strict=True)

    def _decide(self, *, strict: bool) -> None:
        preparer = self._preparer
        if preparer is None:
            return
        self.footprint = footprint = preparer.state.footprint()
        self.headroom = {
            sid: room - max(0, footprint - self._footprints.at(zxid))
            for sid, (zxid, room) in {**self._learners, self.sid: self.own}.items()
        }
        member = limiting_member(self.headroom, self.sid, self._is_quorum, footprint)
        room = self.headroom[member]
        self.fullness.judge(member, room, monotonic(), strict=strict)
        self._log_change()
        preparer.operations.ceiling = -UNLIMITED if self._was_full else footprint + room

    def _log_change(self) -> None:
        member = self.fullness.member
        if member is not None and not self._was_full:
            self._log.warning(
                "tree.full",
                what="writes that grow the tree fail with SystemError",
                sid=member,
                mend=NO_SPACE_MEND,
            )
        elif member is None and self._was_full:
            self._log.info("tree.has_room")
        self._was_full = member is not None
