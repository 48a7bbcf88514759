"""The voters and candidates that a server knows of while it looks for a leader.

While an ensemble changes, majorities are counted by more than one member list:

    the committed configuration, which is the list in the server's files
    the next configuration, if a reconfiguration to it is in the server's log
    the kept lists, by which the server's last leaders counted (`lists.py`)

A server leads only with a majority of each (`verifiers`). It also counts votes for a server outside
these lists, if a voter has reported a list that names that server (`ReportedLists`).

A pair of servers may have an oracle, whose answer replaces the vote of the other server.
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
"""The maximum number of differing lists that are logged. Any host can send one to the election
port."""


@dataclass(frozen=True, slots=True)
class Heard:
    """The member lists in one server's notification: first the list in its files, then its kept
    lists."""

    text: str
    memberships: tuple[Membership, ...] = ()
    verifiers: tuple[Verifier, ...] = ()
    kept: tuple[Served, ...] = ()
    proposed: Membership | None = None
    """The configuration of a reconfiguration that the server has logged and does not know to be
    committed. The server also needs a majority of it."""


class ReportedLists:
    """The member lists by which other servers count majorities, according to their notifications.

    Only lists of this server's version are recorded; they differ because operators have edited
    them. Other versions come from reconfigurations, which the election handles."""

    def __init__(self) -> None:
        self._heard: dict[int, Heard] = {}
        self._warned: set[tuple[int, str]] = set()

    def is_news(self, sid: int, text: str, own: str) -> bool:
        """Whether `text` differs from the last text of server `sid`, or at first from `own`."""
        before = self._heard.get(sid)
        return bool(text) and text != (own if before is None else before.text)

    def hear(self, sid: int, text: str, ours: Membership, known: AbstractSet[int]) -> bool:
        """Record the lists of server `sid` if it is among the `known`. True if the list in its
        files differs from `ours`, and that difference has not been logged before."""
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
        """Forget all lists, because the version of the configuration has changed."""
        self._heard.clear()

    def of(self, sid: int) -> tuple[Verifier, ...]:
        """The verifiers by which server `sid` counts; empty if it has reported none."""
        heard = self._heard.get(sid)
        return heard.verifiers if heard is not None else ()

    def kept_by(self, sid: int) -> tuple[Served, ...]:
        """The kept lists of server `sid`; empty if it has reported none."""
        heard = self._heard.get(sid)
        return heard.kept if heard is not None else ()

    def next_of(self, sids: Iterable[int]) -> list[Verifier]:
        """The verifiers of the uncommitted reconfigurations that these servers have logged."""
        proposed = [self._heard[sid].proposed for sid in sids if sid in self._heard]
        return [verifier_of(membership) for membership in proposed if membership is not None]

    def of_all(self, sids: Iterable[int]) -> list[Verifier]:
        """The verifiers by which any of these servers counts."""
        return [verifier for sid in sids for verifier in self.of(sid)]

    def sids(self) -> AbstractSet[int]:
        """The servers that have reported lists."""
        return self._heard.keys()

    def memberships(self) -> Iterator[Membership]:
        """All reported lists."""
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
        lists = (membership, *(served.membership for served in kept))
        verifiers = tuple(verifier_of(membership) for membership in lists)
        return Heard(text, lists, verifiers, kept, proposed_in(text))
    except ValueError:
        return Heard(text)  # the server counts by no list that this server can read


class Electorate:
    """The members as server `sid` knows them: from its own configurations (`configured`), from the
    lists of others (`hear`), and from the oracle."""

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

    # ---- changes

    def configured(
        self, committed: Membership, last_seen: Membership | None, lists: tuple[Served, ...]
    ) -> bool:
        """Count by these configurations and kept lists from now on. True if the content of the
        committed configuration has changed."""
        changed = not same_configuration(committed, self.committed)
        if committed.version != self.committed.version:
            self._reported.forget()
        self._use(committed, last_seen, lists)
        return changed

    def hear_oracle(self, said: str | None) -> None:
        """Take the content of the oracle's file; None if `oraclePath` is not set."""
        self._oracle = said
        self._use(self.committed, self.last_seen, self.lists)

    def is_news(self, from_sid: int, text: str) -> bool:
        """Whether a server reports other lists than it did before."""
        return self._reported.is_news(from_sid, text, self.text)

    def hear(self, from_sid: int, text: str) -> Membership | None:
        """Record the lists by which a server counts. Returns the list in its files if that list
        differs from this server's list and is to be logged."""
        reported = self._reported.hear(from_sid, text, self.committed, self.known)
        self._find_known()
        return parse_membership(text) if reported else None

    def _use(
        self, committed: Membership, last_seen: Membership | None, lists: tuple[Served, ...]
    ) -> None:
        self.committed = committed
        self.last_seen = last_seen
        self.lists = lists
        self.verifier = self._verifier_of(committed)
        """The verifier of the committed configuration."""
        seen = self._verifier_of(last_seen) if last_seen is not None else None
        both = tracked(self.verifier, seen)
        self._next: tuple[Verifier, ...] = () if counts_alike(both[0], both[-1]) else both[1:]
        """The verifier of the next configuration, if its quorums differ."""
        self.kept = others(both, lists)
        """The verifiers of the kept lists whose quorums differ."""
        self.verifiers: tuple[Verifier, ...] = (*both, *self.kept)
        """All verifiers whose quorums this server needs before it leads."""
        self.voters = voters_of(self.verifiers)
        self._find_known()

    def _verifier_of(self, membership: Membership) -> Verifier:
        verifier = verifier_of(membership)
        if self._oracle is not None and isinstance(verifier, Majority):
            return OracleMajority(verifier, self._oracle)
        return verifier

    def _find_known(self) -> None:
        """Compute who votes and who can lead: by this server's lists, by the lists of their voters,
        and so on. A server that has not logged a reconfiguration must know its new voters too,
        because one of them may be the only server with the whole log."""
        differ = any(self.unlike(sid) for sid in self.voters)
        named = self.lists if self.kept or differ else ()
        own = others((self.verifier,), named)  # as others hear them, so that all rank votes alike
        known: frozenset[int] = frozenset()
        self.known = self.voters
        """The servers whose votes are counted, and for which votes are counted."""
        while known != self.known:
            known = self.known
            lists = (*own, *self._reported.of_all(known))
            upcoming = (*self._next, *self._reported.next_of(known))
            self.known = known | voters_of(lists) | voters_of(upcoming)
        self._can_lead = _electable(lists)
        self._can_lead_next = _electable(upcoming)
        self.text = text_with(self.committed, named, self.last_seen if self._next else None)
        """The configuration for this server's notifications. If lists differ between servers, it
        also names the kept lists, even one that equals the list in the files."""

    def needed(self) -> tuple[Served, ...]:
        """The kept lists, without those that other voters know to be obsolete."""
        lists = self.lists
        for sid in self.voters:
            lists = without_superseded(lists, self._reported.kept_by(sid))
        return lists

    # ---- members

    @property
    def observes(self) -> bool:
        """Whether this server is an observer. A server in no configuration is a participant without
        a vote. An observer already votes if an uncommitted reconfiguration makes it a voter."""
        return self.sid in self.verifier.observers and self.sid not in self.voters

    def is_to_vote_for(self, leader: int) -> bool:
        """Whether this server votes by the files or by the next configuration of `leader`, which
        may then need its acks."""
        lists = (*self._reported.of(leader)[:1], *self._reported.next_of([leader]))
        return self.sid in voters_of(lists)

    def heirs(self) -> frozenset[int]:
        """The servers to which this server can hand over for good: they can lead by its files and,
        as far as known, by their own. If some of them vote by the files of all servers, only
        those."""
        files = {
            sid: lists[:1] for sid in self._reported.sids() if (lists := self._reported.of(sid))
        }
        own = _electable([self.verifier])
        able = frozenset(sid for sid in own if sid not in files or sid in _electable(files[sid]))
        return able.intersection(*(verifier.voters for (verifier,) in files.values())) or able

    def is_eligible(self, sid: int) -> bool:
        """Whether server `sid` can lead by any list by which this server counts."""
        return any(
            sid in verifier.voters and verifier.weight(sid) > 0 for verifier in self.verifiers
        )

    def can_lead(self, sid: int) -> bool:
        """Whether server `sid` can lead by any list that this server has, or has heard of."""
        weighs = sid in self.known and self.verifier.weight(sid) > 0
        return weighs or sid in self._can_lead or sid in self._can_lead_next

    def line_of(self, sid: int) -> ServerLine | None:
        """The address of a server that only a kept or reported list names; None for other
        servers."""
        if sid in self.committed.servers:
            return None
        kept = (served.membership for served in self.lists)
        for membership in (*kept, *self._reported.memberships()):
            line = membership.servers.get(sid)
            if line is not None:
                return line
        return None

    # ---- votes

    def is_better(self, one: Notification | Vote, other: Vote) -> bool:
        """Whether vote `one` wins over `other`."""
        return is_better(one, other, self.verifier, self._can_lead, self._can_lead_next)

    def supporters(self, votes: Mapping[int, Vote], vote: Vote) -> Tracker:
        """The voters whose vote equals `vote`, counted by this server's lists and by the lists of
        the proposed leader, which would not lead without their majorities."""
        return tally(votes, vote, (*self.verifiers, *self.unlike(vote.leader)))

    def followers(self, votes: Mapping[int, Vote], vote: Vote) -> Tracker | None:
        """The servers that lead or follow by `vote`; None if they are not a majority.

        Joining an ensemble decides nothing, so a majority of any list of this server or of the
        leader is enough. The next configuration does not count, because it may have been lost. If
        the others follow this very server, it needs a majority of all its lists."""
        if vote.leader == self.sid:
            return _sufficient(tally(votes, vote, (self.verifier, *self.kept)))
        for verifier in (self.verifier, *self.kept, *self._reported.of(vote.leader)):
            tracker = _sufficient(tally(votes, vote, (verifier,)))
            if tracker is not None:
                return tracker
        return None

    def could_lead_instead(self, votes: Mapping[int, Vote], vote: Vote) -> bool:
        """Whether the supporters of `vote` would be a majority by the lists of some other voter."""
        lists = [
            self._reported.of(sid) for sid in votes if sid in voters_of(self._reported.of(sid))
        ]
        return any(tally(votes, vote, verifiers).has_all_quorums() for verifiers in lists)

    def served_by(self, leader: int, *, heard: bool) -> list[Verifier]:
        """The verifiers by which transactions after the history of candidate `leader` may have been
        committed. `heard`: the candidate has voted, so without a report its lists are this
        server's."""
        if leader != self.sid and leader in self._reported.sids():
            kept, upcoming = self._reported.kept_by(leader), self._reported.next_of([leader])
        elif heard:
            kept, upcoming = self.lists, list(self._next)
        else:
            return list(self.verifiers)
        verifiers = [verifier_of(served.membership) for served in kept] or [
            verifier_of(self.committed)
        ]
        return verifiers + upcoming

    def unlike(self, sid: int) -> tuple[Verifier, ...]:
        """The verifiers by which server `sid` counts, and this server does not."""
        theirs = (*self._reported.of(sid), *self._reported.next_of([sid]))
        return tuple(
            verifier
            for verifier in theirs
            if not any(counts_alike(verifier, own) for own in self.verifiers)
        )


def _electable(verifiers: Iterable[Verifier]) -> frozenset[int]:
    """The servers that can lead by at least one of the verifiers."""
    return frozenset(
        sid for verifier in verifiers for sid in verifier.voters if verifier.weight(sid)
    )


def _sufficient(tracker: Tracker) -> Tracker | None:
    return tracker if tracker.has_all_quorums() else None
