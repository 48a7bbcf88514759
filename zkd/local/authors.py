"""Completes the authors of changes, or says why they are unknown."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from zkd.archive.changes import HistoryEntry
from zkd.config import Config


def with_authors(changes: Iterable[HistoryEntry], config: Config) -> Iterator[HistoryEntry]:
    """Yield the changes. Each one that a client has made has `caller` or `author_unknown`."""
    for change in changes:
        if change.caller is None and not change.by_server:
            change.author_unknown = "This server has not recorded the client."
        yield change
