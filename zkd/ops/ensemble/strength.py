"""The number of failures that a membership tolerates. Pure; `zkd.zab.quorum` defines a quorum."""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from itertools import combinations

from zkd.base.units import plural
from zkd.config.servers import Membership
from zkd.zab.quorum import Majority, Verifier, verifier_of


@dataclass(frozen=True, slots=True)
class Strength:
    """The size and the fault tolerance of a membership. `spare` is the number of voters that may
    fail, whichever they are; -1 if there is no quorum now."""

    voters: int
    observers: int
    spare: int

    def __str__(self) -> str:
        text = f"{plural(self.voters, 'voter')}, {self.lost}"
        return text + (f"; {plural(self.observers, 'observer')}" if self.observers else "")

    @property
    def lost(self) -> str:
        if self.spare < 0:
            return "no quorum"
        return f"can tolerate {plural(self.spare, 'failure') if self.spare else 'no failure'}"


def strength_of(membership: Membership, running: AbstractSet[int] | None = None) -> Strength:
    """Return the strength of all voters, or of the voters in `running` if that is given."""
    verifier = verifier_of(membership)
    able = verifier.voters if running is None else verifier.voters & running
    return Strength(len(verifier.voters), len(verifier.observers), spare(verifier, able))


def spare(verifier: Verifier, able: AbstractSet[int]) -> int:
    """How many of the voters in `able` may be lost, whichever they are; -1 without a quorum."""
    if not verifier.contains_quorum(able):
        return -1
    if isinstance(verifier, Majority):
        return len(able) - len(verifier.voters) // 2 - 1
    for lost in range(len(able)):
        if not all(verifier.contains_quorum(able - set(s)) for s in combinations(able, lost + 1)):
            return lost
    return len(able)


def needed(membership: Membership, running: AbstractSet[int]) -> frozenset[int]:
    """The running voters without any one of which the others are no quorum."""
    verifier = verifier_of(membership)
    able = verifier.voters & running
    return frozenset(sid for sid in able if not verifier.contains_quorum(able - {sid}))
