"""Prefetching brings a znode's pages into memory, and none of its failures reaches the caller."""

from __future__ import annotations

import errno
import itertools
import os
import random
import resource
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.data_files import fill
from tests.unit.storage.cold_pages import ColdPages
from zkd.base.syscalls import PageCache
from zkd.storage import database
from zkd.storage.treefile import reader
from zkd.storage.treefile.descent import STEPS_MAX, Descent
from zkd.storage.treefile.prefetch import DEBT, FETCHES_MAX, Prefetcher
from zkd.storage.treefile.reader import TreeReader, open_tree

PATHS = [f"/{number:0100}" for number in range(300)]


@pytest.fixture(name="tree")
def _tree(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TreeReader]:
    tmp_path = tmp_path_factory.mktemp("tree")  # on a disk
    sizes = {"/": 0, "/zookeeper": 0, "/long": 60_000} | dict.fromkeys(PATHS, 3000)
    fill(tmp_path, [(path, bytes(size), bytes(68), None) for path, size in sizes.items()])
    with closing(open_tree(tmp_path, tmp_path, cache_bytes=0)) as tree:
        yield tree


@pytest.fixture(name="prefetcher")
def _prefetcher(tree: TreeReader) -> Prefetcher:
    tree.prefetch_with(prefetcher := Prefetcher())
    return prefetcher


@pytest.fixture(name="pages")
def _pages(monkeypatch: pytest.MonkeyPatch) -> ColdPages:
    return ColdPages(monkeypatch)


def test_the_disk_turns_prefetching_on_and_a_prefetched_znode_needs_no_disk(
    tree, prefetcher, monkeypatch
):
    def blocks() -> int:
        return resource.getrusage(resource.RUSAGE_THREAD).ru_inblock

    monkeypatch.setattr(reader, "SLOW_S", -1.0)
    fd = database.descriptor(tree.db, tree.path)
    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    before = blocks()
    tree.node(PATHS[0])
    if blocks() == before:
        pytest.skip("the temporary directory is on no disk")
    assert prefetcher.credit > 0
    paths = [*PATHS[::17], "/long"]
    prefetcher.fetch_all(paths)
    if prefetcher.credit <= 0:
        pytest.skip("the temporary directory's file system has no RWF_NOWAIT")
    prefetcher.note_slow_read(1.0)
    prefetcher.credit, before = 0, blocks()
    assert all(map(tree.node, paths))
    assert (blocks(), prefetcher.credit < 0) == (before, True)


def test_pages_are_read_in_parallel_within_the_bound(prefetcher, pages):
    prefetcher.fetch_all(PATHS)
    assert FETCHES_MAX // 2 < max(pages.rounds) <= FETCHES_MAX
    assert len(pages.rounds) < 12
    assert not any(map(prefetcher.begin, PATHS))


def test_a_rare_miss_does_not_double_the_lookups(prefetcher, pages):
    prefetcher.fetch_all(PATHS[:20])
    assert prefetcher.credit > 0
    prefetcher.fetch_all(PATHS[:20])
    assert prefetcher.credit <= 0


@pytest.mark.parametrize(
    ("wait_ms", "percent", "pays"),
    [(0.15, 5, False), (0.15, 60, True), (1, 1, False), (1, 20, True), (10, 100, True)],
)
def test_prefetching_is_on_only_while_the_waits_outweigh_it(
    prefetcher, pages, monkeypatch, wait_ms, percent, pays
):
    """A third of the waits are much longer, because the thread has also waited for a CPU."""
    usages = (resource.struct_rusage([-blocks] * 16) for blocks in itertools.count(1))
    monkeypatch.setattr(resource, "getrusage", lambda _: next(usages))
    prefetcher.fetch_all(PATHS[:1])
    cached, chance, prefetched = set(pages.present), random.Random(1), 0
    prefetcher.credit = -DEBT
    for _ in range(2000):
        misses = chance.randrange(100) < percent
        if prefetcher.credit > 0:
            prefetched += 1
            pages.present = set() if misses else set(cached)
            prefetcher.fetch_all(PATHS[:1])
        elif misses:
            prefetcher.note_slow_read(wait_ms / 1000 * chance.choice([1, 1, 30]))
        else:
            prefetcher.note_fast_read()
    assert prefetched > 1800 if pays else prefetched < 150


def test_lookups_that_need_no_disk_count_against_prefetching(tree, prefetcher, monkeypatch):
    monkeypatch.setattr(reader, "SLOW_S", float("inf"))
    assert all(map(tree.node, PATHS))
    assert prefetcher.credit == -DEBT


def test_the_pages_of_a_long_value_are_read_together(prefetcher, pages):
    prefetcher.fetch_all(["/long"])
    assert len(pages.rounds) < 8 < 15 < len(pages.present)


@pytest.mark.parametrize("seed", range(3))
def test_a_descent_finds_all_pages_that_sqlite_needs(tmp_path, pages, seed):
    chance = random.Random(seed)
    parents = ["/zookeeper", "/a", "/a-b", "/é" + "p" * 200]
    paths = [f"{chance.choice(parents)}/{n}{'ü' * chance.randrange(60)}" for n in range(1500)]
    sizes = [0, 100] * 20 + [3800, 3900, 4000, 5000, 8100, 20_000]
    nodes = [(path, chance.randbytes(chance.choice(sizes))) for path in ("/", *parents, *paths)]
    fill(tmp_path, [(path, data, bytes(68), None) for path, data in nodes])
    wanted = ["/", "/a/missing", *chance.sample(paths, 40)]
    with closing(open_tree(tmp_path, tmp_path, cache_bytes=0)) as tree:
        tree.prefetch_with(prefetcher := Prefetcher())
        prefetcher.fetch_all(wanted)
        for parent in ("/", "/a"):
            fetch = prefetcher.begin(parent, True)
            while fetch is not None and not prefetcher.advance(fetch, True):
                pass
        content, size = tree.path.read_bytes(), database.PAGE_BYTES
        assert len(pages.present) < len(content) // size // 3
        (copy := tmp_path / "copy.db").write_bytes(content)
        with closing(TreeReader(copy)) as sparse, copy.open("r+b") as file:
            for page in set(range(len(content) // size)) - pages.present:
                os.pwrite(file.fileno(), bytes(size), page * size)
            assert list(map(sparse.node, wanted)) == list(map(tree.node, wanted))
            assert all(sparse.children(path) == tree.children(path) for path in ("/", "/a"))


def test_a_descent_ends_whatever_the_pages_hold(tree):
    chance, content, size = random.Random(1), tree.path.read_bytes(), database.PAGE_BYTES
    pages = [content[at : at + size] for at in range(0, len(content), size)]
    pages = [page for page in pages if page[0] in (2, 5, 10)] + pages[-20:]
    for path in PATHS * 3:
        page = bytearray(chance.choice(pages))
        at = chance.choice([1, 8, chance.randrange(size)])
        page[at : at + 200] = chance.choice([chance.randbytes(200), b"\xff" * 200, b""])
        descent = Descent(path, True, 1, 1)
        for _ in range(STEPS_MAX if path == PATHS[0] else 3):
            descent.step(bytes(page))
            assert 0 <= descent.page < 1 << 31
        assert descent.page == 0 or descent.steps < STEPS_MAX


def test_a_closed_readers_descriptor_is_not_used(tree, prefetcher, pages):
    assert (fetch := prefetcher.begin(PATHS[0]))
    tree.close()
    assert prefetcher.advance(fetch)


def test_the_process_keeps_its_locks(tree, prefetcher):
    info = Path(f"/proc/self/fdinfo/{database.descriptor(tree.db, tree.path)}")
    prefetcher.fetch_all(PATHS[:2])
    tree.prefetch_with(prefetcher)
    assert "POSIX" in info.read_text()


def test_a_descriptor_of_another_file_is_refused(tree):
    with pytest.raises(OSError, match=str(errno.EBADF)):
        database.descriptor(tree.db, tree.path.parent)


def test_damage_is_left_to_the_reader(tree, prefetcher):
    with tree.path.open("r+b") as file:
        file.seek(database.PAGE_BYTES)
        file.write(b"\xff" * 100_000)
    assert prefetcher.begin(PATHS[0]) is None


def test_a_file_system_without_such_reads_turns_prefetching_off(prefetcher, monkeypatch):
    def refuse(*_: object) -> None:
        raise OSError(errno.EOPNOTSUPP, "")

    monkeypatch.setattr(PageCache, "read", refuse)
    prefetcher.credit = 1
    assert prefetcher.begin(PATHS[0]) is None
    assert prefetcher.credit <= 0
