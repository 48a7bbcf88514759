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
    min_interval_ms: int = 200  # the first poll; doubled by each that stays empty
    max_interval_ms: int = 60_000
    finalize_ms: int = 200  # silence after a quorum agreed
    brief_ms: int | None = None  # the same if only the lost leader is absent; None: no shortcuts
    reconfig_enabled: bool = False
    founding_ms: int = 0  # after its start an empty server waits so long for voters that it misses


@dataclass(frozen=True, slots=True)
class ZabSettings:
    tick_ms: int = 2000
    init_limit: int = 10
    sync_limit: int = 5
    reconfig_enabled: bool = False
    sync_limits: DiffLimits = field(default_factory=DiffLimits)
    """When a learner gets a snapshot though the log would do (`zookeeper.commitLogCount`,
    `zookeeper.snapshotSizeFactor`)."""
    snap_syncs_max: int = 10
    """Observers that come while this many learners get a snapshot are sent away
    (`zookeeper.leader.maxConcurrentSnapSyncs`)."""
    diff_syncs_max: int = 100
    """The same for those who get DIFF or TRUNC (`zookeeper.leader.maxConcurrentDiffSyncs`)."""
    epoch_wait_ms: int | None = None
    """A leader that has waited so long for its epoch gives up when it sees a voter that looks for
    a leader (`zookeeper.leader.maxTimeToWaitForEpoch`); None: not before initLimit."""
    force_snapshot: bool = False
    """`zookeeper.forceSnapshotSync`: no learner gets less."""
    observer_master: bool = False
    """Serve observers while following (`observerMasterPort`)."""
    behind_master: bool = False
    """This server observes through an observer master."""
    region: frozenset[int] = frozenset()
    """The servers of this server's region, itself included; empty if it has no region."""
    side_connections: bool = False
    """Offer and open side connections (`sides.py`); the driver carries out `ConnectSide`."""
    heartbeat_timeout_ms: int = 0
    """The shortest silence that is suspicious (`heartbeats.py`); 0: no heartbeats."""
    observer_delay_ms: int = 0
    """An observer that has lost its leader waits up to so long before it looks for another, each
    observer another time (`zookeeper.observer.election.DelayMs`)."""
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
    """What the disk says at start."""

    sid: int
    accepted_epoch: int
    current_epoch: int
    logged: int
    """The last zxid of the log; the tree's zxid if the log is empty."""
    committed: int
    """The zxid of the tree: the rows above it are pending."""
    trusted: bool = True
    """False: the log has lost its end or its tree. The server does not vote and asks for a
    snapshot."""
    sound: bool = True
    """False: the log is whole, but the tree is not what the others make of it. The server votes,
    never for itself, and asks for a snapshot."""
    doubts: int | None = None
    """A leader whose tree was another than this server's. If it is followed again, others have
    agreed with it: then a snapshot of it is wanted."""
    identity: EnsembleIdentity | None = None
    """Whose data these are. None: the server behaves as Apache ZooKeeper, which knows no identities
    and lets empty servers vote."""
    new_id: str = ""
    """A random ensemble ID, in case this server has to name the ensemble."""
