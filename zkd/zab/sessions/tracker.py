"""Sessions: their expiry, IDs and passwords.

A session expires at the first multiple of tickTime after its last touch plus its timeout. Sessions
are filed in buckets by expiry. A touch only records the new expiry; the session moves when its old
bucket is due. The caller passes the time, in milliseconds of a monotonic clock.

Source: `SessionTrackerImpl.java`, `ExpiryQueue.java`, `ZooKeeperServer.generatePasswd`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from functools import lru_cache
from typing import Any, Final

from zkd.base.jute.codec import wrap_long

PASSWORD_BYTES: Final = 16
SHA256_BLOCK_BYTES: Final = 64
HELD_TIMEOUTS: Final = 4
"""The most by which `SessionTracker.hold` delays a session's expiry, in its own timeouts."""

_CONTAINER_OWNER: Final = -0x8000000000000000
_SECRET: Final = 0xB3415C00
_MULTIPLIER: Final = 0x5DEECE66D
_MASK_48: Final = (1 << 48) - 1
_KEYED: Final = 0x78
"""The second byte of the ID of a session whose password is derived from a key. In other IDs that
byte is the top of the clock, which had this value for 50 days in 2021, before Apache ZooKeeper 3.8,
and has it again in 2056."""


def clamp_timeout(requested_ms: int, min_ms: int, max_ms: int) -> int:
    return min(max(requested_ms, min_ms), max_ms)


def first_session_id(server_id: int, now_ms: int) -> int:
    """A server's first session ID: 8 bits of server ID, 40 of the clock, and a 16-bit counter."""
    clock = (now_ms << 24 & 0xFFFFFFFFFFFFFFFF) >> 8
    first = wrap_long(clock | server_id << 56)
    return first + 1 if first in (0, _CONTAINER_OWNER) else first


def next_session_id(session: int) -> int:
    """The session ID after `session`. 0 and the owner ID that marks containers are skipped."""
    following = wrap_long(session + 1)
    return following + 1 if following in (0, _CONTAINER_OWNER) else following


def keyed_session_id(server_id: int, number: int) -> int:
    """The ID of a server's session whose password is derived from a key: 8 bits of server ID, the
    mark of such sessions, and the last 48 bits of `number`."""
    return wrap_long(server_id << 56 | _KEYED << 48 | number & _MASK_48)


def is_keyed(session: int) -> bool:
    """Whether a session's ID says that its password is derived from the ensemble's key."""
    return session >> 48 & 0xFF == _KEYED


def password_of(session: int, key: bytes | None = None) -> bytes:
    """The 16-byte password of a session, which every server can compute: an HMAC-SHA256 of the ID.
    Without `key` it is Apache ZooKeeper's guessable value, which a mixed ensemble needs."""
    if key:
        inner, outer = (state.copy() for state in _keyed(key))
        inner.update(session.to_bytes(8, "big", signed=True))
        outer.update(inner.digest())
        code: bytes = outer.digest()
        return code[:PASSWORD_BYTES]
    state = (session ^ _SECRET ^ _MULTIPLIER) & _MASK_48
    password = b""
    for _ in range(4):
        state = (state * _MULTIPLIER + 0xB) & _MASK_48
        password += (state >> 16).to_bytes(4, "little")
    return password


@lru_cache(maxsize=4)
def _keyed(key: bytes) -> tuple[Any, Any]:
    """The inner and outer SHA-256 states of an HMAC with this key (RFC 2104). Each new session
    needs an HMAC, and `hmac.digest` takes three times as long because it recomputes them."""
    if len(key) > SHA256_BLOCK_BYTES:
        key = hashlib.sha256(key).digest()
    block = key.ljust(SHA256_BLOCK_BYTES, b"\0")
    inner = hashlib.sha256(bytes(byte ^ 0x36 for byte in block))
    return inner, hashlib.sha256(bytes(byte ^ 0x5C for byte in block))


class TrackedSession:
    __slots__ = ("closing", "expiry", "filed", "id", "timeout_ms")

    def __init__(self, id_: int, timeout_ms: int) -> None:
        self.id = id_
        self.timeout_ms = timeout_ms
        self.closing = False
        self.expiry = 0
        """The time of expiry, on a clock that excludes the server's stalls."""
        self.filed = 0
        """The expiry under which the session is queued, or 0. Its other entries are stale."""


class SessionTracker:
    """Tracks when each session expires, like Apache ZooKeeper's SessionTrackerImpl."""

    def __init__(self, tick_ms: int, sessions: dict[int, int] | None = None, now_ms: int = 0):
        """Begin with `sessions` (timeouts by ID), each with its full timeout from `now_ms`."""
        self.tick_ms = tick_ms
        self.now_ms = now_ms
        """The latest time that was given to `create` or `expire`."""
        self.given_back_ms = 0
        self._held_ms: int | None = None
        """The time of the last `hold`, on the clock of `TrackedSession.expiry`."""
        self._sessions: dict[int, TrackedSession] = {}
        self._buckets: dict[int, list[TrackedSession]] = {}
        self._next = self._bucket(now_ms)
        for session, timeout_ms in (sessions or {}).items():
            self.create(session, timeout_ms, now_ms)

    def __len__(self) -> int:
        return len(self._sessions)

    def __contains__(self, session: int) -> bool:
        return session in self._sessions

    def __iter__(self) -> Iterator[int]:
        return iter(self._sessions)

    def _bucket(self, own_ms: int) -> int:
        return (own_ms // self.tick_ms + 1) * self.tick_ms

    def create(self, session: int, timeout_ms: int, now_ms: int) -> None:
        """Begin a session, or restart its time with a new timeout when its client reconnects."""
        self.now_ms = max(self.now_ms, now_ms)
        tracked = self._sessions.get(session)
        if tracked is None:
            tracked = self._sessions[session] = TrackedSession(session, timeout_ms)
        else:
            tracked.timeout_ms = timeout_ms
            tracked.closing = False
        tracked.expiry = self._bucket(now_ms - self.given_back_ms + timeout_ms)
        if not tracked.filed or tracked.expiry < tracked.filed:
            self._file(tracked, tracked.expiry)

    def touch(self, session: int, now_ms: int, timeout_ms: int | None = None) -> bool:
        """Extend a session, optionally with a new timeout. False if it is unknown or closing."""
        tracked = self._sessions.get(session)
        if tracked is None or tracked.closing:
            return False
        if timeout_ms is not None:
            tracked.timeout_ms = timeout_ms
        tick = self.tick_ms
        expiry = ((now_ms - self.given_back_ms + tracked.timeout_ms) // tick + 1) * tick
        if expiry > tracked.expiry:
            tracked.expiry = expiry
        return True

    def is_closing(self, session: int) -> bool:
        """Return whether the session's time has run out; False for an unknown session."""
        tracked = self._sessions.get(session)
        return tracked is not None and tracked.closing

    def close(self, session: int) -> None:
        self._sessions.pop(session, None)

    def expire(self, now_ms: int) -> list[int]:
        """Mark the sessions that have timed out as closing, and return them, the earliest first.
        The caller must `close` them."""
        self.now_ms = max(self.now_ms, now_ms)
        own_ms = now_ms - self.given_back_ms
        if own_ms < self._next:
            return []
        self._next = self._bucket(own_ms)
        expired: list[int] = []
        for due in sorted(bucket for bucket in self._buckets if bucket <= own_ms):
            for session in self._buckets.pop(due):
                if session.filed != due or self._sessions.get(session.id) is not session:
                    continue
                expiry = self._expiry(session)
                if expiry > own_ms:
                    self._file(session, expiry)
                    continue
                session.filed = 0
                if not session.closing:
                    session.closing = True
                    expired.append(session.id)
        return expired

    def due_ms(self) -> int:
        """The time before which `expire` finds no session."""
        return self._next + self.given_back_ms

    def give_back(self, stall_ms: int) -> None:
        """Postpone every expiry by `stall_ms`, the time for which the server was stalled."""
        self.given_back_ms += stall_ms

    def hold(self, now_ms: int) -> None:
        """Give every session a full timeout, because its client may be waiting for the server.
        Anybody can cause that, so all holds since a session's last touch add up to a limit."""
        self._held_ms = now_ms - self.given_back_ms

    def _expiry(self, session: TrackedSession) -> int:
        if self._held_ms is None:
            return session.expiry
        held = self._bucket(self._held_ms + session.timeout_ms)
        limit = session.expiry + HELD_TIMEOUTS * session.timeout_ms // self.tick_ms * self.tick_ms
        return max(session.expiry, min(held, limit))

    def _file(self, session: TrackedSession, expiry: int) -> None:
        session.filed = expiry
        self._buckets.setdefault(expiry, []).append(session)

    def timeout_of(self, session: int) -> int:
        """A session's timeout in ms, also while it is closing. Raises KeyError if it is unknown."""
        return self._sessions[session].timeout_ms

    def dump(self) -> list[tuple[int, int, int]]:
        """The ID, timeout and time of expiry of every session, in ms and in the order of expiry."""
        back, sessions = self.given_back_ms, self._sessions.values()
        entries = [(each.id, each.timeout_ms, self._expiry(each) + back) for each in sessions]
        return sorted(entries, key=lambda entry: (entry[2], entry[0]))
