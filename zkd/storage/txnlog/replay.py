"""The interface by which the engine computes the effects of transactions in the log."""

from __future__ import annotations

from collections.abc import Callable

from zkd.storage.repair.recovery import EffectsOf
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.effects import Effect
from zkd.tree.state import TreeState

REPLAY_CACHE_BYTES = 16 << 20
"""Nodes kept while the log is replayed."""


def replayer(settings: StorageSettings) -> EffectsOf:
    """Return the `effects_of` for an `Engine`: the tree's own rules over the tree on disk."""

    def over(reader: TreeReader) -> Callable[[bytes], list[Effect]]:
        return TreeState(reader, cache_bytes=REPLAY_CACHE_BYTES, settings=settings.tree).apply

    return over
