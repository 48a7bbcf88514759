"""The inputs of the Zab state machine (`QuorumPeer.step`), from the driver that does its I/O.

`conn` is the driver's unique number for a quorum connection. Late inputs for a closed connection or
an earlier role are ignored. The classes that every write uses have their own `__init__`, because a
generated one is not compiled.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from zkd.base.jute.election import Doubt, Trip
from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Packet
from zkd.zab.electing.votes import Notification
from zkd.zab.sessions.resumption import NO_CLAIM

Txn = tuple[int, bytes]
"""A transaction: its zxid and the data of its PROPOSAL. A plain tuple, as `Packet` is."""
TXN_ZXID: Final = 0


@dataclass(frozen=True, slots=True)
class Tick:
    """The timer input, due every `ZabSettings.period_ms` and at `QuorumPeer.deadline_ms`.
    `delivered`: the queue of notifications to at least one server is empty."""

    delivered: bool = True
    worked_ms: int = 0
    """The CPU time that the driver has used since the previous `Tick`."""
    holds: bool = False
    """The driver holds writes back, because this server's other processes are behind."""
    throttled: bool = False
    """This server has used up a CPU quota since the previous `Tick`."""


# ---- the network


@dataclass(frozen=True, slots=True)
class Notified:
    """A notification has arrived on the election port."""

    from_sid: int
    notification: Notification


@dataclass(frozen=True, slots=True)
class Doubted:
    """A query or answer about a server's liveness has arrived on the election port."""

    from_sid: int
    doubt: Doubt


@dataclass(frozen=True, slots=True)
class TripArrived:
    """A step of a comparison between a leader and its followers has come on the election port."""

    from_sid: int
    trip: Trip


@dataclass(frozen=True, slots=True)
class Connected:
    """The connection that `Connect` or `ConnectSide` asked for is open, with TLS and SASL done."""

    conn: int


@dataclass(frozen=True, slots=True)
class ConnectFailed:
    """All attempts to open a requested connection to the leader or a relay have failed."""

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
    """A quorum connection has failed, or the other server has closed it."""

    conn: int
    reason: str = ""


# ---- the disk: answers come in the order of the outputs


@dataclass(init=False, slots=True)
class Appended:
    """The transactions of all `Append` outputs up to zxid `upto` are durable."""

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
    """The log is truncated as `Truncate` asked, and now ends at `zxid`."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotReceived:
    """The leader's snapshot is received, valid and durable, but not yet installed."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotFailed:
    """The leader's snapshot broke off during the transfer, or was invalid."""

    reason: str = ""


@dataclass(frozen=True, slots=True)
class SnapshotInstalled:
    """The leader's snapshot has durably replaced this server's tree, log and epochs."""

    zxid: int


# ---- leader


@dataclass(init=False, slots=True)
class Propose:
    """Propose prepared transactions, whose zxids must be consecutive from `next_zxid`."""

    txns: Sequence[Txn]

    def __init__(self, txns: Sequence[Txn]) -> None:
        self.txns = txns


@dataclass(frozen=True, slots=True)
class Busy:
    """The leader is about to prepare transaction `zxid`, which may delay its heartbeats."""

    zxid: int


@dataclass(frozen=True, slots=True)
class SnapshotStarted:
    """SNAP and the snapshot at `zxid` are queued for a learner. `zxid` must be committed and
    durable here, and the log must still hold every later transaction."""

    conn: int
    zxid: int


@dataclass(frozen=True, slots=True)
class AllSent:
    """A learner's snapshot or history is completely sent, so the deadline for its ACK starts."""

    conn: int


@dataclass(frozen=True, slots=True)
class LearnerSync:
    """Answer the sync of the learner at `conn`. All requests before it have been proposed."""

    conn: int
    note: bytes | None = None


@dataclass(frozen=True, slots=True)
class RevalidateAnswer:
    """The session tracker's answer to a learner's request to revalidate `session`."""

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
    claim_zxid: int = NO_CLAIM
    """Makes this a claim, which the leader may decline. Only if `QuorumPeer.may_claim`."""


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
    """Ask the leader to confirm that it knows which sessions were active here; `Confirmed(tag)`
    answers. The caller must first record that activity for the next PING, or in its own tracker."""

    tag: int


@dataclass(frozen=True, slots=True)
class HandOver:
    """Transfer the leadership to `to`, or to any other server if None. A learner only forwards this
    request. `stays`: the leader will follow its successor instead of stopping. At the leader,
    `HandOverRefused` or a change of role follows."""

    to: int | None = None
    stays: bool = True


@dataclass(frozen=True, slots=True)
class NeighborAsks:
    """A member of the region sends its `status` and asks for ours; see `AnswerNeighbor(tag)`."""

    tag: int
    status: Status


@dataclass(frozen=True, slots=True)
class NeighborAnswered:
    """Server `sid` has answered `AskNeighbor` with its status; None if the query failed."""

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
    | TripArrived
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
