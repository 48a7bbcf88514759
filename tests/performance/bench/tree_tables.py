"""What a znode costs in tree-N.db, in each storage format.

Size of the file; CPU time to read a znode that SQLite has not cached, without and with mmap_size;
CPU time and WAL of a flushed change. CPU time, so a busy machine disturbs little.
"""

from __future__ import annotations

import os
import random
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.harness.wire import RAW_STAT
from tests.runner import CommandLine, run_program
from zkd.storage import database, formats
from zkd.storage.treefile.counters import TopCounters
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.noderows import NodeRows
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import FRESH_NODES
from zkd.tree.effects import CHANGED, STAT, Effect
from zkd.tree.settings import TreeSettings

SIZES = ((0, 200_000), (100, 200_000), (1000, 100_000), (10_000, 10_000), (100_000, 1000))
"""Bytes of data, and how many znodes have them."""
CACHE_BYTES = 4 << 20
FLUSHED = 2000
CHANGES = 10_000
ATTEMPTS = 3


def cpu_us(action: Callable[[], object], count: int) -> float:
    began = time.process_time()
    action()
    return (time.process_time() - began) / count * 1e6


def stat(zxid: int, size: int, children: int = 0) -> bytes:
    return RAW_STAT.pack(1, zxid, 1, 2, 3, 4, 0, 0, size, children, 1)


class Tree:
    """A file with `count` znodes of `size` bytes, a thousand in each folder."""

    def __init__(self, folder: Path, size: int, count: int) -> None:
        self.size = size
        self.paths = [f"/bench/{i // 1000:03d}/{i % 1000:04d}" for i in range(count)]
        self.random = os.urandom(size + count)
        writer = GenerationWriter(folder, 1, bytes(16), TreeSettings())
        writer.nodes(self._nodes())
        writer.finish(1)
        self.path = writer.path
        self.some = random.Random(1).sample(self.paths, min(CHANGES, count))

    def _nodes(self) -> Iterator[tuple[str, bytes | None, bytes, bytes | None]]:
        yield from FRESH_NODES
        yield "/bench", b"", stat(1, 0), None
        for i, path in enumerate(self.paths):
            if i % 1000 == 0:
                yield path.rpartition("/")[0], b"", stat(1, 0), None
            yield path, self.random[i : i + self.size], stat(1, self.size), None

    def read_us(self, mmap_bytes: int) -> float:
        """The least of some attempts, each with an empty cache."""
        return min(self._read_us(mmap_bytes) for _ in range(ATTEMPTS))

    def _read_us(self, mmap_bytes: int) -> float:
        reader = TreeReader(self.path, cache_bytes=CACHE_BYTES)
        reader.db.pragma("mmap_size", mmap_bytes)

        def read() -> None:
            for path in self.some:
                reader.node(path)

        try:
            return cpu_us(read, len(self.some))
        finally:
            reader.close()

    def change(self, kind: int) -> tuple[float, int]:
        """CPU time in µs and bytes of the WAL for one of many changes that are flushed together."""
        db = database.open_writer(self.path, synchronous="OFF", cache_bytes=2 * CACHE_BYTES)
        rows = NodeRows(db, TopCounters("[1000, []]"))
        zxid = 10 + kind
        changes: list[Effect] = [(kind, path, stat(zxid, self.size)) for path in self.some]
        if kind == CHANGED:
            changes = [
                (*change, self.random[i + 7 :][: self.size]) for i, change in enumerate(changes)
            ]

        def flush() -> None:
            for at in range(0, len(changes), FLUSHED):
                with db:
                    flushed = sorted(changes[at : at + FLUSHED], key=lambda change: change[1])
                    for part in range(0, FLUSHED, 24):
                        if some := flushed[part : part + 24]:
                            rows.write(some, zxid)

        try:
            took_us = cpu_us(flush, len(changes))
            wal = database.wal_path(self.path).stat().st_size // len(changes)
        finally:
            db.close()
        return took_us, wal


def main(command: CommandLine) -> bool:
    command.parse_args()
    print("  data format  file MB  read us  with mmap  stat us    WAL B  data us    WAL B")
    for size, count in SIZES:
        for form in formats.TREES:
            formats.TREE = form  # type: ignore[misc]
            with tempfile.TemporaryDirectory(prefix="tree-tables-") as folder:
                tree = Tree(Path(folder), size, count)
                megabytes = tree.path.stat().st_size / 1e6
                reads = tree.read_us(0), tree.read_us(1 << 40)
                changes = (*tree.change(STAT), *tree.change(CHANGED))
            print(
                f"{size:6} {form:6} {megabytes:8.0f} {reads[0]:8.1f} {reads[1]:10.1f}"
                " {:8.1f} {:8} {:8.1f} {:8}".format(*changes),
                flush=True,
            )
    return True


if __name__ == "__main__":
    run_program(main)
