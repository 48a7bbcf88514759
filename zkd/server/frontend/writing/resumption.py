"""The connections of a member's front-end from one role to the next.

    LIVE -> WAITING -> LIVE                 the role has ended; the next one has taken the session
    LIVE, WAITING -> CUT_OFF -> LIVE        an observer serves old data (observer.maxStaleness)

No request is answered with a lost connection: the connection is closed, so that nothing succeeds
behind that request.

The rules are in `zkd/zab/sessions/resumption.py`, their reasons in docs/development/elections.md.
The peer's part is `zkd/server/peer/member/claims.py`.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import (
    CLIENT_SESSION,
    IDENTITIES,
    LOCAL,
    NO_GRANT,
    REVALIDATE,
    REVIVE,
    SYNCED,
    UNFENCED,
    ClaimMessage,
    SpareMessage,
    TermMessage,
)
from zkd.base.bus.txns import BODY, ERR, LAUNCH, ZXID
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER
from zkd.config.derived import staleness_s
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.clients import Clients
from zkd.server.frontend.reading.replica import Replica
from zkd.server.frontend.reporting.metrics import FrontEndMetrics
from zkd.server.frontend.writing.from_peer import NO_LIMIT
from zkd.server.frontend.writing.grant import Grant
from zkd.server.frontend.writing.renewals import Renewals
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.zab.sessions import resumption as rules
from zkd.zab.sessions.local_sessions import makes_ephemeral

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.logs import Log

monotonic: Final = time.monotonic
PING_AFTER_S: Final = 0.25
"""A request that is older may be waiting for a new leader: pings do not wait behind it."""
TCP_STATE: Final = 0
TCP_RETRANSMITS: Final = 2
"""Offsets in Linux's `struct tcp_info`."""
ESTABLISHED: Final = 1
DEPARTED_MAX: Final = 10_000
DEPARTED_S: Final = 5.0
"""How long after the beginning of a role the writes of closed connections are recognized."""


class Kept:
    """A connection that is not LIVE."""

    def __init__(self, term: TermMessage, *, local: bool) -> None:
        self.term = term
        """The role in which its requests were last forwarded."""
        self.local = local
        self.doubts = 0
        """How many writes were in flight when that role ended, and have no transaction yet."""
        self.claimed_as: object = None
        """The identities in the last claim."""


class Resumption:
    """Keeps connections while there is no role, and claims their sessions in the next one."""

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
        renewals: Renewals,
        metrics: FrontEndMetrics,
    ) -> None:
        self.kept: dict[Client, Kept] = {}
        self.term: TermMessage | None = None
        """None without a role, and in read-only mode."""
        self._ended_at = 0.0
        """The end of the last role."""
        self._last_term: TermMessage | None = None
        """The present role; the last one, as long as connections may wait for the next one."""
        self._config = config
        self._launch = launch
        self._loop = loop
        self._log = log
        self._clients = clients
        self._grant = grant
        self._replica = replica
        self._to_peer = to_peer
        self._renewals = renewals
        self._metrics = metrics
        self._since = 0.0
        """When the oldest WAITING connection began to wait."""
        self._timer: asyncio.TimerHandle | None = None
        """Ends the wait."""
        self._unclaimed: list[Client] = []
        self._claims: dict[int, tuple[float, list[tuple[Client, int]]]] = {}
        """By tag: when it was sent; its connections, with their standing at that time."""
        self._last_tag = 0
        self.departed: dict[tuple[int, int], int] = {}
        """By session and xid of a write that an earlier role may have executed: the number of its
        closed connection. The audit log and the history name the caller by that number."""
        self._departing: dict[tuple[int, int], int] = {}
        """The same, for the next role."""

    @property
    def waits(self) -> bool:
        """Whether connections may be kept without a role."""
        return self.term is None and self._last_term is not None

    def wait_ends(self, timeout_ms: int) -> float:
        """Until when a handshake may wait for the next role. Half of the session's timeout is left
        for finding the majority."""
        return self._ended_at + min(self._config.election_wait, timeout_ms / 2) / 1000

    def remove(self, client: Client) -> None:
        """The client's connection has ended."""
        if client.standing == states.CUT_OFF and not self._owns_ephemerals(client):
            self._spare(client)
        if self.kept.pop(client, None) is not None:
            self._note_writes(client)
            if not self.kept:
                self._stop_timer()

    def _note_writes(self, client: Client) -> None:
        for entry in _sent(client)[: DEPARTED_MAX - len(self._departing)]:
            self._departing[client.session, entry[states.XID]] = client.number

    # -- the end of a role ---------------------------------------------------------------------

    def role_over(self, *, keep: bool) -> None:
        """Nothing that was sent to the peer will be answered. `keep`: another role may follow."""
        term, self.term = self.term, None
        if not keep:
            self._last_term = None
        if term is not None:
            self._ended_at = monotonic()
        self._renewals.role_ended()
        self._claims.clear()
        self._unclaimed.clear()
        self._to_peer.forget_requests()
        self._to_peer.in_flight = 0
        self._to_peer.opening.clear()
        self._metrics.interrupted()
        closing = []
        for client in list(self._clients.connections.values()):
            if client.state != states.WORD and not (keep and self._keep(client, term)):
                closing.append(client)
        self._close(closing)
        if self._timer is None and self.kept:
            self._to_peer.waiting_bytes = 0
            self._since = monotonic()
            self._timer = self._loop.call_later(self._config.election_wait / 1000, self._give_up)
        self.look(monotonic())

    def _keep(self, client: Client, term: TermMessage | None) -> bool:
        """Let a connection wait for the next role, if it can. A handshake waits in newcomers.py."""
        if not client.session:
            return self.waits
        sent = _sent(client)
        kept = self.kept.get(client)
        if any(entry[states.OP] == CLIENT_SESSION for entry in sent):
            return False
        if kept is None:
            if term is None:
                return False
            if any(len(entry) <= states.BODY for entry in sent):
                return False  # election.wait was 0 when the request came
            kept = self.kept[client] = Kept(term, local=not client.trusted and not client.leased)
            client.standing = states.WAITING
        if kept.term is term:
            kept.doubts = len([entry for entry in sent if entry[states.OP] != Op.SYNC])
        self._to_peer.in_flight += len(sent)
        return True

    def _close(self, clients: list[Client]) -> None:
        """Send clients to other servers."""
        if clients:
            self._metrics.not_serving.value += len(clients)
            self._log.warning("role.over", connections=len(clients))
        for client in clients:
            client.close("the server is not serving")

    # -- time ----------------------------------------------------------------------------------

    def look(self, now: float) -> None:
        """End what has lasted too long. Without a role, set the grant to the next such time."""
        ends_at = self._since + self._config.election_wait / 1000
        if self._timer is not None and now >= ends_at:
            self._end_wait()
        stale_at = self.stale_at()
        if now >= stale_at:
            self._close(list(self.kept))
        cut_off = [client for client in self.kept if client.standing == states.CUT_OFF]
        if stale_at == NO_LIMIT:  # a reload has removed the key
            self._close(cut_off)
        for client in cut_off:
            if now - client.heard > client.timeout_ms / 1000:
                client.close("the client stopped responding")
        if self.term is None:
            until = stale_at if self._timer is None else min(stale_at, ends_at)
            self._grant.deadline = until if self.kept else NO_GRANT

    def reassure(self, now: float) -> None:
        """Send a ping reply to clients whose requests have waited for so long that they would give
        up. A client does not ping while it sends requests."""
        for client in list(self._clients.sessions.values()):
            if not client.pending or client.pending[0][states.STATE] != states.SENT:
                continue
            due_ms = rules.reassure_at(int(client.answered * 1000), client.timeout_ms)
            waited_ms = (now - client.pending[0][states.ARRIVED]) * 1000
            if now * 1000 >= due_ms and PING_AFTER_S * 1000 < waited_ms < client.timeout_ms:
                client.reply(-2, 0)
                client.flush()

    def _give_up(self) -> None:
        self._end_wait()
        self.look(monotonic())

    def _end_wait(self) -> None:
        self._stop_timer()
        waiting = [client for client in self.kept if client.standing == states.WAITING]
        self._close([client for client in waiting if not self.cut_off(client)])
        self._to_peer.let_go()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # -- old data ------------------------------------------------------------------------------

    def stale_at(self) -> float:
        """When the data reach `observer.maxStaleness`; infinity if there is no such limit."""
        term, limit_s = self._last_term, staleness_s(self._config)
        return self._grant.fresh + limit_s if term and term.observes and limit_s else NO_LIMIT

    def serves_old_data(self) -> bool:
        """Whether sessions without ephemerals may read although the leader does not hear them."""
        return monotonic() < self.stale_at() < NO_LIMIT

    def cut_off(self, client: Client) -> bool:
        """Go on with a connection's reads although its session may expire. False if the caller has
        to close the connection."""
        if self._renewals.is_withheld(client) or not self._may_be_stale(client):
            return False
        if _sent(client):
            self._spare(client)
            self._note_writes(client)
            return False
        self._renewals.remove(client)
        if client in self.kept:
            self._metrics.cut_off.value += 1
            client.standing = states.CUT_OFF
        else:
            self.admit(client, local=False)
        return True

    def admit(self, client: Client, *, local: bool) -> None:
        """Let a connection without a lease read old data, until a leader takes its session."""
        assert self._last_term is not None
        self._metrics.cut_off.value += 1
        self.kept[client] = Kept(self._last_term, local=local)
        client.standing = states.CUT_OFF
        if self.term is not None:
            self._claim_soon(client)
        elif self._timer is None:
            self._grant.deadline = self.stale_at()

    def _may_be_stale(self, client: Client) -> bool:
        """Whether nothing is lost if the client's session expires."""
        if not self.serves_old_data() or client.trusted or client.state >= states.CLOSING:
            return False
        for entry in _sent(client):
            if len(entry) <= states.BODY or makes_ephemeral(entry[states.OP], entry[states.BODY]):
                return False
        return not self._owns_ephemerals(client)

    def _owns_ephemerals(self, client: Client) -> bool:
        return self._replica.view.may_own_ephemerals(client.session)

    def applied(self, txn: tuple[Any, ...]) -> None:
        """A transaction is applied while connections are kept."""
        client = self._clients.sessions.get(HEADER.unpack_from(txn[BODY])[0])
        if client is not None:
            self._keep_from_locks(client)

    def _keep_from_locks(self, client: Client) -> None:
        """A write of an earlier connection may have created an ephemeral. A client without a lease
        must not find it."""
        if client.standing == states.CUT_OFF and self._owns_ephemerals(client):
            self._drop(client, "the session owns an ephemeral znode and has no lease")

    def _spare(self, client: Client) -> None:
        """The cut may end before the client has connected again. A session that takes a lock on
        another member expires later than one timeout after it was heard here."""
        if self._to_peer.peer is not None:
            self._to_peer.peer.send(
                SpareMessage(client.session, client.heard + client.timeout_ms / 1000)
            )

    # -- the next role -------------------------------------------------------------------------

    def begin(self, term: TermMessage | None) -> None:
        """A role begins, and none of its transactions is applied yet."""
        self.term = self._last_term = term
        if term is None:
            self._close(list(self.kept))
            return
        self._renewals.role_began()
        self.departed, self._departing = self._departing, {}
        self._loop.call_later(DEPARTED_S, self.departed.clear)
        self._unclaimed = list(self.kept)
        self._claim()

    def jumped(self, *, back: bool) -> None:
        """The tree has changed without transactions, so writes in flight have no known result."""
        for client, kept in list(self.kept.items()):
            if back:
                self._drop(client, "the client has seen a later zxid")
            elif kept.doubts:
                self._drop(client, "a write may or may not have been applied")
            else:
                self._keep_from_locks(client)

    def _drop(self, client: Client, reason: str) -> None:
        self._metrics.not_resumed.value += 1
        client.close(reason)

    def _claim_soon(self, client: Client) -> None:
        if not self._unclaimed:
            self._loop.call_soon(self._claim)
        self._unclaimed.append(client)

    def _claim(self) -> None:
        """Ask the peer for the sessions of connections that are not LIVE."""
        clients, self._unclaimed = self._unclaimed, []
        term, peer, now = self.term, self._to_peer.peer, monotonic()
        if term is None or peer is None:
            return
        claimed, claims = [], []
        for client in [one for one in clients if one in self.kept]:
            kept = self.kept[client]
            if not self._is_present(client, now):
                self._drop(client, "the client may have moved to another server")
                continue
            how = LOCAL if kept.local else 0
            if client.standing == states.CUT_OFF:
                how |= REVALIDATE | REVIVE
            elif rules.must_revalidate(kept.term.epoch, term.epoch):
                how |= REVALIDATE | (UNFENCED if kept.local and kept.doubts else 0)
            kept.claimed_as = client.identities
            claimed.append((client, client.standing))
            claims.append(
                (client.number, client.session, client.timeout_ms, client.identities, how)
            )
        if claims:
            self._last_tag += 1
            self._claims[self._last_tag] = (now, claimed)
            self._to_peer.send_requests()
            peer.send(ClaimMessage(self._launch, term.serial, self._last_tag, claims))

    def addressed(
        self, txn: tuple[Any, ...], answer: Callable[[tuple[Any, ...]], None]
    ) -> tuple[Any, ...]:
        """The transaction, addressed to the request of a kept connection that it answers. `answer`
        gets the answers to the syncs before that request."""
        session, cxid, _, _, kind = HEADER.unpack_from(txn[BODY])
        client = self._clients.sessions.get(session)
        kept = None if client is None else self.kept.get(client)
        if client is None or kept is None or kept.term is self.term or not kept.doubts:
            number = 0 if txn[LAUNCH] else self.departed.pop((session, cxid), 0)
            return (txn[ZXID], self._launch, number, cxid, *txn[ERR:]) if number else txn
        addressed = (txn[ZXID], self._launch, client.number, cxid, *txn[ERR:])
        oldest = [(entry[states.XID], entry[states.OP]) for entry in client.pending[:1]]
        position = rules.NO_REQUEST
        if oldest and client.pending[0][states.STATE] == states.SENT:
            position = rules.answered(oldest, cxid, kind)
        if position < 0:
            oldest = [(entry[states.XID], entry[states.OP]) for entry in _sent(client)]
            position = rules.answered(oldest, cxid, kind)
        if position == rules.NO_REQUEST:
            return txn
        kept.doubts -= 1
        if position == rules.UNKNOWN:
            self._drop(client, "the result of a write is unknown")
        for xid, _ in oldest[: max(position, 0)]:
            answer((client.number, xid, 0, SYNCED, None))
        return addressed

    def claimed(self, tag: int, results: list[int]) -> None:
        """The answer to a claim: all that the earlier roles have left is applied."""
        term, claim = self.term, self._claims.pop(tag, None)
        if term is None or claim is None:
            return
        asked, claimed = claim
        waited = self._timer is not None
        resumed = 0
        for (client, standing), created_with_ms in zip(claimed, results, strict=True):
            if client not in self.kept:
                continue
            if client.standing != standing:
                self._claim_soon(client)
            elif reason := self._obstacle(client, term, created_with_ms):
                self._drop(client, reason)
            else:
                self._resume(client, asked, created_with_ms)
                resumed += 1
        if not any(client.standing == states.WAITING for client in self.kept):
            self._stop_timer()
        self._metrics.resumed.value += resumed
        if resumed and waited:
            waited_ms = int((monotonic() - self._since) * 1000)
            self._log.info("role.resumed", connections=resumed, waited_ms=waited_ms)

    def _obstacle(self, client: Client, term: TermMessage, result: int) -> str:
        """Why the connection cannot go on; empty if it can."""
        kept = self.kept[client]
        if result < 0:
            return "session moved or expired"
        if not self._is_present(client, monotonic()):
            return "the client may have moved to another server"
        relayed = kept.term.relayed or term.relayed
        local = kept.local or not result
        fenced = rules.is_fenced(kept.term.epoch, term.epoch, local=local, relayed=relayed)
        return "a write may still be applied" if kept.doubts and not fenced else ""

    def _is_present(self, client: Client, now: float) -> bool:
        """Whether the client has not given up its connection. The kernel knows of the end of a
        connection that is not being read."""
        retransmitting = False
        if not client.trusted:
            info = _tcp_info(client)
            if not info or info[TCP_STATE] != ESTABLISHED:
                return False
            retransmitting = info[TCP_RETRANSMITS] > 0
        if retransmitting and client in self._to_peer.paused:
            return False  # it counts as heard only because it is not read
        heard_ms, answered_ms = int(client.heard * 1000), int(client.answered * 1000)
        return rules.is_present(
            int(now * 1000), heard_ms, answered_ms, client.timeout_ms, retransmitting=retransmitting
        )

    def _resume(self, client: Client, asked: float, created_with_ms: int) -> None:
        if self.kept.pop(client).claimed_as is not client.identities:
            self._to_peer.ask(client, 0, IDENTITIES, client.identities)
        standing, client.standing = client.standing, states.LIVE
        if standing == states.WAITING:
            self._to_peer.send_again(client)
        elif created_with_ms:
            self._renewals.begin(client, asked, created_with_ms)


def _sent(client: Client) -> list[tuple[Any, ...]]:
    return [entry for entry in client.pending if entry[states.STATE] == states.SENT]


def _tcp_info(client: Client) -> bytes:
    """The beginning of the kernel's `struct tcp_info`; empty if the socket is closed."""
    sock = client.transport.get_extra_info("socket")
    if sock is None:
        return b""
    try:
        info: bytes = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_RETRANSMITS + 1)
    except OSError:
        return b""
    return info
