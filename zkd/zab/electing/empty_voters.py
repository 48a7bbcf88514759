"""The rule for empty voters: they may have lost what they acknowledged.

A write is safe because every two quorums share a server that has it. An empty voter breaks that
argument if it is the shared server. So a quorum with empty voters elects a leader only if the empty
and the absent voters together are no quorum, or if no voter is absent.
"""

from __future__ import annotations

from collections.abc import Iterable
from collections.abc import Set as AbstractSet

from zkd.zab.quorum import Verifier


def awaited(
    verifiers: Iterable[Verifier], present: AbstractSet[int], empty: AbstractSet[int]
) -> frozenset[int]:
    """The absent voters that may hold committed transactions which no present voter has.
    `verifiers`: the lists by which transactions may have been committed."""
    found: frozenset[int] = frozenset()
    for one in verifiers:
        absent = one.voters - present
        if one.voters & empty and one.contains_quorum(absent | empty):
            found |= absent
    return found
