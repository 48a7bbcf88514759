"""Explains to operators why a member does not serve: data of another ensemble, absent servers, an
epoch conflict, or a stalled disk. Each cause is logged once, and shown in the status."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from time import monotonic
from typing import Final

from zkd.base.attempts import Attempts
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import NO_REASON, Reason
from zkd.config import Config
from zkd.server.peer.member.health.extent import describe
from zkd.telemetry.logs import Log
from zkd.zab.electing.votes import ServerState
from zkd.zab.leading.leader import Leader
from zkd.zab.outputs import LeaderBelow, QuorumWiped, RoleChanged, Stranger
from zkd.zab.peer import QuorumPeer
from zkd.zab.waits import DISK_STALLED

OTHER_ENSEMBLE: Final = "other_ensemble"
REPORTED_MAX: Final = 100
"""The most servers of other ensembles that are logged, since any host can pose as one."""
REPORT_AFTER_S: Final = 3.0
"""How long an election waits for absent servers before a warning is logged."""
_EMPTY_THE_WRONG_ONE: Final = (
    "stop the server that has the wrong data, run `zkd init CONFIG --myid N --empty` there, and "
    "start it"
)


class ElectionLog:
    """Logs servers of other ensembles, and elections that wait for absent servers."""

    def __init__(self, config: Config, log: Log) -> None:
        self._log = log
        self._strangers: set[tuple[int, str, str]] = set()
        self._unreported: list[tuple[Stranger, float]] = []
        """The servers of other ensembles that are still to be logged, each with the latest time."""
        self._founds = config.ensemble_join is False
        self._wait = NO_REASON
        self._report_at: float | None = None

    def stranger(self, output: Stranger) -> None:
        """Have `watch` log a server of another ensemble, once for each server."""
        key = (output.sid, output.theirs.id, output.ours.id)
        if key not in self._strangers and len(self._strangers) < REPORTED_MAX:
            self._strangers.add(key)
            self._unreported.append((output, monotonic() + REPORT_AFTER_S))

    def _report_strangers(self, core: QuorumPeer, now: float) -> None:
        """Log the new strangers. Each waits a moment until both sides have loaded their trees."""
        unreported, self._unreported = self._unreported, []
        for output, latest in unreported:
            theirs = core.election.identities.extent_of(output.sid)
            if now < latest and (theirs is None or core.extent is None):
                self._unreported.append((output, latest))
                continue
            self._log.error(
                "member.other_ensemble",
                sid=output.sid,
                theirs=str(output.theirs),
                ours=str(output.ours),
                trees=describe(core, [output.sid]),
                mend=_remedy(output.sid, output.theirs, output.ours),
            )

    def quorum_wiped(self, output: QuorumWiped) -> None:
        self._log.error(
            "member.quorum_wiped",
            servers=_numbers(output.sids),
            zxid=hex(output.zxid),
            what="most voters have lost their data, so the ensemble continues from this server's. "
            "Writes that it has missed are lost",
            mend="check the applications' latest writes; a backup or an observer may have them",
        )

    def serves(self) -> None:
        """Warn once if the order to found an ensemble is still in the configuration."""
        if self._founds:
            self._founds = False
            self._log.warning(
                "member.founding_allowed",
                what="with ensemble.join=false, a wiped majority would serve an empty tree",
                mend="the ensemble exists now, so remove that key from the configuration",
            )

    def watch(self, core: QuorumPeer | None, now: float) -> None:
        """Log strangers, and an election that has waited REPORT_AFTER_S for absent servers."""
        wait = NO_REASON
        if core is not None:
            self._report_strangers(core, now)
        if core is not None and not core.serving:
            wait = _waits_for(core)
            wait = wait if wait.code else founding_wait(core)
        if _without_trees(wait) != _without_trees(self._wait):
            self._wait, self._report_at = wait, now + REPORT_AFTER_S if wait.code else None
        elif self._report_at is not None and now >= self._report_at:
            self._report_at = None
            self._log.warning("member.waits", reason=wait.text, code=wait.code)


def _without_trees(reason: Reason) -> str:
    """Return a reason's text up to its description of trees, whose ages change all the time."""
    return reason.text.partition("(")[0]


def election_blocker(core: QuorumPeer) -> Reason:
    """Return an explanation and a remedy if another ensemble's data or an absent server blocks the
    election; otherwise NO_REASON."""
    own = core.state.identity
    if core.serving or own is None:
        return NO_REASON
    strangers = core.election.identities.strangers(own)
    if not strangers:
        wait = _waits_for(core)
        return wait if wait.code else _withheld_votes(core)
    sid = core.election.identities.successor(own) or min(strangers)
    theirs = strangers[sid]
    return Reason(
        OTHER_ENSEMBLE,
        f"the data of server {core.state.sid} belongs to ensemble {own}, but the data of server "
        f"{sid} belongs to ensemble {theirs} ({describe(core, [sid])}). To fix it: "
        f"{_remedy(sid, theirs, own)}",
    )


def _remedy(sid: int, theirs: EnsembleIdentity, ours: EnsembleIdentity) -> str:
    """Return the advice for two servers whose data belongs to different ensembles. It blames
    neither server, because only the operator knows which data is wanted."""
    remedy = _EMPTY_THE_WRONG_ONE
    if ours.id in theirs.former:
        remedy += f". Server {sid} was restored or recovered, and this server was not"
        if theirs.id:
            remedy += (
                "; after a recovery, also add this server again with `zkd ensemble add`. If the "
                f"recovery was a mistake, stop server {sid} and restart this server"
            )
    elif theirs.id in ours.former:
        remedy += f". This server was restored or recovered, and server {sid} was not"
    return remedy


def _waits_for(core: QuorumPeer) -> Reason:
    role = core.role
    if role is None and (rejected := core.election.origins.rejected()):
        return _foreign_candidates(core, rejected)
    awaited = role.awaited() if isinstance(role, Leader) else core.election.awaited()
    old = role.rolled_back if isinstance(role, Leader) else set()
    if role is None and core.state.rolled_back:
        old, awaited = {core.state.sid}, core.awaited_by_old_disk()
    if awaited and old:
        return Reason(
            "rolled_back",
            f"server {_numbers(old)} has lost acknowledged writes, as on a rolled-back volume, and "
            "does not vote while an absent server may have them. Start server "
            f"{_numbers(awaited)}. If its data is lost or was put aside, stop all servers and run "
            "`zkd ensemble recover` on the server with the highest zxid",
        )
    if awaited:
        present = core.election.identities.heard() & core.election.electorate.voters
        return Reason(
            "empty_member",
            "an empty server does not vote while an absent server may have newer data. Start "
            f"server {_numbers(awaited)}. If that is impossible, check that the remaining data is "
            f"the right one ({describe(core, present)}). Then stop the empty servers, and run "
            "`zkd ensemble recover` on the server with the highest zxid",
        )
    if role is None and _has_nothing_to_join(core):
        return Reason(
            "nothing_to_join",
            "this server is empty, has ensemble.join=true, and has not heard from a voter with "
            "data. Start such a voter, and check that the election ports are reachable. Only if no "
            "member has data, run one voter with ensemble.join=false until the ensemble serves",
        )
    if missed := core.election.missed_lists():
        return Reason(
            "old_members_absent",
            "the last active member list (members.json) also needs a majority, and includes the "
            f"servers {_numbers(missed)}. Start them. If this directory is a copy, or if the "
            "server IDs have changed, stop all servers and run `zkd ensemble fork CONFIG` on each",
        )
    return NO_REASON


def _foreign_candidates(core: QuorumPeer, rejected: frozenset[int]) -> Reason:
    voters = core.election.electorate.voters
    sides = describe(core, (voters & core.election.identities.heard()) - {core.state.sid})
    return Reason(
        OTHER_ENSEMBLE,
        f"this server does not vote for server {_numbers(rejected)}, whose data lacks the ensemble "
        f"ID of another voter ({sides}). Start all voters. If they elect no leader, "
        f"{_EMPTY_THE_WRONG_ONE}",
    )


def founding_wait(core: QuorumPeer) -> Reason:
    """Return why this server founds no ensemble yet, and how to go on; otherwise NO_REASON."""
    election = core.election
    if not election.searching or election.fle.proposal.peer_epoch != 0:
        return NO_REASON
    order = "start one voter with ensemble.join=false, and remove that key when it serves"
    if absent := election.awaited_to_found() - election.identities.heard():
        return Reason(
            "empty_member",
            f"a new ensemble needs every voter, because an absent one may have data. Start server "
            f"{_numbers(absent)}. If it has never had data, you can {order}",
        )
    if observers := election.observers_with_data():
        return Reason(
            "empty_member",
            f"observer {_numbers(observers)} has the data of an ensemble, so this server founds no "
            f"new one ({describe(core, observers)}). To keep that data, restore a snapshot of the "
            f"observer on a voter. To give it up, {order}",
        )
    return NO_REASON


def _has_nothing_to_join(core: QuorumPeer) -> bool:
    election, state = core.election, core.state
    has_data = state.current or state.last_zxid
    others_have = election.identities.has_data(election.electorate.voters)
    return election.lacks_founder() and not (has_data or others_have)


def _withheld_votes(core: QuorumPeer) -> Reason:
    """Explain why a majority of running servers may have no leader, if this server can vote."""
    withheld = core.election.identities.abstaining() & core.election.electorate.voters
    if not withheld or not core.election.can_vote:
        return NO_REASON
    return Reason(
        "vote_withheld",
        f"there is no leader, and server {_numbers(withheld)} has withheld its vote, because its "
        "data may be incomplete. Start all voters, and see the status of that server",
    )


def _numbers(sids: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(sids)))


class EpochConflict:
    """Reports that this server cannot follow, because it has accepted an epoch above the leader's.
    The Zab core retries after every election, but the conflict is logged only once.

    A deposed leader states its old epoch for up to syncLimit. The error and its remedy therefore
    wait until the same leader has stated the same epoch for longer."""

    def __init__(self, log: Log, config: Config, sync_s: float) -> None:
        self._log = log
        self._sync_s = sync_s
        self._config = config
        self._below: LeaderBelow | None = None
        """The last report of a leader with too low an epoch; None once that is over."""
        self._trees = ""
        self._attempts = 0
        self._lasting_at = 0.0
        self._is_lasting = False
        self.repeats = False
        """Whether this attempt to follow has failed because the leader's epoch is too low."""

    @property
    def reason(self) -> Reason:
        """Why the leader's epoch is too low to follow, and the remedy; otherwise empty."""
        if self._below is None:
            return NO_REASON
        text = Attempts(self._attempts, self._why(self._below)).after("it cannot follow")
        if self._is_lasting:
            text += f". {self._remedy(self._below, 'CONFIG')}"
        return Reason("epoch_conflict", text)

    def report(self, output: LeaderBelow, now: float, trees: str) -> None:
        """Log that the leader's epoch is below this server's, unless that was just logged. `trees`
        describes the trees of both servers."""
        self.repeats, self._trees = True, trees
        self._attempts = self._attempts + 1 if output == self._below else 1
        if output != self._below:
            self._below, self._is_lasting = output, False
            self._lasting_at = now + self._sync_s
            self._log.warning("quorum.warning", what=self._why(output))
        if self._is_lasting or now <= self._lasting_at:
            return
        self._is_lasting = True
        self._log.error(
            "member.cannot_follow",
            reason=self._why(output),
            mend=self._remedy(output, str(self._config.source or "CONFIG")),
        )

    def role_changed(self, output: RoleChanged) -> bool:
        """Return True if a role change is only a retry with the leader whose epoch was too low."""
        if output.role is not ServerState.LOOKING:
            self.repeats = False
            if self._below is not None and output.leader != self._below.leader:
                self._below = None
            return self._below is not None
        repeated, self.repeats = self.repeats, False
        if not repeated:
            self._below = None
        return repeated

    def clear(self) -> None:
        """Forget that a leader's epoch was too low, because this server serves again."""
        self._below = None
        self.repeats = False

    def _why(self, below: LeaderBelow) -> str:
        own = self._config.my_id
        leads = f"server {below.leader} is the leader in epoch {below.epoch}"
        if below.current > below.epoch and self._is_lasting:
            return (
                f"server {own} has data from epoch {below.current}, but {leads}: either the data "
                "belongs to another ensemble, or the other servers have lost their data "
                f"({self._trees})"
            )
        return (
            f"server {own} has accepted epoch {below.accepted} from an earlier leader, but {leads}"
        )

    def _remedy(self, below: LeaderBelow, config: str) -> str:
        if below.current > below.epoch:
            return (
                "To move the data aside and sync from the leader, stop this server, run `zkd init "
                f"{config} --myid {self._config.my_id} --empty`, and start it"
            )
        return "This server can follow after the next leader change; see `zkd leader move --help`"


class DiskStall:
    """Logs when a stalled disk makes this member leave its role, and when the disk recovers."""

    def __init__(self, log: Log, log_dir: Path) -> None:
        self._log = log
        self._log_dir = log_dir
        self._since: float | None = None

    @property
    def reason(self) -> Reason:
        """The reason in the status while the disk is stalled; otherwise empty."""
        return NO_REASON if self._since is None else Reason("disk_stalled", DISK_STALLED)

    def check(self, core: QuorumPeer | None, now: float) -> None:
        """Log the start or the end of a disk stall. A stall continues while storage restarts."""
        if core is None:
            return
        if core.waits.disk_stalled and self._since is None:
            self._since = now
            self._log.error(
                "member.disk_stalled",
                where=str(self._log_dir),
                mend="check the disk (dmesg, iostat), or write less; the member rejoins when the "
                "disk has caught up",
            )
        elif not core.waits.disk_stalled and self._since is not None:
            self._log.info("member.disk_answers", seconds=round(now - self._since, 1))
            self._since = None
