"""The client interface of a front-end: a client's identity, outgoing messages and counters.

`Connection` (connection.py) is the only subclass and implements the abstract methods.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any, Final

from zkd.plugins.api import Origin
from zkd.server.frontend.connections import states
from zkd.server.frontend.flow.backlog import Backlog

if TYPE_CHECKING:
    from zkd.plugins.api import AuthExchange, Identity

NO_OP: Final = 1 << 20
"""The last operation before there was one."""


class Client(asyncio.Protocol):
    """One client and its connection. Latencies are in ms."""

    __slots__ = (
        "address", "admitted", "answered", "backlog", "buffer", "established", "has_read_only",
        "heard", "hello", "identities", "last_latency", "last_op", "last_xid", "last_zxid",
        "latency_max", "latency_min", "latency_sum", "leased", "line_held", "login", "login_ends",
        "muted", "number", "out", "password", "pending", "read_only", "received", "reported",
        "returned", "secure", "sent", "session", "standing", "state", "timed", "timeout_ms",
        "transport", "waited_ms", "watching",
    )  # fmt: skip
    trusted = False
    """It is the server's own admin process (admin_clients.py)."""

    def __init__(self) -> None:
        self.transport: Any = None
        self.address: tuple[str, int] = ("", 0)
        self.number = 0
        """Identifies the connection to the peer."""
        self.state = states.NEW
        self.standing = states.LIVE
        self.leased = False
        """Its session is the ensemble's, and has had a lease on this connection."""
        self.hello = (0, 0, 0)
        """From its ConnectRequest: the last zxid that it has seen, timeout in ms, session."""
        self.session = 0
        self.returned = False
        """Its session has had another connection before."""
        self.timeout_ms = 0
        self.password = b""
        self.has_read_only = False
        """Its ConnectRequest says whether it would be served by a read-only server."""
        self.read_only = False
        """It would."""
        self.identities: tuple[Identity, ...] = ()
        self.reported: object = None
        """The very tuple `identities` with which the history knows its writes (callers.py); None
        if it has never been reported."""
        self.login: AuthExchange | None = None
        """A login by SASL that has begun."""
        self.login_ends = 0.0
        """When the first of its logins ends (monotonic); 0 if none has an end."""
        self.buffer: list[bytes] = []
        """What has come and is not handled yet."""
        self.backlog: Backlog | None = None
        """Requests that wait for a tenant's rate. They came before what is in `buffer`."""
        self.out: list[bytes] = []
        """Replies and events for the next `flush`."""
        self.muted = False
        """`flush` sends nothing: the connection is closed, or a long read's reply has to go first
        (long_reads.py)."""
        self.pending: list[tuple[Any, ...]] = []
        """Requests without an answer, the oldest first; states.py names the places of each. A list,
        because most clients are idle, and an empty deque takes 600 bytes."""
        self.line_held = False
        """HELD until `pending` is empty: its last request takes long."""
        self.heard = 0.0
        """When something came from the client last (monotonic)."""
        self.answered = 0.0
        """When something was last sent to it."""
        self.admitted = False
        """It counts among the connections of its address."""
        self.secure = False
        """Came to the port for TLS."""
        self.watching = False
        """It has, or had, watches."""
        self.established = time.time()
        self.waited_ms = 0.0
        """How long the reads that are answered now have waited behind a write."""
        self.reset_statistics()

    @property
    def origin(self) -> Origin:
        """Where it comes from, for auth plugins."""
        info = self.transport.get_extra_info
        tls = info("ssl_object") is not None
        return Origin(self.address[0], self.address[1], tls, info("certificate") if tls else None)

    @property
    def peer(self) -> str:
        """The client's address as text."""
        host, port = self.address
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    def login_is_over(self) -> bool:
        """Whether one of its logins has ended. From then on nothing is sent to the client, and no
        write of it to the peer. A timer closes the connection (login_life.py)."""
        return self.login_ends > 0.0 and time.monotonic() >= self.login_ends

    # -- what a connection does -----------------------------------------------------------------

    def attached(
        self, session: int, timeout_ms: int, password: bytes, created_with_ms: int = 0
    ) -> None:
        """Answer the ConnectRequest. `created_with_ms`: the session's timeout in the tree of an
        ensemble; 0 if it needs no lease."""
        raise NotImplementedError

    def release_replies(self) -> None:
        """Send the replies that have waited for a confirmation of the session."""
        raise NotImplementedError

    def reply(self, xid: int, err: int, body: bytes = b"") -> None:
        """Queue a reply at the present zxid; it leaves with the next `flush`."""
        raise NotImplementedError

    def flush(self) -> None:
        """Hand what is queued to the transport with one call."""
        raise NotImplementedError

    def close(self, reason: str) -> None:
        """End the connection; what was flushed still goes out."""
        raise NotImplementedError

    def refuse(self, event: str, **more: Any) -> None:
        """Close because of what the client did, and say so in the log."""
        raise NotImplementedError

    def fail(self, defect: BaseException) -> None:
        """Close because of a mistake in zkd while it served this client. The session stays."""
        raise NotImplementedError

    def refuse_length(self, length: int, data: bytes, at: int) -> None:
        """Close because of the length of the request that begins at `at`."""
        raise NotImplementedError

    def hold(self) -> None:
        """Handle no further requests until `resume`."""
        raise NotImplementedError

    def resume(self) -> None:
        """Handle what has arrived since `hold`."""
        raise NotImplementedError

    def serve_backlog(self, most: int) -> bool:
        """Handle up to `most` requests of `backlog`. False if none is left, or if the client has
        joined a tenant's line again."""
        raise NotImplementedError

    def read_again(self) -> None:
        """Read from the socket again, unless too many bytes wait to be handled."""
        raise NotImplementedError

    def run_waiting_reads(self) -> None:
        """Answer the reads that wait for no write any longer."""
        raise NotImplementedError

    def busy(self, xid: int, op: int, work: Any) -> None:
        """The request at hand takes longer; what comes behind waits until `done`."""
        raise NotImplementedError

    def done(self) -> None:
        """The busy request has been answered."""
        raise NotImplementedError

    # -- statistics: `cons` and `stat` show them ------------------------------------------------

    def reset_statistics(self) -> None:
        """Forget what `cons` shows (crst)."""
        self.last_op = NO_OP
        self.last_xid = -1
        self.last_zxid = -1
        self.last_latency = 0.0
        self.timed = 0
        self.received = 0
        self.sent = 0
        self.latency_min = -1.0
        self.latency_max = 0.0
        self.latency_sum = 0.0

    def took(self, count: int, prepared: int) -> None:
        """`count` requests have come, and `prepared` replies from prepared bytes were queued."""
        self.received += count
        self.sent += prepared
        self.timed += prepared

    def note_prepared(self, op: int, xid: int, zxid: int) -> None:
        """Statistics of the last one of some prepared replies, which take no time."""
        self.last_op = op
        if xid >= 0:
            self.last_xid = xid
        self.last_zxid = zxid
        self.last_latency = self.latency_min = 0.0

    def note(self, xid: int, zxid: int, latency_ms: float) -> None:
        """Statistics of one reply. (`ServerCnxn.updateStatsForResponse`)"""
        if xid >= 0:  # pings and the like do not hide the last real request
            self.last_xid = xid
        self.last_zxid = zxid
        self.last_latency = latency_ms
        self.timed += 1
        self.latency_sum += latency_ms
        if latency_ms > self.latency_max:
            self.latency_max = latency_ms
        if latency_ms < self.latency_min or self.latency_min < 0:
            self.latency_min = latency_ms

    def took_longer(self, latency_ms: float) -> None:
        """The last reply was noted without its latency, which has been measured since."""
        self.last_latency = latency_ms
        self.latency_sum += latency_ms
        if latency_ms > self.latency_max:
            self.latency_max = latency_ms
