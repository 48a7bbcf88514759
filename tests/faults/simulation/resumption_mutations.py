"""The rules of docs/development/elections.md broken on purpose, for `mutations.py`."""

from __future__ import annotations

from typing import Any

from tests.faults.zab.bodies import Body
from tests.faults.zab.front_end import Connection, FrontEnd, Request
from tests.faults.zab.stale_front_end import StaleFrontEnd
from zkd.base.jute.protocol import Op
from zkd.zab.learning.freshness import Freshness
from zkd.zab.sessions import leases, resumption

Patch = tuple[Any, str, Any]


def _resume_without_a_barrier() -> list[Patch]:
    return [(FrontEnd, "_sync_for_barrier", FrontEnd._barrier)]


def _resume_without_a_revalidation() -> list[Patch]:
    """The old link stays the owner."""
    return [(resumption, "must_revalidate", lambda earlier_epoch, epoch: False)]


def _resend_without_a_fence() -> list[Patch]:
    """Also the writes of a local session, and behind an observer master."""
    return [(resumption, "is_fenced", lambda *epochs, local, relayed: True)]


def _resend_everything() -> list[Patch]:
    """The history answers nothing."""
    answered_by = FrontEnd._answered_by

    def answering(self: FrontEnd, connection: Connection, body: Body) -> Request | None:
        return None if connection.resuming else answered_by(self, connection, body)

    return [(FrontEnd, "_answered_by", answering)]


def _resend_nothing() -> list[Patch]:
    return [(FrontEnd, "_take_back", lambda self, connection: None)]


def _resume_without_a_presence_check() -> list[Patch]:
    return [(resumption, "is_present", lambda *times, retransmitting: True)]


def _assume_that_replies_arrive() -> list[Patch]:
    return [(resumption, "fresh_until", lambda heard_ms, timeout_ms: heard_ms + timeout_ms)]


def _confirm_without_a_claim() -> list[Patch]:
    """A confirmation vouches for signs of life that reached no leader."""
    return [(FrontEnd, "_touch", lambda self, connection: None)]


def _attach_without_a_sync() -> list[Patch]:
    """The transactions of the session's earlier connection are still to come."""
    revalidated = FrontEnd.revalidated

    def granting(self: FrontEnd, session: int, *, valid: bool) -> None:
        connection = self._revalidating[session][0]
        revalidated(self, session, valid=valid)
        if not connection.granted:
            self._grant(connection)

    return [(FrontEnd, "_settle", lambda self, one: None), (FrontEnd, "revalidated", granting)]


def _reply_with_sessionmoved() -> list[Patch]:
    """As if the error were overlooked inside a multi."""
    return [(FrontEnd, "_has_moved", lambda self, body: False)]


def _keep_watches_over_a_snapshot() -> list[Patch]:
    return [(FrontEnd, "_needs_transactions", lambda self, one: one.writes_in_flight)]


def _keep_writes_over_a_snapshot() -> list[Patch]:
    return [
        (FrontEnd, "_needs_transactions", lambda self, one: bool(one.watches)),
        (FrontEnd, "_holds_reads", lambda self: False),
    ]


def _read_from_an_older_snapshot() -> list[Patch]:
    return [(FrontEnd, name, lambda self: False) for name in ("_holds_reads", "_has_gone_back")]


def _go_on_behind_a_lost_request() -> list[Patch]:
    """The request is answered with CONNECTIONLOSS, and the connection stays."""

    def answering(self: StaleFrontEnd, connection: Connection) -> None:
        while connection.requests:
            request = connection.requests.popleft()
            if request.op == Op.GET_DATA:
                self._reply(connection, request)
            elif connection.socket.unanswered:
                connection.socket.unanswered.popleft()

    return [(StaleFrontEnd, "_refuse", answering)]


def _spare_no_session() -> list[Patch]:
    return [(StaleFrontEnd, "_spare", lambda self, connection: None)]


def _take_any_mark_for_delivered() -> list[Patch]:
    """The age counts from the last packet of the leader."""
    return [(Freshness, "fresh_ms", lambda self, delivered: self.latest and self.latest.at_ms)]


def _reply_for_the_whole_lease() -> list[Patch]:
    return [(leases, "REPLY_SHARE", 1)]


BREAKS = (
    _go_on_behind_a_lost_request,
    _spare_no_session,
    _take_any_mark_for_delivered,
    _reply_for_the_whole_lease,
    _resume_without_a_barrier,
    _resume_without_a_revalidation,
    _resend_without_a_fence,
    _resend_everything,
    _resend_nothing,
    _resume_without_a_presence_check,
    _assume_that_replies_arrive,
    _confirm_without_a_claim,
    _attach_without_a_sync,
    _reply_with_sessionmoved,
    _keep_watches_over_a_snapshot,
    _keep_writes_over_a_snapshot,
    _read_from_an_older_snapshot,
)
