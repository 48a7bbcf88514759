"""Quorum connections between zkd members of different regions: compression, resumable snapshots.

    leader:   LEADERINFO offers these features to a zkd learner in another region
    learner:  ACKEPOCH accepts features, and says how much of a snapshot the learner already has

Neither side sends anything between these two packets, so both start compression at ACKEPOCH. The
Zab core sees the usual protocol, with one SNAP for a whole snapshot. "Leader" includes observer
masters. A connection passes through this module only until its learner is up to date. Source:
docs/development/quorum-protocol.md 20.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from struct import Struct
from typing import Any, Final, NamedTuple

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import PACKET_KIND, Kind, LearnerInfo, Packet, encode, name
from zkd.server.peer.wire import resumable
from zkd.server.peer.wire.compression import Linger
from zkd.server.peer.wire.history import PROGRESS_S, PurgeHolds
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.reachability import round_trip_s
from zkd.server.peer.wire.resumable import Assembly, SnapshotPosition
from zkd.server.peer.wire.snapshots import ReceivedTree, SnapshotSettings
from zkd.server.peer.wire.sockets import log

GREETINGS: Final = frozenset({Kind.LEADER_INFO, Kind.ACK_EPOCH})
"""The packets in which leader and learner negotiate compression and resumable snapshots."""


PARTS: Final = 1
"""The feature bit for snapshots that are sent in parts and can be resumed."""
COMPRESSION: Final = 2
"""The feature bit for compressing the connection after ACKEPOCH, snapshots included."""

_TAG: Final = b"zkdR"
_AFTER: Final = 4
"""The offset of zkd's feature bits in LEADERINFO and ACKEPOCH, after Apache ZooKeeper's int."""
_FEATURES: Final = Struct(">4sI")


class Terms(NamedTuple):
    """The features (compression, resumable snapshots) negotiated in LEADERINFO and ACKEPOCH."""

    features: int
    position: SnapshotPosition | None = None
    """In ACKEPOCH: how much of a snapshot the learner already has."""

    def after(self, data: bytes | None) -> bytes:
        """Return the `data` of LEADERINFO or ACKEPOCH with this tuple's encoding appended."""
        position = b"" if self.position is None else self.position.encode()
        return (data or b"") + _FEATURES.pack(_TAG, self.features) + position

    @classmethod
    def read(cls, data: bytes | None) -> Terms:
        """Decode the features, if any, in the data of LEADERINFO or ACKEPOCH. Raises Malformed."""
        added = (data or b"")[_AFTER:]
        if len(added) < _FEATURES.size or not added.startswith(_TAG):
            return cls(0)
        rest = added[_FEATURES.size :]
        return cls(_FEATURES.unpack_from(added)[1], SnapshotPosition.read(rest) if rest else None)


@dataclass(frozen=True)
class RemoteSettings:
    """The part of the configuration that connections between regions need."""

    is_remote: Callable[[int], bool]
    """Returns whether a server ID belongs to another region."""
    compress: bool
    snapshots: SnapshotSettings


@dataclass
class _Opening:
    """The negotiation and snapshot state of a connection whose learner is not up to date yet."""

    leads: bool
    sid: int | None = None
    """The ID of the server at the other end; None until it is known."""
    observes: bool = False
    """Whether the server at the other end has connected as an observer."""
    offered: int = 0
    """The bits of the features (compression, resumable snapshots) offered in LEADERINFO."""
    terms: Terms | None = None
    """The features that the learner has accepted in ACKEPOCH; None until then."""
    snapshot: deque[Packet] | None = None
    """The queue of received, unhandled packets of a resumable snapshot; None before SNAPBEGIN."""
    arrived: asyncio.Event = field(default_factory=asyncio.Event)


class Remote:
    """Negotiates compression with members in other regions, and transfers resumable snapshots."""

    def __init__(
        self, settings: RemoteSettings, counted: Callable[[int, int], None], holds: PurgeHolds
    ) -> None:
        """`counted` is called with the plain and the compressed size of all compressed output."""
        self.opening: dict[Link, _Opening] = {}
        """The links in negotiation or a snapshot transfer; pass their packets to `received`."""
        self._source: int | None = None
        """The ID of the server that last sent this learner a resumable snapshot."""
        self.resumable_from: int | None = None
        """The ID of the server to connect to first, because it can resume this learner's snapshot.
        Cleared at the next connection, so that a server that refuses is not preferred forever."""
        self.agreed = False
        """Whether this learner's last leader offered resumable snapshots."""
        self._settings = settings
        self._counted = counted
        self._features = PARTS | (COMPRESSION if settings.compress else 0)
        self._spools = resumable.Spools(settings.snapshots, holds)
        self._assembly: Assembly | None = None
        self._expiry: asyncio.TimerHandle | None = None

    # -- negotiation ---------------------------------------------------------------------------

    def opened(self, link: Link, leader: int | None = None) -> None:
        """Track a new link: to the server with the ID `leader`, or from a learner if None."""
        self.opening[link] = _Opening(leads=leader is None, sid=leader)
        if leader is not None:
            self.resumable_from = None
        link.ended.add_done_callback(lambda _: self.opening.pop(link, None))

    def greet(self, link: Link, packet: Packet, send: Callable[[bytes], None]) -> None:
        """Send LEADERINFO with the features offered (compression, resumable snapshots), or ACKEPOCH
        with those accepted. `send` must flush, because compression may start right afterward."""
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
        """Handle the packets of a link that is negotiating compression or transferring a resumable
        snapshot. Return the packets that the Zab core must see."""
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
        others = [packet for packet in packets if packet[PACKET_KIND] != Kind.SNAP_PROGRESS]
        if others:  # the ACK of NEWLEADER; the core refuses any other packet
            self._spools.delivered(opening.sid, link)
            if opening.observes:
                link.writer.linger = Linger(round_trip_s(link.socket()))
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
        """Queue a snapshot in parts for a learner, resuming one if possible, and return its zxid.
        Raises OperatorError or OSError."""
        opening = self.opening.get(link)
        if opening is None or opening.sid is None or opening.terms is None:
            raise ConnectionError(link.reason)
        features, position = opening.terms
        compress = bool(features & COMPRESSION)
        return await self._spools.send(link, opening.sid, position, compress=compress)

    async def receive_snapshot(self, link: Link) -> list[Packet]:
        """Receive a resumable snapshot, and return the packets that follow it. The caller must then
        keep the new tree file (`installing`) or remove it (`discard_received`)."""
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
        received.totals.log("snapshot.received", link, received.zxid, assembly.began)
        self.opening.pop(link, None)
        link.resume_reading()
        return list(packets)

    def _begin(self, link: Link, sid: int | None, packet: Packet) -> Assembly:
        """Handle SNAPBEGIN: return the unfinished snapshot that it resumes, or start a new one."""
        _, zxid, data, _ = packet
        position, assembly, preferred = SnapshotPosition.read(data), self._assembly, sid
        if assembly is not None and (assembly.zxid, assembly.position) == (zxid, position):
            self._cancel_expiry()
            log.info("snapshot.resumed", peer=link.where, zxid=hex(zxid), offset=position.offset)
        elif position.offset:
            raise Malformed("SNAPBEGIN continues a snapshot that this server does not have")
        else:
            if assembly is not None and sid == self._source:
                preferred = None  # this server has failed to resume: its tree may be damaged
            self.discard_received()
            assembly = Assembly(position.id, zxid, self._settings.snapshots)
        self._assembly, self._source, self.resumable_from = assembly, sid, preferred
        link.ended.add_done_callback(lambda _: self._keep(assembly, link.loop))
        return assembly

    async def _assemble(self, link: Link, opening: _Opening, assembly: Assembly) -> ReceivedTree:
        """Pass a snapshot's parts to the process that stores it, and return the complete tree.
        Raises OperatorError if that process fails, and ConnectionError if the connection ends."""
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
            self._expiry = loop.call_later(resumable.KEEP_S, self.discard_received)

    def _cancel_expiry(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
            self._expiry = None

    def installing(self) -> None:
        """Stop tracking the received snapshot, but keep its tree file for storage to install."""
        self._cancel_expiry()
        self._assembly = self.resumable_from = None

    def discard_received(self) -> None:
        """Discard this learner's snapshot, if it has one that is not installed."""
        if self._assembly is not None:
            self._assembly.discard()
        self.installing()

    def clear(self) -> list[asyncio.Task[Any]]:
        """Discard all snapshots in transfer; return the tasks that await their child processes."""
        tasks = [] if self._assembly is None else [self._assembly.outcome]
        self.discard_received()
        return [*tasks, *self._spools.clear()]
