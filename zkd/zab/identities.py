"""How the servers of an ensemble agree on its identity, and keep other ensembles out.

    a leader proposes the best ID that a quorum holds, or a new ID, and marks it with its epoch
    an ID is settled when a quorum of servers that know identities has stored it in that epoch
    so every later leader finds a settled ID, and an ensemble has only one

Apache ZooKeeper servers and earlier releases state no identity, and are never excluded. Under
such a leader the other servers agree on a provisional ID by their notifications.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.faults import PeerFault
from zkd.zab.quorum import Verifier
from zkd.zab.zxid import LOWEST

NO_SHARED_ZXID: Final = -1
"""The zxid of IDENTITY if the leader's log does not reach back to the end of the learner's log."""
ADOPTED_ID: Final = -2
"""The same as NO_SHARED_ZXID, from a leader that has taken its ID from a learner."""

_MARK: Final = "#ensemble "
_ROLL_CALL: Final = "roll_call"
_NONE: Final = EnsembleIdentity()


def best(identities: Iterable[EnsembleIdentity]) -> EnsembleIdentity:
    """The identity of the highest `rank`, with the highest floor of all. The identities must not
    exclude each other."""
    candidates = list(identities)
    return replace(max(candidates, key=rank), floor=max(identity.floor for identity in candidates))


def rank(identity: EnsembleIdentity) -> tuple[bool, int, str, int]:
    """The sort key of identities: a settled ID wins, then the ID that the latest leader
    proposed."""
    return identity.settled, identity.epoch, identity.id, identity.floor


class StatedIdentities:
    """The last notification of each server, kept for the ensemble identity that it states."""

    def __init__(self) -> None:
        self._said: dict[int, Notification] = {}
        self._outnumbered = False
        """`exclude` has seen a quorum of another ensemble, and strangers are still present."""

    def hear(self, sid: int, said: Notification) -> None:
        self._said[sid] = said

    def keep(self, sids: frozenset[int]) -> None:
        """Forget all servers except `sids`: any host that reaches the election port can state an
        identity."""
        self._said = {sid: said for sid, said in self._said.items() if sid in sids}

    def of(self, sid: int) -> EnsembleIdentity | None:
        """The identity of a server; None if it has stated none."""
        said = self._said.get(sid)
        return None if said is None else said.identity

    def takes_calls(self, sid: int) -> bool:
        """Whether a server has announced that it answers the roll call."""
        said = self._said.get(sid)
        return said is not None and said.roll_call

    def strangers(self, own: EnsembleIdentity) -> dict[int, EnsembleIdentity]:
        """The servers whose data belongs to another ensemble than `own`, with their identities."""
        stated = {sid: self.of(sid) for sid in self._said}
        return {
            sid: theirs
            for sid, theirs in stated.items()
            if theirs is not None and own.excludes(theirs)
        }

    def successor(self, own: EnsembleIdentity) -> int | None:
        """A server of an ensemble that has replaced `own` by a recovery and has a leader; None if
        no such server is known."""
        for sid, theirs in self.strangers(own).items():
            if own.id in theirs.former and self._said[sid].state is not ServerState.LOOKING:
                return sid
        return None

    def exclude(self, own: EnsembleIdentity, verifier: Verifier) -> bool:
        """Whether this server's data is foreign to the ensemble, so that it must not vote.

        That is so if a `successor` has a leader. It is also so if a quorum that includes a
        stranger, and no server with this server's settled ID, has had a leader. The second
        condition lasts while any stranger is left, because servers that know no identities would
        elect this server when that leader stops."""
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

    def has_heard(self, sids: frozenset[int]) -> bool:
        """Whether all these servers have sent a notification."""
        return sids <= self._said.keys()

    def has_data(self, sids: Iterable[int]) -> bool:
        """Whether the vote of any of these servers shows that an ensemble has a history."""
        return any(
            said.zxid not in (0, LOWEST)
            or (said.state is not ServerState.LOOKING and said.peer_epoch > 0)
            for said in (self._said[sid] for sid in sids if sid in self._said)
        )

    def under(self, leader: int, own: EnsembleIdentity) -> dict[int, EnsembleIdentity]:
        """The identities of the servers that follow or vote for `leader`, except strangers."""
        stated = {sid: said.identity for sid, said in self._said.items() if said.leader == leader}
        return {
            sid: theirs
            for sid, theirs in stated.items()
            if theirs is not None and not own.excludes(theirs)
        }


class Abstention:
    """Abstention from elections by a server whose data seems to belong to another ensemble.

    If a server or its leader has no identity, one sign is left: the server's current epoch is above
    the epoch of a leader with a quorum. Such a server would win the next election and replace the
    data of the others. A deposed leader gives the same sign, but only briefly. So one refusal
    counts for initLimit, and lasting refusals count until the server serves or restarts."""

    def __init__(self, init_ms: int, sync_ms: int) -> None:
        self._lapse_ms = init_ms
        self._proof_ms = 2 * init_ms + sync_ms
        """The maximum time for which a deposed leader stays in its role."""
        self._by: tuple[int, int] | None = None
        """The server ID and the epoch of the leader that has refused this server."""
        self._first_ms = self._last_ms = 0

    def refused(self, leader: int, epoch: int, now_ms: int) -> None:
        """Record that the epoch of `leader` is below this server's current epoch."""
        if self._by != (leader, epoch) and not self._is_proven:
            self._by, self._first_ms = (leader, epoch), now_ms
        self._last_ms = now_ms

    def holds(self, now_ms: int) -> bool:
        """Whether this server must not vote now."""
        return self._by is not None and (self._is_proven or now_ms < self._last_ms + self._lapse_ms)

    def end(self) -> None:
        """Forget the refusals, because this server serves."""
        self._by = None

    @property
    def _is_proven(self) -> bool:
        return self._by is not None and self._last_ms - self._first_ms > self._proof_ms


# ---- on the wire


def read_identity(data: bytes | None) -> EnsembleIdentity:
    """Parse the identity in a packet. Raises PeerFault."""
    try:
        return EnsembleIdentity.parse(data or b"")
    except ValueError as fault:
        raise PeerFault(f"invalid ensemble identity: {fault}") from fault


def before(config: str, identity: EnsembleIdentity | None, *, roll_call: bool = False) -> str:
    """Put the sender's identity before the configuration of a notification, as a comment line.
    Servers that know no identities skip the line, and release 1.0.0 skips `roll_call`."""
    if identity is None:
        return config
    fields = identity.fields() | ({_ROLL_CALL: True} if roll_call else {})
    return f"{_MARK}{json.dumps(fields, separators=(',', ':'))}\n{config}"


def announces_roll_call(text: str) -> bool:
    """Whether the sender of a configuration answers the roll call. `split` must accept `text`."""
    line = text.partition("\n")[0]
    return is_stated(line) and json.loads(line.removeprefix(_MARK)).get(_ROLL_CALL) is True


def is_stated(text: str) -> bool:
    """Whether the configuration of a notification begins with an identity."""
    return text.startswith(_MARK)


def split(text: str) -> tuple[str, EnsembleIdentity | None]:
    """Separate the configuration and the identity that `before` has joined. Raises ValueError."""
    if not is_stated(text):
        return text, None
    line, _, config = text.partition("\n")
    return config, EnsembleIdentity.parse(line.removeprefix(_MARK))
