"""Decides from its pages whether a tree file without a WAL is intact.

The conditions are those of `zkd check` (repair/check.py), which is several times slower, but names
each defect. SQLite checks the file's structure in a thread, while tallies.py checks the znodes.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Event
from typing import Any, Final, NamedTuple

import apsw

from zkd.base.system.files import open_descriptor
from zkd.storage.errors import TreeDamaged
from zkd.storage.treefile.btree import PageFile, Records
from zkd.storage.treefile.page_format import require
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.tallies import IndexTally, NodeTally, owner_hash
from zkd.tree.digest import MASK
from zkd.tree.ephemeral import CONTAINER_OWNER

CACHE_BYTES: Final = 1 << 20
STEPS: Final = 100_000
"""The number of SQLite's steps between two signs of life, at which its check can be ended."""
_STRUCTURE: Final = "PRAGMA quick_check(1);" + "".join(
    f"PRAGMA integrity_check({table});" for table in ("ephemeral", "special", "meta")
)
"""The checks of all pages, and of the order of all keys but those of the znodes."""
_OWNERS: Final = (
    f"SELECT owner, path, owner <> {CONTAINER_OWNER} FROM ephemeral"
    " UNION ALL SELECT owner, path, owner < 0 FROM special"
)
"""The query for all listed owners, with whether each may be in its table."""

PageProgress = Callable[[int, int], None]
"""A progress callback, which takes the number of pages done, and their total."""


def quiet(done: int, total: int) -> None:
    """Report no progress."""


def in_znodes(progress: Callable[[int, int], None], count: int) -> PageProgress:
    """Adapt a progress callback that counts the `count` znodes of a tree."""
    return lambda done, total: progress(count * done // total, count)


class VerifiedTree(NamedTuple):
    """What the verification has found in an intact tree file."""

    zxid: int
    znodes: int
    digest: int
    """The computed digest, also if the file records none."""
    longest: int
    """The size of the largest znode in bytes, with its path, stat and ACL."""


def verify_pages(
    path: Path, progress: PageProgress = quiet, *, wipes: bool = False
) -> VerifiedTree | None:
    """Verify a tree file that has no WAL. Returns None if it is damaged or of an earlier format.
    With `wipes`, deleted data in its used pages is overwritten. Raises OSError."""
    try:
        with (
            open_descriptor(path, (os.O_RDWR if wipes else os.O_RDONLY) | os.O_CLOEXEC) as fd,
            closing(TreeReader(path, cache_bytes=CACHE_BYTES)) as tree,
        ):
            nodes = _walk(tree.db, PageFile(fd, wipes, progress))
            digest = nodes.digest & MASK
            require((nodes.count + 1, nodes.data_bytes) == (tree.node_count, tree.data_bytes))
            require(tree.digest in (0, digest) and nodes.has_all_parents())
            require(nodes.owners == _listed_owners(tree.db))
            require(all(isinstance(timeout, int) for timeout in tree.sessions().values()))
            return VerifiedTree(tree.zxid, nodes.count, digest, nodes.longest)
    except ValueError, IndexError, OverflowError, apsw.Error, TreeDamaged:
        return None


def _walk(db: apsw.Connection, file: PageFile) -> NodeTally:
    """Check the structure, the znodes and their index, and return the totals of the znodes."""
    nodes, index = NodeTally(), IndexTally()
    tallies: dict[str, Records] = {"node": nodes, "path": index}
    roots: list[Any] = db.execute("SELECT name, rootpage FROM sqlite_schema").fetchall()
    stepped, is_over = Event(), False

    def on_steps() -> bool:
        stepped.set()
        return is_over

    db.set_progress_handler(on_steps, STEPS)
    with ThreadPoolExecutor(1) as pool:
        structure = pool.submit(lambda: set(db.execute(_STRUCTURE)))
        try:
            structure.add_done_callback(lambda _: stepped.set())
            for name, root in roots:
                require(isinstance(root, int))
                file.walk(root, tallies.get(name, Records()))
            while not structure.done():
                stepped.wait()
                stepped.clear()
                file.report()
        finally:
            is_over = True
    db.set_progress_handler(None)
    require(structure.result() == {("ok",)})
    require((nodes.count, nodes.keys) == (index.count, index.keys))
    return nodes


def _listed_owners(db: apsw.Connection) -> int:
    """Return `NodeTally.owners` according to the tables `ephemeral` and `special`."""
    total = 0
    rows: Any = db.execute(_OWNERS)
    for owner, path, is_in_place in rows:
        require(isinstance(owner, int) and isinstance(path, str) and is_in_place == 1)
        total += owner_hash(owner, path)
    return total
