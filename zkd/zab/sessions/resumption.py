"""Resumption: how a member keeps its clients' connections from one role to the next.

    a role ends -> the member waits -> a role begins -> fence -> barrier -> writes are sent again

After the fence, the leader executes no request that the member forwarded in the earlier role. At
the barrier the member has applied every such request that was executed. So each write in flight is
either answered from its transaction or sent again. The rules and their reasons:
docs/development/elections.md. Times are milliseconds of a clock that never goes back.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from zkd.base.jute.protocol import Err, Op

PRESENT_SHARE = 3 / 5
"""The share of the timeout for which a client without a reply counts as connected. It gives up the
connection after 2/3."""
REASSURE_SHARE = 2 / 5
"""The share of the timeout after which a waiting client gets a ping reply unasked. An idle client
pings after 1/3, so it never gets one."""
FRESH_SHARE = 1 / 5
"""The share of the timeout after a request for which a client counts as connected even if replies
are lost. Its sum with REASSURE_SHARE must stay below 2/3."""
NO_REQUEST: Final = -1
"""A result of `answered`: the transaction answers none of the requests."""
UNKNOWN: Final = -2
"""A result of `answered`: the transaction answers a request, but the result of an earlier write
cannot be known."""


def present_until(heard_ms: int, answered_ms: int, timeout_ms: int) -> int:
    """Until this time a client that has received every reply has not given up its connection."""
    return min(heard_ms, answered_ms) + int(timeout_ms * PRESENT_SHARE)


def reassure_at(answered_ms: int, timeout_ms: int) -> int:
    """The time at which a client with an unanswered request gets a ping reply unasked. A client
    that sends requests does not ping."""
    return answered_ms + int(timeout_ms * REASSURE_SHARE)


def fresh_until(heard_ms: int, timeout_ms: int) -> int:
    """Until this time the client has not given up its connection, even if every reply since its
    last request was lost."""
    return heard_ms + int(timeout_ms * FRESH_SHARE)


def is_present(
    now_ms: int, heard_ms: int, answered_ms: int, timeout_ms: int, *, retransmitting: bool
) -> bool:
    """Whether a client that has not closed its connection is known to hold it still.

    `retransmitting`: TCP is sending a reply again, so the client may not have received it."""
    if now_ms >= present_until(heard_ms, answered_ms, timeout_ms):
        return False
    return not retransmitting or now_ms < fresh_until(heard_ms, timeout_ms)


def must_revalidate(earlier_epoch: int, epoch: int) -> bool:
    """Whether the leader still knows an earlier link of this member as the owner of its sessions.
    A new leader knows no owners: the first write of a session names one."""
    return epoch == earlier_epoch


def is_fenced(earlier_epoch: int, epoch: int, *, local: bool, relayed: bool) -> bool:
    """Whether the writes that a session had in flight can be sent again.

    `local`: the leader checks no owner for the session. `relayed`: in one of the two roles the
    member reached the leader through another member, whose link is the owner."""
    return epoch != earlier_epoch or not (local or relayed)


def has_moved(err: int, results: Sequence[int] | None) -> bool:
    """Whether a transaction is the refusal SESSIONMOVED. `results`: the codes of a multi, or
    None."""
    if results and results[-1] < 0:
        return Err.SESSION_MOVED in results
    return err == Err.SESSION_MOVED


def answered(requests: Sequence[tuple[int, int]], cxid: int, kind: int) -> int:
    """The position of the request that a transaction of the same session answers, NO_REQUEST or
    UNKNOWN. All requests before that position are syncs, which the transaction completes too.

    `requests`: xid and opcode of the forwarded requests, the oldest first. `kind`: the type of the
    transaction. If the transaction has the error SESSIONMOVED, also inside a multi, the caller
    closes the connection in place of the reply."""
    if kind == Op.CREATE_SESSION:
        return NO_REQUEST
    skipped = False
    for position, (xid, op) in enumerate(requests):
        if op == Op.SYNC:
            continue
        if xid == cxid and (op == Op.CLOSE_SESSION) == (kind == Op.CLOSE_SESSION):
            return UNKNOWN if skipped else position
        skipped = True
    return NO_REQUEST
