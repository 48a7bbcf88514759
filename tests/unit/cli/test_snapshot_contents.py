"""`zkd snapshot dump` and `compare`, and what stays of `zkd snapshot CONFIG`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.unit.cli.test_log import contents, run
from tests.unit.cli.test_log import old as old
from zkd import cli
from zkd.storage.treefile.generation import GenerationWriter
from zkd.tree import acl, stat
from zkd.tree.ephemeral import CONTAINER_OWNER, ttl_owner
from zkd.tree.settings import TreeSettings

VECTORS = Path(__file__).parents[2] / "vectors"
EMPTY = VECTORS / "standalone-snapshot.0"
FULL = VECTORS / "standalone-snapshot.13"
EVIL = "/\x1b[2J\n\u202e"

Node = tuple[str, bytes | None, int, bytes | None]
"""Path, data, owner, ACL."""


def tree(folder: Path, *nodes: Node, zxid: int = 9) -> Path:
    """A tree file with these znodes below the root."""
    folder.mkdir(parents=True, exist_ok=True)
    writer = GenerationWriter(folder, 0, b"i" * 16, TreeSettings())
    rows = [("/", b"", 0, None), *nodes]
    writer.nodes(
        (path, data, stat.of_new(1, 1000, owner, len(data or b"")), listed)
        for path, data, owner, listed in rows
    )
    writer.finish(zxid)
    return writer.path


def dumped(capsys: pytest.CaptureFixture[str], *arguments: object) -> dict[str, Any]:
    status, out, err = run(capsys, "snapshot", "dump", "--json", "--data", *arguments)
    assert (status, err) == (0, "")
    return {one["path"]: one for one in map(json.loads, out.splitlines())}


@pytest.mark.parametrize("suffix", ["", ".gz", ".snappy"])
def test_a_snapshot_of_apache_zookeeper(suffix: str, capsys: pytest.CaptureFixture[str]) -> None:
    path = FULL.with_name(FULL.name + suffix)
    found = dumped(capsys, path)
    assert len(found) == 15
    assert found["/a"]["data"] == "v1"
    assert (found["/a"]["stat"]["version"], found["/a"]["stat"]["numChildren"]) == (1, 3)
    assert found["/a/e"]["type"] == "ephemeral"
    assert found["/a/e"]["stat"]["ephemeralOwner_hex"] == "0x100001914780000"
    assert dumped(capsys, path, "--path", "/a").keys() == {
        *("/a", "/a/e", "/a/q", "/a/p-0000000000")
    }
    assert run(capsys, "snapshot", "compare", FULL, path) == (
        0,
        "0 only in A, 0 only in B, 0 different, 15 equal\n",
        "",
    )


def test_the_files_of_a_stopped_server_are_left_as_they_are(
    old: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = contents(old)
    found = dumped(capsys, old)
    assert {"/", "/zookeeper"} <= found.keys()
    assert dumped(capsys, old / "tree-1.db").keys() <= found.keys()
    assert run(capsys, "snapshot", "compare", old, old)[0] == 0
    assert contents(old) == before


def test_types_and_texts(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tree(
        tmp_path,
        (EVIL, b"\x1b[31m", 0, acl.encode([(1, "digest", "\x1b[1mme")])),
        ("/c", None, CONTAINER_OWNER, None),
        ("/t", b"\xff", ttl_owner(5000), acl.READ_ONLY),
    )
    status, out, _ = run(capsys, "snapshot", "dump", path, "--data")
    assert status == 0
    assert "\x1b" not in out
    assert "/\\x1b[2J\\n\\u202e\n  type = persistent\n" in out
    assert "  acl = digest:\\x1b[1mme:r\n  data: \\x1b[31m\n" in out
    assert "/c\n  type = container\n" in out
    assert "  no data\n" in out
    assert "/t\n  type = ttl 5000 ms\n" in out
    assert "  ctime = 1970-01-01T00:00:01.000Z\n" in out
    assert "  acl = world:anyone:r\n  data_base64: /w==\n" in out
    assert out.endswith("\n7 znodes at 0x9, 6 bytes of data\n")


def test_what_differs(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    same: Node = ("/same", b"1", 0, None)
    a = tree(tmp_path / "a", same, (EVIL, b"", 0, None), ("/x", b"1", 0, None))
    b = tree(tmp_path / "b", same, ("/x", b"22", 0, acl.READ_ONLY), ("/x/y", b"", 0, None), zxid=10)
    status, out, _ = run(capsys, "snapshot", "compare", a, b)
    assert status == 1
    assert out.splitlines() == [
        "different  /  cversion -4 -> -3, numChildren 4 -> 3",
        "only in A  /\\x1b[2J\\n\\u202e",
        "different  /x  data 1 byte -> 2 bytes, acl world:anyone:cdrwa -> world:anyone:r, "
        "cversion 0 -> -1, numChildren 0 -> 1",
        "only in B  /x/y",
        "1 only in A, 1 only in B, 2 different, 4 equal",
    ]
    status, out, _ = run(capsys, "snapshot", "compare", a, b, "--json")
    assert status == 1
    found = json.loads(out)
    assert (found["a"], found["b"]["zxid"]) == ({"file": str(a), "zxid": "0x9"}, "0xa")
    assert (found["only_in_a"], found["only_in_b"]) == (1, 1)
    assert (found["different"], found["equal"]) == (2, 4)
    by_path = {one["path"]: one for one in found["differences"]}
    assert by_path[EVIL] == {"path": EVIL, "only_in": "a", "changed": {}}
    assert by_path["/x"]["changed"]["data"] == {"a": "1 byte", "b": "2 bytes"}
    assert run(capsys, "snapshot", "compare", a, b, "--path", "/same")[0] == 0
    assert run(capsys, "snapshot", "compare", a, b, "--path", "/x/y")[0] == 1


def test_the_same_length_of_other_data_is_a_difference(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    a = tree(tmp_path / "a", ("/x", b"1", 0, None))
    b = tree(tmp_path / "b", ("/x", b"2", 0, None))
    status, out, _ = run(capsys, "snapshot", "compare", a, b)
    assert (status, out.splitlines()[0]) == (1, "different  /x  data 1 byte -> 1 byte")


def test_what_cannot_be_read_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(capsys, "snapshot", "dump", tmp_path / "none")[0] == 2
    assert "no zkd server data found" in run(capsys, "snapshot", "dump", tmp_path)[2]
    log = VECTORS / "standalone-log.1"
    assert "an Apache ZooKeeper transaction log" in run(capsys, "snapshot", "dump", log)[2]
    status, _, err = run(capsys, "snapshot", "dump", FULL, "--path", "/none")
    assert status == 2
    assert "there is no such znode" in err
    path = tree(tmp_path, ("/x", b"findme" * 10, 0, None))
    path.write_bytes(path.read_bytes().replace(b"findme", b"FINDME", 1))
    for arguments in (("dump", path), ("compare", path, path)):
        status, _, err = run(capsys, "snapshot", *arguments)
        assert status == 2
        assert "the data of /x does not match its checksum" in err


@pytest.mark.parametrize("word", ["dump", "compare"])
def test_a_configuration_of_that_name_is_still_one(
    word: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert cli.main(["snapshot", word]) == 2
    of_the_subcommand = {"dump": "zkd-data", "compare": "Missing argument"}
    assert of_the_subcommand[word] in capsys.readouterr().err
    Path(word).write_text(f"dataDir={tmp_path / 'none'}\nclientPort=2181\n")
    assert cli.main(["snapshot", word]) == 2
    said = capsys.readouterr().err
    assert "no zkd server data found" in said
    assert str(tmp_path / "none") in said
    assert cli.main(["snapshot", "--json", "other"]) == 2
    assert "other" in capsys.readouterr().err
