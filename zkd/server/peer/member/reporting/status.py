"""A member's answers to operators: statistics, gauges, and systemd's status line.

The terms are Apache ZooKeeper's (`QuorumPeer.getDetailedPeerState`,
`LeaderZooKeeperServer.registerMetrics`). Leader-only gauges are None, and hidden, in other roles.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from time import monotonic, time
from typing import Any, Final

from zkd.base.bus.queries import MoveLeader, Query, Reply, Reset, Statistics, reply
from zkd.base.errors import NO_REASON, Reason
from zkd.base.jute.quorum import Kind
from zkd.config.derived import staleness_s
from zkd.server.child import Child
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.member.coordination.leader_move import LeaderMove
from zkd.server.peer.member.driver import Driver, now_ms
from zkd.server.peer.member.health.blockers import election_blocker
from zkd.server.peer.member.lifecycle import Lifecycle
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.member.network.network import Network
from zkd.server.peer.member.reporting.joining import is_long_election, why_not_joined
from zkd.server.peer.member.reporting.lag import Behind, LearnerMonitor
from zkd.server.peer.member.reporting.releases import MemberReleases
from zkd.server.peer.parts import Parts
from zkd.server.peer.wire.link import Link
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.status.reasons import DISK_FULL, LATE, LEADER_ONLY, STALE
from zkd.zab.electing.votes import ServerState
from zkd.zab.leading.leader import Leader
from zkd.zab.leading.learner_handler import FORWARDING, LearnerHandler, relayed
from zkd.zab.learning.freshness import Freshness
from zkd.zab.learning.learner import Learner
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
    """Return "leader", "follower", "observer", "read-only" or "looking"."""
    return READ_ONLY if read_only else _MODES[core.server_state]


def detailed_state(core: QuorumPeer) -> str:
    """Return `peer_state` of mntr, such as "following - synchronization - diff"."""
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
    """Return the statistics that the Zab core knows: mode, state, last zxid and leader."""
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
    """Return for how many ms this learner has been waiting for data that the leader has sent."""
    role = core.role if core is not None else None
    return role.reports.behind_ms() if isinstance(role, Learner) and role.reports else 0


def data_age_s(freshness: Freshness, core: QuorumPeer | None) -> float | None:
    """Return the seconds since this server last knew it had all commits; None if it never did."""
    fresh_ms = freshness.fresh_ms(0 if core is None else core.state.positions.delivered)
    return None if fresh_ms is None else max(0, now_ms() - fresh_ms) / 1000


def leader_of(core: QuorumPeer) -> int | None:
    """Return the leader's server ID; None during an election."""
    if isinstance(core.role, Leader):
        return core.state.sid
    return core.role.leader if core.role is not None else None


def ensemble(core: QuorumPeer, links: Mapping[int, Link], *, forget: bool) -> dict[str, Any]:
    """Return the active configuration, and the statistics of this server's observers
    (`LearnerHandler.getLearnerHandlerInfo`). `forget`: reset their packet counters first."""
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


def unlisted(core: QuorumPeer, links: Mapping[int, Link]) -> list[str]:
    """Describe the learners of this server that are not members. They get the tree all the same."""
    members = core.state.committed.servers
    return [
        f"server {learner.sid} at {link.where}"
        for learner in Followers(core).links()
        if learner.sid is not None
        and learner.sid not in members
        and (link := links.get(learner.conn)) is not None
    ]


class Followers:
    """Counts the learners of a leader or observer master. Counts are None in other roles."""

    def __init__(self, core: QuorumPeer) -> None:
        self._core = core

    def links(self) -> list[LearnerHandler]:
        role = self._core.role
        if isinstance(role, Leader):
            return list(role.handlers.values())
        if role is not None and role.master is not None:
            return list(role.master.handlers.values())
        return []

    def _synced(self, *, observers: bool) -> list[LearnerHandler]:
        """Return the handlers of the followers, or the observers, that receive the broadcast."""
        return [
            link for link in self.links() if link.phase in FORWARDING and link.observer is observers
        ]

    @property
    def learners(self) -> int | None:
        """The number of learners that are connected to this leader, in any phase."""
        return len(self.links()) if isinstance(self._core.role, Leader) else None

    @property
    def synced_followers(self) -> int | None:
        """The number of followers that are up to date, whether they vote or not."""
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
        """The number of observers that are up to date, connected directly or through a relay."""
        role = self._core.role
        serves = isinstance(role, Leader) or (role is not None and role.master is not None)
        return len(self._synced(observers=True)) + len(relayed(self.links())) if serves else None

    @property
    def pending_syncs(self) -> int | None:
        role = self._core.role
        return role.pending_syncs if isinstance(role, Leader) else None


def _leader_timeout_s(core: QuorumPeer | None) -> float | None:
    """Return how long the leader may be silent; None unless this server is a serving learner."""
    if core is None or not core.serving or not isinstance(core.role, Learner):
        return None
    heartbeats = core.role.heartbeats
    return (core.state.settings.sync_ms if heartbeats is None else heartbeats.timeout_ms) / 1000


def register(
    metrics: Metrics, core: Callable[[], QuorumPeer | None], led_ms: Callable[[], int | None]
) -> None:
    """Register the gauges read from the Zab core. `led_ms` returns the leader's uptime, or None."""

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


class MemberStatus:
    """Answers the queries about a member, and registers its gauges."""

    def __init__(
        self,
        child: Child,
        parts: Parts,
        sessions: MemberSessions,
        driver: Driver,
        service: ClientService,
        network: Network,
        lifecycle: Lifecycle,
        leader_move: LeaderMove,
        metrics: MemberMetrics,
        releases: MemberReleases,
    ) -> None:
        self._child = child
        self._config = child.config
        self._parts = parts
        self._sessions = sessions
        self._driver = driver
        self._service = service
        self._network = network
        self._lifecycle = lifecycle
        self._leader_move = leader_move
        self._metrics = metrics
        self._releases = releases

    def register(self, learners: LearnerMonitor) -> None:
        """Add a member's gauges to the metrics of the process."""
        metrics, driver = self._parts.metrics, self._driver

        def lags(name: str, size: Callable[[Behind], int]) -> None:
            metrics.gauge_set(name, lambda: {str(lag.sid): size(lag) for lag in learners.behind()})

        metrics.before_dump.append(self._metrics.refresh)
        register(metrics, lambda: driver.core, self._led_ms)
        lags("zkd_follower_lag_txns", lambda lag: lag.txns)
        lags("zkd_follower_lag_bytes", lambda lag: lag.queued_bytes)
        metrics.gauge("zkd_replication_lag_seconds", lambda: behind_ms(driver.core) / 1000)
        metrics.gauge("zkd_data_age_seconds", self._data_age_s)
        metrics.gauge("local_sessions", lambda: len(self._sessions.local))

    def summary(self) -> tuple[bool, str]:
        """Return whether the member serves, and its mode and last zxid for systemd's status."""
        core, service = self._driver.core, self._service
        name = mode(core, read_only=self._is_read_only()) if core is not None else "looking"
        text = f"{name} at zxid {service.seen_zxid():#x}"
        if self._admits():
            return True, text
        return False, f"Not serving, {text}: {self._blocker()}"

    def answer(self, query: Query) -> Reply:
        """Execute a query's command (reset, move the leader), if any, and return statistics."""
        return reply(query, self._statistics, {Reset: self._reset, MoveLeader: self._move_leader})

    def _reset(self, order: Reset) -> Reply:
        self._parts.reset(order)
        return self._ensemble(forget=True) if order.scope == "observers" else {}

    def _move_leader(self, order: MoveLeader) -> None:
        self._leader_move.request(order.to)

    def _statistics(self, asked: Statistics) -> Reply:
        answer = self._parts.statistics(asked, self._role_statistics())
        answer["move_refused"] = self._leader_move.refused
        tree = self._parts.validator.tree
        if "ensemble" in asked.parts:
            answer |= self._ensemble(forget=False)
        if "sample" in asked.parts and self._service.begun:
            answer["lag_ms"] = behind_ms(self._driver.core)
        if "sessions" in asked.parts and tree is not None:
            answer |= self._sessions.by_kind(tree.sessions, monotonic(), time())
        return answer

    def _role_statistics(self) -> dict[str, Any]:
        config, service, core = self._config, self._service, self._driver.core
        blocker = self._blocker()
        answer: dict[str, Any] = {
            "accepting": self._admits() or blocker == LEADER_ONLY,
            "hindrance": blocker.text,
            "hindrance_code": blocker.code,
            "zxid": service.seen_zxid(),
        }
        if region := config.region_of(config.my_id or 0):
            answer["region"] = region
        if (age_s := self._data_age_s()) is not None:
            answer["data_age_seconds"] = age_s
        if core is None:
            return answer | {"mode": "looking", "serving": False, "server_id": config.my_id}
        answer |= statistics(core, read_only=self._is_read_only()) | {"serving": service.begun}
        if core.serving and core.server_state is not ServerState.LEADING:
            answer["fed_by"] = self._network.connector.learner_master
        if others := unlisted(core, self._network.links.by_number):
            answer["unlisted"] = others
        if too_old := self._releases.too_old():
            answer["too_old"] = too_old
        if latent := self._network.checks.problems():
            answer["latent"] = [list(complaint) for complaint in latent]
        if service.leads:
            answer["proposal_sizes"] = self._metrics.proposal_sizes
        elif core.server_state is ServerState.OBSERVING:
            answer["observer_master_id"] = self._network.connector.learner_master
        return answer

    def _blocker(self) -> Reason:
        """Return what keeps this server from serving reads and writes, or NO_REASON."""
        lifecycle, core = self._lifecycle, self._driver.core
        if lifecycle.disk_full:
            return DISK_FULL
        if lifecycle.disk_stall.reason.code:
            return lifecycle.disk_stall.reason
        if self._is_stale():
            return STALE
        if self._service.is_late:
            return LATE
        if self._child.progress:
            return Reason("storage_starting", self._child.progress)
        if core is None:
            return Reason("storage_starting", "the storage process is opening the data")
        if self._service.leads and not self._config.leader_serves:
            return LEADER_ONLY
        has_joined = self._service.begun and not self._is_read_only()
        election = NO_REASON if has_joined else election_blocker(core)
        rejection = self._network.election.port.rejection() if lifecycle.looking else ""
        if rejection and election.code in ("", "nothing_to_join"):  # that member may have the data
            return Reason("member_rejected", rejection)
        if election.code:
            return election
        if lifecycle.conflict.reason.code and not is_long_election(lifecycle):
            return lifecycle.conflict.reason
        return NO_REASON if has_joined else why_not_joined(core, lifecycle, self._network)

    def _ensemble(self, *, forget: bool) -> dict[str, Any]:
        core = self._driver.core
        if core is None:
            return {"membership": self._config.membership.text(), "observers": []}
        return ensemble(core, self._network.links.by_number, forget=forget)

    def _is_read_only(self) -> bool:
        return self._service.role is not None and self._service.role.read_only

    def _admits(self) -> bool:
        return self._service.begun and not (self._is_stale() or self._service.is_late)

    def _is_stale(self) -> bool:
        """Return whether this observer's front-ends refuse clients because its data is too old."""
        core, limit_s = self._driver.core, staleness_s(self._config)
        observes = core is not None and core.server_state is ServerState.OBSERVING
        return observes and self._service.begun and 0 < limit_s < (self._data_age_s() or 0)

    def _data_age_s(self) -> float | None:
        return data_age_s(self._lifecycle.freshness, self._driver.core)

    def _led_ms(self) -> int | None:
        since = self._lifecycle.led_since
        return int((monotonic() - since) * 1000) if self._service.leads else None
