"""What `zkd du` adds up."""

from __future__ import annotations

from zkd.ops.client.subtree.usage import LISTING_BYTES, Usage, Usages


def test_znodes_count_for_all_that_are_above_them() -> None:
    usages = Usages("/app", 1)
    for path, size in (("/app", 1), ("/app/a", 10), ("/app/a/b/c", 100), ("/app/z", 500)):
        usages.add(path, size)
    usages.listed("/app/a/b", ["c"])
    assert usages.sorted() == [
        Usage("/app", 4, 611, LISTING_BYTES + 5),
        Usage("/app/z", 1, 500, 0),
        Usage("/app/a", 2, 110, LISTING_BYTES + 5),
    ]


def test_from_the_root_and_deeper() -> None:
    usages = Usages("/", 2)
    for path in ("/", "/a", "/a/b", "/a/b/c"):
        usages.add(path, 1)
    assert {row.path: row.znodes for row in usages.sorted()} == {"/": 4, "/a": 3, "/a/b": 2}
