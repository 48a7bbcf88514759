"""What a backup does after the command backup.put was edited.

The text of a command does not show whether it reaches the same place as an earlier command. Only
backup.name says so. Without that key, an edited command is a new destination.
"""

from __future__ import annotations

from dataclasses import dataclass

from zkd.backup.destination import Destination
from zkd.backup.state import State, name_for
from zkd.config import Config


@dataclass(frozen=True, slots=True)
class EditedCommands:
    """The methods raise OperatorError and OSError. The caller holds the destination's lock."""

    config: Config
    destination: Destination

    def adopt_unnamed(self) -> None:
        """Give a named destination the files that its command has sent without the name."""
        state = self.destination.state
        unnamed = State(self.config.data_dir, self._command)
        if self.config.backup_name and unnamed.name != state.name and unnamed.folder.is_dir():
            with unnamed.locked(self.destination.store.where):
                state.absorb(unnamed)

    def needs_snapshot(self) -> bool:
        """Whether nothing shows that a snapshot is where the present command writes."""
        config = self.config
        if not config.backup_name or config.backup_list:
            return False
        return self.destination.state.command() != self._command

    def record_good_round(self) -> None:
        """Record that the present command has a snapshot."""
        if self.needs_snapshot():
            self.destination.state.record_command(self._command)

    def warnings(self) -> list[str]:
        """Before the first file of a command: a text for each earlier command whose files would be
        forgotten if both reach the same place."""
        state = self.destination.state
        if not self.destination.spools or state.sent():
            return []
        return [
            f"warning: this server has not used this backup.put before; the {len(sent)} files that "
            "another command has sent are not continued or removed\n"
            f"  if both commands reach the same destination, set backup.name={other.name}"
            for other in state.others()
            if (sent := other.sent()) and (not self.config.backup_list or other.unsent())
        ]

    @property
    def _command(self) -> str:
        return name_for(self.config.backup_put)
