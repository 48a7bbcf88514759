"""The inputs from the driver to the core. Each goes through `Peer.step(input, now_ms)`.

`conn` is a number that the driver gives to each quorum connection, of a learner here or of this
learner to its leader, and never gives again. What comes for a connection that the core has closed,
or that belonged to an earlier role, is ignored: it was on its way.

The classes that every write uses have their own `__init__`: a generated one is not compiled.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from zkd.base.jute.election import Doubt
from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Packet
from zkd.zab.electing.votes import Notification

Txn = tuple[int, bytes]
"""zxid, and the bytes of its PROPOSAL: TxnHeader, record, optional digest."""


@dataclass(frozen=True, slots=True)
class Tick:
    """Time has passed: at least every `Settings.period_ms`, and when `Peer.deadline_ms` has come.

    `delivered`: of the election's messages, those to one server at least have been sent.
    """

    delivered: bool = True


# ---- the network


@dataclass(frozen=True, slots=True)
class Notified:
    """A notification of the election port."""

    from_sid: int
    notification: Notification


@dataclass(frozen=True, slots=True)
class Doubted:
    """A message of the election port about a silent leader."""

    from_sid: int
    doubt: Doubt


@dataclass(frozen=True, slots=True)
class Connected:
    """The connection that `Connect` or `ConnectSide` asked for stands; TLS and SASL are done."""

    conn: int


@dataclass(frozen=True, slots=True)
class ConnectFailed:
    """`Connect` has failed after all tries. Means nothing after a change of roles."""

    reason: str


@dataclass(frozen=True, slots=True)
class Accepted:
    """A learner has connected to this leader."""

    conn: int


@dataclass(init=False, slots=True)
class Received:
    """Packets of one connection, in their order. What follows a SNAP and its stream is handed in
    after `SnapshotReceived`."""

    conn: int
    packets: Sequence[Packet]

    def __init__(self, conn: int, packets: Sequence[Packet]) -> None:
        self.conn = conn
        self.packets = packets


@dataclass(frozen=True, slots=True)
class Receiving:
    """Part of a packet has come, or a learner has taken more of its snapshot or history: the other
    side is not silent."""

    conn: int


@dataclass(frozen=True, slots=True)
class Disconnected:
    conn: int
    reason: str = ""


# ---- the disk: answers in the order of what was asked


@dataclass(init=False, slots=True)
class Appended:
    """All that `Append` brought up to this zxid is durable."""

    upto: int

    def __init__(self, upto: int) -> None:
        self.upto = upto


@dataclass(frozen=True, slots=True)
class EpochsSaved:
    accepted: int
    current: int


@dataclass(frozen=True, slots=True)
class Truncated:
    """The log ends at this zxid."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotReceived:
    """The snapshot is complete, good and durable beside log and tree, which are what they were."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotFailed:
    """The stream broke off or was no snapshot."""

    reason: str = ""


@dataclass(frozen=True, slots=True)
class SnapshotInstalled:
    """The snapshot is in the place of log and tree, with all that `InstallSnapshot` names."""

    zxid: int


# ---- leader


@dataclass(init=False, slots=True)
class Propose:
    """Transactions prepared, in order, the first of them at `Peer.next_zxid`."""

    txns: Sequence[Txn]

    def __init__(self, txns: Sequence[Txn]) -> None:
        self.txns = txns


@dataclass(frozen=True, slots=True)
class Busy:
    """Preparing the transaction at this zxid may take longer than the heartbeats allow."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotStarted:
    """SNAP with this zxid and the snapshot's stream have been queued on the connection, as
    `SendSnapshot` asked. The zxid is delivered here, and no row above it has left the log."""

    conn: int
    zxid: int


@dataclass(frozen=True, slots=True)
class AllSent:
    """All that was queued on the connection is written: the time for its answer begins.

    Given at least after a snapshot and after a history."""

    conn: int


@dataclass(frozen=True, slots=True)
class LearnerSync:
    """`LearnerRequest` of a sync, given back when all that came before it is proposed."""

    conn: int


@dataclass(frozen=True, slots=True)
class RevalidateAnswer:
    """The answer to `RevalidateAsked`."""

    conn: int
    session: int
    valid: bool


# ---- learner


@dataclass(init=False, slots=True)
class Forward:
    """Requests of this server's clients for the leader, each the data of a REQUEST
    (`zkd.base.jute.quorum.request`) and the client's identities. Not the syncs."""

    requests: Sequence[tuple[bytes, tuple[tuple[str, str], ...] | None]]

    def __init__(
        self, requests: Sequence[tuple[bytes, tuple[tuple[str, str], ...] | None]]
    ) -> None:
        self.requests = requests


@dataclass(frozen=True, slots=True)
class Revalidate:
    """A client has come with a session that another server had."""

    session: int
    timeout_ms: int


# ---- either


@dataclass(frozen=True, slots=True)
class Sync:
    """A client of this server syncs; `Synced(tag)` answers. `data` comes from its REQUEST."""

    tag: int
    data: bytes = b""
    authinfo: tuple[tuple[str, str], ...] | None = None


@dataclass(frozen=True, slots=True)
class ReportSessions:
    """Have the leader confirm all sessions that this server has heard of by now: `Confirmed(tag)`
    answers. They are in the touch table, or in the tracker if this server leads."""

    tag: int


@dataclass(frozen=True, slots=True)
class HandOver:
    """Let server `to` lead; None: any other. `HandOverRefused` or a change of roles follows; at a
    server that follows the leader is asked, and says nothing. `stays`: follow it then."""

    to: int | None = None
    stays: bool = True


@dataclass(frozen=True, slots=True)
class NeighborAsks:
    """A member of the region has sent its status, in any role: `AnswerNeighbor` with this tag."""

    tag: int
    status: Status


@dataclass(frozen=True, slots=True)
class NeighborAnswered:
    """The answer to an `AskNeighbor` of the present role; None if the question has failed."""

    sid: int
    status: Status | None


@dataclass(frozen=True, slots=True)
class Oracle:
    """What the file of `oraclePath` says; None: it is not set. Matters with two voters only.

    Handed in when the server starts and when it changes. A file that cannot be read says ""."""

    said: str | None


Input = (
    Tick
    | Notified
    | Doubted
    | Connected
    | ConnectFailed
    | Accepted
    | Received
    | Receiving
    | Disconnected
    | Appended
    | EpochsSaved
    | Truncated
    | SnapshotReceived
    | SnapshotFailed
    | SnapshotInstalled
    | Propose
    | Busy
    | SnapshotStarted
    | AllSent
    | LearnerSync
    | RevalidateAnswer
    | Forward
    | Revalidate
    | Sync
    | ReportSessions
    | HandOver
    | NeighborAsks
    | NeighborAnswered
    | Oracle
)
