"""Votes: their order, their equality, and which servers agree with a vote.

    the better vote has the larger (peer_epoch, zxid, leader); a leader of weight 0 never wins
    peer_epoch: the current epoch of the proposed leader; round: the sender's logical clock

A server that leads or follows keeps answering with the vote of its election. Only peer_epoch is
updated, once the epoch is established. Members of one ensemble may have elected the same leader in
different rounds, so votes of servers that are not LOOKING are compared without zxid and round.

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
"""The version of this server's notifications, which have a peer epoch and a configuration."""

NOBODY: Final = LOWEST
"""The leader in the vote of a server that is not a candidate."""


class ServerState(enum.IntEnum):
    """The role of a server. The values are the numbers on the wire."""

    LOOKING = 0
    FOLLOWING = 1
    LEADING = 2
    OBSERVING = 3


@dataclass(frozen=True, slots=True)
class Vote:
    """One server's choice of a leader. `==` compares all fields; `same` is the protocol's
    equality."""

    leader: int
    zxid: int
    round: int
    peer_epoch: int
    state: ServerState = ServerState.LOOKING
    """The state of the server that has sent the vote."""
    version: int = 0
    """The version of the notification that brought the vote, where `same` needs it."""


@dataclass(frozen=True, slots=True)
class Notification:
    """The message of the election. `config`: the text of the sender's committed configuration."""

    state: ServerState
    leader: int
    zxid: int
    round: int
    peer_epoch: int
    config: str = ""
    """Empty before version 2."""
    version: int = VERSION
    identity: EnsembleIdentity | None = None
    """None if the sender knows no identities."""
    roll_call: bool = False
    """The sender answers CALL (`failure_detection.py`). It states this with its identity."""

    def vote(self) -> Vote:
        return Vote(self.leader, self.zxid, self.round, self.peer_epoch, self.state, self.version)


def is_better(
    one: Vote | Notification,
    other: Vote | Notification,
    verifier: Verifier,
    lists: AbstractSet[int] = frozenset(),
    proposed: AbstractSet[int] = frozenset(),
) -> bool:
    """Whether vote `one` wins over `other` (totalOrderPredicate). A leader of weight 0 never wins.

    `lists`: the servers that can lead by another list of the same version, which an operator has
    edited. `proposed`: the servers that can lead by an uncommitted reconfiguration."""
    if verifier.weight(one.leader) == 0 and one.leader not in lists | proposed:
        return False
    without_weight = {sid for sid in proposed - lists if verifier.weight(sid) == 0}
    voters = (verifier.voters | lists) - without_weight
    return _rank(one, voters) > _rank(other, voters)


def _rank(vote: Vote | Notification, voters: AbstractSet[int]) -> tuple[int, int, bool, int]:
    """The sort key of a vote. Between equal logs, a voter of the committed configuration wins over
    a voter of an uncommitted one, which some servers may not know yet."""
    return vote.peer_epoch, vote.zxid, vote.leader in voters, vote.leader


def same(one: Vote, other: Vote) -> bool:
    """Whether two votes count for the same leader (`Vote.equals`)."""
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
