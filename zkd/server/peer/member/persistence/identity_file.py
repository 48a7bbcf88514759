"""Stores the ID of the ensemble that a member's data belongs to (zkd/storage/identity.py)."""

from __future__ import annotations

from pathlib import Path

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.storage import identity
from zkd.telemetry.logs import Log
from zkd.zab.outputs import SaveIdentity


class IdentityFile:
    """Reads and writes the ensemble identity, and keeps the last one in memory."""

    def __init__(self, data_dir: Path, log: Log) -> None:
        self._data_dir = data_dir
        self._log = log
        self._identity: EnsembleIdentity | None = None

    def read(self, *, blank: bool) -> EnsembleIdentity:
        """Read the ensemble identity from disk, or raise OperatorError. If the server is `blank`
        (it has neither a transaction nor an epoch), an ID left by a standalone start is dropped."""
        stored = identity.read(self._data_dir)
        self._identity = (
            EnsembleIdentity(floor=stored.floor) if blank and stored.settled else stored
        )
        return self._identity

    def current(self) -> EnsembleIdentity:
        """Return the ensemble identity, reading it from disk if needed. Raises OperatorError."""
        return self._identity or self.read(blank=False)

    def save(self, output: SaveIdentity) -> None:
        """Write the ensemble identity to disk. Raises OperatorError."""
        identity.write(self._data_dir, output.identity)
        self._identity = stored = output.identity
        self._log.info("member.identity", ensemble=stored.id, settled=stored.settled)
