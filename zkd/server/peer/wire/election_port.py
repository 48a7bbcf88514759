"""The election port: one connection for each pair of servers, notifications in both directions.

    of two servers, only the connection that the one with the larger sid opened stays
    slot: what is to be sent to a peer, at most one message, the newest
    last: what was sent to it last; sent again when a connection comes up and the slot is empty

A server with the smaller sid connects only to say that it is there: it sends its first message and
closes, and the other one connects back. Messages are handed over as they come, there is no queue
behind the socket's. A connection that says nothing, or nonsense, is closed after a line in the
log; it takes nothing from the others.
Two servers that say they have the same server ID are both named in the log
(election_duplicates.py). Attempts to connect to one peer are at least a back-off apart, and go on
as long as a message waits. Questions between members have connections of their own (asking.py,
askers.py).
Source: `quorum/QuorumCnxManager.java` of Apache ZooKeeper;
docs/development/quorum-protocol.md 11.
"""

from __future__ import annotations

import asyncio
import random
import socket
import ssl
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from typing import Any, Protocol

from zkd.base.errors import OperatorError
from zkd.base.jute import election
from zkd.base.system.network import show
from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.election_connection import ElectionConnection, ElectionPeer, Talk
from zkd.server.peer.wire.election_duplicates import Duplicates
from zkd.server.peer.wire.election_settings import ElectionSettings
from zkd.server.peer.wire.sockets import Address, log

__all__ = ["ElectionEvents", "ElectionNet", "ElectionSettings"]

HANDSHAKES_MAX = 128
"""Connections that have not said yet who they are."""
STRANGERS_MAX = 64
"""Servers that are in no configuration, connected or being connected to."""


class ElectionEvents(Protocol):
    """Who receives the notifications. Called from the loop, never from within `send`."""

    def on_message(self, sid: int, message: bytes) -> None:
        """A notification, also one to oneself."""

    def on_unreachable(self, sid: int, reason: str) -> None:
        """An attempt to connect has failed; it will be tried again while a message waits."""


class ElectionNet:
    """An election port with all its connections. All methods are for the loop's own thread."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        settings: ElectionSettings,
        members: Mapping[int, Sequence[Address]],
        events: ElectionEvents,
        rng: random.Random,
    ) -> None:
        """`members`: the election addresses of every server of every configuration in force."""
        self.loop = loop
        self.settings = settings
        self.events = events
        self.rng = rng
        self._members = {sid: tuple(found) for sid, found in members.items()}
        self._peers: dict[int, ElectionPeer] = {}
        self._entering: set[ElectionConnection] = set()
        self._admitting: set[ElectionConnection] = set()
        """Accepted; perhaps still without TLS or the first byte."""
        self._connections: set[ElectionConnection] = set()
        self._acceptor: sockets.Acceptor | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._next_anonymous = -1
        self._rejections: dict[int, str] = {}
        self._duplicates = Duplicates(loop, settings, self)
        self.admit_asker: Callable[[ElectionConnection, int], Talk | None] | None = None
        """Takes the accepted connections for questions; see `asked`."""
        self.closed = False

    async def start(self) -> None:
        """Listen. OperatorError if the port cannot be had."""
        settings = self.settings
        tries = 0
        while True:
            try:
                socks = await sockets.bind(settings.addresses, everywhere=settings.listen_on_all)
                break
            except OSError as e:
                tries += 1
                log.error("election.bind-failed", attempt=tries, error=str(e))
                if tries == settings.bind_retry:
                    raise OperatorError(
                        f"cannot bind the election port: {e.strerror}",
                        ", ".join(map(show, settings.addresses)),
                        "check that the address belongs to this machine and that the port is free",
                    ) from e
            await asyncio.sleep(sockets.BIND_PAUSE_S)
        self._acceptor = sockets.Acceptor(self.loop, socks, settings.options, self._accepted)
        if settings.listen_on_all:
            self.spawn(self._duplicates.look_for_own_address())

    @property
    def listening(self) -> list[Address]:
        """Where this port listens."""
        return self._acceptor.addresses if self._acceptor else []

    # -- what the election asks ----------------------------------------------------------------

    def send(self, sid: int, message: bytes) -> None:
        """Send a notification, instead of one that still waits; connects if need be."""
        if sid == self.settings.my_id:
            self.loop.call_soon(self._to_myself, message)
            return
        peer = self._peer(sid)
        peer.slot = message
        if peer.connection is not None:
            peer.connection.flush()
        else:
            self._connect(peer)

    def say(self, sid: int, message: bytes) -> None:
        """Send a message that is no notification. Without a connection it is dropped, and one
        attempt is made to connect."""
        peer = self._peer(sid)
        if peer.connection is not None:
            peer.connection.say(message)
        else:
            self._connect(peer)

    def delivered(self) -> bool:
        """Whether at least one peer has nothing waiting: then the other side is slow, or there is
        nobody, and the election sends again; otherwise it connects to all."""
        return any(peer.slot is None for peer in self._peers.values())

    def connect_all(self) -> None:
        """Connect to every peer that was ever spoken to and has no connection."""
        for peer in list(self._peers.values()):
            if peer.connection is None:
                self._connect(peer)

    def connected(self) -> frozenset[int]:
        """The peers with a connection."""
        return frozenset(sid for sid, peer in self._peers.items() if peer.connection)

    def connected_at(self, sid: int) -> float:
        """Since when the connection to a peer stands, by the loop's clock; 0 without one."""
        peer = self._peers.get(sid)
        return peer.connection.settled_at if peer and peer.connection else 0.0

    def last_notification(self, sid: int) -> bytes:
        """The last notification on the connection to a peer; empty without either."""
        peer = self._peers.get(sid)
        return peer.heard if peer and peer.connection else b""

    def rejection(self) -> str:
        """Why TLS or the login fails with a member that runs; empty if it fails with none."""
        known = (one for one in sorted(self._rejections.items()) if one[0] in self._members)
        return next(
            (f"server {sid} and this server cannot connect: {why}" for sid, why in known), ""
        )

    def addresses(self, sid: int) -> Sequence[Address]:
        """Where the configurations have a member's election port; none for a stranger."""
        return self._members.get(sid, ())

    @property
    def connections(self) -> Collection[ElectionConnection]:
        """All of them, whoever the peer is."""
        return self._connections

    def set_members(self, members: Mapping[int, Sequence[Address]]) -> None:
        """Another configuration: addresses count from the next attempt. Connections stay."""
        self._members = {sid: tuple(found) for sid, found in members.items()}
        for peer in list(self._peers.values()):
            self._forget_stranger(peer)

    async def close(self) -> None:
        """End everything."""
        self.closed = True
        if self._acceptor is not None:
            await self._acceptor.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for peer in self._peers.values():
            if peer.timer is not None:
                peer.timer.cancel()
        for connection in list(self._connections):
            connection.abort("the server is shutting down")
        while self._connections:  # each learns of its end in one of the loop's next rounds
            await asyncio.sleep(0)

    # -- peers ---------------------------------------------------------------------------------

    def _to_myself(self, message: bytes) -> None:
        if not self.closed:
            self.events.on_message(self.settings.my_id, message)

    def _peer(self, sid: int) -> ElectionPeer:
        peer = self._peers.get(sid)
        if peer is None:
            peer = self._peers[sid] = ElectionPeer(sid)
        return peer

    def _forget_stranger(self, peer: ElectionPeer) -> None:
        """A server of no configuration is kept as long as there is a connection, or may be one."""
        if peer.sid in self._members or peer.connection or peer.dialling or peer.announced:
            return
        if peer.timer is not None:
            peer.timer.cancel()
        self._peers.pop(peer.sid, None)

    def _connect(self, peer: ElectionPeer) -> None:
        """Begin an attempt, or see to it that one comes when the back-off is over."""
        if peer.dialling or self.closed:  # two at a time might end each other
            return
        wait = peer.not_before - self.loop.time()
        if wait > 0:
            if peer.timer is None:
                peer.timer = self.loop.call_later(wait, self._back_off_over, peer)
            return
        announced, peer.announced, peer.expected = peer.announced, (), False
        tries = [
            addresses for addresses in (announced, self._members.get(peer.sid, ())) if addresses
        ]
        if not tries:
            log.warning("election.unknown-server", per=peer.sid, sid=peer.sid)
            peer.slot = None
            self._forget_stranger(peer)
            return
        peer.dialling = True
        self.spawn(self._dial(peer, tries))

    def _back_off_over(self, peer: ElectionPeer) -> None:
        peer.timer = None
        if peer.connection is None and (peer.slot is not None or peer.expected):
            self._connect(peer)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Do this beside everything else, until `close`."""
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def open(self, peer: ElectionPeer, addresses: Sequence[Address]) -> ElectionConnection:
        """Connect to the first of these addresses that answers, and do all that comes before the
        first notification. OSError if none answers."""
        connection = await self._open(addresses, peer, None)
        await connection.entered.wait()
        return connection

    async def open_for_questions(self, addresses: Sequence[Address], talk: Talk) -> None:
        """Connect as `open` does, for questions. Raises OSError, or else `talk` hears the rest."""
        await self._open(addresses, None, talk)

    async def _open(
        self, addresses: Sequence[Address], peer: ElectionPeer | None, talk: Talk | None
    ) -> ElectionConnection:
        settings = self.settings
        sock, (host, _) = await sockets.dial(
            self.loop, addresses, settings.connect_timeout_s, settings.options
        )
        connection = ElectionConnection(
            self.loop, settings, self, sockets.other_side(sock), peer, host, talk
        )
        await sockets.adopt(self.loop, connection, sock, settings.security, host)
        return connection

    async def _dial(self, peer: ElectionPeer, tries: list[tuple[Address, ...]]) -> None:
        reason = ""
        for addresses in tries:
            try:
                connection = await self.open(peer, addresses)
            except OSError as e:
                reason = str(e)
                self._note_rejection(peer, reason if isinstance(e, ssl.SSLError) else "")
                continue
            larger = peer.sid > self.settings.my_id  # it connects back
            reason = "" if larger or connection.settled else connection.reason or "closed"
            if not reason:
                break
        peer.dialling = False
        self._pause(peer)
        if reason:
            log.warning("election.unreachable", per=peer.sid, sid=peer.sid, reason=reason)
            self.events.on_unreachable(peer.sid, reason)
        if (peer.slot is not None or peer.expected) and peer.connection is None:
            self._connect(peer)  # when the back-off is over
        self._forget_stranger(peer)

    def _note_rejection(self, peer: ElectionPeer, reason: str) -> None:
        """Keep the reason for `rejection`, and log a new one. An empty reason ends the last."""
        before = self._rejections.pop(peer.sid, "")
        if reason and peer.sid in self._members:
            self._rejections[peer.sid] = reason
            if reason != before:
                log.warning("election.rejected", per=peer.sid, sid=peer.sid, reason=reason)

    def _pause(self, peer: ElectionPeer) -> None:
        """The next attempt has to wait, each time longer until a connection stands."""
        first, longest = self.settings.back_off_s
        pause = min(longest, first * 2**peer.failures)
        peer.failures = min(peer.failures + 1, 30)
        peer.not_before = self.loop.time() + pause * self.rng.uniform(0.75, 1.25)

    # -- connections ---------------------------------------------------------------------------

    def _accepted(self, sock: socket.socket, where: str) -> None:
        if len(self._entering | self._admitting) >= HANDSHAKES_MAX:
            log.warning("election.too-many-connections", peer=where)
            sock.close()
            return
        self.spawn(self._admit(sock, where))

    async def _admit(self, sock: socket.socket, where: str) -> None:
        connection = ElectionConnection(self.loop, self.settings, self, where, None, "")
        self._admitting.add(connection)
        try:
            await sockets.adopt(
                self.loop, connection, sock, self.settings.security, None, tells=True
            )
        except OSError as e:
            log.warning("election.refused", peer=where, reason=str(e))
        finally:
            self._admitting.discard(connection)

    def introduced(self, connection: ElectionConnection, initial: election.Initial) -> None:
        """An accepted connection has said who it is, and is authenticated if need be."""
        my_id = self.settings.my_id
        sid = initial.sid
        if sid == election.ANONYMOUS:
            sid, self._next_anonymous = self._next_anonymous, self._next_anonymous - 1
        elif sid == my_id:
            self._duplicates.of_this_server(connection)
            connection.refuse(f"it claims this server's ID, {my_id}")
            return
        if sid not in self._members and sid not in self._peers:
            strangers = sum(known not in self._members for known in self._peers)
            if strangers >= STRANGERS_MAX:
                connection.refuse(
                    "too many servers that are not in any configuration (this server claims ID "
                    f"{sid})"
                )
                return
        peer = self._peer(sid)
        if not self._duplicates.examines(peer, connection, initial):
            self.welcome(peer, connection, initial)

    def asked(self, connection: ElectionConnection, sid: int) -> Talk | None:
        """An accepted connection is for questions, and is authenticated if need be."""
        if self.admit_asker is None:
            connection.refuse("this server takes no questions")
            return None
        return self.admit_asker(connection, sid)

    def welcome(
        self, peer: ElectionPeer, connection: ElectionConnection, initial: election.Initial
    ) -> None:
        """An accepted connection is the peer's newest one."""
        peer.failures, peer.not_before = 0, 0.0
        if peer.sid < self.settings.my_id and initial.sid != election.ANONYMOUS:
            peer.announced, peer.expected = initial.addresses, True
            if peer.connection is not None:
                peer.connection.abort("the peer has restarted")
            connection.abort("the server with the higher ID must open the connection")
            self._connect(peer)
            return
        self.settled(peer, connection)

    def settled(self, peer: ElectionPeer, connection: ElectionConnection) -> None:
        """From now on this is the peer's connection."""
        old, peer.connection = peer.connection, connection
        connection.peer, peer.heard = peer, b""
        connection.settled_at = self.loop.time()
        peer.announced, peer.expected = (), False
        peer.failures, peer.not_before = 0, 0.0
        if old is not None:
            old.abort("another connection has replaced it")
        log.info("election.connected", per=peer.sid, sid=peer.sid, peer=connection.where)
        if peer.slot is None:
            peer.slot = peer.last
        connection.flush()

    def received(self, peer: ElectionPeer, message: bytes) -> None:
        """A message has come over a peer's connection."""
        self._rejections.pop(peer.sid, None)
        if len(message) >= election.MESSAGE_MIN:
            peer.heard = message
        if not self._duplicates.warned(peer, message):
            self.events.on_message(peer.sid, message)

    def opened(self, connection: ElectionConnection) -> None:
        """A connection stands, and is not settled yet."""
        self._entering.add(connection)
        self._connections.add(connection)

    def entered(self, connection: ElectionConnection) -> None:
        """A connection has said all that comes before the first notification."""
        self._entering.discard(connection)

    def lost(self, connection: ElectionConnection) -> None:
        """A connection has ended."""
        self._entering.discard(connection)
        self._connections.discard(connection)
        peer = connection.peer
        if peer is not None and connection.rejection:
            self._note_rejection(peer, connection.rejection)
        if peer is None or peer.connection is not connection:
            return
        peer.connection = None
        log.info("election.disconnected", per=peer.sid, sid=peer.sid, reason=connection.reason)
        if peer.slot is not None or peer.expected:
            self._connect(peer)
        self._forget_stranger(peer)
