"""zkd.telemetry.metrics.namespace_writes: writes by the first name of their path."""

from __future__ import annotations

from array import array
from typing import Any

import pytest

from zkd.telemetry.metrics import namespace_writes
from zkd.telemetry.metrics.instruments import Summary
from zkd.telemetry.metrics.namespace_writes import OTHER, NamespaceWrites
from zkd.tree import effects as fx


def txn(*effects: tuple[Any, ...]) -> tuple[Any, ...]:
    return (1, 0, 0, 0, 0, b"", list(effects), None)


def test_every_write_is_counted_and_nothing_else() -> None:
    counted = NamespaceWrites()
    counted.add(
        [
            txn((fx.SESSION, 0x1234, 4000)),
            txn((fx.CREATED, "/a/b", bytes(68), b"12", None), (fx.STAT, "/a", bytes(68))),
            txn((fx.CHANGED, "/a/b", bytes(68), b"123456")),
            txn((fx.CREATED, "/c", bytes(68), None, None), (fx.STAT, "/", bytes(68))),
            txn((fx.DELETED, "/a/b", 0), (fx.STAT, "/a", bytes(68))),
            txn((fx.CLOSED, 0x1234, 0)),
            txn(),
        ]
    )
    taken = counted.take()
    assert taken == {"a": [3, 20, 4, 10, 6, 10, 4], "c": [1, 2, 2, 2, 2]}
    assert counted.take() == {}


def test_names_beyond_the_limit_are_counted_together(monkeypatch: pytest.MonkeyPatch) -> None:
    counted = NamespaceWrites()
    names = namespace_writes.NAMES_MAX + 10
    counted.add([txn((fx.CHANGED, f"/{n:05d}", bytes(68), b"")) for n in range(names)])
    taken = counted.take()
    assert len(taken) == namespace_writes.NAMES_MAX + 1
    assert taken[OTHER][0] == 10


def test_a_summary_takes_sums_with_some_of_the_values() -> None:
    summary = Summary(4)
    summary.add_sum(3, 20, 4, 10, 6, 10, 4)
    summary.add_sum(100, 700, 3, 11, 7, 7)
    dumped = summary.dump()
    assert dumped is not None
    assert dumped[:4] == (103, 720, 3, 11)
    [(count, sample)] = dumped[4]
    assert count == 103
    assert set(array("q", sample)) <= {4, 6, 7, 10}
