"""Small tree files, their copies, and what they hold."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.wire import RAW_STAT
from zkd.storage.repair import check
from zkd.storage.treefile.copying import can_copy_pages, copy_pages
from zkd.storage.treefile.generation import GenerationWriter, NodeRow
from zkd.storage.treefile.reader import TreeReader
from zkd.tree import acl
from zkd.tree.ephemeral import CONTAINER_OWNER, ttl_owner
from zkd.tree.settings import TreeSettings

ACL = acl.encode([(1, "digest", "user:hash")])


def node(path: str, data: bytes | None = b"", owner: int = 0, acl: bytes | None = None) -> NodeRow:
    return path, data, RAW_STAT.pack(5, 6, 7, 8, 1, 0, 0, owner, 0, 0, 9), acl


def nodes() -> Iterator[NodeRow]:
    yield from (node("/", b"root"), node("/a", None), node("/é", b"value", acl=ACL))
    yield from (node("/a session", owner=17), node("/container", owner=CONTAINER_OWNER))
    yield from (node("/ttl", owner=ttl_owner(5)), node("/" + "long" * 400, b"x" * 9000))
    for number in range(100):
        yield node(f"/{'aé'[number % 2]}/{number * 37 % 100:040}", b"%d" % number)


def written(folder: Path, rows: Iterator[NodeRow]) -> Path:
    writer = GenerationWriter(folder, 1, bytes(16), TreeSettings())
    writer.nodes(rows)
    writer.sessions([(17, 4000), (1 << 60, 4000), (-5 << 56, 4000)])
    writer.finish(9)
    return writer.path


def copied(tree: Path) -> Path | None:
    copy = tree.with_name("copy")
    with closing(TreeReader(tree)) as reader:
        assert can_copy_pages(reader)
        verified = copy_pages(reader, copy, lambda db: None)
    assert copy.exists() == (verified is not None)
    return copy if verified else None


def content(path: Path) -> object:
    with closing(TreeReader(path)) as tree:
        return list(tree.nodes()), tree.sessions(), tree.specials(), tree.zxid, tree.digest


def findings_by_rows(path: Path) -> list[check.FileFinding]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(check, "verify_pages", lambda *_: None)
        return check.check_tree_file(path, None)
