"""Earlier releases: the data directories that they have written (tests/vectors/folders), and their
sources from the repository's history."""

from __future__ import annotations

import json
import subprocess
import tarfile
import tomllib
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.harness import wire
from tests.harness.trees import CONFIG, read_tree
from tests.harness.wire import RAW_STAT
from zkd.storage.treefile.reader import open_tree
from zkd.testing.throwaway import Server
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import client_stat

FOLDERS = Path(__file__).parents[1] / "vectors" / "folders"


def unpack_data(name: str, target: Path) -> dict[str, Any]:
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


ROOT = Path(__file__).resolve().parents[2]


def unpack_sources(release: str, folder: Path) -> Path:
    """The sources of an earlier release."""
    folder.mkdir()
    archive = subprocess.run(
        ["git", "-C", ROOT, "archive", release, "zkd", "plugins", "pyproject.toml"],
        capture_output=True,
        check=True,
    )
    subprocess.run(["tar", "x", "-C", folder], input=archive.stdout, check=True)
    register_plugins(folder)
    return folder


def register_plugins(sources: Path) -> None:
    """Hide the entry points of the installed release, which has more kinds of plugins."""
    project = tomllib.loads((sources / "pyproject.toml").read_text())["project"]
    installed = sources / "zkd_server-0.dist-info"
    installed.mkdir()
    (installed / "METADATA").write_text("Metadata-Version: 2.1\nName: zkd-server\nVersion: 0\n")
    with (installed / "entry_points.txt").open("w") as file:
        for group, entries in project["entry-points"].items():
            file.write(f"[{group}]\n")
            file.writelines(f"{name} = {module}\n" for name, module in entries.items())


FIRST_RELEASE = "4caec1a"
"""The first version of storage format 1: docs/development/storage-formats.md."""


def lacks_history() -> bool:
    """Whether the repository's history lacks the first release."""
    command = ["git", "-C", str(ROOT), "cat-file", "-e", f"{FIRST_RELEASE}^{{commit}}"]
    return subprocess.run(command, capture_output=True, check=False).returncode != 0
