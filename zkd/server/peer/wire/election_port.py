"""The election port: one connection for each pair of servers, notifications in both directions.

The connection that the server with the higher ID has opened is preferred. The server with the lower
ID connects to announce itself, and the other server connects back. If it cannot, two zkd members
agree to use the announcing connection (KEEP).

Only the newest unsent notification for each server is kept. While one is waiting, attempts to
connect to that server continue, with a back-off. A connection that is silent or malformed is logged
and closed, and does not affect other connections. Source: `quorum/QuorumCnxManager.java` of Apache
ZooKeeper; docs/development/quorum-protocol.md 11.
"""

from __future__ import annotations

import asyncio
import random
import socket
import ssl
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Protocol

from zkd.base.addresses import is_loopback
from zkd.base.attempts import Attempts
from zkd.base.errors import OperatorError
from zkd.base.jute import election
from zkd.base.system.network import bind_code, show
from zkd.server.peer.wire import probes, sockets
from zkd.server.peer.wire.duplicates import Duplicates
from zkd.server.peer.wire.election_connection import (
    ElectionConnection,
    ElectionPeer,
    ElectionPortSettings,
    Talk,
)
from zkd.server.peer.wire.sockets import Address, log

HANDSHAKES_MAX = 128
"""The maximum number of connections whose handshake is not complete; more are refused."""
STRANGERS_MAX = 64
"""How many servers that are in no configuration may use the election port at the same time."""


class ElectionEvents(Protocol):
    """Receives the election port's messages, always from the event loop, never within `send`."""

    def on_message(self, sid: int, message: bytes) -> None:
        """Handle a message from server `sid`, which may be this server."""


class ElectionNet:
    """Listens on the election port, connects to the other servers, and exchanges notifications with
    them. Implements `ConnectionEvents` and `DuplicatesPort`. Not thread-safe."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        settings: ElectionPortSettings,
        members: Mapping[int, Sequence[Address]],
        events: ElectionEvents,
        rng: random.Random,
    ) -> None:
        """`members`: election addresses by server ID, in the current and any proposed config."""
        self.loop = loop
        self.settings = settings
        self.events = events
        self.rng = rng
        self.pong = election.PONG + rng.randbytes(election.PONG_BYTES - len(election.PONG))
        """This process's answer to PING, on both of its ports."""
        self._members = {sid: tuple(addresses) for sid, addresses in members.items()}
        self._peers: dict[int, ElectionPeer] = {}
        self._entering: set[ElectionConnection] = set()
        self._admitting: set[ElectionConnection] = set()
        """Accepted connections that may still wait for TLS or for their first byte."""
        self._connections: set[ElectionConnection] = set()
        self._acceptor: sockets.Acceptor | None = None
        self._moving = asyncio.Lock()
        self.tasks = sockets.Tasks(loop)
        self._next_anonymous = -1
        self._rejections: dict[int, Attempts] = {}
        self.duplicates = Duplicates(loop, settings, self)
        self.admit_asker: Callable[[ElectionConnection, int], Talk | None] | None = None
        """Returns the handler for a member's connection for questions; if None, refuse all."""
        self.closed = False

    async def start(self, retrying: Callable[[str], None] = lambda error: None) -> None:
        """Listen. `retrying` gets the error before each further attempt. Raises OperatorError."""
        settings = self.settings
        tries = 0
        while True:
            try:
                socks = await sockets.bind(settings.addresses, everywhere=settings.listen_on_all)
                break
            except OSError as e:
                tries += 1
                log.error("election.bind-failed", attempt=tries, error=str(e))
                what = f"cannot bind the election port: {e.strerror}"
                if tries == settings.bind_retry:
                    raise OperatorError(
                        what,
                        ", ".join(map(show, settings.addresses)),
                        "check that the address belongs to this machine and that the port is free",
                        code=bind_code(e),
                    ) from e
                retrying(what)
            await asyncio.sleep(sockets.BIND_PAUSE_S)
        self._acceptor = sockets.Acceptor(self.loop, socks, settings.options, self._accepted)
        if settings.listen_on_all:
            self.tasks.spawn(self.duplicates.check_own_address(settings.addresses))

    async def move(self, addresses: Sequence[Address]) -> None:
        """Listen on other addresses, and announce them. Connections stay. Raises OperatorError."""
        async with self._moving:
            self.settings = replace(self.settings, addresses=addresses)
            if self._acceptor is not None:
                await self._acceptor.close()
            if not self.closed:
                await self.start()

    @property
    def listening(self) -> list[Address]:
        return self._acceptor.addresses if self._acceptor else []

    # -- for the election ----------------------------------------------------------------------

    def send(self, sid: int, message: bytes) -> None:
        """Send server `sid` a notification, replacing any unsent one. Connect if necessary."""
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
        """Send a message that is not a notification. Without a connection, drop the message and
        make one attempt to connect."""
        peer = self._peer(sid)
        if peer.connection is not None:
            peer.connection.say(message)
        else:
            self._connect(peer)

    async def ping(self, sid: int, within_s: float) -> bytes:
        """Return the answer to PING on the connection to server `sid`; b"" if none comes."""
        peer = self._peer(sid)
        if peer.connection is None:
            return b""
        peer.pong = pong = self.loop.create_future()
        peer.connection.say(election.PING)
        await asyncio.wait([pong], timeout=within_s)
        return pong.result() if pong.done() else b""

    def line_s(self, sid: int) -> float:
        """Return the time that a new connection to `sid` would spend on the line; 0 if unknown."""
        peer = self._peers.get(sid)
        return peer.connection.line_s() if peer and peer.connection else 0.0

    def reconnect(self, sid: int) -> None:
        """Make one attempt to connect to server `sid`. Its present connection stays until then."""
        self.stalled(self._peer(sid))

    def delivered(self) -> bool:
        """Return whether at least one server has no unsent notification (Java's `haveDelivered`).
        If so, a stalled election resends its vote; otherwise it reconnects to all servers."""
        return any(peer.slot is None for peer in self._peers.values())

    def connect_all(self) -> None:
        """Connect to each server that was contacted or heard before and is not connected."""
        for peer in list(self._peers.values()):
            if peer.connection is None:
                self._connect(peer)

    def connected(self) -> frozenset[int]:
        return frozenset(sid for sid, peer in self._peers.items() if peer.connection)

    def is_alive(self, sid: int) -> bool:
        """Return whether server `sid` has a connection that shows no sign of a dead machine."""
        peer = self._peers.get(sid)
        return bool(peer and peer.connection and not peer.connection.is_stalled())

    def connected_at(self, sid: int) -> float:
        """Return the loop time at which the connection to server `sid` began; 0 without one."""
        peer = self._peers.get(sid)
        return peer.connection.settled_at if peer and peer.connection else 0.0

    def last_notification(self, sid: int) -> bytes:
        """Return the last notification received on the current connection to `sid`, or b""."""
        peer = self._peers.get(sid)
        return peer.heard if peer and peer.connection else b""

    def rejection(self) -> str:
        """Return a description of one member's TLS or SASL failure with this server, or ""."""
        for sid, attempts in sorted(self._rejections.items()):
            if sid in self._members:
                return attempts.after(f"server {sid} and this server cannot connect")
        return ""

    def silence(self, sid: int, within_s: float) -> str:
        """Return why no vote of server `sid` has come in the last `within_s`, or "" if one has."""
        peer = self._peers.get(sid) or ElectionPeer(sid)
        if peer.connection is not None:
            has_voted = peer.heard and self.loop.time() - peer.heard_at <= within_s
            return "" if has_voted else f"server {sid} is connected, but has sent no vote"
        if peer.dials.count:
            return peer.dials.after(f"server {sid} is unreachable")
        return f"server {sid} has not connected to this server's election port"

    def addresses(self, sid: int) -> Sequence[Address]:
        """Return a member's election addresses; empty for a server that is in no configuration."""
        return self._members.get(sid, ())

    @property
    def connections(self) -> Collection[ElectionConnection]:
        return self._connections

    def set_members(self, members: Mapping[int, Sequence[Address]]) -> None:
        """Set the members' election addresses for later connections; existing ones stay."""
        self._members = {sid: tuple(addresses) for sid, addresses in members.items()}
        for peer in list(self._peers.values()):
            self._forget_stranger(peer)

    async def close(self) -> None:
        self.closed = True
        if self._acceptor is not None:
            await self._acceptor.close()
        await self.tasks.cancel()
        for peer in self._peers.values():
            if peer.timer is not None:
                peer.timer.cancel()
        for connection in list(self._connections):
            connection.abort("the server is shutting down")
        while self._connections:  # `lost` is called in a later iteration of the loop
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
        """Forget a server that is in no configuration, unless it is connected or connecting."""
        if peer.sid in self._members or peer.connection or peer.dialing or peer.announced:
            return
        if peer.timer is not None:
            peer.timer.cancel()
        self._peers.pop(peer.sid, None)

    def _connect(self, peer: ElectionPeer) -> None:
        """Start to connect to a server: now, or when the pause after the last attempt ends."""
        if peer.dialing or self.closed:  # two parallel attempts could replace each other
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
        peer.dialing = True
        self.tasks.spawn(self._dial(peer, tries))

    def _back_off_over(self, peer: ElectionPeer) -> None:
        peer.timer = None
        if peer.connection is None and (peer.slot is not None or peer.expected):
            self._connect(peer)

    async def open(self, peer: ElectionPeer, addresses: Sequence[Address]) -> ElectionConnection:
        """Connect to the first address that answers, and wait for the end of the handshake. Raises
        OSError if no address answers."""
        connection = await self._open(addresses, peer, None)
        await connection.entered.wait()
        return connection

    async def open_for_questions(self, addresses: Sequence[Address], talk: Talk) -> None:
        """Open a connection for questions to a member, with `talk` as handler. Raises OSError."""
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
            larger = peer.sid > self.settings.my_id  # the peer connects back
            reason = "" if larger or connection.settled else connection.reason or "closed"
            if peer.offer is connection:
                # Otherwise the other server could take the two connections for two servers.
                if peer.connection is not None and peer.connection.is_suspect:
                    peer.connection.reset("it seems to be dead")
                await connection.decided.wait()
            if not reason:
                break
        peer.dialing = False
        self._pause(peer)
        if reason:
            peer.dials.failed(reason)
            log.warning("election.unreachable", per=peer.sid, sid=peer.sid, reason=reason)
        else:
            peer.dials.clear()
        if (peer.slot is not None or peer.expected) and peer.connection is None:
            self._connect(peer)  # when the back-off is over
        self._forget_stranger(peer)

    def _note_rejection(self, peer: ElectionPeer, reason: str) -> None:
        """Record why TLS or SASL with a server fails ("": it does not), and log a new reason."""
        before = self._rejections.pop(peer.sid, Attempts())
        if reason and peer.sid in self._members:
            self._rejections[peer.sid] = Attempts(before.count + 1, reason)
            if reason != before.error:
                log.warning("election.rejected", per=peer.sid, sid=peer.sid, reason=reason)

    def _pause(self, peer: ElectionPeer) -> None:
        """Delay the next attempt to connect to a server, twice as long after each failure."""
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
        self.tasks.spawn(self._admit(sock, where))

    async def _admit(self, sock: socket.socket, where: str) -> None:
        connection = ElectionConnection(self.loop, self.settings, self, where, None, "")
        self._admitting.add(connection)
        try:
            if not await probes.answered(self.loop, sock, self.pong):
                await sockets.adopt(
                    self.loop, connection, sock, self.settings.security, None, explain=True
                )
        except OSError as e:
            log.warning("election.refused", peer=where, reason=str(e))
        finally:
            self._admitting.discard(connection)

    def introduced(self, connection: ElectionConnection, initial: election.Initial) -> None:
        my_id = self.settings.my_id
        sid = initial.sid
        if sid == election.ANONYMOUS:
            sid, self._next_anonymous = self._next_anonymous, self._next_anonymous - 1
        elif sid == my_id:
            self.duplicates.of_this_server(connection)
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
        if not self.duplicates.examines(peer, connection, initial):
            self.welcome(peer, connection, initial)

    def asked(self, connection: ElectionConnection, sid: int) -> Talk | None:
        if self.admit_asker is None:
            connection.refuse("this server takes no questions")
            return None
        return self.admit_asker(connection, sid)

    def welcome(
        self, peer: ElectionPeer, connection: ElectionConnection, initial: election.Initial
    ) -> None:
        """Keep an accepted connection if `peer` has the higher ID; else connect back."""
        peer.failures, peer.not_before = 0, 0.0
        if peer.sid < self.settings.my_id and initial.sid != election.ANONYMOUS:
            peer.announced, peer.expected = initial.addresses, True
            if peer.announced and not is_loopback(connection.remote[0]):
                # Another machine's loopback address would lead back to this machine.
                peer.announced = tuple(one for one in peer.announced if not is_loopback(one[0]))
                if not peer.announced and peer.sid not in self._members:
                    peer.announced = (connection.address,)
            for old in filter(None, (peer.connection, peer.offer)):
                old.abort("the peer has connected again")
            if peer.sid in self._members and not connection.ended:
                connection.hold(peer)
            else:
                connection.abort("the server with the higher ID must open the connection")
            self._connect(peer)
            return
        self.settled(peer, connection)

    def settled(self, peer: ElectionPeer, connection: ElectionConnection) -> None:
        replaced = {peer.connection, peer.offer} - {connection}
        peer.connection, peer.offer = connection, None
        connection.peer, peer.heard = peer, b""
        connection.settled_at = self.loop.time()
        peer.dials.clear()
        peer.announced, peer.expected = (), False
        peer.failures, peer.not_before = 0, 0.0
        for old in filter(None, replaced):
            old.abort("another connection has replaced it")
        log.info("election.connected", per=peer.sid, sid=peer.sid, peer=connection.where)
        if peer.slot is None:
            peer.slot = peer.last
        connection.flush()

    def stalled(self, peer: ElectionPeer) -> None:
        if peer.connection is not None:
            peer.connection.is_suspect = True
        self._connect(peer)

    def received(self, peer: ElectionPeer, message: bytes) -> None:
        self._rejections.pop(peer.sid, None)
        if election.is_notification(message):
            peer.heard, peer.heard_at = message, self.loop.time()
        if message == election.PING:
            self.say(peer.sid, self.pong)
        elif len(message) == election.PONG_BYTES and message.startswith(election.PONG):
            if peer.pong is not None and not peer.pong.done():
                peer.pong.set_result(message)
        elif not self.duplicates.warned(peer, message):
            self.events.on_message(peer.sid, message)

    def opened(self, connection: ElectionConnection) -> None:
        self._entering.add(connection)
        self._connections.add(connection)

    def entered(self, connection: ElectionConnection) -> None:
        self._entering.discard(connection)

    def lost(self, connection: ElectionConnection) -> None:
        self._entering.discard(connection)
        self._connections.discard(connection)
        peer = connection.peer
        if peer is not None and connection.rejection:
            self._note_rejection(peer, connection.rejection)
        if peer is not None and peer.offer is connection:
            peer.offer = None
        if peer is None or peer.connection is not connection:
            return
        peer.connection = None
        log.info("election.disconnected", per=peer.sid, sid=peer.sid, reason=connection.reason)
        if peer.slot is not None or peer.expected:
            self._connect(peer)
        self._forget_stranger(peer)
