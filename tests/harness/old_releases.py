"""The directories that earlier releases have written (tests/vectors/folders), and their trees."""

from __future__ import annotations

import json
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.harness import wire
from tests.harness.raw_stat import RAW_STAT
from tests.harness.trees import CONFIG, read_tree
from zkd.storage.treefile.reader import open_tree
from zkd.testing.throwaway import Server
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import client_stat

FOLDERS = Path(__file__).parents[1] / "vectors" / "folders"


def unpacked(name: str, target: Path) -> dict[str, Any]:
    """Put the data directory of one archive at `target`; what its clients have seen."""
    with tarfile.open(FOLDERS / f"{name}.tar.xz") as archive:
        seen: dict[str, Any] = json.load(archive.extractfile("seen.json"))  # type: ignore[arg-type]
        if hasattr(tarfile, "data_filter"):  # Python 3.12, and later releases of 3.11
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(target.parent)
    (target.parent / "data").rename(target)
    return seen


def expected(seen: dict[str, Any]) -> dict[str, Any]:
    """The recorded tree."""
    return {path: node for path, node in seen["tree"].items() if path != CONFIG}


def tree_of(server: Server) -> dict[str, Any]:
    """The tree of a running server, in the form of `expected`."""
    return {
        path: [None if node.data is None else node.data.hex(), list(node.stat), node.acl.hex()]
        for path, node in read_tree((server.host, server.port)).items()
        if path != CONFIG
    }


def stored_tree(data_dir: Path) -> dict[str, Any]:
    """The tree in the files of a stopped server, in the form of `expected`."""
    with closing(open_tree(data_dir, data_dir, cache_bytes=1 << 20)) as reader:
        return {
            path: [
                None if data is None else data.hex(),
                list(RAW_STAT.unpack(client_stat(stat, TreeSettings()))),
                (acl or wire.acls(wire.OPEN)).hex(),
            ]
            for path, data, stat, acl in reader.nodes()
            if path != CONFIG
        }
