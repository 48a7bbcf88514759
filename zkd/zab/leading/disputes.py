"""Resolution of digest mismatches: whether the leader's tree or a follower's tree is wrong.

A follower compares the digest of its tree with the one that a proposal carries. If they differ it
does not log the proposal, says so and leaves (`Kind.DIFFERS`). Then there are two ways:

    a quorum says the same digest, another than the leader's => the leader's tree is wrong
    a quorum has logged the proposal => the follower's is: it may come back for a snapshot

Until one of them is certain the follower is not let in again: it might be given the wrong tree.
Apache ZooKeeper followers log what they receive whatever its digest: they speak for the leader.
"""

from __future__ import annotations

from collections.abc import Iterable

from zkd.zab.quorum import Verifier


class Disputes:
    """What one leader has heard from its followers."""

    def __init__(self) -> None:
        self._said: dict[int, tuple[int, int]] = {}
        """By voter: the zxid, and the digest of its tree there."""

    def says(self, sid: int, zxid: int, digest: int) -> None:
        """A voter's tree is another one."""
        self._said[sid] = zxid, digest

    def outvoted(self, sid: int, verifiers: Iterable[Verifier]) -> bool:
        """Does a quorum say the same as this voter?"""
        alike = {other for other, said in self._said.items() if said == self._said[sid]}
        return all(verifier.contains_quorum(alike) for verifier in verifiers)

    def open(self, sid: int, committed: int) -> bool:
        """Is it uncertain yet whether this voter is wrong?"""
        return sid in self._said and self._said[sid][0] > committed
