"""The first bytes of a client: the ConnectRequest for its session, or a four-letter word.

In an ensemble, a handshake waits for a leader instead of being refused: a refused client may pause
for seconds, and an election usually takes a fraction of one. If no leader answers in time, an
observer with observer.maxStaleness lets a session that it knows read stale data. Source:
`ZooKeeperServer.java` processConnectRequest; docs/development/client-protocol.md 4.1.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Final

from zkd.base.bus.messages import (
    CLAIM,
    NEW_SESSION,
    READ_ONLY,
    REATTACH,
    RecalledMessage,
    RecallMessage,
)
from zkd.base.jute.protocol import Op
from zkd.config import Config
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.socket_buffers import has_closed
from zkd.server.frontend.flow.admission import Admission
from zkd.server.frontend.grant import AppliedZxid, Grant
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.other_frontends import OtherFrontEnds
from zkd.server.frontend.serving.pipeline import Pipeline
from zkd.server.frontend.serving.words import WORDS, Words
from zkd.server.frontend.writing.from_peer import NO_LIMIT, FromPeer
from zkd.server.frontend.writing.renewals import Renewals
from zkd.server.frontend.writing.resumption import Resumption
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.telemetry.logs import Log
from zkd.zab.sessions.leases import PATIENCE_SHARE
from zkd.zab.sessions.tracker import PASSWORD_BYTES, clamp_timeout

monotonic: Final = time.monotonic
_HEAD: Final = Struct(">iqiqi")
"""A ConnectRequest's head: version, last zxid seen, timeout in ms, session, password length."""
HTTP: Final = (b"GET ", b"POST", b"HEAD", b"PUT ")
CLICKHOUSE_VERSIONS: Final = {11: "use_xid_64", 12: "pass_opentelemetry_tracing_context"}
"""ClickHouse's protocol versions that zkd does not speak, and the setting that selects each."""
CLICKHOUSE_BYTES: Final = 45
"""The length that ClickHouse states for its ConnectRequest, which is longer in these versions."""


class Handshakes:
    """Handles each connection's ConnectRequest until the client has its session or is refused."""

    def __init__(
        self,
        config: Config,
        launch: int,
        log: Log,
        clients: Clients,
        grant: Grant,
        applied: AppliedZxid,
        admission: Admission,
        to_peer: ToPeer,
        from_peer: FromPeer,
        renewals: Renewals,
        resumption: Resumption,
        other_frontends: OtherFrontEnds,
        pipeline: Pipeline,
        words: Words,
        metrics: FrontEndMetrics,
    ) -> None:
        self._config = config
        self._frame_max: int = config.jute_maxbuffer
        self._launch = launch
        self._log = log
        self._clients = clients
        self._grant = grant
        self._applied = applied
        self._admission = admission
        self._to_peer = to_peer
        self._from_peer = from_peer
        self._renewals = renewals
        self._resumption = resumption
        self._other_frontends = other_frontends
        self._pipeline = pipeline
        self._words = words
        self._metrics = metrics
        self._waiting: dict[ClientConnection, float] = {}
        """The handshakes that wait for a leader, and the time until which each waits."""
        self.on_attached: Callable[[ClientConnection], None] | None = None
        """Called with each connection that gets its session."""
        clients.on_close(self.remove)

    # -- the request ---------------------------------------------------------------------------

    def receive(self, client: ClientConnection, data: bytes) -> None:
        """Handle a connection's first bytes: a ConnectRequest or a four-letter word."""
        data = b"".join([*client.buffer, data])
        client.buffer = [data]
        if len(data) < 4:
            return
        word = data[:4]
        length = int.from_bytes(word, "big", signed=True)
        if word in WORDS:
            client.await_word()
            self._words.answer(client, word.decode(), data[4:12])
        elif length < 0 or length > self._frame_max:
            reason = "http.request" if word in HTTP else "frame.length"
            client.refuse("tls.on_plain_port" if word[:2] == b"\x16\x03" else reason, length=length)
        elif not self._grant.serving and not self._resumption.waits:
            self._close_not_serving(client)
        elif len(data) >= 4 + length:
            client.buffer = [data[4 + length :]] if len(data) > 4 + length else []
            self._connect(client, data[4 : 4 + length])
        else:
            client.missing_bytes = 4 + length - len(data)

    def _connect(self, client: ClientConnection, frame: bytes) -> None:
        """Parse a ConnectRequest and ask for its session, or close the connection."""
        client.count_received(1, 4 + len(frame))
        version = int.from_bytes(frame[:4], "big")
        if version in CLICKHOUSE_VERSIONS and len(frame) == CLICKHOUSE_BYTES:
            mend = f"set {CLICKHOUSE_VERSIONS[version]} to false in ClickHouse's <zookeeper>"
            client.refuse("hello.version", version=version, mend=mend)
            return
        head = _HEAD.size
        size = int.from_bytes(frame[head - 4 : head], "big", signed=True)
        if len(frame) < head or size < -1 or head + size > len(frame):
            client.refuse("hello.malformed", length=len(frame))
            return
        _, seen_zxid, timeout_ms, session, _ = _HEAD.unpack_from(frame)
        end = head + max(size, 0)
        client.password = frame[head : min(end, head + PASSWORD_BYTES + 1)]  # too long stays wrong
        client.has_read_only = len(frame) > end
        client.read_only = client.has_read_only and frame[end] != 0
        if not self._admit(client, session):
            return
        least, most = self._config.min_session_timeout, self._config.max_session_timeout
        client.seen_zxid, client.asked_session = seen_zxid, session
        client.asked_timeout_ms = clamp_timeout(timeout_ms, least, most)
        client.await_session()
        client.add_forwarded(0, REATTACH if session else NEW_SESSION)
        if self._resumption.waits:
            self._wait(client)
        else:
            self._proceed(client)

    def _admit(self, client: ClientConnection, session: int) -> bool:
        """Return whether the memory limit and the connection throttle admit a handshake. If not,
        close the connection. `session` is the session to resume, or 0."""
        admission, metrics = self._admission, self._metrics
        if admission.is_memory_full and not session and not client.trusted:
            client.refuse("memory.full")
            return False
        metrics.token_deficit.add(admission.throttle.deficit)
        if client.trusted or admission.admits_session(session):
            metrics.connect_requests.value += 1
            return True
        metrics.dropped.value += 1
        client.refuse("connection.throttled")
        return False

    def _proceed(self, client: ClientConnection) -> None:
        """Ask the peer for the client's session, once this front-end has applied the client's last
        zxid. Disconnect a client that is ahead of this server, or rejects its read-only mode."""
        seen, applied = client.seen_zxid, self._applied
        if self._grant.writes == READ_ONLY and not client.read_only:
            self._log.info("client.not_read_only", client=client.host_port)
            client.close("not a read-only client")
        elif seen <= applied.zxid:
            self._ask_peer(client, client.number)
        elif seen <= max(self._from_peer.committed, applied.highest()):
            self._other_frontends.wait_for(seen, partial(self._ask_peer, client, client.number))
        else:
            ours = hex(applied.zxid)
            self._log.info("client.ahead", client=client.host_port, seen=hex(seen), ours=ours)
            client.close("client has seen a later zxid")

    def _ask_peer(self, client: ClientConnection, number: int) -> None:
        """Ask the peer for the client's session. Do nothing if the connection has closed, or if
        `number`, its ID in messages to the peer, has changed since this call was scheduled."""
        if client.state == states.CLOSED or client.number != number:
            return
        session, timeout_ms = client.asked_session, client.asked_timeout_ms
        if session == 0:
            self._to_peer.ask(client, 0, NEW_SESSION, (timeout_ms, client.identities))
        elif self._from_peer.alone or self._grant.writes == READ_ONLY:
            self._reattach(client)
        else:
            if not has_closed(client.transport):
                claim = (session, client.password, timeout_ms, self._applied.zxid)
                self._to_peer.ask(client, 0, CLAIM, claim)
            self._renewals.wait(client, session, timeout_ms, partial(self._reattach, client))
            self._wait(client)

    def _reattach(self, client: ClientConnection) -> None:
        """Reattach to the session. A request that its client has given up, for example while
        this server stood still, must not take the session from a later connection."""
        if has_closed(client.transport):
            client.close("client closed")
            return
        self.remove(client)
        asked = (client.asked_session, client.password, client.asked_timeout_ms, client.identities)
        self._to_peer.ask(client, 0, REATTACH, asked)

    # -- the response --------------------------------------------------------------------------

    def attach(
        self,
        client: ClientConnection,
        session: int,
        timeout_ms: int,
        password: bytes,
        created_with_ms: int = 0,
    ) -> None:
        """Give a connection its session, and queue the ConnectResponse. `created_with_ms` is the
        timeout with which an ensemble created the session, or 0 if the session needs no lease."""
        arrived = client.pop_forwarded().arrived
        client.count_sent(1)
        client.record_reply(0, self._applied.zxid, (monotonic() - arrived) * 1000)
        client.session, client.timeout_ms, client.password = session, timeout_ms, password
        client.last_op = Op.CREATE_SESSION
        self.respond(client, timeout_ms, session, password)
        self._clients.attach(client)
        if self.on_attached is not None:
            self.on_attached(client)
        if created_with_ms:
            self._renewals.begin(client, arrived, created_with_ms)
            if monotonic() > self._grant.leases_due:  # the answer may have come too late
                self._renewals.close_overdue()
        if client.state != states.CLOSED:
            self._pipeline.resume(client)

    def close_previous(self, client: ClientConnection, session: int) -> None:
        """Close the earlier connection of `session` to this front-end, which `client` replaces."""
        previous = self._clients.sessions.get(session)
        if previous is not None and previous is not client:
            previous.close("session moved to another connection")

    def refuse_session(self, client: ClientConnection) -> None:
        """Answer a client whose session is unknown or whose password is wrong, and close."""
        self.respond(client, 0, 0, bytes(16))
        client.flush()
        client.close("session refused")

    def respond(
        self, client: ClientConnection, timeout_ms: int, session: int, password: bytes
    ) -> None:
        read_only = self._grant.writes == READ_ONLY
        client.out.append(
            replies.connect_response(timeout_ms, session, password, client.has_read_only, read_only)
        )

    # -- waiting for a leader ------------------------------------------------------------------

    def _wait(self, client: ClientConnection) -> None:
        """Let a handshake wait for a new role, or for the leader's confirmation of its session."""
        now = monotonic()
        until = now + client.asked_timeout_ms * PATIENCE_SHARE / 1000
        if self._resumption.waits:
            until = min(until, self._resumption.wait_ends(client.asked_timeout_ms))
        self._waiting[client] = until
        if until <= now:
            self._stop_waiting(client)

    def remove(self, client: ClientConnection) -> None:
        """Remove a connection from the handshakes that wait for a leader."""
        self._waiting.pop(client, None)

    def role_over(self) -> None:
        """Let the handshakes that the ended role has not answered wait for the next role."""
        starting = [c for c in self._clients.sessionless if c.state == states.STARTING]
        for client in starting:
            self._renewals.remove(client)
            self._clients.renumber(client)
            self._wait(client)

    def role_began(self) -> None:
        """Continue the handshakes that have waited for this member's new role."""
        waiting, self._waiting = self._waiting, {}
        for client in waiting:
            self._proceed(client)

    def end_overdue_waits(self, now: float) -> None:
        for client in [c for c, until in self._waiting.items() if now >= until]:
            self._stop_waiting(client)

    def close_sessionless(self, now: float) -> None:
        """Close the connections that have no session after the timeout for a handshake."""
        limit_s = self._config.sessionless_cnxn_timeout / 1000
        for client in [c for c in self._clients.sessionless if now - c.heard_at > limit_s]:
            self._metrics.sessionless.value += 1
            client.close("the client did not establish a session in time")

    def _stop_waiting(self, client: ClientConnection) -> None:
        """End a handshake's wait for a leader: ask the peer whether the session may read stale
        data, or close the connection if the member has no role."""
        self._waiting[client] = NO_LIMIT
        peer = self._to_peer.peer
        if peer is not None and self._may_read_old_data(client):
            session = client.asked_session
            peer.send(RecallMessage(self._launch, client.number, session, client.password))
        elif self._resumption.waits:  # in a role, the confirmation may only be slow
            self._close_not_serving(client)

    def take_recalled(self, message: RecalledMessage) -> None:
        """Handle the peer's answer on whether it knows the session of a client that has waited in
        vain for a leader. If it does, connect the client, which may then only read stale data."""
        client = self._clients.connections.get(message.conn)
        if client is None or client not in self._waiting:
            return
        if message.known and self._may_read_old_data(client):
            self.remove(client)
            self._renewals.remove(client)
            self.close_previous(client, client.asked_session)
            self._resumption.admit(client, local=message.local)
            self.attach(client, client.asked_session, client.asked_timeout_ms, client.password)
            client.flush()
        elif self._resumption.waits:
            self._close_not_serving(client)

    def _may_read_old_data(self, client: ClientConnection) -> bool:
        """Return whether a reconnecting client may read stale data from this observer: it must have
        seen no later zxid, and own no ephemeral znode."""
        if not client.asked_session or client.trusted or not self._resumption.serves_old_data():
            return False
        if client.seen_zxid > self._applied.zxid:
            return False
        return not self._resumption.owns_ephemerals(client.asked_session)

    def _close_not_serving(self, client: ClientConnection) -> None:
        self._metrics.not_serving.value += 1
        client.close("not serving")
