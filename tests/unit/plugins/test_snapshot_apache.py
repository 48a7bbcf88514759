"""Apache ZooKeeper's snapshot format as a plugin: round trips, damage."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from plugins.test_snapshot_zkd import NODES, SESSION, ZXID, Source, stat

import zkd_snapshot_apache as plugin
from tests.harness.errors import raises
from zkd.base.errors import OperatorError
from zkd.plugins.api import SnapshotFormat, SnapshotNode
from zkd.storage.apache.snapshot_file import GZIP_MAGIC, is_snapshot
from zkd.storage.snapshots.snapshot import opened
from zkd.tree import acl as acls
from zkd.tree.settings import TreeSettings


def form(method: str = "", **config: str) -> SnapshotFormat:
    (found,) = plugin.zkd_snapshot_formats({"snapshot.compression.method": method, **config})
    return found


@pytest.mark.parametrize("method", ["", "gz", "snappy"])
def test_what_is_written_is_read_again(method: str, tmp_path: Path) -> None:
    """Whatever the file is called: a temporary name says nothing."""
    path = tmp_path / "anything"
    form(method).write(Source(), path)
    assert form().verify(path) == ZXID
    source = form().read(path)
    assert source.sessions() == {SESSION: 4000}
    found = {node.path: node for node in source.nodes()}
    assert found.keys() == {node.path for node in NODES}
    for node in NODES:
        assert (found[node.path].data, found[node.path].acl) == (node.data, node.acl)
        assert found[node.path].stat[:56] == node.stat[:56]
    assert (source.zxid, source.digest) == (ZXID, Source().digest)
    assert is_snapshot(path)


def test_the_order_in_which_acls_are_found_does_not_matter(tmp_path: Path) -> None:
    """It is that of a set, another one in each process."""
    lists = [acls.encode([(1, "digest", name)]) for name in "abcdefgh"]
    nodes = tuple(SnapshotNode(f"/{n}", b"", stat(), acl) for n, acl in enumerate(lists))

    class Shuffled(Source):
        def __init__(self, order: list[bytes]) -> None:
            super().__init__((NODES[0], *nodes))
            self.order = order

        def acls(self) -> Any:
            return self.order

    written = set()
    for n, order in enumerate((lists, lists[::-1])):
        form().write(Shuffled(order), tmp_path / str(n))
        written.add((tmp_path / str(n)).read_bytes())
    assert len(written) == 1


def test_packing_packs(tmp_path: Path) -> None:
    sizes = {}
    for method in ("", "gz", "snappy"):
        path = tmp_path / f"snapshot.5{form(method).suffix}"
        form(method).write(Source(), path)
        sizes[method] = path.stat().st_size
    assert sizes["gz"] < sizes[""]
    assert sizes["snappy"] < sizes[""]


def test_damage_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "snapshot.5"
    form().write(Source(), path)
    whole = path.read_bytes()
    for at in range(0, len(whole), 7):
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 0x10]) + whole[at + 1 :])
        with pytest.raises(ValueError, match=r"snapshot\.5"):
            form().verify(path)
    path.write_bytes(GZIP_MAGIC + whole)
    with raises(ValueError, "Unknown compression method"):
        form().read(path)
    assert not is_snapshot(path)


def test_without_the_last_section_the_name_says_the_zxid(tmp_path: Path) -> None:
    path = tmp_path / f"snapshot.{ZXID:x}.gz"
    form("gz", **{"serializeLastProcessedZxid.enabled": "false"}).write(Source(), path)
    assert form().verify(path) == ZXID
    with opened(path, tmp_path, TreeSettings(extended_types_enabled=True)) as reader:
        assert reader.zxid == ZXID
        assert reader.node("/a/b") is not None
    path = path.rename(tmp_path / "other")
    with pytest.raises(OperatorError, match="zxid"), opened(path, tmp_path):
        pass
    assert [one.name for one in tmp_path.iterdir()] == ["other"]
