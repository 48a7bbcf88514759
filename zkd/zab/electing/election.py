"""Fast leader election: one server's part, stepped by its driver.

    searching => state is LOOKING and there is a deadline
    votes of the round: `round` of each is this server's round
    finalizing => a quorum of every tracked configuration votes as this server proposes

`start` begins a round; then `received` and `tick` until `Decided` comes out. From then on
`received` only answers those who still look. The election does not make a leader legitimate:
discovery does. It has to end with a leader that a quorum follows and whose history is the newest
of that quorum, and may be wrong now and then, at the price of another round.

The round is in memory only: a server that restarts begins at 0 and takes over a higher one from
the first vote it hears. A message to oneself is no output: it is counted at once.

Who votes and who can lead is the matter of `electorate.py`. The differences from Apache ZooKeeper,
which no other server depends on, are in docs/development/zab.md, "Election".

Source: `FastLeaderElection.java` of Apache ZooKeeper;
docs/development/quorum-protocol.md 11 to 13.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.config.servers import Membership, ServerLine, parse_membership
from zkd.zab.electing import empty_voters
from zkd.zab.electing.electorate import Electorate
from zkd.zab.electing.lists import Served, lists_in
from zkd.zab.electing.votes import NOBODY, Notification, ServerState, Vote, same
from zkd.zab.identities import StatedIdentities
from zkd.zab.quorum import OracleMajority, Tracker, verifier_of, voters_of
from zkd.zab.settings import ElectionSettings
from zkd.zab.zxid import LOWEST

MUST_NOT_VOTE: Final = -1
"""The zxid of a server that has lost its database: it neither counts votes nor is counted."""

ANSWERS_A_POLL: Final = 3
"""A server that looks answers another one without a vote so often between two polls."""

POSTPONED: Final = 2
"""The votes of others put off a poll until this many times its interval have passed."""

AWAITED_POLLS: Final = 3
"""After this many polls of one search a server says for whom it waits."""

CUT_OFF_POLL: Final = 4
"""The polls of an observer, and of a voter that reaches no quorum, stay at this many times the
first interval: they hear of a leader only in an answer."""

YIELD_POLLS: Final = 2
RETURN_POLLS: Final = 4
"""After this many polls a candidate leaves it to others, and is one again."""


# ---- outputs


@dataclass(frozen=True, slots=True)
class SendNotification:
    """Replaces what still waits for the same server. Never to oneself."""

    to_sid: int
    notification: Notification


@dataclass(frozen=True, slots=True)
class ConnectAll:
    """Open a connection to every voter to whom there is none."""


@dataclass(frozen=True, slots=True)
class Decided:
    """The search is over. `supporters`: the voters seen to agree (none where an oracle decided)."""

    vote: Vote
    state: ServerState
    supporters: frozenset[int]


@dataclass(frozen=True, slots=True)
class NewerConfiguration:
    """Activate it: the election has it already.

    `restart`: its content differs. The election has ended; open its connections anew and `start`.
    """

    text: str
    membership: Membership
    restart: bool
    lists: tuple[Served, ...] = ()
    """Those kept by the server that has sent it; none if they are this one."""


@dataclass(frozen=True, slots=True)
class SupersededLists:
    """Another server knows that some of the lists kept are not needed any more: keep `lists`."""

    lists: tuple[Served, ...]


@dataclass(frozen=True, slots=True)
class UnusableConfiguration:
    """A notification carried a configuration that cannot be taken over: its text is invalid, or it
    is from a server that is no voter. The vote in it was treated as any other."""

    from_sid: int
    why: str


@dataclass(frozen=True, slots=True)
class OtherList:
    """A server counts majorities by another list. Said once for each server and list."""

    from_sid: int
    theirs: Membership
    ours: Membership


@dataclass(frozen=True, slots=True)
class Awaited:
    """Enough servers agree by the list of this server's files, and not by one that served last."""

    agreed: frozenset[int]
    voters: frozenset[int]


@dataclass(frozen=True, slots=True)
class SeenLooking:
    """A voter looks for a leader while this server leads: it may have given up waiting for us."""

    sid: int
    moved_on: bool = False
    """It runs zkd and is in a later round: it joins only a leader that has a quorum without it."""


Output = (
    SendNotification
    | ConnectAll
    | Decided
    | NewerConfiguration
    | SupersededLists
    | UnusableConfiguration
    | OtherList
    | Awaited
    | SeenLooking
)


class Election:
    """Fast leader election of server `sid`.

    `now_ms`: any clock that never goes back. An output list is to be carried out in its order.
    """

    def __init__(
        self,
        sid: int,
        committed: Membership,
        last_seen: Membership | None = None,
        settings: ElectionSettings | None = None,
        lists: Sequence[Served] = (),
    ) -> None:
        self.sid = sid
        self.settings = settings or ElectionSettings()
        self.electorate = Electorate(sid, committed, last_seen, tuple(lists))
        self.identities = StatedIdentities()
        """The identities of the other servers."""
        self._has_strangers = False
        self.state = ServerState.LOOKING
        self.searching = False
        self.round = 0
        self.current_vote: Vote | None = None
        """What those hear who ask: the vote of the last election, or one for this server as it is
        now if it led, or before there was one."""

        # What this server can offer.
        self._held = LOWEST, LOWEST
        """The last zxid in its log, and its epoch."""
        self._empty = False
        """It may have lost what it acknowledged (`empty_voters.py`)."""
        self._founds_at_ms: int | None = None
        """From when it founds an ensemble without having heard of every voter."""
        self._may_lead = True
        self._candidate = True
        """It may lead, and has not left that to others for a while."""
        self._own_vote = Vote(NOBODY, LOWEST, 0, LOWEST)
        """With this it begins each round."""

        # What the servers vote for.
        self._proposal = self._own_vote
        """The best vote of this round."""
        self._votes: dict[int, Vote] = {}
        """The votes of this round, by server."""
        self._settled_votes: dict[int, Vote] = {}
        """The votes of servers that lead or follow, whatever their round."""
        self._ensemble_exists = False
        """This server is empty, and has heard since the last poll of an ensemble that is not, and
        counts by another list: new servers that are a majority must not begin a history."""

        # What is waited for.
        self.deadline_ms: int | None = None
        """When to call `tick` at the latest; None unless searching."""
        self._finalizing = False
        self._interval_ms = self.settings.min_interval_ms
        """Of the present poll."""
        self._poll_by_ms = 0
        """When the proposal is repeated at the latest, whatever has come meanwhile."""
        self._polls = 0
        """How many have ended since the search began."""
        self._reached: set[int] = set()
        """The servers that have been heard in the last two rounds of this search."""
        self._reached_in_round: set[int] = set()
        self._greeted: set[int] = set()
        """The servers that got the proposal again with their first vote of this search."""
        self._lost: int | None = None
        """The leader under which this server has served until this search."""
        self._cut_off = False
        """This voter has reached others, but no quorum: it cannot lead, and cannot see a quorum."""

        # What was said already.
        self._answered: dict[int, int] = {}
        """How often servers without a vote were answered since the last poll."""
        self._missed: set[frozenset[int]] = set()
        """Voters of lists of which a majority was found to be missing."""

    # ---- members

    @property
    def committed(self) -> Membership:
        """The committed configuration."""
        return self.electorate.committed

    @property
    def voters(self) -> frozenset[int]:
        """Whoever votes by one of the lists by which this server counts."""
        return self.electorate.voters

    def configured(
        self,
        committed: Membership,
        last_seen: Membership | None = None,
        lists: Sequence[Served] = (),
    ) -> bool:
        """The configurations have changed, or the lists kept. True: the committed one in content,
        so that the election service begins anew: at round 0, with new connections, and with `start`
        if this server was searching.
        """
        changed = self.electorate.configured(committed, last_seen, tuple(lists))
        self._count_anew()
        if changed:
            self.round = 0
            if self.state is ServerState.LOOKING:
                self.current_vote = None
                self._stop()
        return changed

    def hear_oracle(self, said: str | None) -> None:
        """What the oracle's file says now; None: there is none. Matters with two voters only."""
        self.electorate.hear_oracle(said)
        self._count_anew()

    @property
    def observer(self) -> bool:
        """Does this server observe? Also its role once a leader is found."""
        return self.electorate.observes

    def heirs(self) -> frozenset[int]:
        """To whom this server can leave the lead for good."""
        return self.electorate.heirs()

    def line_of(self, sid: int) -> ServerLine | None:
        """Where a server is that the committed configuration does not name."""
        return self.electorate.line_of(sid)

    # ---- the search

    def start(
        self,
        last_zxid: int,
        current_epoch: int,
        now_ms: int,
        *,
        candidate: bool = True,
        empty: bool = False,
        lost: int | None = None,
    ) -> list[Output]:
        """Look for a leader, in a new round. `last_zxid`: the last one logged. `candidate`: False
        for a server that must not lead; it votes for the best of those that are not behind it.
        `empty`: the rule for empty voters applies to this server. `lost`: its last leader."""
        self._lost = lost
        self._held = last_zxid, current_epoch
        self._empty = empty
        if self._founds_at_ms is None:
            self._founds_at_ms = now_ms + self.settings.founding_ms
        self._may_lead = candidate
        return self._search(now_ms, candidate=candidate)

    def _search(self, now_ms: int, *, candidate: bool) -> list[Output]:
        self._stop()
        self.state = ServerState.LOOKING
        self.searching = True
        self.round += 1
        self._candidate = candidate
        self._ensemble_exists = False
        self._polls = 0
        self._reached, self._reached_in_round = {self.sid}, {self.sid}
        self._greeted.clear()
        self._cut_off = False
        self._begin_poll(now_ms, self.settings.min_interval_ms)
        outputs = self._forget_superseded()
        if self.current_vote is None or self.current_vote.leader == self.sid:
            last_zxid, current_epoch = self._held
            self.current_vote = Vote(self.sid, last_zxid, self.round, current_epoch)
        self._own_vote = self._proposal = self._first_vote()
        outputs += self._notify_all()
        self._look_for_quorum(now_ms)
        self._check()
        return outputs

    def _first_vote(self) -> Vote:
        """For this server, if it may lead and weighs anything. Also by the next configuration
        alone: it may be the only server with the whole log. An observer hides what it holds."""
        leader = self.sid if self._candidate and self.electorate.is_eligible(self.sid) else NOBODY
        last_zxid, current_epoch = (LOWEST, LOWEST) if self.observer else self._held
        return Vote(leader, last_zxid, self.round, current_epoch)

    def not_looking(self, vote: Vote, state: ServerState) -> None:
        """Lead, follow or observe without an election: a reconfiguration named the leader."""
        assert state is not ServerState.LOOKING, "to look for a leader, start"
        self._stop()
        self.state = state
        self.round = max(self.round, vote.round)
        self.current_vote = vote

    def established(self, epoch: int) -> None:
        """The leader's epoch stands: those who ask hear it. Zxid and round stay as they are."""
        assert self.state is not ServerState.LOOKING, "no leader, no epoch"
        assert self.current_vote is not None
        self.current_vote = dataclasses.replace(self.current_vote, peer_epoch=epoch)

    def _decide(self, vote: Vote, supporters: Tracker) -> list[Output]:
        if vote.leader == self.sid:
            state = ServerState.LEADING
        else:
            observes = self.observer and not self.electorate.is_to_vote_for(vote.leader)
            state = ServerState.OBSERVING if observes else ServerState.FOLLOWING
        result = Vote(vote.leader, vote.zxid, vote.round, vote.peer_epoch)
        self.not_looking(result, state)
        self._check()
        return [Decided(result, state, supporters.acked)]

    def _stop(self) -> None:
        self.searching = self._finalizing = False
        self.deadline_ms = None
        self._answered.clear()
        self._votes.clear()
        self._settled_votes.clear()

    def misses(self, leader: int) -> bool:
        """Whether this server could help to replace `leader`, which has not claimed to lead for a
        whole poll. A server that has just started has not had the time to hear it."""
        said = self._settled_votes.get(leader)
        leads = said is not None and said.state is ServerState.LEADING
        return self.can_vote and self._polls > 0 and not leads

    @property
    def can_vote(self) -> bool:
        """Whether this server searches, and its vote could help to elect a leader."""
        awaits_others = self._empty and self.identities.has_data(self.voters)
        return self.searching and not awaits_others and self._held[0] != MUST_NOT_VOTE

    @property
    def favorite(self) -> int | None:
        """The server on which a quorum agrees, while this server waits for a better vote."""
        return self._proposal.leader if self._finalizing else None

    # ---- polls

    def tick(self, now_ms: int, delivered: bool) -> list[Output]:
        """Time has passed. `delivered`: to one server at least nothing waits to be sent."""
        if self.deadline_ms is None or now_ms < self.deadline_ms:
            return []
        supporters = self.electorate.supporters(self._votes, self._proposal)
        if self._finalizing and self._is_early_to_found(now_ms):
            self.deadline_ms = now_ms + self.settings.finalize_ms
            return []
        if self._finalizing:
            return self._decide(self._proposal, supporters)
        return self._end_poll(now_ms, delivered)

    def _is_early_to_found(self, now_ms: int) -> bool:
        """Of servers that start together, the one with the data tends to be the last."""
        vote = self._proposal
        founds = self._empty and vote.zxid == vote.peer_epoch == 0
        early = self._founds_at_ms is not None and now_ms < self._founds_at_ms
        return founds and early and not self.identities.has_heard(self.voters - {self.sid})

    def _end_poll(self, now_ms: int, delivered: bool) -> list[Output]:
        """No leader was found in time: repeat the proposal, and wait twice as long."""
        outputs: list[Output] = self._notify_all() if delivered else [ConnectAll()]
        self._answered.clear()
        self._ensemble_exists = False
        self._polls += 1
        factor = 1 if self._cut_off else 2
        longest_ms = self.settings.max_interval_ms
        if self.observer and self.settings.brief_ms is not None:
            longest_ms = min(longest_ms, CUT_OFF_POLL * self.settings.min_interval_ms)
        self._begin_poll(now_ms, min(self._interval_ms * factor, longest_ms))
        supporters = self.electorate.supporters(self._votes, self._proposal)
        if isinstance(self.electorate.verifier, OracleMajority) and supporters.has_all_quorums():
            # The oracle has changed its mind since the votes came in: nothing more to wait for.
            return outputs + self._decide(self._proposal, supporters)
        if self._is_cut_off():
            outputs += self._stand_down(now_ms)
        if self._may_lead and not self._cut_off and self._is_to_change_candidature():
            return self._search(now_ms, candidate=not self._candidate)
        self._look_for_quorum(now_ms)
        self._check()
        if self._polls >= AWAITED_POLLS:
            outputs += self._awaited(supporters)
        return outputs

    def _begin_poll(self, now_ms: int, interval_ms: int) -> None:
        self._interval_ms = interval_ms
        self._poll_by_ms = now_ms + POSTPONED * interval_ms
        self.deadline_ms = now_ms + interval_ms

    def _put_off(self, now_ms: int) -> None:
        """A vote has come, and another one may follow. Where many servers look for a leader their
        votes come one after the other: the end of a poll is put off, but not for ever, because the
        server with the best vote may be the one that is silent meanwhile."""
        if self._finalizing:
            self.deadline_ms = now_ms + self._finalize_ms()
        else:
            self.deadline_ms = min(now_ms + self._interval_ms, self._poll_by_ms)

    def _is_cut_off(self) -> bool:
        """Whether this voter finds now that it reaches too few others. One of them may reach a
        quorum, and would pass on a vote for this server for ever."""
        if self._cut_off or self._polls < YIELD_POLLS or self.sid not in self.electorate.voters:
            return False
        others = self._reached - {self.sid}
        alike = not self.electorate.kept and not any(map(self.electorate.unlike, others))
        return bool(others) and alike and not self._reaches_quorum()

    def _reaches_quorum(self) -> bool:
        return self.electorate.verifier.contains_quorum(self._reached)

    def _stand_down(self, now_ms: int) -> list[Output]:
        """Be no candidate. Only a vote for this server is withdrawn, which takes a new round."""
        self._cut_off, self._candidate = True, False
        self._own_vote = self._first_vote()
        self._begin_poll(
            now_ms, min(self._interval_ms, CUT_OFF_POLL * self.settings.min_interval_ms)
        )
        if self._proposal.leader != self.sid:
            return []
        return self._enter(self.round + 1, self._own_vote)

    def _stand_again(self) -> list[Output]:
        """Be a candidate again, within the round: a new round could break up a quorum."""
        self._cut_off = False
        self._candidate = self._may_lead
        own = self._own_vote = self._first_vote()
        if not self.electorate.is_better(own, self._proposal):
            return []
        self._finalizing = False
        self._propose(own)
        return self._notify_all()

    def _is_to_change_candidature(self) -> bool:
        """Whether to leave the lead to others for a while, or to be a candidate again. All may vote
        for this server, which needs more of them by its lists than another one by its own."""
        if not self._candidate:
            return self._polls >= RETURN_POLLS
        if self._proposal.leader != self.sid or self._polls < YIELD_POLLS or self._agreed():
            return False
        return self.electorate.could_lead_instead(self._votes, self._proposal)

    def _awaited(self, supporters: Tracker) -> list[Output]:
        """What is missing, once for each list kept."""
        found: list[Output] = []
        agreed = self.electorate.verifier.contains_quorum(supporters.acked)
        for one in self.electorate.kept if agreed else ():
            if not one.contains_quorum(supporters.acked) and one.voters not in self._missed:
                self._missed.add(one.voters)
                found.append(Awaited(supporters.acked, one.voters))
        return found

    # ---- what comes from others

    def hear_claim(
        self, from_sid: int, theirs: Notification, own: EnsembleIdentity
    ) -> dict[int, EnsembleIdentity]:
        """Note the identity in a notification, before `received`. Returns the strangers."""
        self.identities.hear(from_sid, theirs)
        strangers = self.identities.strangers(own)
        self.identities.keep(self.electorate.known | frozenset(self.committed.servers))
        self._has_strangers = not self.electorate.known.isdisjoint(strangers)
        self._count_anew()
        return strangers

    def received(self, from_sid: int, theirs: Notification, now_ms: int) -> list[Output]:
        """A notification of another server, voter or not."""
        assert from_sid != self.sid, "a message to oneself is counted when it is sent"
        outputs = self._hear(from_sid, theirs.config)
        if self.state is ServerState.LOOKING:
            news = self._configuration_in(from_sid, theirs)
            if news is not None:
                outputs.append(news)
            if isinstance(news, NewerConfiguration) and news.restart:
                return outputs
        looking = theirs.state is ServerState.LOOKING
        if from_sid not in self.electorate.known:
            outputs += self.answer_outsider(from_sid) if looking else []
        elif self.state is not ServerState.LOOKING:
            outputs += self._answer_voter(from_sid, theirs) if looking else []
        elif self.searching:
            self._reached.add(from_sid)
            self._reached_in_round.add(from_sid)
            if self._cut_off and self._reaches_quorum():
                outputs += self._stand_again()
            if looking and theirs.round < self.round and self.sid in self.electorate.voters:
                outputs.append(SendNotification(from_sid, self._notification(self._proposal)))
            elif looking and theirs.round == self.round:
                outputs += self._greet(from_sid)
            outputs += self._count(from_sid, theirs, now_ms)
        if self.searching:
            self._look_for_quorum(now_ms)
        self._check()
        return outputs

    def _greet(self, sid: int) -> list[Output]:
        """Repeat the proposal to a voter that has just begun to search. If it noticed the end of
        the leader later than this server, it has dropped the first notification."""
        if sid in self._greeted or self.sid not in self.voters or not self.is_prompt(sid):
            return []
        self._greeted.add(sid)
        return [SendNotification(sid, self._notification(self._proposal))]

    def is_prompt(self, sid: int) -> bool:
        """Whether shortcuts apply to another server. Apache ZooKeeper states no identity."""
        return self.settings.brief_ms is not None and self.identities.of(sid) is not None

    def answer_outsider(self, to_sid: int) -> list[Output]:
        """Two servers that do not vote for each other would exchange answers without end. So one
        that has a leader gets none, and one that looks only a few between two polls."""
        answered = self._answered.get(to_sid, 0)
        if answered >= ANSWERS_A_POLL:
            return []
        if self.searching:
            self._answered[to_sid] = answered + 1
            return [SendNotification(to_sid, self._notification(self._proposal))]
        return self._answer(to_sid, self.round)

    def has_left(self, sid: int, theirs: Notification, vote: Vote) -> bool:
        """Whether a voter that runs zkd has given up the leader of `vote`, and searches again."""
        later = theirs.state is ServerState.LOOKING and theirs.round > vote.round
        return later and sid in self.electorate.known and self.is_prompt(sid)

    def _answer_voter(self, to_sid: int, theirs: Notification) -> list[Output]:
        """It looks for a leader, and this server has one."""
        assert self.current_vote is not None
        leads = self.state is ServerState.LEADING
        moved_on = self.has_left(to_sid, theirs, self.current_vote)
        seen: list[Output] = [SeenLooking(to_sid, moved_on)] if leads else []
        return seen + self._answer(to_sid, self.current_vote.round)

    def _hear(self, from_sid: int, text: str) -> list[Output]:
        """By which lists another server counts."""
        if not self.electorate.is_news(from_sid, text):
            return []
        could_lead = self.electorate.can_lead(self._proposal.leader)
        outputs: list[Output] = []
        theirs = self.electorate.hear(from_sid, text)
        if theirs is not None:
            outputs.append(OtherList(from_sid, theirs, self.committed))
        if self.searching:
            outputs += self._forget_superseded()
        self._count_anew()
        if self.searching and could_lead and not self.electorate.can_lead(self._proposal.leader):
            # By no list any more: some would never vote for it, and it may hear no vote.
            outputs += self._enter(self.round + 1, self._own_vote)
        return outputs

    def _forget_superseded(self) -> list[Output]:
        """Not while this server leads, or follows: then its leader says what to keep."""
        electorate = self.electorate
        lists = electorate.needed()
        if lists == electorate.lists:
            return []
        electorate.configured(electorate.committed, electorate.last_seen, lists)
        return [SupersededLists(lists)]

    def _configuration_in(
        self, from_sid: int, theirs: Notification
    ) -> NewerConfiguration | UnusableConfiguration | None:
        """Look at the sender's configuration; take it over if it is newer and from a voter.

        Any host that reaches the election port can send one, so a server that this server's own
        configurations do not name as a voter cannot change them.
        """
        known = not theirs.config or theirs.config == self.electorate.text
        if known or not self.settings.reconfig_enabled:
            return None
        try:
            newer = parse_membership(theirs.config)
            if newer.version <= self.committed.version:
                return None
            if from_sid not in self.electorate.voters:
                raise ValueError(
                    f"its configuration, version={newer.version:x}, is ignored: that server is "
                    "not a voter in this server's configuration"
                )
            if not newer.voters():
                raise ValueError("a configuration without a participant")
            verifier_of(newer)
            lists = lists_in(theirs.config)
        except ValueError as fault:
            return UnusableConfiguration(from_sid, str(fault))
        restart = self.configured(newer, self.electorate.last_seen, lists)
        return NewerConfiguration(theirs.config, newer, restart, lists)

    # ---- counting

    def _count(self, from_sid: int, theirs: Notification, now_ms: int) -> list[Output]:
        """The vote of a voter, while this server looks for a leader."""
        self._look_for_ensemble(from_sid, theirs)
        if theirs.leader not in self.electorate.known:
            return self._count_undecided(theirs)
        if self._finalizing and self.is_prompt(from_sid):
            vote = Vote(theirs.leader, theirs.zxid, theirs.round, theirs.peer_epoch, theirs.state)
            if theirs.state is not ServerState.OBSERVING and same(vote, self._proposal):
                self._votes[from_sid] = vote
        self._put_off(now_ms)
        if self._finalizing:
            # A supporter that started earlier waits less, and gives up on a leader that is late.
            left = theirs.state is ServerState.LOOKING and self.is_prompt(from_sid)
            gave_up = theirs.round > self.round and (left or self._is_early_to_found(now_ms))
            if not gave_up and not self.electorate.is_better(theirs, self._proposal):
                return []
            self._finalizing = False
            self._put_off(now_ms)
        outputs: list[Output] = []
        if theirs.state is ServerState.LOOKING:
            outputs = self._count_looking(from_sid, theirs)
        elif theirs.state is not ServerState.OBSERVING:
            outputs = self._count_settled(from_sid, theirs)
        return outputs

    def _look_for_ensemble(self, from_sid: int, theirs: Notification) -> None:
        """Has an ensemble a history, while this server has none?"""
        vote = self._own_vote
        empty = vote.zxid == vote.peer_epoch == 0 and not self.electorate.lists
        settled = theirs.state is not ServerState.LOOKING and theirs.peer_epoch > 0
        if empty and settled and self.electorate.unlike(from_sid):
            self._ensemble_exists = True
            self._count_anew()

    def _count_undecided(self, theirs: Notification) -> list[Output]:
        """A voter knows of no server that could lead. It may be one that does not know yet that a
        reconfiguration gives it a vote, and takes part only in its own round."""
        looking = theirs.state is ServerState.LOOKING and theirs.leader == NOBODY
        if not looking or theirs.round <= self.round or theirs.zxid == MUST_NOT_VOTE:
            return []
        return self._enter(theirs.round, self._own_vote)

    def _count_looking(self, from_sid: int, theirs: Notification) -> list[Output]:
        """A vote of a server that looks for a leader, too."""
        own = self._own_vote
        if MUST_NOT_VOTE in (own.zxid, theirs.zxid) or theirs.round < self.round:
            return []
        present = (theirs.zxid, theirs.peer_epoch) == (own.zxid, own.peer_epoch)
        if theirs.leader == self.sid and not (present and self._candidate):
            # They vote for what this server was before it lost some of its log, or dropped it. In
            # the same round that vote would go on, and win over what it has to say now.
            return self._enter(theirs.round + 1, own)
        if self._empty and self.sid in self.electorate.voters:
            return self._count_as_empty(from_sid, theirs)
        outputs: list[Output] = []
        if theirs.round > self.round:
            better = theirs if self.electorate.is_better(theirs, own) else own
            outputs = self._enter(theirs.round, better)
        elif self.electorate.is_better(theirs, self._proposal):
            self._propose(theirs)
            outputs = self._notify_all()
        self._votes[from_sid] = Vote(theirs.leader, theirs.zxid, theirs.round, theirs.peer_epoch)
        return outputs

    def _count_as_empty(self, from_sid: int, theirs: Notification) -> list[Output]:
        """This server supports the best vote only when no absent voter can have a better log."""
        outputs = self._enter(theirs.round, self._own_vote) if theirs.round > self.round else []
        self._votes[from_sid] = Vote(theirs.leader, theirs.zxid, theirs.round, theirs.peer_epoch)
        best = self._best_vote()
        if best == self._proposal or self.awaited():
            return outputs
        self._propose(best)
        return self._notify_all()

    def _best_vote(self) -> Vote:
        best = self._proposal
        for vote in self._votes.values():
            if vote.state is ServerState.LOOKING and self.electorate.is_better(vote, best):
                best = vote
        return best

    def awaited(self) -> frozenset[int]:
        """The absent voters for which the empty voters of this round wait."""
        best = self._best_vote()
        if best.peer_epoch <= 0:  # no ensemble has begun
            return frozenset()
        votes = {sid: one for sid, one in self._votes.items() if one.state is ServerState.LOOKING}
        empty = {sid for sid, one in votes.items() if one.peer_epoch == 0}
        lists = self.electorate.served_by(best.leader, heard=best.leader in votes)
        return empty_voters.awaited(lists, votes.keys(), empty)

    def missed_lists(self) -> frozenset[int]:
        """The voters of the lists that served last, if this search waits for a majority of them."""
        agreed = self.electorate.supporters(self._votes, self._proposal).acked
        kept = [one for one in self.electorate.kept if one.voters in self._missed]
        return voters_of([one for one in kept if not one.contains_quorum(agreed)])

    def _count_settled(self, from_sid: int, theirs: Notification) -> list[Output]:
        """A vote of a server that leads or follows: is there an ensemble to join?"""
        vote = theirs.vote()
        if vote.round == self.round:
            # Without its version, as Apache's: within a round the leader alone is compared, so
            # that some may have brought their peer epoch up to date already and some not.
            self._votes[from_sid] = dataclasses.replace(vote, version=0)
            followers = self._followers(self._votes, vote)
            if followers is not None:
                return self._decide(vote, followers)
        self._settled_votes[from_sid] = vote
        followers = self._followers(self._settled_votes, vote)
        if followers is not None:
            self.round = vote.round
            return self._decide(vote, followers)
        verifier = self.electorate.verifier
        refused = isinstance(verifier, OracleMajority) and verifier.refuses
        trusts = self._cut_off and not self._has_strangers and not self.electorate.unlike(from_sid)
        if (refused or trusts) and vote.state is ServerState.LEADING:
            return self._decide(vote, Tracker(self.electorate.verifiers))
        return []

    def _followers(self, votes: Mapping[int, Vote], vote: Vote) -> Tracker | None:
        """Who follows this leader, if they are enough and it says itself that it leads. For this
        server: if it is a candidate, and they mean this very round."""
        if vote.leader == self.sid:
            leads = self._candidate and vote.round == self.round
        else:
            said = votes.get(vote.leader)
            leads = said is not None and said.state is ServerState.LEADING
        return self.electorate.followers(votes, vote) if leads else None

    def _enter(self, round_: int, vote: Vote | Notification) -> list[Output]:
        """Begin a later round with this proposal."""
        self._finalizing = False
        self.round = round_
        self._reached, self._reached_in_round = self._reached_in_round, {self.sid}
        self._votes.clear()
        self._propose(vote)
        return self._notify_all()

    def _propose(self, vote: Vote | Notification) -> None:
        self._proposal = Vote(vote.leader, vote.zxid, self.round, vote.peer_epoch)

    # ---- a quorum

    def _agreed(self) -> bool:
        """Does a quorum of this round vote as this server proposes?"""
        vote = self._proposal
        if vote.zxid == MUST_NOT_VOTE:
            return False
        exists = self._ensemble_exists or (self._empty and self.identities.has_data(self.voters))
        if exists and vote.zxid == vote.peer_epoch == 0:
            return False
        if self._empty and self._best_vote() != vote:
            return False  # empty servers do not elect each other while one with data waits
        return self.electorate.supporters(self._votes, vote).has_all_quorums()

    def _look_for_quorum(self, now_ms: int) -> None:
        """If there is one, wait for a better vote until nothing comes any more."""
        if not self._finalizing and self._agreed():
            self._finalizing = True
            self.deadline_ms = now_ms + self._finalize_ms()

    def _finalize_ms(self) -> int:
        """How long a better vote is awaited. None is expected if all voters agree, or all except
        the lost leader, which has not been heard since."""
        settings, lost = self.settings, self._lost
        if settings.brief_ms is None or lost is None:
            return settings.finalize_ms
        others = self.electorate.known - {self.sid} - ({lost} - self._reached)
        agreed = others <= self.electorate.supporters(self._votes, self._proposal).acked
        brief = agreed and all(self.is_prompt(sid) for sid in others)
        return settings.brief_ms if brief else settings.finalize_ms

    def _count_anew(self) -> None:
        """Who counts has changed: what was a quorum may be none any more."""
        self._finalizing = self._finalizing and self._agreed()

    # ---- what others hear

    def _notify_all(self) -> list[Output]:
        """Send the proposal to every voter, oneself too."""
        known = self.electorate.known
        counts = self._proposal.leader in known and self._own_vote.zxid != MUST_NOT_VOTE
        if self.sid in self.electorate.voters and counts:
            self._votes[self.sid] = self._proposal
        notification = self._notification(self._proposal)
        return [SendNotification(sid, notification) for sid in sorted(known - {self.sid})]

    def _notification(self, vote: Vote) -> Notification:
        text = self.electorate.text
        return Notification(self.state, vote.leader, vote.zxid, self.round, vote.peer_epoch, text)

    def _answer(self, to_sid: int, round_: int) -> list[Output]:
        if self.current_vote is None:
            return []
        answer = dataclasses.replace(self._notification(self.current_vote), round=round_)
        return [SendNotification(to_sid, answer)]

    def _check(self) -> None:
        """The invariants of the module, after each step."""
        assert self.searching == (self.deadline_ms is not None)
        assert not self.searching or self.state is ServerState.LOOKING
        assert not self.searching or self._proposal.round == self.round
        assert all(vote.round == self.round for vote in self._votes.values())
        assert not self._finalizing or self._agreed()
