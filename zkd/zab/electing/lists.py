"""The member lists that were last used for majorities, and their exchange between servers.

An operator may change an ensemble by editing its files and restarting the members one by one. Until
all members have the new list, they count majorities by different lists. So every server *keeps* the
list by which its last leader counted, whatever its own files say. Before it leads by another list,
it also needs a majority of the kept list:

    an epoch has begun by a list => every server that stores the epoch keeps the list
    the epoch is established by a majority of every kept list => only the epoch's list is kept

A leader whose history is older than that of a majority of a kept list is refused by that majority.
So no list is forgotten while a majority may still count by it.

Other servers read a configuration as a Java properties file, and skip comments. The kept lists
follow the configuration as comments: each begins with `#served` and its epoch, and each of its
lines begins with `#`. The configuration of a logged and perhaps uncommitted reconfiguration
precedes them in the same form, and begins with `#proposed`.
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
    """A member list by which a leader has counted majorities, and the first epoch that used it."""

    membership: Membership
    epoch: int


def begun(lists: Sequence[Served], membership: Membership, epoch: int) -> tuple[Served, ...]:
    """The lists to keep when `epoch` begins by `membership`, which becomes the last of them."""
    verifier = verifier_of(membership)
    before = [kept for kept in lists if not counts_alike(verifier, verifier_of(kept.membership))]
    return (*before, *established(lists, membership, epoch))


def established(lists: Sequence[Served], membership: Membership, epoch: int) -> tuple[Served, ...]:
    """The lists to keep when `epoch` is established by `membership`: only that list, with the first
    epoch that used it."""
    if len(lists) == 1:
        (before,) = lists
        if counts_alike(verifier_of(membership), verifier_of(before.membership)):
            epoch = before.epoch
    return (Served(membership, epoch),)


def without_superseded(lists: tuple[Served, ...], theirs: Sequence[Served]) -> tuple[Served, ...]:
    """`lists` without the obsolete lists. If another server keeps only one list (`theirs`), and
    this server keeps it too, the older lists are obsolete. A server that has missed their end would
    wait for majorities that are no longer needed."""
    if len(theirs) != 1:
        return lists
    verifier, epoch = verifier_of(theirs[0].membership), theirs[0].epoch
    alike = [counts_alike(verifier, verifier_of(kept.membership)) for kept in lists]
    if not any(alike):
        return lists
    pairs = zip(lists, alike, strict=True)
    return tuple(kept for kept, same in pairs if same or kept.epoch >= epoch)


def others(verifiers: Sequence[Verifier], lists: Iterable[Served]) -> tuple[Verifier, ...]:
    """The verifiers of the kept `lists` whose quorums differ from the quorums of all
    `verifiers`."""
    differing: tuple[Verifier, ...] = ()
    for kept in lists:
        verifier = verifier_of(kept.membership)
        if not any(counts_alike(verifier, other) for other in (*verifiers, *differing)):
            differing = (*differing, verifier)
    return differing


def moved(sid: int, membership: Membership, lists: Iterable[Served]) -> bool:
    """Whether voter `sid` of a kept list is on another machine according to `membership`."""
    line = membership.servers.get(sid)
    here = _places(line)
    for kept in lists:
        old = kept.membership.servers.get(sid)
        there = _places(old)
        if old is not None and old.role == PARTICIPANT and here and there and not here & there:
            return True
    return False


def share_a_server(sid: int, one: Membership, other: Membership) -> bool:
    """Whether both lists name a server besides `sid` with the same server ID and address."""
    common = (one.servers.keys() & other.servers.keys()) - {sid}
    return any(_places(one.servers[n]) & _places(other.servers[n]) for n in common)


def _places(line: ServerLine | None) -> frozenset[tuple[str, int]]:
    """The hosts and quorum ports of a server. Empty if a host is a wildcard, as it may be in a
    server's own line."""
    places = [(a.host, a.quorum_port) for a in line.addresses] if line is not None else []
    return frozenset() if any(host in WILDCARDS for host, _ in places) else frozenset(places)


# ---- as text


def text_with(
    membership: Membership, lists: Iterable[Served], proposed: Membership | None = None
) -> str:
    """The text of a configuration, followed by `proposed` and the kept `lists` as comments."""
    lines = [membership.text()]
    if proposed is not None:
        lines += [_PROPOSED, *_commented(proposed)]
    for kept in lists:
        lines += [f"{_MARK} {kept.epoch}", *_commented(kept.membership)]
    return "\n".join(lines)


def _commented(membership: Membership) -> list[str]:
    return ["#" + line for line in membership.text().split("\n")]


def _uncommented(lines: Iterable[str]) -> Membership:
    """Parse a list from its comment lines. Raises ValueError if it defines no quorums."""
    membership = parse_membership("\n".join(line.removeprefix("#") for line in lines))
    if not membership.voters():
        raise ValueError("a member list without a participant")
    verifier_of(membership)
    return membership


def proposed_in(text: str) -> Membership | None:
    """The proposed configuration in a text of `text_with`, if any. Raises ValueError."""
    _, mark, proposed = text.split(_MARK)[0].partition(_PROPOSED)
    return _uncommented(proposed.strip("\n").split("\n")) if mark else None


def lists_in(text: str) -> tuple[Served, ...]:
    """The kept lists in a text of `text_with`. Raises ValueError."""
    lists: list[Served] = []
    for part in text.split(_MARK)[1:]:
        epoch, *lines = part.split("\n")
        lists.append(Served(_uncommented(lines), int(epoch)))
    return tuple(lists)
