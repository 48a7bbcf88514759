"""The peer process of a member of an ensemble.

One event loop for everything: the bus, the ports between servers, time. When storage has died, or
cannot write, the core ends with it, and another is made of what the disk says then.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from time import monotonic, time
from typing import TYPE_CHECKING, Any, Final

import uvloop

from zkd.base.bus.messages import (
    ClaimMessage,
    ConfirmMessage,
    ConnClosedMessage,
    DurableMessage,
    FailedMessage,
    InstalledMessage,
    JoinMessage,
    LearnersNeedMessage,
    OpenedMessage,
    QueryMessage,
    RecallMessage,
    ReplyMessage,
    RequestsMessage,
    SavedMessage,
    SpareMessage,
    TouchMessage,
    TruncatedMessage,
    decode,
)
from zkd.base.bus.queries import (
    AskMembers,
    MoveLeader,
    Orders,
    Reply,
    Reset,
    Statistics,
    reply,
    unpack,
)
from zkd.base.system.parent import SupervisorGone
from zkd.config.derived import staleness_s
from zkd.server.child import NOT_SERVING
from zkd.server.peer import statistics
from zkd.server.peer.member import belonging, lag, read_only, settings, status
from zkd.server.peer.member.claims import Claims
from zkd.server.peer.member.configurations import Configurations
from zkd.server.peer.member.confirmations import Confirmations
from zkd.server.peer.member.disk import Disk, LogHistory
from zkd.server.peer.member.disk_stall import DiskStall
from zkd.server.peer.member.divergence import Divergence
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.leader import Leader
from zkd.server.peer.member.leader_move import LeaderMove
from zkd.server.peer.member.learner import Learner
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.member.network import Network
from zkd.server.peer.member.pacing import FULL_BATCH
from zkd.server.peer.member.preference import Preference
from zkd.server.peer.member.questions import MemberQuestions
from zkd.server.peer.member.read_only import ReadOnly
from zkd.server.peer.member.refusal import Refusal
from zkd.server.peer.member.roles import Roles
from zkd.server.peer.member.service import Service
from zkd.server.peer.member.sessions import MemberSessions
from zkd.server.peer.member.upkeep import Upkeep
from zkd.server.peer.parts import Parts
from zkd.server.peer.storage_link import DISK_FULL, RETRY_S
from zkd.server.peer.wire.sockets import is_from_canceled_handshake
from zkd.storage.errors import LogCorrupt, RowDamaged
from zkd.storage.repair.agreement import MEND_INCOMPLETE
from zkd.telemetry import logs
from zkd.telemetry.status.answers import STALE
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.learning.freshness import Freshness
from zkd.zab.peer import QuorumPeer

if TYPE_CHECKING:
    from zkd.server.child import Child

MESSAGES_MAX: Final = 64
"""This many messages of the bus are handled before other sockets are read."""
MESSAGES_S: Final = 0.02
"""How long messages of the bus are handled at a time: grants and ticks are due."""
LOOK_S: Final = 0.05
"""How often sessions, grants and containers are looked at."""
REFUSED_S: Final = 10.0
"""So long after it was refused this server still says why: mostly it has found the same leader by
then."""
ORACLE_EVERY_S: Final = 0.5
"""How often the file of `oraclePath` is read."""


class MemberProcess:
    """Puts the parts together, and gives this server the role that the core says."""

    def __init__(self, child: Child, loop: asyncio.AbstractEventLoop) -> None:
        config = child.config
        self.loop = loop
        self.child = child
        self.config = config
        self.configurations = Configurations(config, logs.get("peer"))
        config.take({"membership": self.configurations.committed})
        sessions = MemberSessions(config)
        parts = Parts(
            child,
            sessions,
            seen_zxid=lambda: self.service.seen_zxid(),
            held=lambda: len(self.service.held),
        )
        self.parts = parts
        self.log = parts.log
        self.inbox = parts.bus.inbox
        self.storage = parts.storage
        self.frontends = parts.frontends
        self.sessions = sessions
        self.validator = parts.validator
        sessions.known = self._sessions_of_tree
        self.metrics = parts.metrics
        self.member_metrics = MemberMetrics(parts.metrics, parts.metrics.marks)
        self.driver = Driver(loop)
        self.service = Service(
            loop,
            config,
            self.driver,
            parts.storage,
            parts.frontends,
            parts.validator,
            self.member_metrics,
        )
        self.confirmations = Confirmations(self.driver, self.service, parts.frontends, sessions)
        self.upkeep = Upkeep(loop, parts.validator, self.service)
        self.network = Network(
            loop,
            config,
            self.configurations,
            parts.log,
            self.driver,
            self.service,
            sessions,
            parts.validator.settings,
            self.member_metrics,
            self.fail,
            lambda zxid: parts.storage.send(LearnersNeedMessage(parts.storage.incarnation, zxid)),
        )
        self.divergence = Divergence(
            loop,
            parts.log,
            config.data_dir,
            self.driver,
            self.network,
            parts.validator,
            parts.metrics,
            self._begin_anew,
        )
        self.disk = Disk(
            loop,
            config.data_log_dir,
            self.driver,
            parts.storage,
            parts.validator,
            self.service,
            self.member_metrics,
            fences=self.divergence.fences,
            halt=self._halt,
            installed=self._snapshot_installed,
        )
        self.over = asyncio.Event()
        self.leader_move = LeaderMove(
            loop, parts.log, self.driver, lambda: self.service.leads, self.over.set
        )
        self.network.on_unsent = self._unsent
        self.disk_stall = DiskStall(parts.log, config.data_log_dir)
        self.preference = Preference()
        self.refusal = Refusal(parts.log, config)
        self.belonging = belonging.Belonging(config, parts.log)
        self.questions = MemberQuestions(
            config, parts.bus, self.network.election, self.belonging.present
        )
        self.roles = Roles(config, parts, sessions, self.driver, self.service, self.member_metrics)
        self.core_settings = settings.core_settings(config)
        self.freshness = Freshness()
        """The age of the data, which outlives each core."""
        self.failure: BaseException | None = None
        self._asked_ms = 0
        """When the requests that came last were sent here."""
        self._history: LogHistory | None = None
        self._looking = True
        """There is no leader that this server knows of."""
        self._looking_since = 0.0
        self._full = False
        """Storage cannot write."""
        self._trusted = True
        """This server may vote with what is on its disk."""
        self._retry_at = 0.0
        self._look_at = 0.0
        self._next_grant = 0.0
        self._next_expiry = 0.0
        self._ask_oracle_at = 0.0
        self._led_since = 0.0
        claims = Claims(self.service, parts.frontends, sessions)
        self.handlers: dict[type, Callable[[Any], None]] = {
            OpenedMessage: self._on_opened,
            FailedMessage: self._on_failed,
            DurableMessage: self._on_durable,
            SavedMessage: self._on_disk,
            TruncatedMessage: self._on_disk,
            InstalledMessage: self._on_disk,
            JoinMessage: self._on_join,
            TouchMessage: self.frontends.on_touch,
            ConfirmMessage: self.confirmations.on_confirm,
            ClaimMessage: claims.on_claim,
            SpareMessage: claims.on_spare,
            RecallMessage: claims.on_recall,
            ConnClosedMessage: self.frontends.on_conn_closed,
            QueryMessage: self._on_query,
            ReplyMessage: self.questions.on_reply,
        }
        self.driver.connect(
            self._make_carriers(),
            stepped=self.service.resume,
            settled=self._settled,
            delivered=self.network.election.delivered,
        )
        self.metrics.before_dump.append(self.member_metrics.refresh)
        status.register(self.metrics, lambda: self.driver.core, self._led_ms)
        lag.register(self.metrics, self.network.behind)
        self.metrics.gauge(
            "zkd_replication_lag_seconds", lambda: status.behind_ms(self.driver.core) / 1000
        )
        self.metrics.gauge("zkd_data_age_seconds", self._data_age_s)
        self.metrics.gauge("local_sessions", lambda: len(sessions.local))
        child.on_launches = self._on_launches

    # -- beginning and end ---------------------------------------------------------------------

    async def main(self) -> None:
        """Take up the ports and the bus, serve until `over`, close the ports."""
        loop, child = self.loop, self.child
        await self.network.election.start()
        loop.add_reader(self.inbox.fd, self._on_inbox)
        loop.add_reader(child.control.fileno(), self._on_control)
        child.ready()
        self._look_at = monotonic()
        self._look()
        self._on_control()
        self._on_inbox()
        await self.over.wait()
        if not isinstance(self.failure, SupervisorGone):
            await self.network.stop()

    def _on_control(self) -> None:
        self.child.read_control()
        if self.child.stopping:
            self.leader_move.stop()

    def fail(self, error: BaseException) -> None:
        """End this process: it cannot go on."""
        self.failure = self.failure or error
        self.over.set()

    # -- the bus -------------------------------------------------------------------------------

    def _on_inbox(self) -> None:
        """Handle what has arrived, but no more than MESSAGES_MAX messages at a time."""
        inbox, handlers = self.inbox, self.handlers
        service, validator = self.service, self.validator
        began = monotonic()
        frame, left = inbox.recv(), MESSAGES_MAX
        while frame:
            message = decode(frame)
            if type(message) is RequestsMessage:
                self._on_requests(message)
                if len(validator.batch) >= FULL_BATCH:
                    service.hand_on()
            else:
                handlers[type(message)](message)
            left -= 1
            if not left or monotonic() - began > MESSAGES_S:
                self.loop.call_soon(self._on_inbox)
                break
            frame = inbox.read()
        service.hand_on_in_turn()
        if validator.backlog:
            validator.release()
        service.grant_if_changed()
        self.upkeep.go_on()
        now = monotonic()
        self.metrics.iterated(validator.zxid, self._asked_ms, began, validator.handing_at, now)

    def _on_requests(self, message: RequestsMessage) -> None:
        self._asked_ms = message.sent_ms
        service = self.service
        link = self.frontends.links.get(message.launch)
        limit_ms = self.config.throttled_op_wait_time
        if link is None:
            self.frontends.ask_to_join(message.launch)
        elif service.role is None or not service.begun:
            return  # the front-end sends them again in the next role, or closes the connections
        elif limit_ms and monotonic() * 1000 - message.sent_ms > limit_ms:
            service.role.throttle(link, message.items)
        else:
            service.role.handle(link, message.items)

    def _on_join(self, message: JoinMessage) -> None:
        self.service.join(message.name, message.launch, message.connections)

    def _on_launches(self, launches: dict[str, int]) -> None:
        """Connect to a new launch of storage, and forget the front-ends that have ended."""
        launch = launches.get("storage", 0)
        if self.driver.core is not None and self.storage.lost(launch):
            self._end_core("the storage process has died", keep=True)
        self.storage.connect(launch)
        self.frontends.forget_ended(launches)
        self.questions.on_launches(launches)

    def _on_opened(self, message: OpenedMessage) -> None:
        """Storage has begun an incarnation: begin with what is on the disk."""
        must, committed = message.must_synchronize, message.committed
        if not self.storage.answers(message):
            return
        self._end_core("the storage process has reopened the log", keep=True)
        self.storage.opened(message.incarnation)
        self._full = False
        self._looking_since = monotonic()
        self.service.start_at(committed)
        if must:
            self.log.warning("member.must_synchronise", reason=must, mend=MEND_INCOMPLETE)
        found = settings.standing_of(
            self.config,
            message.durable,
            message.accepted,
            message.current,
            committed,
            trusted=self._trusted and not must,
            sound=self.divergence.sound,
            doubts=self.divergence.doubts,
            identity=self.belonging.read(
                blank=not (message.durable or committed or message.current)
            ),
        )
        if self._history is None:
            self._history = LogHistory(self.config)
        known = self.configurations
        configured = known.committed, known.seen, known.lists
        core = QuorumPeer(found, self.core_settings, self._history, *configured)
        core.state.freshness = self.freshness
        self.driver.begin(core)
        self.log.info(
            "member.begins",
            incarnation=message.incarnation,
            zxid=hex(found.logged),
            epoch=found.current_epoch,
            trusted=found.trusted,
        )
        self.disk.begin(found.logged)
        self.driver.feed(i.Oracle(settings.oracle_says(self.config)), i.Tick())

    def _on_failed(self, message: FailedMessage) -> None:
        """Storage cannot append: this server is out until it can."""
        if not self.storage.answers(message):
            return
        self._retry_at = monotonic() + RETRY_S
        if not self._full:
            self._full = True
            self.log.error("log.not_accepting", reason=message.reason, durable=hex(message.durable))
        self._end_core("the log is not accepting writes")

    def _on_durable(self, message: DurableMessage) -> None:
        if message.incarnation == self.storage.incarnation and self.driver.core is not None:
            self.storage.durable = message.durable
            self.disk.durable(message.durable, message.tree_version)

    def _on_disk(self, message: SavedMessage | TruncatedMessage | InstalledMessage) -> None:
        if message.incarnation != self.storage.incarnation or self.driver.core is None:
            return
        if isinstance(message, SavedMessage):
            self.disk.saved(message.accepted, message.current)
        elif isinstance(message, TruncatedMessage):
            self.disk.truncated(message.zxid)
        else:
            self.disk.installed(message.zxid)

    # -- what the core says --------------------------------------------------------------------

    def _make_carriers(self) -> dict[type, Callable[[Any], None]]:
        """What carries out each output of the core."""
        network, disk, service = self.network, self.disk, self.service
        return {
            o.Append: disk.submit,
            o.SaveEpochs: disk.submit,
            o.Truncate: disk.submit,
            o.SaveLists: self._lists_changed,
            o.SaveIdentity: self.belonging.save,
            o.Stranger: self.belonging.stranger,
            o.PutAside: self._put_aside,
            o.InstallSnapshot: self._install,
            o.ReceiveSnapshot: network.receive,
            o.Notify: network.notify,
            o.SendDoubt: network.doubt,
            o.ConnectAll: lambda _: network.election.connect_all(),
            o.Connect: network.connect,
            o.ConnectSide: network.connect_side,
            o.OpenQuorumPort: network.open_quorum_port,
            o.AskNeighbor: network.relay_port.ask,
            o.AnswerNeighbor: network.relay_port.answer,
            o.Moved: self._moved,
            o.Close: lambda output: network.close(output, logged=self.refusal.repeats),
            o.SendPackets: network.packets,
            o.SendProposals: network.proposals,
            o.SendInforms: network.informs,
            o.SendCommits: network.commits,
            o.SendAcks: network.acks,
            o.SendHistory: network.history,
            o.SendSnapshot: network.snapshot,
            o.SendPing: network.ping,
            o.RoleChanged: self._role_changed,
            o.Serving: self._serving,
            o.Committed: self._committed,
            o.LearnerRequest: self._learner_asks,
            o.RevalidateAsked: self._revalidate_asked,
            o.Touched: service.touched,
            o.Synced: service.synced,
            o.Confirmed: self.confirmations.confirmed,
            o.Revalidated: self._revalidated,
            o.ConfigurationSeen: lambda output: self.configurations.saw(output.membership),
            o.ConfigurationActivated: self._activated,
            o.ReconfigCommitted: self._reconfigured,
            o.Warned: self._warned,
            o.Suspected: self._suspected,
            o.LeaderBelow: self._leader_below,
            o.HandOverAsked: self.leader_move.asked,
            o.HandOverRefused: self.leader_move.came_to_nothing,
            o.Halt: self._halted,
        }

    def _settled(self) -> None:
        self.service.flush()
        self.network.flush()

    def _install(self, output: o.InstallSnapshot) -> None:
        if self.disk.logged:
            self.log.info("member.data_replaced", before=hex(self.disk.logged))
        if not self.divergence.sound or self.divergence.doubts is not None:
            self.disk.put_aside = "the tree differs from the tree of the ensemble"
        self.network.installing()
        self.disk.submit(output)

    def _put_aside(self, output: o.PutAside) -> None:
        self.disk.put_aside = output.reason

    def _committed(self, output: o.Committed) -> None:
        self.service.committed = output.zxid
        self.member_metrics.committed(output.zxid)

    def _warned(self, output: o.Warned) -> None:
        tell = self.log.debug if self.refusal.repeats else self.log.warning
        tell("quorum.warning", what=output.text)
        if output.role_over is not None and not self.refusal.repeats:
            logs.note("warning", "member.role_over", reason=output.role_over)

    def _suspected(self, output: o.Suspected) -> None:
        self.log.warning("leader.silent", leader=output.leader, ms=output.silent_ms)

    def _leader_below(self, output: o.LeaderBelow) -> None:
        self.refusal.found(output)
        if output.current > output.epoch:
            self.network.retry_delay.refused(output.leader)

    def _learner_asks(self, output: o.LearnerRequest | o.RevalidateAsked) -> None:
        role = self.service.role
        assert isinstance(role, Leader)
        role.learner_asks(output)

    def _revalidate_asked(self, output: o.RevalidateAsked) -> None:
        self.member_metrics.asked()
        self._learner_asks(output)

    def _revalidated(self, output: o.Revalidated) -> None:
        role = self.service.role
        assert isinstance(role, Learner)
        role.revalidated(output)

    def _moved(self, output: o.Moved) -> None:
        role = self.service.role
        assert isinstance(role, Learner)
        role.refused_by_relay(output.session, output.cxid)

    def _activated(self, output: o.ConfigurationActivated) -> None:
        """The ensemble uses another configuration: keep it, connect to its members, and show it in
        /zookeeper/config."""
        membership = output.membership
        self.configurations.activate(membership)
        self.config.take({"membership": membership})
        self.service.configuration = (
            membership.text().encode(),
            membership.version,
            int(time() * 1000),
        )
        self.log.info("config.activated", version=hex(membership.version))
        self.network.members_changed()
        self.questions.members_changed()
        if self.config.my_id in membership.servers:
            self.child.say(members=True)
        else:
            self.log.warning("member.without_vote", version=hex(membership.version))

    def _lists_changed(self, output: o.SaveLists) -> None:
        """Majorities are counted by other lists of members."""
        self.configurations.count_by(output.lists)
        self.network.members_changed()

    def _reconfigured(self, output: o.ReconfigCommitted) -> None:
        self.log.info("reconfig.committed", zxid=hex(output.zxid), leader=output.leader)

    def _halted(self, output: o.Halt) -> None:
        if output.log_is_good:
            self.divergence.outvoted(output.reason)
            self._begin_anew(output.reason)
        else:
            self._halt(output.reason)

    def _halt(self, reason: str) -> None:
        """This server's own state is no good: a snapshot of the leader's has to take its place."""
        self.log.error("member.halted", reason=reason)
        self._trusted = False
        self._begin_anew(reason)

    def _unsent(self, error: Exception) -> None:
        """A learner was not synchronized. If damage is the cause, its next attempt must take
        another way. An observer tries another relay or observer master by itself."""
        if isinstance(error, RowDamaged):
            self.metrics.damaged(error)
            self.leader_move.give_way()
        elif isinstance(error, LogCorrupt) and self._history is not None:
            self._history.skip(error.zxid)

    def _snapshot_installed(self, zxid: int) -> None:
        """A snapshot of the leader's has taken the place of this server's state."""
        self._trusted = True
        self.divergence.healed(zxid)

    def _begin_anew(self, reason: str) -> None:
        """Another core, of what is on the disk."""
        self._end_core(reason)
        self.storage.open()

    def _end_core(self, reason: str, *, keep: bool = False) -> None:
        """Of no role until storage has begun another incarnation. `keep`: clients may wait."""
        if not keep:
            self.service.dismiss()
        if self.driver.core is None:
            return
        self.log.warning("member.ends", reason=reason)
        self.driver.end()
        self._looking = True
        self.member_metrics.role(ServerState.LOOKING)
        self._role_over(keep=keep)
        self.disk.end()

    # -- roles ---------------------------------------------------------------------------------

    def _role_changed(self, output: o.RoleChanged) -> None:
        self._looking = output.role is ServerState.LOOKING
        self.member_metrics.role(output.role)
        if self.driver.core is not None:
            self.member_metrics.left_by_voters(self.driver.core.state.disloyal)
        leader = "" if output.leader is None else output.leader
        tell = self.log.debug if self.refusal.role_changed(output) else self.log.info
        tell("member.role", role=output.role.name.lower(), leader=leader)
        if isinstance(self.service.role, ReadOnly):
            self._end_service(keep=False)
        if self._looking:
            self._looking_since = monotonic()
            self.service.announce()  # clients get the answers to what is committed
            self._role_over(keep=True)
        elif output.role is ServerState.LEADING:
            self.network.listen(master=False)
        else:
            self.network.meet_neighbours()

    def _serving(self, output: o.Serving) -> None:
        """The epoch stands."""
        if output.role is not ServerState.LEADING and not self.disk.may_serve():
            return
        self._trusted = True
        self.disk.put_aside = ""
        self.refusal.over()
        self.sessions.serves(output.epoch)
        self.divergence.serves(self.service.committed)
        took_ms = self.member_metrics.serving(output.role)
        if not self.network.remote.agreed:  # between regions, progress extends initLimit
            settings.tell_slow_sync(took_ms, self.config)
        self.network.remote.discard_received()
        self.network.retry_delay.kept()
        self.log.info("member.serving", role=output.role.name.lower(), epoch=output.epoch)
        if output.role is ServerState.LEADING:
            self._led_since = monotonic()
            self.service.take(self.roles.leader(), output)
            return
        if self.core_settings.observer_master and output.role is ServerState.FOLLOWING:
            self.network.listen(master=True)
        self.service.take(self.roles.learner(), output)

    def _perhaps_read_only(self, now: float) -> None:
        """Serve reads, when no leader has been found for a while, unless the tree may be wrong."""
        if not self._trusted or not self.divergence.sound or self.divergence.doubts is not None:
            return
        core = self.driver.core
        looking = core is not None and self._looking and not core.abstains()
        service = self.service
        idle = service.role is None and not service.awaited and self.validator.tree is not None
        if looking and idle and read_only.allowed(self.config, now - self._looking_since):
            self.log.warning("member.read_only", zxid=hex(self.service.announced))
            self.service.take(self.roles.read_only())

    def _end_service(self, *, keep: bool) -> None:
        """Serve nobody."""
        self.service.end(keep=keep)
        self.sessions.rest()
        if self.validator.batch or self.service.prepared:
            self.validator.batch.clear()  # the tree has what will never be in the log
            self.disk.reload()

    def _role_over(self, *, keep: bool) -> None:
        """Serve nobody, be connected to nobody."""
        self.driver.role_over()
        self.confirmations.role_over()
        self._end_service(keep=keep)
        self.network.role_over()
        self.leader_move.role_over()

    # -- time ----------------------------------------------------------------------------------

    def _look(self) -> None:
        """Do what the clock says is due."""
        now = monotonic()
        self.sessions.stalled(now - self._look_at)
        self.metrics.stalls.late(now - self._look_at)
        self._look_at = now + LOOK_S
        self.loop.call_later(LOOK_S, self._look)
        self.child.alive(now, self._about)
        if self.service.role is not None and self.validator.tree is not None:
            self.roles.local_clients.expire(now)
        self.disk_stall.look(self.driver.core, now)
        core = self.driver.core
        if self.service.awaited and core is not None and (core.disk.stalled or core.abstains()):
            self.service.dismiss()
        self._perhaps_read_only(now)
        self.belonging.watch(self.driver.core, now)
        self.frontends.admit_overdue(now)
        if self.config.oracle_path is not None and now >= self._ask_oracle_at:
            self._ask_oracle_at = now + ORACLE_EVERY_S
            self.driver.feed(i.Oracle(settings.oracle_says(self.config)))
        if self._full and now >= self._retry_at:
            self._retry_at = now + RETRY_S
            self.storage.open()
        if self.service.begun and now >= self._next_grant:
            self._next_grant = now + self.frontends.grant_every_s
            self.service.grant()
        self.network.notice_long_packets()
        self.network.watch_learners(now)
        self.network.free_quorum_port(now)
        role = self.service.role
        loaded = self.validator.tree is not None
        if isinstance(role, Leader) and loaded and now >= self._next_expiry:
            self._next_expiry = now + self.frontends.grant_every_s
            role.expire(now)
            self.upkeep.go_on()
        if self.config.leader_preferred and self.service.leads:
            self._prefer(now)
        self.service.hand_on()

    def _prefer(self, now: float) -> None:
        """Leave the leadership to a server that the operator prefers, once it can take over."""
        config = self.config
        place = self.preference.look(
            config.leader_preferred,
            config.my_id or 0,
            self.network.in_step(),
            now,
            config.leader_preferred_after / 1000,
        )
        if place is not None:
            self.leader_move.want(place)

    # -- seen from outside ---------------------------------------------------------------------

    def _about(self) -> str:
        """The role and the last zxid, for systemd's status line."""
        core = self.driver.core
        role = self.service.role
        cut_off = role is not None and role.read_only
        mode = status.mode(core, read_only=cut_off) if core is not None else "looking"
        text = f"{mode} at zxid {self.service.seen_zxid():#x}"
        if self.service.begun and not self._is_stale():
            return text
        usual = "no leader" if mode == "looking" else "synchronizing"
        return f"{NOT_SERVING}, {text}: {self._hindrance() or usual}"

    def _sessions_of_tree(self) -> Mapping[int, int]:
        tree = self.validator.tree
        return {} if tree is None else tree.sessions

    def _led_ms(self) -> int | None:
        """How long this server has led; None if it does not."""
        return int((monotonic() - self._led_since) * 1000) if self.service.leads else None

    def _data_age_s(self) -> float | None:
        return status.data_age_s(self.freshness, self.driver.core)

    def _is_stale(self) -> bool:
        """Whether the front-ends of an observer that has a role refuse clients because of the age
        of its data."""
        core, limit_s = self.driver.core, staleness_s(self.config)
        observes = core is not None and core.server_state is ServerState.OBSERVING
        return observes and self.service.begun and 0 < limit_s < (self._data_age_s() or 0)

    def _on_query(self, message: QueryMessage) -> None:
        query = unpack(message.form)
        if isinstance(query, AskMembers):
            self.questions.ask(message, query)
            return
        orders: Orders = {Reset: self._reset, MoveLeader: self._move_leader}
        self.parts.bus.reply(message, reply(query, self._statistics, orders))

    def _reset(self, order: Reset) -> Reply:
        statistics.reset(self.parts, order)
        return self._ensemble(forget=True) if order.scope == "observers" else {}

    def _move_leader(self, order: MoveLeader) -> None:
        self.leader_move.want(order.to)

    def _statistics(self, asked: Statistics) -> Reply:
        answer = statistics.collect(self.parts, asked, self._role_statistics())
        answer["move_refused"] = self.leader_move.refused
        tree = self.validator.tree
        if "ensemble" in asked.parts:
            answer |= self._ensemble(forget=False)
        if "sessions" in asked.parts and tree is not None:
            answer |= self.sessions.by_kind(tree.sessions, monotonic(), time())
        return answer

    def _role_statistics(self) -> dict[str, Any]:
        service, core = self.service, self.driver.core
        found: dict[str, Any] = {
            "accepting": service.begun and not self._is_stale(),
            "hindrance": self._hindrance(),
            "zxid": service.seen_zxid(),
        }
        if region := self.config.region_of(self.config.my_id or 0):
            found["region"] = region
        if (age_s := self._data_age_s()) is not None:
            found["data_age_seconds"] = age_s
        if core is None:
            own = {"mode": "looking", "serving": False, "server_id": self.config.my_id}
            return found | own
        cut_off = service.role is not None and service.role.read_only
        found |= status.statistics(core, read_only=cut_off) | {"serving": service.begun}
        if core.serving and core.server_state is not ServerState.LEADING:
            found["fed_by"] = self.network.learner_master
        if service.leads:
            found["proposal_sizes"] = self.member_metrics.proposal_sizes
        elif core.server_state is ServerState.OBSERVING:
            found["observer_master_id"] = self.network.learner_master
        return found

    def _hindrance(self) -> str:
        if self._full:
            return DISK_FULL
        if self.disk_stall.reason:
            return self.disk_stall.reason
        if self._is_stale():
            return STALE
        lost = self._looking and monotonic() - self._looking_since > REFUSED_S
        core = self.driver.core
        held_back = "" if core is None or self.service.begun else belonging.reason(core)
        if self._looking and not held_back:
            held_back = self.network.election.rejection()
        return self.child.progress or held_back or ("" if lost else self.refusal.reason)

    def _ensemble(self, *, forget: bool) -> dict[str, Any]:
        """The configuration and this server's observers; `forget`: count their packets anew."""
        core = self.driver.core
        if core is None:
            return {"membership": self.config.membership.text(), "observers": []}
        return status.ensemble(core, self.network.links, forget=forget)


def run(child: Child) -> None:
    """Run the peer process of a member."""
    loop = uvloop.new_event_loop()
    asyncio.set_event_loop(loop)
    member = MemberProcess(child, loop)

    def failed(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception") or RuntimeError(context["message"])
        if not is_from_canceled_handshake(error):
            member.fail(error)

    loop.set_exception_handler(failed)
    loop.run_until_complete(member.main())
    if member.failure is not None:
        raise member.failure
