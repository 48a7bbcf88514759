"""One connection on the election port, the port's settings, and the state kept for each server.

A connection begins with a handshake (the initial message, then SASL if configured), limited in size
and time. Afterward it carries either notifications or questions between members.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol, cast

from zkd.base.attempts import Attempts
from zkd.base.escape import printable
from zkd.base.jute import election, member_questions
from zkd.base.jute.codec import Malformed
from zkd.server.peer.wire.admission import REFUSAL
from zkd.server.peer.wire.reachability import (
    ANSWER_S,
    acknowledges,
    is_retransmitting,
    round_trip_s,
    unanswered_ms,
)
from zkd.server.peer.wire.sockets import (
    PLAIN,
    Address,
    Exchange,
    Security,
    SocketOptions,
    discard_unsent,
    log,
)

REFUSAL_MAX = 1000
"""The maximum bytes that are logged of another server's explanation for refusing a connection."""
PREAMBLE_MAX = 64 << 10
"""The maximum number of bytes that the other server may send before the handshake is complete."""
UNSENT_HIGH = 64 << 10
"""The unsent bytes at which a connection stops writing, and keeps only the newest notification."""
DIAL_BACK_S = 0.25
"""How long a server tries to connect back to a lower ID before it accepts that server's offer."""
STALLED_S = 0.5
"""When a sent notification is checked. Linux has then retransmitted it: that takes about 0.4 s."""
ROUND_TRIPS = 8
"""The round trips that a new connection may need, with TLS and SASL. They extend such limits."""


def _end(transport: asyncio.BaseTransport, name: str) -> Address:
    """Return the remote (`name` is "peername") or local ("sockname") address of a transport."""
    host, port, *_ = transport.get_extra_info(name) or ("", 0)
    return host, port


@dataclass(frozen=True)
class ElectionPortSettings:
    """Addresses, limits and security of an election port. Times are seconds."""

    my_id: int
    addresses: Sequence[Address]
    """This server's election addresses, on which it listens and which it announces."""
    multi_address: bool = False
    listen_on_all: bool = False
    bind_retry: int = 3
    """The maximum number of attempts to bind the port (electionPortBindRetry); 0: no limit."""
    connect_timeout_s: float = 5.0
    handshake_timeout_s: float = 10.0
    """The time limit for a connection's handshake: syncLimit ticks, or quorumCnxnTimeoutMs."""
    back_off_s: tuple[float, float] = (0.05, 2.0)
    """The first and the longest pause, in seconds, between attempts to connect to one server."""
    options: SocketOptions = field(default_factory=SocketOptions)
    security: Security = PLAIN


@dataclass(eq=False)
class ElectionPeer:
    """Another server, as the election port sees it: its connection and its notifications."""

    sid: int
    slot: bytes | None = None
    """The notification that waits to be sent to server `sid`; a newer one replaces it."""
    last: bytes | None = None
    """The last notification sent to server `sid`; it is sent again on a new connection."""
    heard: bytes = b""
    """The last notification received from server `sid` on the current connection."""
    heard_at: float = 0.0
    connection: ElectionConnection | None = None
    offer: ElectionConnection | None = None
    """The connection that the lower ID has opened, until the higher ID has decided on it."""
    pong: asyncio.Future[bytes] | None = None
    """The answer of server `sid` to the last PING."""
    dialing: bool = False
    announced: tuple[Address, ...] = ()
    """The addresses in the initial message of server `sid`; tried first when connecting back."""
    expected: bool = False
    """Whether server `sid`, which has a lower ID, waits for the local server to connect back."""
    failures: int = 0
    dials: Attempts = field(default_factory=Attempts)
    not_before: float = 0.0
    timer: asyncio.TimerHandle | None = None


class Talk(Protocol):
    """The handler of an election port connection on which a member asks another for reports."""

    def began(self, connection: ElectionConnection) -> None:
        """Begin to use the connection: TLS and the login are done."""

    def received(self, data: bytes) -> None:
        """Handle received bytes. Raises Malformed."""

    def ended(self, connection: ElectionConnection) -> None:
        """Handle the end of the connection, even if its handshake never completed."""


class ConnectionEvents(Protocol):
    """The methods that a connection calls on the `ElectionPort` that owns it, in their order."""

    closed: bool

    def opened(self, connection: ElectionConnection) -> None:
        """Register a connection whose handshake begins."""

    def entered(self, connection: ElectionConnection) -> None:
        """Note that a connection's handshake is complete."""

    def introduced(self, connection: ElectionConnection, initial: election.Initial) -> None:
        """Assign an authenticated incoming connection to the server in `initial`, or refuse it."""

    def asked(self, connection: ElectionConnection, sid: int) -> Talk | None:
        """Return a handler for a connection that server `sid` opened to ask questions, or None."""

    def settled(self, peer: ElectionPeer, connection: ElectionConnection) -> None:
        """Make `connection` the one that carries notifications to and from the server `peer`."""

    def stalled(self, peer: ElectionPeer) -> None:
        """Handle a notification that the machine of the server `peer` does not acknowledge."""

    def received(self, peer: ElectionPeer, message: bytes) -> None:
        """Handle a notification or other message from the server `peer`."""

    def lost(self, connection: ElectionConnection) -> None:
        """Forget a connection that has ended."""


class ElectionConnection(asyncio.Protocol):
    """One connection on the election port: first its handshake, then notifications or questions."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        settings: ElectionPortSettings,
        events: ConnectionEvents,
        where: str,
        peer: ElectionPeer | None,
        host: str,
        talk: Talk | None = None,
    ) -> None:
        """`where`: the remote address. `host`: the dialed host. An outgoing connection has either
        `peer` (the server, for votes) or `talk` (for questions); an accepted one has neither."""
        self._loop = loop
        self._settings = settings
        self._events = events
        self.where = where
        self.peer = peer
        self.host = host
        self.reason = ""
        self.rejection = ""
        """Why TLS or SASL has failed on a connection that this server opened; otherwise empty."""
        self._awaits_first = False
        """Whether this is an outgoing TLS connection on which no data has arrived yet."""
        self._opened_at = 0.0
        self.entered = asyncio.Event()
        """Set when the handshake is complete or the connection has ended."""
        self._outgoing = peer is not None or talk is not None
        self._talk = talk
        self._for_questions = talk is not None
        self.hung_up = False
        """Whether the other side has ended the connection."""
        self._transport: asyncio.Transport | None = None
        self.settled = False
        """Whether the handshake is complete."""
        self.is_offered = False
        """Whether the lower ID, which has opened this connection, is willing to use it."""
        self.decided = asyncio.Event()
        """Set when this server's offer has been accepted, or the connection has ended."""
        self.is_suspect = False
        """Whether this server is trying to replace the connection, because it seems to be dead."""
        self.settled_at = 0.0
        self.address: Address = ("", 0)
        """The other side's IP address, and its election port if that is known."""
        self.port_known = self._outgoing
        self.remote: Address = ("", 0)
        self.local: Address = ("", 0)
        """This server's end of the socket."""
        self._paused = False
        self._says_last = False
        self._waits = False
        """Whether incoming bytes are only buffered, during a check for a duplicate server ID."""
        self._before = b""
        self._initial: election.Initial | None = None
        self._exchange: Exchange | None = None
        self._messages = election.MessageDecoder()
        self._timer: asyncio.TimerHandle | None = None

    # -- called by the transport ---------------------------------------------------------------

    def connection_made(self, made: asyncio.BaseTransport) -> None:
        self._transport = transport = cast(asyncio.Transport, made)
        transport.set_write_buffer_limits(high=UNSENT_HIGH)
        self.remote = self.address = _end(transport, "peername")
        self.local = _end(transport, "sockname")
        self._events.opened(self)
        if self._events.closed:
            self.abort("the server is shutting down")
            return
        settings = self._settings
        self._timer = self._loop.call_later(settings.handshake_timeout_s, self._too_slow)
        security = settings.security
        if not self._outgoing:
            if security.server_exchange is not None:
                self._exchange = security.server_exchange()
                self._exchange.woken = self._exchange_woken
            return
        self._awaits_first = security.client_tls is not None
        self._opened_at = self._loop.time()
        if self._for_questions:
            first = member_questions.encode_greeting(settings.my_id)
        else:
            first = election.encode_initial(
                settings.my_id, settings.addresses, many=settings.multi_address
            )
        if security.client_exchange is not None:
            self._exchange = security.client_exchange(self.host)
            self._exchange.woken = self._exchange_woken
            first += self._exchange.begin()
        transport.write(first)
        self._handshake()

    def data_received(self, data: bytes) -> None:
        if self._awaits_first and data:
            self._awaits_first = False
            if data.startswith(REFUSAL):
                text = data[len(REFUSAL) :][:REFUSAL_MAX].decode("utf-8", "replace")
                self.rejection = f"this server was refused because {printable(text)}"
                self.abort(self.rejection)
                return
        try:
            if self.settled and not self._waits:
                self._take(data)
            else:
                self._before += data
                if self._waits:
                    return
                if len(self._before) > PREAMBLE_MAX:
                    raise Malformed("too many bytes before the first notification")
                self._handshake()
        except Malformed as e:
            if self._outgoing and not self.settled:
                self.rejection = str(e)
            self.refuse(str(e))

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self.flush()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_timer()
        self.entered.set()
        self.decided.set()
        self.hung_up = not self.reason and not isinstance(exc, TimeoutError)
        at_once = self._loop.time() - self._opened_at < self._settings.handshake_timeout_s
        if self._awaits_first and at_once and not (self.reason or self.is_offered):
            self.reason = self.rejection = (
                "it closed the connection after the TLS handshake; its ssl.quorum.trustStore may "
                "lack the CA of this server"
            )
        if not self.reason and exc is not None:
            self.reason = str(exc)
        if not self.settled and not self._outgoing and not self.reason:
            log.warning("election.refused", peer=self.where, reason="it sent nothing")
        self.reason = self.reason or "closed"  # a login may still end
        self._events.lost(self)
        if self._talk is not None:
            self._talk.ended(self)
        self._exchange = self._talk = None  # they refer to this connection

    # -- the handshake -------------------------------------------------------------------------

    def _handshake(self) -> None:
        """Continue the handshake as far as the received bytes allow."""
        if not self._outgoing and self._initial is None:
            self._for_questions = self._before.startswith(member_questions.MARK)
            read = member_questions.read_greeting if self._for_questions else election.read_initial
            greeting = read(self._before)
            if greeting is None:
                return
            self._initial, end = greeting
            self._before = self._before[end:]
        if self._exchange is None or self._exchanged(self._exchange):
            self._settle()

    def _exchange_woken(self) -> None:
        if not self.settled and not self.reason:
            self.data_received(b"")

    def _exchanged(self, exchange: Exchange) -> bool:
        """Feed the received bytes to the SASL login, and return whether the login is over."""
        data, self._before = self._before, b""
        answer = exchange.feed(data)
        if answer and self._transport is not None:
            self._transport.write(answer)
        if exchange.done:
            self._before = exchange.rest
        return exchange.done

    def _settle(self) -> None:
        self._stop_timer()
        self._events.entered(self)
        self.entered.set()
        if self._for_questions:
            self.settled = True
            if self._initial is not None:
                self._talk = self._events.asked(self, self._initial.sid)
            if self._talk is not None:
                self._talk.began(self)
        elif self._outgoing:
            assert self.peer is not None
            self.settled = True
            if self.peer.sid > self._settings.my_id:
                self._offer(self.peer)
            else:
                self._events.settled(self.peer, self)
        else:
            assert self._initial is not None
            self.settled = True
            if self._initial.addresses:
                self.address = (self.remote[0], self._initial.addresses[0][1])
                self.port_known = True
            self._events.introduced(self, self._initial)
        if not self._waits:
            self._take_rest()

    def _offer(self, peer: ElectionPeer) -> None:
        """Offer this connection to a higher ID, which may be unable to connect back."""
        peer.offer, self.is_offered = self, True
        self.say(election.KEEP)
        self._after(DIAL_BACK_S + ANSWER_S, lambda: self.abort("the offer was not answered"))

    def hold(self, peer: ElectionPeer) -> None:
        """Keep a connection from a lower ID while this server connects back. If that takes too
        long, use the connection, provided that the lower ID has offered it."""

        def decide() -> None:
            if self.is_offered and peer.offer is self and not self.ended:
                self.say(election.KEEP)
                self._events.settled(peer, self)
            else:
                self.abort("the server with the higher ID must open the connection")

        self.peer, peer.offer = peer, self
        self._after(DIAL_BACK_S, decide)

    def _keep_received(self, peer: ElectionPeer) -> None:
        self.is_offered = True
        if self._outgoing:
            self._stop_timer()
            self._events.settled(peer, self)
            self.decided.set()

    def _take_rest(self) -> None:
        """Handle the bytes buffered during the handshake or a check for a duplicate server ID."""
        rest, self._before = self._before, b""
        if rest and not self.reason:
            self.data_received(rest)

    def wait(self) -> None:
        """Stop reading until `stop_waiting`, during a check for a duplicate server ID."""
        self._waits = True
        if self._transport is not None:
            self._transport.pause_reading()

    def stop_waiting(self) -> None:
        """Resume reading after the check for a duplicate server ID. Buffered notifications are
        delivered only if the check has kept this connection."""
        self._waits = False
        if self._transport is not None and not self.reason:
            self._transport.resume_reading()
        self._take_rest()

    def _too_slow(self) -> None:
        self.refuse("it did not identify itself in time")

    def _after(self, seconds: float, work: Callable[[], None]) -> None:
        """Set the connection's only timer to `seconds`, and more on a long line."""

        def expire() -> None:
            self._timer = None
            work()

        self._timer = self._loop.call_later(seconds + self.line_s(), expire)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # -- notifications -------------------------------------------------------------------------

    def _take(self, data: bytes) -> None:
        if self._talk is not None and not self.reason:
            self._talk.received(data)
        peer = self.peer
        if peer is None or self not in (peer.connection, peer.offer):
            return
        for message in self._messages.feed(data):
            if peer.connection is self:
                self._events.received(peer, message)
            elif message == election.KEEP and peer.offer is self:
                self._keep_received(peer)

    def flush(self) -> None:
        """Send the notification that waits in `peer.slot`, unless the send buffer is full."""
        peer = self.peer
        if peer is None or peer.slot is None or self._paused or self._transport is None:
            return
        message, peer.slot = peer.slot, None
        peer.last = message
        self._transport.write(election.frame(message))
        if self._timer is None:
            self._after(STALLED_S, self._check_delivery)

    def _check_delivery(self) -> None:
        peer = self.peer
        if peer is not None and peer.connection is self and self.is_stalled():
            self._events.stalled(peer)

    def is_stalled(self) -> bool:
        """Return whether the other machine fails to acknowledge what was sent."""
        return is_retransmitting(self._socket())

    def _socket(self) -> socket.socket | None:
        transport = self._transport
        return None if transport is None or self.ended else transport.get_extra_info("socket")

    def line_s(self) -> float:
        """Return the time that a new connection to the same server would spend on the line."""
        return ROUND_TRIPS * round_trip_s(self._socket())

    def refuse(self, reason: str) -> None:
        """Close the connection, and log the reason."""
        log.warning("election.refused", peer=self.where, reason=reason)
        self.abort(reason)

    def same_server(self, other: ElectionConnection) -> bool:
        """Return whether both connections come from one server, judging by their addresses."""
        ports = self.address[1] == other.address[1] or not (self.port_known and other.port_known)
        return self.address[0] == other.address[0] and ports

    @property
    def ended(self) -> bool:
        """Whether the transport is missing or closing, so that nothing can be sent."""
        return self._transport is None or self._transport.is_closing()

    async def works(self) -> bool:
        """Return whether the other machine answers a TCP keep-alive probe on this connection."""
        transport = self._transport
        return transport is not None and await acknowledges(transport, ANSWER_S)

    def say_last(self, message: bytes, reason: str) -> None:
        """Send a last message and close; abort after ANSWER_S seconds if it is not read."""
        self._says_last = True
        self.reason = self.reason or reason
        if self._transport is not None and not self.ended:
            self._transport.write(election.frame(message))
            self._transport.close()
            self._loop.call_later(ANSWER_S, self._transport.abort)

    def say(self, message: bytes) -> None:
        """Send a message that is not a notification; drop it if the send buffer is full."""
        if self._transport is not None and not (self._paused or self.ended):
            self._transport.write(election.frame(message))

    def write(self, data: bytes) -> None:
        """Send encoded questions or answers, unless the connection has ended."""
        if self._transport is not None and not (self.reason or self.ended):
            self._transport.write(data)

    def unsent_bytes(self) -> int:
        if self._transport is None or self.reason or self.ended:
            return 0
        return self._transport.get_write_buffer_size()

    def unanswered_ms(self) -> int:
        return unanswered_ms(self._transport)

    def reset(self, reason: str) -> None:
        """Abort the connection with a TCP reset, which does not wait behind unsent bytes."""
        if self._transport is not None and not self.ended:
            discard_unsent(self._transport)
        self.abort(reason)

    def abort(self, reason: str) -> None:
        """Close the connection at once, unless `say_last` is still sending a last message."""
        if self._says_last and not self._events.closed:
            return
        self.reason = self.reason or reason
        if self._transport is not None:
            self._transport.abort()
