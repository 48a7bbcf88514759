"""The quorum port: the leader's listener and the learner's connection attempts.

member/network/ports.py starts and closes each `LearnerListener`. A learner connects
with `connect`, in several attempts, because the leader may not listen yet. A learner's new
connection replaces its old connection, which the core ends, unless two servers have the same ID
(duplicates.py). Source: `quorum/Leader.java` (`LearnerCnxAcceptor`), `quorum/Learner.java`
(`connectToLeader`) of Apache ZooKeeper; docs/development/quorum-protocol.md 2 and 16.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import DEFAULT_LIMIT, Malformed
from zkd.base.jute.election import ANONYMOUS
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet
from zkd.base.system.network import bind_code, show
from zkd.server.peer.wire import probes, sockets
from zkd.server.peer.wire.duplicates import Replacements, fit
from zkd.server.peer.wire.link import QUEUE_BYTES_MAX, Link, LinkEvents
from zkd.server.peer.wire.reachability import ANSWER_S
from zkd.server.peer.wire.sockets import Address, log

LINKS_MAX = 1024
"""The maximum number of learners that may be connected to a `LearnerListener`."""
UNKNOWN_MAX = 128
"""The maximum number of accepted connections that have not sent their first packet."""
REDIAL_S = 0.005
"""The initial pause in seconds between tries to connect to a leader that does not listen yet."""


@dataclass(frozen=True)
class LinkSettings:
    """Limits, timeouts and security of quorum connections. Times are seconds."""

    limit: int = DEFAULT_LIMIT
    """The maximum size of a packet's data: jute.maxbuffer plus jute.maxbuffer.extrasize."""
    queue_bytes_max: int = QUEUE_BYTES_MAX
    """The maximum bytes in a connection's send queue; above that, the connection is reset."""
    read_timeout_s: float = 20.0
    """The seconds without incoming data after which a new connection ends: initLimit ticks."""
    options: sockets.SocketOptions = field(default_factory=sockets.SocketOptions)
    security: sockets.Security = sockets.PLAIN


class HandshakeFailed(Exception):
    """A port has accepted the connection, but TLS or the login has failed."""


class LearnerEvents(LinkEvents, Protocol):
    """Receives the new learners of a quorum port, and the events of their connections."""

    def on_learner(self, link: Link) -> None:
        """Handle a new learner. `on_packets` follows with its first packet. A connection that fails
        before its first packet is only logged."""


class LearnerListener:
    """A listening port for learners. Closing it ends its links."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        settings: LinkSettings,
        events: LearnerEvents,
        addresses: Callable[[int], Sequence[Address]] = lambda sid: (),
        asked: Callable[[Link, Packet], None] = lambda link, _: link.abort("no answer"),
        pong: bytes = b"",
    ) -> None:
        """`addresses` returns a member's configured addresses. `asked` must answer and close each
        connection that begins with NEIGHBOUR, a member's request for this server's relay status.
        `pong` is the answer to probes, if the port takes any."""
        self.asked = asked
        self._pong = pong
        self.loop = loop
        self.addresses = addresses
        self.settings = settings
        self.events = events
        self.links: set[Link] = set()
        """The connections of admitted learners."""
        self._entering: set[Link] = set()
        self._learners: dict[int, _Learner] = {}
        """Only the IDs with an open connection, because anybody can claim any ID."""
        self._acceptor: sockets.Acceptor | None = None
        self._tasks = sockets.Tasks(loop)

    async def start(self, addresses: Sequence[Address], *, everywhere: bool = False) -> None:
        """Listen on the addresses; with `everywhere` (quorumListenOnAllIPs), on all interfaces.
        A second call moves the port, and keeps the links. Raises OperatorError if binding fails."""
        if self._acceptor is not None:
            await self._acceptor.close()
        try:
            socks = await sockets.bind(addresses, everywhere=everywhere)
        except OSError as e:
            raise OperatorError(
                f"cannot bind the quorum port: {e.strerror}",
                ", ".join(map(show, addresses)),
                "check that the address belongs to this machine and that the port is free",
                code=bind_code(e),
            ) from e
        self._acceptor = sockets.Acceptor(self.loop, socks, self.settings.options, self._accepted)

    @property
    def listening(self) -> list[Address]:
        return self._acceptor.addresses if self._acceptor else []

    def _accepted(self, sock: socket.socket, where: str) -> None:
        if len(self._entering) >= UNKNOWN_MAX or len(self.links) >= LINKS_MAX:
            log.warning("learner.too-many-connections", peer=where)
            sock.close()
            return
        self._tasks.spawn(self._admit(sock, where))

    async def _admit(self, sock: socket.socket, where: str) -> None:
        settings = self.settings
        make = settings.security.server_exchange
        link = Link(
            self.loop,
            _Entrance(self),
            where=where,
            limit=settings.limit,
            queue_bytes_max=settings.queue_bytes_max,
            exchange=make() if make else None,
            learner_first=True,
            read_timeout_s=settings.read_timeout_s,
        )
        self._entering.add(link)
        try:
            if self._pong and await probes.answered(self.loop, sock, self._pong):
                self._entering.discard(link)
            else:
                await sockets.adopt(self.loop, link, sock, settings.security, None)
        except OSError as e:
            self._entering.discard(link)
            log.warning("learner.refused", peer=where, reason=str(e) or "it has disconnected")
        except asyncio.CancelledError:  # without a transport, the link never reports its end
            if link.socket() is None:
                self._entering.discard(link)
            raise

    def entered(self, link: Link, packets: list[Packet]) -> None:
        """Handle the first packets of an accepted connection. Pass a request for the relay status
        (NEIGHBOUR) to `asked`. Admit a learner, first checking if another one has its server ID."""
        kind, _, data, _ = packets[0]
        if kind == Kind.NEIGHBOUR:
            self._entering.discard(link)
            link.events = _Ignored()
            self.asked(link, packets[0])
            return
        try:
            sid = None if kind == Kind.SIDE else LearnerInfo.read(data).sid
        except Malformed:  # the core answers it
            sid = None
        if sid is None or not 0 <= sid < ANONYMOUS:  # several observers may have no ID
            self._welcome(link, packets)
            return
        learner = self._learners.get(sid) or _Learner()
        old = learner.link
        self._keep(sid, learner, link)
        now = self.loop.time()
        stood_s = now - learner.since if old is not None and _host(old) != _host(link) else 0.0
        learner.since = now
        if old is None or old.closed or not learner.replacements.doubtful(now, stood_s):
            self._welcome(link, packets)
            return
        link.pause_reading()
        self._tasks.spawn(self._examine(sid, learner, old, link, packets))

    def _keep(self, sid: int, learner: _Learner, link: Link) -> None:
        """Make `link` the current connection of server ID `sid`, until it ends or is replaced."""
        self._learners[sid], learner.link = learner, link
        link.ended.add_done_callback(lambda _: self._forget(sid, link))

    def _forget(self, sid: int, link: Link) -> None:
        if sid in self._learners and self._learners[sid].link is link:
            del self._learners[sid]

    async def _examine(
        self, sid: int, learner: _Learner, old: Link, link: Link, packets: list[Packet]
    ) -> None:
        """Choose between two connections that claim server ID `sid`. Admit the new `link`, unless
        `old` is alive and is the only one of the two that comes from the ID's configured host."""
        if await old.works(ANSWER_S) and not old.closed:
            addresses = self.addresses(sid)
            fits = [await fit((_host(candidate), 0), addresses) for candidate in (old, link)]
            stays, goes = (old, link) if fits[0] > fits[1] else (link, old)
            if learner.replacements.due(self.loop.time()):
                log.error(
                    "learner.duplicate_id", per=sid, sid=sid, kept=stays.where, refused=goes.where
                )
            if stays is old:
                self._keep(sid, learner, old)
                link.abort("another server has the same server ID")
                return
        if not link.closed:
            link.resume_reading()
            self._welcome(link, packets)

    def _welcome(self, link: Link, packets: list[Packet]) -> None:
        self._entering.discard(link)
        self.links.add(link)
        log.info("learner.connected", peer=link.where)
        self.events.on_learner(link)
        if not link.closed:
            self.events.on_packets(link, packets)

    async def close(self, reason: str) -> None:
        """Free the port, and wait until all links have ended."""
        await self.free(reason)
        while self.links or self._entering:
            await asyncio.sleep(0.001)

    async def free(self, reason: str) -> None:
        """Stop listening and start closing all connections; unlike `close`, do not wait."""
        if self._acceptor is not None:
            await self._acceptor.close()
        await self._tasks.cancel()
        self._acceptor = None  # it refers to this listener, as the links do
        self._learners.clear()
        for link in list(self.links):
            link.close(reason)
        for link in list(self._entering):
            link.abort(reason)


class _Learner:
    """The current connection of one server ID, with its reconnections, to detect duplicates."""

    def __init__(self) -> None:
        self.link: Link | None = None
        self.since = 0.0
        self.replacements = Replacements()


def _host(link: Link) -> str:
    return link.where.rpartition(":")[0].strip("[]")


class _Ignored:
    """Discards the events of a connection that only asks whether this observer is a relay."""

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        pass

    def on_closed(self, link: Link, reason: str) -> None:
        pass


class _Entrance:
    """Passes a link's events to the listener, and to its owner once the learner is admitted."""

    def __init__(self, listener: LearnerListener) -> None:
        self.listener = listener

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        listener = self.listener
        if link in listener._entering:
            listener.entered(link, packets)
        else:
            listener.events.on_packets(link, packets)

    def on_closed(self, link: Link, reason: str) -> None:
        listener = self.listener
        if link in listener._entering:
            listener._entering.discard(link)
            log.warning("learner.refused", peer=link.where, reason=reason)
            return
        listener.links.discard(link)
        log.info("learner.disconnected", peer=link.where, reason=reason)
        listener.events.on_closed(link, reason)


async def connect(
    loop: asyncio.AbstractEventLoop,
    addresses: Sequence[Address],
    settings: LinkSettings,
    events: LinkEvents,
    *,
    within_s: float,
    tries: int = 5,
    pause_s: float = 0.1,
) -> Link:
    """Connect to a leader or an observer master, and return a link that is ready for packets. Makes
    up to `tries` attempts, `pause_s` apart, within `within_s`; then raises OSError."""
    end = loop.time() + within_s
    for attempt in range(1, tries + 1):
        next_at = loop.time() + (pause_s if attempt < tries else 0.0)
        try:
            async with asyncio.timeout_at(end):
                redial_s = attempt * REDIAL_S
                sock, address = await _dial(loop, addresses, settings, redial_s, next_at, end)
                return await _link(loop, sock, address, settings, events)
        except OSError as e:
            log.info("learner.connect-failed", attempt=attempt, reason=str(e) or "it timed out")
            if attempt == tries or max(next_at, loop.time()) >= end:
                raise
        await asyncio.sleep(next_at - loop.time())
    raise AssertionError("unreachable")


async def connect_once(
    loop: asyncio.AbstractEventLoop,
    addresses: Sequence[Address],
    settings: LinkSettings,
    events: LinkEvents,
    timeout_s: float,
) -> Link:
    """Like `connect`, but without retries or logging. Raises OSError or HandshakeFailed."""
    sock, address = await sockets.dial(loop, addresses, timeout_s, settings.options)
    try:
        return await _link(loop, sock, address, settings, events)
    except OSError as e:
        raise HandshakeFailed(str(e) or "it has disconnected") from e


async def _dial(
    loop: asyncio.AbstractEventLoop,
    addresses: Sequence[Address],
    settings: LinkSettings,
    redial_s: float,
    again_until: float,
    end: float,
) -> tuple[socket.socket, Address]:
    """Open a TCP connection by the loop time `end`. A new leader may not listen yet, so retry every
    `redial_s` seconds until the loop time `again_until`."""
    while True:
        try:
            return await sockets.dial(loop, addresses, end - loop.time(), settings.options)
        except OSError:
            if loop.time() + 2 * redial_s >= min(again_until, end):
                raise
        await asyncio.sleep(redial_s)


async def _link(
    loop: asyncio.AbstractEventLoop,
    sock: socket.socket,
    address: Address,
    settings: LinkSettings,
    events: LinkEvents,
) -> Link:
    host = address[0]
    make = settings.security.client_exchange
    inner = _Connecting(events)
    link = Link(
        loop,
        inner,
        where=sockets.other_side(sock),
        limit=settings.limit,
        queue_bytes_max=settings.queue_bytes_max,
        exchange=make(host) if make else None,
        read_timeout_s=settings.read_timeout_s,
    )
    link.dialed = address
    try:
        await sockets.adopt(loop, link, sock, settings.security, host)
        await asyncio.wait([link.ready])  # raising its exception here would form a cycle
    except asyncio.CancelledError:  # in `adopt`, uvloop does not call `connection_lost`
        link.abort("no longer needed")
        raise
    inner.established = link.ready.exception() is None
    if link.closed:
        raise ConnectionError(link.reason)
    return link


class _Connecting:
    """Forwards an outgoing link's events to `events`, but `on_closed` only after the login."""

    def __init__(self, events: LinkEvents) -> None:
        self.events = events
        self.established = False

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        self.events.on_packets(link, packets)

    def on_closed(self, link: Link, reason: str) -> None:
        if self.established:
            self.events.on_closed(link, reason)
