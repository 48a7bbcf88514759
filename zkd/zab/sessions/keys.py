"""How the members of an ensemble come to share one session key, and when they use it.

    the key is part of the leader's history: a learner stores it before it acknowledges NEWLEADER
    a new ensemble uses its key at once, and any other when all listed members have stored it
    the key is unused from the moment that a listed member connects which cannot store it

A key never changes within an epoch. docs/development/zab.md, "The session key", has the argument.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Final

from zkd.base.jute.quorum import Kind, Packet
from zkd.base.session_key import SessionKey, is_secret
from zkd.zab.faults import PeerFault
from zkd.zab.state import PeerState

_FIELD: Final = "session_key"
_SCHEME: Final = "auth"
"""A connection between regions does not compress the ID behind this scheme in a packet's authinfo,
so the sizes of later packets reveal nothing about the key."""


def with_key(statement: bytes, key: SessionKey | None, *, observer: bool) -> bytes:
    """Add a learner's session key to its `statement` for FOLLOWERINFO or OBSERVERINFO. An observer
    states an empty key, which says only that it can store one."""
    if key is None or not statement:
        return statement
    stated = SessionKey() if observer else key
    fields = json.loads(statement) | {_FIELD: [stated.secret, stated.in_use]}
    return json.dumps(fields, separators=(",", ":")).encode()


def read_stated(statement: bytes) -> SessionKey | None:
    """Return the key in a statement that `read_identity` has accepted; None if the learner knows
    no session keys. Raises PeerFault."""
    stated = json.loads(statement).get(_FIELD)
    if stated is None:
        return None
    if not isinstance(stated, list) or len(stated) != 2:
        raise PeerFault("invalid session key")
    return _checked(stated[0], in_use=stated[1] is True)


def key_packet(key: SessionKey) -> Packet:
    return (Kind.SESSION_KEY, int(key.in_use), None, ((_SCHEME, key.secret),))


def take_key(state: PeerState, packet: Packet) -> None:
    """Store the key in a SESSIONKEY packet. It is empty if an observer master has no key; this
    server then keeps its own, for the sessions that depend on it. Raises PeerFault."""
    _, in_use, _, authinfo = packet
    if not authinfo:
        raise PeerFault("invalid session key")
    key = _checked(authinfo[0][1], in_use=in_use == 1)
    if key.secret:
        state.keep_session_key(key)
    else:
        stop_using(state)


def stop_using(state: PeerState) -> None:
    """Keep the key only for existing sessions, because the leader knows no session keys."""
    if state.session_key is not None:
        state.keep_session_key(SessionKey(state.session_key.secret))


def choose(state: PeerState, stated: Iterable[SessionKey], *, founds: bool) -> None:
    """Store the key for a new leader's epoch. A leader without a key takes one that the voters have
    `stated`, or makes one. `founds`: no server has served with this data yet."""
    own = state.session_key
    if own is None:
        return
    if founds:
        state.keep_session_key(SessionKey(own.secret or state.new_secret, in_use=True))
    elif not own.secret:
        known = [key for key in stated if key.secret]
        used = [key for key in known if key.in_use]
        state.keep_session_key([*used, *known, SessionKey(state.new_secret)][0])


def _checked(secret: object, *, in_use: bool) -> SessionKey:
    if secret == "":
        return SessionKey()
    if not isinstance(secret, str) or not is_secret(secret):
        raise PeerFault("invalid session key")
    return SessionKey(secret, in_use)
