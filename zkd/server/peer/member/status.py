"""A member's status for operators: its mode and state, and the learners of a leader.

Everything is read from the core when it is asked for. The words are Apache ZooKeeper's
(`QuorumPeer.getDetailedPeerState`, `LeaderZooKeeperServer.registerMetrics`); a number that only a
leader has is None elsewhere, and then is not shown.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from zkd.base.jute.quorum import Kind
from zkd.server.peer.member.driver import now_ms
from zkd.zab.electing.votes import ServerState
from zkd.zab.leading.leader import Leader
from zkd.zab.leading.learner_handler import FORWARDING, relayed
from zkd.zab.learning.learner import Learner

if TYPE_CHECKING:
    from zkd.server.peer.wire.link import Link
    from zkd.telemetry.metrics.registry import Metrics
    from zkd.zab.leading.learner_handler import LearnerHandler
    from zkd.zab.learning.freshness import Freshness
    from zkd.zab.peer import QuorumPeer

READ_ONLY: Final = "read-only"
_MODES: Final = {
    ServerState.LEADING: "leader",
    ServerState.FOLLOWING: "follower",
    ServerState.OBSERVING: "observer",
    ServerState.LOOKING: "looking",
}
_HEADS: Final = {Kind.DIFF: "diff", Kind.TRUNC: "trunc", Kind.SNAP: "snap"}


def mode(core: QuorumPeer, *, read_only: bool = False) -> str:
    """leader, follower, observer, read-only; looking while none of them (nobody is served then)."""
    return READ_ONLY if read_only else _MODES[core.server_state]


def detailed_state(core: QuorumPeer) -> str:
    """`peer_state` of mntr: "leading - broadcast", "following - synchronization - diff"."""
    parts = [core.server_state.name.lower()]
    role = core.role
    if role is not None:
        if core.serving:
            parts.append("broadcast")
        else:
            parts.append("discovery" if role.in_discovery else "synchronization")
    if isinstance(role, Learner) and role.head is not None and not core.serving:
        parts.append(_HEADS.get(role.head, ""))
    return " - ".join(part for part in parts if part)


def statistics(core: QuorumPeer, *, read_only: bool = False) -> dict[str, Any]:
    """The parts of what the peer answers that an ensemble adds (status/answers.py, `Peer`)."""
    answer: dict[str, Any] = {
        "mode": mode(core, read_only=read_only),
        "serving": core.serving or read_only,
        "read_only": read_only,
        "server_id": core.state.sid,
        "state": detailed_state(core),
        "logged": (core.state.current, core.state.positions.logged),
    }
    if isinstance(core.role, Learner):
        answer["behind_ms"] = behind_ms(core)
    leader = leader_of(core)
    if leader is not None:
        answer["leader_id"] = leader
        line = core.state.committed.servers.get(leader)
        if line is not None:
            answer["leader_address"] = line.addresses[0].host
    return answer


def behind_ms(core: QuorumPeer | None) -> int:
    """How long this server is known to have lacked something that its leader has sent."""
    role = core.role if core is not None else None
    return role.reports.behind_ms() if isinstance(role, Learner) and role.reports else 0


def data_age_s(freshness: Freshness, core: QuorumPeer | None) -> float | None:
    """The time since this server last knew that it had everything that the leader had committed;
    None if it has not known that since the peer process started."""
    fresh_ms = freshness.fresh_ms(0 if core is None else core.state.positions.delivered)
    return None if fresh_ms is None else max(0, now_ms() - fresh_ms) / 1000


def leader_of(core: QuorumPeer) -> int | None:
    """The id of who leads; None while that is open."""
    if isinstance(core.role, Leader):
        return core.state.sid
    return core.role.leader if core.role is not None else None


def ensemble(core: QuorumPeer, links: Mapping[int, Link], *, forget: bool) -> dict[str, Any]:
    """What the admin server tells of an ensemble: the configuration in force, and the observers
    that this server brings up to date (`LearnerHandler.getLearnerHandlerInfo`). `forget`: begin to
    count their packets anew."""
    seen, observers = Followers(core), []
    for learner in seen.links():
        link = links.get(learner.conn)
        if link is None or not learner.observer or learner.phase not in FORWARDING:
            continue
        traffic = link.traffic
        if forget:
            traffic.reset()
        observers.append(
            {
                "remote_socket_address": f"/{link.where}",
                "sid": learner.sid,
                "established": traffic.established_ms,
                "queued_packets": link.writer.queued_items,
                "queued_packets_size": link.writer.queued_bytes,
                "packets_received": traffic.received,
                "packets_sent": traffic.sent,
                "requests": traffic.requests,
                "last_zxid": core.state.positions.delivered,
            }
        )
    return {"membership": core.state.committed.text(), "observers": observers}


class Followers:
    """The learners of a core that leads, or follows and serves observers."""

    def __init__(self, core: QuorumPeer) -> None:
        self._core = core

    def links(self) -> list[LearnerHandler]:
        """All connections of learners."""
        role = self._core.role
        if isinstance(role, Leader):
            return list(role.handlers.values())
        if role is not None and role.master is not None:
            return list(role.master.handlers.values())
        return []

    def _synced(self, *, observers: bool) -> list[LearnerHandler]:
        """Those that are sent what is proposed, or what is committed."""
        return [
            link for link in self.links() if link.phase in FORWARDING and link.observer is observers
        ]

    @property
    def learners(self) -> int | None:
        """All connections, whatever they are at."""
        return len(self.links()) if isinstance(self._core.role, Leader) else None

    @property
    def synced_followers(self) -> int | None:
        """Followers, voting or not, that are up to date."""
        leads = isinstance(self._core.role, Leader)
        return len(self._synced(observers=False)) if leads else None

    @property
    def synced_non_voting(self) -> int | None:
        """The number of followers that are up to date and are not voters."""
        if not isinstance(self._core.role, Leader):
            return None
        voters = {line.id for line in self._core.state.committed.voters()}
        return sum(link.sid not in voters for link in self._synced(observers=False))

    @property
    def synced_observers(self) -> int | None:
        """Observers that are up to date, whether connected here or through a relay."""
        role = self._core.role
        serves = isinstance(role, Leader) or (role is not None and role.master is not None)
        return len(self._synced(observers=True)) + len(relayed(self.links())) if serves else None

    @property
    def pending_syncs(self) -> int | None:
        role = self._core.role
        return role.pending_syncs if isinstance(role, Leader) else None


def _leader_timeout_s(core: QuorumPeer | None) -> float | None:
    """After how much silence this learner suspects its leader; None if it does not serve as one."""
    if core is None or not core.serving or not isinstance(core.role, Learner):
        return None
    heartbeats = core.role.heartbeats
    return (core.state.settings.sync_ms if heartbeats is None else heartbeats.timeout_ms) / 1000


def register(
    metrics: Metrics, core: Callable[[], QuorumPeer | None], led_ms: Callable[[], int | None]
) -> None:
    """Have `metrics` show all of this. `core`: the present one, if any; `led_ms`: how long this
    server has led, None if it does not. The sizes of proposals are fed by whoever proposes."""

    def of(read: Callable[[QuorumPeer], int | None]) -> Callable[[], int | None]:
        return lambda: read(present) if (present := core()) is not None else None

    metrics.gauge("learners", of(lambda peer: Followers(peer).learners))
    metrics.gauge("synced_followers", of(lambda peer: Followers(peer).synced_followers))
    metrics.gauge("synced_non_voting_followers", of(lambda peer: Followers(peer).synced_non_voting))
    metrics.gauge("synced_observers", of(lambda peer: Followers(peer).synced_observers))
    metrics.gauge("pending_syncs", of(lambda peer: Followers(peer).pending_syncs))
    metrics.gauge("leader_uptime", led_ms)
    metrics.gauge("zkd_leader_timeout_seconds", lambda: _leader_timeout_s(core()))
    metrics.gauge("quorum_size", of(lambda peer: len(peer.state.committed.voters())))
