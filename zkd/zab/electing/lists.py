"""The member lists that recent leaders used for quorums, and their exchange between servers.

While an operator edits the servers' files and restarts them one by one, the servers count by
different lists. So every server that stores an epoch *keeps* the list of that epoch's leader. To
lead by another list, it also needs a majority of each kept list, which refuses a leader with an
older history. Once that epoch is established, only the new list is kept.

The lists travel as comments after a configuration's text, which other servers skip: first an
uncommitted reconfiguration after `#proposed`, then each kept list after `#served` and its epoch.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from zkd.base.addresses import WILDCARDS
from zkd.config.servers import PARTICIPANT, Membership, ServerLine, parse_membership
from zkd.zab.quorum import Verifier, counts_alike, verifier_of

_MARK: Final = "#served"
_PROPOSED: Final = "#proposed"


@dataclass(frozen=True, slots=True)
class Served:
    """A member list by which a leader has counted majorities, and an epoch that has used it."""

    membership: Membership
    epoch: int


def used_until(lists: Sequence[Served], epoch: int) -> tuple[Served, ...]:
    """Return `lists`, with the epoch of the last list raised to `epoch`, the server's current
    epoch. The server may have missed another list in between, which must not supersede this one."""
    dated = [Served(last.membership, max(last.epoch, epoch)) for last in lists[-1:]]
    return (*lists[:-1], *dated)


def begun(lists: Sequence[Served], membership: Membership, epoch: int) -> tuple[Served, ...]:
    """The member lists to store when a leader begins `epoch`: the `lists` of earlier leaders, whose
    majorities are still required, and then its own (`membership`)."""
    verifier = verifier_of(membership)
    before = [kept for kept in lists if not counts_alike(verifier, verifier_of(kept.membership))]
    return (*before, *established(lists, membership, epoch))


def established(lists: Sequence[Served], membership: Membership, epoch: int) -> tuple[Served, ...]:
    """The member lists to store once a quorum has joined `epoch`: only that of its leader,
    `membership`. Earlier leaders' `lists` no longer need a majority."""
    if len(lists) == 1:
        (before,) = lists
        if counts_alike(verifier_of(membership), verifier_of(before.membership)):
            epoch = before.epoch
    return (Served(membership, epoch),)


def are_same(one: Sequence[Served], other: Sequence[Served]) -> bool:
    """Whether a server that has stored `other` need not store `one`. The epoch of a single list is
    not compared, so that an ordinary election writes no lists."""
    if [kept.membership.text() for kept in one] != [kept.membership.text() for kept in other]:
        return False
    return len(one) == 1 or [kept.epoch for kept in one] == [kept.epoch for kept in other]


def without_superseded(lists: tuple[Served, ...], theirs: Sequence[Served]) -> tuple[Served, ...]:
    """Remove obsolete entries from `lists`, the member lists of recent leaders. If another server
    stores only one of them (`theirs`), that list is established, and older ones are obsolete."""
    if len(theirs) != 1:
        return lists
    verifier, epoch = verifier_of(theirs[0].membership), theirs[0].epoch
    alike = [counts_alike(verifier, verifier_of(kept.membership)) for kept in lists]
    if not any(alike):
        return lists
    pairs = zip(lists, alike, strict=True)
    return tuple(kept for kept, same in pairs if same or kept.epoch >= epoch)


def others(verifiers: Sequence[Verifier], lists: Iterable[Served]) -> tuple[Verifier, ...]:
    """The verifiers of those member `lists` whose quorums differ from all `verifiers`."""
    differing: tuple[Verifier, ...] = ()
    for kept in lists:
        verifier = verifier_of(kept.membership)
        if not any(counts_alike(verifier, other) for other in (*verifiers, *differing)):
            differing = (*differing, verifier)
    return differing


def moved(sid: int, membership: Membership, lists: Iterable[Served]) -> bool:
    """Whether voter `sid` has another address in `membership` than in an earlier list."""
    line = membership.servers.get(sid)
    here = _places(line)
    for kept in lists:
        old = kept.membership.servers.get(sid)
        there = _places(old)
        if old is not None and old.role == PARTICIPANT and here and there and not here & there:
            return True
    return False


def share_a_server(sid: int, one: Membership, other: Membership) -> bool:
    """Whether some server other than `sid` has the same ID and address in both member lists."""
    common = (one.servers.keys() & other.servers.keys()) - {sid}
    return any(_places(one.servers[n]) & _places(other.servers[n]) for n in common)


def _places(line: ServerLine | None) -> frozenset[tuple[str, int]]:
    """The hosts and quorum ports of a server; empty if one of its hosts is a wildcard address."""
    places = [(a.host, a.quorum_port) for a in line.addresses] if line is not None else []
    return frozenset() if any(host in WILDCARDS for host, _ in places) else frozenset(places)


# ---- as text


def text_with(
    membership: Membership, lists: Iterable[Served], proposed: Membership | None = None
) -> str:
    """The text of a configuration, followed by `proposed` and the earlier `lists` as comments."""
    lines = [membership.text()]
    if proposed is not None:
        lines += [_PROPOSED, *_commented(proposed)]
    for kept in lists:
        lines += [f"{_MARK} {kept.epoch}", *_commented(kept.membership)]
    return "\n".join(lines)


def _commented(membership: Membership) -> list[str]:
    return ["#" + line for line in membership.text().split("\n")]


def _uncommented(lines: Iterable[str]) -> Membership:
    """Parse a member list written as comment lines. Raises ValueError if it is invalid."""
    membership = parse_membership("\n".join(line.removeprefix("#") for line in lines))
    if not membership.voters():
        raise ValueError("a member list without a participant")
    verifier_of(membership)
    return membership


def proposed_in(text: str) -> Membership | None:
    """Parse the uncommitted configuration in a configuration text's comments. Raises ValueError."""
    _, mark, proposed = text.split(_MARK)[0].partition(_PROPOSED)
    return _uncommented(proposed.strip("\n").split("\n")) if mark else None


def lists_in(text: str) -> tuple[Served, ...]:
    """Parse the earlier member lists in a configuration text's comments. Raises ValueError."""
    lists: list[Served] = []
    for part in text.split(_MARK)[1:]:
        epoch, *lines = part.split("\n")
        lists.append(Served(_uncommented(lines), int(epoch)))
    return tuple(lists)
