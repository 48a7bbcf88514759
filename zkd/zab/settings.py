"""The initial input of the Zab state machine: its settings and the state on disk."""

from __future__ import annotations

from dataclasses import dataclass, field

from zkd.base.budget import AFTER_SNAPSHOT
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.session_key import SessionKey
from zkd.zab.leading.synchronize import DiffLimits
from zkd.zab.progress import DiskMarks

BEAT_MS = 200
"""The interval between heartbeats in ms, unless a quarter of tickTime is shorter."""


@dataclass(frozen=True, slots=True)
class ElectionSettings:
    min_interval_ms: int = 200
    """The first wait for notifications before the vote is sent again. Each timeout doubles it."""
    max_interval_ms: int = 60_000
    finalize_ms: int = 200
    """The time to wait for a better vote after a quorum has agreed."""
    brief_ms: int | None = None
    """A shorter `finalize_ms` for when all voters agree. None turns zkd's shorter waits off."""
    reconfig_enabled: bool = False
    trusts_new_members: bool = False
    """Take a newer configuration also from a non-voter that belongs to this ensemble."""
    authenticated: bool = False
    """The election port admits only servers with a certificate or a SASL login."""
    witness_ms: int = 0
    """How long after its start a voter waits for members that may know that its disk is old."""
    observer_polls: int = 0
    """For how many notification timeouts an empty voter awaits the observers before it founds."""
    joins: bool = False
    """Found no empty ensemble, even if all voters are empty (`ensemble.join=true`)."""
    founds: bool = False
    """Let any quorum of voters without an epoch found an ensemble (`ensemble.join=false`)."""


@dataclass(frozen=True, slots=True)
class ZabSettings:
    """The configuration values that the Zab state machine uses."""

    tick_ms: int = 2000
    init_limit: int = 10
    sync_limit: int = 5
    reconfig_enabled: bool = False
    sync_limits: DiffLimits = field(default_factory=DiffLimits)
    """The limits beyond which a learner gets a snapshot in place of rows of the log
    (`zookeeper.commitLogCount`, `zookeeper.snapshotSizeFactor`)."""
    staged_bytes: int = AFTER_SNAPSHOT.most
    """The size at which a learner hands the transactions after a snapshot to its driver."""
    snap_syncs_max: int = 10
    """Observers are refused while this many snapshot transfers are under way
    (`zookeeper.leader.maxConcurrentSnapSyncs`)."""
    diff_syncs_max: int = 100
    """Observers are refused while this many DIFF or TRUNC transfers are under way
    (`zookeeper.leader.maxConcurrentDiffSyncs`)."""
    epoch_wait_ms: int | None = None
    """A new leader that has had no quorum for this long steps down when it sees a voter looking for
    a leader (`zookeeper.leader.maxTimeToWaitForEpoch`). None: initLimit."""
    force_snapshot: bool = False
    """Send every learner a snapshot (`zookeeper.forceSnapshotSync`)."""
    observer_master: bool = False
    """Serve observers while following (`observerMasterPort`)."""
    behind_master: bool = False
    """This server observes through an observer master."""
    region: frozenset[int] = frozenset()
    """The servers of this server's region, itself included; empty if it has no region."""
    side_connections: bool = False
    """Use a second connection between leader and learner, on which no proposals delay pings."""
    early_commits: bool = False
    """Send and accept a COMMIT before the ack of a follower that forms a quorum with the leader."""
    delivers_ahead: bool = False
    """Deliver what a quorum has logged, without waiting for this server's disk."""
    heartbeat_timeout_ms: int = 0
    """The minimum silence after which another server is suspected to be dead; 0: no heartbeats."""
    measures_waits: bool = False
    """Measure this server's health, and stand aside if it is late (`health.py`)."""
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
    """The state of this server's disk at startup."""

    sid: int
    accepted_epoch: int
    current_epoch: int
    logged: int
    """The last zxid of the log; the tree's zxid if the log is empty."""
    committed: int
    """The zxid of the tree. The rows above it are not known to be committed."""
    trusted: bool = True
    """False if the log's end or the tree is lost: the server needs a snapshot before it votes."""
    sound: bool = True
    """False if the log is complete, but the tree differs from the tree of a quorum. The server then
    votes only for others, and asks for a snapshot."""
    doubts: int | None = None
    """The ID of a leader whose tree differed from this server's tree, if any. If that server leads
    again, a quorum has agreed with it, so this server asks it for a snapshot."""
    identity: EnsembleIdentity | None = None
    """The ensemble to which the data belongs. With None the server behaves like Apache ZooKeeper,
    which knows no identities and lets empty servers vote."""
    new_id: str = ""
    """A random ID that this server proposes as the ensemble ID if the ensemble has none."""
    progress: DiskMarks | None = None
    """The marks of the voters' disks. With None the server keeps none, like Apache ZooKeeper."""
    session_key: SessionKey | None = None
    """The ensemble's session key. With None the server behaves like release 1.3.0."""
    new_secret: str = field(default="", repr=False)
    """A random secret. It becomes the session key if this server leads an ensemble without one."""
