"""The core's initial input: configuration values and this server's state at startup.

Limits count in ticks, as in zoo.cfg; the properties give them in ms.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.zab.leading.synchronize import DiffLimits

BEAT_MS = 200
"""The period of heartbeats, unless a quarter of tickTime is shorter."""


@dataclass(frozen=True, slots=True)
class ElectionSettings:
    """The times and options of the leader election."""

    min_interval_ms: int = 200
    """The interval of the first poll. It doubles after each poll without a decision."""
    max_interval_ms: int = 60_000
    finalize_ms: int = 200
    """The time to wait for a better vote after a quorum has agreed."""
    brief_ms: int | None = None
    """`finalize_ms` if no better vote is expected. None turns all shortcuts off."""
    reconfig_enabled: bool = False
    founding_ms: int = 0
    """The time after its start for which an empty server waits for voters that it has not heard."""


@dataclass(frozen=True, slots=True)
class ZabSettings:
    """The configuration values that the core uses."""

    tick_ms: int = 2000
    init_limit: int = 10
    sync_limit: int = 5
    reconfig_enabled: bool = False
    sync_limits: DiffLimits = field(default_factory=DiffLimits)
    """The limits beyond which a learner gets a snapshot in place of rows of the log
    (`zookeeper.commitLogCount`, `zookeeper.snapshotSizeFactor`)."""
    snap_syncs_max: int = 10
    """The number of concurrent snapshot transfers at which observers are refused
    (`zookeeper.leader.maxConcurrentSnapSyncs`)."""
    diff_syncs_max: int = 100
    """The number of concurrent DIFF or TRUNC transfers at which observers are refused
    (`zookeeper.leader.maxConcurrentDiffSyncs`)."""
    epoch_wait_ms: int | None = None
    """The time in DISCOVERY after which a leader gives up if it sees a looking voter
    (`zookeeper.leader.maxTimeToWaitForEpoch`). None: it waits for initLimit."""
    force_snapshot: bool = False
    """Send every learner a snapshot (`zookeeper.forceSnapshotSync`)."""
    observer_master: bool = False
    """Serve observers while following (`observerMasterPort`)."""
    behind_master: bool = False
    """This server observes through an observer master."""
    region: frozenset[int] = frozenset()
    """The servers of this server's region, itself included; empty if it has no region."""
    side_connections: bool = False
    """Offer and open side connections (`leading/learners.py`). The driver must support
    `ConnectSide`."""
    heartbeat_timeout_ms: int = 0
    """The shortest silence that is suspicious (`heartbeats.py`); 0: no heartbeats."""
    observer_delay_ms: int = 0
    """The maximum pause of an observer that has lost its leader, before it looks for another leader
    (`zookeeper.observer.election.DelayMs`)."""
    election: ElectionSettings = field(default_factory=ElectionSettings)

    @property
    def period_ms(self) -> int:
        """The longest time between two `Tick` inputs."""
        quarter_ms = max(1, self.tick_ms // 4)
        return min(quarter_ms, BEAT_MS) if self.heartbeat_timeout_ms else quarter_ms

    @property
    def init_ms(self) -> int:
        return self.init_limit * self.tick_ms

    @property
    def sync_ms(self) -> int:
        return self.sync_limit * self.tick_ms


@dataclass(frozen=True, slots=True)
class StoredState:
    """The state of this server's disk when the core starts."""

    sid: int
    accepted_epoch: int
    current_epoch: int
    logged: int
    """The last zxid of the log; the tree's zxid if the log is empty."""
    committed: int
    """The zxid of the tree. The rows above it are not known to be committed."""
    trusted: bool = True
    """False if the end of the log or the tree is lost. The server then does not vote, and asks for
    a snapshot."""
    sound: bool = True
    """False if the log is complete, but the tree differs from the tree of a quorum. The server then
    votes only for others, and asks for a snapshot."""
    doubts: int | None = None
    """The leader whose tree differed from this server's tree, if any. If that leader is followed
    again, a quorum has agreed with it, so this server asks it for a snapshot."""
    identity: EnsembleIdentity | None = None
    """The ensemble to which the data belongs. With None the server behaves like Apache ZooKeeper,
    which knows no identities and lets empty servers vote."""
    new_id: str = ""
    """A random ensemble ID, in case this server has to name the ensemble."""
