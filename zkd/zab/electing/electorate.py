"""The voters and candidates that a server knows of while it looks for a leader.

Majorities are counted by more than one list of members while an ensemble changes:

    the committed configuration, which is the list in the server's files
    the next configuration, if a reconfiguration to it is in the server's log
    the lists kept, by which its last leaders counted (`lists.py`)

A server leads only with a majority of each (`verifiers`). It also counts votes for servers that are
in no such list, if a voter has said that it counts by one that names them (`hearsay.py`).

A pair of servers may have an oracle, whose word stands for the vote of the other one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Final

from zkd.config.servers import Membership, ServerLine, parse_membership
from zkd.zab.electing.lists import (
    Served,
    lists_in,
    others,
    proposed_in,
    text_with,
    without_superseded,
)
from zkd.zab.electing.votes import Notification, Vote, is_better, tally
from zkd.zab.quorum import (
    Majority,
    OracleMajority,
    Tracker,
    Verifier,
    counts_alike,
    same_configuration,
    tracked,
    verifier_of,
    voters_of,
)

REPORTS_MAX: Final = 100
"""This many lists of others are reported: whoever reaches the election port can send any."""


@dataclass(frozen=True, slots=True)
class Heard:
    """The lists of one server: the list in its files first, then those that it keeps."""

    text: str
    memberships: tuple[Membership, ...] = ()
    verifiers: tuple[Verifier, ...] = ()
    kept: tuple[Served, ...] = ()
    proposed: Membership | None = None
    """The configuration of a reconfiguration that it has logged and does not know to be committed.
    It needs a majority of that one, too."""


class ReportedLists:
    """What this server has heard, by who said it."""

    def __init__(self) -> None:
        self._heard: dict[int, Heard] = {}
        self._warned: set[tuple[int, str]] = set()

    def is_news(self, sid: int, text: str, own: str) -> bool:
        """Does a server say something else than before? At first: than this one says (`own`)."""
        before = self._heard.get(sid)
        return bool(text) and text != (own if before is None else before.text)

    def hear(self, sid: int, text: str, ours: Membership, known: AbstractSet[int]) -> bool:
        """Whether the list of a server's files is another than ours, and was not reported before.
        It is remembered if the server is among the `known`."""
        if sid not in known and len(self._warned) >= REPORTS_MAX:
            return False
        heard = _read(text, ours.version)
        if sid in known:
            self._heard[sid] = heard
        if not heard.verifiers or counts_alike(heard.verifiers[0], verifier_of(ours)):
            return False
        report = (sid, heard.memberships[0].text())
        if report in self._warned or len(self._warned) >= REPORTS_MAX:
            return False
        self._warned.add(report)
        return True

    def forget(self) -> None:
        """The configuration has another version."""
        self._heard.clear()

    def of(self, sid: int) -> tuple[Verifier, ...]:
        """By what a server counts; nothing if it has not said."""
        heard = self._heard.get(sid)
        return heard.verifiers if heard is not None else ()

    def kept_by(self, sid: int) -> tuple[Served, ...]:
        """The lists that a server keeps, if it has said so."""
        heard = self._heard.get(sid)
        return heard.kept if heard is not None else ()

    def next_of(self, sids: Iterable[int]) -> list[Verifier]:
        """By what any of these servers counts because of a reconfiguration under way."""
        heard = [self._heard[sid].proposed for sid in sids if sid in self._heard]
        return [verifier_of(one) for one in heard if one is not None]

    def of_all(self, sids: Iterable[int]) -> list[Verifier]:
        """By what any of these servers counts."""
        return [one for sid in sids for one in self.of(sid)]

    def sids(self) -> AbstractSet[int]:
        """Who has said anything."""
        return self._heard.keys()

    def memberships(self) -> Iterator[Membership]:
        """All lists that were heard."""
        for heard in self._heard.values():
            yield from heard.memberships
            if heard.proposed is not None:
                yield heard.proposed


def _read(text: str, version: int) -> Heard:
    try:
        membership = parse_membership(text)
        if membership.version != version or not membership.voters():
            return Heard(text)
        kept = lists_in(text)
        lists = (membership, *(one.membership for one in kept))
        verifiers = tuple(verifier_of(one) for one in lists)
        return Heard(text, lists, verifiers, kept, proposed_in(text))
    except ValueError:
        return Heard(text)  # it counts by no list that this server could look at


class Electorate:
    """What server `sid` knows of the members. It changes with the server's configurations
    (`configured`), with what others say of theirs (`hear`) and with the oracle's word."""

    def __init__(
        self,
        sid: int,
        committed: Membership,
        last_seen: Membership | None,
        lists: tuple[Served, ...],
    ) -> None:
        self.sid = sid
        self._oracle: str | None = None
        self._reported = ReportedLists()
        self._use(committed, last_seen, lists)

    # ---- what changes it

    def configured(
        self, committed: Membership, last_seen: Membership | None, lists: tuple[Served, ...]
    ) -> bool:
        """Count by these from now on. True: the committed configuration has another content."""
        changed = not same_configuration(committed, self.committed)
        if committed.version != self.committed.version:
            self._reported.forget()
        self._use(committed, last_seen, lists)
        return changed

    def hear_oracle(self, said: str | None) -> None:
        """`said`: the present content of the oracle's file, or None if there is no such file."""
        self._oracle = said
        self._use(self.committed, self.last_seen, self.lists)

    def is_news(self, from_sid: int, text: str) -> bool:
        """Does a server say something else of its lists than before?"""
        return self._reported.is_news(from_sid, text, self.text)

    def hear(self, from_sid: int, text: str) -> Membership | None:
        """A server has said by which lists it counts. The list of its files, if that is another one
        than this server's and is to be reported."""
        reported = self._reported.hear(from_sid, text, self.committed, self.known)
        self._meet()
        return parse_membership(text) if reported else None

    def _use(
        self, committed: Membership, last_seen: Membership | None, lists: tuple[Served, ...]
    ) -> None:
        self.committed = committed
        self.last_seen = last_seen
        self.lists = lists
        self.verifier = self._verifier_of(committed)
        """Of the committed configuration."""
        seen = self._verifier_of(last_seen) if last_seen is not None else None
        both = tracked(self.verifier, seen)
        self._next: tuple[Verifier, ...] = () if counts_alike(both[0], both[-1]) else both[1:]
        """Of the next configuration, if it counts otherwise."""
        self.kept = others(both, lists)
        """Of the lists kept that count otherwise."""
        self.verifiers: tuple[Verifier, ...] = (*both, *self.kept)
        """Of all whose majorities this server needs before it leads."""
        self.voters = voters_of(self.verifiers)
        self._meet()

    def _verifier_of(self, membership: Membership) -> Verifier:
        verifier = verifier_of(membership)
        if self._oracle is not None and isinstance(verifier, Majority):
            return OracleMajority(verifier, self._oracle)
        return verifier

    def _meet(self) -> None:
        """Who votes and who can lead by a list of this server, or of a voter in one, whose voters
        may count by further lists. A server that has not logged a reconfiguration has to know its
        new voters, too: one of them may be the only server with the whole log."""
        differ = any(self.unlike(sid) for sid in self.voters)
        told = self.lists if self.kept or differ else ()
        own = others((self.verifier,), told)  # as others hear them, so that all rank votes alike
        known: frozenset[int] = frozenset()
        self.known = self.voters
        """Whose votes are counted, and for whom."""
        while known != self.known:
            known = self.known
            lists = (*own, *self._reported.of_all(known))
            upcoming = (*self._next, *self._reported.next_of(known))
            self.known = known | voters_of(lists) | voters_of(upcoming)
        self._can_lead = _electable(lists)
        self._can_lead_next = _electable(upcoming)
        self.text = text_with(self.committed, told, self.last_seen if self._next else None)
        """What others hear of all this. Where lists differ each server says which ones it keeps,
        also if that is the one of its files."""

    def needed(self) -> tuple[Served, ...]:
        """The lists kept, without those that other voters know to be superseded."""
        lists = self.lists
        for sid in self.voters:
            lists = without_superseded(lists, self._reported.kept_by(sid))
        return lists

    # ---- members

    @property
    def observes(self) -> bool:
        """Is this server an observer? One in no configuration counts as a participant that does not
        vote; an observer that a reconfiguration under way makes a voter votes already."""
        return self.sid in self.verifier.observers and self.sid not in self.voters

    def is_to_vote_for(self, leader: int) -> bool:
        """Does a leader count by the list of its files, or by a next configuration, in which this
        server votes? It may need this server's vote, and acknowledgements of what it proposes."""
        lists = (*self._reported.of(leader)[:1], *self._reported.next_of([leader]))
        return self.sid in voters_of(lists)

    def heirs(self) -> frozenset[int]:
        """Who can lead by the files of this server and by its own ones, as far as they were heard;
        rather those who vote by the files of all."""
        files = {
            sid: lists[:1] for sid in self._reported.sids() if (lists := self._reported.of(sid))
        }
        own = _electable([self.verifier])
        found = frozenset(sid for sid in own if sid not in files or sid in _electable(files[sid]))
        return found.intersection(*(one.voters for (one,) in files.values())) or found

    def is_eligible(self, sid: int) -> bool:
        """Can it lead by any list by which this server counts?"""
        return any(sid in one.voters and one.weight(sid) > 0 for one in self.verifiers)

    def can_lead(self, sid: int) -> bool:
        """By any list that is known here."""
        weighs = sid in self.known and self.verifier.weight(sid) > 0
        return weighs or sid in self._can_lead or sid in self._can_lead_next

    def line_of(self, sid: int) -> ServerLine | None:
        """Where a server is that the committed configuration does not name."""
        if sid in self.committed.servers:
            return None
        kept = (one.membership for one in self.lists)
        for membership in (*kept, *self._reported.memberships()):
            line = membership.servers.get(sid)
            if line is not None:
                return line
        return None

    # ---- votes

    def is_better(self, one: Notification | Vote, other: Vote) -> bool:
        """Does `one` win over `other`?"""
        return is_better(one, other, self.verifier, self._can_lead, self._can_lead_next)

    def supporters(self, votes: Mapping[int, Vote], vote: Vote) -> Tracker:
        """Who votes the same. A leader needs a majority of its own lists as well: without that it
        would not lead."""
        return tally(votes, vote, (*self.verifiers, *self.unlike(vote.leader)))

    def followers(self, votes: Mapping[int, Vote], vote: Vote) -> Tracker | None:
        """Who leads or follows in the ensemble of this leader; None if that is no majority.

        To join an ensemble decides nothing, so a majority of any list will do by which this server
        or the leader counts. The next configuration has no say: it may have been lost. If the
        others follow this very server, it needs a majority of all its lists."""
        if vote.leader == self.sid:
            return _sufficient(tally(votes, vote, (self.verifier, *self.kept)))
        for one in (self.verifier, *self.kept, *self._reported.of(vote.leader)):
            found = _sufficient(tally(votes, vote, (one,)))
            if found is not None:
                return found
        return None

    def could_lead_instead(self, votes: Mapping[int, Vote], vote: Vote) -> bool:
        """Is there a voter for whom those who vote so would be a majority by its own lists?"""
        lists = [
            self._reported.of(sid) for sid in votes if sid in voters_of(self._reported.of(sid))
        ]
        return any(tally(votes, vote, one).has_all_quorums() for one in lists)

    def served_by(self, leader: int, *, heard: bool) -> list[Verifier]:
        """The lists by which the history of a candidate may have been continued. `heard`: the
        candidate has sent a notification. A report of the same lists is not kept."""
        if leader != self.sid and leader in self._reported.sids():
            kept, upcoming = self._reported.kept_by(leader), self._reported.next_of([leader])
        elif heard:
            kept, upcoming = self.lists, list(self._next)
        else:
            return list(self.verifiers)
        found = [verifier_of(one.membership) for one in kept] or [verifier_of(self.committed)]
        return found + upcoming

    def unlike(self, sid: int) -> tuple[Verifier, ...]:
        """What another server counts by, and this one does not."""
        theirs = (*self._reported.of(sid), *self._reported.next_of([sid]))
        return tuple(
            one for one in theirs if not any(counts_alike(one, own) for own in self.verifiers)
        )


def _electable(verifiers: Iterable[Verifier]) -> frozenset[int]:
    """Who can lead by one of them."""
    return frozenset(sid for one in verifiers for sid in one.voters if one.weight(sid))


def _sufficient(found: Tracker) -> Tracker | None:
    return found if found.has_all_quorums() else None
