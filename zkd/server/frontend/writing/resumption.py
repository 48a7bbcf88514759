"""Keeping clients connected through an election, from one role of the member to the next.

    LIVE -> WAITING -> LIVE            a role ends; the next role takes over the session
    LIVE, WAITING -> CUT_OFF -> LIVE   an observer serves stale reads (observer.maxStaleness)

If a request can be neither answered nor safely resent, its connection is closed, so that no later
request overtakes it. The rules are in zkd/zab/sessions/resumption.py, their reasons in
docs/development/zab.md, and the peer's part in zkd/server/peer/member/roles/resumption.py.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Final

from zkd.base.bus import messages
from zkd.base.bus.txns import BODY, ERR, LAUNCH, ZXID
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER
from zkd.config import Config
from zkd.config.derived import staleness_s
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.socket_buffers import (
    ESTABLISHED,
    TCP_RETRANSMITS,
    TCP_STATE,
    tcp_info,
)
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.writing.from_peer import NO_LIMIT
from zkd.server.frontend.writing.renewals import Renewals
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.server.frontend.writing.write_queue import WriteQueue
from zkd.telemetry.logs import Log
from zkd.zab.sessions import resumption as rules
from zkd.zab.sessions.local_sessions import makes_ephemeral

monotonic: Final = time.monotonic
PING_AFTER_S: Final = 0.25
"""The age above which a request may be waiting for a new leader, so that pings may overtake it."""
DEPARTED_MAX: Final = 10_000
"""The maximum number of closed connections' unanswered writes remembered across an election."""
DEPARTED_S: Final = 5.0
"""How long after an election the writes of closed connections are still remembered, in seconds."""


class KeptConnection:
    """A connection that is kept open while it waits for a new role, or reads stale data."""

    def __init__(self, term: messages.TermMessage, *, local: bool) -> None:
        self.term = term
        """The role in which the connection's requests were last forwarded."""
        self.local = local
        self.writes_in_doubt = 0
        """The number of writes in flight when the role ended whose outcome is still unknown."""
        self.requested_as: object = None
        """The connection's identities when the new role was last asked to take over its session."""


class Resumption:
    """Keeps connections open during an election, and has the next role take over their sessions."""

    def __init__(
        self,
        config: Config,
        launch: int,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        to_peer: ToPeer,
        writes: WriteQueue,
        renewals: Renewals,
        metrics: FrontEndMetrics,
    ) -> None:
        self.kept: dict[ClientConnection, KeptConnection] = {}
        self.term: messages.TermMessage | None = None
        """The member's present role; None without a role, and in read-only mode."""
        self._ended_at = 0.0
        """The time at which the last role ended."""
        self._last_term: messages.TermMessage | None = None
        """The member's latest role, remembered while connections wait through an election."""
        self._config = config
        self._launch = launch
        self._loop = loop
        self._log = log
        self._clients = clients
        self._grant = grant
        self._replica = replica
        self._to_peer = to_peer
        self._writes = writes
        self._renewals = renewals
        self._metrics = metrics
        self._since = 0.0
        """The time at which the first connection began to wait for a new role."""
        self._timer: asyncio.TimerHandle | None = None
        """The timer that ends the connections' wait for a new role after election.wait."""
        self._to_request: list[ClientConnection] = []
        self._requests: dict[int, tuple[float, list[tuple[ClientConnection, int]]]] = {}
        """The unanswered `ResumeMessage`s, by tag: when each was sent, and the connections whose
        sessions it asks the peer to take over, each with its `session_state` at that time."""
        self._last_tag = 0
        self.departed: dict[tuple[int, int], int] = {}
        """The writes that closed connections left unanswered before the last election, as (session,
        xid) -> connection number. If one commits, audit and history can name its writer."""
        self._departing: dict[tuple[int, int], int] = {}
        """The entries that are collected to become `departed` when the next role begins."""
        clients.on_close(self.remove)

    @property
    def waits(self) -> bool:
        """Whether the member has no role, and connections may wait for the next one."""
        return self.term is None and self._last_term is not None

    def wait_ends(self, timeout_ms: int) -> float:
        """Return the time until which a handshake may wait for an election to end. At least half of
        the session timeout is left for the client to try other servers."""
        return self._ended_at + min(self._config.election_wait, timeout_ms / 2) / 1000

    def remove(self, client: ClientConnection) -> None:
        """Forget a closed connection, but remember its writes of unknown outcome. If the client was
        reading stale data, ask the peer to recreate its session should it expire too early."""
        if client.session_state == states.CUT_OFF and not self.owns_ephemerals(client.session):
            self._spare_session(client)
        if self.kept.pop(client, None) is not None:
            self._note_writes(client)
            if not self.kept:
                self._stop_timer()

    def _note_writes(self, client: ClientConnection) -> None:
        for request in client.forwarded()[: DEPARTED_MAX - len(self._departing)]:
            self._departing[client.session, request.xid] = client.number

    # -- the end of a role ---------------------------------------------------------------------

    def role_over(self, *, keep: bool) -> None:
        """Handle the end of the member's role, whose requests in flight will get no answer. With
        `keep`, connections wait for the next role if they can. All other connections are closed."""
        term, self.term = self.term, None
        if not keep:
            self._last_term = None
        if term is not None:
            self._ended_at = monotonic()
        self._renewals.role_ended()
        self._requests.clear()
        self._to_request.clear()
        self._writes.forget_unsent()
        self._to_peer.forget_in_flight()
        self._metrics.interrupted()
        closing = []
        for client in list(self._clients.connections.values()):
            if client.state != states.WORD and not (keep and self._keep(client, term)):
                closing.append(client)
        self._close(closing)
        if self._timer is None and self.kept:
            self._since = monotonic()
            self._timer = self._loop.call_later(self._config.election_wait / 1000, self._give_up)
        self.end_overdue(monotonic())

    def _keep(self, client: ClientConnection, term: messages.TermMessage | None) -> bool:
        """Let a connection wait for the member's next role, or return False if it cannot."""
        if not client.session:
            return self.waits
        sent = client.forwarded()
        kept = self.kept.get(client)
        if any(request.op == messages.CLIENT_SESSION for request in sent):
            return False
        if kept is None:
            if term is None:
                return False
            if any(request.body is None for request in sent):
                return False  # election.wait was 0 when the request came
            kept = self.kept[client] = KeptConnection(
                term, local=not client.trusted and not client.leased
            )
            client.await_role()
        if kept.term is term:
            kept.writes_in_doubt = len([request for request in sent if request.op != Op.SYNC])
        self._to_peer.add_in_flight(len(sent))
        return True

    def _close(self, clients: list[ClientConnection]) -> None:
        """Close connections because the server is not serving; their clients try another server."""
        if clients:
            self._metrics.not_serving.value += len(clients)
            self._log.warning("role.over", connections=len(clients))
        for client in clients:
            client.close("the server is not serving")

    # -- time ----------------------------------------------------------------------------------

    def end_overdue(self, now: float) -> None:
        """Close the connections that have waited too long for a role, or may no longer read stale
        data. While the member has no role, extend the grant until the next such timeout."""
        ends_at = self._since + self._config.election_wait / 1000
        if self._timer is not None and now >= ends_at:
            self._end_wait()
        stale_at = self.stale_at()
        if now >= stale_at:
            self._close(list(self.kept))
        cut_off = [client for client in self.kept if client.session_state == states.CUT_OFF]
        if stale_at == NO_LIMIT:  # a reload has removed the key
            self._close(cut_off)
        for client in cut_off:
            if now - client.heard_at > client.timeout_ms / 1000:
                client.close("the client stopped responding")
        if self.term is None:
            until = stale_at if self._timer is None else min(stale_at, ends_at)
            self._grant.deadline = until if self.kept else messages.NO_GRANT

    def reassure(self, now: float, *, patiently: bool = False) -> None:
        """Send an unrequested ping reply to each client whose write has waited so long that the
        client would soon time out. A client that keeps sending requests sends no pings itself.
        Unless `patiently`, stop after a session timeout, so that it tries another server."""
        for client in list(self._clients.sessions.values()):
            oldest = client.pending[0] if client.pending else None
            if not isinstance(oldest, states.Forwarded):
                continue
            due_ms = rules.reassure_at(int(client.answered_at * 1000), client.timeout_ms)
            waited_ms = (now - oldest.arrived) * 1000
            has_hope = patiently or waited_ms < client.timeout_ms
            if now * 1000 >= due_ms and waited_ms > PING_AFTER_S * 1000 and has_hope:
                client.reply(-2, 0)
                client.flush()

    def _give_up(self) -> None:
        self._end_wait()
        self.end_overdue(monotonic())

    def _end_wait(self) -> None:
        self._stop_timer()
        waiting = [client for client in self.kept if client.session_state == states.WAITING]
        self._close([client for client in waiting if not self.cut_off(client)])
        self._writes.release()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # -- old data ------------------------------------------------------------------------------

    def stale_at(self) -> float:
        """Return when this observer's data becomes too old to serve; infinity without a limit."""
        term, limit_s = self._last_term, staleness_s(self._config)
        return self._grant.fresh + limit_s if term and term.observes and limit_s else NO_LIMIT

    def serves_old_data(self) -> bool:
        """Return whether this observer may now serve stale reads to sessions without ephemerals."""
        return monotonic() < self.stale_at() < NO_LIMIT

    def cut_off(self, client: ClientConnection) -> bool:
        """Switch a connection that has lost contact with the leader to stale reads. Return False if
        the client may not read stale data; the caller must then close the connection."""
        if self._renewals.is_withheld(client) or not self._may_be_stale(client):
            return False
        if client.forwarded():
            self._spare_session(client)
            self._note_writes(client)
            return False
        self._renewals.remove(client)
        if client in self.kept:
            self._metrics.cut_off.value += 1
            client.cut_off()
        else:
            self.admit(client, local=False)
        return True

    def admit(self, client: ClientConnection, *, local: bool) -> None:
        """Let a connection read stale data until a leader confirms its session, local or not."""
        assert self._last_term is not None
        self._metrics.cut_off.value += 1
        self.kept[client] = KeptConnection(self._last_term, local=local)
        client.cut_off()
        if self.term is not None:
            self._request_soon(client)
        elif self._timer is None:
            self._grant.deadline = self.stale_at()

    def _may_be_stale(self, client: ClientConnection) -> bool:
        """Allow stale reads only if the session neither owns nor is creating an ephemeral."""
        if not self.serves_old_data() or client.trusted or client.state >= states.CLOSING:
            return False
        for request in client.forwarded():
            if request.body is None or makes_ephemeral(request.op, request.body):
                return False
        return not self.owns_ephemerals(client.session)

    def owns_ephemerals(self, session: int) -> bool:
        return self._replica.view.may_own_ephemerals(session)

    def applied(self, txn: messages.Txn) -> None:
        """Disconnect the client that wrote `txn` if it reads stale data and owns an ephemeral."""
        client = self._clients.sessions.get(HEADER.unpack_from(txn[BODY])[0])
        if client is not None:
            self._drop_if_holding_locks(client)

    def _drop_if_holding_locks(self, client: ClientConnection) -> None:
        """Close a connection that reads stale data if its session owns an ephemeral znode. Without
        a lease the session may expire unnoticed, so the client must not believe it holds a lock."""
        if client.session_state == states.CUT_OFF and self.owns_ephemerals(client.session):
            self._drop(client, "the session owns an ephemeral znode and has no lease")

    def _spare_session(self, client: ClientConnection) -> None:
        """Ask the peer to recreate the client's session if it expires during the partition and the
        client reconnects within its session timeout. The limit is safe: if the client has since
        taken a lock on another member, its session cannot expire that early."""
        if self._to_peer.peer is not None:
            self._to_peer.peer.send(
                messages.SpareMessage(client.session, client.heard_at + client.timeout_ms / 1000)
            )

    # -- the next role -------------------------------------------------------------------------

    def begin(self, term: messages.TermMessage | None) -> None:
        """Ask a new role to take over the waiting sessions, before any of its transactions is
        applied. `term` is None in read-only mode, which closes the waiting connections."""
        self.term = self._last_term = term
        if term is None:
            self._close(list(self.kept))
            return
        self._renewals.role_began()
        self.departed, self._departing = self._departing, {}
        self._loop.call_later(DEPARTED_S, self.departed.clear)
        self._to_request = list(self.kept)
        self._request()

    def jumped(self, *, back: bool) -> None:
        """Close connections kept through an election, because the replica has skipped transactions:
        those whose writes may be among the skipped, or all if it went `back` to an earlier zxid."""
        for client, kept in list(self.kept.items()):
            if back:
                self._drop(client, "the client has seen a later zxid")
            elif kept.writes_in_doubt:
                self._drop(client, "a write may or may not have been applied")
            else:
                self._drop_if_holding_locks(client)

    def _drop(self, client: ClientConnection, reason: str) -> None:
        self._metrics.not_resumed.value += 1
        client.close(reason)

    def _request_soon(self, client: ClientConnection) -> None:
        if not self._to_request:
            self._loop.call_soon(self._request)
        self._to_request.append(client)

    def _request(self) -> None:
        """Ask the peer to take over the sessions of the connections that outlived the last role."""
        clients, self._to_request = self._to_request, []
        term, peer, now = self.term, self._to_peer.peer, monotonic()
        if term is None or peer is None:
            return
        requested, sessions = [], []
        for client in [c for c in clients if c in self.kept]:
            kept = self.kept[client]
            if not self._is_present(client, now):
                self._drop(client, "the client may have moved to another server")
                continue
            how = messages.LOCAL if kept.local else 0
            if client.session_state == states.CUT_OFF:
                how |= messages.REVALIDATE | messages.REVIVE
            elif rules.must_revalidate(kept.term.epoch, term.epoch):
                how |= messages.REVALIDATE | (
                    messages.UNFENCED if kept.local and kept.writes_in_doubt else 0
                )
            kept.requested_as = client.identities
            requested.append((client, client.session_state))
            sessions.append(
                (client.number, client.session, client.timeout_ms, client.identities, how)
            )
        if sessions:
            self._last_tag += 1
            self._requests[self._last_tag] = (now, requested)
            self._to_peer.flush()
            peer.send(messages.ResumeMessage(self._launch, term.serial, self._last_tag, sessions))

    def addressed(
        self, txn: messages.Txn, answer: Callable[[messages.Answer], None]
    ) -> messages.Txn:
        """If `txn` is the result of a write sent before the election, return a copy that names the
        write's connection; else return `txn`. Syncs ahead of the write are answered by `answer`."""
        session, cxid, _, _, kind = HEADER.unpack_from(txn[BODY])
        client = self._clients.sessions.get(session)
        kept = None if client is None else self.kept.get(client)
        if client is None or kept is None or kept.term is self.term or not kept.writes_in_doubt:
            number = 0 if txn[LAUNCH] else self.departed.pop((session, cxid), 0)
            return (txn[ZXID], self._launch, number, cxid, *txn[ERR:]) if number else txn
        addressed = (txn[ZXID], self._launch, client.number, cxid, *txn[ERR:])
        first = client.pending[0] if client.pending else None
        position = rules.NO_REQUEST
        if isinstance(first, states.Forwarded):  # the usual case, without a list of all requests
            oldest = [(first.xid, first.op)]
            position = rules.answered(oldest, cxid, kind)
        if position < 0:
            oldest = [(request.xid, request.op) for request in client.forwarded()]
            position = rules.answered(oldest, cxid, kind)
        if position == rules.NO_REQUEST:
            return txn
        kept.writes_in_doubt -= 1
        if position == rules.UNKNOWN:
            self._drop(client, "the result of a write is unknown")
        for xid, _ in oldest[: max(position, 0)]:
            answer((client.number, xid, 0, messages.SYNCED, None))
        return addressed

    def take_resumed(self, tag: int, results: list[int]) -> None:
        """Handle the peer's answer to the `ResumeMessage` with `tag`: resume or close each
        connection. A result is the session's timeout, 0 for a local session, or -1 if refused."""
        term, request = self.term, self._requests.pop(tag, None)
        if term is None or request is None:
            return
        asked, requested = request
        waited = self._timer is not None
        resumed = 0
        for (client, session_state), created_with_ms in zip(requested, results, strict=True):
            if client not in self.kept:
                continue
            if client.session_state != session_state:
                self._request_soon(client)
            elif reason := self._obstacle(client, term, created_with_ms):
                self._drop(client, reason)
            else:
                self._resume(client, asked, created_with_ms)
                resumed += 1
        if not any(client.session_state == states.WAITING for client in self.kept):
            self._stop_timer()
        self._metrics.resumed.value += resumed
        if resumed and waited:
            waited_ms = int((monotonic() - self._since) * 1000)
            self._log.info("role.resumed", connections=resumed, waited_ms=waited_ms)

    def _obstacle(self, client: ClientConnection, term: messages.TermMessage, result: int) -> str:
        """Return why a connection cannot continue in the new role `term`, or "" if it can."""
        kept = self.kept[client]
        if result < 0:
            return "session moved or expired"
        if not self._is_present(client, monotonic()):
            return "the client may have moved to another server"
        relayed = kept.term.relayed or term.relayed
        local = kept.local or not result
        fenced = rules.is_fenced(kept.term.epoch, term.epoch, local=local, relayed=relayed)
        return "a write may still be applied" if kept.writes_in_doubt and not fenced else ""

    def _is_present(self, client: ClientConnection, now: float) -> bool:
        """Return False if TCP's state or a long silence suggests that the client has left."""
        retransmitting = False
        if not client.trusted:
            info = tcp_info(client.transport)
            if not info or info[TCP_STATE] != ESTABLISHED:
                return False
            retransmitting = info[TCP_RETRANSMITS] > 0
        if retransmitting and client.is_paused(states.WRITES_WAIT | states.NO_ROOM):
            return False  # it counts as heard only because it is not read
        heard_ms, answered_ms = int(client.heard_at * 1000), int(client.answered_at * 1000)
        return rules.is_present(
            int(now * 1000), heard_ms, answered_ms, client.timeout_ms, retransmitting=retransmitting
        )

    def _resume(self, client: ClientConnection, asked: float, created_with_ms: int) -> None:
        if self.kept.pop(client).requested_as is not client.identities:
            self._to_peer.ask(client, 0, messages.IDENTITIES, client.identities)
        session_state = client.session_state
        client.resume_session()
        if session_state == states.WAITING:
            self._writes.send_again(client)
        elif created_with_ms:
            self._renewals.begin(client, asked, created_with_ms)
