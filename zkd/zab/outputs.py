"""The outputs of the Zab state machine, which the driver that does its I/O carries out in order.

Disk outputs are answered in order, by the input that each names. The state machine itself waits for
the disk where necessary, so every `Send...` may leave at once. Outputs for a connection queue
behind a history or snapshot in transfer, and are dropped if the connection has ended. The classes
that every write uses have their own `__init__`, because a generated one is not compiled.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.election import Doubt, Trip
from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Authinfo, Packet
from zkd.base.session_key import SessionKey
from zkd.config.servers import Membership, ServerLine
from zkd.zab.electing.lists import Served
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.inputs import Txn
from zkd.zab.progress import DiskMarks
from zkd.zab.sessions.resumption import NO_CLAIM

# ---- the disk


@dataclass(init=False, slots=True)
class Append:
    """Write transactions to the log, and answer with `Appended`."""

    txns: Sequence[Txn]

    def __init__(self, txns: Sequence[Txn]) -> None:
        self.txns = txns


@dataclass(frozen=True, slots=True)
class SaveEpochs:
    """Store acceptedEpoch and currentEpoch after all earlier appends; answer `EpochsSaved`."""

    accepted: int
    current: int


@dataclass(frozen=True, slots=True)
class Truncate:
    """Drop the logged transactions above `zxid`, and answer with `Truncated`."""

    zxid: int


@dataclass(frozen=True, slots=True)
class ReceiveSnapshot:
    """Store the snapshot that follows SNAP on `conn`, without installing it. Answer exactly once,
    with `SnapshotReceived` or `SnapshotFailed`, even if the connection has ended. At `RoleChanged`,
    drop a snapshot that is not installed."""

    conn: int
    zxid: int


@dataclass(frozen=True, slots=True)
class StageTxns:
    """Keep transactions that follow the received snapshot, until `InstallSnapshot` or the end of
    the role. They need not be durable, and there is no answer."""

    txns: Sequence[Txn]


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """Install the received snapshot, a new log, and the epochs; answer `SnapshotInstalled`. The log
    consists of the staged transactions and `txns`, which is empty only if the log is.

    The step must be atomic, or acknowledged transactions above `zxid` could be lost. A snapshot of
    Apache ZooKeeper may include changes up to `fuzzy_upto`, the last commit before NEWLEADER.
    """

    zxid: int
    txns: Sequence[Txn]
    fuzzy_upto: int
    accepted: int
    current: int


@dataclass(frozen=True, slots=True)
class SaveLists:
    """Store recent leaders' member lists, which still need a majority, before the next output."""

    lists: tuple[Served, ...]


@dataclass(frozen=True, slots=True)
class SaveIdentity:
    """Store this server's ensemble identity, durably before the next output."""

    identity: EnsembleIdentity


@dataclass(frozen=True, slots=True)
class SaveSessionKey:
    """Store the ensemble's session key, durably before the next output, and use it as it says."""

    key: SessionKey


@dataclass(frozen=True, slots=True)
class SessionKeyAwaited:
    """The session key is unused, because this leader has not seen these members store it."""

    members: frozenset[int]


@dataclass(frozen=True, slots=True)
class SaveProgress:
    """Store the marks of the voters' disks: before the next output if `durable`, else soon."""

    progress: DiskMarks
    durable: bool


@dataclass(frozen=True, slots=True)
class RolledBack:
    """Log that the disk of `sid` is at `position`, although `witness` has seen it at `mark`."""

    sid: int
    position: int
    mark: int
    witness: int


@dataclass(frozen=True, slots=True)
class PutAside:
    """The leader lacks transactions that are committed here, up to `zxid`. Keep a copy of this
    server's data before the next `InstallSnapshot`."""

    zxid: int
    reason: str


# ---- the network


@dataclass(frozen=True, slots=True)
class Notify:
    """Send a notification on the election port. It replaces an unsent one for the same server."""

    to_sid: int
    notification: Notification


@dataclass(frozen=True, slots=True)
class SendDoubt:
    """Send a query or answer about a server's liveness on the election port. Without a connection,
    drop the message and open a connection for the next one."""

    to_sid: int
    doubt: Doubt


@dataclass(frozen=True, slots=True)
class SendTrip:
    """Send a step of a comparison on the election port, as `SendDoubt` is sent."""

    to_sid: int
    trip: Trip


@dataclass(frozen=True, slots=True)
class ConnectAll:
    """Open an election connection to every voter that has none."""


@dataclass(frozen=True, slots=True)
class Connect:
    """Connect to the quorum port of server `sid`; answer with `Connected` or `ConnectFailed`."""

    sid: int
    line: ServerLine | None = None
    """The server's address, if this server's own configuration does not name the server."""
    relay: bool = False
    """True if the server relays the leader's stream. False for the leader or an observer master."""


@dataclass(frozen=True, slots=True)
class AskNeighbor:
    """Ask member `sid` for its status on its quorum port, to choose a relay or to test a successor.
    The query carries this server's `status`. Answer with exactly one `NeighborAnswered`."""

    sid: int
    status: Status


@dataclass(frozen=True, slots=True)
class AnswerNeighbor:
    """Send this server's status as the answer to `NeighborAsks(tag)`."""

    tag: int
    status: Status


@dataclass(frozen=True, slots=True)
class Moved:
    """Refuse a client's request with SESSIONMOVED: the session has moved to an observer."""

    session: int
    cxid: int


@dataclass(frozen=True, slots=True)
class ConnectSide:
    """Open a second connection to the server of `conn`; answer `Connected` or `ConnectFailed`."""

    conn: int


@dataclass(frozen=True, slots=True)
class Close:
    """Close a quorum connection. The driver must send no further inputs for the connection."""

    conn: int
    reason: str
    dead: bool = False
    """The other server is presumed dead: reset the connection, so that unsent data is dropped."""


@dataclass(init=False, slots=True)
class SendPackets:
    conn: int
    packets: Sequence[Packet]

    def __init__(self, conn: int, packets: Sequence[Packet]) -> None:
        self.conn = conn
        self.packets = packets


@dataclass(init=False, slots=True)
class SendProposals:
    """Queue a PROPOSAL of each transaction on each of the connections."""

    conns: Sequence[int]
    txns: Sequence[Txn]

    def __init__(self, conns: Sequence[int], txns: Sequence[Txn]) -> None:
        self.conns = conns
        self.txns = txns


@dataclass(init=False, slots=True)
class SendInforms:
    """Queue an INFORM of each transaction on each of the connections."""

    conns: Sequence[int]
    txns: Sequence[Txn]

    def __init__(self, conns: Sequence[int], txns: Sequence[Txn]) -> None:
        self.conns = conns
        self.txns = txns


@dataclass(init=False, slots=True)
class SendCommits:
    """Queue a COMMIT of every zxid from `first` to `last`, inclusive, on each connection."""

    conns: Sequence[int]
    first: int
    last: int

    def __init__(self, conns: Sequence[int], first: int, last: int) -> None:
        self.conns = conns
        self.first = first
        self.last = last


@dataclass(init=False, slots=True)
class SendAcks:
    """Queue an ACK of every zxid from `first` to `last`, inclusive. Both are of one epoch."""

    conn: int
    first: int
    last: int

    def __init__(self, conn: int, first: int, last: int) -> None:
        self.conn = conn
        self.first = first
        self.last = last


@dataclass(frozen=True, slots=True)
class SendHistory:
    """Send PROPOSAL and COMMIT for each logged zxid in (`after`, `upto`]; answer with `AllSent`."""

    conn: int
    after: int
    upto: int


@dataclass(frozen=True, slots=True)
class SendSnapshot:
    """Queue SNAP and a snapshot; answer `SnapshotStarted`, and `AllSent` when it is written."""

    conn: int


@dataclass(frozen=True, slots=True)
class SendPing:
    """Send the leader a PING with the *touch table*: the sessions active since the last PING."""

    conn: int
    zxid: int


# ---- events


@dataclass(frozen=True, slots=True)
class RoleChanged:
    """This server's role has changed. No client may be served before `Serving`. At LOOKING, close
    all quorum connections, which loses unanswered requests. At LEADING, accept learners."""

    role: ServerState
    leader: int | None = None


@dataclass(frozen=True, slots=True)
class Serving:
    """The epoch is established: serve clients. A leader may now propose transactions."""

    role: ServerState
    epoch: int
    relayed: bool = False
    """The leader is reached through another member: a relay or an observer master."""


@dataclass(init=False, slots=True)
class Committed:
    """Clients may see the transactions up to this zxid. A quorum has logged them, but their
    `Append` may still be under way here."""

    zxid: int

    def __init__(self, zxid: int) -> None:
        self.zxid = zxid


@dataclass(init=False, slots=True)
class LearnerRequest:
    """A learner has forwarded a request: prepare it, or answer a sync with `LearnerSync`."""

    conn: int
    sid: int
    session: int
    cxid: int
    op: int
    body: bytes
    authinfo: Authinfo

    def __init__(
        self, conn: int, sid: int, session: int, cxid: int, op: int, body: bytes, authinfo: Authinfo
    ) -> None:
        self.conn = conn
        self.sid = sid
        self.session = session
        self.cxid = cxid
        self.op = op
        self.body = body
        self.authinfo = authinfo


@dataclass(frozen=True, slots=True)
class RevalidateAsked:
    """A learner asks whether a session is valid. Touch the session, make the learner its owner, and
    answer with `RevalidateAnswer`. Answer an outdated claim as invalid, and change nothing."""

    conn: int
    session: int
    timeout_ms: int
    claim_zxid: int = NO_CLAIM


@dataclass(frozen=True, slots=True)
class Touched:
    """A learner reports its active sessions, as pairs of session ID and timeout in ms."""

    conn: int
    sessions: Sequence[tuple[int, int]]


@dataclass(frozen=True, slots=True)
class Synced:
    """A client's sync (`tag`) is complete: the commits before it, up to `zxid`, are visible here.
    That client's later writes have higher zxids, even if the same step commits them."""

    tag: int
    zxid: int
    note: bytes | None = None
    """The `note` of the leader's `LearnerSync`, which Zab does not read."""


@dataclass(frozen=True, slots=True)
class Confirmed:
    """The answer to `ReportSessions(tag)`: the leader has received the report of session activity,
    and still had a quorum afterward."""

    tag: int
    late_ms: int = 0
    """The leader may not know the session activity of the last `late_ms` before the report."""


@dataclass(frozen=True, slots=True)
class Revalidated:
    """The leader's answer to whether a reconnecting client's session is valid."""

    session: int
    valid: bool


@dataclass(frozen=True, slots=True)
class ConfigurationSeen:
    """Store the last seen configuration, which is not yet committed (`.dynamic.next`)."""

    membership: Membership


@dataclass(frozen=True, slots=True)
class ConfigurationActivated:
    """A configuration is committed: store it, and show it as /zookeeper/config."""

    membership: Membership


@dataclass(frozen=True, slots=True)
class ReconfigCommitted:
    """The reconfiguration at `zxid` is committed, and `leader` leads from now on."""

    zxid: int
    leader: int


@dataclass(frozen=True, slots=True)
class Warned:
    """Log a warning about another server's mistake, or about a problem that was handled."""

    text: str
    role_over: str | None = None
    """Why this server's role has ended; None if the warning is about something else."""


@dataclass(frozen=True, slots=True)
class Suspected:
    """The leader has been silent for too long; this server asks whether the voters hear it."""

    leader: int
    silent_ms: int


@dataclass(frozen=True, slots=True)
class StoodAside:
    """This leader gives up its role: its writes wait for `wait_ms`, and the other voters achieve
    `others_ms`."""

    wait_ms: int
    others_ms: int


@dataclass(frozen=True, slots=True)
class Lateness:
    """If `late`, close the clients' connections and admit none, until the next `Lateness` or the
    end of the role. Writes wait for `wait_ms` here, and for `others_ms` at the quorum."""

    late: bool
    wait_ms: int
    others_ms: int


@dataclass(frozen=True, slots=True)
class LeaderBelow:
    """This server has accepted a higher epoch than the `epoch` of `leader`, and so cannot follow.
    It ends its role, although the next election will find the same leader."""

    leader: int
    epoch: int
    accepted: int
    current: int
    """This server's current epoch: the last epoch in which it has served."""


@dataclass(frozen=True, slots=True)
class Stranger:
    """Server `sid` has the data of another ensemble, and was ignored or refused."""

    sid: int
    theirs: EnsembleIdentity
    ours: EnsembleIdentity


@dataclass(frozen=True, slots=True)
class QuorumWiped:
    """The voters `sids` are a quorum, and are empty. What they committed after `zxid` is lost."""

    sids: frozenset[int]
    zxid: int


@dataclass(frozen=True, slots=True)
class HandOverAsked:
    """An operator on another server wants `to` to lead: answer with the input `HandOver`."""

    to: int | None


@dataclass(frozen=True, slots=True)
class HandOverRefused:
    """A transfer of the leadership has failed, and the roles are unchanged."""

    reason: str


@dataclass(frozen=True, slots=True)
class Halt:
    """The state machine has stopped, because a snapshot must replace this server's data. Create a
    new `QuorumPeer`, with `sound=False` (wrong tree) if `log_is_good`, or else `trusted=False`."""

    reason: str
    log_is_good: bool = False


Output = (
    Append
    | SaveEpochs
    | Truncate
    | ReceiveSnapshot
    | StageTxns
    | InstallSnapshot
    | SaveLists
    | SaveIdentity
    | SaveSessionKey
    | SessionKeyAwaited
    | SaveProgress
    | RolledBack
    | PutAside
    | Notify
    | SendDoubt
    | SendTrip
    | ConnectAll
    | Connect
    | ConnectSide
    | AskNeighbor
    | AnswerNeighbor
    | Moved
    | Close
    | SendPackets
    | SendProposals
    | SendInforms
    | SendCommits
    | SendAcks
    | SendHistory
    | SendSnapshot
    | SendPing
    | RoleChanged
    | Serving
    | Committed
    | LearnerRequest
    | RevalidateAsked
    | Touched
    | Synced
    | Confirmed
    | Revalidated
    | ConfigurationSeen
    | ConfigurationActivated
    | ReconfigCommitted
    | Warned
    | Suspected
    | StoodAside
    | Lateness
    | LeaderBelow
    | Stranger
    | QuorumWiped
    | HandOverAsked
    | HandOverRefused
    | Halt
)
