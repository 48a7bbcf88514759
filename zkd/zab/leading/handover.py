"""Transfer of leadership to a follower without an election.

The followers are asked first (HAND_OVER without data): who answers runs zkd and would go along.
When the wanted one has, and a quorum with it, the leader sends them the vote of an election that
nobody held, behind all that it has proposed, and leaves its role. So whoever takes over has all
that any of them has, and discovery and synchronisation go on as after an election: what makes a
leader legitimate is the same. An Apache ZooKeeper server does not understand the vote; it looks
for a leader when its connection ends, and finds the new one by the others' answers.

Before the vote, a quorum proves that it reaches the successor. The leader sends REACH, with the
successor's ID as zxid, to the successor, which opens its quorum port and repeats the packet. Then
the other followers get REACH, and repeat it when that port has answered them. A follower that does
not know REACH counts without a proof, and such a successor needs none.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from typing import Final

from zkd.base.jute.neighbors import Status
from zkd.zab.outputs import AskNeighbor
from zkd.zab.quorum import Verifier
from zkd.zab.state import PeerState

PROBES: Final = 1
"""The zxid in a follower's answer to HAND_OVER: it knows REACH."""
PROBE_MS: Final = 2000
"""A quorum has a tickTime to reach the successor, and at least this long."""


def probe_ms(state: PeerState) -> int:
    """The time for the probes of one handover."""
    return max(state.settings.tick_ms, PROBE_MS)


class Probe:
    """One server's attempts to get an answer from a successor's quorum port."""

    def __init__(self, state: PeerState, sid: int) -> None:
        self._state = state
        self._sid = sid
        self._until_ms = state.now_ms + probe_ms(state)
        self._asking = False
        self.tick()

    def tick(self) -> None:
        """Ask again after a failure: the port may have been about to open."""
        state = self._state
        if not self._asking and state.now_ms < self._until_ms:
            self._asking = True
            state.out.append(AskNeighbor(self._sid, Status(state.sid)))

    def succeeds(self, sid: int, status: Status | None) -> bool:
        """Take the outcome of a question. True if the successor has answered."""
        if sid == self._sid and status is None:
            self._asking = False
        return sid == self._sid and status is not None


@dataclass(slots=True)
class LeadershipTransfer:
    """A hand-over that has been asked for, and of which nothing has happened yet."""

    to: int | None
    """The wanted server; None: any will do."""
    stays: bool
    """This server will follow the next leader; False: it stops."""
    round: int
    """The round of the vote: a number that this ensemble has not had."""
    deadline_ms: int
    heirs: frozenset[int] = frozenset()
    """They rather than others: their own files name them, and everyone's files if possible. Another
    one may be about to be removed."""
    strict: bool = False
    """Nobody but the heirs will do."""
    willing: dict[int, int] = field(default_factory=dict)
    """Who has answered, and up to where it had acknowledged."""
    probing: set[int] = field(default_factory=set)
    """The willing followers that know REACH."""
    candidate: int | None = None
    """The successor whose quorum port is being probed."""
    asked_ms: int = 0
    """When the candidate was told to open it."""
    asked: set[int] = field(default_factory=set)
    """The servers that were told to probe it, or to open it."""
    reached: set[int] = field(default_factory=set)
    """The servers that have done so."""
    probe: Probe | None = None
    """The leader's own."""

    def is_proven(self, sid: int, verifiers: tuple[Verifier, ...]) -> bool:
        """Whether a quorum reaches the candidate. `sid`: the leader."""
        able = {one for one in self.willing if one in self.reached or one not in self.probing}
        if sid in self.reached:
            able.add(sid)
        return self.candidate in able and all(one.contains_quorum(able) for one in verifiers)

    def enough(self, willing: AbstractSet[int], sid: int, verifiers: tuple[Verifier, ...]) -> bool:
        """Would these, and this server if it stays, be a quorum?"""
        followers = willing | {sid} if self.stays else willing
        return all(verifier.contains_quorum(followers) for verifier in verifiers)

    def decided(self, sid: int, verifiers: tuple[Verifier, ...]) -> int | None:
        """Who takes over; None: not enough have answered."""
        successor = self.to
        if successor is None:  # whose disk is the quickest
            able = [sid for sid in self.willing if sid in self.heirs]
            if not able and not self.strict:
                able = list(self.willing)
            able = [sid for sid in able if sid != self.candidate] or able  # its probes have failed
            successor = max(able, key=lambda one: self.willing[one], default=None)
        enough = self.enough(self.willing.keys(), sid, verifiers)
        return successor if enough and successor in self.willing else None

    def missing(self) -> str:
        """Why it has come to nothing."""
        if self.to is not None and self.to not in self.willing:
            return f"server {self.to} does not respond; check that it runs zkd and is up to date"
        if self.candidate is not None and self.candidate not in self.reached:
            return f"server {self.candidate} has not opened its quorum port in time; see its log"
        if self.candidate is not None:
            return (
                f"no majority can connect to the quorum port of server {self.candidate}; check "
                "the firewalls and the address in the server list"
            )
        return "too few zkd servers respond to form a majority"
