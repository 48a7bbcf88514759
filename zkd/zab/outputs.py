"""The outputs from the core to its driver, which carries them out in order.

Outputs for the disk go to one writer, and are answered in order by the input that each names. The
core itself waits for the disk where the protocol requires it, so every `Send...` may leave at once.
Outputs for a connection are queued in order, behind a history or a snapshot that is still being
sent. Outputs for a connection that has ended are dropped.

The classes that every write uses have their own `__init__`: a generated one is not compiled.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.election import Doubt
from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Authinfo, Packet
from zkd.config.servers import Membership, ServerLine
from zkd.zab.electing.lists import Served
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.inputs import Txn

# ---- the disk


@dataclass(init=False, slots=True)
class Append:
    """Write rows to the log, and answer with `Appended`."""

    txns: Sequence[Txn]

    def __init__(self, txns: Sequence[Txn]) -> None:
        self.txns = txns


@dataclass(frozen=True, slots=True)
class SaveEpochs:
    """Write both epochs after all appended rows, and answer with `EpochsSaved`."""

    accepted: int
    current: int


@dataclass(frozen=True, slots=True)
class Truncate:
    """Drop the rows above `zxid`, and answer with `Truncated`."""

    zxid: int


@dataclass(frozen=True, slots=True)
class ReceiveSnapshot:
    """Read the stream that follows SNAP on the connection, and store it beside the log and the
    tree.

    Answer exactly once, with `SnapshotReceived` or `SnapshotFailed`, even if the connection has
    ended. At `RoleChanged`, drop a snapshot that is not installed."""

    conn: int
    zxid: int


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """Replace the tree by the received snapshot and the whole log by `txns`, write the epochs, and
    answer with `SnapshotInstalled`.

    The step must be atomic: acknowledged rows may be above the snapshot's zxid, and would be lost
    with the snapshot alone.

    Apache ZooKeeper writes a snapshot while its tree changes. So the znodes may include the changes
    of any transaction up to `fuzzy_upto`, the last commit before NEWLEADER."""

    zxid: int
    txns: Sequence[Txn]
    fuzzy_upto: int
    accepted: int
    current: int


@dataclass(frozen=True, slots=True)
class SaveLists:
    """Replace the stored member lists, durably before the next output. They are the argument
    `served` of the next `QuorumPeer`."""

    lists: tuple[Served, ...]


@dataclass(frozen=True, slots=True)
class SaveIdentity:
    """Store the identity, durably before the next output. It is the next `StoredState.identity`."""

    identity: EnsembleIdentity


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
    """Send on the election port, beside the notifications. Without a connection the message is
    dropped, and a connection is opened for the next one."""

    to_sid: int
    doubt: Doubt


@dataclass(frozen=True, slots=True)
class ConnectAll:
    """Open an election connection to every voter that has none."""


@dataclass(frozen=True, slots=True)
class Connect:
    """Connect to the quorum port of server `sid`, and answer with `Connected` or
    `ConnectFailed`."""

    sid: int
    line: ServerLine | None = None
    """The server's address, if this server's own configuration does not name the server."""
    relay: bool = False
    """The server is a relay. Otherwise it is the leader, and an observer master may stand in."""


@dataclass(frozen=True, slots=True)
class OpenQuorumPort:
    """Listen on the quorum port in any role, so that the `AskNeighbor` of others is answered."""

    for_ms: int
    """The minimum time for which the port stays open."""


@dataclass(frozen=True, slots=True)
class AskNeighbor:
    """Send this server's status to the quorum port of a member of its region, or of the successor
    in a handover. Answer with exactly one `NeighborAnswered`."""

    sid: int
    status: Status


@dataclass(frozen=True, slots=True)
class AnswerNeighbor:
    """Send this server's status as the answer to `NeighborAsks(tag)`."""

    tag: int
    status: Status


@dataclass(frozen=True, slots=True)
class Moved:
    """A relay has refused a forwarded request, because its session has moved to a neighbor. Answer
    the client with SESSIONMOVED."""

    session: int
    cxid: int


@dataclass(frozen=True, slots=True)
class ConnectSide:
    """Open a second connection to the server of `conn`, and answer with `Connected` or
    `ConnectFailed`."""

    conn: int


@dataclass(frozen=True, slots=True)
class Close:
    """Close a quorum connection, and pass in nothing more from it."""

    conn: int
    reason: str
    dead: bool = False
    """The other server is taken for dead. Reset the connection, so that unsent data never
    arrives."""


@dataclass(init=False, slots=True)
class SendPackets:
    """Queue packets on a connection."""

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
    """Queue PROPOSAL and COMMIT of every row of the log above `after` up to `upto`. Answer with
    `AllSent` when they are written."""

    conn: int
    after: int
    upto: int


@dataclass(frozen=True, slots=True)
class SendSnapshot:
    """Queue SNAP and a snapshot's stream. Answer with `SnapshotStarted`, and with `AllSent` at the
    end of the stream."""

    conn: int


@dataclass(frozen=True, slots=True)
class SendPing:
    """Send PING of the zxid with the touch table, and begin a new table."""

    conn: int
    zxid: int


# ---- events


@dataclass(frozen=True, slots=True)
class RoleChanged:
    """A role has begun or ended. No client may be served before `Serving`.

    At LOOKING, close all quorum connections; unanswered requests are lost. At LEADING, accept
    learners."""

    role: ServerState
    leader: int | None = None


@dataclass(frozen=True, slots=True)
class Serving:
    """The epoch is established: serve clients. A leader may propose from `QuorumPeer.next_zxid`
    on."""

    role: ServerState
    epoch: int
    relayed: bool = False
    """The leader is reached through another member: a relay or an observer master."""


@dataclass(init=False, slots=True)
class Committed:
    """The log up to this zxid is committed and durable here."""

    zxid: int

    def __init__(self, zxid: int) -> None:
        self.zxid = zxid


@dataclass(init=False, slots=True)
class LearnerRequest:
    """A learner has forwarded a client's request. Prepare it, or pass a sync in as
    `LearnerSync`."""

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
    answer with `RevalidateAnswer`."""

    conn: int
    session: int
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class Touched:
    """A learner's clients have shown signs of life. `sessions`: each session ID and its timeout in
    ms."""

    conn: int
    sessions: Sequence[tuple[int, int]]


@dataclass(frozen=True, slots=True)
class Synced:
    """Answer `Sync(tag)`: all transactions committed before it, up to `zxid`, are delivered. The
    client's later writes have higher zxids, although the same step may deliver them."""

    tag: int
    zxid: int


@dataclass(frozen=True, slots=True)
class Confirmed:
    """The leader has the touches of `ReportSessions(tag)`, and a quorum has followed it since."""

    tag: int
    late_ms: int = 0
    """The leader is only known to have the reports that are at least this much older."""


@dataclass(frozen=True, slots=True)
class Revalidated:
    """The leader's answer to `Revalidate`."""

    session: int
    valid: bool


@dataclass(frozen=True, slots=True)
class ConfigurationSeen:
    """Store a configuration that is proposed and not committed, or that the leader has seen last
    (`.dynamic.next`). It is the argument `last_seen` of the next `QuorumPeer`."""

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
    """Log a warning about another server's mistake, or about a problem that the core has
    handled."""

    text: str
    role_over: str | None = None
    """The reason, if the warning reports the end of this server's role."""


@dataclass(frozen=True, slots=True)
class Suspected:
    """The leader's heartbeats are overdue, and this server has begun to ask the voters."""

    leader: int
    silent_ms: int


@dataclass(frozen=True, slots=True)
class LeaderBelow:
    """This server cannot follow `leader`, because it has accepted a higher epoch. It leaves, and
    the next election will send it to the same leader."""

    leader: int
    epoch: int
    accepted: int
    current: int
    """The epoch that this server has served in last."""


@dataclass(frozen=True, slots=True)
class Stranger:
    """Server `sid` has the data of another ensemble, and was ignored or refused."""

    sid: int
    theirs: EnsembleIdentity
    ours: EnsembleIdentity


@dataclass(frozen=True, slots=True)
class HandOverAsked:
    """An operator on another server wants `to` to lead: answer with the input `HandOver`."""

    to: int | None


@dataclass(frozen=True, slots=True)
class HandOverRefused:
    """A `HandOver` has failed, and the roles are unchanged. Success is shown by `RoleChanged`."""

    reason: str


@dataclass(frozen=True, slots=True)
class Halt:
    """The core has stopped. The driver must make a new core with `trusted=False`, or with
    `sound=False` if `log_is_good`, so that a snapshot of the leader replaces this server's data."""

    reason: str
    log_is_good: bool = False


Output = (
    Append
    | SaveEpochs
    | Truncate
    | ReceiveSnapshot
    | InstallSnapshot
    | SaveLists
    | SaveIdentity
    | PutAside
    | Notify
    | SendDoubt
    | ConnectAll
    | Connect
    | ConnectSide
    | OpenQuorumPort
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
    | LeaderBelow
    | Stranger
    | HandOverAsked
    | HandOverRefused
    | Halt
)
