"""The outputs from the core to its driver, which executes them in order.

Those for the disk go to the one writer in order, and are answered in order by the input named
beside each. What the core waits for before it tells others, it waits for itself: a `Send...` may
leave at once. Those for a connection are queued on it in order, behind a history or a snapshot that
is still being sent; what is for a connection that is gone is dropped.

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
    """Write rows to the log: `Appended`."""

    txns: Sequence[Txn]

    def __init__(self, txns: Sequence[Txn]) -> None:
        self.txns = txns


@dataclass(frozen=True, slots=True)
class SaveEpochs:
    """Write both epochs, not before what was appended: `EpochsSaved`."""

    accepted: int
    current: int


@dataclass(frozen=True, slots=True)
class Truncate:
    """Drop the rows above `zxid`: `Truncated`."""

    zxid: int


@dataclass(frozen=True, slots=True)
class ReceiveSnapshot:
    """Read the stream that follows SNAP on the connection, and keep it beside log and tree:
    `SnapshotReceived` or `SnapshotFailed`. Asked once, answered once, also when the connection has
    ended meanwhile. A snapshot that was received and is not installed is dropped at
    `RoleChanged`."""

    conn: int
    zxid: int


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """In one step: the snapshot received takes the place of the tree, `txns` replace the whole
    log, and the epochs are written: `SnapshotInstalled`.

    All or nothing, because the rows it replaces may be among those that were acknowledged and
    are above the snapshot's zxid: with the snapshot alone they would be lost.

    Apache ZooKeeper writes a snapshot while its tree goes on: the nodes may come from any
    transaction up to `fuzzy_upto`, the last that the leader called committed before it was through.
    """

    zxid: int
    txns: Sequence[Txn]
    fuzzy_upto: int
    accepted: int
    current: int


@dataclass(frozen=True, slots=True)
class SaveLists:
    """Keep these in the place of those kept before, durable before the next output is carried out:
    `served` of the next `Peer`. Asked only when they are others than before."""

    lists: tuple[Served, ...]


@dataclass(frozen=True, slots=True)
class SaveIdentity:
    """Keep this identity, durable before the next output is carried out: `Standing.identity`."""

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
    """Send on the election port; replaces what still waits for the same server."""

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
    """Open a connection for elections to every voter to whom there is none."""


@dataclass(frozen=True, slots=True)
class Connect:
    """Connect to the quorum port of a server: `Connected` or `ConnectFailed`."""

    sid: int
    line: ServerLine | None = None
    """Where it is, if this server's own configuration does not name it."""
    relay: bool = False
    """The server is a relay. Otherwise it is the leader, and an observer master may stand in."""


@dataclass(frozen=True, slots=True)
class OpenQuorumPort:
    """Listen on the quorum port in every role, so that `AskNeighbor` of others is answered."""

    for_ms: int
    """At least this long."""


@dataclass(frozen=True, slots=True)
class AskNeighbor:
    """Send this server's status to the quorum port of a member of its region, or of the successor
    in a handover: one `NeighborAnswered`."""

    sid: int
    status: Status


@dataclass(frozen=True, slots=True)
class AnswerNeighbor:
    """The answer to `NeighborAsks`."""

    tag: int
    status: Status


@dataclass(frozen=True, slots=True)
class Moved:
    """A relay has refused a forwarded request: its session has moved to a neighbor."""

    session: int
    cxid: int


@dataclass(frozen=True, slots=True)
class ConnectSide:
    """Open a second connection to where `conn` leads: `Connected` or `ConnectFailed`."""

    conn: int


@dataclass(frozen=True, slots=True)
class Close:
    """Close a quorum connection. Nothing of it is heard any more."""

    conn: int
    reason: str
    dead: bool = False
    """The other side is given up: what has not been sent yet must not arrive later."""


@dataclass(init=False, slots=True)
class SendPackets:
    conn: int
    packets: Sequence[Packet]

    def __init__(self, conn: int, packets: Sequence[Packet]) -> None:
        self.conn = conn
        self.packets = packets


@dataclass(init=False, slots=True)
class SendProposals:
    """PROPOSAL of each transaction to each of the connections."""

    conns: Sequence[int]
    txns: Sequence[Txn]

    def __init__(self, conns: Sequence[int], txns: Sequence[Txn]) -> None:
        self.conns = conns
        self.txns = txns


@dataclass(init=False, slots=True)
class SendInforms:
    """INFORM of each transaction to each of the connections."""

    conns: Sequence[int]
    txns: Sequence[Txn]

    def __init__(self, conns: Sequence[int], txns: Sequence[Txn]) -> None:
        self.conns = conns
        self.txns = txns


@dataclass(init=False, slots=True)
class SendCommits:
    """COMMIT of every zxid from `first` to `last`, both included and of one epoch."""

    conns: Sequence[int]
    first: int
    last: int

    def __init__(self, conns: Sequence[int], first: int, last: int) -> None:
        self.conns = conns
        self.first = first
        self.last = last


@dataclass(init=False, slots=True)
class SendAcks:
    """ACK of every zxid from `first` to `last`, both included and of one epoch."""

    conn: int
    first: int
    last: int

    def __init__(self, conn: int, first: int, last: int) -> None:
        self.conn = conn
        self.first = first
        self.last = last


@dataclass(frozen=True, slots=True)
class SendHistory:
    """PROPOSAL and COMMIT of every row of the log above `after` up to `upto`, then `Sent`."""

    conn: int
    after: int
    upto: int


@dataclass(frozen=True, slots=True)
class SendSnapshot:
    """Queue SNAP and the snapshot's stream: `SnapshotStarted`; at its end `Sent`."""

    conn: int


@dataclass(frozen=True, slots=True)
class SendPing:
    """Send PING of the zxid with the touch table, and begin a new table."""

    conn: int
    zxid: int


# ---- what happened


@dataclass(frozen=True, slots=True)
class RoleChanged:
    """Nothing is served before `Serving`. LOOKING: all quorum connections end, requests without
    an answer are lost. LEADING: learners are accepted from now on."""

    role: ServerState
    leader: int | None = None


@dataclass(frozen=True, slots=True)
class Serving:
    """The epoch stands. A leader may propose from `Peer.next_zxid` on."""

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
    """A request of a learner's client. A sync is given back as `LearnerSync`."""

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
    """A learner asks for a session: touch it, make the learner its owner: `RevalidateAnswer`."""

    conn: int
    session: int
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class Touched:
    """Sessions that a learner has heard of, with their timeouts in ms."""

    conn: int
    sessions: Sequence[tuple[int, int]]


@dataclass(frozen=True, slots=True)
class Synced:
    """All that was committed when `Sync` was asked is in `Committed`: it ended at `zxid`. What its
    client has asked later is above that, though it may be committed at the same moment."""

    tag: int
    zxid: int


@dataclass(frozen=True, slots=True)
class Confirmed:
    """The leader has the sessions of this `Report`, and a quorum has followed it since."""

    tag: int
    late_ms: int = 0
    """Not 0: it only has the reports that are older than this one by so much."""


@dataclass(frozen=True, slots=True)
class Revalidated:
    session: int
    valid: bool


@dataclass(frozen=True, slots=True)
class ConfigurationSeen:
    """Proposed and not committed yet, or what the leader saw last: keep it (`.dynamic.next`)."""

    membership: Membership


@dataclass(frozen=True, slots=True)
class ConfigurationActivated:
    """Committed: write it down, and show it as /zookeeper/config."""

    membership: Membership


@dataclass(frozen=True, slots=True)
class ReconfigCommitted:
    """The transaction at `zxid`, a reconfiguration, is committed; who leads from now on."""

    zxid: int
    leader: int


@dataclass(frozen=True, slots=True)
class Warned:
    """For the log: somebody else's mistake, or one that was got over."""

    text: str
    role_over: str | None = None
    """If the warning reports the end of this server's role: the reason."""


@dataclass(frozen=True, slots=True)
class Suspected:
    """The leader's heartbeats are overdue, and this server has begun to ask the voters."""

    leader: int
    silent_ms: int


@dataclass(frozen=True, slots=True)
class LeaderBelow:
    """This server has accepted a higher epoch than the leader's epoch: it cannot follow.
    It leaves, looks again, and is sent to the same leader again."""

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
    """This server goes on leading. Success is a `RoleChanged`."""

    reason: str


@dataclass(frozen=True, slots=True)
class Halt:
    """The core goes no further. The driver starts it again with `trusted=False`, or with
    `sound=False` if only the tree is wrong, so that a snapshot of the leader takes the place of
    this server's state."""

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
