"""The writers of large values notice a lost write and damaged data."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from tests.faults.chaos.history import Kind, Op, State
from tests.faults.nemesis.small import SmallMachines, _value

KNOWN, OTHER = _value(1, 20), _value(2, 20)


@pytest.mark.parametrize(
    ("version", "value", "is_right"),
    [
        (5, KNOWN, True),
        (6, OTHER, True),
        (4, OTHER, False),
        (5, OTHER, False),
        (6, OTHER[:-1], False),
    ],
    ids=["acknowledged", "unanswered", "lost", "replaced", "damaged"],
)
def test_a_read_is_compared_with_the_last_write(version: int, value: str, is_right: bool) -> None:
    machines = SmallMachines(Mock(budgets={}), 1)
    read = Op(0, 1, Kind.GET, "/a", 1, returned=2, states=(State("/a", value, 9, version),))
    asyncio.run(machines._read(Mock(get=AsyncMock(return_value=read)), "/a", 5, KNOWN))
    assert [check for check, _ in machines.violations([])] == ([] if is_right else ["registers"])
