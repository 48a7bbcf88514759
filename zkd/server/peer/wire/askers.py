"""The connections over which other members ask this server.

They have passed the TLS, the admission and the login of the election port. They belong to no
`ElectionPeer`, so they neither replace an election's connection nor count as a duplicate ID.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from zkd.base.jute import member_questions as wire
from zkd.base.jute.member_questions import Frame, FrameDecoder, Question
from zkd.server.peer.wire.election_connection import ElectionConnection
from zkd.server.peer.wire.sockets import log

CONNECTIONS_MAX: Final = 128
UNSENT_BYTES_MAX: Final = 32 << 20
"""The answers that all askers together have not read. Beyond it, the slowest asker is closed."""

Answer = Callable[[Question, Callable[[bytes], None]], None]
"""Takes a question, and a function that it calls with the body of the answer. Raises Malformed."""


class Askers:
    """Hands questions to `answer`, and sends the answers."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer
        self.connections: set[ElectionConnection] = set()

    def admit(self, connection: ElectionConnection, sid: int) -> _Asker | None:
        """Take a connection of the server that claims this ID, or refuse it."""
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
    """The `Talk` of one accepted connection."""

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
