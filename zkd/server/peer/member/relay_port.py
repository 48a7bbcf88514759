"""The quorum port of a member that shares a stream with its region, and its questions to others.

The port opens with the first role that has neighbours, and stays open between roles. It answers
the neighbours' questions at any time. Other connections go on to `Network` if the present role
takes them. See docs/development/regions.md. The successor in a handover
(`zkd/zab/leading/handover.py`) opens the port in the same way, for a limited time.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import RELAYED_VERSION, Status
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet, encode
from zkd.server.peer.member import settings
from zkd.server.peer.wire.quorum_port import (
    HandshakeFailed,
    LearnerEvents,
    LearnerListener,
    LinkSettings,
    connect_once,
)
from zkd.telemetry import logs
from zkd.zab import inputs as i
from zkd.zab.leading.leader import Leader

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.server.peer.member.driver import Driver
    from zkd.server.peer.wire.link import Link
    from zkd.server.peer.wire.sockets import Address
    from zkd.zab import outputs as o

BIND_AGAIN_S: Final = 0.5
LEADS_WITHIN_S: Final = 0.5
"""A learner may know before this server that this server leads. Its connection waits this long."""


class RelayPort:
    """Carries out `AskNeighbor` and `AnswerNeighbor`, and admits the connections of the port."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        driver: Driver,
        link_settings: LinkSettings,
        network: LearnerEvents,
        addresses: Callable[[int], Sequence[Address]],
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        """`addresses`: the quorum port of a member. `spawn` starts a task that ends with the
        process."""
        self._loop = loop
        self._config = config
        self._driver = driver
        self._settings = link_settings
        self._network = network
        self._addresses = addresses
        self._spawn = spawn
        self.opened = False
        self._until = 0.0
        self._opening: asyncio.Task[None] | None = None
        self._tried = asyncio.Event()
        """Set when the port listens, or has failed to."""
        self._listener = LearnerListener(loop, link_settings, self, addresses, self._asked)
        self._waiting: dict[Link, list[Packet]] = {}
        """Connections that no role has taken yet, with their packets."""
        self._askers: dict[int, Link] = {}
        self._tags = itertools.count(1)
        self._questions: set[asyncio.Task[None]] = set()
        self._rejected: set[int] = set()
        """The neighbours whose failed handshake has been logged."""

    # -- the port ------------------------------------------------------------------------------

    def open(self, before: asyncio.Task[None] | None, until: float = math.inf) -> None:
        """Listen from now on. `before`: the task that frees the port of an earlier role."""
        self._until = max(self._until, until)
        if not self.opened:
            self.opened = True
            self._opening = self._spawn(self._listen(before))

    def is_expired(self, now: float) -> bool:
        """Whether the port is open for longer than it was asked to be."""
        return self.opened and now > self._until

    def free(self, before: asyncio.Task[None] | None) -> Coroutine[Any, Any, None]:
        """Stop listening. The result ends when the port is free and `before` has ended."""
        assert self._opening is not None
        self.opened = False
        self._opening.cancel()
        return self._free([task for task in (before, self._opening) if task is not None])

    async def _free(self, tasks: list[asyncio.Task[None]]) -> None:
        await asyncio.wait(tasks)
        await self._listener.free("the handover is over")

    async def _listen(self, before: asyncio.Task[None] | None) -> None:
        if before is not None:
            await asyncio.wait([before])
        config = self._config
        while True:
            try:
                addresses = settings.quorum_addresses(config)
                await self._listener.start(addresses, everywhere=config.quorum_listen_on_all_ips)
                return
            except OperatorError as e:
                if not self._tried.is_set():
                    logs.get("peer").error("quorum.bind_failed", what=e.what, where=e.where)
            finally:
                self._tried.set()
            await asyncio.sleep(BIND_AGAIN_S)

    async def close(self) -> None:
        await self._listener.close("the server is shutting down")

    def leads(self) -> None:
        """This server has become the leader: pass on the learners that have waited for that."""
        for link in list(self._waiting):
            self._pass_on(link)

    def on_learner(self, link: Link) -> None:
        self._waiting[link] = []

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        held = self._waiting.get(link)
        if held is None:
            self._network.on_packets(link, packets)
            return
        held += packets
        if self._is_taken(held[0]):
            self._pass_on(link)
        elif len(held) == len(packets):
            link.pause_reading()
            self._loop.call_later(LEADS_WITHIN_S, self._refuse, link)

    def on_closed(self, link: Link, reason: str) -> None:
        if self._waiting.pop(link, None) is None:
            self._network.on_closed(link, reason)

    def _is_taken(self, first: Packet) -> bool:
        """Whether the present role takes a connection that begins with this packet."""
        role = self._driver.core.role if self._driver.core is not None else None
        if role is None or isinstance(role, Leader):
            return role is not None
        if role.master is None or not role.master.relay:
            return False
        try:
            return first[0] == Kind.SIDE or (
                LearnerInfo.read(first[2]).protocol_version == RELAYED_VERSION
            )
        except Malformed:
            return False

    def _pass_on(self, link: Link) -> None:
        packets = self._waiting.pop(link)
        link.resume_reading()
        self._network.on_learner(link)
        self._network.on_packets(link, packets)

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
        task = self._spawn(self._ask(output.sid, output.status))
        self._questions.add(task)
        task.add_done_callback(self._questions.discard)

    async def _ask(self, sid: int, own: Status) -> None:
        """This server listens first. So of two that ask at once, at least one is heard."""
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
                logs.get("peer").warning("region.handshake_failed", sid=sid, reason=str(e))
        except OSError as e:
            logs.get("peer").debug("region.no_answer", sid=sid, reason=str(e) or "it timed out")
        if events.status is not None and events.status.sid == sid:
            status = events.status
        self._driver.feed(i.NeighborAnswered(sid, status))

    def role_over(self) -> None:
        """Drop the questions of the role."""
        for task in self._questions:
            task.cancel()


def _status_in(packet: Packet) -> Status | None:
    try:
        return Status.read(packet[2]) if packet[0] == Kind.NEIGHBOUR else None
    except Malformed:
        return None


class _Answer:
    """The events of a question's connection."""

    def __init__(self) -> None:
        self.status: Status | None = None
        self.done = asyncio.Event()

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        self.status = _status_in(packets[0])
        self.done.set()

    def on_closed(self, link: Link, reason: str) -> None:
        self.done.set()
