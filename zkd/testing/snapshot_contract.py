"""The contract test for snapshot formats. docs/plugins.md has an example."""

from __future__ import annotations

import random
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.plugins.api import AclEntry, SnapshotFormat, SnapshotNode, SnapshotSource, ZnodeStat
from zkd.plugins.guard import Limited, described
from zkd.testing import contract
from zkd.testing.recording import write_every_kind
from zkd.tree.digest import MASK, node_digest

SESSIONS: Final = {0x0100_0000_0000_0001: 4000, -0x7000_0000_0000_0001: 30_000}
"""The IDs that a server with an ID above 127 assigns are negative."""
OPEN: Final = (AclEntry("world", "anyone", 31),)
CLOSED: Final = (AclEntry("digest", "änn:c2VjcmV0", 31), AclEntry("ip", "::1", 1))
PARTS: Final[dict[str, Callable[[SnapshotNode], object]]] = {
    "data": lambda node: node.data,
    "ACLs": lambda node: node.acl_entries,
    "stats": lambda node: replace(node.stat_fields, num_children=0, data_length=0),
}
"""What a format must preserve of a znode. A restore computes the two other fields."""
DAMAGED_PLACES: Final = 50
"""The number of places at which a test changes a byte. Each costs one `verify`."""


@dataclass(frozen=True)
class SnapshotCase:
    """What `SnapshotFormatContract` needs to know about a plugin, from the fixture `snapshot_case`.

    - `plugin`: the name of the entry point, such as `snapshot.jsonl`.
    - `settings`: the plugin's settings without their prefix.
    """

    plugin: str
    settings: Mapping[str, object] = field(default_factory=dict, repr=False)


class SnapshotFormatContract:
    """The tests that every format should pass. A subclass defines the fixture `snapshot_case`."""

    def test_loads_by_its_entry_point(self, snapshot_case: SnapshotCase) -> None:
        contract.check_settings(snapshot_case, {})
        suffix = getattr(_format(snapshot_case), "suffix", None)
        is_valid = isinstance(suffix, str) and suffix[:1] in ("", ".") and "/" not in suffix
        assert is_valid, f"the suffix {suffix!r} does not begin with a dot, or has a slash"

    def test_reads_what_it_has_written(self, snapshot_case: SnapshotCase) -> None:
        tree = _Tree()
        with _written(snapshot_case, tree) as path:
            form = _format(snapshot_case)
            assert form.verify(path) == tree.zxid, "verify does not return the zxid"
            _compare(form, path, tree)

    def test_stores_a_tree_without_a_digest_or_sessions(self, snapshot_case: SnapshotCase) -> None:
        tree = _Tree(is_bare=True)
        with _written(snapshot_case, tree) as path:
            form = _format(snapshot_case)
            assert form.verify(path) == tree.zxid, "verify does not return the zxid"
            _compare(form, path, tree)

    def test_refuses_a_file_that_is_cut_or_foreign(self, snapshot_case: SnapshotCase) -> None:
        with _written(snapshot_case, _Tree()) as path:
            form, whole = _format(snapshot_case), path.read_bytes()
            for what, content in (
                ("an empty file", b""),
                ("a foreign file", b"This is not a snapshot.\n"),
                ("the first half of a file", whole[: len(whole) // 2]),
            ):
                path.write_bytes(content)
                assert _is_refused(form, path, what), f"verify accepts {what}"

    def test_notices_damage(self, snapshot_case: SnapshotCase) -> None:
        """A format may ignore damage that leaves the tree intact, such as in unused bytes."""
        tree = _Tree()
        with _written(snapshot_case, tree) as path:
            form, whole = _format(snapshot_case), path.read_bytes()
            damaged = {"a file without its last line": whole[: whole.rfind(b"\n", 0, -1) + 1]}
            for at in range(0, len(whole), len(whole) // DAMAGED_PLACES + 1):
                changed = whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]
                damaged[f"a file with a changed byte at {at}"] = changed
            for what, content in damaged.items():
                path.write_bytes(content)
                if not _is_refused(form, path, what):
                    try:
                        _compare(form, path, tree)
                    except Exception as error:
                        raise AssertionError(f"verify accepts {what}") from error

    def test_a_server_is_restored_from_it(self, snapshot_case: SnapshotCase) -> None:
        keys, form = contract.own_keys(snapshot_case), _format(snapshot_case)
        with contract.serving(keys) as server:
            client = write_every_kind(server, "/contract")
            client.delete("/contract/live ephemeral")  # a restore ends all sessions
            before = contract.read_znodes(client, "/contract")
            client.stop()
            server.stop()
            file, config = server.folder / f"copy{form.suffix}", server.folder / "zoo.cfg"
            keys |= {"dataDir": str(server.data_dir), "clientPort": str(server.port)}
            keys |= {"runtime.dir": str(server.folder / "run")}
            config.write_text("".join(f"{key}={value}\n" for key, value in keys.items()))
            _zkd("snapshot", config, "--format", form.name, "--output", file)
            server.data_dir.rename(server.folder / "lost")
            _zkd("restore", file, config)
            server.start()
            after = contract.read_znodes(server.client(), "/contract")
            contract.require_equal("the restored tree", after, before)


class _Tree(SnapshotSource):
    """A tree with every kind of znode, or with only the root."""

    zxid = 0x7FFF_0001_0000_0063  # more than a float can hold

    def __init__(self, *, is_bare: bool = False) -> None:
        self._sessions = {} if is_bare else SESSIONS
        self._nodes = [_node("/", b"", 0)] if is_bare else _every_kind_of_znode()
        if not is_bare:
            self.ensemble = EnsembleIdentity("0123456789abcdef", settled=True).text()
            digests = (node_digest(one.path, one.data, one.stat) for one in self._nodes)
            self.digest = sum(digests) & MASK

    def sessions(self) -> Mapping[int, int]:
        return self._sessions

    def nodes(self) -> Iterator[SnapshotNode]:
        return iter(self._nodes)


def _node(
    path: str,
    data: bytes | None,
    children: int = 0,
    acl: tuple[AclEntry, ...] = OPEN,
    *,
    owner: int = 0,
    is_container: bool = False,
    ttl_ms: int | None = None,
) -> SnapshotNode:
    """Return a znode in whose stat no two fields can be confused."""
    stat = ZnodeStat(
        czxid=_Tree.zxid - 30,
        mzxid=_Tree.zxid - 20,
        pzxid=_Tree.zxid - 10,
        ctime_ms=1_700_000_000_001,
        mtime_ms=1_700_000_000_002,
        version=-5,
        aversion=77,
        children_created=children + 40,
        num_children=children,
        data_length=len(data or b""),
    )
    stat = replace(stat, owner=owner, is_container=is_container, ttl_ms=ttl_ms)
    return SnapshotNode.of(path, data, stat, acl)


def _every_kind_of_znode() -> list[SnapshotNode]:
    children = [
        _node("/a/null", None),
        _node("/a/empty", b""),
        _node("/a/binary", random.Random(1).randbytes(100_000)),
        _node("/a/ä '\"\\,;", b"\0\r\n"),
        _node("/a/closed", b"1", acl=CLOSED),
        _node("/a/container", b"", is_container=True),
        _node("/a/ttl", b"", ttl_ms=60_000),
        *(_node(f"/a/ephemeral{session}", b"", owner=session) for session in SESSIONS),
    ]
    return [_node("/", b"", 1), _node("/a", b"parent", len(children)), *children]


def _format(case: SnapshotCase) -> SnapshotFormat:
    form: SnapshotFormat = contract.first_of(case, contract.own_keys(case), "snapshot")
    return form


@contextmanager
def _written(case: SnapshotCase, tree: _Tree) -> Iterator[Path]:
    """Write a snapshot as zkd does: under a temporary name, which only that one file loses."""
    form = _format(case)
    with tempfile.TemporaryDirectory(prefix="zkd-") as name, closing(Limited("write")) as thread:
        path = Path(name, f"snapshot.{tree.zxid:x}{form.suffix}")
        temporary = path.with_name(f"{path.name}-1.tmp")
        contract.call_in(thread, "write", lambda: form.write(tree, temporary))
        files = [one.name for one in path.parent.iterdir()]
        assert files == [temporary.name], f"write leaves {files}, not only {temporary.name}"
        yield temporary.rename(path)


def _is_refused(form: SnapshotFormat, path: Path, what: str) -> bool:
    try:
        form.verify(path)
    except ValueError:
        return True
    except Exception as error:
        text = f"for {what}, verify raises {described(error)}, not ValueError"
        raise AssertionError(text) from error
    return False


def _compare(form: SnapshotFormat, path: Path, tree: _Tree) -> None:
    source = form.read(path)
    nodes = list(source.nodes())
    assert list(source.nodes()) == nodes, "a second call of nodes yields other znodes"
    seen: set[str] = set()
    for node in nodes:
        assert node.path not in seen, f"nodes yields {node.path} twice"
        is_in_order = node.path == "/" or (node.path.rpartition("/")[0] or "/") in seen
        assert is_in_order, f"nodes yields {node.path} before its parent"
        seen.add(node.path)
    for name, part in PARTS.items():
        found, wanted = ({node.path: part(node) for node in some} for some in (nodes, tree.nodes()))
        contract.require_equal(f"in {name}, the snapshot", found, wanted)
    assert source.zxid == tree.zxid, f"the zxid is {source.zxid!r}, not {tree.zxid}"
    sessions = dict(source.sessions())
    assert sessions == tree.sessions(), f"the sessions are {sessions}, not {tree.sessions()}"
    assert source.digest in (None, tree.digest), f"the digest is not {tree.digest}"
    assert source.ensemble in ("", tree.ensemble), f"the ensemble is not {tree.ensemble!r}"


def _zkd(*arguments: str | Path) -> None:
    command = [sys.executable, "-P", "-m", "zkd", *arguments]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, f"zkd {arguments[0]} fails: {done.stdout}{done.stderr}"
