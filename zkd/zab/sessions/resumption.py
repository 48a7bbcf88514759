"""The rules by which a member keeps its clients' connections from one role to the next.

In the new role, the member first ensures that the leader executes no request forwarded in the
earlier role (the *fence*). It then applies every such request that was executed (the *barrier*). So
each write in flight is either answered from its transaction or sent again. Times are milliseconds
of a monotonic clock. See docs/development/zab.md, "Connections through an election".
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from zkd.base.jute.protocol import Err, Op

PRESENT_SHARE = 3 / 5
"""The fraction of the session timeout for which a client without a reply counts as connected. The
client gives up the connection after 2/3."""
REASSURE_SHARE = 2 / 5
"""The fraction of the session timeout after which a waiting client gets an unsolicited ping reply.
An idle client pings after 1/3, so it never gets one."""
FRESH_SHARE = 1 / 5
"""A client counts as connected for this fraction of its session timeout after its last request,
even if replies are lost. FRESH_SHARE + REASSURE_SHARE must stay below 2/3."""
NO_REQUEST: Final = -1
"""A result of `answered`: the transaction answers none of the requests."""
UNKNOWN: Final = -2
"""A result of `answered`: the transaction answers a write, but an earlier write has no answer."""
NO_CLAIM: Final = -1
"""The zxid in a revalidation that the leader must not decline."""
TAKES_CLAIMS: Final = b" claims"
"""The end of the offer of a side connection from a leader that checks the zxid of a claim."""


def present_until(heard_ms: int, answered_ms: int, timeout_ms: int) -> int:
    """The time until which a client will not disconnect if no reply was lost. `heard_ms` and
    `answered_ms` are the times of its last request and of its last reply."""
    return min(heard_ms, answered_ms) + int(timeout_ms * PRESENT_SHARE)


def reassure_at(answered_ms: int, timeout_ms: int) -> int:
    """When to send an unsolicited ping reply, so that a waiting client does not disconnect."""
    return answered_ms + int(timeout_ms * REASSURE_SHARE)


def fresh_until(heard_ms: int, timeout_ms: int) -> int:
    """The time until which a client keeps its connection even if recent replies were lost."""
    return heard_ms + int(timeout_ms * FRESH_SHARE)


def is_present(
    now_ms: int, heard_ms: int, answered_ms: int, timeout_ms: int, *, retransmitting: bool
) -> bool:
    """Whether a client surely has not timed out its connection yet. `retransmitting`: TCP is
    resending a reply, so the client may not have received it."""
    if now_ms >= present_until(heard_ms, answered_ms, timeout_ms):
        return False
    return not retransmitting or now_ms < fresh_until(heard_ms, timeout_ms)


def must_revalidate(earlier_epoch: int, epoch: int) -> bool:
    """Whether a member must revalidate its sessions after reconnecting to a leader. In the same
    epoch, the leader still assigns them to the member's old connection; a new leader does not."""
    return epoch == earlier_epoch


def is_outdated(claim_zxid: int, moved_zxid: int) -> bool:
    """Whether a claim may be older than its session's last move, so that the leader must decline
    it. `claim_zxid`: what the follower had applied while the client was there. `moved_zxid`: the
    leader's last zxid at the move, or 0 if there was none."""
    return 0 < claim_zxid <= moved_zxid


def is_fenced(earlier_epoch: int, epoch: int, *, local: bool, relayed: bool) -> bool:
    """Whether a session's unanswered writes can be resent after a change of role without running
    twice. In a new epoch they always can. In the same epoch they cannot if the session is `local`,
    or if either role reached the leader through another member (`relayed`)."""
    return epoch != earlier_epoch or not (local or relayed)


def has_moved(err: int, results: Sequence[int] | None) -> bool:
    """Whether a transaction has the error SESSIONMOVED, in `err` or in a multi's `results`. The
    caller must then close the connection instead of replying."""
    if results and results[-1] < 0:
        return Err.SESSION_MOVED in results
    return err == Err.SESSION_MOVED


def answered(requests: Sequence[tuple[int, int]], cxid: int, kind: int) -> int:
    """The index of the request that transaction (`cxid`, `kind`) answers, NO_REQUEST or UNKNOWN.
    `requests`: xid and opcode of the session's forwarded requests, oldest first. Any requests
    before the index are syncs, which are complete too."""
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
