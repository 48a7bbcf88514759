"""Local sessions, which only one member knows and which appear in no transaction.

A local session cannot move to another server, and owns no ephemerals. If upgrading is allowed, a
createSession with the same ID makes the session global before its first ephemeral. A server that is
cut off grants only local sessions. Times are milliseconds of a monotonic clock.

Source: `LocalSessionTracker.java`, `UpgradeableSessionTracker.java`, `LearnerSessionTracker.java`,
`QuorumZooKeeperServer.checkUpgradeSession` of Apache ZooKeeper.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import Op
from zkd.base.jute.records import CreateRequest
from zkd.tree import multi
from zkd.zab.sessions.tracker import SessionTracker

_CREATES: Final = (Op.CREATE, Op.CREATE2, Op.CREATE_IF_NOT_EXISTS)
_EPHEMERAL: Final = (1, 3)
"""Flags of EPHEMERAL and EPHEMERAL_SEQUENTIAL."""


class UpgradeDecision(Enum):
    """Whether a request of a local session passes, needs a global session first, or is refused."""

    PASS = auto()
    UPGRADE = auto()
    """Make the session global: call `upgrade`, and send a createSession before the request."""
    REFUSE = auto()
    """The request is refused with EPHEMERALONLOCALSESSION."""


class LocalSessions:
    """The local sessions of this server, and those that are being upgraded."""

    def __init__(self, tick_ms: int, *, upgrading: bool, now_ms: int = 0) -> None:
        """`upgrading` permits local sessions to become global (localSessionsUpgradingEnabled)."""
        self.tracker = SessionTracker(tick_ms, now_ms=now_ms)
        self.may_upgrade = upgrading

    def __contains__(self, session: int) -> bool:
        return session in self.tracker

    def __len__(self) -> int:
        return len(self.tracker)

    def create(self, session: int, timeout_ms: int, now_ms: int) -> None:
        """Begin a session, or change its timeout when its client reconnects."""
        self.tracker.create(session, timeout_ms, now_ms)

    def touch(self, session: int, now_ms: int) -> bool:
        """Record a sign of life of the session's client. False if the session is not local."""
        return self.tracker.touch(session, now_ms)

    def close(self, session: int) -> None:
        self.tracker.close(session)

    def expired(self, now_ms: int) -> list[int]:
        """Remove and return the sessions that have timed out."""
        expired = self.tracker.expire(now_ms)
        for session in expired:
            self.tracker.close(session)
        return expired

    # ---- upgrading

    def judge(self, session: int, op: int, body: bytes) -> UpgradeDecision:
        """Decide whether a request needs a global session. `body` follows the RequestHeader."""
        if session not in self.tracker or not makes_ephemeral(op, body):
            return UpgradeDecision.PASS
        return UpgradeDecision.UPGRADE if self.may_upgrade else UpgradeDecision.REFUSE

    def upgrade(self, session: int) -> int:
        """Remove a local session, and return its timeout in ms for the createSession. Raises
        KeyError if the session is not local."""
        timeout_ms = self.tracker.timeout_of(session)
        self.tracker.close(session)
        return timeout_ms

    def committed(self, session: int) -> None:
        """Remove a session from the local sessions, because its createSession is committed."""
        self.close(session)


def makes_ephemeral(op: int, body: bytes) -> bool:
    """Whether a request creates an ephemeral znode; False if it is malformed."""
    try:
        if op == Op.MULTI:
            parts = multi.split(body, multi.is_extended(body))
            return any(makes_ephemeral(part, request) for part, request in parts)
        return op in _CREATES and CreateRequest.from_bytes(body).flags in _EPHEMERAL
    except Malformed:
        return False
