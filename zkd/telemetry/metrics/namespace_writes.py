"""Counts writes by top-level znode. This runs for every transaction, on the hot path.

Source: `DataTree.updateWriteStat`.
"""

from __future__ import annotations

from typing import Final

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import EFFECTS
from zkd.base.pieces import Data
from zkd.tree.effects import CHANGED, DATA, DELETED, KIND, PATH, Effect

Sums = list[int]
"""[writes, their bytes, the least, the greatest, some of them ...]"""
SUMS_MAX: Final = 12
NAMES_MAX: Final = 1000
"""How many names are counted separately between two readings; the rest is counted under OTHER."""
OTHER: Final = "_other"


class NamespaceWrites:
    """What has been written since the last `take`."""

    __slots__ = ("_sums",)

    def __init__(self) -> None:
        self._sums: dict[str, Sums] = {}

    def add(self, txns: list[Txn]) -> int:
        """Count the creates, deletes and changes of data in `txns`, and return their number."""
        writes = 0
        sums = self._sums
        prefix = ""
        found: Sums = []
        count = total = least = most = 0  # what `found` lacks; numbers in a list are slower
        for txn in txns:
            effects: list[Effect] = txn[EFFECTS]
            for effect in effects:
                kind: int = effect[KIND]
                if kind > CHANGED:
                    continue
                writes += 1
                path: str = effect[PATH]
                if len(path) < 2:
                    continue
                size = len(path)
                if kind != DELETED:
                    data: Data = effect[DATA]
                    if data is not None:
                        size += len(data)
                if not count or not path.startswith(prefix):  # mostly as the one before
                    if count:
                        _note(found, count, total, least, most)
                    end = path.find("/", 1)
                    name = path[1:] if end < 0 else path[1:end]
                    prefix = path + "/" if end < 0 else path[: end + 1]
                    if name not in sums and len(sums) >= NAMES_MAX:
                        name = OTHER
                    if name not in sums:
                        sums[name] = [0, 0, size, size]
                    found = sums[name]
                    count = total = 0
                    least = most = size
                count += 1
                total += size
                if size < least:
                    least = size
                elif size > most:
                    most = size
                if len(found) < SUMS_MAX:
                    found.append(size)
        if count:
            _note(found, count, total, least, most)
        return writes

    def take(self) -> dict[str, Sums]:
        """Everything counted, by name; from here on it counts anew."""
        sums, self._sums = self._sums, {}
        return sums


def _note(sums: Sums, count: int, total: int, least: int, most: int) -> None:
    """Add some writes of which this is known."""
    sums[0] += count
    sums[1] += total
    sums[2] = min(sums[2], least)
    sums[3] = max(sums[3], most)
