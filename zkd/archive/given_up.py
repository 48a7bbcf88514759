"""What histories and backups know of the data that a restore gives up."""

from __future__ import annotations

from dataclasses import replace

from zkd.archive.history import History
from zkd.archive.store import Store
from zkd.archive.timeline import timelines
from zkd.storage.renewal import Renewal


def with_archive(renewal: Renewal, store: Store) -> Renewal:
    """A renewal that also knows the zxids and identities in a store. Raises OperatorError."""
    history = History(timelines(store), store.where)
    return replace(
        renewal,
        highest_zxid=max(renewal.highest_zxid, history.highest_zxid()),
        archived=(*renewal.archived, *(one.ensemble for one in history.timelines)),
    )
