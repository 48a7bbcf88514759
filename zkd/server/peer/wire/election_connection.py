"""The lifecycle of one election port connection, and the state kept for each peer.

The bytes before the first notification (who connects, then SASL if that is wanted) are limited in
number and in time. From then on a connection belongs to one peer, or to a `Talk` of questions
between members, or it is closed.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Protocol, cast

from zkd.base.escape import printable
from zkd.base.jute import election, member_questions
from zkd.base.jute.codec import Malformed
from zkd.server.peer.wire.admission import REFUSAL
from zkd.server.peer.wire.election_claims import ANSWER_S, Replacements
from zkd.server.peer.wire.election_settings import ElectionSettings
from zkd.server.peer.wire.reachability import acknowledges, unanswered_ms
from zkd.server.peer.wire.sockets import Address, Exchange, log

REFUSAL_MAX = 1000
"""The bytes of another server's refusal that are shown."""
PREAMBLE_MAX = 64 << 10
"""Bytes before the first notification."""
UNSENT_HIGH = 64 << 10
"""How many bytes may wait in the socket; beyond that messages wait in their slot."""


def _end(transport: asyncio.BaseTransport, name: str) -> Address:
    """One of the two addresses of a socket."""
    host, port, *_ = transport.get_extra_info(name) or ("", 0)
    return host, port


@dataclass(eq=False)
class ElectionPeer:
    """What is known of one other server."""

    sid: int
    slot: bytes | None = None
    last: bytes | None = None
    heard: bytes = b""
    """The last notification that has come over `connection`."""
    connection: ElectionConnection | None = None
    dialling: bool = False
    announced: tuple[Address, ...] = ()
    """Where it said to be reached, good for one attempt."""
    expected: bool = False
    """Whether it has said that it waits for a connection from here."""
    failures: int = 0
    not_before: float = 0.0
    timer: asyncio.TimerHandle | None = None
    replacements: Replacements = field(default_factory=Replacements)
    examined: bool = False
    """Whether two servers have its number is being found out."""


class Talk(Protocol):
    """One end of a connection that carries questions instead of notifications."""

    def began(self, connection: ElectionConnection) -> None:
        """TLS and the login are done."""

    def received(self, data: bytes) -> None:
        """Bytes have come. Raises Malformed."""

    def ended(self, connection: ElectionConnection) -> None:
        """The connection has ended, perhaps without `began`."""


class ConnectionEvents(Protocol):
    """The election port, as its connections call it, in this order."""

    closed: bool

    def opened(self, connection: ElectionConnection) -> None:
        """The socket is connected; now come the bytes before the first notification."""

    def entered(self, connection: ElectionConnection) -> None:
        """The bytes before the first notification are over."""

    def introduced(self, connection: ElectionConnection, initial: election.Initial) -> None:
        """An accepted connection has said who it is."""

    def asked(self, connection: ElectionConnection, sid: int) -> Talk | None:
        """An accepted connection is for questions. Returns who takes them; None if it is closed."""

    def settled(self, peer: ElectionPeer, connection: ElectionConnection) -> None:
        """A connection opened here is ready for notifications."""

    def received(self, peer: ElectionPeer, message: bytes) -> None:
        """A notification has come."""

    def lost(self, connection: ElectionConnection) -> None:
        """The connection has ended."""


class ElectionConnection(asyncio.Protocol):
    """One connection, opened here to a peer, or accepted (`peer` is None until it is known)."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        settings: ElectionSettings,
        events: ConnectionEvents,
        where: str,
        peer: ElectionPeer | None,
        host: str,
        talk: Talk | None = None,
    ) -> None:
        """`talk`: the connection is opened here for questions, and has no peer."""
        self._loop = loop
        self._settings = settings
        self._events = events
        self.where = where
        self.peer = peer
        self.host = host
        self.reason = ""
        self.rejection = ""
        """Why TLS or the login has failed on a connection that was opened here."""
        self._awaits_first = False
        """It was opened here with TLS, and the other side has said nothing yet."""
        self._opened_at = 0.0
        self.entered = asyncio.Event()
        """All that comes before the first notification has been said, or it has ended."""
        self._outgoing = peer is not None or talk is not None
        self._talk = talk
        self._for_questions = talk is not None
        self.hung_up = False
        """Whether the other side has ended the connection."""
        self._transport: asyncio.Transport | None = None
        self.settled = False
        """Whether all that comes before the first notification has been said."""
        self.settled_at = 0.0
        self.address: Address = ("", 0)
        """The other side's IP address, and its election port if that is known."""
        self.port_known = self._outgoing
        self.remote: Address = ("", 0)
        self.local: Address = ("", 0)
        """The addresses of the socket's two ends."""
        self._paused = False
        self._says_last = False
        self._waits = False
        """What comes is kept until it is known whether this connection stays."""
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
        self._go_on()

    def data_received(self, data: bytes) -> None:
        if self._awaits_first and data:
            self._awaits_first = False
            if data.startswith(REFUSAL):
                said = data[len(REFUSAL) :][:REFUSAL_MAX].decode("utf-8", "replace")
                self.rejection = f"this server was refused because {printable(said)}"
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
                self._go_on()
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
        self.hung_up = not self.reason and not isinstance(exc, TimeoutError)
        at_once = self._loop.time() - self._opened_at < self._settings.handshake_timeout_s
        if self._awaits_first and at_once and not self.reason:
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

    # -- before the first notification ---------------------------------------------------------

    def _go_on(self) -> None:
        """As far as the bytes go."""
        if not self._outgoing and self._initial is None:
            self._for_questions = self._before.startswith(member_questions.MARK)
            read = member_questions.read_greeting if self._for_questions else election.read_initial
            found = read(self._before)
            if found is None:
                return
            self._initial, end = found
            self._before = self._before[end:]
        if self._exchange is None or self._exchanged(self._exchange):
            self._settle()

    def _exchange_woken(self) -> None:
        if not self.settled and not self.reason:
            self.data_received(b"")

    def _exchanged(self, exchange: Exchange) -> bool:
        """Give the exchange what has come; whether it is over."""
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
            if self.peer.sid > self._settings.my_id:
                self.reason = "the server with the higher ID must open the connection"
                assert self._transport is not None
                self._transport.close()
                return
            self.settled = True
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

    def _take_rest(self) -> None:
        """Notifications that came before this connection could take any."""
        rest, self._before = self._before, b""
        if rest and not self.reason:
            self.data_received(rest)

    def wait(self) -> None:
        """Keep notifications until `stop_waiting`."""
        self._waits = True
        if self._transport is not None:
            self._transport.pause_reading()

    def stop_waiting(self) -> None:
        """Take them, if this connection has become the peer's."""
        self._waits = False
        if self._transport is not None and not self.reason:
            self._transport.resume_reading()
        self._take_rest()

    def _too_slow(self) -> None:
        self.refuse("it did not identify itself in time")

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # -- notifications -------------------------------------------------------------------------

    def _take(self, data: bytes) -> None:
        if self._talk is not None and not self.reason:
            self._talk.received(data)
        peer = self.peer
        if peer is None or peer.connection is not self:
            return
        for message in self._messages.feed(data):
            self._events.received(peer, message)

    def flush(self) -> None:
        """Send what waits, if the socket takes it."""
        peer = self.peer
        if peer is None or peer.slot is None or self._paused or self._transport is None:
            return
        message, peer.slot = peer.slot, None
        peer.last = message
        self._transport.write(election.frame(message))

    def refuse(self, reason: str) -> None:
        """Close it, and say why in the log."""
        log.warning("election.refused", peer=self.where, reason=reason)
        self.abort(reason)

    def same_server(self, other: ElectionConnection) -> bool:
        """Whether both connections belong to one server, as far as addresses tell."""
        ports = self.address[1] == other.address[1] or not (self.port_known and other.port_known)
        return self.address[0] == other.address[0] and ports

    @property
    def ended(self) -> bool:
        """Nothing can be sent any more."""
        return self._transport is None or self._transport.is_closing()

    async def works(self) -> bool:
        """Whether the machine at the other end still knows this connection."""
        transport = self._transport
        return transport is not None and await acknowledges(transport, ANSWER_S)

    def say_last(self, message: bytes, reason: str) -> None:
        """Send this and close, before long even if the peer does not read."""
        self._says_last = True
        self.reason = self.reason or reason
        if self._transport is not None and not self.ended:
            self._transport.write(election.frame(message))
            self._transport.close()
            self._loop.call_later(ANSWER_S, self._transport.abort)

    def say(self, message: bytes) -> None:
        """Send this beside the notifications."""
        if self._transport is not None and not (self._paused or self.ended):
            self._transport.write(election.frame(message))

    def write(self, data: bytes) -> None:
        """Send bytes of a `Talk`, unless the connection has ended."""
        if self._transport is not None and not (self.reason or self.ended):
            self._transport.write(data)

    def unsent_bytes(self) -> int:
        """The bytes that wait for the socket."""
        if self._transport is None or self.reason or self.ended:
            return 0
        return self._transport.get_write_buffer_size()

    def unanswered_ms(self) -> int:
        """See `reachability.py`."""
        return unanswered_ms(self._transport)

    def abort(self, reason: str) -> None:
        """Close it at once."""
        if self._says_last and not self._events.closed:
            return
        self.reason = self.reason or reason
        if self._transport is not None:
            self._transport.abort()
