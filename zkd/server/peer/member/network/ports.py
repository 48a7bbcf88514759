"""The ports on which a member accepts learners.

A voter's quorum port is open in every role, so that the others can test it before this server must
lead. So is the quorum port of a member of a region (docs/development/zab.md). The observer
master port is open while this server follows.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from zkd.base.attempts import Attempts
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import RELAYED_VERSION, Status
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet, encode
from zkd.config import Config
from zkd.server.peer.member import settings
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.network.links import QuorumLinks
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.quorum_port import (
    HandshakeFailed,
    LearnerListener,
    LinkSettings,
    connect_once,
)
from zkd.server.peer.wire.sockets import Address, Tasks, log
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.leading.leader import Leader
from zkd.zab.learning.learner import Learner

BIND_AGAIN_S: Final = 0.5
LEADS_WITHIN_S: Final = 0.5
"""How long a learner that has finished its election early may wait for this server to lead."""


class LearnerPorts:
    """Opens and closes the listeners for learners as roles begin and end."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        link_settings: LinkSettings,
        driver: Driver,
        links: QuorumLinks,
        addresses: Callable[[int], Sequence[Address]],
        tasks: Tasks,
        pong: bytes,
    ) -> None:
        """Start with all ports closed. `addresses` returns a member's quorum port addresses.
        `pong` is the answer to probes."""
        self._loop = loop
        self._config = config
        self._settings = link_settings
        self._driver = driver
        self._links = links
        self._addresses = addresses
        self._tasks = tasks
        self.quorum = QuorumPort(loop, config, driver, link_settings, links, addresses, tasks, pong)
        self.binds = self.quorum.binds
        self._has_neighbors = self._stays_open = False
        self._listener: LearnerListener | None = None
        self._own_addresses: Callable[[Config], list[Address]] = settings.quorum_addresses
        """Returns the addresses on which the present role listens."""
        self._last_change: asyncio.Task[None] | None = None
        """The latest task that opens or closes a port. The next one waits for it to finish."""

    def update(self) -> None:
        """Open the quorum port if this server votes in the configuration in force."""
        config = self._config
        votes = any(line.id == config.my_id for line in config.membership.voters())
        self._stays_open = self._has_neighbors or (votes and settings.owns_quorum_port(config))
        if self._stays_open:
            self.quorum.open(self._last_change)

    def listen_as_leader(self) -> None:
        if self.quorum.opened:
            self.quorum.leads()
        else:
            self._open(settings.quorum_addresses, self._settings)

    def listen_as_observer_master(self) -> None:
        config = self._config
        self._links.serve_observers()
        limited = settings.master_link_settings(config, self._settings.security)
        self._open(settings.master_addresses, limited)

    def listen_for_neighbors(self) -> None:
        """Open the quorum port if this learner's region has other members, which may connect."""
        role = self._driver.core.role if self._driver.core is not None else None
        if isinstance(role, Learner) and role.neighbors is not None:
            self._has_neighbors = True
            self.update()

    def move(self) -> None:
        """Move the open ports to this server's present addresses. Learners stay connected."""
        self.quorum.move()
        if self._last_change is not None:
            work = self._move(self._links.role_number, self._last_change)
            self._last_change = self._tasks.spawn(work)

    def tick(self) -> None:
        """Close the quorum port of a server that has lost its vote, once it serves as a learner."""
        if self.quorum.opened and not self._stays_open:
            core = self._driver.core
            if core is not None and core.serving and isinstance(core.role, Learner):
                self._last_change = self._tasks.spawn(self.quorum.free(self._last_change))

    def role_over(self) -> None:
        """Close the listening port of the role that has ended. A `QuorumPort` stays open."""
        self.quorum.role_over()
        if self._last_change is not None:
            self._last_change = self._tasks.spawn(self._free(self._last_change))

    async def close(self) -> None:
        if self._listener is not None:
            await self._listener.close("the server is shutting down")
        await self.quorum.close()

    def _open(self, addresses: Callable[[Config], list[Address]], link: LinkSettings) -> None:
        self._own_addresses = addresses
        work = self._listen(link, self._links.role_number, self._last_change)
        self._last_change = self._tasks.spawn(work)

    async def _listen(
        self, link: LinkSettings, role: int, before: asyncio.Task[None] | None
    ) -> None:
        if before is not None:
            await asyncio.wait([before])
        listener = LearnerListener(self._loop, link, self._links, self._addresses)
        await self._bind(listener, role)
        if role != self._links.role_number:
            await listener.close("the role has ended")
        else:
            self._listener = listener

    async def _bind(self, listener: LearnerListener, role: int) -> None:
        """Try to listen on this server's present addresses, for as long as the role lasts."""
        while role == self._links.role_number:
            addresses = self._own_addresses(self._config)
            try:
                await listener.start(addresses, everywhere=self._config.quorum_listen_on_all_ips)
                self.binds.clear()
                return
            except OperatorError as e:
                self.binds.failed(e.what)
                log.error("quorum.bind_failed", **e.fields())
            await asyncio.sleep(BIND_AGAIN_S)

    async def _move(self, role: int, before: asyncio.Task[None]) -> None:
        await asyncio.wait([before])
        if self._listener is not None:
            await self._bind(self._listener, role)

    async def _free(self, before: asyncio.Task[None]) -> None:
        await asyncio.wait([before])
        listener, self._listener = self._listener, None
        if listener is not None:
            await listener.free("the role has ended")


class QuorumPort:
    """A quorum port that stays open between roles, so that other members can probe it, or ask for
    this server's status, at any time. It admits a learner only if the role can feed it."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        driver: Driver,
        link_settings: LinkSettings,
        links: QuorumLinks,
        addresses: Callable[[int], Sequence[Address]],
        tasks: Tasks,
        pong: bytes,
    ) -> None:
        self._loop = loop
        self._config = config
        self._driver = driver
        self._settings = link_settings
        self._links = links
        self._addresses = addresses
        self._tasks = tasks
        self.opened = False
        self.binds = Attempts()
        """The failures to listen for learners, in any role."""
        self._opening: asyncio.Task[None] | None = None
        self._tried = asyncio.Event()
        """Set after the first attempt to bind the port, whether that succeeded or failed."""
        self._listener = LearnerListener(loop, link_settings, self, addresses, self._asked, pong)
        self._waiting: dict[Link, list[Packet]] = {}
        """The incoming connections not admitted yet, each with the packets received so far."""
        self._askers: dict[int, Link] = {}
        self._tags = itertools.count(1)
        self._questions: set[asyncio.Task[None]] = set()
        self._rejected: set[int] = set()
        """The IDs of the region's members whose failed handshake has been logged."""

    # -- the port ------------------------------------------------------------------------------

    def open(self, before: asyncio.Task[None] | None) -> None:
        """Listen, once the task `before` has ended."""
        if not self.opened:
            self.opened = True
            self._opening = self._tasks.spawn(self._listen(before))

    def move(self) -> None:
        """If the port is open, bind it again at this server's present addresses."""
        if self._opening is not None and self.opened:
            self._opening.cancel()
            self._tried.clear()
            self._opening = self._tasks.spawn(self._listen(self._opening))

    def free(self, before: asyncio.Task[None] | None) -> Coroutine[Any, Any, None]:
        """Stop listening. Return a coroutine that closes the port after the task `before`."""
        assert self._opening is not None
        self.opened = False
        self._opening.cancel()
        return self._free([task for task in (before, self._opening) if task is not None])

    async def _free(self, tasks: list[asyncio.Task[None]]) -> None:
        await asyncio.wait(tasks)
        await self._listener.free("this server no longer votes")

    async def _listen(self, before: asyncio.Task[None] | None) -> None:
        if before is not None:
            await asyncio.wait([before])
        config = self._config
        while True:
            try:
                addresses = settings.quorum_addresses(config)
                await self._listener.start(addresses, everywhere=config.quorum_listen_on_all_ips)
                self.binds.clear()
                return
            except OperatorError as e:
                self.binds.failed(e.what)
                if not self._tried.is_set():
                    log.error("quorum.bind_failed", **e.fields())
            finally:
                self._tried.set()
            await asyncio.sleep(BIND_AGAIN_S)

    async def close(self) -> None:
        await self._listener.close("the server is shutting down")

    def leads(self) -> None:
        """Admit the learners that have waited for this server to become the leader."""
        for link in list(self._waiting):
            self._admit(link)

    def on_learner(self, link: Link) -> None:
        self._waiting[link] = []

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        held = self._waiting.get(link)
        if held is None:
            self._links.on_packets(link, packets)
            return
        held += packets
        if self._is_taken(held[0]):
            self._admit(link)
        elif len(held) == len(packets):
            link.pause_reading()
            self._loop.call_later(LEADS_WITHIN_S, self._refuse, link)

    def on_closed(self, link: Link, reason: str) -> None:
        if self._waiting.pop(link, None) is None:
            self._links.on_closed(link, reason)

    def _is_taken(self, first: Packet) -> bool:
        """Return whether the current role accepts a connection that begins with this packet."""
        role = self._driver.core.role if self._driver.core is not None else None
        if role is None or isinstance(role, Leader):
            return role is not None
        if role.master is None or not role.master.relay:
            return False
        kind, _, data, _ = first
        try:
            return kind == Kind.SIDE or LearnerInfo.read(data).protocol_version == RELAYED_VERSION
        except Malformed:
            return False

    def _admit(self, link: Link) -> None:
        packets = self._waiting.pop(link)
        link.resume_reading()
        self._links.on_learner(link)
        self._links.on_packets(link, packets)

    def _refuse(self, link: Link) -> None:
        if link in self._waiting:
            link.abort("this server is neither its leader nor its relay")

    # -- questions -----------------------------------------------------------------------------

    def _asked(self, link: Link, packet: Packet) -> None:
        status = _status_in(packet)
        if status is None or self._driver.core is None:
            link.abort("no answer")
            return
        tag = next(self._tags)
        self._askers[tag] = link
        link.ended.add_done_callback(lambda _: self._askers.pop(tag, None))
        self._driver.feed(i.NeighborAsks(tag, status))

    def answer(self, output: o.AnswerNeighbor) -> None:
        link = self._askers.get(output.tag)
        if link is not None:
            link.put(encode(Kind.NEIGHBOUR, 0, output.status.encode()))
            link.close("answered")

    def ask(self, output: o.AskNeighbor) -> None:
        task = self._tasks.spawn(self._ask(output.sid, output.status))
        self._questions.add(task)
        task.add_done_callback(self._questions.discard)

    async def _ask(self, sid: int, own: Status) -> None:
        """Exchange statuses with region member `sid`, from which the Zab core chooses the relay.
        This server opens its port first, so that of two servers asking each other, one succeeds."""
        if self.opened:
            await self._tried.wait()
        within_s = self._config.sync_limit * self._config.tick_time / 1000
        events, status = _Answer(), None
        try:
            async with asyncio.timeout(within_s):
                addresses = self._addresses(sid)
                link = await connect_once(self._loop, addresses, self._settings, events, within_s)
                try:
                    link.put(encode(Kind.NEIGHBOUR, 0, own.encode()))
                    link.flush()
                    await events.done.wait()
                finally:
                    link.abort("answered")
            self._rejected.discard(sid)
        except HandshakeFailed as e:
            if sid not in self._rejected:
                self._rejected.add(sid)
                log.warning("region.handshake_failed", sid=sid, reason=str(e))
        except OSError as e:
            log.debug("region.no_answer", sid=sid, reason=str(e) or "it timed out")
        if events.status is not None and events.status.sid == sid:
            status = events.status
        self._driver.feed(i.NeighborAnswered(sid, status))

    def role_over(self) -> None:
        """Cancel the status requests to the region's other members, at the end of a role."""
        for task in self._questions:
            task.cancel()


def _status_in(packet: Packet) -> Status | None:
    kind, _, data, _ = packet
    try:
        return Status.read(data) if kind == Kind.NEIGHBOUR else None
    except Malformed:
        return None


class _Answer:
    """Receives the reply to a status request sent to another member of the region."""

    def __init__(self) -> None:
        self.status: Status | None = None
        self.done = asyncio.Event()

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        self.status = _status_in(packets[0])
        self.done.set()

    def on_closed(self, link: Link, reason: str) -> None:
        self.done.set()
