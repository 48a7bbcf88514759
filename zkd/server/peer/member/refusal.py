"""A server that cannot follow, because the leader's epoch is below one that it has accepted.

Mostly its directory has the data of another ensemble: a volume that was in use before. The core
tries again with every election, as Apache ZooKeeper does. The operator hears of it once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zkd.zab.electing.votes import ServerState

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.logs import Log
    from zkd.zab.outputs import LeaderBelow, RoleChanged


class Refusal:
    """Why this server cannot follow the present leader, and what the log leaves out of that."""

    def __init__(self, log: Log, config: Config) -> None:
        self._log = log
        self._config = config
        self._told: LeaderBelow | None = None
        """What was logged last, and still holds."""
        self.repeats = False
        """The present role ends for a reason that was logged already."""

    @property
    def reason(self) -> str:
        """For operators: both sides, and the way out; empty if this server can follow."""
        if self._told is None:
            return ""
        return f"{self._why(self._told)}. {self._mend(self._told, 'CONFIG')}"

    def found(self, output: LeaderBelow) -> None:
        """It was refused, perhaps not for the first time."""
        self.repeats = True
        if output == self._told:
            return
        self._told = output
        self._log.error(
            "member.cannot_follow",
            reason=self._why(output),
            mend=self._mend(output, str(self._config.source or "CONFIG")),
        )

    def role_changed(self, output: RoleChanged) -> bool:
        """Whether this is one more try, or the end of one, of which the log need not tell."""
        if output.role is not ServerState.LOOKING:
            self.repeats = False
            if self._told is not None and output.leader != self._told.leader:
                self._told = None
            return self._told is not None
        told, self.repeats = self.repeats, False
        if not told:
            self._told = None
        return told

    def over(self) -> None:
        """This server serves."""
        self._told = None
        self.repeats = False

    def _why(self, found: LeaderBelow) -> str:
        own = self._config.my_id
        leads = f"server {found.leader} is the leader in epoch {found.epoch}"
        if found.current > found.epoch:
            return (
                f"server {own} has data from epoch {found.current}, but {leads}: either the data "
                "belongs to another ensemble, or the other servers have lost their data"
            )
        return (
            f"server {own} has accepted epoch {found.accepted} from an earlier leader, but {leads}"
        )

    def _mend(self, found: LeaderBelow, config: str) -> str:
        if found.current > found.epoch:
            return (
                "To move the data aside and sync from the leader, stop this server, run `zkd init "
                f"{config} --myid {self._config.my_id} --empty`, and start it"
            )
        return "This server can follow after the next leader change; see `zkd leader move --help`"
