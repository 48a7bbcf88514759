"""Carries each learner's headroom to the leader, and the leader's decision to the learners.

Both travel on the side connection, which Apache ZooKeeper lacks. An observer master or a relay
passes on only the decision.
"""

from __future__ import annotations

from typing import Final

from zkd.base.jute.codec import long
from zkd.base.jute.quorum import Kind, Packet
from zkd.server.peer.growth import NO_REPORT, GrowthLimit
from zkd.server.peer.member.coordination.leader_move import LeaderMove
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.network.links import QuorumLinks
from zkd.tree.room import RESUME_BYTES, IsQuorum, quorum_room, spread
from zkd.zab.leading.learner_handler import HandlerPhase
from zkd.zab.leading.learners import Learners
from zkd.zab.learning.following import Following
from zkd.zab.learning.learner import Learner
from zkd.zab.outputs import SendPackets

EVERY_S: Final = 0.2
DECISION_WITHIN_S: Final = 2.0
"""How long a learner keeps the decision of an earlier leader, if its leader sends none."""


class HeadroomReports:
    """Connects a member's `GrowthLimit` with the other members."""

    def __init__(
        self, growth: GrowthLimit, driver: Driver, links: QuorumLinks, move: LeaderMove
    ) -> None:
        self._growth = growth
        self._driver = driver
        self._links = links
        self._move = move
        self._sent: dict[int, Packet] = {}
        """The last packet on each side connection."""
        self._due = self._decided_at = 0.0

    def full_members(self) -> set[int]:
        """Return the members that must not become the leader, because they would refuse growth."""
        return {sid for sid, room in self._growth.headroom.items() if room < RESUME_BYTES}

    def tick(self, now: float, *, leads: bool, ahead_s: float = 0.0) -> None:
        """Exchange the reports and decide, if that is due within `ahead_s`."""
        if now + ahead_s < self._due:
            return
        self._due = now + EVERY_S
        core, leader = self._driver.core, self._driver.leader()
        if core is not None and leader is not None and leads:
            self._decided_at = now
            self._lead(leader.learners, core.state.committed_verifier.contains_quorum)
            return
        self._growth.end()
        if core is not None and isinstance(core.role, Learner) and core.role.following is not None:
            self._follow(core.role.following, now)
        if now - self._decided_at > DECISION_WITHIN_S:
            self._growth.follow(None)

    def _lead(self, learners: Learners, is_quorum: IsQuorum) -> None:
        growth = self._growth
        live = {h.sid: h for h in learners.in_phase(HandlerPhase.LIVE) if h.sid is not None}
        growth.learners_report({sid: h.room or NO_REPORT for sid, h in live.items()}, is_quorum)
        self._send(self._decisions(learners))
        if growth.fullness.member is None:
            return
        headroom = {
            sid: room
            for sid, room in growth.headroom.items()
            if sid == growth.sid or (live[sid].room and not live[sid].observer)
        }
        own = headroom[growth.sid]
        is_alone = quorum_room(headroom, is_quorum) > max(own, 0) + spread(growth.footprint)
        if own < RESUME_BYTES and is_alone:
            self._move.step_down(max(headroom, key=headroom.__getitem__))

    def _follow(self, following: Following, now: float) -> None:
        reports = following.reports
        if reports.full_member is not None:
            self._decided_at = now
            self._growth.follow(reports.full_member if reports.full_member >= 0 else None)
        packets = {} if following.master is None else self._decisions(following.master.learners)
        if reports.side is not None:
            zxid, room = self._growth.own
            packets[reports.side] = (Kind.ROOM, zxid, long(room), None)
        self._send(packets)

    def _decisions(self, learners: Learners) -> dict[int, Packet]:
        """Return a FULL packet for the side connection of each learner that reports headroom."""
        member = self._growth.fullness.member
        packet = (Kind.FULL, -1 if member is None else member, None, None)
        return {conn: packet for conn, handler in learners.sides.items() if handler.room}

    def _send(self, packets: dict[int, Packet]) -> None:
        """Send each packet that differs from the last one on its connection."""
        before, self._sent = self._sent, packets
        for conn, packet in packets.items():
            if before.get(conn) != packet:
                self._links.send_packets(SendPackets(conn, (packet,)))
        self._links.flush()
