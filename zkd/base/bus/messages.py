"""The messages between the processes of one server, and their encoding.

A message is one frame: a marshalled tuple of its kind (`KINDS`) and its fields. marshal is used for
its speed; both ends are forks of one supervisor, in a private directory, so they run the same
interpreter and trust each other. Only QUERY and REPLY also pass between releases. Comments name a
message in capitals: CLOSE_CONN is `CloseConnMessage`.

Who sends what to whom:

    front-end -> peer      JOIN, REQUESTS, TOUCH, CONN_CLOSED
                           in an ensemble also CONFIRM, RESUME, SPARE, RECALL
    front-end -> storage   JOIN, FLUSH
    peer      -> storage   OPEN, TXNS, ROWS
                           in an ensemble also COMMITTED, EPOCHS, TRUNCATE, INSTALL, LEARNERS_NEED
    peer      -> front-end BEGIN, TXNS, ANSWERS, GRANT, CLOSE_CONN, REJOIN
                           in an ensemble also COMMITTED, CONFIGURED, CONFIRMED, TERM, FRESH,
                           RECALLED
    storage   -> peer      OPENED, DURABLE, FAILED
                           in an ensemble also SAVED, TRUNCATED, INSTALLED
    storage   -> front-end DURABLE
    front-end -> admin     CALLERS, SIGHTINGS, TRACES
    admin     -> storage   JOIN, KEEP
    storage   -> admin     DURABLE with what is committed, ten times a second at most
    front-end -> front-end COUNTS, TENANTS
    anyone    -> anyone    QUERY, REPLY (queries and orders: zkd/base/bus/queries.py)

Each start of a process is a launch. The supervisor numbers the launches, and an inbox is named
after that number, so a message for an earlier launch never reaches a later one. Incarnations are
explained in zkd/server/peer/storage_link.py. All instants are of CLOCK_MONOTONIC.
"""

from __future__ import annotations

import marshal
import os
from typing import Any, Final, NamedTuple

from zkd.base.pieces import PIECE_BYTES, Encoded, Pieces

# These three are plain tuples, because any named type is slower across the bus.
RequestItem = tuple[int, int, int, Any]
"""One request to the peer: (connection number, xid, opcode or request code below, payload)."""
Answer = tuple[Any, ...]
"""The peer's answer to a request that creates no transaction: (connection number, xid, the zxid
that the front-end must apply before it replies, kind of answer, payload)."""
ANSWER_CONN: Final = 0
ANSWER_ZXID: Final = 2
Txn = tuple[Any, ...]
"""A transaction, whose indexes are in zkd/base/bus/txns.py."""

# Codes of items in REQUESTS beside the client's own opcodes; negative, so that none can collide.
NEW_SESSION: Final = -10
"""The request code for creating a session; payload = (timeout_ms, identities)."""
REATTACH: Final = -20
"""The request code to resume a session; payload = (session, password, timeout_ms, identities)."""
CLAIM: Final = -24
"""The request code that announces a REATTACH, so that a follower can ask its leader early; payload
= (session, password, timeout_ms, the front-end's applied zxid). It has no answer."""
IDENTITIES: Final = -21
"""The request code for a change of a connection's identities; payload = the new identities."""
CLIENT_SESSION: Final = -23
"""The request code for a createSession opcode sent after the handshake; payload = its body."""
GONE: Final = -22
"""The request code that tells the peer that a client's connection has ended; payload = reason."""

# Kinds in ANSWERS.
SYNCED: Final = 1
"""The answer to sync, sent once its zxid is applied; payload = None, or a decision for `why`."""
ATTACHED: Final = 2
"""The answer that gives a connection its new or resumed session; payload = (session, timeout_ms,
password). For a global session in an ensemble, the timeout stored in the tree is a fourth item."""
REFUSED: Final = 3
"""The answer that a client cannot have its session: unknown, wrong password, or closing."""
THROTTLED: Final = 5
"""The answer to a request that was dropped after waiting longer than throttled_op_wait_time."""
UNREADABLE: Final = 6
"""The answer to a request that is undecodable or too large; the client gets MARSHALLINGERROR."""
MOVED: Final = 4
"""The answer that a connection has lost its session and must be closed; payload = reason."""
SESSION_CLOSED: Final = 7
"""The answer to the closeSession of a local session, which needs no transaction."""
DENIED: Final = 8
"""The answer to a request that is refused without a transaction; payload = error code."""
RESUMED: Final = 9
"""The peer's answer when a front-end asks to keep sessions after an election (RESUME). The xid is
the RESUME's `tag`; payload = for each session its timeout, 0 if it is local, or -1 if refused."""

# The values of `writes` in BEGIN and GRANT.
REFUSE: Final = 0
ACCEPT: Final = 1
HOLD: Final = 2
"""A grant's rule for writes: the front-end reads no further writes from its clients for now."""
READ_ONLY: Final = 3
"""A grant's rule without a quorum: only read-only clients are served; writes get NOTREADONLY."""
HOLD_MULTIS: Final = 4
"""A grant's rule for writes: the front-end delays only large multis, to limit memory use."""

NO_GRANT: Final = 0.0
"""The deadline by which the peer revokes a grant when its role ends. If the grant's rule for writes
is REFUSE, the front-end closes all clients; if it is HOLD, they may wait for the next role. A
deadline that has merely passed revokes nothing, because a renewal may be in the inbox."""

IMPOSSIBLE: Final = -1
"""The zxid in TRUNCATED if storage cannot truncate: the log lacks the requested zxid, or the tree
file may hold later transactions. The server then needs a snapshot."""

# The bits of `how` in RESUME.
LOCAL: Final = 1
"""A flag of a session that is kept across an election: it was a local session."""
REVALIDATE: Final = 2
"""A flag of a session that is kept across an election: the leader must revalidate it."""
REVIVE: Final = 4
"""A flag of a session that is kept across an election: create it again if it has expired."""
UNFENCED: Final = 8
"""A flag of a local session that is kept across an election: a write that it sent earlier may still
reach the leader."""


# From a front-end to the peer.


class JoinMessage(NamedTuple):
    """Subscribes a process to the messages of the peer or of storage. The peer answers BEGIN."""

    name: str
    launch: int
    connections: list[tuple[int, int, Any]]
    """(connection number, session, identities) of each client that the front-end already has."""


class RequestsMessage(NamedTuple):
    """A batch of clients' requests and of events of their connections."""

    launch: int
    sent_ms: int
    items: list[RequestItem]


class TouchMessage(NamedTuple):
    """A front-end's heartbeat to the peer, with the sessions that were active since the last."""

    launch: int
    sent_ms: int
    touches: list[tuple[int, int]]
    """(session, monotonic time in ms at which its client was last heard) for each session."""
    crowded: bool = False
    """Whether clients wait for TLS handshakes, so that their sessions are not known yet."""


class ConnClosedMessage(NamedTuple):
    """A front-end's confirmation that it has closed a connection, as CLOSE_CONN ordered."""

    launch: int
    conn: int


class ConfirmMessage(NamedTuple):
    """Renews a front-end's leases: asks the leader to confirm the reported session activity."""

    launch: int
    asked_ms: int
    returning: list[tuple[int, bytes, int]]
    """(session, password, timeout_ms) of each reconnected client whose ConnectResponse waits until
    the leader has renewed its lease. The peer restarts the expiry timers of these sessions."""


class ResumeMessage(NamedTuple):
    """Asks the peer to take over the sessions of clients that stayed connected in an election."""

    launch: int
    serial: int
    """The number that the peer gave its current role; a request for another role is ignored."""
    tag: int
    sessions: list[tuple[int, int, int, Any, int]]
    """For each client: (connection number, session, timeout_ms, identities, flags like LOCAL)."""


class SpareMessage(NamedTuple):
    """Asks the peer to recreate a session without ephemerals when its client reconnects, if the
    session has expired while this server was cut off from the leader."""

    session: int
    until: float
    """The monotonic time by which the client must reconnect for its session to be revived."""


class RecallMessage(NamedTuple):
    """Asks the peer of an observer without a leader if a reconnecting client's session is valid."""

    launch: int
    conn: int
    session: int
    password: bytes


# From the peer to front-ends and to storage.


class TxnsMessage(NamedTuple):
    """A batch of transactions. For front-ends, each body may be cut to its TxnHeader."""

    incarnation: int
    seq: int
    txns: list[Txn]


class CommittedMessage(NamedTuple):
    """In an ensemble: everything up to `zxid` is committed, and durable on this server."""

    incarnation: int
    zxid: int


# From the peer to a front-end.


Replayed = tuple[int, int, int, list[bytes]]
"""The generation of a tree file, two zxids, and the TXNS messages with all transactions above the
first zxid and up to the second."""


class BeginMessage(NamedTuple):
    """Lets a front-end start to serve clients. In an ensemble, the peer sends one for each role."""

    incarnation: int
    peer_launch: int
    committed: int
    """The last committed zxid."""
    seq: int
    """The sequence number of the peer's next batch of transactions."""
    alone: bool
    """Whether the server is standalone, so that a transaction is committed once it is durable."""
    deadline: float
    writes: int
    forget: bool
    """Whether the front-end must close each connection that awaits a reply, as none will come."""
    pending: list[Txn]
    """The uncommitted transactions. They replace the ones that the front-end has not applied."""
    replayed: Replayed | None = None
    """What the peer has applied since it opened the tree file. It saves the front-end a replay."""


class AnswersMessage(NamedTuple):
    """The answers to requests that have no transaction."""

    incarnation: int
    seq: int
    """The sequence number of the peer's next batch of transactions, to detect a missed batch."""
    answers: list[Answer]


class GrantMessage(NamedTuple):
    """Lets a front-end serve clients until the monotonic time `deadline`. If the peer does not
    renew the grant, the front-end closes its clients: the quorum may be lost, or the peer hung."""

    incarnation: int
    deadline: float
    writes: int


class CloseConnMessage(NamedTuple):
    """Orders a front-end to close a connection. The answer is CONN_CLOSED."""

    conn: int
    reason: str


class RejoinMessage(NamedTuple):
    """Orders a front-end to JOIN again, because it is unknown to the peer or too far behind."""

    incarnation: int


class ConfiguredMessage(NamedTuple):
    """Gives a front-end the content of /zookeeper/config for the peer's next role."""

    text: bytes
    version: int
    time_ms: int


class ConfirmedMessage(NamedTuple):
    """The answer that renews the leases that a front-end asked for at `asked_ms`. The leader knows
    of the session activity up to `late_ms` before that time, and has had a quorum since then."""

    asked_ms: int
    late_ms: int


class TermMessage(NamedTuple):
    """Tells a front-end the epoch and kind of a new role, before BEGIN. Not sent if read-only."""

    serial: int
    epoch: int
    relayed: bool
    """Whether this server is connected to another member instead of directly to the leader."""
    observes: bool
    after: int
    """The zxid that the front-end must reach before it takes the transactions in the next BEGIN."""


class FreshMessage(NamedTuple):
    """Tells an observer's front-end how fresh the data is, to enforce `observer.maxStaleness`."""

    at: float
    """The last monotonic time at which this server had all of the leader's commits."""


class OfferMessage(NamedTuple):
    """Tells a member's front-end whether every voter serves ClickHouse Keeper's operations."""

    stands: bool


class RecalledMessage(NamedTuple):
    """A leaderless observer's answer to whether the client on `conn` may resume its session."""

    conn: int
    known: bool
    """Whether the session exists, as far as this server knows, and the password is right."""
    local: bool


# From the peer to storage.


class RowsMessage(NamedTuple):
    """A batch of transactions that storage can log without decoding their effects."""

    incarnation: int
    rows: list[Txn]
    """The zxid and the encoded transaction of each."""
    txns: bytes
    """The same batch for the tree, as an encoded TXNS whose bodies are cut to the TxnHeader.
    Empty if the peer has no tree, so that storage must compute the effects."""


class OpenMessage(NamedTuple):
    """The peer's request to storage to begin a new incarnation. The answer is OPENED or FAILED."""

    peer_launch: int


class EpochsMessage(NamedTuple):
    """Orders storage to write acceptedEpoch and currentEpoch, after all earlier transactions."""

    incarnation: int
    accepted: int
    current: int


class TruncateMessage(NamedTuple):
    """Orders storage to drop the rows of the log above `zxid`. The answer is TRUNCATED."""

    incarnation: int
    zxid: int


class InstallMessage(NamedTuple):
    """Orders storage to install a received snapshot at `zxid`, which is already on disk as the next
    tree file. The tree, the log, acceptedEpoch and currentEpoch are replaced atomically."""

    incarnation: int
    zxid: int
    rows: list[tuple[int, bytes]]
    """The new log after the snapshot, as (zxid, encoded transaction); not committed yet."""
    fuzzy_upto: int
    """The last zxid whose changes the snapshot may contain; above `zxid` if it is fuzzy."""
    accepted: int
    current: int
    put_aside: str = ""
    """If not empty, storage keeps a copy of the old tree and log, and logs this as the reason."""
    staged: int = 0
    """The number of batches that precede `rows`, in a file (zkd/storage/txnlog/staged.py)."""


class LearnersNeedMessage(NamedTuple):
    """Orders storage not to purge the log above `zxid`, which a learner still needs. The order
    holds until the next one, or until the incarnation ends."""

    incarnation: int
    zxid: int


# From a front-end to storage.


class FlushMessage(NamedTuple):
    """Asks for a flush of the tree, because unflushed changes delay clients. Storage cannot know
    that: the other processes also hold the unchanged data and ACLs of changed znodes."""

    launch: int


# From storage.


class OpenedMessage(NamedTuple):
    """Storage's report of the state on disk to the peer, at the start of an incarnation."""

    peer_launch: int
    incarnation: int
    durable: int
    tree_zxid: int
    generation: int
    accepted: int
    current: int
    must_synchronize: str
    """If not empty, the reason why this server must receive a snapshot before it votes. The log may
    then have lost transactions, so that `durable` is below `committed`."""
    committed: int
    """The last zxid known to be committed, at least the tree file's. A restart may lower it."""


class DurableMessage(NamedTuple):
    """Storage's report that the log is on disk up to the zxid `durable`. In an ensemble, the peer
    gets one after each write to the log, and front-ends only when the tree file has changed. After
    a truncation or a snapshot, TRUNCATED or INSTALLED arrives before the next DURABLE."""

    incarnation: int
    seq: int
    durable: int
    tree_zxid: int
    tree_version: int
    """Changes whenever storage writes the tree file, so that readers know when to refresh."""


class RoomMessage(NamedTuple):
    """Storage's report to the peer that the tree may grow by `room_bytes` after `zxid`."""

    zxid: int
    room_bytes: int
    log_bytes: int = 1 << 60
    """The most bytes of the log that storage can keep for learners."""


class FailedMessage(NamedTuple):
    """Storage's report that it has failed, and accepts nothing more in this incarnation."""

    peer_launch: int
    incarnation: int
    durable: int
    reason: str


class SavedMessage(NamedTuple):
    """Storage's report that acceptedEpoch and currentEpoch are durable."""

    incarnation: int
    accepted: int
    current: int


class TruncatedMessage(NamedTuple):
    """Storage's report that the log is durably truncated to `zxid`; IMPOSSIBLE if it cannot be."""

    incarnation: int
    zxid: int


class InstalledMessage(NamedTuple):
    """Storage's report that a snapshot is durably installed."""

    incarnation: int
    zxid: int
    generation: int


# Between front-ends.


class CountsMessage(NamedTuple):
    """Tells other front-ends how many connections each client address has to front-end `name`."""

    name: str
    counts: dict[str, int]


class TenantsMessage(NamedTuple):
    """Tells other front-ends each tenant's request rate and watches on front-end `name`."""

    name: str
    reports: dict[str, tuple[float, bool, int]]
    """By tenant: (requests per second, whether requests were delayed, number of watches)."""


# To and from the admin process.


class CallersMessage(NamedTuple):
    """Tells the admin process which client caused which zxids, for the history of changes."""

    launch: int
    callers: list[tuple[Any, ...]]


class SightingsMessage(NamedTuple):
    """Passes a front-end's changes of the table of callers to the admin process."""

    launch: int
    serial: int
    """Counts a launch's messages from 1. A gap means that callers were lost."""
    forgotten_ms: int
    """If not 0, the refusals up to this Unix time are cleared before `rows` are merged."""
    rows: list[Any]


class TracesMessage(NamedTuple):
    """Passes a front-end's traces of sampled requests to the admin process."""

    samples: list[tuple[Any, ...]]


class KeepMessage(NamedTuple):
    """Orders storage to keep the log above `zxid`, which the admin process has yet to archive."""

    zxid: int


# Between any two processes, and from commands. These two keep their form in all releases.


class QueryMessage(NamedTuple):
    """Asks a process for information, or gives it an order. The REPLY has the same `ident`."""

    ident: int
    form: dict[str, Any]
    """The query, encoded as a dictionary by `queries.pack`."""
    reply_to: tuple[str, int]
    """The name and launch of the process that gets the reply."""


class ReplyMessage(NamedTuple):
    """The answer of the process `name` to a QUERY."""

    ident: int
    name: str
    answer: dict[str, Any]


Message = tuple[Any, ...]
"""Any message between the processes of a server."""

KINDS: Final[dict[type, int]] = {
    JoinMessage: 1,
    RequestsMessage: 2,
    TouchMessage: 3,
    ConnClosedMessage: 4,
    OpenMessage: 5,
    TxnsMessage: 6,
    BeginMessage: 7,
    AnswersMessage: 8,
    GrantMessage: 9,
    CloseConnMessage: 10,
    RejoinMessage: 11,
    OpenedMessage: 12,
    DurableMessage: 13,
    FailedMessage: 14,
    QueryMessage: 15,
    ReplyMessage: 16,
    CountsMessage: 17,
    CommittedMessage: 18,
    EpochsMessage: 19,
    SavedMessage: 20,
    TruncateMessage: 21,
    TruncatedMessage: 22,
    InstallMessage: 23,
    InstalledMessage: 24,
    ConfiguredMessage: 25,
    CallersMessage: 26,
    KeepMessage: 27,
    SightingsMessage: 28,
    TracesMessage: 31,
    TenantsMessage: 40,
    RoomMessage: 41,
    ConfirmMessage: 50,
    ConfirmedMessage: 51,
    TermMessage: 52,
    ResumeMessage: 53,
    LearnersNeedMessage: 54,
    FreshMessage: 55,
    SpareMessage: 56,
    RecallMessage: 57,
    RecalledMessage: 58,
    FlushMessage: 59,
    RowsMessage: 60,
    OfferMessage: 61,
}
"""The number that stands for each type of message on the bus."""
_TYPES: Final = {kind: message_type for message_type, kind in KINDS.items()}
_new_tuple: Final[Any] = tuple.__new__
"""Creates a named tuple without calling its slow constructor, which is written in Python."""
_dumps: Final = marshal.dumps
_loads: Final = marshal.loads
_VERSION: Final = 2
"""The marshal format of messages. Later ones look for repeated objects, which is slower."""
_STAND_IN: Final = os.urandom(16)
"""Takes the place of a large value while marshal encodes a message. No client can know it."""
_ENCODED_STAND_IN: Final = _dumps(_STAND_IN, _VERSION)
_BYTES_TAG: Final = _ENCODED_STAND_IN[:1]
"""marshal writes a byte string as this tag, its length in 4 bytes (little-endian), and itself."""


def encode(message: Message) -> bytes:
    return _dumps((KINDS[type(message)],) + message, _VERSION)


def decode(frame: bytes | memoryview) -> Any:
    items: tuple[Any, ...] = _loads(frame)
    return _new_tuple(_TYPES[items[0]], items[1:])


def set_aside(value: Any, values: list[Any]) -> Any:
    """Return the item of a message for a value. A large value is appended to `values` instead."""
    if isinstance(value, (bytes, memoryview)) and len(value) >= PIECE_BYTES:
        values.append(value)
        return _STAND_IN
    return value


def with_values(frame: bytes, values: list[Any]) -> Encoded:
    """Complete an encoded message with the values that were set aside, without a copy of them."""
    if not values:
        return frame
    between = frame.split(_ENCODED_STAND_IN)
    pieces: list[Any] = []
    for at, value in enumerate(values):
        pieces.append(between[at] + _BYTES_TAG + len(value).to_bytes(4, "little"))
        pieces.append(value)
    pieces.append(between[len(values)])
    return Pieces(pieces)


# Every write sends these messages, so they are encoded without the constructor of a named tuple.


def requests_frame(launch: int, sent_ms: int, items: list[RequestItem]) -> bytes:
    return _dumps((KINDS[RequestsMessage], launch, sent_ms, items), _VERSION)


def txns_frame(incarnation: int, seq: int, txns: list[Txn]) -> bytes:
    return _dumps((KINDS[TxnsMessage], incarnation, seq, txns), _VERSION)


def rows_frame(incarnation: int, rows: list[Txn], txns: bytes) -> bytes:
    return _dumps((KINDS[RowsMessage], incarnation, rows, txns), _VERSION)


def committed_frame(incarnation: int, zxid: int) -> bytes:
    return _dumps((KINDS[CommittedMessage], incarnation, zxid), _VERSION)


def durable_frame(incarnation: int, seq: int, durable: int, tree_zxid: int, version: int) -> bytes:
    return _dumps((KINDS[DurableMessage], incarnation, seq, durable, tree_zxid, version), _VERSION)
