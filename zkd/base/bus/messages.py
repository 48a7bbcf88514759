"""The messages between the processes of one server, and their encoding.

A message is one frame: a marshalled tuple of its kind (`KINDS`) and its fields. marshal is used for
its speed; both ends are forks of one supervisor, in a private directory, so they run the same
interpreter and trust each other. Only QUERY and REPLY also pass between releases. Comments name a
message in capitals: CLOSE_CONN is `CloseConnMessage`.

Who sends what to whom:

    front-end -> peer      JOIN, REQUESTS, TOUCH, CONN_CLOSED
                           in an ensemble also CONFIRM, CLAIM, SPARE, RECALL
    front-end -> storage   JOIN
    peer      -> storage   OPEN, TXNS
                           in an ensemble also COMMITTED, EPOCHS, TRUNCATE, INSTALL, LEARNERS_NEED
    peer      -> front-end BEGIN, TXNS, ANSWERS, GRANT, CLOSE_CONN, REJOIN
                           in an ensemble also COMMITTED, CONFIGURED, CONFIRMED, TERM, FRESH,
                           RECALLED
    storage   -> peer      OPENED, DURABLE, FAILED
                           in an ensemble also SAVED, TRUNCATED, INSTALLED
    storage   -> front-end DURABLE
    front-end -> admin     CALLERS, TRACES
    admin     -> storage   JOIN, KEEP
    storage   -> admin     DURABLE with what is committed, ten times a second at most
    front-end -> front-end COUNTS, TENANTS
    anyone    -> anyone    QUERY, REPLY (questions and orders: zkd/base/bus/queries.py)

Each start of a process is a launch. The supervisor numbers the launches, and an inbox is named
after that number, so a message for an earlier launch never reaches a later one. Incarnations are
explained in zkd/server/peer/storage_link.py. All instants are of CLOCK_MONOTONIC.
"""

from __future__ import annotations

import marshal
from typing import Any, Final, NamedTuple

RequestItem = tuple[int, int, int, Any]
"""A request to the peer: (connection number, xid, opcode or negative internal code, payload)."""
Answer = tuple[Any, ...]
"""The peer's answer to a request without a transaction: (conn, xid, after_zxid, kind, payload)."""
Txn = tuple[Any, ...]
"""A transaction as a plain tuple, whose indexes are in zkd/base/bus/txns.py."""

# Codes of items in REQUESTS beside the client's own opcodes; negative, so that none can collide.
NEW_SESSION: Final = -10
"""The request code for creating a session; payload = (timeout_ms, identities)."""
REATTACH: Final = -20
"""The request code to resume a session; payload = (session, password, timeout_ms, identities)."""
IDENTITIES: Final = -21
"""The request code for a change of a connection's identities; payload = the new identities."""
CLIENT_SESSION: Final = -23
"""The request code for a createSession that a connected client sends; payload = its body."""
GONE: Final = -22
"""The request code that tells the peer that a client's connection has ended; payload = reason."""

# Kinds in ANSWERS.
SYNCED: Final = 1
"""The answer to sync: the front-end may reply once it has applied the answer's zxid."""
ATTACHED: Final = 2
"""The answer that a connection has its session; payload = (session, timeout_ms, password). For an
ensemble's global session, a fourth item is the timeout that the tree records."""
REFUSED: Final = 3
"""The answer that a client cannot have its session: unknown, wrong password, or closing."""
THROTTLED: Final = 5
"""The answer to a request that was dropped after waiting longer than throttled_op_wait_time."""
UNREADABLE: Final = 6
"""The answer to a request that used no zxid, because it is undecodable or too large."""
MOVED: Final = 4
"""The answer that a connection has lost its session and must be closed; payload = reason."""
SESSION_CLOSED: Final = 7
"""The answer to the closeSession of a local session, which needs no transaction."""
DENIED: Final = 8
"""The answer to a request that is refused without a transaction; payload = error code."""
CLAIMED: Final = 9
"""The answer to a `ClaimMessage`, which asks to keep sessions after an election; xid is its tag,
and conn is 0. payload = each session's timeout: 0 for a local session, -1 for a refused one."""

# The values of `writes` in BEGIN and GRANT.
REFUSE: Final = 0
ACCEPT: Final = 1
HOLD: Final = 2
"""A grant's rule for writes: read no more writes from clients until the grant ends."""
READ_ONLY: Final = 3
"""A grant's rule without a quorum: serve only read-only clients; writes get NOTREADONLY."""
HOLD_MULTIS: Final = 4
"""A grant's rule for writes: send the peer no more large multis until the grant ends."""

NO_GRANT: Final = 0.0
"""The deadline that revokes a grant, at the end of a role; open requests stay unanswered. With the
write rule REFUSE, all clients are closed; with HOLD, they may wait for the next role. (A deadline
that has merely passed may have waited in the inbox behind a later one.)"""

IMPOSSIBLE: Final = -1
"""The zxid by which storage reports that it cannot truncate the log: the log lacks that zxid, or
the tree file may be beyond it. The server then needs a snapshot."""

# The bits of `how` in CLAIM.
LOCAL: Final = 1
"""A flag of a session that is kept across an election: it was a local session."""
REVALIDATE: Final = 2
"""A flag of a session that is kept across an election: the leader must revalidate it."""
REVIVE: Final = 4
"""A flag of a session that is kept across an election: create it again if it has expired."""
UNFENCED: Final = 8
"""A flag of a local session kept across an election: an old write may still reach the leader."""


# From a front-end to the peer.


class JoinMessage(NamedTuple):
    """Announces a process to the peer or to storage. The peer answers with BEGIN."""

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


class ConnClosedMessage(NamedTuple):
    """A front-end's confirmation that it has closed a connection, as CLOSE_CONN ordered."""

    launch: int
    conn: int


class ConfirmMessage(NamedTuple):
    """Asks for the leader's confirmation that it knows of all session activity reported so far."""

    launch: int
    asked_ms: int
    returning: list[tuple[int, bytes, int]]
    """(session, password, timeout_ms) of each reconnecting client that waits for the leader's
    confirmation. Their sessions are touched."""


class ClaimMessage(NamedTuple):
    """Asks the peer to take over the sessions of clients that stayed connected in an election."""

    launch: int
    serial: int
    """The serial number of the peer's role (`TermMessage.serial`) that this request is for."""
    tag: int
    claims: list[tuple[int, int, int, Any, int]]
    """For each client: (connection number, session, timeout_ms, identities, flags like LOCAL)."""


class SpareMessage(NamedTuple):
    """Tells the peer that a partition has disconnected a session that has no ephemerals."""

    session: int
    until: float
    """The monotonic time until which the session, if expired, is recreated for its client."""


class RecallMessage(NamedTuple):
    """Asks the peer of an observer without a leader if it knows a returning client's session."""

    launch: int
    conn: int
    session: int
    password: bytes


# From the peer to front-ends and to storage.


class TxnsMessage(NamedTuple):
    """A batch of transactions from the peer. Of large bodies, front-ends get only the headers."""

    incarnation: int
    seq: int
    txns: list[Txn]
    data_in_bodies: bool = False
    """Whether the effects hold offsets into the bodies instead of data; only sent to storage."""


class CommittedMessage(NamedTuple):
    """In an ensemble: everything up to `zxid` is committed, and durable on this server."""

    incarnation: int
    zxid: int


# From the peer to a front-end.


class BeginMessage(NamedTuple):
    """Lets a front-end start to serve clients. In an ensemble, the peer sends one for each role."""

    incarnation: int
    peer_launch: int
    committed: int
    """The front-end drops the transactions that it holds above this zxid."""
    seq: int
    """The sequence number of the peer's next batch of transactions."""
    alone: bool
    """Whether the server is standalone, so that a transaction is committed once it is durable."""
    deadline: float
    writes: int
    forget: bool
    """Whether to close the connections with open requests, which will never be answered."""
    pending: list[Txn]
    """The transactions above `committed`, which replace those that the front-end holds."""


class AnswersMessage(NamedTuple):
    """The answers to requests that have no transaction."""

    incarnation: int
    seq: int
    """The sequence number of the peer's next batch of transactions."""
    answers: list[Answer]


class GrantMessage(NamedTuple):
    """Lets a front-end serve until `deadline`, in monotonic time; the peer renews it long before.
    Without a grant, clients are closed: the quorum may be lost, or the peer may hang."""

    incarnation: int
    deadline: float
    writes: int


class CloseConnMessage(NamedTuple):
    """Orders a front-end to close a connection. The answer is CONN_CLOSED."""

    conn: int
    reason: str


class RejoinMessage(NamedTuple):
    """Orders a front-end that the peer does not know to JOIN again."""

    incarnation: int


class ConfiguredMessage(NamedTuple):
    """Gives a front-end the content of /zookeeper/config for the peer's next role."""

    text: bytes
    version: int
    time_ms: int


class ConfirmedMessage(NamedTuple):
    """Tells a front-end that the leader knows of the session activity reported up to `asked_ms -
    late_ms`, and that a quorum has followed the leader since."""

    asked_ms: int
    late_ms: int


class TermMessage(NamedTuple):
    """Tells a front-end the epoch and kind of the peer's next role; not sent for read-only mode."""

    serial: int
    epoch: int
    relayed: bool
    """Whether this server reaches the leader through another member."""
    observes: bool
    after: int
    """The zxid that precedes the role's pending transactions, some of which may be committed."""


class FreshMessage(NamedTuple):
    """Tells an observer's front-end how current its data is; precedes each BEGIN and GRANT."""

    at: float
    """The last monotonic time at which the observer had everything that the leader committed."""


class RecalledMessage(NamedTuple):
    """Tells a front-end whether an observer without a leader knows a returning client's session."""

    conn: int
    known: bool
    """Whether the session exists, as far as this server knows, and the password is right."""
    local: bool


# From the peer to storage.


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
    """Orders storage to install a snapshot, which is already stored as the next tree file at
    `zxid`. The tree, the log and both epochs are replaced in one step."""

    incarnation: int
    zxid: int
    rows: list[tuple[int, bytes]]
    """(zxid, body) of each transaction of the new log; they are not committed yet."""
    fuzzy_upto: int
    """The new tree may already hold changes of the rows up to this zxid."""
    accepted: int
    current: int
    put_aside: str = ""
    """Why storage must keep a copy of the data that it replaces; "" to discard the data."""


class LearnersNeedMessage(NamedTuple):
    """Orders storage not to purge the log above `zxid`, which a learner still needs. The order
    holds until the next one, or until the incarnation ends."""

    incarnation: int
    zxid: int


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
    """Why this server may not vote until it has received a snapshot; "" if it may. If set,
    `durable` may be below `committed`, because the log has lost its end."""
    committed: int
    """The last zxid that storage knows to be committed: at least `tree_zxid`. Not persistent."""


class DurableMessage(NamedTuple):
    """Reports that the log is durable up to the zxid `durable`. In an ensemble the peer gets it
    after each commit of the log, and front-ends only when `tree_version` has changed. TRUNCATED and
    INSTALLED precede the first DURABLE of the changed log."""

    incarnation: int
    seq: int
    durable: int
    tree_zxid: int
    tree_version: int
    """A number that changes with the tree file; readers of the file should then refresh."""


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
    """Tells the admin process which clients have sent transactions, for the server's history."""

    launch: int
    callers: list[tuple[Any, ...]]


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
    TracesMessage: 31,
    TenantsMessage: 40,
    ConfirmMessage: 50,
    ConfirmedMessage: 51,
    TermMessage: 52,
    ClaimMessage: 53,
    LearnersNeedMessage: 54,
    FreshMessage: 55,
    SpareMessage: 56,
    RecallMessage: 57,
    RecalledMessage: 58,
}
"""The number that stands for each type of message on the bus."""
_TYPES: Final = {kind: message_type for message_type, kind in KINDS.items()}
_new_tuple: Final[Any] = tuple.__new__
"""Creates a named tuple without calling its slow constructor, which is written in Python."""
_dumps: Final = marshal.dumps
_loads: Final = marshal.loads
_VERSION: Final = 2
"""The marshal format of messages. Later ones look for repeated objects, which is slower."""


def encode(message: Message) -> bytes:
    """Encode a message for the bus."""
    return _dumps((KINDS[type(message)],) + message, _VERSION)


def decode(frame: bytes | memoryview) -> Any:
    """Decode a message from the bus into its named tuple."""
    items: tuple[Any, ...] = _loads(frame)
    return _new_tuple(_TYPES[items[0]], items[1:])
