"""The core's network driver, which numbers connections and encodes packets once for `wire/`.

    links: the connections of the present role, by number; what comes of others is dropped

A number is never given twice. After a SNAP nothing of its connection is handed in before the
snapshot has been received. The quorum port is open while this server leads, the observer master
port while it follows and has one. In a region, and for the successor in a handover,
`relay_port.py` keeps the quorum port open.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from collections.abc import Callable, Coroutine, Iterable, Iterator
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute import election as votes
from zkd.base.jute import quorum
from zkd.base.jute.quorum import Kind, Packet, encode
from zkd.config.derived import reachable
from zkd.config.servers import ServerLine
from zkd.server.peer.member import lag, settings
from zkd.server.peer.member.packet_log import PacketLog
from zkd.server.peer.member.relay_port import BIND_AGAIN_S, RelayPort
from zkd.server.peer.member.retry_delay import RetryDelay
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.server.peer.wire.history import PurgeHolds, TransferProgress, history
from zkd.server.peer.wire.link import Link, LinkWriter
from zkd.server.peer.wire.quorum_port import LearnerListener, LinkSettings, connect
from zkd.server.peer.wire.reachability import ReachabilityCheck, Watched
from zkd.server.peer.wire.remote import GREETINGS, Remote
from zkd.server.peer.wire.snapshots import (
    STALL_S,
    SnapshotSettings,
    receive_snapshot,
    send_snapshot,
)
from zkd.server.peer.wire.sockets import Address
from zkd.storage.files import tree_path
from zkd.storage.treefile.generation import remove_tree
from zkd.telemetry import logs
from zkd.zab import identities
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.leading.leader import Leader
from zkd.zab.leading.learner_handler import HandlerPhase, relayed
from zkd.zab.learning.learner import Learner

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.server.peer.member.configurations import Configurations
    from zkd.server.peer.member.driver import Driver
    from zkd.server.peer.member.metrics import MemberMetrics
    from zkd.server.peer.member.service import Service
    from zkd.server.peer.member.sessions import MemberSessions
    from zkd.telemetry.logs import Log
    from zkd.tree.settings import TreeSettings
    from zkd.zab.peer import QuorumPeer

LOOK_AT_LEARNERS_S = 0.25
PART_WITHIN_S = 0.5
"""A server that stops waits so long for those that it led."""
STATES = frozenset(ServerState)

_WAYS = frozenset({Kind.DIFF, Kind.TRUNC, Kind.SNAP})
_DIFFS = frozenset({Kind.DIFF, Kind.TRUNC})


class Network:
    """Carries out those outputs of the core that concern other servers, and feeds it."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        configurations: Configurations,
        log: Log,
        driver: Driver,
        service: Service,
        sessions: MemberSessions,
        tree_settings: TreeSettings,
        metrics: MemberMetrics,
        failed: Callable[[BaseException], None],
        needed: Callable[[int], None],
    ) -> None:
        """`failed`: this process cannot go on, and why. `needed`: see `PurgeHolds`. OperatorError
        if something that secures connections is missing."""
        self._loop = loop
        self._config = config
        self._configurations = configurations
        self._log = log
        self._driver = driver
        self._service = service
        self._sessions = sessions
        self._tree_settings = tree_settings
        self._metrics = metrics
        self._failed = failed
        self.links: dict[int, Link] = {}
        self._numbers: dict[Link, int] = {}
        self._unflushed: list[Link] = []
        self.on_unsent: Callable[[Exception], None] = lambda _: None
        """Gets the error that has kept a snapshot or transactions from a learner."""
        self._held: dict[int, list[list[Packet]]] = {}
        """What comes behind a SNAP, by connection."""
        self._counter = itertools.count(1)
        self._role = 0
        """The number of the role. Work that was begun in an earlier role is dropped."""
        self._received: int | None = None
        """The generation of a snapshot that was received and is not installed."""
        self._listener: LearnerListener | None = None
        self._listening: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self._masters = settings.Masters(config, random.Random())
        self.learner_master = -1
        """The server that brings this learner up to date: the leader, or an observer master."""
        self._others: dict[int, ServerLine] = {}
        """Leaders that the files do not name."""
        self._watch: ReachabilityCheck | None = None
        init_s = config.init_limit * config.tick_time / 1000
        self.retry_delay = RetryDelay(config.tick_time / 1000, refused_s=init_s / 2)
        sync_ms = config.sync_limit * config.tick_time
        self._joined: set[int] = set()
        self._lagging = lag.LagMonitor(sync_ms // 2, settings.QUORUM_QUEUE_BYTES_MAX // 4)
        self._look_at = 0.0
        tracked = config.message_tracker_enabled
        self._tracker = PacketLog(log, config.message_tracker_buffer_size) if tracked else None
        self._master = False
        """Observers are served by this follower."""
        self._closing: dict[Link, float] = {}
        """Links that this server has ended, and when."""
        self._security = security = settings.security(config, self._loop)
        self.link_settings = settings.link_settings(config, security)
        self.relay_port = RelayPort(
            loop, config, driver, self.link_settings, self, self._addresses, self.spawn
        )
        self._stall_s = max(STALL_S, init_s)
        """How long the stream of a snapshot may stand still."""
        self._snapshots = SnapshotSettings(
            config.data_dir,
            config.data_log_dir,
            tree_settings,
            self.link_settings.limit,
            self._stall_s,
        )
        remote = settings.remote_settings(config, self._snapshots)
        self.holds = PurgeHolds(needed)
        self.remote = Remote(remote, metrics.compressed, self.holds)
        self.election = ElectionNet(
            self._loop,
            settings.election_settings(config, security),
            settings.election_addresses(configurations.servers()),
            self,
            random.Random(),
        )

        check_ms = settings.reachability_ms(config)
        if check_ms is not None:
            self._watch = ReachabilityCheck(self._loop, check_ms, self._connections)

    def members_changed(self) -> None:
        """Use the addresses of the present configuration from the next connection on."""
        servers = self._configurations.servers()
        self.election.set_members(settings.election_addresses(servers))
        self._masters = settings.Masters(self._config, random.Random())

    def _connections(self) -> Iterable[Watched]:
        return (*self.links.values(), *self.election.connections)

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Do this beside everything else. What it raises ends the process."""
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._failed(error)

    # -- elections -----------------------------------------------------------------------------

    def on_message(self, sid: int, message: bytes) -> None:
        """A notification, or a message about a silent leader."""
        doubt = votes.Doubt.read(message)
        if doubt is not None:
            self._driver.feed(i.Doubted(sid, doubt))
            return
        said = votes.Notification.read(message)
        if said is None or said.state not in STATES:
            return
        state = ServerState(said.state)
        try:
            config, identity = identities.split(said.config)
        except ValueError as fault:
            self._log.warning(
                "quorum.warning", what=f"server {sid}: invalid ensemble identity: {fault}"
            )
            return
        vote = (said.leader, said.zxid, said.round, said.peer_epoch, config, said.version)
        roll_call = identities.announces_roll_call(said.config)
        self._driver.feed(i.Notified(sid, Notification(state, *vote, identity, roll_call)))

    def notify(self, output: o.Notify) -> None:
        said = output.notification
        vote = (said.state, said.leader, said.zxid, said.round, said.peer_epoch)
        config = identities.before(said.config, said.identity, roll_call=said.roll_call)
        message = votes.Notification(*vote, said.version, config).encode()
        self.election.send(output.to_sid, message)

    def doubt(self, output: o.SendDoubt) -> None:
        self.election.say(output.to_sid, output.doubt.encode())

    # -- connections ---------------------------------------------------------------------------

    def _number(self, link: Link) -> int:
        number = next(self._counter)
        self.links[number] = link
        self._numbers[link] = number
        return number

    def on_learner(self, link: Link) -> None:
        """A learner has connected here."""
        if self._config.regions:
            self.remote.opened(link)
        self._driver.feed(i.Accepted(self._number(link)))

    def on_packets(self, link: Link, packets: list[Packet]) -> None:
        """Something has come."""
        number = self._numbers.get(link)
        if number is None:
            return
        if self._tracker is not None:
            self._tracker.received(link, packets)
        if link in self.remote.opening:
            packets = self.remote.received(link, packets)
            if not packets:
                return
        held = self._held.get(number)
        if held is not None:
            held.append(packets)
            return
        if not self._service.begun:
            self._tell_way(packets)
        if self._metrics.latencies.proposed_at is not None:
            self._time_acks(number, packets)
        if not self._master:
            self._driver.feed(i.Received(number, packets))
            return
        began = monotonic()
        self._driver.feed(i.Received(number, packets))
        if packets[0][0] == Kind.PROPOSAL:
            self._metrics.taken_in(monotonic() - began)

    def _time_acks(self, number: int, packets: list[Packet]) -> None:
        core = self._driver.core
        if core is None or not isinstance(core.role, Leader):
            return
        link = core.role.handlers.get(number)
        if link is not None and link.sid is not None and not link.observer:
            followers = sum(not one.observer for one in core.role.handlers.values())
            self._metrics.latencies.acknowledged(link.sid, packets, followers)

    def _tell_way(self, packets: list[Packet]) -> None:
        """Log how the leader brings this server up to date; nothing else of the log says so."""
        for kind, zxid, _, _ in packets:
            if kind in _WAYS:
                way, at = quorum.name(kind), hex(zxid)
                self._log.info("member.synchronising", by=way, zxid=at)

    def on_closed(self, link: Link, reason: str) -> None:
        """A connection has ended."""
        if self._tracker is not None:
            self._tracker.closed(link, reason)
        if link in self._closing:
            self._metrics.link_closed(monotonic() - self._closing.pop(link))
        number = self._numbers.pop(link, None)
        if number is not None:
            del self.links[number]
            self._driver.feed(i.Disconnected(number, reason))

    def connect(self, output: o.Connect) -> None:
        if output.line is not None:
            self._others[output.sid] = output.line
        self.spawn(self._connect(output.sid, self._role, relay=output.relay))

    async def _connect(self, sid: int, role: int, *, relay: bool) -> None:
        config = self._config
        await asyncio.sleep(self.retry_delay.pause_s(sid))
        if role != self._role:
            return
        within_s = config.connect_to_learner_master_limit * config.tick_time / 1000
        if relay:  # it is near, and has just answered
            servers, pause_s = dict.fromkeys(self._addresses(sid), sid), 0.0
            within_s = config.sync_limit * config.tick_time / 2000
        else:
            servers, pause_s = self.whom_to_ask(sid)
        try:
            if pause_s:
                await asyncio.sleep(pause_s)
            link = await connect(
                self._loop,
                list(servers),
                self.link_settings,
                self,
                within_s=within_s,
                pause_s=config.leader_connect_delay_during_retry / 1000,
            )
        except OSError as e:
            if role == self._role:
                self._driver.feed(i.ConnectFailed(str(e) or "the connection attempt timed out"))
            return
        if role != self._role:
            link.abort("the role has ended")
        else:
            self.retry_delay.connected(sid)
            self.learner_master = servers[link.dialed]
            if config.regions:
                self.remote.opened(link, self.learner_master)
            self._driver.feed(i.Connected(self._number(link)))

    def connect_side(self, output: o.ConnectSide) -> None:
        main = self.links.get(output.conn)
        if main is not None:
            self.spawn(self._connect_side(main.dialed, self._role))

    async def _connect_side(self, address: Address, role: int) -> None:
        """One attempt, at the address that has just worked. No session is reported meanwhile."""
        within_s = self._config.sync_limit * self._config.tick_time / 2000
        try:
            link = await connect(
                self._loop, [address], self.link_settings, self, within_s=within_s, tries=1
            )
        except OSError as e:
            if role == self._role:
                self._driver.feed(i.ConnectFailed(str(e) or "the connection attempt timed out"))
            return
        if role != self._role:
            link.abort("the role has ended")
        else:
            self._driver.feed(i.Connected(self._number(link)))

    def notice_long_packets(self) -> None:
        """A packet may take longer than syncLimit on a slow line: its first bytes count, too."""
        for number, link in list(self.links.items()):
            if link.unfinished:
                link.unfinished = False
                self._driver.feed(i.Receiving(number))

    def whom_to_ask(self, leader: int) -> tuple[dict[Address, int], float]:
        """Where this learner can be brought up to date, by whom, and how long to wait first: by an
        observer master if this server observes, and there are any. A leader needs to hear its
        followers, also one that is an observer by the files of this server."""
        core = self._driver.core
        if self._masters and core is not None and core.server_state is ServerState.OBSERVING:
            return self._masters.next(leader, self.remote.resumable_from)
        return dict.fromkeys(self._addresses(leader), leader), 0.0

    def _addresses(self, sid: int) -> list[Address]:
        """The quorum port of a server."""
        line = reachable(self._config).servers.get(sid) or self._others.get(sid)
        return [(a.host, a.quorum_port) for a in line.addresses] if line is not None else []

    def close(self, output: o.Close, *, logged: bool = False) -> None:
        """`logged`: the log has the reason already."""
        link = self.links.pop(output.conn, None)
        if link is not None:
            del self._numbers[link]
            log = self._log
            tell = log.debug if logged else log.warning if self._service.leads else log.info
            tell("quorum.closed", peer=link.where, reason=output.reason)
            self._closing[link] = monotonic()
            if output.dead:
                link.reset(output.reason)
            else:
                link.close(output.reason)

    # -- learners that lag ---------------------------------------------------------------------

    def behind(self) -> list[lag.Behind]:
        """This leader's learners, and how far each is behind."""
        core = self._driver.core
        if core is None or not isinstance(core.role, Leader):
            return []
        now_ms = int(monotonic() * 1000)
        return lag.behind(core.role.handlers.values(), self._queued, now_ms, core.role.committed)

    def in_step(self) -> set[int]:
        """The followers of this leader that are up to date and acknowledge within a tick."""
        core = self._driver.core
        if core is None or not isinstance(core.role, Leader):
            return set()
        live = [
            link
            for link in core.role.handlers.values()
            if link.phase is HandlerPhase.LIVE and not link.observer
        ]
        found = lag.behind(live, self._queued, int(monotonic() * 1000))
        prompt = {one.sid for one in found if one.waiting_ms <= self._config.tick_time}
        return prompt - set(relayed(live))

    def _queued(self, conn: int) -> int:
        link = self.links.get(conn)
        return link.writer.queued_bytes if link is not None else 0

    def _waiting(self) -> Iterator[tuple[int, int]]:
        """Learners, and how much waits for each to read."""
        core = self._driver.core
        if core is not None and isinstance(core.role, Leader):
            for conn, one in core.role.handlers.items():
                if one.sid is not None and conn in self.links:
                    yield one.sid, self.links[conn].writer.queued_items

    def watch_learners(self, now: float) -> None:
        """Tell in the log who falls behind."""
        if now < self._look_at:
            return
        self._look_at = now + LOOK_AT_LEARNERS_S
        self._metrics.latencies.look(self._waiting())
        late, caught_up = self._lagging.look(self.behind())
        log = self._log
        for one in late:
            log.warning(
                "quorum.learner_lags",
                learner=one.sid,
                proposals=one.txns,
                waiting_ms=one.waiting_ms,
                queued_bytes=one.queued_bytes,
            )
        for sid in caught_up:
            log.info("quorum.learner_keeps_up", learner=sid)
        self._note_members()

    def _note_members(self) -> None:
        """Record as events which learners have joined or left this leader."""
        core = self._driver.core
        if core is None or not isinstance(core.role, Leader):
            self._joined = set()
            return
        links = core.role.handlers.values()
        live = {one.sid for one in links if one.sid is not None and one.phase is HandlerPhase.LIVE}
        live.update(relayed(links))
        for sid in sorted(self._joined - live):
            logs.note("warning", "member.left", sid=sid)
        for sid in sorted(live - self._joined):
            logs.note("info", "member.joined", sid=sid)
        self._joined = live

    # -- roles ---------------------------------------------------------------------------------

    def listen(self, *, master: bool) -> None:
        """Accept learners from now on: on the quorum port, or on the observer master port."""
        self._master = master
        config = self._config
        if not master and self.relay_port.opened:
            self.relay_port.leads()
            return
        if master:
            where = (
                settings.master_addresses(config),
                settings.master_link_settings(config, self._security),
            )
        else:
            where = (settings.quorum_addresses(config), self.link_settings)
        self._listening = self.spawn(self._listen(*where, self._role, self._listening))

    def meet_neighbours(self) -> None:
        """Open the quorum port to the region, if the role that has begun has neighbours."""
        role = self._driver.core.role if self._driver.core is not None else None
        if isinstance(role, Learner) and role.neighbors is not None:
            self.relay_port.open(self._listening)

    def open_quorum_port(self, output: o.OpenQuorumPort) -> None:
        """Answer the probes of a handover."""
        self.relay_port.open(self._listening, monotonic() + output.for_ms / 1000)

    def free_quorum_port(self, now: float) -> None:
        """Close the port of a handover when this server serves as a learner, and its time is over.
        `zkd ensemble add` takes an open quorum port for a mistake."""
        core, port = self._driver.core, self.relay_port
        if port.is_expired(now) and core is not None and core.serving and core.next_zxid is None:
            self._listening = self.spawn(port.free(self._listening))

    async def _listen(
        self,
        addresses: list[Address],
        link: LinkSettings,
        role: int,
        before: asyncio.Task[None] | None,
    ) -> None:
        await self._after(before)
        config = self._config
        while role == self._role:
            listener = LearnerListener(self._loop, link, self, self._addresses)
            try:
                await listener.start(addresses, everywhere=config.quorum_listen_on_all_ips)
            except OperatorError as e:
                self._log.error("quorum.bind_failed", what=e.what, where=e.where)
                await asyncio.sleep(BIND_AGAIN_S)
                continue
            if role != self._role:
                await listener.close("the role has ended")
            else:
                self._listener = listener
            return

    async def _after(self, before: asyncio.Task[None] | None) -> None:
        if before is not None:
            await asyncio.wait([before])

    def role_over(self) -> None:
        """End all connections."""
        self._role += 1
        self._master = False
        links = list(self.links.values())
        self.links.clear()
        self._numbers.clear()
        self.holds.clear()
        for link in links:
            link.abort("the role has ended")
        self.drop_snapshot()
        if self._driver.core is None:  # storage begins anew, and removes unfinished trees
            self.remote.clear()
        self.relay_port.role_over()
        listening, self._listening = self._listening, None
        if listening is not None:
            self._listening = self.spawn(self._unlisten(listening))

    async def _unlisten(self, listening: asyncio.Task[None]) -> None:
        await self._after(listening)
        listener, self._listener = self._listener, None
        if listener is not None:
            await listener.free("the role has ended")

    async def stop(self) -> None:
        """Close everything."""
        if self._watch is not None:
            self._watch.stop()
        self.role_over()
        await self._parted()
        await asyncio.gather(*self.remote.clear(), return_exceptions=True)
        await self.election.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if self._listener is not None:
            await self._listener.close("the server is shutting down")
        await self.relay_port.close()

    async def _parted(self) -> None:
        """Wait until followers have read what they were sent before the end: who leads next. Were
        this process gone first, its kernel would answer what they still send by a reset."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PART_WITHIN_S):
                while self._closing:
                    await asyncio.sleep(0.001)
        for link in self._closing:
            link.abort("the server is shutting down")

    # -- sending -------------------------------------------------------------------------------

    def _send(
        self, conns: Iterable[int], data: bytes, count: int = 1, *, at_once: bool = True
    ) -> None:
        """`data`: `count` packets. `at_once`: before `flush`, so that the receiver begins with
        them while this server does other work."""
        for conn in conns:
            link = self.links.get(conn)
            if link is not None:
                link.put(data)
                link.traffic.sent += count
                if self._tracker is not None:
                    self._tracker.sent(link, data)
                if at_once:
                    link.flush()
                else:
                    self._unflushed.append(link)

    def flush(self) -> None:
        """The core has nothing more to do: send what has waited for that."""
        while self._unflushed:
            self._unflushed.pop().flush()

    def packets(self, output: o.SendPackets) -> None:
        kind = output.packets[0][0]
        if kind in _DIFFS:
            self._metrics.diff(self._under_way(Kind.DIFF))
        elif kind == Kind.PING and self._is_kept_waiting(output.conn):
            self.links[output.conn].set_read_timeout(self.link_settings.read_timeout_s)
        elif kind in GREETINGS:
            link = self.links.get(output.conn)
            if link is not None and link in self.remote.opening:
                self.remote.greet(link, output.packets[0], partial(self._send, (output.conn,)))
                return
        self._send((output.conn,), quorum.encode_all(output.packets))

    def _is_kept_waiting(self, conn: int) -> bool:
        """Whether an observer waits for its turn at this relay. It sends nothing meanwhile."""
        role = self._driver.core.role if self._driver.core is not None else None
        if not isinstance(role, Learner) or role.master is None or conn not in self.links:
            return False
        link = role.master.handlers.get(conn)
        return link is not None and link.phase is HandlerPhase.READY

    def proposals(self, output: o.SendProposals) -> None:
        self._send(output.conns, quorum.encode_proposals(output.txns), len(output.txns))

    def informs(self, output: o.SendInforms) -> None:
        began = monotonic()
        informs = quorum.encode_proposals(output.txns, Kind.INFORM)
        self._send(output.conns, informs, len(output.txns), at_once=False)
        if self._master:
            self._metrics.commits_sent(monotonic() - began)

    def commits(self, output: o.SendCommits) -> None:
        """Behind what this server's own clients are sent."""
        zxids = range(output.first, output.last + 1)
        self._send(output.conns, quorum.encode_commits(zxids), len(zxids), at_once=False)

    def acks(self, output: o.SendAcks) -> None:
        zxids = range(output.first, output.last + 1)
        self._send((output.conn,), quorum.encode_acks(zxids), len(zxids))

    def ping(self, output: o.SendPing) -> None:
        table = quorum.touches(self._sessions.take_table())
        self._send((output.conn,), encode(Kind.PING, output.zxid, table))

    def history(self, output: o.SendHistory) -> None:
        link = self.links.get(output.conn)
        if link is not None:
            link.produce(history(self._config.data_log_dir, output.after, output.upto))
            self._tell_sent(link, output.conn, output.after)

    def _tell_sent(self, link: Link, conn: int, after: int) -> None:
        """Notify the core when the queued data have been written. Until then the log keeps its
        rows above `after`."""
        progress = TransferProgress(link)
        self.holds.hold(progress, after)

        def ended(_: object) -> None:
            self.holds.release(progress)
            if link.failure is not None:
                self.on_unsent(link.failure)

        link.ended.add_done_callback(ended)

        async def written(sink: LinkWriter) -> None:
            self.holds.release(progress)
            await sink.drained()
            progress.written()
            if self.links.get(conn) is link:
                self._driver.feed(i.AllSent(conn))

        link.produce(written)

    def _under_way(self, kind: int) -> int:
        """How many learners are being brought up to date so."""
        core = self._driver.core
        role = core.role if core is not None else None
        links = role.handlers.values() if isinstance(role, Leader) else ()
        return sum(link.sync == kind for link in links)

    def snapshot(self, output: o.SendSnapshot) -> None:
        link = self.links.get(output.conn)
        if link is not None:
            self._metrics.snapshot(self._under_way(Kind.SNAP))
            self.spawn(self._snapshot(link, output.conn))

    async def _snapshot(self, link: Link, conn: int) -> None:
        self.holds.hold(link, 0)  # the zxid of the snapshot is not known yet
        try:
            if link in self.remote.opening:
                zxid = await self.remote.send_snapshot(link)
            else:
                zxid = await send_snapshot(link, self._snapshots)
        except (OSError, OperatorError, apsw.Error) as e:
            link.abort(f"the snapshot cannot be sent: {e}")
            self.on_unsent(e)
        else:
            if self.links.get(conn) is link:
                self._driver.feed(i.SnapshotStarted(conn, zxid))
                self._tell_sent(link, conn, zxid)
        finally:
            self.holds.release(link)

    # -- receiving a snapshot ------------------------------------------------------------------

    def receive(self, output: o.ReceiveSnapshot) -> None:
        link = self.links.get(output.conn)
        if link is None:
            self._driver.feed(i.SnapshotFailed("the connection has ended"))
        else:
            self._held[output.conn] = []
            asked_by = self._driver.core
            self.spawn(self._receive(link, output.conn, output.zxid, self._role, asked_by))

    async def _receive(
        self, link: Link, conn: int, zxid: int, role: int, asked_by: QuorumPeer | None
    ) -> None:
        outcome: i.SnapshotReceived | i.SnapshotFailed = i.SnapshotReceived(zxid)
        try:
            if link.closed:
                raise ConnectionError(link.reason)
            if link in self.remote.opening:
                following = await self.remote.receive_snapshot(link)
                if following:
                    self._held[conn].append(following)
            else:
                self.remote.discard_received()
                received = await receive_snapshot(link, zxid, self._snapshots)
                self._received = received.generation
        except (OSError, OperatorError, apsw.Error) as e:
            outcome = i.SnapshotFailed(str(e))
        held = self._held.pop(conn)
        if role != self._role:
            self.drop_snapshot()
        if self._driver.core is asked_by:
            self._driver.feed(outcome, *[i.Received(conn, packets) for packets in held])

    def installing(self) -> None:
        """The snapshot is storage's from now on."""
        self._received = None
        self.remote.installing()

    def drop_snapshot(self) -> None:
        """It was received, and is not wanted any more."""
        if self._received is not None:
            remove_tree(tree_path(self._config.data_dir, self._received))
            self._received = None
