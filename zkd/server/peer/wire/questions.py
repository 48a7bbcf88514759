"""Connections on which members ask each other questions (docs/development/quorum-protocol.md 21).

They use the TLS and SASL of the election port. `Asking` is the side that asks, `Askers` the side
that answers. member/network/questions.py connects both to the bus.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import re
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from zkd.base.jute import member_questions as wire
from zkd.base.jute.member_questions import Frame, FrameDecoder, Question, Silence
from zkd.server.peer.wire.election_connection import ElectionConnection
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.server.peer.wire.sockets import Address, log

OPEN_MAX: Final = 32
"""The maximum number of unanswered questions to one member."""
PING_EVERY_S: Final = 1.0
PING_FOR_S: Final = 60.0
"""The seconds after the last question during which an unresponsive member is still pinged."""
HOLD_REFUSED_S: Final = 30.0
"""The seconds for which a member is not asked again after TLS or SASL with it has failed."""
HOLD_UNKNOWN_S: Final = 600.0
"""The seconds for which a member is not asked after it has twice hung up without a reply."""
_PING_NUMBER: Final = 0

Then = Callable[[bytes], None]
"""A callback that receives the encoded answer to a question."""


class _Open(NamedTuple):
    body: bytes
    then: Then
    timers: tuple[asyncio.TimerHandle, ...]


class Asking:
    """Sends questions to one other member, over a connection that the first question opens.

    Every question gets one result: the member's answer, or the reason why it has not answered.
    Questions fail at once while the member is unresponsive (silent since a question timed out), and
    for a while after it has refused a connection, because it logs every attempt. Both states end
    when the member gets a new election connection, which suggests that it has restarted.
    """

    def __init__(
        self,
        port: ElectionNet,
        sid: int,
        addresses: Sequence[Address],
        identity: Callable[[], bytes],
    ) -> None:
        """`identity` returns the ID of this server's ensemble, which each question carries."""
        self._port = port
        self._loop = port.loop
        self._sid = sid
        self.addresses = addresses
        self._identity = identity
        self._open: dict[int, _Open] = {}
        self._numbers = itertools.count()
        self._connection: ElectionConnection | None = None
        self._frames = FrameDecoder(wire.ANSWER_BYTES_MAX)
        self._attempt_at: float | None = None
        """When connecting to the member began; None if neither connected nor connecting."""
        self._welcomed = False
        self._hung_up = False
        """Whether the member closed the previous connection without sending anything."""
        self._asked_at = 0.0
        self._heard_at = 0.0
        self._late: Silence | None = None
        self._held: Silence | None = None
        self._held_until = 0.0
        self._election_at = 0.0
        """The start time of the member's election connection, noted when the member last timed out
        or refused questions. A different start time now suggests that the member has restarted."""
        self._pinger: asyncio.TimerHandle | None = None
        self._closed = False

    def ask(self, body: bytes, timeout_s: float, then: Then) -> None:
        """Send a question; `then` gets the answer or a failure, possibly before this returns."""
        self._asked_at = now = self._loop.time()
        if self._port.connected_at(self._sid) != self._election_at:
            self._held = None
            if self._port.connected_at(self._sid):
                self._late = None
        silence = self._held if self._held and now < self._held_until else self._late
        if silence is None and len(self._open) >= OPEN_MAX:
            text = f"{OPEN_MAX} other questions wait for its answer, which is the limit"
            silence = Silence("refused", text)
        if silence is not None:
            then(wire.pack_silence(*silence))
            return
        number = next(self._numbers) % 0xFFFFFFFF + 1
        timers = (
            self._loop.call_later(timeout_s / 2, self._ping),  # is only the answer slow?
            self._loop.call_later(timeout_s, self._timed_out, number, now, timeout_s),
        )
        self._open[number] = _Open(body, then, timers)
        if self._welcomed:
            self._send(number, body)
        else:
            self._connect()

    def close(self) -> None:
        """Fail all questions and disconnect: the other member was removed or has a new address."""
        self._closed, self._late = True, None
        self._fail_all(Silence("unreachable", "the configuration has just changed"))
        if self._connection is not None:
            self._connection.abort("the configuration has changed")

    # -- questions -----------------------------------------------------------------------------

    def _send(self, number: int, body: bytes) -> None:
        if self._connection is not None:
            rest = Question(self._sid, self._identity(), body).encode()
            self._connection.write(Frame(wire.QUESTION, number, rest).encode())

    def _end(self, number: int, body: bytes) -> None:
        if (question := self._open.pop(number, None)) is not None:
            for timer in question.timers:
                timer.cancel()
            question.then(body)

    def _fail_all(self, silence: Silence) -> None:
        for number in list(self._open):
            self._end(number, wire.pack_silence(*silence))

    def _timed_out(self, number: int, asked_at: float, timeout_s: float) -> None:
        silence = Silence("timeout", f"it did not respond within {timeout_s:g} s")
        if self._heard_at < asked_at:
            self._late = Silence("timeout", "it has stopped responding")
            self._election_at = self._port.connected_at(self._sid)
            if self._pinger is None:
                self._keep_pinging()
        self._end(number, wire.pack_silence(*silence))

    def _ping(self) -> None:
        if self._welcomed:
            self._send(_PING_NUMBER, wire.PING)

    def _keep_pinging(self) -> None:
        self._pinger = None
        if self._loop.time() - self._asked_at > PING_FOR_S:
            self._late = None
        if self._late is not None:
            self._pinger = self._loop.call_later(PING_EVERY_S, self._keep_pinging)
            self._ping()
            self._connect()

    # -- the connection ------------------------------------------------------------------------

    def _connect(self) -> None:
        if self._attempt_at is None and not (self._closed or self._port.closed):
            self._attempt_at = self._loop.time()
            self._port.tasks.spawn(self._dial())

    async def _dial(self) -> None:
        try:
            await self._port.open_for_questions(self.addresses, self)
        except ssl.SSLError as error:
            self._hold(Silence("refused", f"TLS with it fails: {error}"), HOLD_REFUSED_S)
        except OSError as error:
            self._lost(Silence("unreachable", f"it cannot be reached: {_plain(error)}"))

    def began(self, connection: ElectionConnection) -> None:
        """Start to use a new connection. Send a frame first, so the member awaits no SASL login."""
        self._connection = connection
        self._frames = FrameDecoder(wire.ANSWER_BYTES_MAX)
        connection.write(Frame(wire.WELCOME).encode())
        if self._closed:
            connection.abort("the configuration has changed")

    def received(self, data: bytes) -> None:
        was_welcomed = self._welcomed
        for frame in self._frames.feed(data):
            if frame.kind == wire.ANSWER:
                self._end(frame.number, frame.rest)
            elif frame.kind == wire.WELCOME and not self._welcomed:
                self._welcomed, self._hung_up = True, False
                for number, question in self._open.items():
                    self._send(number, question.body)
                if self._late is not None:
                    self._ping()
        if was_welcomed:
            self._heard_at, self._late = self._loop.time(), None

    def ended(self, connection: ElectionConnection) -> None:
        was_welcomed = self._welcomed
        self._connection, self._welcomed = None, False
        if connection.hung_up and not was_welcomed:
            self._closed_without_a_word()
        elif connection.rejection and not was_welcomed:
            self._hold(Silence("refused", connection.rejection), HOLD_REFUSED_S)
        else:
            self._lost(Silence("unreachable", f"the connection to it ended: {connection.reason}"))

    def _closed_without_a_word(self) -> None:
        """Handle a member that closed the connection without replying: retry once, because it may
        have been exiting; the second time, stop asking it for HOLD_UNKNOWN_S seconds."""
        if not self._hung_up:
            self._hung_up, self._attempt_at = True, None
            self._connect()
        else:
            text = (
                "it closes the connection: it does not accept this server's TLS or SASL settings, "
                "or it runs neither zkd 1.3.0 nor a later release"
            )
            self._hold(Silence("refused", text), HOLD_UNKNOWN_S)

    def _hold(self, silence: Silence, hold_s: float) -> None:
        self._held, self._held_until, self._late = silence, self._loop.time() + hold_s, None
        self._election_at = self._port.connected_at(self._sid)
        self._lost(silence)

    def _lost(self, silence: Silence) -> None:
        """Fail all unanswered questions with the reason `silence`. If connecting began less than
        PING_EVERY_S ago, trying is cheap, so stop failing new questions for an earlier timeout."""
        began, self._attempt_at, self._hung_up = self._attempt_at, None, False
        if began is not None and self._loop.time() - began < PING_EVERY_S:
            self._late = None
        self._fail_all(silence)


def _plain(error: OSError) -> str:
    """Return the text of an error without its errno."""
    text = re.sub(r"\[Errno (\d+)\][^;]*", lambda m: os.strerror(int(m[1])).lower(), str(error))
    return re.sub(r"\[Errno -\d+\] ", "", text)


CONNECTIONS_MAX: Final = 128
"""The maximum number of connections over which other members ask this server."""
UNSENT_BYTES_MAX: Final = 32 << 20
"""The limit on all unsent answers, in bytes; above it, the connection with the most is closed."""

Answer = Callable[[Question, Then], None]
"""Handles a question, and passes the body of the answer to the callback. Raises Malformed."""


class Askers:
    """The accepted connections on which other members ask this server for reports. Such a
    connection never replaces the member's connection for votes, or counts as a duplicate ID."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer
        self.connections: set[ElectionConnection] = set()

    def admit(self, connection: ElectionConnection, sid: int) -> _Asker | None:
        """Return the handler for a new connection from server `sid`; None if there are too many."""
        if len(self.connections) >= CONNECTIONS_MAX:
            connection.refuse(f"{CONNECTIONS_MAX} connections for questions are the limit")
            return None
        log.info("question.connected", per=sid, sid=sid, peer=connection.where)
        return _Asker(self, connection)

    def send(self, connection: ElectionConnection, number: int, body: bytes) -> None:
        """Send an answer, unless the connection has ended."""
        connection.write(Frame(wire.ANSWER, number, body).encode())
        if sum(map(ElectionConnection.unsent_bytes, self.connections)) > UNSENT_BYTES_MAX:
            slowest = max(self.connections, key=ElectionConnection.unsent_bytes)
            slowest.refuse(f"unread answers exceed the limit of {UNSENT_BYTES_MAX} bytes")


class _Asker:
    """Handles one accepted connection on which another member asks questions."""

    def __init__(self, askers: Askers, connection: ElectionConnection) -> None:
        self._askers = askers
        self._connection = connection
        self._frames = FrameDecoder(wire.QUESTION_BYTES_MAX)

    def began(self, connection: ElectionConnection) -> None:
        self._askers.connections.add(connection)
        connection.write(Frame(wire.WELCOME).encode())

    def received(self, data: bytes) -> None:
        for frame in self._frames.feed(data):
            if frame.kind == wire.QUESTION:
                then = partial(self._askers.send, self._connection, frame.number)
                self._askers.answer(Question.read(frame.rest), then)

    def ended(self, connection: ElectionConnection) -> None:
        self._askers.connections.discard(connection)
