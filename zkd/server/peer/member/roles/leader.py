"""The leader's role, which turns the requests of its own clients and of learners into transactions.

Requests are validated in the order of arrival, against the tree after all earlier proposals. A
learner's unreadable request becomes an error transaction (Apache ZooKeeper never answers it).
Source: `PrepRequestProcessor.java`, `LearnerHandler.java`, `LeaderSessionTracker.java`.
"""

from __future__ import annotations

from collections import deque
from time import monotonic, time
from typing import Any, Final

from librt.strings import read_i64_be

from zkd.base.bus import messages
from zkd.base.ensemble_identity import EPOCH_JUMP
from zkd.base.jute.protocol import Err, Op
from zkd.config.reconfiguration import next_configuration
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.member.clients import local_clients
from zkd.server.peer.member.clients.local_clients import LocalClients
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.metrics import PeerMetrics
from zkd.server.peer.primary import SUBMIT_BYTES, Primary
from zkd.server.peer.sessions import Conn, FrontEndLink
from zkd.server.peer.validator import Validator
from zkd.telemetry.logs import Log
from zkd.tree import lookups
from zkd.tree.errors import ClientRefusal
from zkd.tree.paths import CONFIG
from zkd.tree.stat import MZXID
from zkd.zab.inputs import LearnerSync, RevalidateAnswer, Sync
from zkd.zab.outputs import LearnerRequest, RevalidateAsked, Synced, Touched
from zkd.zab.sessions.local_sessions import makes_ephemeral
from zkd.zab.zxid import epoch_of

UNCHECKED: Final = frozenset({Op.CREATE_SESSION, Op.CLOSE_SESSION})
"""The opcodes for which the leader does not check that the sender owns the session."""
REASON_MAX: Final = 400
"""The maximum number of characters logged of a refused reconfiguration's reason."""
REQUEST_BYTES: Final = 200
"""The memory of a learner's request without its body."""


def _size_of(request: LearnerRequest | RevalidateAsked) -> int:
    return REQUEST_BYTES + (len(request.body) if isinstance(request, LearnerRequest) else 0)


class _Slot:
    """An answer queued behind a client's sync(). `tag` is nonzero if it answers a sync itself."""

    def __init__(self, tag: int, answer: messages.Answer | None) -> None:
        self.tag = tag
        self.answer = answer
        """The answer for the front-end; None until the sync has completed."""


class LeaderRole(Primary):
    """The leader's role: turns requests into transactions, which the Zab core then proposes."""

    def __init__(
        self,
        log: Log,
        driver: Driver,
        service: ClientService,
        frontends: FrontEndLinks,
        sessions: MemberSessions,
        local: LocalClients | None,
        validator: Validator,
        metrics: PeerMetrics,
        zxid: int,
        *,
        standalone_enabled: bool = True,
        multi_address: bool = False,
    ) -> None:
        """Create the role. `zxid` precedes the epoch's first transaction. `local` is None without
        local sessions. The flags are the keys `standaloneEnabled` and `multiAddress.enabled`."""
        super().__init__(log, frontends, sessions, validator, metrics)
        self.leads = True
        self._sessions = sessions
        self._driver = driver
        self._service = service
        self._local = local
        self._first = zxid
        self._standalone_enabled = standalone_enabled
        self._multi_address = multi_address
        self._asked: deque[LearnerRequest | RevalidateAsked] = deque()
        """The learners' requests that are not handled yet, in the order of arrival."""
        self._asked_bytes = 0
        """The memory that those requests take."""
        self._is_resuming = False
        """Whether `resume` is running. A step of the core calls it again, in the middle of a
        request that later ones must not overtake."""
        self._syncs: dict[int, tuple[FrontEndLink, Conn, int, bytes | None]] = {}
        """The front-end, connection, xid and decision of each sync in progress, by its number."""
        self._last_tag = 0
        self._reconfigured = 0
        """The zxid of the last reconfiguration that was accepted."""
        self._lines: dict[tuple[int, int], deque[_Slot]] = {}
        """The answers queued behind a sync in progress, by front-end launch and connection."""

    def begin(self) -> None:
        tree = self.validator.tree
        assert tree is not None
        self.validator.zxid = self._first
        self.validator.preparer.operations.next_configuration = self._next_configuration
        self.validator.preparer.on_long_work = self._driver.busy
        self.validator.growth.begin(self.validator.preparer)
        self._sessions.lead(tree.sessions, monotonic())
        if epoch_of(self._first) - epoch_of(self._service.committed) > EPOCH_JUMP:
            self.begin_renewed_epoch()
        self.close_ended_sessions()

    # -- this server's clients -----------------------------------------------------------------

    def handle(self, link: FrontEndLink, items: list[Any]) -> None:
        if self._local is not None:
            items = self._local.filter(link, items)
        super().handle(link, items)

    def handle_connection(
        self, link: FrontEndLink, number: int, xid: int, op: int, payload: Any
    ) -> None:
        if op == messages.REATTACH:
            self._sessions.moves(payload[0], self.validator.zxid)
        if op not in local_clients.OWN:
            super().handle_connection(link, number, xid, op, payload)
            return
        conn, sessions, validator = link.conns.get(number), self._sessions, self.validator
        if conn is None:
            return
        if op == local_clients.UPGRADE:
            sessions.create(conn.session, payload, conn, monotonic())
            timeout = payload.to_bytes(4, "big")
            validator.prepare(0, 0, 0, Op.CREATE_SESSION, timeout, conn.session, ())
            sessions.local.committed(conn.session)
        elif op == local_clients.END:
            sessions.end_local(conn.session)
            self.answer(link, (number, xid, validator.zxid, messages.SESSION_CLOSED, None))
        else:
            code = Err.EPHEMERAL_ON_LOCAL_SESSION
            self.answer(link, (number, xid, validator.zxid, messages.DENIED, code))

    def submit(self) -> None:
        self._service.submit()

    def sync(self, link: FrontEndLink, conn: Conn, xid: int, payload: bytes) -> None:
        self.submit()
        self._last_tag += 1
        decision = self.validator.decide(payload, conn.session, conn.identities)
        self._syncs[self._last_tag] = (link, conn, xid, decision)
        line = self._lines.setdefault((link.launch, conn.number), deque())
        line.append(_Slot(self._last_tag, None))
        self._driver.feed(Sync(self._last_tag, payload, conn.identities))

    def synced(self, output: Synced) -> None:
        link, conn, xid, decision = self._syncs.pop(output.tag)
        key = (link.launch, conn.number)
        line = self._lines[key]
        for slot in line:
            if slot.tag == output.tag:
                slot.answer = (conn.number, xid, output.zxid, messages.SYNCED, decision)
        while line and (answer := line[0].answer) is not None:
            link.answers.append(answer)
            line.popleft()
        if not line:
            del self._lines[key]

    def answer(self, link: FrontEndLink, answer: messages.Answer) -> None:
        """Queue an answer that needs no transaction, behind its client's unfinished syncs."""
        line = self._lines.get((link.launch, answer[messages.ANSWER_CONN]))
        if line is None:
            link.answers.append(answer)
        else:
            line.append(_Slot(0, answer))

    # -- reconfigurations ----------------------------------------------------------------------

    def _next_configuration(
        self,
        joining: str | None,
        leaving: str | None,
        members: str | None,
        expected: int,
        zxid: int,
    ) -> bytes:
        """Return the configuration text that a reconfig results in, or raise ClientRefusal."""
        core = self._driver.core
        assert core is not None
        committed, present = core.state.committed, core.state.last_seen
        if present.version != committed.version or self._is_proposed(committed.version):
            raise ClientRefusal(Err.RECONFIG_IN_PROGRESS)
        if expected not in (-1, present.version):
            raise ClientRefusal(Err.BAD_VERSION)
        try:
            after = next_configuration(
                present,
                joining,
                leaving,
                members,
                zxid,
                standalone_enabled=self._standalone_enabled,
                multi_address=self._multi_address,
            )
        except ValueError as fault:
            self.log.warning("reconfig.refused", reason=str(fault)[:REASON_MAX])
            raise ClientRefusal(Err.BAD_ARGUMENTS) from fault
        if not core.has_synced(after):
            reason = "no quorum of the new configuration is connected and up to date"
            self.log.warning("reconfig.refused", reason=reason)
            raise ClientRefusal(Err.NEW_CONFIG_NO_QUORUM)
        self._reconfigured = zxid
        return after.text().encode()

    def _is_proposed(self, committed: int) -> bool:
        """Return whether a reconfig newer than configuration version `committed` is pending."""
        tree = self.validator.tree
        assert tree is not None
        node = tree.get(CONFIG)
        if node is None or self._reconfigured <= committed:
            return False
        changed: int = read_i64_be(node.stat, MZXID)
        return changed == self._reconfigured

    # -- learners ------------------------------------------------------------------------------

    def learner_asks(self, request: LearnerRequest | RevalidateAsked) -> None:
        """Queue a learner's request until the Zab core's current outputs have been executed."""
        self._asked.append(request)
        self._asked_bytes += _size_of(request)

    def waiting_bytes(self) -> int:
        """Return the memory of the learners' waiting requests, without the first."""
        return self._asked_bytes - _size_of(self._asked[0]) if self._asked else 0

    def drop_most_asked(self) -> int:
        """Drop the waiting requests of the learner that has the most, and return its connection.
        The caller must close that connection before it reads from it again."""
        sizes: dict[int, int] = {}
        for request in self._asked:
            sizes[request.conn] = sizes.get(request.conn, 0) + _size_of(request)
        conn = max(sizes, key=sizes.__getitem__)
        kept = [request for request in self._asked if request.conn != conn]
        self._asked.clear()
        self._asked.extend(kept)
        self._asked_bytes -= sizes[conn]
        return conn

    def answer_reconnections(self) -> None:
        """Revalidate the sessions that wait only behind the requests of other sessions."""
        if self.validator.tree is None:
            return
        writers = {one.session for one in self._asked if isinstance(one, LearnerRequest)}
        kept = [one for one in self._asked if one.session in writers]
        passing = [one for one in self._asked if one.session not in writers]
        self._asked.clear()
        self._asked.extend(kept)
        for request in passing:
            self._asked_bytes -= _size_of(request)
            if isinstance(request, RevalidateAsked) and self._service.role is self:
                self._revalidate(request)

    def touched(self, output: Touched) -> None:
        self._sessions.heard_by_learner(output.sessions, monotonic())

    def resume(self) -> None:
        """Handle the queued requests of learners, as far as there is room for proposals."""
        asked = self._asked
        if not asked or self.validator.tree is None or self._is_resuming:
            return
        self._is_resuming = True
        room = self._service.room_bytes()
        if self.validator.prefetcher.credit > 0:
            self._prefetch(room)
        while asked and room > 0 and self._service.role is self:
            request = asked.popleft()
            size = _size_of(request)
            room -= size
            self._asked_bytes -= size
            if isinstance(request, RevalidateAsked):
                self._revalidate(request)
            elif request.op == Op.SYNC:
                note = self.validator.decide(request.body, request.session, request.authinfo or ())
                self.submit()
                self._driver.feed(LearnerSync(request.conn, note))
            else:
                self._prepare(request)
                if len(request.body) >= SUBMIT_BYTES:
                    self.submit()
        self._is_resuming = False
        self._service.submit_paced()

    def _prefetch(self, room: int) -> None:
        """Prefetch for the queued requests of learners that fit into `room` bytes."""
        writes: list[list[str]] = []
        for request in self._asked:
            if room <= 0:
                break
            room -= _size_of(request)
            if isinstance(request, LearnerRequest):
                writes.append(lookups.of_request(request.op, request.body))
        self.validator.prefetch(writes)

    def _revalidate(self, asked: RevalidateAsked) -> None:
        if self._sessions.declines(asked.session, asked.conn, asked.claim_zxid):
            self._driver.feed(RevalidateAnswer(asked.conn, asked.session, False))
            return
        self._sessions.moves(asked.session, self.validator.zxid)
        valid, old = self._sessions.revalidate(
            asked.session, asked.timeout_ms, asked.conn, monotonic()
        )
        if old is not None:
            old.link.outbox.send(
                messages.CloseConnMessage(old.number, "the client has moved to another server")
            )
        self._driver.feed(RevalidateAnswer(asked.conn, asked.session, valid))

    def _prepare(self, request: LearnerRequest) -> None:
        sessions, validator = self._sessions, self.validator
        session, op, cxid, body = request.session, request.op, request.cxid, request.body
        error = 0 if op in UNCHECKED else sessions.check(session, request.conn)
        if session not in sessions.owners and makes_ephemeral(op, body):
            error = Err.SESSION_EXPIRED  # a local session would have been upgraded first
        zxid = validator.zxid = validator.zxid + 1
        now_ms = int(time() * 1000)
        err, txn, effects, results = validator.preparer.prepare(
            op, body, session, cxid, request.authinfo or (), zxid, now_ms, error
        )
        if not txn:
            err, txn, effects, results = validator.preparer.error(
                zxid, Err.MARSHALLING_ERROR, session, cxid, now_ms
            )
        validator.batch.append((zxid, 0, 0, 0, err, txn, effects, results))
        if op == Op.CLOSE_SESSION:
            sessions.close(session)
        elif op == Op.CREATE_SESSION and not err:
            timeout_ms = int.from_bytes(body[:4], "big", signed=True)
            sessions.create_at(session, timeout_ms, request.conn, monotonic())
