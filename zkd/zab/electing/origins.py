"""Keeps an election from choosing a candidate whose data may belong to another ensemble.

Two different final IDs exclude each other anyway (`identities.py`). These rules cover data without
an ID, as Apache ZooKeeper and `zkd import` leave it, and voters that have no ID to compare:

    unanimous ID   every voter has stored the ID, so a candidate without it is a stranger
    final ID       while voters with the ID are a quorum of the election, only they are candidates
    empty voter    it supports no candidate whose data another voter calls foreign

Ignoring a vote costs no committed write, because discovery checks the elected leader's log.
"""

from __future__ import annotations

from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.zab.electing.electorate import Electorate
from zkd.zab.identities import StatedIdentities

EXCLUSIVE_POLLS: Final = 3
"""The notification timeouts that a quorum with a final ID gets to elect one of its own. One of them
may have failed meanwhile, and then a member that runs Apache ZooKeeper is needed."""


class Origins:
    """Judges the candidates of server `sid`'s elections by their ensemble IDs."""

    def __init__(self, sid: int, electorate: Electorate, stated: StatedIdentities) -> None:
        self._sid = sid
        self._electorate = electorate
        self._stated = stated
        self.own = EnsembleIdentity()
        """The identity of this server's data."""
        self._heard: set[int] = set()
        """The voters heard in this election. The others may have changed their identities."""
        self._is_empty = False
        self._is_intact = False
        self._polls = 0
        """The notification timeouts of this election at which a candidate was rejected."""

    def begin(self, *, empty: bool, intact: bool) -> None:
        """Begin an election. `intact`: this server has all that it acknowledged, and may lead."""
        self._is_empty, self._is_intact = empty, intact
        self._heard.clear()
        self._polls = 0

    def hear(self, sid: int) -> None:
        self._heard.add(sid)

    def rejects(self, candidate: int) -> bool:
        """Whether to ignore the votes for `candidate`, by what it has said in this election."""
        return candidate in self._heard and not self.admits(candidate)

    def admits(self, candidate: int) -> bool:
        """Whether `candidate` may be elected, by the last that it has said."""
        if candidate == self._sid or self._has_own_id(candidate):
            return True
        if self._is_exclusive():
            return False
        return not (self._is_empty and self._stated.disowns(candidate, self._electorate.voters))

    def refuses_leader(self, leader: int) -> bool:
        """Whether not to join `leader`, even if a quorum follows it."""
        is_stranger = leader in self._heard and not self._has_own_id(leader)
        return is_stranger and self.own.unanimous

    def rejected(self) -> frozenset[int]:
        """The voters that stand for election with data, and are rejected."""
        return frozenset(filter(self.rejects, self._stated.candidates(self._heard)))

    def gives_up(self) -> bool:
        """Count a notification timeout. True if the rejected candidates count from now on."""
        if not self.rejected():
            return False
        self._polls += 1
        return not self.rejected()

    def _has_own_id(self, sid: int) -> bool:
        theirs = self._stated.of(sid)
        return theirs is not None and self.own.settled and theirs.id == self.own.id

    def _is_exclusive(self) -> bool:
        """Whether only servers with this server's ID are candidates."""
        if self.own.unanimous:
            return True
        if not (self.own.settled and self._is_intact) or self._polls >= EXCLUSIVE_POLLS:
            return False
        holders = {self._sid, *filter(self._has_own_id, self._stated.voting(self._heard))}
        return all(verifier.contains_quorum(holders) for verifier in self._electorate.verifiers)
