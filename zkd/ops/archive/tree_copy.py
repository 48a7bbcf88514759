"""Copies a server's tree file for a history or a backup, and verifies the copy."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path
from typing import Final

import apsw

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.config.omission import Omission
from zkd.ops.archive.omitted_files import copy_without_values
from zkd.ops.archive.segment import now_ms
from zkd.storage import database, identity
from zkd.storage.treefile.copying import copy_pages
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import TreeMeta, put_meta
from zkd.storage.treefile.verification import PageProgress

CACHE_BYTES: Final = 1 << 20


def copy_tree(
    source: Path, copy: Path, ensemble: EnsembleIdentity, omission: Omission, progress: PageProgress
) -> tuple[TreeMeta, int]:
    """Copy a tree without its omitted values, and return the copy's `meta` and its Unix time in ms.
    Raises TreeDamaged, OSError and apsw errors."""
    time_ms = 0

    def stamp(db: apsw.Connection) -> None:
        nonlocal time_ms
        time_ms = now_ms()
        put_meta(db, {"taken_ms": time_ms, identity.META_KEY: ensemble.text()})

    if not omission:
        with closing(TreeReader(source, cache_bytes=CACHE_BYTES)) as tree:
            meta = TreeMeta.read(tree.db, source)
            _create(copy)

            def release_and_stamp(db: apsw.Connection) -> None:
                tree.close()  # the server can reuse its WAL during the verification
                stamp(db)

            if copy_pages(tree, copy, release_and_stamp, progress):
                return meta, time_ms
    _copy_rows(source, copy, omission)
    with database.writing(apsw.Connection(str(copy))) as db:
        db.pragma("synchronous", "off")
        stamp(db)
    with closing(TreeReader(copy, cache_bytes=CACHE_BYTES, may_lack_values=True)) as tree:
        tree.verify()
        return TreeMeta.read(tree.db, copy, may_lack_values=True), time_ms


def _create(copy: Path) -> None:
    remove_tree(copy)
    os.close(os.open(copy, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))


def _copy_rows(source: Path, copy: Path, omission: Omission) -> None:
    _create(copy)
    with closing(database.open_reader(source, CACHE_BYTES)) as db:
        if omission:
            copy_without_values(db, copy, omission)
        else:
            db.pragma("query_only", False)
            db.pragma("synchronous", "off")
            db.execute("VACUUM INTO ?", (str(copy),))
