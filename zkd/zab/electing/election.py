"""The election as zkd runs it: `FastLeaderElection`, with zkd's additions around it.

No other server depends on an addition, so zkd and Apache ZooKeeper can elect together.

    member lists   an operator may edit the lists in the files, so majorities are counted by several
                   lists (`electorate.py`), which the notifications carry
    empty voters   a voter that may have lost its data supports a vote only when no absent voter can
                   have a better log
    founding       the first leader needs the word of every voter, or of an operator
    origins        a candidate whose data may be another ensemble's gets no votes (`origins.py`)
    cut-off voters a voter that reaches some voters but no quorum withdraws as a candidate
    shortcuts      servers that run zkd wait less for each other

The rules and their reasons: docs/development/zab.md, "Election".
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.config.servers import Membership, parse_membership
from zkd.zab.electing.electorate import Electorate
from zkd.zab.electing.fast_leader_election import MUST_NOT_VOTE, Action, Decided, FastLeaderElection
from zkd.zab.electing.lists import Served, lists_in, others, used_until
from zkd.zab.electing.origins import Origins
from zkd.zab.electing.votes import NOBODY, Notification, ServerState, Vote, awaited_voters, same
from zkd.zab.identities import StatedIdentities
from zkd.zab.outputs import ConnectAll, Notify
from zkd.zab.quorum import Tracker, verifier_of, voters_of
from zkd.zab.settings import ElectionSettings
from zkd.zab.zxid import epoch_of

ANSWERS_A_POLL: Final = 3
"""The maximum number of answers to one non-voter per notification timeout."""
AWAITED_POLLS: Final = 3
"""The number of notification timeouts after which a server logs the voters that it waits for."""
CUT_OFF_POLL: Final = 4
"""An observer, or a voter that reaches no quorum, lets its notification timeout grow only by this
factor, because such a server learns of a leader only by asking."""
OBSERVER_POLLS: Final = 3
"""The notification timeouts for which a new ensemble awaits an observer, which may have data. They
add up to seven intervals, and an observer asks for a leader after at most CUT_OFF_POLL."""
YIELD_POLLS: Final = 2
"""The number of notification timeouts before a candidate without a quorum may withdraw."""
RETURN_POLLS: Final = 4
"""The number of notification timeouts after which a withdrawn candidate stands again."""


@dataclass(frozen=True, slots=True)
class NewerConfiguration:
    """A member has sent a newer committed configuration, which the caller must activate. `restart`:
    its content differs, so the election has ended, and the caller must call `start` again."""

    text: str
    membership: Membership
    restart: bool
    lists: tuple[Served, ...] = ()
    """The member lists to keep from now on; empty if this configuration is the only one."""


@dataclass(frozen=True, slots=True)
class SupersededLists:
    """Some member lists of earlier leaders are obsolete. The caller must store only `lists`."""

    lists: tuple[Served, ...]


@dataclass(frozen=True, slots=True)
class UnusableConfiguration:
    """A notification's configuration was ignored, because it is invalid or from an outsider."""

    from_sid: int
    why: str


@dataclass(frozen=True, slots=True)
class OtherList:
    """A warning, once per server and list, that `from_sid` uses another member list for quorums."""

    from_sid: int
    theirs: Membership
    ours: Membership


@dataclass(frozen=True, slots=True)
class Awaited:
    """A warning that the election waits for more servers: `agreed` is a majority of the configured
    member list, but not of `voters`, the list that an earlier leader used."""

    agreed: frozenset[int]
    voters: frozenset[int]


@dataclass(frozen=True, slots=True)
class SeenLooking:
    """A voter looks for a leader while this server leads. It may have given up on this server."""

    sid: int
    moved_on: bool = False
    """The voter runs zkd and has begun a later election round, so it will join this leader only if
    a quorum already follows."""


Output = (
    Notify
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
    """The leader elections of server `sid`: FastLeaderElection with zkd's additions.

    Call `start`, then `received` and `tick` until they return `Decided`. After that, `received`
    answers the servers that still look. Carry out the returned outputs in order.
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
        self.origins = Origins(sid, self.electorate, self.identities)
        self._has_strangers = False
        """A voter's notification shows that its data belongs to another ensemble."""

        # The arguments of `start`.
        self._current_epoch = 0
        self._may_lead = True
        self._empty = False
        self._lost_leader: int | None = None
        self._yields = False

        self._polls = 0
        """The number of notification timeouts in this election."""
        self._ensemble_exists = False
        """This server has no data, and has just heard of a running ensemble with another member
        list. New servers must then not found a second ensemble, even if they are a majority."""
        self._cut_off = False
        """This voter has reached other voters, but no quorum."""
        self._greeted: set[int] = set()
        """The voters to which this server has repeated its vote in this election."""
        self._answers: dict[int, int] = {}
        """The number of answers to each non-voter since the last notification timeout."""
        self._missed: set[frozenset[int]] = set()
        """The voters of each earlier member list whose missing majority has been logged."""
        self.fle = FastLeaderElection(sid, self.electorate, self)

    @property
    def searching(self) -> bool:
        return self.fle.searching

    @property
    def round(self) -> int:
        return self.fle.round

    @property
    def deadline_ms(self) -> int | None:
        """When `tick` must be called next; None outside an election."""
        return self.fle.deadline_ms

    @property
    def favorite(self) -> int | None:
        """The server on which a quorum agrees, while this server waits for a better vote."""
        return self.fle.proposal.leader if self.fle.finalizing else None

    @property
    def can_vote(self) -> bool:
        """Whether this server is in an election, and its vote could help to elect a leader."""
        awaits_others = self._empty and self.identities.has_data(self.electorate.voters)
        return self.searching and not awaits_others and self.fle.last_zxid != MUST_NOT_VOTE

    def misses(self, leader: int) -> bool:
        """Whether this server can vote, and has waited at least one notification timeout without
        receiving a LEADING notification from `leader`."""
        vote = self.fle.settled_votes.get(leader)
        leads = vote is not None and vote.state is ServerState.LEADING
        return self.can_vote and self._polls > 0 and not leads

    # ---- inputs

    def start(
        self,
        last_zxid: int,
        current_epoch: int,
        now_ms: int,
        *,
        candidate: bool = True,
        empty: bool = False,
        rolled_back: bool = False,
        lost: int | None = None,
        yields: bool = False,
    ) -> list[Output]:
        """Look for a leader in a new round. `candidate`: this server may lead. `empty`: it may have
        lost transactions that it acknowledged. `rolled_back`: it has lost some. `lost`: its
        previous leader. `yields`: it stands only if the others elect nobody."""
        self._current_epoch, self._may_lead = current_epoch, candidate
        self._empty, self._lost_leader = empty, lost
        is_intact = candidate and last_zxid != MUST_NOT_VOTE and not (empty or rolled_back)
        self.origins.begin(empty=empty, intact=is_intact)
        self._yields = yields
        return self._search(last_zxid, now_ms, candidate=candidate and not yields)

    def _search(self, last_zxid: int, now_ms: int, *, candidate: bool) -> list[Output]:
        self._polls = 0
        self._ensemble_exists = self._cut_off = False
        self._greeted.clear()
        self._answers.clear()
        outputs = self._forget_superseded()
        epoch, interval_ms = self._current_epoch, self.settings.min_interval_ms
        outputs += self.fle.start(last_zxid, epoch, now_ms, interval_ms, candidate=candidate)
        self.fle.check_invariants()
        return outputs

    def received(self, from_sid: int, theirs: Notification, now_ms: int) -> list[Output]:
        assert from_sid != self.sid, "a message to oneself is counted when it is sent"
        fle = self.fle
        outputs = self._hear_lists(from_sid, theirs.config)
        if fle.state is ServerState.LOOKING:
            news = self._configuration_in(from_sid, theirs)
            if news is not None:
                outputs.append(news)
            if isinstance(news, NewerConfiguration) and news.restart:
                return outputs
        if from_sid in self.electorate.known:
            if fle.searching:
                outputs += self._before_counting(from_sid, theirs)
            elif fle.state is ServerState.LEADING and theirs.state is ServerState.LOOKING:
                assert fle.current_vote is not None
                moved_on = self.has_left(from_sid, theirs, fle.current_vote)
                outputs.append(SeenLooking(from_sid, moved_on))
        outputs += fle.received(from_sid, theirs, now_ms)
        if self._polls >= YIELD_POLLS and self._is_needed():
            outputs += self._search(fle.last_zxid, now_ms, candidate=True)
        fle.check_invariants()
        return outputs

    def _before_counting(self, sid: int, theirs: Notification) -> list[Action]:
        """Apply zkd's extra rules to a voter's notification before its vote is counted."""
        fle, looking = self.fle, theirs.state is ServerState.LOOKING
        actions: list[Action] = []
        fle.reach(sid)
        self.origins.hear(sid)
        fle.recount()
        if self._is_rejected(fle.proposal):  # a vote cannot be taken back within its round
            actions += fle.enter_round(max(fle.round + 1, theirs.round), fle.own_vote)
        if self._cut_off and self._reaches_quorum():
            actions += self._stand_again()
        if looking and theirs.round == fle.round:
            actions += self._greet(sid)
        self._notice_ensemble(sid, theirs)
        is_undecided = looking and theirs.leader == NOBODY and theirs.zxid != MUST_NOT_VOTE
        if is_undecided and theirs.round > fle.round:
            # This voter may not know yet that a reconfiguration gives it a vote. It takes part only
            # in its own round.
            actions += fle.enter_round(theirs.round, fle.own_vote)
        elif fle.finalizing and theirs.leader in self.electorate.known:
            self._hear_while_finalizing(sid, theirs)
        return actions

    def tick(self, now_ms: int, delivered: bool) -> list[Output]:
        """Handle the timeout if it is due. `delivered`: some queue of notifications is empty."""
        fle = self.fle
        if fle.deadline_ms is None or now_ms < fle.deadline_ms:
            return []
        outputs: list[Output] = [*fle.time_out(now_ms, delivered)]
        if not fle.searching:
            return outputs
        self._polls += 1
        self._ensemble_exists = False
        self._answers.clear()
        supporters = fle.supporters()
        if self.origins.gives_up():  # a new round makes the ignored voters repeat their votes
            outputs += fle.enter_round(fle.round + 1, fle.own_vote)
        if self._becomes_cut_off():
            outputs += self._stand_down(now_ms)
        if self._may_lead and not self._cut_off and self._is_to_change_candidature():
            return self._search(fle.last_zxid, now_ms, candidate=not fle.candidate)
        fle.check_quorum(now_ms)
        fle.check_invariants()
        if self._polls >= AWAITED_POLLS:
            outputs += self._report_missed_lists(supporters)
        return outputs

    def hear_identity(
        self, from_sid: int, theirs: Notification, own: EnsembleIdentity
    ) -> dict[int, EnsembleIdentity]:
        """Record the ensemble identity in a notification. Returns the servers known to belong to an
        ensemble other than `own`. Call this before `received`."""
        electorate = self.electorate
        self.origins.own = own
        self.identities.hear(from_sid, theirs)
        strangers = self.identities.strangers(own)
        self.identities.keep(electorate.known | frozenset(electorate.committed.servers))
        self._has_strangers = not electorate.known.isdisjoint(strangers)
        self.fle.recount()
        return strangers

    def hear_oracle(self, said: str | None) -> None:
        """Record the content of the file at `oraclePath`; None if that key is not set."""
        self.electorate.hear_oracle(said)
        self.fle.recount()

    def configured(
        self,
        committed: Membership,
        last_seen: Membership | None = None,
        lists: Sequence[Served] = (),
    ) -> bool:
        """Use these configurations and earlier member lists for quorums. True if the content of the
        committed configuration has changed; a looking server must then call `start` again."""
        changed = self.electorate.configured(committed, last_seen, tuple(lists))
        self.fle.recount()
        if changed:
            self.fle.reset()
        return changed

    # ---- `Additions`: the algorithm calls these

    def may_answer(self, sid: int) -> bool:
        """Count an answer to non-voter `sid`. False beyond ANSWERS_A_POLL, to end an exchange."""
        self._answers[sid] = self._answers.get(sid, 0) + 1
        return self._answers[sid] <= ANSWERS_A_POLL

    def count_instead(self, sid: int, theirs: Notification) -> list[Action] | None:
        fle, own = self.fle, self.fle.own_vote
        is_current = theirs.zxid == own.zxid and theirs.peer_epoch == own.peer_epoch
        if theirs.leader == self.sid and not (is_current and fle.candidate):
            # The vote is for this server as it was before it lost or dropped part of its log, or
            # withdrew. Within the round that vote would spread and win, so begin the next round.
            return fle.enter_round(theirs.round + 1, own)
        if self._is_rejected(theirs.vote()):
            fle.votes.pop(sid, None)
            return fle.enter_round(theirs.round, own) if theirs.round > fle.round else []
        if self._empty and self.sid in self.electorate.voters:
            return self._count_as_empty(sid, theirs)
        return None

    def may_elect(self, proposal: Vote) -> bool:
        """Whether `proposal` may win. Servers without data must not outvote one that has data."""
        has_data = self._empty and self.identities.has_data(self.electorate.voters)
        if _is_blank(proposal) and (has_data or self._ensemble_exists):
            return False
        if not (self._may_found(proposal) and self.origins.admits(proposal.leader)):
            return False
        return not self._empty or self._best_vote() == proposal

    def may_follow(self, vote: Vote) -> bool:
        """Whether to accept the others' result. A new ensemble's has no epoch until it serves."""
        return self._may_found(vote) and not self.origins.refuses_leader(vote.leader)

    def trusts_leader(self, sid: int) -> bool:
        """Whether to follow `sid` without seeing its quorum, as this voter reaches no quorum."""
        return self._cut_off and not self._has_strangers and not self.electorate.unlike(sid)

    def finalize_ms(self) -> int:
        """How long to wait for a better vote. The wait is brief if all voters run zkd and agree;
        the previous leader need not agree unless it has voted in this election."""
        settings, lost = self.settings, self._lost_leader
        if settings.brief_ms is None or lost is None:
            return settings.finalize_ms
        others = self.electorate.known - {self.sid} - ({lost} - self.fle.reached)
        agreed = others <= self.fle.supporters().acked
        brief = agreed and all(self.takes_shortcuts(sid) for sid in others)
        return settings.brief_ms if brief else settings.finalize_ms

    def longest_poll_ms(self) -> int:
        longest_ms = self.settings.max_interval_ms
        if self.electorate.observes and self.settings.brief_ms is not None:
            longest_ms = min(longest_ms, CUT_OFF_POLL * self.settings.min_interval_ms)
        return min(longest_ms, self.fle.interval_ms) if self._cut_off else longest_ms

    # ---- member lists

    def _hear_lists(self, sid: int, text: str) -> list[Output]:
        """Record the member lists in the notification of server `sid`, and recount the votes."""
        fle, electorate = self.fle, self.electorate
        if not electorate.is_news(sid, text):
            return []
        could_lead = electorate.can_lead(fle.proposal.leader)
        outputs: list[Output] = []
        theirs = electorate.hear(sid, text)
        if theirs is not None:
            outputs.append(OtherList(sid, theirs, electorate.committed))
        if fle.searching:
            outputs += self._forget_superseded()
        fle.recount()
        if fle.searching and could_lead and not electorate.can_lead(fle.proposal.leader):
            # Some voters would never vote for the proposed server, and it may hear no votes.
            outputs += fle.enter_round(fle.round + 1, fle.own_vote)
        return outputs

    def _forget_superseded(self) -> list[Output]:
        """Drop the member lists of earlier leaders that other voters know to be obsolete. Call this
        only in an election; at other times the leader decides."""
        electorate = self.electorate
        lists = electorate.needed()
        if lists == electorate.lists:
            return []
        electorate.configured(electorate.committed, electorate.last_seen, lists)
        return [SupersededLists(lists)]

    def _configuration_in(
        self, sid: int, theirs: Notification
    ) -> NewerConfiguration | UnusableConfiguration | None:
        """Adopt the configuration in a notification if it is newer. Unlike in Apache ZooKeeper the
        sender must belong to the ensemble, because a wrong configuration is stored for good."""
        known = not theirs.config or theirs.config == self.electorate.text
        if known or not self.settings.reconfig_enabled:
            return None
        try:
            newer = parse_membership(theirs.config)
            if newer.version <= self.electorate.committed.version:
                return None
            if not self._belongs(sid, theirs.identity, newer):
                raise ValueError(
                    f"its configuration, version={newer.version:x}, is ignored: that server is "
                    "not a voter in this server's configuration, and has not proved that it "
                    "belongs to this ensemble; if this server has missed a reconfig, replace its "
                    "server lines with a current member's lines, and restart it"
                )
            if not newer.voters():
                raise ValueError("a configuration without a participant")
            verifier_of(newer)
            lists = lists_in(theirs.config)
        except ValueError as fault:
            return UnusableConfiguration(sid, str(fault))
        if self._has_another_list_served_after(newer):
            lists = self.electorate.lists
        restart = self.configured(newer, self.electorate.last_seen, lists)
        return NewerConfiguration(theirs.config, newer, restart, lists)

    def _has_another_list_served_after(self, newer: Membership) -> bool:
        """Whether this server keeps another list whose epoch is later than the epoch of `newer`.
        An edited list can be the later one although its version is lower."""
        own = used_until(self.electorate.lists, self._current_epoch)
        later = [kept for kept in own if kept.epoch > epoch_of(newer.version)]
        return bool(others([verifier_of(newer)], later))

    def _belongs(self, sid: int, theirs: EnsembleIdentity | None, newer: Membership) -> bool:
        """Whether server `sid`, which states the identity `theirs` and the configuration `newer`,
        belongs to this ensemble. The reasons: docs/development/zab.md, "A missed reconfig"."""
        own, settings = self.origins.own, self.settings
        if sid in self.electorate.voters:
            return True
        if not (settings.trusts_new_members and sid in newer.servers and self.sid in newer.servers):
            return False
        if theirs is None:  # a fork or a recovery keeps the credentials of the ensemble it has left
            return settings.authenticated and not own.former and not own.copy_of
        if theirs.id:
            return theirs.id == own.id or (settings.authenticated and not own.excludes(theirs))
        return self._empty and theirs == own

    def _is_to_change_candidature(self) -> bool:
        """Whether this server should withdraw as a candidate or, after a wait, stand again. It
        withdraws if its supporters are no quorum for it, but would be for a voter whose
        configuration file lists other members."""
        fle = self.fle
        if not fle.candidate:
            return self._polls >= (YIELD_POLLS if self._is_needed() else RETURN_POLLS)
        if fle.proposal.leader != self.sid or self._polls < YIELD_POLLS or fle.has_quorum():
            return False
        return self.electorate.could_lead_instead(fle.votes, fle.proposal)

    def _is_needed(self) -> bool:
        """Whether this server, which yields, has the best log of the searching voters, while the
        other voters that it hears are no quorum."""
        fle = self.fle
        if not (self._yields and self._may_lead) or self._cut_off or fle.candidate:
            return False
        searching = [vote for vote in fle.votes.values() if vote.state is ServerState.LOOKING]
        if not searching or fle.proposal.leader != NOBODY:
            return False
        return not self.electorate.verifier.contains_quorum(fle.reached - {self.sid})

    def _report_missed_lists(self, supporters: Tracker) -> list[Output]:
        outputs: list[Output] = []
        if self.electorate.verifier.contains_quorum(supporters.acked):
            for kept in self.electorate.kept:
                if not kept.contains_quorum(supporters.acked) and kept.voters not in self._missed:
                    self._missed.add(kept.voters)
                    outputs.append(Awaited(supporters.acked, kept.voters))
        return outputs

    def missed_lists(self) -> frozenset[int]:
        """The voters of earlier leaders' member lists in which this election lacks a majority."""
        agreed = self.fle.supporters().acked
        reported = [kept for kept in self.electorate.kept if kept.voters in self._missed]
        return voters_of([kept for kept in reported if not kept.contains_quorum(agreed)])

    # ---- empty voters

    def _count_as_empty(self, sid: int, theirs: Notification) -> list[Action]:
        """Count a vote at a server that has no data. That server supports the best vote only if no
        absent voter can have a better log."""
        fle = self.fle
        actions = fle.enter_round(theirs.round, fle.own_vote) if theirs.round > fle.round else []
        fle.votes[sid] = Vote(theirs.leader, theirs.zxid, theirs.round, theirs.peer_epoch)
        best = self._best_vote()
        return actions if best == fle.proposal or self.awaited() else fle.propose(best)

    def _best_vote(self) -> Vote:
        best = self.fle.proposal
        for vote in self.fle.votes.values():
            counts = vote.state is ServerState.LOOKING and not self._is_rejected(vote)
            if counts and self.electorate.is_better(vote, best):
                best = vote
        return best

    def awaited(self) -> frozenset[int]:
        """The absent voters to wait for, since they may have commits that present ones lost."""
        best, votes = self._best_vote(), self.fle.votes
        if best.peer_epoch <= 0:  # no ensemble has begun
            return frozenset()
        present = {sid for sid in votes if votes[sid].state is ServerState.LOOKING}
        empty = {sid for sid in present if votes[sid].peer_epoch == 0}
        lists = self.electorate.served_by(best.leader, heard=best.leader in present)
        # A foreign candidate has its own lists, and only the IDs of the other voters expose it.
        heard = self.identities.heard() | {self.sid}
        unheard = awaited_voters([self.electorate.verifier], heard, empty)
        return awaited_voters(lists, present, empty) | unheard

    def _is_rejected(self, vote: Vote) -> bool:
        return not _is_blank(vote) and self.origins.rejects(vote.leader)

    # ---- founding

    def _may_found(self, vote: Vote) -> bool:
        """Whether `vote` may win, if it is for the first leader of a new ensemble."""
        if vote.peer_epoch != 0:
            return True
        if _is_blank(vote) and (
            self.lacks_founder() or self.observers_with_data() or self.awaited_observers()
        ):
            return False
        return not self.awaited_to_found()

    def _has_founder(self) -> bool:
        """Whether an operator has ordered a new ensemble, on this server or on another voter."""
        return self.settings.founds or self.identities.has_founder(self.electorate.voters)

    def awaited_to_found(self) -> frozenset[int]:
        """The voters that must say that they belong to no ensemble, before this one founds one."""
        if not self._empty or self._has_founder():
            return frozenset()
        others = self.electorate.voters - {self.sid}
        return others - self.identities.without_epoch(others)

    def observers_with_data(self) -> frozenset[int]:
        """The observers that keep this empty server from founding, as they have an ensemble."""
        if not self._empty or self._has_founder():
            return frozenset()
        return self.identities.with_final_id(self.electorate.verifier.observers)

    def awaited_observers(self) -> frozenset[int]:
        """The observers that this empty voter has not heard, while they may still be running."""
        is_early = self._polls < self.settings.observer_polls
        if not (is_early and self._empty) or self.electorate.observes or self._has_founder():
            return frozenset()
        return self.electorate.verifier.observers - self.identities.heard()

    def lacks_founder(self) -> bool:
        """Whether this server has `ensemble.join=true`, and has heard no voter that has false."""
        return self.settings.joins and not self._has_founder()

    def _notice_ensemble(self, sid: int, theirs: Notification) -> None:
        """If this server has no data and `sid` serves under a different member list, record that an
        ensemble is already running, so that this server does not help to start a second one."""
        empty = _is_blank(self.fle.own_vote) and not self.electorate.lists
        settled = theirs.state is not ServerState.LOOKING and theirs.peer_epoch > 0
        if empty and settled and self.electorate.unlike(sid):
            self._ensemble_exists = True
            self.fle.recount()

    # ---- cut-off voters

    def _reaches_quorum(self) -> bool:
        return self.electorate.verifier.contains_quorum(self.fle.reached)

    def _becomes_cut_off(self) -> bool:
        """Whether this voter has just found that it reaches other voters, but no quorum. It must
        then withdraw as a candidate, or the others would keep voting for it in vain."""
        if self._cut_off or self._polls < YIELD_POLLS or self.sid not in self.electorate.voters:
            return False
        others = self.fle.reached - {self.sid}
        alike = not self.electorate.kept and not any(map(self.electorate.unlike, others))
        return bool(others) and alike and not self._reaches_quorum()

    def _stand_down(self, now_ms: int) -> list[Action]:
        """Withdraw as a candidate. If this server has voted for itself, begin a new round."""
        fle = self.fle
        self._cut_off = True
        fle.set_candidate(False)
        fle.begin_poll(now_ms, min(fle.interval_ms, CUT_OFF_POLL * self.settings.min_interval_ms))
        if fle.proposal.leader != self.sid:
            return []
        return fle.enter_round(fle.round + 1, fle.own_vote)

    def _stand_again(self) -> list[Action]:
        """Become a candidate again. No new round begins, since that would discard others' votes."""
        fle = self.fle
        self._cut_off = False
        fle.set_candidate(self._may_lead)
        is_better = self.electorate.is_better(fle.own_vote, fle.proposal)
        return fle.propose(fle.own_vote) if is_better else []

    # ---- shortcuts

    def takes_shortcuts(self, sid: int) -> bool:
        """Whether the election may use shorter waits with server `sid`, which must run zkd."""
        return self.settings.brief_ms is not None and self.identities.of(sid) is not None

    def has_left(self, sid: int, theirs: Notification, vote: Vote) -> bool:
        """Whether a voter that runs zkd has given up the leader of `vote`, and searches again."""
        later = theirs.state is ServerState.LOOKING and theirs.round > vote.round
        return later and sid in self.electorate.known and self.takes_shortcuts(sid)

    def _greet(self, sid: int) -> list[Action]:
        """Repeat this server's vote, once, to a voter that has just begun to look for a leader.
        That voter has ignored the first notification if it still had a leader then."""
        votes = self.sid in self.electorate.voters
        if sid in self._greeted or not votes or not self.takes_shortcuts(sid):
            return []
        self._greeted.add(sid)
        return [self.fle.send_proposal(sid)]

    def _hear_while_finalizing(self, sid: int, theirs: Notification) -> None:
        """Handle a notification during the final wait for a better vote. A late supporter may
        shorten the wait; a voter in a later round has given up, and cancels the decision."""
        fle, shortcuts = self.fle, self.takes_shortcuts(sid)
        vote = Vote(theirs.leader, theirs.zxid, theirs.round, theirs.peer_epoch, theirs.state)
        if shortcuts and theirs.state is not ServerState.OBSERVING and same(vote, fle.proposal):
            fle.votes[sid] = vote
        left = shortcuts and theirs.state is ServerState.LOOKING
        if theirs.round > fle.round and left:
            fle.finalizing = False


def _is_blank(vote: Vote) -> bool:
    """Whether a vote is for a server that has no transactions and has served in no epoch."""
    return vote.zxid == 0 and vote.peer_epoch == 0
