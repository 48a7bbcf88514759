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

from zkd.base.ensemble_identity import EnsembleIdentity, Extent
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
    """One server's choice of a leader. The election compares votes with `same`, not with `==`."""

    leader: int
    zxid: int
    round: int
    peer_epoch: int
    state: ServerState = ServerState.LOOKING
    """The state of the server that has sent the vote."""
    version: int = 0
    """The format version of the vote's notification, or 0. Only `same` depends on the version."""


@dataclass(frozen=True, slots=True)
class Notification:
    """The message by which a server announces its state and its vote in a leader election."""

    state: ServerState
    leader: int
    zxid: int
    round: int
    peer_epoch: int
    config: str = ""
    """The text of the sender's committed configuration; empty before format version 2."""
    version: int = VERSION
    identity: EnsembleIdentity | None = None
    """The identity of the sender's ensemble; None if the sender has no such feature."""
    roll_call: bool = False
    """The sender answers queries (CALL) whether it is alive and has the caller's leader."""
    mark: int = 0
    """How far the sender knows the recipient's disk to have got (`progress.py`)."""
    founds: bool = False
    """The sender has `ensemble.join=false`, so an ensemble may be founded without all voters."""
    extent: Extent | None = None
    """The size and the age of the sender's tree, for messages; None if it has not stated them."""

    def vote(self) -> Vote:
        return Vote(self.leader, self.zxid, self.round, self.peer_epoch, self.state, self.version)


def is_better(
    one: Vote | Notification,
    other: Vote | Notification,
    verifier: Verifier,
    lists: AbstractSet[int] = frozenset(),
    proposed: AbstractSet[int] = frozenset(),
) -> bool:
    """Whether vote `one` beats `other` (totalOrderPredicate). A candidate of weight 0 loses, unless
    an edited member list (it is in `lists`) or a pending reconfig (`proposed`) lets it lead."""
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

    Two quorums share a server, but an `empty` voter may have lost what it acknowledged. So absent
    voters are awaited if they and the empty voters together are a quorum of one of `verifiers`.
    """
    awaited: frozenset[int] = frozenset()
    for verifier in verifiers:
        absent = verifier.voters - present
        if verifier.voters & empty and verifier.contains_quorum(absent | empty):
            awaited |= absent
    return awaited
