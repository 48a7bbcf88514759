"""Quorum verifiers: majority, weighted groups, and a pair of servers with an oracle.

    any two quorums of one verifier share a voter (an oracle that says 1 to both servers breaks it)
    only voters count: `contains_quorum(s) == contains_quorum(s & voters)`

Verifiers are immutable: a reconfiguration makes a new one. During a reconfiguration two verifiers
apply, for the committed and for the last seen configuration (`tracked`), and both need their quorum
(`Tracker`, `joint_point`).

Source: `QuorumMaj.java`, `QuorumHierarchical.java`, `QuorumOracleMaj.java`,
`SyncedLearnerTracker.java` of Apache ZooKeeper; docs/development/quorum-protocol.md 12 and 13.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from types import MappingProxyType
from typing import Protocol

from zkd.config.servers import Membership, group_faults
from zkd.zab.zxid import LOWEST


class Verifier(Protocol):
    """The rule of one configuration for which sets of servers are a quorum."""

    @property
    def voters(self) -> frozenset[int]: ...

    @property
    def observers(self) -> frozenset[int]: ...

    @property
    def version(self) -> int:
        """The zxid of the reconfiguration that made the configuration; 0 if it comes from files."""
        ...

    def weight(self, sid: int) -> int:
        """The weight of server `sid`. A server of weight 0 votes, but is never elected."""
        ...

    def contains_quorum(self, acked: AbstractSet[int]) -> bool: ...

    def quorum_point(self, acked: Mapping[int, int]) -> int:
        """The greatest zxid that a quorum has acknowledged, or `LOWEST`. `acked` has each server's
        last acknowledged zxid; only voters count."""
        ...


@dataclass(frozen=True, slots=True)
class Majority:
    """A quorum is more than half of the voters."""

    voters: frozenset[int]
    observers: frozenset[int] = frozenset()
    version: int = 0

    def weight(self, sid: int) -> int:
        return 1

    def contains_quorum(self, acked: AbstractSet[int]) -> bool:
        return len(self.voters.intersection(acked)) > len(self.voters) // 2

    def quorum_point(self, acked: Mapping[int, int]) -> int:
        points = [acked[sid] for sid in self.voters if sid in acked]
        points.sort()
        needed = len(self.voters) // 2 + 1
        return points[-needed] if len(points) >= needed else LOWEST


@dataclass(frozen=True, slots=True)
class OracleMajority:
    """A majority, except that one of two servers is a quorum if an external oracle permits it.

    The oracle is a file that another program maintains, and `said` is its last content. The oracle
    counts only while it is `needed`: there are two voters, and the leader has no follower."""

    majority: Majority
    said: str = ""
    no_follower: bool = True

    @property
    def voters(self) -> frozenset[int]:
        return self.majority.voters

    @property
    def observers(self) -> frozenset[int]:
        return self.majority.observers

    @property
    def version(self) -> int:
        return self.majority.version

    @property
    def needed(self) -> bool:
        return self.no_follower and len(self.voters) == 2

    @property
    def grants(self) -> bool:
        """Whether the oracle lets one server continue alone."""
        return self.needed and self.said.startswith("1")

    @property
    def refuses(self) -> bool:
        """Whether the oracle denies this server the right to continue alone."""
        return self.needed and not self.said.startswith("1")

    def weight(self, sid: int) -> int:
        return 1

    def contains_quorum(self, acked: AbstractSet[int]) -> bool:
        if self.grants and self.voters.intersection(acked):
            return True
        return self.majority.contains_quorum(acked)

    def quorum_point(self, acked: Mapping[int, int]) -> int:
        if self.grants:
            return max((acked[sid] for sid in self.voters if sid in acked), default=LOWEST)
        return self.majority.quorum_point(acked)


@dataclass(frozen=True, slots=True)
class Hierarchical:
    """A quorum has more than half of the weight in more than half of the groups that have weight.
    As in Apache ZooKeeper, a non-voter's weight adds to its group's total, but never to a
    quorum."""

    voters: frozenset[int]
    observers: frozenset[int]
    version: int
    group_of: Mapping[int, int]
    weights: Mapping[int, int]
    totals: Mapping[int, int]  # by group; groups with total 0 are left out

    def weight(self, sid: int) -> int:
        """The weight of server `sid`; 0 if the configuration does not name it."""
        return self.weights.get(sid, 0)

    def contains_quorum(self, acked: AbstractSet[int]) -> bool:
        return self._last_of_quorum(self.voters.intersection(acked)) is not None

    def quorum_point(self, acked: Mapping[int, int]) -> int:
        voters = [sid for sid in self.voters if sid in acked]
        last = self._last_of_quorum(sorted(voters, key=acked.__getitem__, reverse=True))
        return LOWEST if last is None else acked[last]

    def _last_of_quorum(self, voters: Iterable[int]) -> int | None:
        """The voter that completes a quorum if `voters` are counted in order, or None."""
        won, gathered = 0, dict.fromkeys(self.totals, 0)
        for sid in voters:
            group = self.group_of[sid]
            if group not in self.totals:
                continue
            half = self.totals[group] // 2
            before = gathered[group]
            gathered[group] = before + self.weights[sid]
            if before <= half < gathered[group]:
                won += 1
                if won > len(self.totals) // 2:
                    return sid
        return None


def verifier_of(membership: Membership) -> Majority | Hierarchical:
    """Make the verifier of a configuration. Raises ValueError with all faults of its groups."""
    faults = group_faults(membership)
    if faults:
        raise ValueError("; ".join(faults))
    voters = frozenset(line.id for line in membership.voters())
    observers = frozenset(line.id for line in membership.observers())
    if not membership.groups and not membership.weights:
        return Majority(voters, observers, membership.version)
    group_of = {sid: group for group, sids in membership.groups.items() for sid in sids}
    weights = dict(membership.weights)
    totals: dict[int, int] = {}
    for sid, group in group_of.items():
        totals[group] = totals.get(group, 0) + weights[sid]
    return Hierarchical(
        voters,
        observers,
        membership.version,
        MappingProxyType(group_of),
        MappingProxyType(weights),
        MappingProxyType({group: total for group, total in totals.items() if total}),
    )


def same_configuration(one: Membership, other: Membership) -> bool:
    """Whether two configurations are equal by Apache ZooKeeper's rule: they have the same version,
    or the same servers, groups and weights."""
    if one.version == other.version:
        return True
    return _content(one) == _content(other)


def _content(membership: Membership) -> object:
    servers = {sid: str(line) for sid, line in membership.servers.items()}
    group_of = {sid: group for group, sids in membership.groups.items() for sid in sids}
    if not group_of and not membership.weights:
        return servers
    weights = dict.fromkeys((line.id for line in membership.voters()), 1)
    return servers, group_of, weights | dict(membership.weights)


def counts_alike(one: Verifier, other: Verifier) -> bool:
    """Whether two verifiers have the same quorums, whatever their versions and observers."""
    return _counted(one) == _counted(other)


def _counted(verifier: Verifier) -> object:
    if isinstance(verifier, Hierarchical):
        return verifier.voters, dict(verifier.group_of), dict(verifier.weights)
    return verifier.voters


def tracked(committed: Verifier, last_seen: Verifier | None = None) -> tuple[Verifier, ...]:
    """The verifiers that each need a quorum: `committed`, and `last_seen` if it is newer."""
    if last_seen is not None and last_seen.version > committed.version:
        return committed, last_seen
    return (committed,)


def voters_of(verifiers: Iterable[Verifier]) -> frozenset[int]:
    return frozenset().union(*(verifier.voters for verifier in verifiers))


def joint_point(verifiers: Iterable[Verifier], acked: Mapping[int, int]) -> int:
    """The greatest zxid that a quorum of each verifier has acknowledged; `LOWEST` if none."""
    return min([verifier.quorum_point(acked) for verifier in verifiers])


class Tracker:
    """The voters that have acknowledged one thing (an epoch, NEWLEADER or a vote), counted by one
    or more verifiers. Apache ZooKeeper's SyncedLearnerTracker."""

    __slots__ = ("acked", "verifiers", "voters")

    def __init__(self, verifiers: tuple[Verifier, ...], acked: Iterable[int] = ()) -> None:
        assert verifiers, "nothing to track"
        self.verifiers = verifiers
        self.voters = voters_of(verifiers)
        self.acked = self.voters.intersection(acked)

    def add(self, sid: int) -> bool:
        """Count server `sid`. False if it votes in none of the verifiers, and so is not counted."""
        if sid not in self.voters:
            return False
        self.acked |= {sid}
        return True

    def has_sid(self, sid: int) -> bool:
        """Whether server `sid` votes in all of the verifiers."""
        return all(sid in verifier.voters for verifier in self.verifiers)

    def has_all_quorums(self) -> bool:
        return all(verifier.contains_quorum(self.acked) for verifier in self.verifiers)
