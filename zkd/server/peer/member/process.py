"""The peer process of an ensemble member, which runs all of its parts in one event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from time import monotonic, time
from typing import Any, Final

import uvloop

from zkd.base.bus import messages as bus
from zkd.base.bus.messages import RequestsMessage, decode
from zkd.base.bus.queries import AskMembers, unpack
from zkd.base.system.parent import SupervisorGone
from zkd.server.child import Child
from zkd.server.peer.gathering import gather
from zkd.server.peer.member.clients.pacing import FULL_BATCH
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.member.coordination.clickhouse import ClickHouseVoters
from zkd.server.peer.member.coordination.headroom import HeadroomReports
from zkd.server.peer.member.coordination.leader_move import LeaderMove
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.health.lateness import LateMember
from zkd.server.peer.member.lifecycle import Lifecycle
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.member.network.flow import FlowControl
from zkd.server.peer.member.network.network import Network
from zkd.server.peer.member.network.questions import MemberQuestions
from zkd.server.peer.member.persistence.configurations import Configurations
from zkd.server.peer.member.reporting.lag import LearnerMonitor
from zkd.server.peer.member.reporting.releases import MemberReleases
from zkd.server.peer.member.reporting.status import MemberStatus
from zkd.server.peer.member.roles.leader import LeaderRole
from zkd.server.peer.member.roles.learner import LearnerRole
from zkd.server.peer.member.roles.resumption import SessionResumption
from zkd.server.peer.parts import Parts
from zkd.server.peer.validator import Validator
from zkd.server.peer.wire.sockets import is_from_canceled_handshake
from zkd.telemetry import logs
from zkd.zab import outputs as o
from zkd.zab.settings import BEAT_MS

MESSAGES_MAX: Final = 64
"""The maximum number of bus messages that are handled before other sockets are read."""
MESSAGES_S: Final = 0.02
"""The longest time spent on bus messages at a stretch, so that grants and timers stay on time."""
TICK_S: Final = 0.05
"""The interval of the periodic work on sessions, grants and containers, unless the member is idle.
It is also the time by which a deadline may be missed."""
IDLE_TICK_S: Final = BEAT_MS / 1000
"""The longest interval of that work on an idle member, which does it with each heartbeat."""


class MemberProcess:
    """Creates a member's parts, and routes bus messages and the Zab core's outputs to them."""

    def __init__(self, child: Child, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.child = child
        self.config = config = child.config
        self.over = asyncio.Event()
        self.failure: BaseException | None = None
        self._asked_ms = 0
        """When a front-end sent the last REQUESTS message that this process has handled."""
        self._slept_at = self._timer_at = self._next_grant = self._next_expiry = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._is_sleeping = False
        """Whether the timer is set for later than TICK_S after the last periodic work."""
        self.configurations = configurations = Configurations(config, logs.get("peer"))
        config.take({"membership": configurations.committed})
        self.sessions = sessions = MemberSessions(config)
        self.parts = parts = Parts(
            child,
            sessions,
            seen_zxid=lambda: self.service.seen_zxid(),
            held=lambda: len(self.service.held),
        )
        sessions.known = parts.validator.tree_sessions
        # The request path reads these four, and `Parts` is not compiled.
        self.inbox = parts.bus.inbox
        self.frontends = parts.frontends
        self.validator = parts.validator
        self.metrics = parts.metrics
        self.member_metrics = metrics = MemberMetrics(parts.metrics, parts.metrics.marks)
        self.driver = driver = Driver(loop)
        self.service = service = ClientService(
            config, driver, parts.storage, parts.frontends, parts.validator, metrics
        )
        self.upkeep = Upkeep(loop, parts.validator, service)
        self.network = network = Network(
            loop, config, configurations, driver, service, sessions, metrics,
            failed=self.fail,
            send_failed=lambda error: self.lifecycle.send_failed(error),
            keep_log_after=parts.storage.keep_log_after,
        )  # fmt: skip
        self.links = network.links
        self.learners = LearnerMonitor(config, parts.log, driver, network.links, metrics.latencies)
        self.leader_move = move = LeaderMove(
            loop, parts.log, driver, lambda: service.leads, self.over.set
        )
        self.headroom = HeadroomReports(parts.validator.growth, driver, network.links, move)
        self.lifecycle = lifecycle = Lifecycle(
            loop, config, configurations, parts, sessions, driver, service, network, move, metrics
        )
        self.flow = FlowControl(
            config, driver, parts.storage, parts.frontends, service, lifecycle.disk, network.links
        )
        election = network.election
        self.questions = MemberQuestions(
            config, parts.bus, election.port, election.wait_reports, lifecycle.identity.current
        )
        self.releases = releases = MemberReleases(self.questions, parts.log)
        self.clickhouse = ClickHouseVoters(
            config.my_id or 0, parts.log, driver, election, parts.frontends
        )
        self.status = MemberStatus(
            child, parts, sessions, driver, service, network, lifecycle, move, metrics, releases
        )
        self.status.register(self.learners)
        self.lateness = LateMember(config, parts.log, driver, service)
        self.lateness.register(parts.metrics)
        self.handlers = self._handlers()
        driver.connect(
            self._executors(),
            stepped=service.resume,
            settled=self._settled,
            delivered=network.election.port.delivered,
            holds=self.flow.holds,
        )
        driver.on_tick = self._share_wake_up
        child.on_launches = self._on_launches

    # -- start and stop ------------------------------------------------------------------------

    async def main(self) -> None:
        """Open the election port, serve until the process must stop, and close all ports."""
        loop, child = self.loop, self.child
        await self.network.election.port.start(child.retrying)
        self.network.voters_changed()
        loop.add_reader(self.inbox.fd, self._on_inbox)
        loop.add_reader(child.control.fileno(), self._on_control)
        child.ready()
        self._slept_at = self._timer_at = monotonic()
        self._tick()
        self._on_control()
        self._on_inbox()
        await self.over.wait()
        if not isinstance(self.failure, SupervisorGone):
            self.service.announce_to_storage(stopping=True)
            await self.network.stop()

    def _on_control(self) -> None:
        self.child.read_control()
        self._wake()
        if self.child.stopping:
            self.leader_move.stop()

    def fail(self, error: BaseException) -> None:
        """Stop the process because of an error. The first error is raised when the loop ends."""
        self.failure = self.failure or error
        self.over.set()

    # -- the bus -------------------------------------------------------------------------------

    def _handlers(self) -> dict[type, Callable[[Any], None]]:
        """Return the handler of each bus message, except RequestsMessage."""
        lifecycle, disk = self.lifecycle, self.lifecycle.disk
        resumption = SessionResumption(self.service, self.frontends, self.sessions)
        return {
            bus.OpenedMessage: lifecycle.on_opened,
            bus.FailedMessage: lifecycle.on_failed,
            bus.DurableMessage: disk.on_durable,
            bus.RoomMessage: self._on_room,
            bus.SavedMessage: disk.on_done,
            bus.TruncatedMessage: disk.on_done,
            bus.InstalledMessage: disk.on_done,
            bus.JoinMessage: self._on_join,
            bus.TouchMessage: self.frontends.on_touch,
            bus.ConnClosedMessage: self.frontends.on_conn_closed,
            bus.ConfirmMessage: lifecycle.confirmations.on_confirm,
            bus.ResumeMessage: resumption.on_resume,
            bus.SpareMessage: resumption.on_spare,
            bus.RecallMessage: resumption.on_recall,
            bus.QueryMessage: self._on_query,
            bus.ReplyMessage: self.questions.on_reply,
        }

    def _on_inbox(self) -> None:
        """Handle a limited number of waiting bus messages, and submit the resulting batch."""
        inbox = self.inbox
        service, validator = self.service, self.validator
        began = monotonic()
        frame, left = inbox.recv(), MESSAGES_MAX
        while frame:
            message = decode(frame)
            prefetches = validator.prefetcher.credit > 0 and self.driver.leader() is not None
            if prefetches and type(message) is RequestsMessage:
                for gathered in gather(message, inbox.read, validator):
                    self._dispatch(gathered)
            else:
                self._dispatch(message)
            left -= 1
            if not left or monotonic() - began > MESSAGES_S:
                self.loop.call_soon(self._on_inbox)
                break
            frame = inbox.read()
        service.submit_paced()
        if validator.backlog:
            validator.release()
        service.grant_if_changed()
        self.upkeep.schedule()
        self._wake_for_work()
        now = monotonic()
        self.metrics.iterated(validator.zxid, self._asked_ms, began, validator.submitted_at, now)

    def _dispatch(self, message: Any) -> None:
        if type(message) is RequestsMessage:
            self._on_requests(message)
            if len(self.validator.batch) >= FULL_BATCH:
                self.service.submit()
        else:
            self.handlers[type(message)](message)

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

    def _on_room(self, message: bus.RoomMessage) -> None:
        self.validator.growth.on_room(message)
        self.flow.log_bytes = message.log_bytes

    def _on_join(self, message: bus.JoinMessage) -> None:
        self.service.join(message.name, message.launch, message.connections)
        if self.config.clickhouse_extensions:
            self.clickhouse.update(monotonic())

    def _on_query(self, message: bus.QueryMessage) -> None:
        query = unpack(message.form)
        if isinstance(query, AskMembers):
            self.questions.ask(message, query)
        else:
            self.parts.bus.reply(message, self.status.answer(query))

    def _on_launches(self, launches: dict[str, int]) -> None:
        """React to started and ended processes, given the current launch of each by name."""
        self.lifecycle.storage_launched(launches.get("storage", 0))
        self.frontends.forget_ended(launches)
        self.questions.on_launches(launches)

    # -- the core's outputs --------------------------------------------------------------------

    def _executors(self) -> dict[type, Callable[[Any], None]]:
        """Return the handler of each type of the Zab core's output."""
        service, log = self.service, self.parts.log
        return {
            **self.network.executors(),
            **self.lifecycle.executors(),
            o.StoodAside: self.lateness.stood_aside,
            o.Lateness: self.lateness.changed,
            o.Committed: service.on_committed,
            o.Touched: service.touched,
            o.Synced: service.synced,
            o.LearnerRequest: self._learner_asks,
            o.RevalidateAsked: self._revalidate_asked,
            o.Revalidated: lambda output: self._learner().revalidated(output),
            o.Moved: lambda output: self._learner().refused_by_relay(output.session, output.cxid),
            o.HandOverAsked: self.leader_move.on_asked,
            o.HandOverRefused: self.leader_move.on_refused,
            o.SaveLists: self._lists_changed,
            o.ConfigurationSeen: lambda output: self.configurations.saw(output.membership),
            o.ConfigurationActivated: self._activated,
            o.ReconfigCommitted: lambda output: log.info(
                "reconfig.committed", zxid=hex(output.zxid), leader=output.leader
            ),
            o.Suspected: lambda output: log.warning(
                "leader.silent", leader=output.leader, ms=output.silent_ms
            ),
        }

    def _settled(self) -> None:
        self.service.flush()
        self.links.flush()
        self.flow.regulate()
        self._wake_for_work()

    def _learner_asks(self, output: o.LearnerRequest | o.RevalidateAsked) -> None:
        role = self.service.role
        assert isinstance(role, LeaderRole)
        role.learner_asks(output)

    def _revalidate_asked(self, output: o.RevalidateAsked) -> None:
        self.member_metrics.revalidation_received()
        self._learner_asks(output)

    def _learner(self) -> LearnerRole:
        role = self.service.role
        assert isinstance(role, LearnerRole)
        return role

    def _lists_changed(self, output: o.SaveLists) -> None:
        self.configurations.count_by(output.lists)
        self.network.members_changed()

    def _activated(self, output: o.ConfigurationActivated) -> None:
        """Store a new configuration, connect to its members, and show it in /zookeeper/config."""
        membership, log = output.membership, self.parts.log
        self.configurations.activate(membership)
        self.config.take({"membership": membership})
        self.service.configure(membership.text().encode(), membership.version, int(time() * 1000))
        log.info("config.activated", version=hex(membership.version))
        self.network.members_changed()
        self.questions.members_changed()
        if self.config.my_id in membership.servers:
            self.network.listen_at_own_line()
            self.child.say(members=True)
        else:
            log.warning("member.without_vote", version=hex(membership.version))
        self.network.voters_changed()

    # -- the timer -----------------------------------------------------------------------------

    def _tick(self) -> None:
        """Do the periodic work, and set the timer for the next deadline."""
        now = monotonic()
        late_s = now - self._timer_at
        has_stalled = self.sessions.overslept(late_s, self._timer_at - self._slept_at - TICK_S)
        self.metrics.stalls.late(late_s)
        # After a stall the ticks stay frequent, so that a further one is measured exactly.
        is_idle = not has_stalled and (self._is_sleeping or self._next_deadline(now) > now)
        has_slept, self._is_sleeping = self._is_sleeping, False
        if not has_slept:
            self.flow.tick(now)
        self._do_periodic_work(now, self._idle_s() if is_idle else 0.0)
        due = self._next_deadline(now) + TICK_S / 2 if is_idle else 0.0  # after the core's tick
        self._set_timer(now, max(due, now + TICK_S))

    def _set_timer(self, now: float, due: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._slept_at, self._timer_at, self._is_sleeping = now, due, due > now + TICK_S
        self._timer = self.loop.call_later(max(0.0, due - monotonic()), self._tick)

    def _idle_s(self) -> float:
        """Return the interval of the periodic work if the member is idle; 0 unless it serves."""
        core = self.driver.core
        if core is None or not core.serving:
            return 0.0
        return min(IDLE_TICK_S, core.state.settings.period_ms / 1000)

    def _next_deadline(self, now: float) -> float:
        """Return the monotonic time at which periodic work is due; 0 unless the member is idle."""
        if not (self.service.is_idle() and self.flow.is_idle()):
            return 0.0
        due = min(self.child.alive_at(), self.frontends.due_at(), self.lifecycle.due_at())
        if len(self.sessions.local):
            due = min(due, self.sessions.local.tracker.due_ms() / 1000)
        return min(due, now + self._idle_s())

    def _wake_for_work(self) -> None:
        """End the sleep if a write has arrived or the role has ended."""
        if self._is_sleeping and not self.service.is_idle():
            self._wake()

    def _wake(self) -> None:
        """Have the periodic work done within TICK_S."""
        now, self._is_sleeping = monotonic(), False
        if self._timer_at > now + TICK_S:
            self._set_timer(now, now + TICK_S)

    def _share_wake_up(self) -> None:
        """Do an idle member's periodic work now, because the Zab core's tick has woken it."""
        if self._is_sleeping and monotonic() >= self._slept_at + TICK_S:
            self._tick()

    def _do_periodic_work(self, now: float, ahead_s: float) -> None:
        """Do the work that is due. Work with an interval is done up to `ahead_s` early, so that it
        needs no wake-up of its own."""
        service = self.service
        self.child.alive(now, self.status.summary)
        if (
            len(self.sessions.local)
            and service.role is not None
            and self.validator.tree is not None
        ):
            self.lifecycle.roles.local_clients.expire(now)
        self.frontends.attach_overdue(now)
        self.lifecycle.tick(now)
        self.lateness.tick()
        self._report_waits(now)
        if self.config.clickhouse_extensions:
            self.clickhouse.update(monotonic())
        if service.begun and now + ahead_s >= self._next_grant:
            self._next_grant = now + self.frontends.grant_every_s
            service.grant()
        self.links.report_progress()
        self.learners.tick(now, ahead_s)
        self.headroom.tick(now, leads=isinstance(service.role, LeaderRole), ahead_s=ahead_s)
        self.network.ports.tick()
        self.releases.tick(now)
        self._expire_sessions(now, ahead_s)
        if self.config.leader_preferred and service.leads:
            candidates = self.learners.in_step() - self.headroom.full_members()
            self.leader_move.prefer(self.config, candidates, now)
        if now - self.validator.submitted_at < TICK_S:
            service.submit_paced()
        else:  # the role may be about to end, and an unproposed batch costs a reload of the tree
            service.submit()
        service.announce_to_storage()

    def _report_waits(self, now: float) -> None:
        core, reports = self.driver.core, self.network.election.wait_reports
        if reports.is_due(now, None if core is None else core.waits):
            reports.send(now, [sid for sid, _ in self.questions.connected()])

    def _expire_sessions(self, now: float, ahead_s: float) -> None:
        role = self.service.role
        loaded = self.validator.tree is not None
        if isinstance(role, LeaderRole) and loaded and now + ahead_s >= self._next_expiry:
            self._next_expiry = now + self.frontends.grant_every_s
            role.expire(now)
            self.upkeep.schedule()


PAUSE_S: Final = 0.001
"""The pause for requests between two rounds of closing expired sessions and freeing memory."""


class Upkeep:
    """Closes expired sessions, and frees in-memory changes that have reached the tree file. There
    can be thousands of either, so the work is done in short slices. A timer runs them even if no
    message arrives, because front-ends delay writes while the changes take too much memory."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, validator: Validator, service: ClientService
    ) -> None:
        self._loop = loop
        self._validator = validator
        self._service = service
        self._scheduled = False

    def schedule(self) -> None:
        """Schedule a slice of work if there are changes to free or expired sessions to close."""
        if not self._scheduled and (self._has_backlog() or self._expiring() is not None):
            self._scheduled = True
            self._loop.call_later(PAUSE_S, self._step)

    def _has_backlog(self) -> bool:
        return self._validator.tree is not None and self._validator.backlog

    def _expiring(self) -> LeaderRole | None:
        """Return the leader role if it has more expired sessions to end."""
        role = self._service.role
        if isinstance(role, LeaderRole) and role.expiring and self._validator.tree is not None:
            return role
        return None

    def _step(self) -> None:
        self._scheduled = False
        if self._has_backlog():
            self._validator.release()
        leader = self._expiring()
        if leader is not None:
            leader.expire_more()
        self._service.submit_paced()
        self._service.grant_if_changed()
        self.schedule()


def run(child: Child) -> None:
    """Run the peer process of a member until it is stopped. Raises the error that has ended it."""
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
