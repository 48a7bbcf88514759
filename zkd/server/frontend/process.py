"""The front-end process: builds its parts, dispatches bus messages, and runs periodic work."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import uvloop

from zkd.base import budget
from zkd.base.bus import messages
from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import GONE, HOLD, NO_GRANT, decode
from zkd.base.bus.open_queries import OpenQueries
from zkd.base.bus.queries import unpack
from zkd.base.bus.sockets import Outbox
from zkd.base.bus.txns import ZXID
from zkd.base.system.cgroup import ControlGroup
from zkd.base.units import hexadecimal
from zkd.config.derived import serves_tls
from zkd.config.logins import check_schemes, required_schemes
from zkd.plugins.auth import AuthRegistry
from zkd.server.child import Child, SupervisorGone, collect_cycles
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection, ClientContext, Clients
from zkd.server.frontend.connections.unread import Unread
from zkd.server.frontend.flow.admission import Admission, MemoryGuard
from zkd.server.frontend.flow.intake import Intake
from zkd.server.frontend.flow.tenants import Tenants
from zkd.server.frontend.flow.waiting_clients import keep_alive
from zkd.server.frontend.grant import AppliedZxid, Grant
from zkd.server.frontend.logins.authenticator import Authenticator
from zkd.server.frontend.logins.client_logins import ClientLogins
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.other_frontends import OtherFrontEnds
from zkd.server.frontend.ports.acceptor import ClientAcceptor, ClientProtocol
from zkd.server.frontend.ports.listener import BackgroundTasks, Listener
from zkd.server.frontend.reading.long_reads import LongReads
from zkd.server.frontend.reading.reads import Reads
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.reporting.console import NEED_TREE, ConsoleQueries
from zkd.server.frontend.reporting.queries import QueryHandler
from zkd.server.frontend.reporting.reporters import Reporters
from zkd.server.frontend.serving.commits import APPLY_S, Commits
from zkd.server.frontend.serving.handshake import Handshakes
from zkd.server.frontend.serving.pipeline import Pipeline
from zkd.server.frontend.serving.trials import Trials
from zkd.server.frontend.serving.words import Words
from zkd.server.frontend.writing.from_peer import NO_LIMIT, FromPeer
from zkd.server.frontend.writing.renewals import Renewals
from zkd.server.frontend.writing.resumption import Resumption
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.server.frontend.writing.write_queue import WriteQueue
from zkd.storage.txnlog.log import count_between
from zkd.telemetry import logs
from zkd.telemetry.status.environment import look_up_names
from zkd.zab.zxid import epoch_of

monotonic: Final = time.monotonic
MESSAGES_AT_ONCE: Final = 64
"""The maximum number of bus messages handled in a row, so that clients are not kept waiting."""
GRANT_WAIT_S: Final = 0.5
"""The maximum wait for the peer to renew an expired grant. No client is answered meanwhile."""
COLLECT_EVERY_S: Final = 60.0
"""The interval between runs of Python's garbage collector, which is otherwise disabled."""
TIMER_S: Final = 0.001
"""The normal lateness of a timer on an idle event loop. Stall measurements subtract it."""


class FrontEndProcess:
    """Owns the parts of a front-end, and coordinates them when a role or a connection ends."""

    def __init__(self, child: Child, bus: Bus, loop: asyncio.AbstractEventLoop) -> None:
        """Build all parts. Raise OperatorError if `child.config` does not allow serving clients."""
        self.child = child
        self.config = child.config
        self.bus = bus
        self.loop = loop
        self.log = logs.get(child.name)
        self._inbox = bus.inbox
        self._storage: Outbox | None = None
        self._term: messages.TermMessage | None = None
        """The last TERM message, which describes the role that the next BEGIN starts."""
        self._is_handling = False
        """Whether the handler of a bus message is running."""
        self._tree_zxid = -1
        """The zxid of the tree file in storage's last report; -1 once it has been followed."""
        self._has_begun = False
        """Whether the peer's first BEGIN, which lets this front-end serve, has arrived."""
        self._generation = -1
        """The generation of the tree file when the peer last sent BEGIN; -1 before that."""
        self._applied_at_tick = 0
        self._collect_at = monotonic() + COLLECT_EVERY_S
        self._tick_s = max(0.05, min(0.25, self.config.tick_time / 8000))
        self._tick_due = monotonic()
        self._build_state()
        self._build_peer_link()
        self._build_limits()
        self._build_requests()
        self._build_sessions()
        self._build_ports()
        self.handlers = self._message_handlers()
        self._configure()
        child.on_launches = self._on_launches
        child.on_reload = self._configure
        child.on_listeners = self._on_listeners

    # -- the parts, from the bottom up. A lambda calls a part that is built later. -------------

    # fmt: off
    def _build_state(self) -> None:
        """Build the replica, the index of connections, the grant, and metrics and auditing."""
        child, config = self.child, self.config
        plugins = child.plugins.load("frontend")
        self.auth = AuthRegistry(plugins, config.raw)
        check_schemes(config, self.auth.schemes)
        child.say(schemes=self.auth.schemes)
        self.metrics = FrontEndMetrics(child.name, config, self.log)
        self.clients = Clients()
        self.grant = Grant()
        self.applied = AppliedZxid(child.board.view, child.index)
        self.replica = Replica(config, self.auth, self.applied, self.clients, self.metrics)
        self.to_peer = ToPeer(config, child.launch, self.loop, self.metrics)
        self.reporters = Reporters(
            child, self.loop, self.log, plugins, self.auth, self.metrics, self.clients,
            self.replica, self.to_peer, lambda query, then: self.queries.gather(query, then),
        )

    def _build_peer_link(self) -> None:
        """Build the parts that exchange requests, transactions and leases with the peer."""
        launch = self.child.launch
        self.writes = WriteQueue(
            self.config, launch, self.loop, self.clients, self.grant, self.replica, self.to_peer,
            self.metrics, self.reporters.audit,
        )
        self.from_peer = FromPeer(
            self.child.name, launch, self.log, self.clients, self.grant, self.replica,
            self.to_peer, self.writes,
            apply_ready=lambda within_s: self.commits.apply_ready(within_s),
            begun=self._on_begun, lost=self._on_lost,
        )
        self.renewals = Renewals(
            launch, self.loop, self.log, self.clients, self.grant, self.replica, self.to_peer,
            self.metrics,
            cut_off=lambda client: self.resumption.cut_off(client),
            release_replies=lambda client: self.pipeline.release_replies(client),
        )
        self.resumption: Resumption = Resumption(
            self.config, launch, self.loop, self.log, self.clients, self.grant, self.replica,
            self.to_peer, self.writes, self.renewals, self.metrics,
        )

    def _build_limits(self) -> None:
        """Build the limits on connections, memory and tenants, and links to other front-ends."""
        config, log = self.config, self.log
        self.admission = Admission(config, self.loop, self.clients, log)
        self.memory = MemoryGuard(config, log, self.replica, self.admission, ControlGroup().memory)
        self.intake = Intake(
            budget.CLIENT_REQUESTS.of(config.memory_budget) // config.frontends,
            budget.RECEIVE_BUFFERS.of(config.memory_budget) // config.frontends,
            config.jute_maxbuffer, self.loop, self.clients,
        )
        self.unread = Unread(
            budget.CLIENT_REPLIES.of(config.memory_budget) // config.frontends, self.loop,
            lambda client: self.pipeline.take_turn(client),
        )
        self.tenants = Tenants(
            config, self.loop, log, self.replica.watches, self.clients,
            lambda client, limit: self.pipeline.serve_backlog(client, limit),
        )
        self.tenants.register(self.metrics.registry)
        self.other_frontends = OtherFrontEnds(
            config.frontends, self.bus, self.applied, self.admission, self._take_messages_early
        )

    def _build_requests(self) -> None:
        """Build the parts that handle the requests of a connection with a session."""
        config, loop, reporters = self.config, self.loop, self.reporters
        self.logins = ClientLogins(
            config, loop, self.log, self.auth, self.clients, self.to_peer, self.tenants,
            self.metrics,
        )
        self.authenticator = Authenticator(
            config, loop, self.log, self.auth, self.clients, self.logins, self.writes, self.metrics,
            reporters.audit, lambda client: self.pipeline.resume(client),
        )
        self.long_reads = LongReads(
            loop, self.clients, self.replica, reporters, self.unread,
            lambda client, has_held: self.pipeline.long_read_ended(client, has_held),
        )
        self.reads = Reads(
            config, self.log, self.auth, self.clients, self.grant, self.replica, self.tenants,
            self.authenticator, self.long_reads, reporters,
        )
        self.pipeline: Pipeline = Pipeline(
            config, loop, self.clients, self.grant, self.replica, self.other_frontends,
            self.tenants, self.authenticator, self.reads, self.writes, reporters, self.intake,
            self.unread, grant_lapsed=self.grant_lapsed,
            act_for=lambda client, user: self.acceptor.act_for(client, user),
        )
        self.trials = Trials(self.log, self.clients, self.replica, self.pipeline, reporters)

    def _build_sessions(self) -> None:
        """Build the parts that answer queries, four-letter words and handshakes, and `Commits`."""
        child, reporters = self.child, self.reporters
        self.open_queries = OpenQueries(self.bus)
        console = ConsoleQueries(
            child.name, self.auth, self.clients, self.grant, self.replica, self.writes, reporters
        )
        self.queries: QueryHandler = QueryHandler(
            child, self.loop, self.log, self.open_queries, self.clients, self.grant, self.replica,
            self.admission, self.to_peer, self.writes, self.from_peer, self.resumption, reporters,
            console,
        )
        words = Words(self.config, self.log, self.queries, self.metrics, reporters.request_metrics)
        self.handshakes = Handshakes(
            self.config, child.launch, self.log, self.clients, self.grant, self.applied,
            self.admission, self.to_peer, self.from_peer, self.renewals, self.resumption,
            self.other_frontends, self.pipeline, words, self.metrics,
        )
        self.commits: Commits = Commits(
            child.launch, self.loop, self.clients, self.grant, self.applied, self.replica,
            self.to_peer, self.writes, self.from_peer, self.renewals, self.resumption,
            self.other_frontends, self.pipeline, self.handshakes, reporters,
        )

    def _build_ports(self) -> None:
        self.context = ClientContext(
            self.log, self.metrics, self.reporters.counters, self.applied, self.grant, self.unread,
            progressed=self.intake.update_soon, withholds=self.renewals.withholds,
            closed=self._on_closed,
        )
        self.acceptor: ClientAcceptor = ClientAcceptor(
            self.config, self.context, self.clients, self.admission, self.authenticator,
            self.to_peer, self.handshakes, self.pipeline, self.intake,
        )
        self.tasks = BackgroundTasks(self.loop)
        self.tls: Any = self._new_tls_port()
        """The TlsPort, or None. Its module is loaded only if the server serves TLS."""
        self.listener = Listener(
            self.child, self.loop, self.tasks, self.clients, self.to_peer, self.acceptor, self.tls
        )

    def _new_tls_port(self) -> Any:
        if not serves_tls(self.config):
            return None
        from zkd.server.frontend.ports.tls import TlsPort

        port = TlsPort(
            self.config, self.loop, self.log, self.auth, self.tasks, self.grant,
            self.admission, self.acceptor, self.metrics,
        )
        self.handshakes.on_attached = port.count_session
        return port
    # fmt: on

    def _configure(self) -> None:
        """Pass the settings that a reload may change to the parts that use them."""
        config = self.config
        self.admission.configure(config)
        self.writes.configure(config)
        self.to_peer.configure(config)
        self.tenants.configure()
        self.reporters.configure()
        self.reads.watch_limits.configure(config)
        self.authenticator.require(required_schemes(config))
        self.trials.configure(config, is_start=self.child.on_reload is None)

    def _on_listeners(self) -> None:
        self.tls = self.tls or self._new_tls_port()
        self.listener.move(self.tls)

    def _on_closed(self, client: ClientConnection, reason: str) -> None:
        """Remove a closed connection from every part, and report it to the peer."""
        self.clients.remove(client)
        session = hexadecimal(client.session)
        self.log.debug("client.closed", client=client.host_port, session=session, reason=reason)
        if client.started:
            self.to_peer.ask(client, 0, GONE, reason)

    # -- the bus -------------------------------------------------------------------------------

    def _message_handlers(self) -> dict[type, Callable[[Any], None]]:
        return {
            messages.TxnsMessage: self.from_peer.take_txns,
            messages.CommittedMessage: self.from_peer.take_committed,
            messages.AnswersMessage: self.from_peer.take_answers,
            messages.DurableMessage: self._on_durable,
            messages.TermMessage: self._on_term,
            messages.BeginMessage: self._on_begin,
            messages.GrantMessage: self._on_grant,
            messages.FreshMessage: self._on_fresh,
            messages.OfferMessage: self._on_offer,
            messages.RejoinMessage: lambda _: self.from_peer.join_again(),
            messages.CloseConnMessage: self._on_close_conn,
            messages.ConfiguredMessage: self.replica.take_configured,
            messages.ConfirmedMessage: self.renewals.take_confirmed,
            messages.RecalledMessage: self.handshakes.take_recalled,
            messages.CountsMessage: lambda m: self.admission.set_counts_of(m.name, m.counts),
            messages.TenantsMessage: lambda m: self.tenants.take_reports(m.name, m.reports),
            messages.QueryMessage: self._on_query,
            messages.ReplyMessage: self.open_queries.take_reply,
        }

    def take_messages(self, timeout_s: float = 0.0) -> None:
        """Handle bus messages, waiting up to `timeout_s` for one; then apply what is committed."""
        inbox, handlers = self._inbox, self.handlers
        frame, left = inbox.recv(timeout_s), MESSAGES_AT_ONCE
        while frame:
            message = decode(frame)
            self._is_handling = True
            handlers[type(message)](message)
            self._is_handling = False
            left -= 1
            if not left:
                self.loop.call_soon(self.take_messages)
                break
            frame = inbox.read()
        if self.replica.started:
            self.commits.apply_ready()

    def _take_messages_early(self) -> None:
        """Handle waiting bus messages in the middle of a client's request, to catch up with other
        front-ends. Do nothing inside another message or transaction, or while connections that were
        kept open through an election await the next role."""
        if not (self._is_handling or self.from_peer.applying or self.resumption.kept):
            self.take_messages()

    def _on_query(self, message: messages.QueryMessage) -> None:
        """Like a client, the console reads no tree that is older than a reply of this server. It
        would otherwise judge by an ACL that was already replaced."""
        answer = partial(self.bus.answer, message, self.queries.reply)
        if self.replica.started and isinstance(unpack(message.form), NEED_TREE):
            self.other_frontends.when_current(answer)
        else:
            answer()

    def _on_durable(self, message: messages.DurableMessage) -> None:
        if self.from_peer.take_durable(message):
            self.commits.read_newest_tree()
        if not self.from_peer.alone:
            self._tree_zxid = message.tree_zxid
            self._follow_tree_file()

    def _follow_tree_file(self) -> None:
        """Between two roles, keep up with the tree file. Storage may be applying a long DIFF, and
        an old reader would keep all of it in the WAL."""
        replica = self.replica
        if self._tree_zxid < 0 or self.grant.serving or self.resumption.term is not None:
            return
        zxid, self._tree_zxid = self._tree_zxid, -1
        self.commits.read_newest_tree()
        if zxid > max(replica.applied, self.from_peer.committed) and not replica.is_replaced():
            self.commits.apply_ready(NO_LIMIT)
            self.from_peer.txns.clear()
            self.from_peer.answers.clear()
            replica.catch_up(zxid)
            self.resumption.jumped(back=False)

    def _on_close_conn(self, message: messages.CloseConnMessage) -> None:
        client = self.clients.connections.get(message.conn)
        if client is not None:
            client.close(message.reason)
        if self.to_peer.peer is not None:
            self.to_peer.peer.send(messages.ConnClosedMessage(self.child.launch, message.conn))

    def _on_launches(self, launches: dict[str, int]) -> None:
        """Connect to each process that the supervisor has launched since the last call."""
        child, bus = self.child, self.bus
        if _close_if_outdated(self._storage, launches.get("storage", 0)):
            self._storage = bus.connect("storage", launches["storage"])
            self._storage.send(messages.JoinMessage(child.name, child.launch, []))
        if _close_if_outdated(self.to_peer.peer, launches.get("peer", 0)):
            self.to_peer.peer = peer = bus.connect("peer", launches["peer"])
            if self.config.distributed and self._has_begun:
                self.take_messages()  # the last peer's commits
                self._on_role_over(keep=True)
            self.from_peer.join(peer)
        callers = self.reporters.callers
        if _close_if_outdated(callers.admin, launches.get("admin", 0)):
            callers.connect(bus.connect_notices("admin", launches["admin"]))
        for name, launch in launches.items():
            if name.startswith("frontend") and name != child.name:
                self.other_frontends.connect(name, launch)

    # -- roles and grants ----------------------------------------------------------------------

    def _on_term(self, message: messages.TermMessage) -> None:
        self._term = message

    def _on_fresh(self, message: messages.FreshMessage) -> None:
        self.grant.fresh = message.at

    def _on_offer(self, message: messages.OfferMessage) -> None:
        if self.reads.clickhouse is not None:
            self.reads.clickhouse.change(message.stands)

    def _on_begin(self, message: messages.BeginMessage) -> None:
        term, self._term = self._term, None
        if not self.from_peer.is_from_present_peer(message):
            return
        if self.resumption.kept:
            self.commits.apply_ready(NO_LIMIT)
        if term is not None and self._has_applied_lost_txns(term, message.pending):
            self._stop_serving()
            self.replica.rebuild(term.after)
        self.resumption.begin(term)
        self.from_peer.begin(message, -1 if term is None else term.after)
        self._limit_grant_by_staleness()

    def _has_applied_lost_txns(
        self, term: messages.TermMessage, pending: list[messages.Txn]
    ) -> bool:
        """Return whether the new role's history lacks the last applied transaction, because a
        quorum has lost its data. One of the role's own epoch may still be on its way."""
        applied = self.replica.applied
        if applied <= term.after or epoch_of(applied) == term.epoch:
            return False
        return all(txn[ZXID] != applied for txn in pending)

    def _on_begun(self, applied_before: int) -> None:
        """Start serving after BEGIN. `applied_before` is the last zxid applied before BEGIN."""
        if self.replica.applied != applied_before:
            self.resumption.jumped(back=self.replica.applied < applied_before)
        # The snapshot of another server is a state of the tree only with the rows behind it.
        earlier, self._generation = self._generation, self.replica.view.reader.generation
        self.commits.apply_ready(APPLY_S if self._generation == earlier else NO_LIMIT)
        self.grant.serving = True
        self.handshakes.role_began()
        if not self._has_begun and not self.child.stopping:
            self._has_begun = True
            self.listener.begin()
            if self.reporters.audit is not None:
                self.reporters.audit.started()

    def _on_grant(self, message: messages.GrantMessage) -> None:
        waits = self.resumption.waits
        if message.deadline == NO_GRANT:
            if waits or message.incarnation == self.from_peer.incarnation:
                self._on_role_over(keep=message.writes == HOLD)
        elif not waits:
            self.from_peer.take_grant(message)
            self._limit_grant_by_staleness()
            if not self.grant.serving and self.replica.started:
                self.grant.serving = not self.grant.lapsed()

    def _limit_grant_by_staleness(self) -> None:
        """Make an observer's grant end when its data become older than observer.maxStaleness."""
        self.grant.deadline = min(self.grant.deadline, self.resumption.stale_at())

    def _on_role_over(self, *, keep: bool) -> None:
        """Stop serving because the role has ended. With `keep`, clients wait for the next role."""
        self.grant.serving = False
        self.resumption.role_over(keep=keep and self.writes.outlasts_roles)
        self.handshakes.role_over()

    def _on_lost(self) -> None:
        """In an ensemble, stop serving, because the peer's stream of transactions was lost."""
        if self.config.distributed:
            self._on_role_over(keep=False)

    def grant_lapsed(self) -> bool:
        """Return whether the grant has expired; if so, close all connections. Connections with
        expired leases are closed in any case. Wait up to GRANT_WAIT_S for the peer to renew the
        grant, because this process or the whole machine may only have been paused."""
        self.renewals.close_overdue()
        if not self.grant.lapsed():
            return False
        if self.resumption.waits:
            self.resumption.end_overdue(monotonic())
            return self.grant.lapsed()
        until = monotonic() + GRANT_WAIT_S
        self.take_messages()
        while self.grant.lapsed() and (left := until - monotonic()) > 0:
            self.take_messages(left)
        if not self.grant.lapsed():
            return False
        self._stop_serving()
        return True

    def _stop_serving(self) -> None:
        """Close all connections except for four-letter words, and refuse new sessions."""
        self.grant.serving = False
        connections = self.clients.connections
        self.metrics.not_serving.value += len(connections)
        if connections:
            self.log.warning("grant.lapsed", connections=len(connections))
        for client in list(connections.values()):
            if client.state != states.WORD:
                client.close("the server is not serving")

    # -- time ----------------------------------------------------------------------------------

    def tick(self) -> None:
        """Do the periodic work of all parts, at least four times a second."""
        if self.child.stopping:
            return
        now = monotonic()
        self.child.alive(now)
        lag = count_between(self.applied.zxid, self.applied.highest())
        self.reporters.tick(now, max(0.0, now - self._tick_due - TIMER_S), lag)
        self._tick_due = now + self._tick_s
        self._tick_role(now)
        if self.from_peer.tree_version != self.from_peer.newest_tree_version:
            self.commits.read_newest_tree()
        self._follow_tree_file()
        if self.reporters.audit is not None:
            self.reporters.audit.tick(self._tick_s)
        self.writes.tick()
        slows_reads = self.replica.started and self.replica.view.needs_flush
        if self._storage is not None and (slows_reads or self.writes.needs_flush()):
            self._storage.send(messages.FlushMessage(self.child.launch))
        for client in self.writes.paused:  # they are silent because they are not read
            self.clients.touch(client, now)
        self.intake.tick(self._tick_s)
        self.unread.tick(self._tick_s)
        keep_alive(self.clients, self.intake, self.unread, now)
        self.authenticator.retry_undecided(now)
        self.trials.survey()
        if self.tenants.on:
            self.other_frontends.send_tenants(self.tenants.tick(now))
        crowded = self.tls is not None and self.tls.check_crowded(now)
        self.renewals.send_touches(now, crowded=crowded)
        self.other_frontends.send_counts()
        self.memory.check(now)
        if now >= self._collect_at:
            self._collect_at = now + COLLECT_EVERY_S
            collect_cycles()
        self.handshakes.close_sessionless(now)
        self.loop.call_later(self._tick_s, self.tick)

    def _tick_role(self, now: float) -> None:
        """End an expired grant and overdue waits for a leader; keep waiting clients connected."""
        if self.grant.serving and self.grant.lapsed():
            self.grant_lapsed()
        if self.resumption.kept:
            self.resumption.end_overdue(now)
        self.handshakes.end_overdue_waits(now)
        is_stalled = self.applied.zxid == self._applied_at_tick and self.to_peer.in_flight > 0
        self._applied_at_tick = self.applied.zxid
        if self.writes.awaits_audit and not self.resumption.waits:
            self.resumption.reassure(now, patiently=True)
        elif self.writes.outlasts_roles and (is_stalled or self.writes.paused):
            self.resumption.reassure(now)

    # -- beginning and end ---------------------------------------------------------------------

    def start(self) -> None:
        """Connect to the other processes. Clients get sessions after the peer's first BEGIN. In an
        ensemble or during a long start, the client port opens earlier, but answers only four-letter
        words; other connections are closed with a reason."""
        if self.config.distributed:
            self.listener.begin()
        self.loop.add_reader(self._inbox.fd, self.take_messages)
        self.loop.add_reader(self.child.control.fileno(), self._on_control)
        self._on_control()
        self.take_messages()
        self._tick_due = monotonic()
        self.tick()

    def _on_control(self) -> None:
        self.child.read_control()
        if self.child.progress:
            self.listener.begin(ready=False)
        if self.child.stopping:
            self.reporters.sightings.report(last=True)
            self.listener.shut_down()


def _close_if_outdated(outbox: Outbox | None, launch: int) -> bool:
    """Return True if `outbox` is None or leads to an earlier launch; close such an outbox."""
    if launch <= (0 if outbox is None else outbox.launch):
        return False
    if outbox is not None:
        outbox.close()
    return True


def main(child: Child) -> None:
    look_up_names()
    loop = uvloop.new_event_loop()
    asyncio.set_event_loop(loop)
    frontend = FrontEndProcess(child, child.join_bus(), loop)
    failure: list[BaseException] = []

    def failed(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Close the connection whose callback has raised. Any other error ends the process."""
        protocol: Any = context.get("protocol")
        while hasattr(protocol, "wrapped"):
            protocol = protocol.wrapped
        error = context.get("exception") or RuntimeError(context["message"])
        if isinstance(protocol, ClientProtocol) and not isinstance(error, SupervisorGone):
            frontend.log.exception("client.failed", error, client=protocol.client.host_port)
            protocol.client.close("internal error")
        elif frontend.tls is None or not frontend.tls.failed(protocol, error):
            failure.append(error)
            loop.stop()

    loop.set_exception_handler(failed)
    frontend.start()
    loop.run_forever()
    if frontend.reporters.audit is not None:
        frontend.reporters.audit.stop()
    if failure:
        raise failure[0]
