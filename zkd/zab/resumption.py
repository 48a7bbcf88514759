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

from zkd.jute.protocol import Op

PRESENT_SHARE = 3 / 5
"""Of the timeout. A client gives up a connection after 2/3 of its timeout without a reply."""
NO_REQUEST: Final = -1
"""The transaction answers none of the requests."""
UNKNOWN: Final = -2
"""It answers a request, but the result of an earlier write cannot be known."""


def present_until(heard_ms: int, answered_ms: int, timeout_ms: int) -> int:
    """Until this time the client has not given up its connection, unless it has closed it."""
    return min(heard_ms, answered_ms) + int(timeout_ms * PRESENT_SHARE)


def must_revalidate(earlier_epoch: int, epoch: int) -> bool:
    """Whether the leader still knows an earlier link of this member as the owner of its sessions.
    A new leader knows no owners: the first write of a session names one."""
    return epoch == earlier_epoch


def is_fenced(earlier_epoch: int, epoch: int, *, local: bool, relayed: bool) -> bool:
    """Whether the writes that a session had in flight can be sent again.

    `local`: the leader checks no owner for the session. `relayed`: in one of the two roles the
    member reached the leader through another member, whose link is the owner."""
    return epoch != earlier_epoch or not (local or relayed)


def answered(requests: Sequence[tuple[int, int]], cxid: int, kind: int) -> int:
    """The position of the request that a transaction of the same session answers, NO_REQUEST or
    UNKNOWN. All requests before that position are syncs, which the transaction completes too.

    `requests`: xid and opcode of those in flight, the oldest first. `kind`: of the transaction."""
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
