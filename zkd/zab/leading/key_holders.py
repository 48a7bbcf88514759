"""Which members have stored the session key, and the leader's decision to use it.

An observer master or a relay reports its observers in KEYHOLDERS. A server that no configuration
lists gets the key, but neither it nor its reports count. See `zkd/zab/sessions/keys.py`.
"""

from __future__ import annotations

from zkd.base.session_key import SessionKey
from zkd.zab.leading.learner_handler import FORWARDING, HandlerPhase
from zkd.zab.leading.learners import Learners
from zkd.zab.outputs import SessionKeyAwaited
from zkd.zab.sessions import keys
from zkd.zab.state import PeerState


def _listed(state: PeerState) -> set[int]:
    return {*state.committed.servers, *state.last_seen.servers}


def key_holders(state: PeerState, learners: Learners) -> dict[int, bool]:
    """The listed members that this server feeds, directly or not: True if one has stored the key,
    and False if it runs software that cannot."""
    listed = _listed(state)
    found: dict[int, bool] = {}
    for handler in learners.handlers.values():
        sid = handler.sid
        if sid is None or sid not in listed or handler.phase not in FORWARDING:
            continue
        reports = list(handler.key_holders.items())
        if handler.session_key is None:
            reports.append((sid, False))
        elif handler.phase is not HandlerPhase.SYNC:
            reports.append((sid, True))
        for member, has_key in reports:
            if member in listed:
                found[member] = has_key and found.get(member, True)
    return found


class KeyUse:
    """A leader's choice of the session key, and of whether new sessions use it."""

    def __init__(self, state: PeerState, learners: Learners) -> None:
        self._state = state
        self._learners = learners
        self._has_key = {state.sid: True}
        """What each member was last seen to be in this epoch, also if it has left since."""
        self._awaited: frozenset[int] = frozenset()

    def choose(self, *, founds: bool) -> None:
        """Store the key of this epoch. Call this before any learner is synchronized."""
        listed = _listed(self._state)
        stated = [
            handler.session_key
            for handler in self._learners.handlers.values()
            if handler.session_key is not None and handler.sid in listed and not handler.empty
        ]
        keys.choose(self._state, stated, founds=founds)

    def review(self) -> None:
        """Begin or stop using the key, as the members require, and tell the learners."""
        state, key = self._state, self._state.session_key
        if key is None:
            return
        self._has_key.update(key_holders(state, self._learners))
        awaited = frozenset(sid for sid in _listed(state) if not self._has_key.get(sid, key.in_use))
        if key.in_use == bool(awaited):
            state.keep_session_key(SessionKey(key.secret, in_use=not awaited))
            self._learners.announce_session_key()
        if awaited and awaited != self._awaited:
            state.out.append(SessionKeyAwaited(awaited))
        self._awaited = awaited
