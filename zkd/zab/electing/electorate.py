"""The voters and candidates that a server knows of while it looks for a leader.

To lead, a server needs a majority of each of these member lists: the committed configuration, the
next configuration if a reconfig is in its log, and the lists that its last leaders used (the *kept*
lists). It also counts votes for a server that only another voter's list names. In a pair of
servers, an oracle may replace the vote of the other server.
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
"""The maximum number of warnings about differing member lists, which any host can send."""


@dataclass(frozen=True, slots=True)
class Heard:
    """The member lists in a notification: the sender's configured list, then its earlier lists."""

    text: str
    memberships: tuple[Membership, ...] = ()
    verifiers: tuple[Verifier, ...] = ()
    kept: tuple[Served, ...] = ()
    proposed: Membership | None = None
    """The configuration of a reconfig that the sender has logged but not seen committed."""


class ReportedLists:
    """The member lists that other servers name in their notifications. They differ from this
    server's list while an operator edits the files. Other configuration versions are ignored."""

    def __init__(self) -> None:
        self._heard: dict[int, Heard] = {}
        self._warned: set[tuple[int, str]] = set()

    def is_news(self, sid: int, text: str, own: str) -> bool:
        """Whether `text` differs from the last configuration text of `sid` (default: `own`)."""
        before = self._heard.get(sid)
        return bool(text) and text != (own if before is None else before.text)

    def hear(self, sid: int, text: str, ours: Membership, known: AbstractSet[int]) -> bool:
        """Record the member lists in `text` if their sender `sid` is in `known`. True if the caller
        should warn that the sender's member list differs from `ours`."""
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
        """The quorum verifiers of server `sid`; empty if it has reported no member list."""
        heard = self._heard.get(sid)
        return heard.verifiers if heard is not None else ()

    def kept_by(self, sid: int) -> tuple[Served, ...]:
        """The member lists that server `sid` has stored from its recent leaders, if reported."""
        heard = self._heard.get(sid)
        return heard.kept if heard is not None else ()

    def next_of(self, sids: Iterable[int]) -> list[Verifier]:
        """The verifiers of the uncommitted reconfigurations that these servers have logged."""
        proposed = [self._heard[sid].proposed for sid in sids if sid in self._heard]
        return [verifier_of(membership) for membership in proposed if membership is not None]

    def of_all(self, sids: Iterable[int]) -> list[Verifier]:
        """The quorum verifiers of all member lists that these servers have reported."""
        return [verifier for sid in sids for verifier in self.of(sid)]

    def sids(self) -> AbstractSet[int]:
        """The servers whose notifications have named member lists."""
        return self._heard.keys()

    def memberships(self) -> Iterator[Membership]:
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
    """The voters and candidates known to server `sid`, from its own and others' member lists."""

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
        """Set the voters from the committed configuration, an uncommitted one (`last_seen`), and
        the member `lists` of recent leaders. True if the committed configuration has changed."""
        changed = not same_configuration(committed, self.committed)
        if committed.version != self.committed.version:
            self._reported.forget()
        self._use(committed, last_seen, lists)
        return changed

    def hear_oracle(self, said: str | None) -> None:
        """Record the content of the file at `oraclePath`; None if that key is not set."""
        self._oracle = said
        self._use(self.committed, self.last_seen, self.lists)

    def is_news(self, from_sid: int, text: str) -> bool:
        return self._reported.is_news(from_sid, text, self.text)

    def hear(self, from_sid: int, text: str) -> Membership | None:
        """Record the member lists in a notification's `text`. Returns the sender's configured list
        if it differs from this server's list and no warning has been logged yet."""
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
        """The verifier of an uncommitted configuration, if its quorums differ from the present."""
        self.kept = others(both, lists)
        """The verifiers of earlier leaders' member lists, where their quorums differ."""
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
        """Compute who votes and who can lead, by this server's member lists and those that its
        voters report. A pending reconfig's new voters count: only they may have the whole log."""
        differ = any(self.unlike(sid) for sid in self.voters)
        named = self.lists if self.kept or differ else ()
        own = others((self.verifier,), named)  # as others hear them, so that all rank votes alike
        known: frozenset[int] = frozenset()
        self.known = self.voters
        """The servers that may vote or be voted for, by any known member list."""
        while known != self.known:
            known = self.known
            lists = (*own, *self._reported.of_all(known))
            upcoming = (*self._next, *self._reported.next_of(known))
            self.known = known | voters_of(lists) | voters_of(upcoming)
        self._can_lead = _electable(lists)
        self._can_lead_next = _electable(upcoming)
        self.text = text_with(self.committed, named, self.last_seen if self._next else None)
        """The configuration text for notifications, with the earlier member lists if any differ."""

    def needed(self) -> tuple[Served, ...]:
        """The earlier leaders' member lists that no other voter's report has proved obsolete."""
        lists = self.lists
        for sid in self.voters:
            lists = without_superseded(lists, self._reported.kept_by(sid))
        return lists

    # ---- members

    @property
    def observes(self) -> bool:
        """Whether this server is an observer, and not a voter by any pending or earlier list."""
        return self.sid in self.verifier.observers and self.sid not in self.voters

    def is_to_vote_for(self, leader: int) -> bool:
        """Whether `leader` counts this server as a voter, now or after a pending reconfig."""
        lists = (*self._reported.of(leader)[:1], *self._reported.next_of([leader]))
        return self.sid in voters_of(lists)

    def heirs(self, followers: Iterable[int]) -> frozenset[int]:
        """The `followers` to which this leader may hand over: those that may lead by both this
        server's member list and their own. Followers that every reported list names as voters are
        preferred."""
        files = {
            sid: lists[:1] for sid in self._reported.sids() if (lists := self._reported.of(sid))
        }
        own = set(followers) & _electable([self.verifier])
        able = frozenset(sid for sid in own if sid not in files or sid in _electable(files[sid]))
        return able.intersection(*(verifier.voters for (verifier,) in files.values())) or able

    def is_eligible(self, sid: int) -> bool:
        """Whether `sid` is a voter of nonzero weight in any member list that this server uses."""
        return any(
            sid in verifier.voters and verifier.weight(sid) > 0 for verifier in self.verifiers
        )

    def can_lead(self, sid: int) -> bool:
        """Whether server `sid` can lead by any member list that this server has or has heard of."""
        weighs = sid in self.known and self.verifier.weight(sid) > 0
        return weighs or sid in self._can_lead or sid in self._can_lead_next

    def line_of(self, sid: int) -> ServerLine | None:
        """The address of a server outside the committed configuration, from any other known member
        list. None if the server is unknown or is in that configuration."""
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
        return is_better(one, other, self.verifier, self._can_lead, self._can_lead_next)

    def supporters(self, votes: Mapping[int, Vote], vote: Vote) -> Tracker:
        """The voters whose vote equals `vote`, counted by the member lists of this server and of
        the proposed leader, which needs those majorities too."""
        return tally(votes, vote, (*self.verifiers, *self.unlike(vote.leader)))

    def followers(self, votes: Mapping[int, Vote], vote: Vote) -> Tracker | None:
        """The servers whose `votes` name the same leader as `vote`; None if they are no quorum. If
        that leader is this server, each of its committed member lists needs a quorum. Otherwise one
        committed list of either server suffices."""
        if vote.leader == self.sid:
            return _sufficient(tally(votes, vote, (self.verifier, *self.kept)))
        for verifier in (self.verifier, *self.kept, *self._reported.of(vote.leader)):
            tracker = _sufficient(tally(votes, vote, (verifier,)))
            if tracker is not None:
                return tracker
        return None

    def could_lead_instead(self, votes: Mapping[int, Vote], vote: Vote) -> bool:
        """Whether the supporters of `vote` would be a quorum by another voter's member lists."""
        lists = [
            self._reported.of(sid) for sid in votes if sid in voters_of(self._reported.of(sid))
        ]
        return any(tally(votes, vote, verifiers).has_all_quorums() for verifiers in lists)

    def served_by(self, leader: int, *, heard: bool) -> list[Verifier]:
        """The quorum rules under which transactions may have been committed without candidate
        `leader`. `heard`: its vote has arrived, so it uses our member lists unless it named
        others."""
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
        """The quorum verifiers that server `sid` uses and this server does not."""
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
