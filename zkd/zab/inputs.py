"""The inputs from the driver to the core. Each goes through `QuorumPeer.step(input, now_ms)`.

`conn` is a number that the driver gives to each quorum connection, incoming or outgoing, and never
uses again. The core ignores inputs for a connection that it has closed, or that belonged to an
earlier role, because they may have been under way.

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
"""A zxid and the data of its PROPOSAL: TxnHeader, record and optional digest. A tuple, because it
is made for every transaction."""


@dataclass(frozen=True, slots=True)
class Tick:
    """Time has passed. Due every `ZabSettings.period_ms`, and at `QuorumPeer.deadline_ms`.

    `delivered`: the queue of notifications to at least one server is empty."""

    delivered: bool = True


# ---- the network


@dataclass(frozen=True, slots=True)
class Notified:
    """A notification has arrived on the election port."""

    from_sid: int
    notification: Notification


@dataclass(frozen=True, slots=True)
class Doubted:
    """A message of `failure_detection.py` has arrived on the election port."""

    from_sid: int
    doubt: Doubt


@dataclass(frozen=True, slots=True)
class Connected:
    """The connection that `Connect` or `ConnectSide` asked for is open, with TLS and SASL done."""

    conn: int


@dataclass(frozen=True, slots=True)
class ConnectFailed:
    """`Connect` or `ConnectSide` has failed after all attempts. Ignored after a change of role."""

    reason: str


@dataclass(frozen=True, slots=True)
class Accepted:
    """A learner has connected to this leader or observer master."""

    conn: int


@dataclass(init=False, slots=True)
class Received:
    """Packets have arrived on one connection. After SNAP, the driver must hold back further packets
    until it has passed in `SnapshotReceived`."""

    conn: int
    packets: Sequence[Packet]

    def __init__(self, conn: int, packets: Sequence[Packet]) -> None:
        self.conn = conn
        self.packets = packets


@dataclass(frozen=True, slots=True)
class Receiving:
    """A connection is making progress: part of a packet has arrived, or a learner has read more of
    its snapshot or history."""

    conn: int


@dataclass(frozen=True, slots=True)
class Disconnected:
    """A quorum connection has ended that the core did not close."""

    conn: int
    reason: str = ""


# ---- the disk: answers come in the order of the outputs


@dataclass(init=False, slots=True)
class Appended:
    """The rows of all `Append` outputs up to zxid `upto` are durable."""

    upto: int

    def __init__(self, upto: int) -> None:
        self.upto = upto


@dataclass(frozen=True, slots=True)
class EpochsSaved:
    """The epochs of `SaveEpochs` are durable, and so are all rows appended before."""

    accepted: int
    current: int


@dataclass(frozen=True, slots=True)
class Truncated:
    """`Truncate` is done: the log ends at this zxid."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotReceived:
    """The snapshot of `ReceiveSnapshot` is complete, valid and durable. The log and the tree are
    still unchanged."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotFailed:
    """The stream of `ReceiveSnapshot` broke off or was not a valid snapshot."""

    reason: str = ""


@dataclass(frozen=True, slots=True)
class SnapshotInstalled:
    """`InstallSnapshot` is done: its tree, rows and epochs are durable."""

    zxid: int


# ---- leader


@dataclass(init=False, slots=True)
class Propose:
    """Propose prepared transactions. Their zxids must be consecutive from
    `QuorumPeer.next_zxid`."""

    txns: Sequence[Txn]

    def __init__(self, txns: Sequence[Txn]) -> None:
        self.txns = txns


@dataclass(frozen=True, slots=True)
class Busy:
    """The leader is about to prepare transaction `zxid`, which may delay its heartbeats."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotStarted:
    """The driver has queued SNAP and the stream that `SendSnapshot` asked for. `zxid` must be
    delivered here, and the log must still hold every row above it."""

    conn: int
    zxid: int


@dataclass(frozen=True, slots=True)
class AllSent:
    """All data queued on the connection is written, so the time for the learner's answer begins.
    Required after `SendSnapshot` and after `SendHistory`."""

    conn: int


@dataclass(frozen=True, slots=True)
class LearnerSync:
    """A learner's sync (`LearnerRequest`) has reached its turn: all earlier requests are
    proposed."""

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
    """Send requests of this server's clients to the leader; syncs use `Sync`. Each request is the
    data of a REQUEST (`zkd.base.jute.quorum.request`) and the client's identities."""

    requests: Sequence[tuple[bytes, tuple[tuple[str, str], ...] | None]]

    def __init__(
        self, requests: Sequence[tuple[bytes, tuple[tuple[str, str], ...] | None]]
    ) -> None:
        self.requests = requests


@dataclass(frozen=True, slots=True)
class Revalidate:
    """Ask the leader whether a reconnecting client's session is valid. `Revalidated` answers."""

    session: int
    timeout_ms: int


# ---- any role


@dataclass(frozen=True, slots=True)
class Sync:
    """A client of this server has sent a sync; `Synced(tag)` answers. A learner forwards `data` and
    `authinfo` as a REQUEST."""

    tag: int
    data: bytes = b""
    authinfo: tuple[tuple[str, str], ...] | None = None


@dataclass(frozen=True, slots=True)
class ReportSessions:
    """Ask the leader to confirm the sessions that were touched at this server until now;
    `Confirmed(tag)` answers. The touches must be in the touch table, or in the tracker if this
    server leads."""

    tag: int


@dataclass(frozen=True, slots=True)
class HandOver:
    """Transfer the leadership to server `to`, or to any other server if `to` is None.

    At the leader, `HandOverRefused` or a change of role follows. A learner passes the request on,
    and gets no answer. `stays`: the leader will follow its successor; False if it is stopping."""

    to: int | None = None
    stays: bool = True


@dataclass(frozen=True, slots=True)
class NeighborAsks:
    """Another member has sent its status to the quorum port. `AnswerNeighbor(tag)` answers."""

    tag: int
    status: Status


@dataclass(frozen=True, slots=True)
class NeighborAnswered:
    """The answer to an `AskNeighbor` of the present role. `status` is None if the question
    failed."""

    sid: int
    status: Status | None


@dataclass(frozen=True, slots=True)
class Oracle:
    """The content of the file at `oraclePath`: None if that key is not set, and empty if the file
    cannot be read. Due at startup and after each change. It matters only with two voters."""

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
