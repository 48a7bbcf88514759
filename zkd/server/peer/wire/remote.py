"""Quorum connections between zkd members of different regions: compression, resumable snapshots.

    leader:   LEADERINFO with an offer, if the learner has stated an identity and is remote
    learner:  ACKEPOCH with the accepted features, and its position in an unfinished snapshot

Neither side sends anything between these two packets, so both change the encoding at ACKEPOCH. The
core sees the usual protocol: this module adds the terms, and presents the packets of a snapshot as
one SNAP. "Leader" includes observer masters. A connection passes through this module only until its
learner is up to date.
Source: docs/development/quorum-protocol.md 20.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet, encode, name
from zkd.server.peer.wire import snapshot_spool
from zkd.server.peer.wire.history import PurgeHolds
from zkd.server.peer.wire.linger import Linger
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.progress import PROGRESS_S
from zkd.server.peer.wire.reachability import round_trip_s
from zkd.server.peer.wire.remote_packets import COMPRESSION, PARTS, Position, Terms
from zkd.server.peer.wire.snapshot_parts import Assembly
from zkd.server.peer.wire.snapshots import Received
from zkd.server.peer.wire.sockets import log
from zkd.tree.settings import TreeSettings

GREETINGS: Final = frozenset({Kind.LEADER_INFO, Kind.ACK_EPOCH})
"""The packets that `Remote.greet` sends."""


@dataclass(frozen=True)
class RemoteSettings:
    """The part of the configuration that connections between regions need."""

    is_remote: Callable[[int], bool]
    """Whether a server ID belongs to another region."""
    compress: bool
    data_dir: Path
    log_dir: Path
    tree: TreeSettings
    limit: int
    """The longest data of a packet."""
    stall_s: float
    """How long the child that writes a snapshot may stand still."""


@dataclass
class _Opening:
    """A connection whose learner is not up to date yet."""

    leads: bool
    sid: int | None = None
    """The server at the other end."""
    observes: bool = False
    """Whether the server at the other end has connected as an observer."""
    offered: int = 0
    terms: Terms | None = None
    """The answer in ACKEPOCH."""
    snapshot: deque[Packet] | None = None
    """From SNAPBEGIN on: the packets that have arrived and were not taken."""
    arrived: asyncio.Event = field(default_factory=asyncio.Event)


class Remote:
    """The connections of one member to other regions, and their unfinished snapshots."""

    def __init__(
        self, settings: RemoteSettings, counted: Callable[[int, int], None], holds: PurgeHolds
    ) -> None:
        """`counted`: see `Link.compress`."""
        self.opening: dict[Link, _Opening] = {}
        """The connections whose packets must pass through `received` and `greet`."""
        self._source: int | None = None
        """The server that has sent the last snapshot."""
        self.resumable_from: int | None = None
        """The server that can continue this learner's unfinished snapshot. It is forgotten at
        the next connection, because that server may refuse this learner."""
        self.agreed = False
        """Whether this learner's last leader has offered the features of this module."""
        self._settings = settings
        self._counted = counted
        self._features = PARTS | (COMPRESSION if settings.compress else 0)
        self._spools = snapshot_spool.Spools(
            settings.data_dir,
            settings.log_dir,
            holds,
            limit=settings.limit,
            stall_s=settings.stall_s,
        )
        self._assembly: Assembly | None = None
        self._expiry: asyncio.TimerHandle | None = None

    # -- negotiation ---------------------------------------------------------------------------

    def opened(self, link: Link, leader: int | None = None) -> None:
        """A connection was made to the server `leader`, or (None) accepted from a learner."""
        self.opening[link] = _Opening(leads=leader is None, sid=leader)
        if leader is not None:
            self.resumable_from = None
        link.ended.add_done_callback(lambda _: self.opening.pop(link, None))

    def greet(self, link: Link, packet: Packet, send: Callable[[bytes], None]) -> None:
        """Send the core's LEADERINFO or ACKEPOCH with the terms. `send` must flush the link."""
        opening = self.opening[link]
        kind, zxid, data, _ = packet
        if opening.leads:
            send(encode(kind, zxid, Terms(opening.offered).after(data)))
            return
        assembly = self._assembly
        position = None if assembly is None or assembly.failed else assembly.position
        terms = Terms(opening.offered & self._features, position)
        send(encode(kind, zxid, terms.after(data)))
        self._agree(link, opening, terms)

    def _agree(self, link: Link, opening: _Opening, terms: Terms) -> None:
        opening.terms = terms
        compressed = bool(terms.features & COMPRESSION)
        if compressed:
            link.compress(self._counted)
        log.info("quorum.remote", peer=link.where, sid=opening.sid, compressed=compressed)

    def received(self, link: Link, packets: list[Packet]) -> list[Packet]:
        """The packets that the core is to see, of a connection in `opening`."""
        opening = self.opening[link]
        try:
            if opening.leads:
                return self._from_learner(link, opening, packets)
            return self._from_leader(link, opening, packets)
        except Malformed as e:
            link.abort(str(e))
            return []

    def _from_learner(self, link: Link, opening: _Opening, packets: list[Packet]) -> list[Packet]:
        kind, _, data, _ = packets[0]
        if opening.sid is None:
            info = LearnerInfo(None) if kind == Kind.SIDE else LearnerInfo.read(data)
            if info.sid is not None and info.identity and self._settings.is_remote(info.sid):
                opening.sid, opening.offered = info.sid, self._features
                opening.observes = kind == Kind.OBSERVER_INFO
            else:
                del self.opening[link]
            return packets
        if opening.terms is None:
            terms = Terms.read(data if kind == Kind.ACK_EPOCH else None)
            if terms.features & ~opening.offered:
                raise Malformed("ACKEPOCH accepts features that were not offered")
            if terms.features & PARTS:
                self._agree(link, opening, terms)
            else:
                del self.opening[link]
            return packets
        others = [packet for packet in packets if packet[0] != Kind.SNAP_PROGRESS]
        if others:  # the ACK of NEWLEADER; the core refuses any other packet
            self._spools.delivered(opening.sid, link)
            if opening.observes:
                link.linger = Linger(round_trip_s(link.socket()))
            del self.opening[link]
        else:
            link.progressed()
        return others

    def _from_leader(self, link: Link, opening: _Opening, packets: list[Packet]) -> list[Packet]:
        kind, zxid, data, _ = packets[0]
        if opening.terms is None:
            opening.offered = Terms.read(data if kind == Kind.LEADER_INFO else None).features
            self.agreed = bool(opening.offered & PARTS)
            if not self.agreed:
                del self.opening[link]
            return packets
        if opening.snapshot is None and kind != Kind.SNAP_BEGIN:
            if kind == Kind.SNAP:
                raise Malformed("SNAP instead of SNAPBEGIN")
            self.discard_received()
            del self.opening[link]
            return packets
        link.pause_reading()
        if opening.snapshot is None:
            opening.snapshot = deque(packets)
            return [(Kind.SNAP, zxid, None, None)]
        opening.snapshot += packets
        opening.arrived.set()
        return []

    # -- snapshots, of a connection in `opening` -----------------------------------------------

    async def send_snapshot(self, link: Link) -> int:
        """The counterpart of `snapshots.send_snapshot`."""
        opening = self.opening.get(link)
        if opening is None or opening.sid is None or opening.terms is None:
            raise ConnectionError(link.reason)
        features, position = opening.terms
        compress = bool(features & COMPRESSION)
        return await self._spools.send(link, opening.sid, position, compress=compress)

    async def receive_snapshot(self, link: Link) -> list[Packet]:
        """The counterpart of `snapshots.receive_snapshot`; returns the packets that have
        followed. The tree remains this object's until `installing` or `discard_received`."""
        opening = self.opening.get(link)
        if opening is None or opening.snapshot is None:
            raise ConnectionError(link.reason)
        packets = opening.snapshot
        try:
            assembly = self._begin(link, opening.sid, packets.popleft())
            received = await self._assemble(link, opening, assembly)
        except BaseException as e:
            link.abort(f"the snapshot was not received: {e}")
            if not isinstance(e, ConnectionError):
                self.discard_received()
            if isinstance(e, Malformed):
                raise OperatorError(str(e)) from e
            raise
        sizes = {"nodes": received.nodes, "size": received.size, "peak": received.peak}
        seconds = round(link.loop.time() - assembly.began, 3)
        zxid = hex(received.zxid)
        log.info("snapshot.received", peer=link.where, zxid=zxid, seconds=seconds, **sizes)
        self.opening.pop(link, None)
        link.resume_reading()
        return list(packets)

    def _begin(self, link: Link, sid: int | None, packet: Packet) -> Assembly:
        """The snapshot that SNAPBEGIN names: the unfinished one, or a new one."""
        zxid, position = packet[1], Position.read(packet[2])
        settings, assembly, preferred = self._settings, self._assembly, sid
        if assembly is not None and (assembly.zxid, assembly.position) == (zxid, position):
            self._cancel_expiry()
            log.info("snapshot.resumed", peer=link.where, zxid=hex(zxid), offset=position.offset)
        elif position.offset:
            raise Malformed("SNAPBEGIN continues a snapshot that this server does not have")
        else:
            if assembly is not None and sid == self._source:
                preferred = None  # this server has failed to resume: its tree may be damaged
            self.discard_received()
            directories = settings.data_dir, settings.log_dir
            assembly = Assembly(position.id, zxid, directories, settings.tree, settings.limit)
        self._assembly, self._source, self.resumable_from = assembly, sid, preferred
        link.ended.add_done_callback(lambda _: self._keep(assembly, link.loop))
        return assembly

    async def _assemble(self, link: Link, opening: _Opening, assembly: Assembly) -> Received:
        """Pass the parts on, until the tree is complete or the child or the connection ends."""
        feeding = link.loop.create_task(self._feed(link, opening, assembly))
        try:
            awaited: set[asyncio.Future[Any]] = {feeding, assembly.outcome, link.ended}
            while not link.closed and not assembly.failed:
                if feeding.done():
                    feeding.result()
                    if assembly.outcome.done():
                        break
                _, awaited = await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)
        finally:
            feeding.cancel()
            await asyncio.gather(feeding, return_exceptions=True)
        if not assembly.outcome.cancelled() and assembly.outcome.done():
            outcome = assembly.outcome.result()
            if isinstance(outcome, OperatorError):
                raise outcome
            if not link.closed:
                return outcome
        raise ConnectionError(link.reason or "the snapshot was discarded")

    async def _feed(self, link: Link, opening: _Opening, assembly: Assembly) -> None:
        packets, reported = opening.snapshot, link.loop.time()
        assert packets is not None
        while True:
            while not packets:
                opening.arrived.clear()
                link.resume_reading()
                await opening.arrived.wait()
            kind, offset, part, _ = packets.popleft()
            if kind != Kind.SNAP_PART:
                raise Malformed(f"{name(kind)} within a snapshot")
            if offset != assembly.position.offset:
                raise Malformed(f"SNAPPART at byte {offset} instead of {assembly.position.offset}")
            await assembly.add(part)
            if part is None:
                return
            if part and link.loop.time() - reported > PROGRESS_S:
                reported = link.loop.time()
                link.send(encode(Kind.SNAP_PROGRESS, assembly.position.offset))

    def _keep(self, assembly: Assembly, loop: asyncio.AbstractEventLoop) -> None:
        if self._assembly is assembly:
            self._cancel_expiry()
            self._expiry = loop.call_later(snapshot_spool.KEEP_S, self.discard_received)

    def _cancel_expiry(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
            self._expiry = None

    def installing(self) -> None:
        """The received tree belongs to storage from now on."""
        self._cancel_expiry()
        self._assembly = self.resumable_from = None

    def discard_received(self) -> None:
        """Discard this learner's snapshot, if it has one that is not installed."""
        if self._assembly is not None:
            self._assembly.discard()
        self.installing()

    def clear(self) -> list[asyncio.Task[Any]]:
        """Discard all snapshots; returns the tasks that wait for the children."""
        tasks = [] if self._assembly is None else [self._assembly.outcome]
        self.discard_received()
        return [*tasks, *self._spools.clear()]
