"""Earlier releases: the records of what they have stored (tests/vectors/folders), and their
sources from the repository's history."""

from __future__ import annotations

import json
import shutil
import subprocess
import tarfile
import tempfile
import tomllib
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.harness import wire
from tests.harness.trees import CONFIG, Tree, read_tree
from tests.harness.wire import RAW_STAT
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.testing.throwaway import Server
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import client_stat

FOLDERS = Path(__file__).parents[1] / "vectors" / "folders"
FIRST_WITH = {"history": (0, 2), "reconfig": (0, 2), "omit": (1, 0), "others' callers": (1, 0)}
"""The first release that stores each of these. Backups came with the history."""
LARGE, OMITTED = "/large", "/secret"
"""The znodes of a record that have a large value, and one that the members' histories omit."""
SPECIALS = {"/app/container": None, "/app/ttl": 3_600_000, "/brief": 3000}
"""A record's container, and its TTLs in ms. A child keeps the first two, whatever the date."""


def has(version: str, feature: str) -> bool:
    return tuple(map(int, version.split("."))) >= FIRST_WITH[feature]


def plain(tree: Tree) -> dict[str, Any]:
    """A tree in the form of a record: the data, the stat and the ACL of each path."""
    return {
        path: [None if node.data is None else node.data.hex(), list(node.stat), node.acl.hex()]
        for path, node in tree.items()
        if path != CONFIG
    }


def unpack_record(version: str, name: str, folder: Path) -> dict[str, Any]:
    """Unpack the directories whose names begin with `name`; what the server's clients have seen.
    tests/vectors/folders/record.py describes both."""
    with tarfile.open(FOLDERS / f"{version}.tar.xz") as archive:
        wanted = (one for one in archive if one.name.startswith((name, "seen.json")))
        archive.extractall(folder, wanted)
    servers = json.loads((folder / "seen.json").read_text())
    seen: dict[str, Any] = next(servers[one] for one in servers if one.startswith(name))
    for point in seen["points"]:
        for node in point["tree"].values():
            node[0] = seen["values"][node[0]]
    return seen


def unpack_data(name: str, target: Path) -> dict[str, Any]:
    """Put a data directory of the first release at `target`; the tree that its clients saw."""
    with tempfile.TemporaryDirectory() as folder:
        tree: dict[str, Any] = unpack_record("0.1.0", name, Path(folder))["points"][-1]["tree"]
        shutil.move(Path(folder, name, "data"), target)
    return tree


def tree_of(server: Server) -> dict[str, Any]:
    """The tree of a running server, in the form of a record."""
    return plain(read_tree((server.host, server.port)))


def stored_tree(data_dir: Path) -> dict[str, Any]:
    """The tree in the files of a stopped server, in the form of a record."""
    with closing(open_tree(data_dir, data_dir, cache_bytes=1 << 20)) as reader:
        return nodes_of(reader)


def nodes_of(reader: TreeReader) -> dict[str, Any]:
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


def missing() -> str | None:
    """Why the sources of earlier releases cannot be unpacked here, or None."""
    command = ["git", "-C", str(ROOT), "cat-file", "-e", f"{FIRST_RELEASE}^{{commit}}"]
    done = subprocess.run(command, capture_output=True, check=False)
    return "the repository lacks the earlier releases" if done.returncode else None
