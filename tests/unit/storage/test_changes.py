"""The net effect of transactions, and how much memory it is said to take."""

from __future__ import annotations

from zkd.storage.treefile.changes import Changes
from zkd.tree.effects import ACL, CHANGED, CREATED

STAT = bytes(68)


def bytes_after(*effects: tuple[object, ...]) -> int:
    changes = Changes()
    changes.effects(list(effects))
    return changes.bytes


def test_data_and_acls_count() -> None:
    """So that many large ones are flushed before they fill the memory."""
    empty = bytes_after((CREATED, "/a", STAT, b"", None))
    assert bytes_after((CREATED, "/a", STAT, b"x" * 700, b"y" * 5000)) == empty + 5700
    assert bytes_after((ACL, "/a", STAT, b"y" * 5000)) == empty + 5000


def test_what_was_replaced_counts_no_more() -> None:
    once = bytes_after((CREATED, "/a", STAT, b"x" * 700, b"y" * 5000))
    assert once == bytes_after(
        (CREATED, "/a", STAT, b"x" * 30, b"y" * 40),
        (ACL, "/a", STAT, b"y" * 9000),
        (CHANGED, "/a", STAT, b"x" * 700),
        (ACL, "/a", STAT, b"y" * 5000),
    )
    assert once == bytes_after(
        (CHANGED, "/a", STAT, b"x" * 700),
        (ACL, "/a", STAT, b"y" * 9000),
        (ACL, "/a", STAT, None),
        (ACL, "/a", STAT, b"y" * 5000),
    )
