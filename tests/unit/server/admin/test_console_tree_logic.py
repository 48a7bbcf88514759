"""The pure parts of the console's tree tools: orders, excerpts and the entries of an ACL."""

from __future__ import annotations

import gzip

import pytest

from zkd.server.admin.console import acl_edits, values
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.tree_routes import ListedChild, Order
from zkd.tree import stat as stats

ONE, TWO = "A" * 27 + "=", "B" * 27 + "="
CHILDREN = [
    ListedChild("n10", stats.of_new(1, 500, 0, 7)),
    ListedChild("n9", stats.of_new(3, 500, 0, 7)),
    ListedChild("n09", stats.of_new(4, 100, 0, 900)),
    ListedChild("a", stats.of_new(2, 500, 0, 0)),
    ListedChild("h10", None),
    ListedChild("h2", None),
]


@pytest.mark.parametrize("limit", [1, 4, 6])
@pytest.mark.parametrize(
    ("sort", "names"),
    [
        ("", "a h10 h2 n09 n10 n9"),
        ("-name", "n9 n10 n09 h2 h10 a"),
        ("number", "a h2 h10 n09 n9 n10"),
        ("-number", "n10 n9 n09 h10 h2 a"),
        ("time", "n09 n10 a n9 h2 h10"),
        ("-time", "n9 a n10 n09 h10 h2"),
        ("size", "a n9 n10 n09 h2 h10"),
        ("-size", "n09 n10 n9 a h10 h2"),
    ],
)
def test_the_pages_of_an_order_have_each_child_once(sort: str, names: str, limit: int) -> None:
    found, cursor = Order.parse(sort).page(CHILDREN, "", limit)
    while cursor:
        page, cursor = Order.parse(sort).page(CHILDREN, cursor, limit)
        assert page
        found += page
    assert [child.name for child in found] == names.split()


def test_a_number_may_have_more_digits_than_python_converts() -> None:
    names = ["9", "9" * 5000, "1" + "0" * 5000]
    page, _ = Order("number").page([ListedChild(name, None) for name in reversed(names)], "", 3)
    assert [child.name for child in page] == names


@pytest.mark.parametrize(
    ("data", "wanted", "parts"),
    [
        (b"host=DB-1\n", "db-", ("host=", "DB-", "1\n")),
        ("Maße: Straße 1".encode(), "strasse", ("Maße: ", "Straße", " 1")),
        (b"\xff\x00db", "db", ("\ufffd\0", "db", "")),
        (gzip.compress(b"a db", mtime=0), "db", ("a ", "db", "")),
        (b"aaaa", "(a+)+", None),
    ],
)
def test_an_excerpt_shows_the_match_as_it_is_written(
    data: bytes, wanted: str, parts: tuple[str, ...] | None
) -> None:
    found = values.excerpt(data, wanted)
    before, match, _ = parts or ("", "", "")
    place = {"start": len(before), "end": len(before + match)}
    assert found == (parts and {"text": "".join(parts)} | place)


def entries(id_: str, perms: str, *present: tuple[int, str], **more: object) -> list[str | None]:
    given = [{"scheme": "digest", "id": id_, "perms": perms} | more]
    before = [(bits, "digest", one) for bits, one in present]
    return [one[2] for one in acl_edits.entries(given, before, "hash of {}".format)]


def test_a_masked_hash_stands_for_the_present_one() -> None:
    assert entries("a:x", "rw", (1, f"a:{ONE}"), (1, f"b:{TWO}")) == [f"a:{ONE}"]
    assert entries("a:x", "w", (1, f"a:{ONE}"), (2, f"a:{TWO}")) == [f"a:{TWO}"]
    assert entries("a:odd", "r", (1, "a:odd")) == ["a:odd"]
    assert entries("a", "r", password="p") == ["hash of a:p"]


@pytest.mark.parametrize(
    ("id_", "perms", "more", "text"),
    [
        ("a:x", "rw", {}, "ACL"),
        ("new:x", "r", {}, "ACL"),
        ("new:hunter2", "r", {}, "USER:HASH"),
        ("new", "r", {}, "USER:HASH"),
        ("new:hunter2", "r", {"password": "hunter2"}, " ID"),
        (f"a:{ONE}", "rx", {}, "cdrwa"),
        ("\ud800", "r", {}, "Unicode"),
        ("a", "r", {"password": 1}, "`password`"),
    ],
)
def test_an_entry_is_refused_by_its_number(id_: str, perms: str, more: dict, text: str) -> None:
    with pytest.raises(ApiError, match=f"Entry 1: .*{text}") as refusal:
        entries(id_, perms, (1, f"a:{ONE}"), (2, f"a:{TWO}"), **more)
    assert "hunter2" not in str(refusal.value)


# -- the grouping of a subtree's changes into entries and pages ------------------------------------
