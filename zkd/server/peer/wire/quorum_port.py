"""The quorum port: the leader's listener and the learner's connection attempts.

The quorum port exists only while this server leads (and the observer master port only while it
follows): a `LearnerListener` is started and closed with the role. In a region it stays open
(member/relay_port.py). A learner connects by `connect`, in several attempts, since the leader may
not listen yet.
A learner that connects again takes the place of its older connection, which the core ends. If that
one still works, two servers have the same server ID: the log names both, and the one at the
configured address stays (election_duplicates.py does the same on the election port).
Source: `quorum/Leader.java` (`LearnerCnxAcceptor`), `quorum/Learner.java` (`connectToLeader`) of
Apache ZooKeeper; docs/development/quorum-protocol.md 2 and 16.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import DEFAULT_LIMIT, Malformed
from zkd.base.jute.election import ANONYMOUS
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet
from zkd.base.system.network import show
from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.election_claims import ANSWER_S, Replacements, fit
from zkd.server.peer.wire.link import QUEUE_BYTES_MAX, Link, LinkEvents
from zkd.server.peer.wire.sockets import Address, log

LINKS_MAX = 1024
UNKNOWN_MAX = 128
"""Connections that have not sent their first packet."""
REDIAL_S = 0.005
"""The pause before a port that does not listen yet is dialed again, in the first attempt."""


@dataclass(frozen=True)
class LinkSettings:
    """Limits, timeouts and security of the links. Times are seconds."""

    limit: int = DEFAULT_LIMIT
    """Longest data of a packet: jute.maxbuffer and its extra size."""
    queue_bytes_max: int = QUEUE_BYTES_MAX
    """A peer for which more waits is too slow."""
    read_timeout_s: float = 20.0
    """Until another is set: initLimit ticks."""
    options: sockets.SocketOptions = field(default_factory=sockets.SocketOptions)
    security: sockets.Security = sockets.PLAIN


class HandshakeFailed(Exception):
    """A port has accepted the connection, but TLS or the login has failed."""


class LearnerEvents(LinkEvents, Protocol):
    """What a listener reports beyond what its links do."""

    def on_learner(self, link: Link) -> None:
        """A learner has sent its first packet, which `on_packets` brings next. Of connections that
        do not come to that there is only a line in the log."""


class LearnerListener:
    """A port for learners. Its links end with it."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        settings: LinkSettings,
        events: LearnerEvents,
        addresses: Callable[[int], Sequence[Address]] = lambda sid: (),
        asked: Callable[[Link, Packet], None] = lambda link, _: link.abort("no answer"),
    ) -> None:
        """`addresses`: those that the configuration has for a member. `asked` gets each connection
        that begins with NEIGHBOUR, and ends it."""
        self.asked = asked
        self.loop = loop
        self.addresses = addresses
        self.settings = settings
        self.events = events
        self.links: set[Link] = set()
        """The learners, from their first packet on."""
        self._entering: set[Link] = set()
        self._learners: dict[int, _Learner] = {}
        self._acceptor: sockets.Acceptor | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self, addresses: Sequence[Address], *, everywhere: bool = False) -> None:
        """Listen on the addresses, or (quorumListenOnAllIPs) on their ports everywhere.
        OperatorError if a port cannot be had."""
        try:
            socks = await sockets.bind(addresses, everywhere=everywhere)
        except OSError as e:
            raise OperatorError(
                f"cannot bind the quorum port: {e.strerror}",
                ", ".join(map(show, addresses)),
                "check that the address belongs to this machine and that the port is free",
            ) from e
        self._acceptor = sockets.Acceptor(self.loop, socks, self.settings.options, self._accepted)

    @property
    def listening(self) -> list[Address]:
        """Where it listens."""
        return self._acceptor.addresses if self._acceptor else []

    def _accepted(self, sock: socket.socket, where: str) -> None:
        if len(self._entering) >= UNKNOWN_MAX or len(self.links) >= LINKS_MAX:
            log.warning("learner.too-many-connections", peer=where)
            sock.close()
            return
        self._spawn(self._admit(sock, where))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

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
            await sockets.adopt(self.loop, link, sock, settings.security, None)
        except OSError as e:
            self._entering.discard(link)
            log.warning("learner.refused", peer=where, reason=str(e) or "it has disconnected")
        except asyncio.CancelledError:  # without a transport, the link never reports its end
            if link.socket() is None:
                self._entering.discard(link)
            raise

    def entered(self, link: Link, packets: list[Packet]) -> None:
        """The first packet of a link has come: it is a learner's, perhaps with another one's
        number."""
        if packets[0][0] == Kind.NEIGHBOUR:
            self._entering.discard(link)
            link.events = _Ignored()
            self.asked(link, packets[0])
            return
        try:
            sid = None if packets[0][0] == Kind.SIDE else LearnerInfo.read(packets[0][2]).sid
        except Malformed:  # the core answers it
            sid = None
        if sid is None or not 0 <= sid < ANONYMOUS:  # observers without a number may be many
            self._welcome(link, packets)
            return
        learner = self._learners.setdefault(sid, _Learner())
        old, learner.link = learner.link, link
        now = self.loop.time()
        stood_s = now - learner.since if old is not None and _host(old) != _host(link) else 0.0
        learner.since = now
        if old is None or old.closed or not learner.replacements.doubtful(now, stood_s):
            self._welcome(link, packets)
            return
        link.pause_reading()
        self._spawn(self._examine(sid, old, link, packets))

    async def _examine(self, sid: int, old: Link, link: Link, packets: list[Packet]) -> None:
        """Find out whether two servers have this number, and which one to listen to."""
        if await old.works(ANSWER_S) and not old.closed:
            learner, addresses = self._learners[sid], self.addresses(sid)
            fits = [await fit((_host(one), 0), addresses) for one in (old, link)]
            stays, goes = (old, link) if fits[0] > fits[1] else (link, old)
            if learner.replacements.due(self.loop.time()):
                log.error(
                    "learner.duplicate_id", per=sid, sid=sid, kept=stays.where, refused=goes.where
                )
            if stays is old:
                learner.link = old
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
        """Free the port and end all links."""
        await self.free(reason)
        while self.links or self._entering:
            await asyncio.sleep(0.001)

    async def free(self, reason: str) -> None:
        """Free the port; links end when their peers have read what was sent."""
        if self._acceptor is not None:
            await self._acceptor.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._acceptor = None  # it refers to this listener, as the links do
        self._learners.clear()
        for link in list(self.links):
            link.close(reason)
        for link in list(self._entering):
            link.abort(reason)


class _Learner:
    """The newest link of a learner's number."""

    def __init__(self) -> None:
        self.link: Link | None = None
        self.since = 0.0
        self.replacements = Replacements()


def _host(link: Link) -> str:
    return link.where.rpartition(":")[0].strip("[]")


class _Ignored:
    """The events of a link that has sent all that is wanted of it."""

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        pass

    def on_closed(self, link: Link, reason: str) -> None:
        pass


class _Entrance:
    """The events of an accepted link: known to the listener's own events from its first packet."""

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
    """Connect to a leader (or observer master) at one of its addresses. A link that is ready for
    the first packet; OSError if there is none after `tries` attempts, `pause_s` apart, or
    `within_s`. An attempt that finds no listener dials again until the next one is due."""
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
    """One attempt of `connect`, which is not logged. Raises OSError or HandshakeFailed."""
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
    """A new leader begins to listen at about the time when its learners begin to dial."""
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
    inner.given = link.ready.exception() is None
    if link.closed:
        raise ConnectionError(link.reason)
    return link


class _Connecting:
    """The events of a link that is being made; one that fails reports none."""

    def __init__(self, events: LinkEvents) -> None:
        self.events = events
        self.given = False

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        self.events.on_packets(link, packets)

    def on_closed(self, link: Link, reason: str) -> None:
        if self.given:
            self.events.on_closed(link, reason)
