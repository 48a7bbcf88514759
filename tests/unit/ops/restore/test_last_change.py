"""Where a deletion began among the changes of its subtree."""

from __future__ import annotations

import pytest

from tests.unit.server.admin.test_console_tree_logic import history
from zkd.ops.restore.last_change import beginning_of


@pytest.mark.parametrize(
    ("script", "first", "earliest"),
    [
        ("1-/a", 1, 1),
        ("1-/a/x 1-/a/y 1-/a", 1, 1),
        ("1-/a/x 2=/a/y 1-/a/y 1-/a", 1, 3),
        ("1-/a/x 1=/a/y 1-/a/y 1-/a", 3, 3),
        ("1-/a/x . 1-/a/y 1-/a", 3, 1),
        ("2-/a/x 1-/a/y 1-/a", 2, 1),
        ("1-/a/x 1-/a 2+/a 1-/a", 4, 4),
        ("1-/a/x 1e/a/lock 1-/a/lock 1-/a", 1, 1),
        ("2e/a/lock 2-/a/lock 1-/a", 3, 3),
    ],
)
def test_a_deletion_begins_with_its_sessions_consecutive_deletions(
    script: str, first: int, earliest: int
) -> None:
    changes = history(script)[::-1]
    found = beginning_of(changes[-1], changes)
    assert (found[0].zxid, found[1]) == (first, earliest)
