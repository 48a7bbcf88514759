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
"""(conn, xid, op, payload). op is the client's opcode or one of the codes below."""
Answer = tuple[Any, ...]
"""(conn, xid, after_zxid, kind, payload), with one of the kinds below."""
Txn = tuple[Any, ...]
"""A transaction, as in zkd/base/bus/txns.py."""

# Codes of items in REQUESTS beside the client's own opcodes; negative, so that none can collide.
NEW_SESSION: Final = -10
"""payload = (timeout_ms, identities)"""
REATTACH: Final = -20
"""payload = (session, password, timeout_ms, identities)"""
IDENTITIES: Final = -21
"""payload = identities"""
CLIENT_SESSION: Final = -23
"""payload = body: a client's own createSession, which Apache ZooKeeper answers like a handshake"""
GONE: Final = -22
"""payload = reason; the connection has ended"""

# Kinds in ANSWERS.
SYNCED: Final = 1
"""payload = None: the reply to sync may go out once after_zxid is applied."""
ATTACHED: Final = 2
"""payload = (session, timeout_ms, password). For a session of an ensemble, which needs a lease, a
fourth item is its timeout in the tree."""
REFUSED: Final = 3
"""payload = None: no such session, wrong password, or closing."""
THROTTLED: Final = 5
"""payload = None: it has waited too long and was not done (throttled_op_wait_time)."""
UNREADABLE: Final = 6
"""payload = None: the request could not be decoded (or its transaction would have been too large);
it has used no zxid."""
MOVED: Final = 4
"""payload = reason: the connection is no longer the session's; close it."""
SESSION_CLOSED: Final = 7
"""payload = None: the answer to closeSession of a session that no transaction knows (local)."""
DENIED: Final = 8
"""payload = error code: not done, and no transaction says so."""
CLAIMED: Final = 9
"""For connection 0, with the tag of a CLAIM as xid. payload = for each session its timeout in the
tree, 0 if it is local, -1 if it is refused."""

# The values of `writes` in BEGIN and GRANT.
REFUSE: Final = 0
ACCEPT: Final = 1
HOLD: Final = 2
"""Read no more writes from clients until the grant ends."""
READ_ONLY: Final = 3
"""The server is cut off: only read-only clients are served, and writes get NOTREADONLY."""
HOLD_MULTIS: Final = 4
"""Send no more large multis until the grant ends."""

NO_GRANT: Final = 0.0
"""The deadline of a GRANT that ends a role: unanswered requests stay unanswered. With REFUSE all
clients are closed at once; with HOLD they may wait for the next BEGIN. (A deadline that has merely
passed may have waited in the inbox behind a later one.)"""

IMPOSSIBLE: Final = -1
"""The zxid of a TRUNCATED that changed nothing, because the log has no such row or the tree may
hold more. Only a snapshot can bring this server back."""

# The bits of `how` in CLAIM.
LOCAL: Final = 1
"""The session was local."""
REVALIDATE: Final = 2
"""The leader has to be asked."""
REVIVE: Final = 4
"""Create the session again if it has expired."""
UNFENCED: Final = 8
"""A write of the local session may still reach this leader."""


# From a front-end to the peer.


class JoinMessage(NamedTuple):
    """Announces a process to the peer or to storage. The peer answers with BEGIN."""

    name: str
    launch: int
    connections: list[tuple[int, int, Any]]
    """(conn, session, identities) of the connections that the front-end already has."""


class RequestsMessage(NamedTuple):
    """A batch of clients' requests and of events of their connections."""

    launch: int
    sent_ms: int
    items: list[RequestItem]


class TouchMessage(NamedTuple):
    """Lists the sessions that were heard since the last TOUCH. It is also the heartbeat."""

    launch: int
    sent_ms: int
    touches: list[tuple[int, int]]
    """(session, heard_ms)"""


class ConnClosedMessage(NamedTuple):
    """The answer to CLOSE_CONN."""

    launch: int
    conn: int


class ConfirmMessage(NamedTuple):
    """Has the leader confirm every earlier TOUCH (zkd/zab/sessions/leases.py)."""

    launch: int
    asked_ms: int
    returning: list[tuple[int, bytes, int]]
    """(session, password, timeout_ms) of the clients that wait for the confirmation before their
    REATTACH. Their sessions are touched."""


class ClaimMessage(NamedTuple):
    """Asks for the sessions of kept connections in a new role. The answer is CLAIMED."""

    launch: int
    serial: int
    """The serial of the role's TERM."""
    tag: int
    claims: list[tuple[int, int, int, Any, int]]
    """(conn, session, timeout_ms, identities, how)"""


class SpareMessage(NamedTuple):
    """Reports that a partition has ended the connection of a session without ephemerals."""

    session: int
    until: float
    """If the client returns before this instant, an expired session is created again."""


class RecallMessage(NamedTuple):
    """Reports that a client returns to an observer that is cut off. The answer is RECALLED."""

    launch: int
    conn: int
    session: int
    password: bytes


# From the peer to front-ends and to storage.


class TxnsMessage(NamedTuple):
    """One batch of transactions. If they are large, front-ends get only the headers of the
    bodies."""

    incarnation: int
    seq: int
    txns: list[Txn]
    data_in_bodies: bool = False
    """The effects point into the bodies for their data (zkd/base/bus/txns.py). Only for storage."""


class CommittedMessage(NamedTuple):
    """In an ensemble: everything up to `zxid` is committed, and durable on this server."""

    incarnation: int
    zxid: int


# From the peer to a front-end.


class BeginMessage(NamedTuple):
    """Lets a front-end serve. In an ensemble each role begins with a BEGIN of its own, in the same
    incarnation, and ends with a GRANT of NO_GRANT."""

    incarnation: int
    peer_launch: int
    committed: int
    """The front-end drops the transactions that it holds above this zxid."""
    seq: int
    """The number of the next TXNS."""
    alone: bool
    """True: DURABLE commits transactions. False: only COMMITTED does."""
    deadline: float
    writes: int
    forget: bool
    """Unanswered requests will never be answered: close their connections."""
    pending: list[Txn]
    """The transactions that take the place of the dropped ones."""


class AnswersMessage(NamedTuple):
    """The answers to requests that have no transaction."""

    incarnation: int
    seq: int
    """The number of the next TXNS."""
    answers: list[Answer]


class GrantMessage(NamedTuple):
    """Lets a front-end serve until the instant `deadline`. The peer renews it long before.

    Without a grant a front-end closes its clients, because the server may have lost its quorum or
    the peer may hang."""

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
    """The content of /zookeeper/config from the next BEGIN on."""

    text: bytes
    version: int
    time_ms: int


class ConfirmedMessage(NamedTuple):
    """The answer to CONFIRM, as `Confirmed` in zkd/zab/outputs.py."""

    asked_ms: int
    late_ms: int


class TermMessage(NamedTuple):
    """Describes the role of the next BEGIN, unless that role is read-only."""

    serial: int
    epoch: int
    relayed: bool
    """The leader is reached through another member."""
    observes: bool
    after: int
    """The zxid before the pending transactions of the BEGIN, some of which may be committed."""


class FreshMessage(NamedTuple):
    """Precedes each BEGIN and each GRANT of an observer."""

    at: float
    """The last instant at which the observer had everything that the leader had committed."""


class RecalledMessage(NamedTuple):
    """The answer to RECALL."""

    conn: int
    known: bool
    """The session exists, as far as this server knows, and the password is right."""
    local: bool


# From the peer to storage.


class OpenMessage(NamedTuple):
    """Asks for a new incarnation. The answer is OPENED or FAILED."""

    peer_launch: int


class EpochsMessage(NamedTuple):
    """Orders storage to write both epochs, after all earlier transactions. The answer is SAVED."""

    incarnation: int
    accepted: int
    current: int


class TruncateMessage(NamedTuple):
    """Orders storage to drop the rows of the log above `zxid`. The answer is TRUNCATED."""

    incarnation: int
    zxid: int


class InstallMessage(NamedTuple):
    """Orders storage to replace the tree, the log and both epochs in one step. The new tree is the
    next generation, which is finished at `zxid`. The answer is INSTALLED."""

    incarnation: int
    zxid: int
    rows: list[tuple[int, bytes]]
    """(zxid, body): the whole new log. The rows are pending until COMMITTED."""
    fuzzy_upto: int
    """The new tree may already hold changes of the rows up to this zxid."""
    accepted: int
    current: int
    put_aside: str = ""
    """The reason to put the present data aside first; "" to discard it."""


class LearnersNeedMessage(NamedTuple):
    """Keeps the rows of the log above `zxid`, which are yet to be sent to a learner. It holds until
    the next LEARNERS_NEED or the end of the incarnation."""

    incarnation: int
    zxid: int


# From storage.


class OpenedMessage(NamedTuple):
    """The answer to OPEN: the state on disk. The last four fields are for an ensemble."""

    peer_launch: int
    incarnation: int
    durable: int
    tree_zxid: int
    generation: int
    accepted: int
    current: int
    must_synchronize: str
    """Why this server may not vote before a snapshot has come; "" if it may. With a reason,
    `durable` may be below `committed`: the log has lost its end."""
    committed: int
    """At least `tree_zxid`. It is not kept over a restart of storage."""


class DurableMessage(NamedTuple):
    """Reports that the log is durable up to the zxid `durable`. In an ensemble the peer gets it
    after each commit of the log, and front-ends only when `tree_version` has changed. TRUNCATED and
    INSTALLED precede the first DURABLE of the changed log."""

    incarnation: int
    seq: int
    durable: int
    tree_zxid: int
    tree_version: int
    """Readers of the tree should refresh when this number has changed."""


class FailedMessage(NamedTuple):
    """Reports that this incarnation accepts nothing more."""

    peer_launch: int
    incarnation: int
    durable: int
    reason: str


class SavedMessage(NamedTuple):
    """Reports that EPOCHS is durable."""

    incarnation: int
    accepted: int
    current: int


class TruncatedMessage(NamedTuple):
    """Reports that the log durably ends at `zxid`, unless `zxid` is IMPOSSIBLE."""

    incarnation: int
    zxid: int


class InstalledMessage(NamedTuple):
    """Reports that INSTALL is durable."""

    incarnation: int
    zxid: int
    generation: int


# Between front-ends.


class CountsMessage(NamedTuple):
    """The number of connections that each address has to the front-end `name`."""

    name: str
    counts: dict[str, int]


class TenantsMessage(NamedTuple):
    """Each tenant's use of its limits on the front-end `name`."""

    name: str
    reports: dict[str, tuple[float, bool, int]]
    """(requests a second, whether some have waited, watches), by tenant."""


# To and from the admin process.


class CallersMessage(NamedTuple):
    """Names the senders of transactions, as in zkd/ops/archive/callers.py."""

    launch: int
    callers: list[tuple[Any, ...]]


class TracesMessage(NamedTuple):
    """Traced requests, as in zkd/telemetry/traces.py."""

    samples: list[tuple[Any, ...]]


class KeepMessage(NamedTuple):
    """Keeps the rows of the log above `zxid`, which are not in the history yet."""

    zxid: int


# Between any two processes, and from commands. These two keep their form in all releases.


class QueryMessage(NamedTuple):
    """A question or an order. The REPLY has the same `ident`."""

    ident: int
    form: dict[str, Any]
    """The result of `pack` in zkd/base/bus/queries.py."""
    reply_to: tuple[str, int]
    """(name, launch)"""


class ReplyMessage(NamedTuple):
    """The answer of the process `name` to a QUERY."""

    ident: int
    name: str
    answer: dict[str, Any]


Message = tuple[Any, ...]
"""Any of the messages above."""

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
"""Makes a message without the call of its interpreted constructor."""
_dumps: Final = marshal.dumps
_loads: Final = marshal.loads
_VERSION: Final = 2
"""Later versions of marshal look for repeated objects, which takes longer than it saves."""


def encode(message: Message) -> bytes:
    """Return the frame of a message."""
    return _dumps((KINDS[type(message)],) + message, _VERSION)


def decode(frame: bytes | memoryview) -> Any:
    """Return the message in a frame. The receiver dispatches on its type."""
    items: tuple[Any, ...] = _loads(frame)
    return _new_tuple(_TYPES[items[0]], items[1:])
