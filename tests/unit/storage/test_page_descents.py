"""A descent visits the pages that SQLite reads for a znode. test_prefetch.py adds the disk."""

from __future__ import annotations

import random
from contextlib import closing

import apsw
import pytest

from zkd.storage import formats
from zkd.storage.database import PAGE_BYTES
from zkd.storage.treefile import schema
from zkd.storage.treefile.descent import (
    LISTING_STEPS,
    OVERFLOW_BYTES,
    PATH_MAX,
    STEPS_MAX,
    Descent,
    is_interior,
)


class Tree:
    """The pages of a tree with these paths and sizes of data. `dbstat` says where each row is."""

    def __init__(self, sizes, first_row=1):
        with closing(apsw.Connection(":memory:")) as db:
            db.execute(f"PRAGMA page_size = {PAGE_BYTES}; {formats.TREES[formats.TREE].tables}")
            put = "INSERT INTO node(rowid, parent, name, stat, stat_sum, data) VALUES(?,?,?,0,0,?)"
            with db:
                for row, (path, size) in enumerate(sizes.items(), first_row):
                    db.execute(put, (row, *schema.split(path), b"x" * size))
            self.content = db.serialize("main")
            self.index = self._places(db, "path", sorted(sizes, key=schema.split))
            self.table = self._places(db, "node", list(sizes))
        self.roots = self.index["root"][0], self.table["root"][0]

    def _places(self, db, name, paths):
        """Return the pages from the root to each path's record, with a row's overflow pages."""
        find = "SELECT path, pageno, pagetype, ncell FROM dbstat WHERE name = ?"
        pages = {place: rest for place, *rest in db.execute(find, (name,))}
        keys, ways = iter(paths), {"root": pages["/"][:1]}

        def visit(place, above):
            number, kind, cells = pages[place]
            for cell in range(cells + (kind == "internal")):
                here = f"{place}{cell:03x}"
                if kind == "internal":
                    visit(here + "/", [*above, number])
                if cell < cells and (kind == "leaf" or name == "path"):
                    more = [page[0] for at, page in pages.items() if at.startswith(here + "+")]
                    ways[next(keys)] = [*above, number, *more]

        visit("/", [])
        return ways

    def page(self, number):
        return self.content[(number - 1) * PAGE_BYTES : number * PAGE_BYTES]

    def visited(self, path, lists=False):
        descent, numbers = Descent(path, lists, *self.roots), []
        while descent.page:
            numbers.append(descent.page)
            descent.step(self.page(descent.page))
        return numbers

    def way(self, path):
        return self.index[path] + self.table[path]


def family(children, parents=("", "/a", "/a/b", "/é")):
    """Return paths in random order, with names so long that an index page has about ten."""
    paths = [f"{parent}/{n:03}{'n' * 400}" for parent in parents for n in range(children)]
    paths += [parent or "/" for parent in parents]
    return random.Random(1).sample(paths, len(paths))


# Trees are never changed, so all tests share them.
SIZES = [0] * 12 + [1000, 3000, 5000, 13_000]
PATHS = family(35)
TREE = Tree({path: SIZES[n % len(SIZES)] for n, path in enumerate(PATHS)}, first_row=100)
CHILDREN = [path for path in family(400, ["/a"]) if path != "/a"]
WIDE = Tree(dict.fromkeys(["/a", *CHILDREN], 0))


def test_a_descent_visits_exactly_the_pages_of_a_znode():
    assert max(len(way) for way in TREE.index.values()) == 3
    for path in PATHS:
        assert TREE.visited(path) == TREE.way(path)


def test_a_row_is_followed_through_its_overflow_pages_at_each_limit():
    sizes = [limit + near for limit in (4050, 4570, 8142) for near in range(-12, 12)]
    tree = Tree({f"/{size}": size for size in sizes})
    for size in sizes:
        assert tree.visited(f"/{size}") == tree.way(f"/{size}")


def test_the_rest_of_a_row_is_announced_so_that_its_pages_can_be_read_together():
    tree = Tree({"/a": 13_000})
    descent, announced = Descent("/a", False, *tree.roots), []
    while descent.page:
        announced.append(-(-descent.overflow // OVERFLOW_BYTES))
        assert descent.is_awaited is False
        descent.is_awaited = True
        descent.step(tree.page(descent.page))
    assert announced == [0, 0, 3, 2, 1]


def test_a_missing_znode_ends_the_descent_at_a_leaf_of_the_index():
    for path in PATHS[:30]:
        if len(TREE.index[path]) == 3:
            assert TREE.visited(path + "!", lists=True) == TREE.index[path]


def test_a_missing_row_ends_the_descent_at_a_leaf_of_the_table():
    tree = Tree({"/a": 0})
    other = Tree({"/a": 0}, first_row=2)
    descent = Descent("/a", True, *tree.roots)
    descent.step(tree.page(descent.page))
    descent.step(other.page(descent.page))
    assert descent.page == 0


@pytest.mark.parametrize("parent", ["/", "/a", "/a/b", "/é"])
def test_a_listing_visits_the_pages_of_the_childrens_names_and_few_others(parent):
    children = [path for path in PATHS if path != "/" and (schema.split(path)[0] or "/") == parent]
    visited, way = TREE.visited(parent, lists=True), TREE.way(parent)
    assert visited[: len(way)] == way
    listed, needed = visited[len(way) :], {page for path in children for page in TREE.index[path]}
    assert needed <= set(listed)
    assert len(set(listed) - needed) <= 2
    leaves = [page for page in listed if not is_interior(TREE.page(page))]
    assert len(leaves) == len(set(leaves))


def test_a_listing_continues_after_a_name_of_one_letter():
    parent = "/" + "p" * 400
    children = [f"{parent}/{letter}" for letter in "abcdefghijklmnopqrstuvwxyz"]
    tree = Tree(dict.fromkeys([parent, *children], 0))
    assert {tree.index[path][-1] for path in children} <= set(tree.visited(parent, lists=True))


def test_a_listing_follows_a_row_with_overflow_pages_and_ends_without_children():
    tree = Tree({"/a": 5000})
    assert tree.visited("/a", lists=True) == tree.way("/a") + tree.index["/a"]


def test_only_the_first_names_of_a_long_listing_are_fetched():
    assert LISTING_STEPS <= len(WIDE.visited("/a", lists=True)) < LISTING_STEPS + 3


def test_a_path_that_may_continue_in_an_overflow_page_is_not_fetched():
    longest = "/" + "n" * (PATH_MAX - 1)
    tree = Tree({longest: 0, longest + "n": 0})
    assert tree.visited(longest) == tree.way(longest)
    assert tree.visited(longest + "n") == []


def interior(child):
    return b"\5" + bytes(7) + child.to_bytes(4, "big", signed=True)


@pytest.mark.parametrize("page", [b"", b"\7" * 20, b"\2\0\0\xff\xff", interior(-5)])
def test_a_malformed_page_ends_the_descent(page):
    (descent := Descent("/a", False, 1, 1)).step(page)
    assert descent.page == 0


def test_a_cycle_of_pages_ends():
    descent, steps = Descent("/a", False, 1, 1), 0
    while descent.page:
        descent.step(interior(1))
        steps += 1
    assert steps == STEPS_MAX


def test_only_pages_with_children_count_as_interior():
    ways = [way for path in PATHS for way in (TREE.index[path], TREE.table[path][:2])]
    assert all(is_interior(TREE.page(way[0])) for way in ways)
    assert not any(is_interior(TREE.page(TREE.table[path][1])) for path in PATHS)
    assert not is_interior(b"")
