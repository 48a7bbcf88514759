"""The ensemble that a member's data belongs to, and why that may prevent an election."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.storage import identity
from zkd.zab.leading.leader import Leader

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.logs import Log
    from zkd.zab.outputs import SaveIdentity, Stranger
    from zkd.zab.peer import QuorumPeer

REPORTED_MAX: Final = 100
"""The number of strangers that are logged: any host that reaches the election port can be one."""
REPORT_AFTER_S: Final = 3.0
"""A wait for certain servers is logged when it has lasted this long."""


class Belonging:
    """Keeps the core's identity on disk, and explains it to the operator."""

    def __init__(self, config: Config, log: Log) -> None:
        self._config = config
        self._log = log
        self._strangers: set[tuple[int, str, str]] = set()
        self._identity: EnsembleIdentity | None = None
        self._wait = ""
        self._report_at: float | None = None

    def read(self, *, blank: bool) -> EnsembleIdentity:
        """The identity on disk. `blank`: the server has neither a transaction nor an epoch, so an
        ID from a start as a standalone server names no data. Raises OperatorError."""
        found = identity.read(self._config.data_dir)
        self._identity = EnsembleIdentity(floor=found.floor) if blank and found.settled else found
        return self._identity

    def present(self) -> EnsembleIdentity:
        """The identity, also while there is no core. Raises OperatorError."""
        return self._identity or self.read(blank=False)

    def save(self, output: SaveIdentity) -> None:
        """Raises OperatorError."""
        identity.write(self._config.data_dir, output.identity)
        self._identity = found = output.identity
        self._log.info("member.identity", ensemble=found.id, settled=found.settled)

    def stranger(self, output: Stranger) -> None:
        """Log each server of another ensemble once."""
        key = (output.sid, output.theirs.id, output.ours.id)
        if key not in self._strangers and len(self._strangers) < REPORTED_MAX:
            self._strangers.add(key)
            self._log.error(
                "member.other_ensemble",
                sid=output.sid,
                theirs=str(output.theirs),
                ours=str(output.ours),
                mend=_mend(output.sid, output.theirs, output.ours),
            )

    def watch(self, core: QuorumPeer | None, now: float) -> None:
        """Log a wait for certain servers, once."""
        wait = "" if core is None or core.serving else _waits_for(core)
        if wait != self._wait:
            self._wait, self._report_at = wait, now + REPORT_AFTER_S if wait else None
        elif self._report_at is not None and now >= self._report_at:
            self._report_at = None
            self._log.warning("member.waits", reason=wait)


def reason(core: QuorumPeer) -> str:
    """Why a server does not serve, with the remedy; empty if no rule holds it back."""
    own = core.state.identity
    if core.serving or own is None:
        return ""
    strangers = core.election.identities.strangers(own)
    if not strangers:
        return _waits_for(core)
    sid = core.election.identities.successor(own) or min(strangers)
    theirs = strangers[sid]
    return (
        f"the data of server {core.state.sid} belongs to ensemble {own}, but the data of server "
        f"{sid} belongs to ensemble {theirs}. To fix it: {_mend(sid, theirs, own)}"
    )


def _mend(sid: int, theirs: EnsembleIdentity, ours: EnsembleIdentity) -> str:
    """Only the operator knows which data is wanted, so no side is named as the wrong one."""
    mend = (
        "stop the server that has the wrong data, run `zkd init CONFIG --myid N --empty` there, "
        "and start it"
    )
    if ours.id in theirs.former:
        mend += f". Server {sid} was restored or recovered, and this server was not"
        if theirs.id:
            mend += (
                "; after a recovery, also add this server again with `zkd ensemble add`. If the "
                f"recovery was a mistake, stop server {sid} and restart this server"
            )
    elif theirs.id in ours.former:
        mend += f". This server was restored or recovered, and server {sid} was not"
    return mend


def _waits_for(core: QuorumPeer) -> str:
    role = core.role
    awaited = role.awaited() if isinstance(role, Leader) else core.election.awaited()
    if awaited:
        return (
            "an empty server does not vote while an absent server may have newer data. Start "
            f"server {_numbers(awaited)}. If that is impossible, stop the empty servers and run "
            "`zkd ensemble recover` on the server with the highest zxid"
        )
    if missed := core.election.missed_lists():
        return (
            "the last active member list (members.json) also needs a majority, and includes the "
            f"servers {_numbers(missed)}. Start them. If this directory is a copy, or if the "
            "server IDs have changed, stop all servers and run `zkd ensemble fork CONFIG` on each"
        )
    return ""


def _numbers(sids: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(sids)))
