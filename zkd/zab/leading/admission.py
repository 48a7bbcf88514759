"""Identities on the quorum port: which learners are admitted, and what they are sent.

A learner states its identity behind FOLLOWERINFO or OBSERVERINFO. Only such a learner is sent
IDENTITY: before NEWLEADER, and again when the identity is settled.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.quorum import Kind
from zkd.zab.faults import PeerFault
from zkd.zab.history import LoggedHistory
from zkd.zab.leading.learner_handler import FORWARDING, LearnerHandler
from zkd.zab.outputs import SendPackets, Stranger
from zkd.zab.state import PeerState

UNKNOWN: Final = -1
"""In place of the shared zxid: the leader's log does not reach back to the learner's."""
UNNAMED: Final = -2
"""The same, from a leader that has got its ID from a learner."""


def read(data: bytes | None) -> EnsembleIdentity:
    """The identity in a packet. Raises PeerFault."""
    try:
        return EnsembleIdentity.parse(data or b"")
    except ValueError as fault:
        raise PeerFault(f"invalid ensemble identity: {fault}") from fault


def admit(state: PeerState, sid: int, stated: bytes, *, named: bool) -> EnsembleIdentity | None:
    """The identity that a learner states. Raises PeerFault if its data is another ensemble's.
    `named`: this server's ID is final for the present epoch, also if it is provisional."""
    if state.identity is None or not stated:
        return None
    theirs = read(stated)
    check(state, sid, theirs, named=named)
    return theirs


def check(state: PeerState, sid: int, theirs: EnsembleIdentity | None, *, named: bool) -> None:
    """Raises PeerFault if a learner's data is another ensemble's."""
    own = state.identity
    if own is None or theirs is None:
        return
    if own.excludes(theirs) or (named and theirs.settled and theirs.id != own.id):
        state.out.append(Stranger(sid, theirs, own))
        raise PeerFault(
            f"its data belongs to ensemble {theirs}, but this server's data belongs to {own}"
        )


def introduce(
    state: PeerState, link: LearnerHandler, history: LoggedHistory, unknown: int = UNKNOWN
) -> None:
    """Send a learner the identity, with the last zxid that its log and this log can share. That
    zxid is `unknown` if this log does not reach back so far."""
    if link.identity is not None:
        shared = history.floor(link.last_zxid)
        _send(state, link, unknown if shared is None else shared)


def announce(state: PeerState, links: Iterable[LearnerHandler]) -> None:
    """Send a changed identity to the learners that have got the earlier one."""
    for link in links:
        if link.identity is not None and link.phase in FORWARDING:
            _send(state, link, UNKNOWN)


def _send(state: PeerState, link: LearnerHandler, zxid: int) -> None:
    assert state.identity is not None
    packet = (Kind.IDENTITY, zxid, state.identity.text().encode(), None)
    state.out.append(SendPackets(link.conn, (packet,)))
