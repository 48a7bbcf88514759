"""A learner's connections to its leader, observer master or relay: where to connect, and when."""

from __future__ import annotations

import asyncio
import random
from time import monotonic
from typing import Final

from zkd.config import Config
from zkd.config.derived import is_observer, reachable
from zkd.config.servers import ServerLine
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.network.links import QuorumLinks
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.quorum_port import LinkSettings, connect
from zkd.server.peer.wire.remote import Remote
from zkd.server.peer.wire.sockets import Address, Tasks
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState

FIRST_S: Final = 0.05
"""The pause before the first reconnection to a leader that has rejected this server."""
NO_ROOM_S: Final = 5.0
NO_ROOM_MAX_S: Final = 120.0
"""The first and the longest pause after a leader's snapshot has not fitted on the disk."""


class LeaderConnector:
    """Opens a learner's connections to its leader, observer master or relay."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        settings: LinkSettings,
        driver: Driver,
        links: QuorumLinks,
        remote: Remote,
        tasks: Tasks,
    ) -> None:
        self._loop = loop
        self._config = config
        self._settings = settings
        self._driver = driver
        self._links = links
        self._remote = remote
        self._tasks = tasks
        self._masters = Masters(config, random.Random())
        self._unlisted: dict[int, ServerLine] = {}
        """The server lines of leaders that are missing from this server's configuration."""
        tick_s = config.tick_time / 1000
        self.retry_delay = RetryDelay(tick_s, refused_s=config.init_limit * tick_s / 2)
        self.learner_master = -1
        """The ID of the leader, observer master or relay to which this server last connected."""

    def members_changed(self) -> None:
        self._masters = Masters(self._config, random.Random())

    def addresses(self, sid: int) -> list[Address]:
        """Return the addresses of a server's quorum port; empty for an unknown server."""
        line = reachable(self._config).servers.get(sid) or self._unlisted.get(sid)
        return [(a.host, a.quorum_port) for a in line.addresses] if line is not None else []

    def candidates(self, leader: int) -> tuple[dict[Address, int], float]:
        """Return the addresses to connect to, each with its server ID, and the seconds to wait
        first. An observer uses the observer masters, if any. A follower always uses the leader."""
        core = self._driver.core
        if self._masters and core is not None and core.server_state is ServerState.OBSERVING:
            return self._masters.next(leader, self._remote.resumable_from)
        return dict.fromkeys(self.addresses(leader), leader), 0.0

    def connect(self, output: o.Connect) -> None:
        if output.line is not None:
            self._unlisted[output.sid] = output.line
        self._tasks.spawn(self._connect(output.sid, self._links.role_number, relay=output.relay))

    async def _connect(self, sid: int, role: int, *, relay: bool) -> None:
        config = self._config
        await asyncio.sleep(self.retry_delay.pause_s(sid))
        if role != self._links.role_number:
            return
        if relay:  # a relay is near, and has just answered
            servers, pause_s = dict.fromkeys(self.addresses(sid), sid), 0.0
            within_s = config.sync_limit * config.tick_time / 2000
        else:
            servers, pause_s = self.candidates(sid)
            within_s = config.connect_to_learner_master_limit * config.tick_time / 1000
        if pause_s:
            await asyncio.sleep(pause_s)
        link = await self._dial(list(servers), role, within_s, tries=5)
        if link is not None:
            self.retry_delay.connected(sid)
            self.learner_master = servers[link.dialed]
            if config.regions:
                self._remote.opened(link, self.learner_master)
            self._driver.feed(i.Connected(self._links.add(link)))

    def connect_side(self, output: o.ConnectSide) -> None:
        main = self._links.by_number.get(output.conn)
        if main is not None:
            self._tasks.spawn(self._connect_side(main.dialed, self._links.role_number))

    async def _connect_side(self, address: Address, role: int) -> None:
        """Open a second connection to `address`, for reports of active sessions. Try only once,
        because the main connection has just succeeded, and the reports wait meanwhile."""
        within_s = self._config.sync_limit * self._config.tick_time / 2000
        link = await self._dial([address], role, within_s, tries=1)
        if link is not None:
            self._driver.feed(i.Connected(self._links.add(link)))

    async def _dial(
        self, addresses: list[Address], role: int, within_s: float, *, tries: int
    ) -> Link | None:
        """Connect to one of the addresses; None if the role has ended or the attempts fail. A
        failure is reported to the Zab core."""
        try:
            link = await connect(
                self._loop,
                addresses,
                self._settings,
                self._links,
                within_s=within_s,
                tries=tries,
                pause_s=self._config.leader_connect_delay_during_retry / 1000,
            )
        except OSError as e:
            if role == self._links.role_number:
                self._driver.feed(i.ConnectFailed(str(e) or "the connection attempt timed out"))
            return None
        if role != self._links.role_number:
            link.abort("the role has ended")
            return None
        return link


class Masters:
    """The voters that an observer tries in turn as observer masters. Falsy if there are none."""

    def __init__(self, config: Config, rng: random.Random) -> None:
        port = config.observer_master_port
        voters = reachable(config).voters() if port and is_observer(config) else []
        self._rng = rng
        self._delay_s = config.observer_reconnect_delay / 1000
        self._all = [
            (line.id, [(address.host, port) for address in line.addresses]) for line in voters
        ]
        self._rng.shuffle(self._all)
        self._tried = 0

    def __bool__(self) -> bool:
        return bool(self._all)

    def next(self, leader: int, first: int | None = None) -> tuple[dict[Address, int], float]:
        """Return the observer masters' addresses with their server IDs, and the seconds to wait.
        Each call starts the list one master later, and asks for a wait only after all had a turn.
        Server `first` is put in front. The leader is left out: its observer master port is
        closed."""
        at = self._tried % len(self._all)
        pause_s = self._rng.random() * self._delay_s if self._tried and not at else 0.0
        self._tried += 1
        order = self._all[at:] + self._all[:at]
        order.sort(key=lambda master: master[0] != first)
        masters = [master for master in order if master[0] != leader] or order
        return {address: sid for sid, addresses in masters for address in addresses}, pause_s


class RetryDelay:
    """Computes the growing pause before reconnecting to a leader that has rejected this server. A
    rejection can persist, for example over an epoch conflict or an unknown configuration. Without a
    pause, the same election and rejection would repeat and keep both servers busy."""

    def __init__(self, longest_s: float, refused_s: float = 0.0) -> None:
        """Set the longest pause: `longest_s`, or `refused_s` after a permanent rejection."""
        self._longest_s = longest_s
        self._refused_s = max(longest_s, refused_s)
        self._refused_by: int | None = None
        self._leader: int | None = None
        self._times = 0
        self._no_room_s = self._no_room_until = 0.0

    def connected(self, leader: int) -> None:
        """Note a connection to `leader`. It counts as rejected until `kept` reports success."""
        self._times = self._times + 1 if leader == self._leader else 1
        self._leader = leader

    def refused(self, leader: int) -> None:
        """Note that this leader will reject this server until an operator intervenes."""
        self._refused_by = leader

    def lacked_room(self) -> None:
        """Note that the leader's snapshot has not fitted. The leader would send all of it again, so
        the next attempt waits, even if an election comes in between."""
        self._no_room_s = min(max(NO_ROOM_S, 2 * self._no_room_s), NO_ROOM_MAX_S)
        self._no_room_until = monotonic() + self._no_room_s

    def kept(self) -> None:
        """Reset the pause, because the leader has accepted this server."""
        self._times = 0
        self._refused_by = None
        self._no_room_s = self._no_room_until = 0.0

    def pause_s(self, leader: int) -> float:
        """Return the pause before connecting to a leader, which doubles with each rejection."""
        if leader != self._leader or not self._times:
            return 0.0
        longest_s = self._refused_s if leader == self._refused_by else self._longest_s
        pause_s = min(float(FIRST_S * (1 << min(self._times - 1, 16))), longest_s)
        return max(pause_s, self._no_room_until - monotonic())
