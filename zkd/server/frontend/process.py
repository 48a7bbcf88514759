"""A front-end process: clients' connections, reads, watches, replies.

    tree on disk <= applied <= committed <= last zxid handed out

It serves under a grant of the peer; when that lapses it closes its clients' connections. It keeps
no logic of the tree: transactions come from the peer with their effects (from_peer.py), and are
applied (replica.py) when storage (alone) or the peer (in an ensemble) has said that they are
committed.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, cast

import uvloop

from zkd.base import failpoints
from zkd.base.bus.messages import (
    ATTACHED,
    CLAIMED,
    DENIED,
    HOLD,
    MOVED,
    NO_GRANT,
    REFUSED,
    SESSION_CLOSED,
    SYNCED,
    THROTTLED,
    UNREADABLE,
    AnswersMessage,
    BeginMessage,
    CloseConnMessage,
    CommittedMessage,
    ConfiguredMessage,
    ConfirmedMessage,
    ConnClosedMessage,
    CountsMessage,
    DurableMessage,
    FreshMessage,
    GrantMessage,
    JoinMessage,
    QueryMessage,
    RecalledMessage,
    RejoinMessage,
    ReplyMessage,
    TenantsMessage,
    TermMessage,
    TxnsMessage,
    decode,
)
from zkd.base.bus.questions import Questions
from zkd.base.bus.sockets import Outbox
from zkd.base.bus.txns import BODY, CONN, EFFECTS, LAUNCH, ZXID
from zkd.base.defects import DEFECTS
from zkd.base.jute.protocol import Err
from zkd.base.system.cgroup import ControlGroup
from zkd.config.derived import serves_tls
from zkd.plugins.auth import AuthRegistry
from zkd.server.child import SupervisorGone, collect_cycles
from zkd.server.frontend.connections import handshake, states, undecided
from zkd.server.frontend.connections.admission import Admission
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.clients import Clients
from zkd.server.frontend.connections.connection import Connection
from zkd.server.frontend.connections.listener import Listener
from zkd.server.frontend.connections.newcomers import Newcomers
from zkd.server.frontend.connections.word_answers import WordAnswers
from zkd.server.frontend.flow.limits import ConnectionCounter
from zkd.server.frontend.flow.memory_guard import MemoryGuard
from zkd.server.frontend.flow.rate_limits import RateLimits
from zkd.server.frontend.flow.tenants import Tenants
from zkd.server.frontend.flow.unread import Unread
from zkd.server.frontend.logins import login_required
from zkd.server.frontend.logins.login_life import Logins
from zkd.server.frontend.other_frontends import OtherFrontEnds
from zkd.server.frontend.reading import reads
from zkd.server.frontend.reading.replica import Replica
from zkd.server.frontend.reporting import answering, audit, statistics
from zkd.server.frontend.reporting.callers import CallerReports
from zkd.server.frontend.reporting.commit_metrics import CommitMetrics
from zkd.server.frontend.reporting.counters import Counters
from zkd.server.frontend.reporting.metrics import FrontEndMetrics
from zkd.server.frontend.reporting.request_metrics import RequestMetrics
from zkd.server.frontend.reporting.slow_requests import SlowRequests
from zkd.server.frontend.reporting.traces import Traces
from zkd.server.frontend.shared import Shared
from zkd.server.frontend.writing.from_peer import NO_LIMIT, FromPeer
from zkd.server.frontend.writing.grant import Grant
from zkd.server.frontend.writing.renewals import Renewals
from zkd.server.frontend.writing.resumption import Resumption
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.storage.txnlog.log import count_between
from zkd.telemetry import logs
from zkd.telemetry.logs.malformed import MalformedRequests
from zkd.telemetry.metrics.descriptors import Reserve
from zkd.telemetry.status.environment import look_up_names
from zkd.tree import effects as fx

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.server.child import Child

monotonic: Final = time.monotonic
MESSAGES_AT_ONCE: Final = 64
"""How many messages of the bus are handled before clients are served."""
GRANT_WAIT_S: Final = 0.5
"""How long to wait for a new grant after the old one has expired: no client can be answered
meanwhile."""
APPLY_S: Final = 0.003
"""How long committed transactions are applied before clients are served."""
UNPIN_PAUSE_S: Final = 0.001
"""Between two steps of `TreeView.unpin`: a process that never sleeps keeps its core for
milliseconds."""
COLLECT_EVERY_S: Final = 60.0
"""Connections and their tasks may leave cycles behind."""
TIMER_S: Final = 0.001
"""How late a timer is at any time."""


class FrontEnd:
    """Builds the parts of a front-end, and has the iteration of its event loop."""

    def __init__(self, child: Child, bus: Bus, loop: asyncio.AbstractEventLoop) -> None:
        """Raises OperatorError for a configuration that this server cannot serve by."""
        config = child.config
        log = logs.get(child.name)
        plugins = child.plugins.load("frontend")
        auth = AuthRegistry(plugins, config.raw)
        self.child = child
        self.launch = child.launch
        self.config = config
        self.loop = loop
        self.log = log
        self.bus = bus
        self.inbox = bus.inbox
        self.board = child.board.view
        self.slot = child.index
        self.storage: Outbox | None = None

        self.clients = clients = Clients()
        self.connections = cast(dict[int, Connection], clients.connections)
        """By their numbers. (Every client is a Connection.)"""
        self.grant = grant = Grant()
        self.counters = counters = Counters()
        self.metrics = metrics = FrontEndMetrics(child.name, config, log)
        metrics.count_faults(plugins.faults)
        child.plugins.metrics.register(metrics.registry.read_set)
        self.commit_metrics = CommitMetrics(metrics.registry, sampling=config.metrics_sampling)
        self.audit = audit.begin(child, log, metrics.registry, auth, plugins)
        self.callers = CallerReports(config, child.launch, loop, auth)
        self._writers: dict[bytes, Client] = self.callers.writers
        self.replica = replica = Replica(
            config,
            auth,
            metrics.fired,
            queued=clients.unflushed.add,
            ended=clients.end_session,
            damaged=metrics.damaged,
        )
        self.to_peer = to_peer = ToPeer(
            config,
            child.launch,
            loop,
            grant,
            replica,
            metrics,
            keep_requests=self.audit is not None,
        )
        self.from_peer = from_peer = FromPeer(
            child.name,
            child.launch,
            log,
            clients,
            grant,
            replica,
            to_peer,
            apply_ready=self.apply_ready,
            begun=self._on_begun,
            lost=self._on_lost,
        )
        self.renewals = Renewals(
            child.launch, loop, log, clients, grant, replica, to_peer, metrics, self._spare
        )
        self.resumption = Resumption(
            config,
            child.launch,
            loop,
            log,
            clients,
            grant,
            replica,
            to_peer,
            self.renewals,
            metrics,
        )
        self.newcomers = Newcomers(
            child.launch,
            clients,
            replica,
            to_peer,
            self.renewals,
            self.resumption,
            metrics,
            lambda client: handshake.proceed(self.shared, client),
        )
        counter = ConnectionCounter(config)
        self.rates = RateLimits(config, counter, loop, clients.touched)
        self.admission = Admission(config, counter, self.rates, Reserve(log))
        self.memory = MemoryGuard(config, log, replica, self.admission, ControlGroup().memory)
        self.other_frontends = OtherFrontEnds(
            bus, self.board, self.admission, replica, from_peer, self._take_messages_early
        )
        self.questions = Questions(bus)
        self.tenants = Tenants(loop, log, replica.watches, clients.touched)
        self.tenants.register(metrics.registry)

        self.shared = shared = Shared()
        shared.child, shared.config, shared.log = child, config, log
        shared.loop, shared.tasks = loop, set()
        shared.auth, shared.admission, shared.rates = auth, self.admission, self.rates
        shared.clients, shared.grant, shared.replica = clients, grant, replica
        shared.to_peer, shared.from_peer = to_peer, from_peer
        shared.other_frontends, shared.questions = self.other_frontends, self.questions
        shared.counters, shared.metrics, shared.audit = counters, metrics, self.audit
        shared.renewals, shared.resumption = self.renewals, self.resumption
        shared.callers, shared.newcomers = self.callers, self.newcomers
        shared.tenants = self.tenants
        shared.request_metrics = self.request_metrics = RequestMetrics(
            config, log, metrics.registry, counters, auth, clients, replica
        )
        shared.slow_requests = SlowRequests(
            log, loop, to_peer, lambda query, then: answering.gather(shared, query, then)
        )
        shared.traces = Traces(
            config, loop, counters, auth, metrics.registry, lambda: self.callers.admin
        )
        shared.word_answers = WordAnswers()
        shared.malformed = MalformedRequests(self.log)
        shared.unread = Unread()
        shared.undecided = {}
        shared.serving = False
        shared.lapsed = self.lapsed
        shared.board, shared.slot = self.board, self.slot
        shared.has_others = config.frontends > 1
        shared.handlers = reads.HANDLERS
        if self.audit is not None and self.audit.reads:
            shared.handlers = reads.audited(self.audit)
        shared.login_schemes = login_required.schemes(config, auth)
        shared.logins = Logins(
            config, loop, log, auth, to_peer, self.tenants, metrics, shared.login_schemes
        )
        shared.frame_max = config.jute_maxbuffer
        statistics.register_gauges(shared)
        self._configure()

        self.tls: Any = None
        """The TlsPort, for clients with TLS. Only then its module is loaded."""
        if serves_tls(config):
            from zkd.server.frontend.connections.tls import TlsPort

            self.tls = TlsPort(shared)
        self.listener = Listener(shared, self.tls)

        self._now = 0.0
        """When `apply_ready` began."""
        self._events_counted = 0
        """How many watch events metrics know of."""
        self._unpinning = False
        """`_unpin` will be called."""
        self._applies_more = False
        """`_apply_more` will be called."""
        self._term: TermMessage | None = None
        """The role of the next BEGIN."""
        self._handling = False
        """Within the handler of a message."""
        self._generation = -1
        """The generation of the tree at the last BEGIN."""
        self._applied_at_tick = 0
        self._has_begun = False
        """The peer has begun once."""
        self._collect_at = monotonic() + COLLECT_EVERY_S
        self._tick_s = max(0.05, min(0.25, config.tick_time / 8000))
        self._tick_due = monotonic()
        self.handlers: dict[type, Callable[[Any], None]] = {
            TxnsMessage: from_peer.take_txns,
            CommittedMessage: from_peer.take_committed,
            DurableMessage: self._on_durable,
            AnswersMessage: from_peer.take_answers,
            TermMessage: self._on_term,
            BeginMessage: self._on_begin,
            ConfiguredMessage: self._on_configured,
            CountsMessage: self._on_counts,
            TenantsMessage: self._on_tenants,
            GrantMessage: self._on_grant,
            ConfirmedMessage: self.renewals.confirmed,
            FreshMessage: self._on_fresh,
            RecalledMessage: self.newcomers.recalled,
            CloseConnMessage: self._on_close_conn,
            RejoinMessage: lambda message: from_peer.join_again(),
            QueryMessage: self._on_query,
            ReplyMessage: self.questions.take_reply,
        }
        child.on_launches = self._on_launches
        child.on_reload = self._configure

    def _configure(self) -> None:
        """Take from the configuration what may change while the server runs."""
        config = self.config
        self.admission.configure(config)
        self.to_peer.configure(config)
        self.rates.configure(config)
        self.tenants.configure(config.tenants, list(self.clients.connections.values()))
        self.callers.configure(self.connections.values())
        self.replica.watches.connection_limit = config.watch_limit_connection
        self.replica.watches.path_limit = config.watch_limit_path
        self.shared.slow_ms = config.slow_request if config.slow_request >= 0 else float("inf")

    # -- applying ------------------------------------------------------------------------------

    def apply_ready(self, within_s: float = APPLY_S) -> None:
        """Apply what is committed, show it to the other front-ends, answer, and hand everything to
        the sockets.

        What takes longer than `within_s` is continued after other work of the loop."""
        replica, counters, to_peer = self.replica, self.counters, self.to_peer
        self._now = monotonic()
        if self._now > self.grant.leases_due:
            self.renewals.close_overdue()
        before, done, answered = replica.applied, len(counters.done_ops), 0
        resumption = self.resumption
        apply = self._apply_to_kept if resumption.kept or resumption.departed else self._apply
        more = self.from_peer.each_ready(apply, self._answer, self._now + within_s)
        if more and not self._applies_more:
            self._applies_more = True
            self.loop.call_soon(self._apply_more)
        replica.view.applied = self.board[self.slot] = replica.applied
        failpoints.hit("frontend.before-replies")
        if self.other_frontends.waiting:
            self.other_frontends.wake()
        unflushed = self.clients.unflushed
        if unflushed:
            clients = list(unflushed)
            answered = len(clients)
            unflushed.clear()
            for client in clients:
                client.flush()
            if replica.events != self._events_counted:
                self.metrics.watch_events(replica.events - self._events_counted, self._now)
                self._events_counted = replica.events
        if replica.applied != before and self.commit_metrics.batches:
            own = len(counters.done_ops) - done
            count = count_between(before, replica.applied)
            self.commit_metrics.applied(self._now, count, own, answered)
        if to_peer.throttle.line:
            to_peer.release()
        if to_peer.paused or to_peer.sated:
            to_peer.let_go()

    def _apply_more(self) -> None:
        self._applies_more = False
        self.apply_ready()

    def _read_newest_tree(self) -> None:
        """Read the newest version of the tree on disk, if what it holds is applied here."""
        if self.replica.started:
            newest = self.from_peer.newest_tree_version
            self.apply_ready()
            if self.replica.view.advance():
                self.from_peer.tree_version = newest
                self._unpin()

    def _unpin(self) -> None:
        """Let go of what the tree on disk holds now, between the other work of the loop."""
        if not self._unpinning and self.replica.view.unpin():
            self._unpinning = True
            self.loop.call_later(UNPIN_PAUSE_S, self._unpin_more)
        if self.to_peer.paused or self.to_peer.sated:
            self.to_peer.let_go()

    def _unpin_more(self) -> None:
        self._unpinning = False
        self._unpin()

    def _apply_to_kept(self, txn: tuple[Any, ...]) -> None:
        """The peer does not know which transactions answer the requests of an earlier role."""
        self._apply(self.resumption.addressed(txn, self._answer))
        self.resumption.applied(txn)

    def _apply(self, txn: tuple[Any, ...]) -> None:
        """One committed transaction: install it, answer its client."""
        effects: list[tuple[Any, ...]] = txn[EFFECTS]
        launch: int = txn[LAUNCH]
        conn = None
        if launch == self.launch:
            to_peer = self.to_peer
            if to_peer.in_flight > 0:
                to_peer.in_flight -= 1
            if to_peer.opening:
                to_peer.opening.discard(txn[CONN])
            conn = self.connections.get(txn[CONN])
            if conn is not None and conn.pending and conn.pending[0][states.STATE] != states.SENT:
                conn.settle()
        self.replica.apply(txn[ZXID], effects)
        if conn is not None and conn.pending:
            entry = conn.pending[0]
            arrived: float = entry[states.ARRIVED]
            counters = self.counters
            counters.done_ops.append(entry[states.OP])
            counters.done_ms.append((self._now - arrived) * 1000)
            try:
                if conn.reported is not conn.identities:
                    self.callers.wrote(conn, txn)
                conn.complete(txn, self._now)
            except DEFECTS as defect:  # the transaction is applied: only its reply is lost
                conn.fail(defect)
            self.clients.unflushed.add(conn)
        elif launch == self.launch:
            self.metrics.stale_replies.value += 1
            self.callers.wrote_later(txn)
            if self.audit is not None:
                self.audit.completed_later(txn)
        elif self._writers:
            body: bytes = txn[BODY]
            if body[:8] in self._writers:
                self.callers.wrote_elsewhere(txn)
        if effects and effects[-1][0] >= fx.QUOTA:
            self._follow_sessions(txn)

    def _follow_sessions(self, txn: tuple[Any, ...]) -> None:
        """Close the connections of sessions that the transaction has ended, and begin the leases of
        those that were local. (QUOTA effects come behind CLOSED.)"""
        for effect in txn[EFFECTS]:
            if effect[0] == fx.CLOSED:
                if self.audit is not None:
                    self.audit.session_ended(effect[1], txn)
                self.clients.end_session(effect[1])
            elif effect[0] == fx.SESSION and not self.from_peer.alone:
                self.renewals.created(effect[1], effect[2])

    def _answer(self, answer: tuple[Any, ...]) -> None:
        """What the peer answers without a transaction."""
        number, xid, _, kind, payload = answer
        if kind == CLAIMED:
            self.resumption.claimed(xid, payload)
            return
        to_peer = self.to_peer
        conn = self.connections.get(number)
        opens = number in to_peer.opening  # a local session has no transaction
        to_peer.opening.discard(number)
        if opens or kind in (SYNCED, THROTTLED, UNREADABLE, MOVED, SESSION_CLOSED, DENIED):
            to_peer.in_flight = max(to_peer.in_flight - 1, 0)
        if conn is None or not conn.pending:
            return
        self.clients.unflushed.add(conn)
        conn.settle()
        if not conn.pending:  # it does not take its answers, and was closed
            return
        try:
            self._deliver(conn, xid, kind, payload)
        except DEFECTS as defect:
            conn.fail(defect)

    def _deliver(self, conn: Connection, xid: int, kind: int, payload: Any) -> None:
        """Give an answer of the peer to the client whose oldest request it concerns."""
        if kind == SYNCED:
            conn.synced(xid)
        elif kind == THROTTLED:
            self.metrics.throttled_ops.value += 1
            conn.not_done(xid, Err.THROTTLED_OP)
        elif kind == UNREADABLE:
            conn.not_done(xid, Err.MARSHALLING_ERROR)
        elif kind == DENIED:
            conn.not_done(xid, payload)
        elif kind == SESSION_CLOSED:
            conn.not_done(xid, 0)
            conn.flush()
            conn.close("closed by the client")
        elif kind == ATTACHED:
            old = self.clients.sessions.get(payload[0])
            if old is not None and old is not conn:
                old.close("session moved to another connection")
            conn.attached(*payload)
        elif kind == REFUSED:
            conn.refused_session()
        else:
            conn.close(payload)

    # -- the bus -------------------------------------------------------------------------------

    def take_messages(self, timeout_s: float = 0.0) -> None:
        """Handle what has arrived, or arrives in time, but not too many messages at once."""
        inbox, handlers = self.inbox, self.handlers
        frame, left = inbox.recv(timeout_s), MESSAGES_AT_ONCE
        while frame:
            message = decode(frame)
            self._handling = True
            handlers[type(message)](message)
            self._handling = False
            left -= 1
            if not left:
                self.loop.call_soon(self.take_messages)
                break
            frame = inbox.read()
        if self.replica.started:
            self.apply_ready()

    def _take_messages_early(self) -> None:
        """Take messages in the middle of a client's request. Does nothing inside a handler, or
        while connections are kept."""
        if not self._handling and not self.resumption.kept:
            self.take_messages()

    def _on_term(self, message: TermMessage) -> None:
        self._term = message

    def _on_begin(self, message: BeginMessage) -> None:
        term, self._term = self._term, None
        if not self.from_peer.is_present(message):
            return
        if self.resumption.kept:
            self.apply_ready(NO_LIMIT)
        self.resumption.begin(term)
        self.from_peer.begin(message, -1 if term is None else term.after)
        self._note_grant()

    def _on_begun(self, before: int) -> None:
        """The peer's stream has begun (again): clients may be served."""
        if self.replica.applied != before:
            self.resumption.jumped(back=self.replica.applied < before)
        # The snapshot of another server is a state of the tree only with the rows behind it.
        earlier, self._generation = self._generation, self.replica.view.reader.generation
        self.apply_ready(APPLY_S if self._generation == earlier else NO_LIMIT)
        self.shared.serving = True
        self.newcomers.role_began()
        if not self._has_begun and not self.child.stopping:
            self._has_begun = True
            self.listener.begin()
            if self.audit is not None:
                self.audit.started()

    def _on_durable(self, message: DurableMessage) -> None:
        if self.from_peer.take_durable(message):
            self._read_newest_tree()

    def _on_grant(self, message: GrantMessage) -> None:
        waits = self.resumption.waits
        if message.deadline == NO_GRANT:
            if waits or message.incarnation == self.from_peer.incarnation:
                self._on_role_over(keep=message.writes == HOLD)
        elif not waits:
            self.from_peer.take_grant(message)
            self._note_grant()
            if not self.shared.serving and self.replica.started:
                self.shared.serving = not self.grant.lapsed()

    def _note_grant(self) -> None:
        """A grant ends when the data are too old, also while the observer has a role."""
        self.grant.deadline = min(self.grant.deadline, self.resumption.stale_at())

    def _on_fresh(self, message: FreshMessage) -> None:
        self.grant.fresh = message.at

    def _on_role_over(self, *, keep: bool) -> None:
        """This server neither leads nor follows now. `keep`: its clients may wait until it does."""
        self.shared.serving = False
        self.resumption.role_over(keep=keep and self.to_peer.resumes)
        self.newcomers.role_over()

    def _on_lost(self) -> None:
        """The peer's stream has a gap, or the peer does not know this front-end."""
        if self.config.distributed:
            self._on_role_over(keep=False)

    def _spare(self, client: Client) -> bool:
        return self.resumption.cut_off(client)

    def _stop_serving(self, why: str) -> None:
        """Close all clients; others are refused from now on."""
        self.shared.serving = False
        connections = self.clients.connections
        self.metrics.not_serving.value += len(connections)
        if connections:
            self.log.warning(why, connections=len(connections))
        for client in list(connections.values()):
            if client.state != states.WORD:
                client.close("the server is not serving")

    def _on_close_conn(self, message: CloseConnMessage) -> None:
        client = self.clients.connections.get(message.conn)
        if client is not None:
            client.close(message.reason)
        if self.to_peer.peer is not None:
            self.to_peer.peer.send(ConnClosedMessage(self.child.launch, message.conn))

    def _on_configured(self, message: ConfiguredMessage) -> None:
        self.replica.configured(message.text, message.version, message.time_ms)

    def _on_counts(self, message: CountsMessage) -> None:
        self.admission.others(message.name, message.counts)

    def _on_tenants(self, message: TenantsMessage) -> None:
        self.tenants.reported(message.name, message.reports)

    def _on_query(self, message: QueryMessage) -> None:
        self.bus.answer(message, lambda query: answering.reply(self.shared, query))

    def _on_launches(self, launches: dict[str, int]) -> None:
        """Connect to the present launches of the others."""
        self.storage, new = self._newer(self.storage, "storage", launches)
        if new and self.storage is not None:
            self.storage.send(JoinMessage(self.child.name, self.child.launch, []))
        self.to_peer.peer, new = self._newer(self.to_peer.peer, "peer", launches)
        if new and self.to_peer.peer is not None:
            if self.config.distributed and self._has_begun:
                self.take_messages()  # what the last peer has committed
                self._on_role_over(keep=True)
            self.from_peer.join(self.to_peer.peer)
        admin = self.callers.admin
        if launches.get("admin", 0) > (0 if admin is None else admin.launch):
            if admin is not None:
                admin.close()
            self.callers.connect(self.bus.connect_queue("admin", launches["admin"]))
        for name in launches:
            if name.startswith("frontend") and name != self.child.name:
                self.other_frontends.meet(name, launches[name])

    def _newer(
        self, outbox: Outbox | None, name: str, launches: dict[str, int]
    ) -> tuple[Outbox | None, bool]:
        """The way to the present launch of a process, and whether it is another than before."""
        launch = launches.get(name, 0)
        if not launch or (outbox is not None and outbox.launch >= launch):
            return outbox, False
        if outbox is not None:
            outbox.close()
        return self.bus.connect(name, launch), True

    # -- time ----------------------------------------------------------------------------------

    def lapsed(self) -> bool:
        """Whether the grant has expired for good, so that nothing may be answered: then all clients
        are closed. Those whose leases have ended are closed in any case.

        Perhaps a new one has come since this process stood still; or all of the machine did, and
        the peer is about to send one."""
        self.renewals.close_overdue()
        if not self.grant.lapsed():
            return False
        if self.resumption.waits:
            self.resumption.look(monotonic())
            return self.grant.lapsed()
        until = monotonic() + GRANT_WAIT_S
        self.take_messages()
        while self.grant.lapsed() and (left := until - monotonic()) > 0:
            self.take_messages(left)
        if self.grant.lapsed():
            self._stop_serving("grant.lapsed")
            return True
        return False

    def tick(self) -> None:
        """Four times a second or more: touches, sign of life, connections without a session."""
        if self.child.stopping:
            return
        now = monotonic()
        self.child.alive(now)
        self._tick_metrics(now)
        self._tick_due = now + self._tick_s
        if self.shared.serving and self.grant.lapsed():
            self.lapsed()
        if self.resumption.kept:
            self.resumption.look(now)
        self.newcomers.look(now)
        stands_still, self._applied_at_tick = (
            self.replica.applied == self._applied_at_tick,
            self.replica.applied,
        )
        waits = bool(self.to_peer.paused) or (stands_still and self.to_peer.in_flight > 0)
        if waits and self.to_peer.resumes:
            self.resumption.reassure(now)
        if self.from_peer.tree_version != self.from_peer.newest_tree_version:
            self._read_newest_tree()
        clients, to_peer = self.clients, self.to_peer
        to_peer.tick()
        for client in to_peer.paused:  # they are silent because they are not read from
            client.heard = now
        if self.shared.undecided:
            undecided.ask_again(self.shared, now)
        if self.tenants.on:
            self.other_frontends.send_tenants(self.tenants.tick(now))
        clients.touched |= to_peer.paused
        self.renewals.send_touches(now)
        self.other_frontends.send_counts()
        self.shared.unread.tick(self._tick_s)
        self.memory.look(now)
        if now >= self._collect_at:
            self._collect_at = now + COLLECT_EVERY_S
            collect_cycles()
        limit = self.config.sessionless_cnxn_timeout / 1000
        for client in [c for c in clients.fresh if now - c.heard > limit]:
            self.metrics.sessionless.value += 1
            client.close("the client did not establish a session in time")
        self.loop.call_later(self._tick_s, self.tick)

    def _tick_metrics(self, now: float) -> None:
        late_s = max(0.0, now - self._tick_due - TIMER_S)
        lag = count_between(self.replica.applied, max(self.board))
        self.request_metrics.tick(late_s)
        self.shared.traces.tick(now)
        self.metrics.tick(late_s, lag)
        self.commit_metrics.tick(self.to_peer.in_flight, self.clients.sessions.values())

    # -- beginning and end ---------------------------------------------------------------------

    def start(self) -> None:
        """Connect to the other processes. Clients get sessions once the peer process has begun.

        Where that may take long, in an ensemble or during a long start, the client port is open
        before: connections are closed with a reason, and four-letter commands are answered."""
        if self.config.distributed:
            self.listener.begin()
        self.loop.add_reader(self.inbox.fd, self.take_messages)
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
            self.listener.end()


def main(child: Child) -> None:
    """Run a front-end process."""
    look_up_names()
    loop = uvloop.new_event_loop()
    asyncio.set_event_loop(loop)
    frontend = FrontEnd(child, child.join_bus(), loop)
    failure: list[BaseException] = []

    def failed(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        conn = context.get("protocol")
        error = context.get("exception") or RuntimeError(context["message"])
        if isinstance(conn, Connection) and not isinstance(error, SupervisorGone):
            frontend.log.exception("client.failed", error, client=conn.peer)
            conn.close("internal error")  # one client's request: it alone pays
            return
        if frontend.tls is not None and frontend.tls.failed(conn, error):
            return
        failure.append(error)
        loop.stop()

    loop.set_exception_handler(failed)
    frontend.start()
    loop.run_forever()
    if frontend.audit is not None:
        frontend.audit.stop()
    if failure:
        raise failure[0]
