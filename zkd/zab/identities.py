"""How the servers of an ensemble agree on an ensemble ID, and keep other ensembles out.

A leader proposes the best ID that a quorum holds, or a new ID, stamped with its epoch. The ID is
final (*settled*) once a quorum has stored it in that epoch, so every later leader finds it. It is
*unanimous* while every voter has it. Apache ZooKeeper sends no ID (`electing/origins.py`). Under
such a leader the other servers agree on a provisional ID through their notifications.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity, Extent
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.faults import PeerFault
from zkd.zab.progress import DiskMarks
from zkd.zab.quorum import Verifier
from zkd.zab.zxid import LOWEST, epoch_of, is_new_epoch

NO_SHARED_ZXID: Final = -1
"""The zxid in an IDENTITY packet if the leader's log begins after the learner's log ends."""
ADOPTED_ID: Final = -2
"""The zxid in an IDENTITY packet if the logs do not overlap and the leader has taken its ensemble
ID from a learner."""

_MARK: Final = "#ensemble "
_ROLL_CALL: Final = "roll_call"
_COMMITTED: Final = "committed"
_CLICKHOUSE: Final = "clickhouse"
_PROBES: Final = "probes"
_EARLY_COMMITS: Final = "early_commits"
_COMMIT_POINT: Final = "commit_point"
_FOUNDS: Final = "founds"
_EXTENT: Final = "extent"
_REACHED: Final = "reached"
_ROLLED_BACK: Final = "rolled_back"
_NONE: Final = EnsembleIdentity()


def best(identities: Iterable[EnsembleIdentity]) -> EnsembleIdentity:
    """Choose among the IDs that servers of one ensemble hold: a final ID, or else the latest
    leader's. The result has the highest `floor` (lower bound for new epochs) of them all."""
    candidates = list(identities)
    return replace(max(candidates, key=rank), floor=max(identity.floor for identity in candidates))


def rank(identity: EnsembleIdentity) -> tuple[bool, int, str, int]:
    """The sort key of ensemble IDs: a final (`settled`) ID wins, then the latest leader's ID."""
    return identity.settled, identity.epoch, identity.id, identity.floor


class StatedIdentities:
    """The last notification of each server, kept for the ensemble identity that it states."""

    def __init__(self) -> None:
        self._said: dict[int, Notification] = {}
        self._outnumbered = False
        """A quorum of another ensemble has been seen, and some of its servers are still known."""

    def hear(self, sid: int, said: Notification) -> None:
        self._said[sid] = said

    def keep(self, sids: frozenset[int]) -> None:
        """Forget the identities of servers not in `sids`, so that strangers cannot fill memory."""
        self._said = {sid: said for sid, said in self._said.items() if sid in sids}

    def of(self, sid: int) -> EnsembleIdentity | None:
        """The ensemble identity in the last notification of server `sid`, if any."""
        said = self._said.get(sid)
        return None if said is None else said.identity

    def takes_calls(self, sid: int) -> bool:
        """Whether server `sid` has announced that it answers liveness checks (CALL)."""
        said = self._said.get(sid)
        return said is not None and said.roll_call

    def has_marks(self, sid: int) -> bool:
        """Whether server `sid` has stated a mark, and therefore knows the rules for old disks."""
        return sid in self._said and self._said[sid].mark > 0

    def strangers(self, own: EnsembleIdentity) -> dict[int, EnsembleIdentity]:
        """The servers whose data belongs to another ensemble than `own`, with their identities."""
        stated = {sid: self.of(sid) for sid in self._said}
        return {
            sid: theirs
            for sid, theirs in stated.items()
            if theirs is not None and own.excludes(theirs)
        }

    def successor(self, own: EnsembleIdentity) -> int | None:
        """A leading or following server whose ensemble has replaced `own` in a recovery, if any."""
        for sid, theirs in self.strangers(own).items():
            if own.id in theirs.former and self._said[sid].state is not ServerState.LOOKING:
                return sid
        return None

    def exclude(self, own: EnsembleIdentity, verifier: Verifier) -> bool:
        """Whether this server must not vote, because its ensemble ID (`own`) is not the others' ID.

        True if a recovery has replaced the ensemble `own`. Also true if a quorum follows a leader,
        and includes a foreign ID but no server with `own` as its final ID. The result then stays
        true while any foreign server is known, because servers without IDs might elect this server.
        """
        strangers = self.strangers(own)
        led: dict[tuple[int, int], set[int]] = {}
        for sid, said in self._said.items() if strangers else ():
            if said.state is not ServerState.LOOKING:
                led.setdefault((said.leader, said.peer_epoch), set()).add(sid)
        has_led = any(
            verifier.contains_quorum(group)
            and not group.isdisjoint(strangers)
            and not any((self.of(sid) or _NONE).settled for sid in group - strangers.keys())
            for group in led.values()
        )
        self._outnumbered = has_led or (self._outnumbered and bool(strangers))
        return self._outnumbered or self.successor(own) is not None

    def heard(self) -> frozenset[int]:
        """The servers that have sent a notification."""
        return frozenset(self._said)

    def abstaining(self) -> frozenset[int]:
        """The servers whose last notification has withheld their vote."""
        return frozenset(sid for sid, said in self._said.items() if said.zxid == -1)

    def latest_round(self) -> int:
        """The highest round in which another server was last heard to look for a leader."""
        rounds = [one.round for one in self._said.values() if one.state is ServerState.LOOKING]
        return max(rounds, default=0)

    def _among(self, sids: Iterable[int]) -> dict[int, Notification]:
        return {sid: self._said[sid] for sid in sids if sid in self._said}

    def without_epoch(self, sids: Iterable[int]) -> frozenset[int]:
        """Those of these servers that have said that they have never served in an ensemble."""
        heard = self._among(sids).items()
        return frozenset(sid for sid, said in heard if said.peer_epoch <= 0 and said.zxid != -1)

    def with_final_id(self, sids: Iterable[int]) -> frozenset[int]:
        return frozenset(sid for sid in sids if (self.of(sid) or _NONE).settled)

    def voting(self, sids: Iterable[int]) -> frozenset[int]:
        """Those of these servers that look for a leader, and do not withhold their votes."""
        heard = self._among(sids).items()
        return frozenset(
            sid for sid, said in heard if said.state is ServerState.LOOKING and said.zxid >= 0
        )

    def candidates(self, sids: Iterable[int]) -> frozenset[int]:
        """Those of these servers that have data, and vote for themselves or lead."""
        heard = self._among(sids).items()
        return frozenset(sid for sid, said in heard if said.leader == sid and said.zxid > 0)

    def disowns(self, candidate: int, voters: Iterable[int]) -> bool:
        """Whether the data of `candidate` is foreign by the identity of one of the `voters`."""
        theirs = self.of(candidate) or _NONE
        stated = [self.of(sid) or _NONE for sid in voters]
        return any(one.excludes(theirs) or one.disowns(theirs) for one in stated)

    def extent_of(self, sid: int) -> Extent | None:
        said = self._said.get(sid)
        return None if said is None else said.extent

    def has_data(self, sids: Iterable[int]) -> bool:
        """Whether any of these servers has voted for a nonempty log, or serves in an epoch."""
        return any(
            said.zxid not in (0, LOWEST)
            or (said.state is not ServerState.LOOKING and said.peer_epoch > 0)
            for said in self._among(sids).values()
        )

    def has_founder(self, sids: Iterable[int]) -> bool:
        """Whether any of these servers has no epoch yet, and has `ensemble.join=false`."""
        return any(self._said[sid].founds for sid in self.without_epoch(sids))

    def under(self, leader: int, own: EnsembleIdentity) -> dict[int, EnsembleIdentity]:
        """The ensemble identities of the servers that vote for `leader`, except foreign ones."""
        stated = {sid: said.identity for sid, said in self._said.items() if said.leader == leader}
        return {
            sid: theirs
            for sid, theirs in stated.items()
            if theirs is not None and not own.excludes(theirs)
        }


class LowEpoch:
    """Tells a leader whose epoch stays too low from a server that is merely cut off. A deposed
    leader, an observer master or a relay can each state an old epoch for a short time."""

    def __init__(self, init_ms: int, sync_ms: int) -> None:
        self._proof_ms = 2 * init_ms + sync_ms
        """The time after which a server that is cut off has certainly left its role."""
        self._seen: tuple[int, int] | None = None
        """The ID of the leader, and its epoch."""
        self._first_ms = 0
        self.persists = False
        """Whether the same leader and epoch have been seen for longer than `_proof_ms`."""

    def seen(self, leader: int, epoch: int, now_ms: int) -> None:
        """Record that `leader` is said to have an epoch that is too low."""
        if self._seen != (leader, epoch):
            self._seen, self._first_ms = (leader, epoch), now_ms
        self.persists = self.persists or now_ms - self._first_ms > self._proof_ms

    def forget(self) -> None:
        self._seen, self.persists = None, False


class Abstention:
    """Keeps a server out of elections while its data seems to belong to another ensemble.

    Without ensemble IDs, the only sign is a leader whose epoch is below this server's currentEpoch.
    This server would win the next election and replace the others' data. A deposed leader gives the
    same sign briefly, so one sign suspends voting only for initLimit. A sign that persists suspends
    voting until this server serves or restarts. A sign from an observer master or a relay counts
    only if it persists.
    """

    def __init__(self, init_ms: int, sync_ms: int) -> None:
        self._lapse_ms = init_ms
        self._sign = LowEpoch(init_ms, sync_ms)
        self._lapses_at_ms = 0

    def refused(self, leader: int, epoch: int, now_ms: int, *, is_direct: bool) -> None:
        """Record that the epoch of `leader` is below this server's current epoch. `is_direct` says
        whether the leader itself has sent that epoch."""
        self._sign.seen(leader, epoch, now_ms)
        if is_direct:
            self._lapses_at_ms = now_ms + self._lapse_ms

    @property
    def is_lasting(self) -> bool:
        """Whether the others have certainly gone on in an epoch below this server's."""
        return self._sign.persists

    def holds(self, now_ms: int) -> bool:
        """Whether this server must not vote now."""
        return self.is_lasting or now_ms < self._lapses_at_ms

    def end(self) -> None:
        """Let this server vote again, because it has begun to serve."""
        self._sign.forget()
        self._lapses_at_ms = 0


# ---- on the wire


def statement(
    identity: EnsembleIdentity,
    committed: int,
    last: int,
    progress: DiskMarks | None = None,
    *,
    early_commits: bool = False,
    commit_point: bool = False,
) -> bytes:
    """Encode a learner's identity for FOLLOWERINFO. It names the last committed zxid if the log
    ends in a later epoch. An old volume can let two leaders use that epoch, so a zxid of it in
    the leader's log does not prove that the leader has the committed transactions."""
    fields = identity.fields()
    if epoch_of(committed) < epoch_of(last) and not is_new_epoch(committed):
        fields[_COMMITTED] = committed
    if progress is not None and (progress.rolled_back or progress.loss_accepted):
        fields[_ROLLED_BACK] = progress.rolled_back
    if early_commits:
        fields[_EARLY_COMMITS] = True
    if commit_point:
        fields[_COMMIT_POINT] = True
    return json.dumps(fields, separators=(",", ":")).encode()


def read_committed(stated: bytes) -> int:
    """Return the committed zxid in a statement that `read_identity` has accepted; 0 if none."""
    return _positive(json.loads(stated).get(_COMMITTED))


def read_rolled_back(stated: bytes) -> bool | None:
    """Return what a statement that `read_identity` has accepted says about the learner's disk: True
    if it is old, False if an operator has accepted its loss, and otherwise None."""
    verdict = json.loads(stated).get(_ROLLED_BACK)
    return verdict if isinstance(verdict, bool) else None


def asks_for_early_commits(stated: bytes) -> bool:
    """Return whether a statement that `read_identity` has accepted asks for early commits."""
    return json.loads(stated).get(_EARLY_COMMITS) is True


def asks_for_commit_point(stated: bytes) -> bool:
    """Return whether a statement that `read_identity` has accepted asks for COMMITPOINT."""
    return json.loads(stated).get(_COMMIT_POINT) is True


def _positive(number: object) -> int:
    return number if isinstance(number, int) and 0 < number < 1 << 63 else 0


def read_identity(data: bytes | None) -> EnsembleIdentity:
    """Parse the identity in a packet. Raises PeerFault."""
    try:
        return EnsembleIdentity.parse(data or b"")
    except ValueError as fault:
        raise PeerFault(f"invalid ensemble identity: {fault}") from fault


def before(
    config: str,
    identity: EnsembleIdentity | None,
    *,
    roll_call: bool = False,
    clickhouse: bool = False,
    probes: bool = False,
    founds: bool = False,
    marks: Mapping[int, int] | None = None,
    extent: Extent | None = None,
) -> str:
    """Prefix a notification's configuration text with a comment that states the ensemble ID.
    `roll_call` adds that the sender answers liveness queries (CALL), `clickhouse` that it serves
    ClickHouse Keeper's writes as a leader, `probes` that it answers probes of its ports as a voter,
    and `founds` that it has `ensemble.join=false`.
    `marks` says how far the disks of servers have got. Other software skips the comment."""
    if identity is None:
        return config
    abilities = {_ROLL_CALL: roll_call, _CLICKHOUSE: clickhouse, _PROBES: probes, _FOUNDS: founds}
    fields = identity.fields() | {name: True for name, has in abilities.items() if has}
    if marks:
        fields[_REACHED] = marks
    if extent is not None:
        fields[_EXTENT] = [extent.znodes, extent.since_ms]
    return f"{_MARK}{json.dumps(fields, separators=(',', ':'))}\n{config}"


def announces_roll_call(text: str) -> bool:
    """Whether the sender of a notification with the valid configuration `text` answers CALL, the
    query by which a leader and a learner check that the other is alive ("roll call")."""
    return _field(text, _ROLL_CALL) is True


def announces_clickhouse(text: str) -> bool:
    """Whether the sender of a notification with this text has `clickhouse.extensions`."""
    return _field(text, _CLICKHOUSE) is True


def announces_probes(text: str) -> bool:
    """Whether the sender of a notification with this text answers probes of its ports."""
    return _field(text, _PROBES) is True


def announces_founding(text: str) -> bool:
    """Whether the sender of a notification with this text has `ensemble.join=false`."""
    return _field(text, _FOUNDS) is True


def read_mark(text: str, sid: int) -> int:
    """Return the mark of server `sid` in a notification's valid configuration text; 0 if none."""
    marks = _field(text, _REACHED)
    return _positive(marks.get(str(sid))) if isinstance(marks, dict) else 0


def read_extent(text: str) -> Extent | None:
    """Return the size and the age of the tree in a notification's valid configuration text."""
    stated = _field(text, _EXTENT)
    if not isinstance(stated, list) or len(stated) != 2:
        return None
    return Extent(_positive(stated[0]), _positive(stated[1]))


def _field(text: str, name: str) -> object:
    line = text.partition("\n")[0]
    return json.loads(line.removeprefix(_MARK)).get(name) if is_stated(line) else None


def is_stated(text: str) -> bool:
    """Whether a notification's configuration text begins with an ensemble identity."""
    return text.startswith(_MARK)


def split(text: str) -> tuple[str, EnsembleIdentity | None]:
    """Split a notification's text into configuration and ensemble identity. Raises ValueError."""
    if not is_stated(text):
        return text, None
    line, _, config = text.partition("\n")
    return config, EnsembleIdentity.parse(line.removeprefix(_MARK))
