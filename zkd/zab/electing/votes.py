"""Votes: their ordering, their equality, and which servers agree with a vote.

    better: the larger (peer_epoch, zxid, leader), in this order; a leader of weight 0 never is
    peer_epoch: the current epoch of the proposed leader; round: the sender's logical clock

A server that leads or follows goes on telling the vote of its election: zxid and round are those
of then, only peer_epoch is brought up to date once the epoch is established. That is why votes of
servers that are no longer LOOKING are the same without regard to zxid and round: members of one
ensemble may have elected the same leader in different rounds.

Source: `Vote.java`, `FastLeaderElection.java` (`totalOrderPredicate`, `getVoteTracker`) of Apache
ZooKeeper; docs/development/quorum-protocol.md 12.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.zab.quorum import Tracker, Verifier
from zkd.zab.zxid import LOWEST

VERSION: Final = 2
"""Of the notifications we send: with peer epoch and configuration. 0 has no version field."""

NOBODY: Final = LOWEST
"""The leader that a server proposes which may not vote."""


class ServerState(enum.IntEnum):
    """The values are the numbers on the wire."""

    LOOKING = 0
    FOLLOWING = 1
    LEADING = 2
    OBSERVING = 3


@dataclass(frozen=True, slots=True)
class Vote:
    """What one server said. `==` compares every field; `same` is the protocol's equality."""

    leader: int
    zxid: int
    round: int
    peer_epoch: int
    state: ServerState = ServerState.LOOKING  # of who said it
    version: int = 0  # of the notification that brought it, where equality asks for it


@dataclass(frozen=True, slots=True)
class Notification:
    """The message of the election. `config`: the text of the sender's committed configuration."""

    state: ServerState
    leader: int
    zxid: int
    round: int
    peer_epoch: int
    config: str = ""  # empty: a notification from before version 2, or one with an empty text
    version: int = VERSION
    identity: EnsembleIdentity | None = None  # None: the sender knows no identities
    roll_call: bool = False  # the sender answers CALL (`roll_call.py`); stated with the identity

    def vote(self) -> Vote:
        return Vote(self.leader, self.zxid, self.round, self.peer_epoch, self.state, self.version)


def is_better(
    one: Vote | Notification,
    other: Vote | Notification,
    verifier: Verifier,
    lists: AbstractSet[int] = frozenset(),
    proposed: AbstractSet[int] = frozenset(),
) -> bool:
    """Does `one` win over `other`? Never if its leader weighs nothing. `lists`: who can lead by
    another list of the same version, which an operator has edited. `proposed`: who can lead by the
    configuration of a reconfiguration under way."""
    if verifier.weight(one.leader) == 0 and one.leader not in lists | proposed:
        return False
    without_weight = {sid for sid in proposed - lists if verifier.weight(sid) == 0}
    voters = (verifier.voters | lists) - without_weight
    return _rank(one, voters) > _rank(other, voters)


def _rank(vote: Vote | Notification, voters: AbstractSet[int]) -> tuple[int, int, bool, int]:
    """With the same log a voter of the committed configuration wins over one that a reconfiguration
    under way makes a voter: some servers may not know of that yet."""
    return vote.peer_epoch, vote.zxid, vote.leader in voters, vote.leader


def same(one: Vote, other: Vote) -> bool:
    """Do the two count for the same leader?"""
    if ServerState.LOOKING in (one.state, other.state):
        return (one.leader, one.zxid, one.round, one.peer_epoch) == (
            other.leader,
            other.zxid,
            other.round,
            other.peer_epoch,
        )
    if (one.version > 0) != (other.version > 0):
        # Servers of before version 1 do not bring peer_epoch up to date: it cannot be compared.
        return one.leader == other.leader
    return (one.leader, one.peer_epoch) == (other.leader, other.peer_epoch)


def tally(votes: Mapping[int, Vote], vote: Vote, verifiers: tuple[Verifier, ...]) -> Tracker:
    """The voters whose vote is the same as `vote`."""
    return Tracker(verifiers, (sid for sid, theirs in votes.items() if same(vote, theirs)))


def awaited_voters(
    verifiers: Iterable[Verifier], present: AbstractSet[int], empty: AbstractSet[int]
) -> frozenset[int]:
    """The absent voters that may hold committed transactions which no present voter has.

    A write is safe because any two quorums share a server that has it. An empty voter may have lost
    what it acknowledged, and breaks that argument if it is the shared server. So a quorum with
    empty voters counts only if the empty and the absent voters together are no quorum, or if no
    voter is absent. `verifiers`: the lists by which transactions may have been committed."""
    awaited: frozenset[int] = frozenset()
    for verifier in verifiers:
        absent = verifier.voters - present
        if verifier.voters & empty and verifier.contains_quorum(absent | empty):
            awaited |= absent
    return awaited
