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

from collections.abc import Iterable, Mapping

from zkd.config.servers import Membership, ServerLine, parse_membership
from zkd.zab.electing.hearsay import ReportedLists
from zkd.zab.electing.lists import Served, others, text_with, without_superseded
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
        self._hearsay = ReportedLists()
        self._use(committed, last_seen, lists)

    # ---- what changes it

    def configured(
        self, committed: Membership, last_seen: Membership | None, lists: tuple[Served, ...]
    ) -> bool:
        """Count by these from now on. True: the committed configuration has another content."""
        changed = not same_configuration(committed, self.committed)
        if committed.version != self.committed.version:
            self._hearsay.forget()
        self._use(committed, last_seen, lists)
        return changed

    def hear_oracle(self, said: str | None) -> None:
        """`said`: the present content of the oracle's file, or None if there is no such file."""
        self._oracle = said
        self._use(self.committed, self.last_seen, self.lists)

    def is_news(self, from_sid: int, text: str) -> bool:
        """Does a server say something else of its lists than before?"""
        return self._hearsay.is_news(from_sid, text, self.text)

    def hear(self, from_sid: int, text: str) -> Membership | None:
        """A server has said by which lists it counts. The list of its files, if that is another one
        than this server's and is to be reported."""
        reported = self._hearsay.hear(from_sid, text, self.committed, self.known)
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
            lists = (*own, *self._hearsay.of_all(known))
            upcoming = (*self._next, *self._hearsay.next_of(known))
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
            lists = without_superseded(lists, self._hearsay.kept_by(sid))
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
        lists = (*self._hearsay.of(leader)[:1], *self._hearsay.next_of([leader]))
        return self.sid in voters_of(lists)

    def heirs(self) -> frozenset[int]:
        """Who can lead by the files of this server and by its own ones, as far as they were heard;
        rather those who vote by the files of all."""
        files = {sid: lists[:1] for sid in self._hearsay.sids() if (lists := self._hearsay.of(sid))}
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
        for membership in (*kept, *self._hearsay.memberships()):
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
        for one in (self.verifier, *self.kept, *self._hearsay.of(vote.leader)):
            found = _sufficient(tally(votes, vote, (one,)))
            if found is not None:
                return found
        return None

    def could_lead_instead(self, votes: Mapping[int, Vote], vote: Vote) -> bool:
        """Is there a voter for whom those who vote so would be a majority by its own lists?"""
        lists = [self._hearsay.of(sid) for sid in votes if sid in voters_of(self._hearsay.of(sid))]
        return any(tally(votes, vote, one).has_all_quorums() for one in lists)

    def served_by(self, leader: int, *, heard: bool) -> list[Verifier]:
        """The lists by which the history of a candidate may have been continued. `heard`: the
        candidate has sent a notification. A report of the same lists is not kept."""
        if leader != self.sid and leader in self._hearsay.sids():
            kept, upcoming = self._hearsay.kept_by(leader), self._hearsay.next_of([leader])
        elif heard:
            kept, upcoming = self.lists, list(self._next)
        else:
            return list(self.verifiers)
        found = [verifier_of(one.membership) for one in kept] or [verifier_of(self.committed)]
        return found + upcoming

    def unlike(self, sid: int) -> tuple[Verifier, ...]:
        """What another server counts by, and this one does not."""
        theirs = (*self._hearsay.of(sid), *self._hearsay.next_of([sid]))
        return tuple(
            one for one in theirs if not any(counts_alike(one, own) for own in self.verifiers)
        )


def _electable(verifiers: Iterable[Verifier]) -> frozenset[int]:
    """Who can lead by one of them."""
    return frozenset(sid for one in verifiers for sid in one.voters if one.weight(sid))


def _sufficient(found: Tracker) -> Tracker | None:
    return found if found.has_all_quorums() else None
