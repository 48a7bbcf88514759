"""Detection of two servers that claim the same server ID on this server's election port.

A server that connects again has usually lost its old connection, or its whole machine, and the new
connection takes the place of the old one. This is the rule of Apache ZooKeeper, and it also serves
a server that has moved to another address. There are two servers if the old connection still works:
the kernel at its other end is asked by a keep-alive probe, which no server notices.

Then the connection stays whose address is the configured address. If that does not decide, the
newer one stays. The log names both addresses, and both servers are warned, so that their logs name
the other one too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Coroutine, Sequence
from typing import Any, Protocol

from zkd.base.jute.election import Initial
from zkd.base.system import lookups
from zkd.base.system.network import is_local, show
from zkd.server.peer.wire import election_claims as claims
from zkd.server.peer.wire.election_connection import ElectionConnection, ElectionPeer
from zkd.server.peer.wire.election_settings import ElectionSettings
from zkd.server.peer.wire.sockets import Address, log

REASON = "another server has the same server ID"


class Port(Protocol):
    """What finding duplicates needs of the election port."""

    @property
    def connections(self) -> Collection[ElectionConnection]:
        """All of them, whoever the peer is."""

    def addresses(self, sid: int) -> Sequence[Address]:
        """Where the configurations have a member's election port; none for a stranger."""

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Do this beside everything else."""

    async def open(self, peer: ElectionPeer, addresses: Sequence[Address]) -> ElectionConnection:
        """Connect to one of these addresses. OSError."""

    def welcome(self, peer: ElectionPeer, connection: ElectionConnection, initial: Initial) -> None:
        """Take an accepted connection as the peer's newest one."""


class Duplicates:
    """Finds servers that say they have the same server ID, and warns them."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, settings: ElectionSettings, port: Port
    ) -> None:
        self._loop = loop
        self._settings = settings
        self._port = port
        self._my_id = settings.my_id

    def examines(self, peer: ElectionPeer, new: ElectionConnection, initial: Initial) -> bool:
        """Whether `new` has to wait until it is known if two servers have the number of `peer`."""
        old, now = peer.connection, self._loop.time()
        if old is None or old.same_server(new) or not self._port.addresses(peer.sid):
            return False
        if not new.address[0]:  # it has gone already
            return False
        if peer.examined:
            new.abort("another connection from this server is being checked")
            return True
        if not peer.replacements.doubtful(now, now - old.settled_at):
            return False
        peer.examined = True
        new.wait()
        self._port.spawn(self._examine(peer, old, new, initial))
        return True

    async def _examine(
        self, peer: ElectionPeer, old: ElectionConnection, new: ElectionConnection, initial: Initial
    ) -> None:
        stays = new
        try:
            fits = await asyncio.gather(self._fit(peer.sid, old), self._fit(peer.sid, new))
            two = min(fits) < claims.EXACT  # else it is one server with two addresses
            if two and await old.works() and peer.connection is old:
                stays = old if fits[0] > fits[1] else new
                if peer.replacements.due(self._loop.time()):
                    await self._name_both(peer, old, new, stays)
        finally:
            peer.examined = False
        if stays is old:
            new.abort(REASON)
        elif new.ended and peer.sid > self._my_id:
            return
        else:  # a smaller one is connected to from here, whatever becomes of its own connection
            self._port.welcome(peer, new, initial)
            new.stop_waiting()

    async def _fit(self, sid: int, connection: ElectionConnection) -> int:
        return await claims.fit(connection.address, self._port.addresses(sid))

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
        to_old, to_new = map(claims.encode_warning, (new.address, old.address))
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
        """Warn a server that does not read from the connection that it has opened."""
        try:
            connection = await self._port.open(ElectionPeer(sid), [address])
        except OSError:
            return
        connection.say_last(warning, "it has been warned")

    def warned(self, peer: ElectionPeer, message: bytes) -> bool:
        """Whether this message of `peer` is a warning that another server has this one's number."""
        other = claims.read_warning(message)
        if other is not None:
            self._name_other(other, peer.sid)
        return other is not None

    def of_this_server(self, connection: ElectionConnection) -> None:
        """An accepted connection has the number of this server: it is this server's own, because
        another member's address leads here, or another server's address does."""
        for own in self._port.connections:
            if own.peer is not None and own.local == connection.remote:
                sid, address = own.peer.sid, show(own.address)
                log.error("election.reached_itself", per=sid, sid=sid, address=address)
                return
        self._name_other(connection.address, self._my_id)

    def _name_other(self, other: Address, seen_by: int) -> None:
        sid = self._my_id
        log.error("election.duplicate_id", per=sid, sid=sid, other=show(other), seen_by=seen_by)

    async def look_for_own_address(self) -> None:
        """Say so if the configuration has this server at an address of another machine. That is
        right behind a NAT, and wrong if `myid` was copied."""
        addresses = self._settings.addresses
        for address in addresses:
            try:
                found = await lookups.resolve(*address)
            except OSError:
                return
            if any(map(is_local, found)):
                return
        where = ", ".join(map(show, addresses))
        log.info("election.not_own_address", sid=self._my_id, address=where)
