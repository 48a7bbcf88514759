"""Page copies of many records, of large files and with many defects: the slow tests."""

from __future__ import annotations

import random
import tracemalloc
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from tests.harness.variants import in_suite
from tests.unit.storage.page_copy_support import (
    content,
    copied,
    findings_by_rows,
    node,
    nodes,
    written,
)
from zkd.storage.database import PAGE_BYTES
from zkd.storage.treefile.copying import as_generation
from zkd.storage.treefile.verification import verify_pages
from zkd.tree.ephemeral import ttl_owner
from zkd.tree.settings import TreeSettings


def test_records_of_any_length_are_read(tmp_path: Path) -> None:
    sizes = [*range(300), *range(3950, 4000), *range(8040, 8090), 100_000]
    names = (node("/" + "n" * size) for size in range(980, 1010))
    tree = written(tmp_path, iter([*names, *(node(f"/{n}", b"\xff" * n) for n in sizes)]))
    copy = copied(tree)
    assert copy
    assert content(copy) == content(tree)


@pytest.mark.suite("scale")
def test_a_file_beyond_the_lock_page_at_one_gigabyte_is_copied(tmp_path: Path) -> None:
    tree = written(tmp_path, (node(f"/{number}", bytes(1 << 20)) for number in range(1030)))
    copy = copied(tree)
    tree.unlink()
    assert copy
    copy.unlink()


@pytest.mark.parametrize("flips", [100, in_suite("faults", 1500)])
def test_pages_pass_only_if_the_check_of_rows_finds_nothing(tmp_path: Path, flips: int) -> None:
    tree = written(tmp_path, nodes())
    intact, chance = tree.read_bytes(), random.Random(flips)
    heads = [page + at for page in range(0, len(intact), PAGE_BYTES) for at in range(20)]
    used = [at for at, byte in enumerate(intact) if byte and byte not in b"x0"]
    for _ in range(flips):
        raw, at = bytearray(intact), chance.choice(chance.choice([heads, used]))
        raw[at] ^= 1 << chance.randrange(8)
        tree.write_bytes(raw)
        assert not (verify_pages(tree) and findings_by_rows(tree)), (at, raw[at])


def test_a_copy_does_not_hold_all_ttl_znodes_in_memory(tmp_path: Path) -> None:
    owners = ttl_owner(5), -5 << 56
    tree = written(tmp_path, (node(f"/{n:0500}", owner=owners[n % 2]) for n in range(2000)))
    with closing(apsw.Connection(str(tree))) as db, db:
        tracemalloc.start()
        try:
            as_generation(2, bytes(16), TreeSettings())(db)
            assert tracemalloc.get_traced_memory()[1] < 200_000
        finally:
            tracemalloc.stop()
