"""The member lists that were last used for majorities, and their exchange between servers.

An operator changes an ensemble by its files, and restarts the members one after the other. Until
all of them have the new list, some count majorities by the one and some by the other. So every
server keeps the list by which its last leader counted, whatever its own files say, and needs a
majority of that one, too, before it leads by another one:

    an epoch has begun by a list => whoever keeps the epoch keeps the list
    it is established by a majority of every list kept => that list is kept alone

A leader that knows less than a majority of such a list is behind it, and is refused by it. So no
list is ever forgotten that a majority may still count by.

Other servers read a configuration as a Java properties file, which skips comments. The lists kept
stand behind it as comments: each begins with `#served` and its epoch, and every line of it has a
`#` in front. The configuration of a reconfiguration that is in the log, and perhaps not committed,
precedes them in the same form. It begins with `#proposed`.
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
    """A list by which a leader has counted, and the epoch that began with it."""

    membership: Membership
    epoch: int


def begun(lists: Sequence[Served], membership: Membership, epoch: int) -> tuple[Served, ...]:
    """The lists to be kept when an epoch begins by this one, which becomes the last of them."""
    verifier = verifier_of(membership)
    before = [one for one in lists if not counts_alike(verifier, verifier_of(one.membership))]
    return (*before, *established(lists, membership, epoch))


def established(lists: Sequence[Served], membership: Membership, epoch: int) -> tuple[Served, ...]:
    """The lists to be kept when an epoch is established by this one: it alone, since when it has
    been in force."""
    if len(lists) == 1:
        (before,) = lists
        if counts_alike(verifier_of(membership), verifier_of(before.membership)):
            epoch = before.epoch
    return (Served(membership, epoch),)


def without_superseded(lists: tuple[Served, ...], theirs: Sequence[Served]) -> tuple[Served, ...]:
    """The lists that this server keeps, without those that another one has dropped, because a list
    kept by both was established after them. A server that has missed that would wait for majorities
    that nobody needs any more."""
    if len(theirs) != 1:
        return lists
    verifier, epoch = verifier_of(theirs[0].membership), theirs[0].epoch
    alike = [counts_alike(verifier, verifier_of(one.membership)) for one in lists]
    if not any(alike):
        return lists
    pairs = zip(lists, alike, strict=True)
    return tuple(one for one, same in pairs if same or one.epoch >= epoch)


def others(verifiers: Sequence[Verifier], lists: Iterable[Served]) -> tuple[Verifier, ...]:
    """Verifiers of those lists that count otherwise than all of `verifiers`."""
    found: tuple[Verifier, ...] = ()
    for one in lists:
        verifier = verifier_of(one.membership)
        if not any(counts_alike(verifier, other) for other in (*verifiers, *found)):
            found = (*found, verifier)
    return found


def moved(sid: int, membership: Membership, lists: Iterable[Served]) -> bool:
    """Whether the number of a voter of the lists belongs to another machine by `membership`."""
    line = membership.servers.get(sid)
    here = _places(line)
    for one in lists:
        old = one.membership.servers.get(sid)
        there = _places(old)
        if old is not None and old.role == PARTICIPANT and here and there and not here & there:
            return True
    return False


def share_a_server(sid: int, one: Membership, other: Membership) -> bool:
    """Whether both lists name a server besides `sid` with the same server ID and address."""
    common = (one.servers.keys() & other.servers.keys()) - {sid}
    return any(_places(one.servers[n]) & _places(other.servers[n]) for n in common)


def _places(line: ServerLine | None) -> frozenset[tuple[str, int]]:
    """Hosts and quorum ports; none if the line does not say which host, as a server's own may."""
    places = [(a.host, a.quorum_port) for a in line.addresses] if line is not None else []
    return frozenset() if any(host in WILDCARDS for host, _ in places) else frozenset(places)


# ---- as text


def text_with(
    membership: Membership, lists: Iterable[Served], proposed: Membership | None = None
) -> str:
    """A configuration, and behind it the one that is proposed, and the lists."""
    lines = [membership.text()]
    if proposed is not None:
        lines += [_PROPOSED, *_commented(proposed)]
    for one in lists:
        lines += [f"{_MARK} {one.epoch}", *_commented(one.membership)]
    return "\n".join(lines)


def _commented(membership: Membership) -> list[str]:
    return ["#" + line for line in membership.text().split("\n")]


def _uncommented(lines: Iterable[str]) -> Membership:
    """ValueError if majorities cannot be counted by it."""
    membership = parse_membership("\n".join(line.removeprefix("#") for line in lines))
    if not membership.voters():
        raise ValueError("a member list without a participant")
    verifier_of(membership)
    return membership


def proposed_in(text: str) -> Membership | None:
    """The configuration that is proposed. ValueError if it cannot be read."""
    _, mark, proposed = text.split(_MARK)[0].partition(_PROPOSED)
    return _uncommented(proposed.strip("\n").split("\n")) if mark else None


def lists_in(text: str) -> tuple[Served, ...]:
    """The lists behind a configuration. ValueError if they cannot be read."""
    found: list[Served] = []
    for part in text.split(_MARK)[1:]:
        epoch, *lines = part.split("\n")
        found.append(Served(_uncommented(lines), int(epoch)))
    return tuple(found)
