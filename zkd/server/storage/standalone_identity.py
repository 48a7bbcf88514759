"""The identity of a standalone server's data, which cannot come from an election."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from zkd.base.errors import OperatorError
from zkd.config import remembered
from zkd.storage import identity
from zkd.storage.files import MEMBERS_NAME

if TYPE_CHECKING:
    from zkd.base.ensemble_identity import EnsembleIdentity
    from zkd.config import Config
    from zkd.telemetry.logs import Log


def seal_before_fork(config: Config) -> None:
    """Complete the history of a member's data: the fork begins a new timeline. This process must
    not have the databases open."""
    with suppress(OperatorError):  # `settle` reports it
        if _is_of_member(config.data_dir, identity.read(config.data_dir)):
            from zkd.ops.snapshots.origin import seal_history

            seal_history(config)


def _is_of_member(data_dir: Path, found: EnsembleIdentity) -> bool:
    kept = remembered.read(data_dir)
    return found.settled and kept is not None and len(kept.active.voters()) > 1


def settle(data_dir: Path, epoch: int, log: Log) -> None:
    """Give the data an ID. Data of a member become a fork, because the other members continue
    under the old ID with the same zxids. `epoch`: the highest that the data know.

    The server also starts if the disk is too full for that, and tries again at its next start.
    Raises OperatorError if the identity is damaged."""
    before = identity.read(data_dir)
    try:
        if _is_of_member(data_dir, before):
            identity.write(data_dir, before.forked(epoch))
            (data_dir / MEMBERS_NAME).unlink()
            log.warning("storage.forked", original=before.id)
        identity.settle(data_dir)
    except OperatorError as error:
        log.warning("storage.note", note=str(error))
