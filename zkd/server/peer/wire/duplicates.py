"""Detects two servers that claim the same server ID.

As in Apache ZooKeeper, a server's new connection replaces its old one, which is usually dead. But
if the old connection still answers a TCP keep-alive probe, two servers have the ID.

The connection from the configured address is then kept, or else the newer connection. The log names
both addresses. On the election port (`Duplicates`), both servers also get a warning for their own
logs. The quorum port applies the same rules (quorum_port.py).
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from math import inf
from struct import Struct
from typing import Final, Protocol

from zkd.base.jute.election import Initial
from zkd.base.system import lookups
from zkd.base.system.network import is_local, show
from zkd.server.peer.wire.election_connection import (
    ElectionConnection,
    ElectionPeer,
    ElectionPortSettings,
)
from zkd.server.peer.wire.sockets import Address, Tasks, log

REASON = "another server has the same server ID"


STOOD_S: Final = 2.0
"""If a server ID reconnects while its connection is older than these seconds, two servers may have
that ID. Younger connections are also replaced when two starting servers dial each other."""
OFTEN: Final = 3
"""More reconnections of one server ID within OFTEN_S seconds start a check for a duplicate ID."""
OFTEN_S: Final = 60.0
NAME_AGAIN_S: Final = 60.0
"""The minimum seconds between two log entries about the same duplicate server ID."""
SHOWN_S: Final = 1.5 * NAME_AGAIN_S
"""For how long the status names a second server with this server's ID."""
RESOLVE_S: Final = 2.0
NOT, HOST, EXACT = 0, 1, 2
"""How an address matches the configured ones: not at all, by host only, or by host and port."""

_WARNING: Final = Struct(">4s16sH")
_MARK: Final = b"twin"


def encode_warning(other: Address) -> bytes:
    """Encode the warning that the server at `other` has the receiver's server ID. It is shorter
    than any notification, so Apache ZooKeeper logs and drops it."""
    ip = ip_address(other[0].partition("%")[0])
    packed = ip if isinstance(ip, IPv6Address) else IPv6Address(f"::ffff:{ip}")
    return _WARNING.pack(_MARK, packed.packed, other[1])


def read_warning(message: bytes) -> Address | None:
    """Return the address in a warning of a duplicate server ID; None for any other message."""
    if len(message) != _WARNING.size or message[:4] != _MARK:
        return None
    _, packed, port = _WARNING.unpack(message)
    ip = IPv6Address(packed)
    return str(ip.ipv4_mapped or ip), port


class Replacements:
    """Records when one server ID has reconnected while still connected, to detect duplicates."""

    def __init__(self) -> None:
        self._times: list[float] = []
        self.named_at = -inf
        self.checking = False
        """Whether the election port is checking if two servers use this server ID."""

    def due(self, now: float) -> bool:
        """Return whether to log the duplicate ID now: True at most once every NAME_AGAIN_S."""
        if now - self.named_at < NAME_AGAIN_S:
            return False
        self.named_at = now
        return True

    def doubtful(self, now: float, stood_s: float) -> bool:
        """Record that a new connection replaces one that is `stood_s` seconds old. Return whether
        to suspect a duplicate server ID."""
        self._times = [time for time in self._times if now - time < OFTEN_S]
        self._times.append(now)
        return stood_s > STOOD_S or len(self._times) > OFTEN


async def fit(address: Address, configured: Iterable[Address]) -> int:
    """Compare an address with `configured`: EXACT (host and port match), HOST (only) or NOT."""
    best = NOT
    for candidate in configured:
        with suppress(OSError):
            places = await asyncio.wait_for(lookups.resolve(*candidate), RESOLVE_S)
            if any(place.host == address[0] for place in places):
                best = max(best, EXACT if candidate[1] == address[1] else HOST)
    return best


class DuplicatesPort(Protocol):
    """The part of `ElectionNet` that `Duplicates` uses."""

    @property
    def connections(self) -> Collection[ElectionConnection]:
        """The election port's open connections, including those in their handshake."""

    def addresses(self, sid: int) -> Sequence[Address]:
        """Return a member's election addresses; empty for a server that is in no configuration."""

    @property
    def tasks(self) -> Tasks:
        """The port's background tasks, which are canceled when it closes."""

    async def open(self, peer: ElectionPeer, addresses: Sequence[Address]) -> ElectionConnection:
        """Connect to one of the addresses and complete the handshake. Raises OSError."""

    def welcome(self, peer: ElectionPeer, connection: ElectionConnection, initial: Initial) -> None:
        """Accept `connection` as coming from `peer`, and end that server's old connection."""


class Duplicates:
    """Detects servers with the same ID on the election port, and warns them."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, settings: ElectionPortSettings, port: DuplicatesPort
    ) -> None:
        self._loop = loop
        self._port = port
        self._my_id = settings.my_id
        self._dial_s = settings.connect_timeout_s + settings.handshake_timeout_s
        """The longest time from a server's attempt to connect until the end of the handshake."""
        self.replacements: defaultdict[int, Replacements] = defaultdict(Replacements)
        """The recent reconnections of each member, by server ID."""
        self._finding, self._found_at = "", 0.0

    def recent(self) -> str:
        """Return the sign of another server with this server's ID, if there is a recent one."""
        return self._finding if self._loop.time() < self._found_at + SHOWN_S else ""

    def examines(self, peer: ElectionPeer, new: ElectionConnection, initial: Initial) -> bool:
        """Check in the background for two servers with one ID if `new` replaces an old or often
        replaced connection of `peer`. Return False if no check applies: the caller admits `new`."""
        old, now = peer.connection, self._loop.time()
        if old is None or old.same_server(new) or not self._port.addresses(peer.sid):
            return False
        if not new.address[0]:  # the connection has already ended
            return False
        replacements = self.replacements[peer.sid]
        if replacements.checking:
            new.abort("another connection from this server is being checked")
            return True
        if not replacements.doubtful(now, now - old.settled_at):
            return False
        replacements.checking = True
        new.wait()
        self._port.tasks.spawn(self._examine(peer, old, new, initial))
        return True

    async def _examine(
        self, peer: ElectionPeer, old: ElectionConnection, new: ElectionConnection, initial: Initial
    ) -> None:
        stays, replacements = new, self.replacements[peer.sid]
        try:
            fits = await asyncio.gather(self._fit(peer.sid, old), self._fit(peer.sid, new))
            two = min(fits) < EXACT  # otherwise one server has both addresses
            if two and await old.works() and peer.connection is old:
                stays = old if fits[0] > fits[1] else new
                if not self._may_be_late(peer, old, new) and replacements.due(self._loop.time()):
                    await self._name_both(peer, old, new, stays)
        finally:
            replacements.checking = False
        if stays is old:
            new.abort(REASON)
        elif new.ended and peer.sid > self._my_id:
            return
        else:  # this server connects back to a lower ID, even if `new` has ended
            self._port.welcome(peer, new, initial)
            new.stop_waiting()

    def _may_be_late(
        self, peer: ElectionPeer, old: ElectionConnection, new: ElectionConnection
    ) -> bool:
        """Whether one server may have begun `new` before this server reached it with `old`. The
        hosts prove nothing then: behind a NAT, a server connects from another address than the one
        that it is reached at. A second server keeps connecting, and is reported later."""
        is_dialed = peer.sid < self._my_id
        is_recent = self._loop.time() - old.settled_at < self._dial_s
        return is_dialed and is_recent and old.address[1] == new.address[1]

    async def _fit(self, sid: int, connection: ElectionConnection) -> int:
        return await fit(connection.address, self._port.addresses(sid))

    async def _name_both(
        self,
        peer: ElectionPeer,
        old: ElectionConnection,
        new: ElectionConnection,
        stays: ElectionConnection,
    ) -> None:
        goes = new if stays is old else old
        kept, refused = show(stays.address), show(goes.address)
        log.error("election.duplicate_id", per=peer.sid, sid=peer.sid, kept=kept, refused=refused)
        to_old, to_new = map(encode_warning, (new.address, old.address))
        if stays is old:
            old.say(to_old)
        else:
            old.say_last(to_old, REASON)
            peer.connection = None
        if peer.sid < self._my_id:
            await self._warn_there(peer.sid, new.address, to_new)
        elif stays is old:
            new.say_last(to_new, REASON)
        else:
            new.say(to_new)

    async def _warn_there(self, sid: int, address: Address, warning: bytes) -> None:
        """Warn the server at `address` that another server also has its ID, `sid`. This opens a new
        connection, because Apache ZooKeeper and zkd 1.3.0 do not read from one to a higher ID."""
        try:
            connection = await self._port.open(ElectionPeer(sid), [address])
        except OSError:
            return
        connection.say_last(warning, "it has been warned")

    def warned(self, peer: ElectionPeer, message: bytes) -> bool:
        """If `message` warns that another server has this server's ID, log it and return True."""
        other = read_warning(message)
        if other is not None:
            self._name_other(other, peer.sid)
        return other is not None

    def of_this_server(self, connection: ElectionConnection) -> None:
        """Log the cause of an accepted connection that claims this server's own ID: either this
        server has reached itself at another member's address, or another server has the ID."""
        for own in self._port.connections:
            if own.peer is not None and own.local == connection.remote:
                sid, address = own.peer.sid, show(own.address)
                log.error("election.reached_itself", per=sid, sid=sid, address=address)
                return
        self._name_other(connection.address, self._my_id)

    def _name_other(self, other: Address, seen_by: int) -> None:
        sid = self._my_id
        self._finding = f"another server also has the ID {sid}: correct its or this server's myid"
        self._found_at = self._loop.time()
        log.error("election.duplicate_id", per=sid, sid=sid, other=show(other), seen_by=seen_by)

    async def check_own_address(self, addresses: Sequence[Address]) -> None:
        """Log if none of this server's configured election addresses is an address of this machine.
        That is normal behind a NAT, but may also mean that `myid` was copied by mistake."""
        for address in addresses:
            try:
                places = await lookups.resolve(*address)
            except OSError:
                return
            if any(map(is_local, places)):
                return
        where = ", ".join(map(show, addresses))
        log.info("election.not_own_address", sid=self._my_id, address=where)
