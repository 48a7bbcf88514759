"""`zkd log`: the logs of zkd and of Apache ZooKeeper, whole and damaged, and nothing is touched."""

from __future__ import annotations

import json
import shutil
from itertools import pairwise
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.harness.errors import assert_error, assert_facts, assert_fails
from tests.harness.releases import unpack_data
from tests.harness.trees import encode_txn
from zkd import cli
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.txnlog.log import LogWriter
from zkd.storage.txnlog.scan import TORN
from zkd.tree import acl, stat
from zkd.tree.ephemeral import CONTAINER_OWNER, ttl_owner
from zkd.tree.settings import TreeSettings

VECTORS = Path(__file__).parents[2] / "vectors"
APACHE = VECTORS / "standalone-log.1"
MEMBER = VECTORS / "ensemble-log.100000001"
SESSION = 0x100
TIME_MS = 1_767_225_600_000
"""2026-01-01T00:00:00Z"""


def run(capsys: pytest.CaptureFixture[str], *arguments: object) -> tuple[int, str, str]:
    status = cli.main([str(argument) for argument in arguments])
    printed = capsys.readouterr()
    return status, printed.out, printed.err


def dumped(capsys: pytest.CaptureFixture[str], *arguments: object) -> list[dict[str, Any]]:
    """What `zkd log dump --json` prints of a log without faults."""
    status, out, err = run(capsys, "log", "dump", "--json", *arguments)
    assert (status, err) == (0, "")
    return [json.loads(line) for line in out.splitlines()]


def zxids(found: list[dict[str, Any]]) -> list[int]:
    return [int(one["zxid"], 16) for one in found]


def contents(folder: Path) -> dict[str, tuple[bytes, int]]:
    files = (path for path in folder.rglob("*") if path.is_file())
    return {str(path): (path.read_bytes(), path.stat().st_mtime_ns) for path in files}


def create(zxid: int, path: str, data: bytes | None = b"data", session: int = SESSION) -> bytes:
    """A transaction in bytes; each is a second later than the one before."""
    header = txn.TxnHeader(session, zxid & 0xFFFF, zxid, TIME_MS + 1000 * zxid, Op.CREATE)
    return encode_txn(header, rec.CreateTxn(path, data, (), False, 1))


def write(folder: Path, count: int = 600, size: int = 4) -> Path:
    """A log of zkd with the znodes /1, /2 and so on."""
    path = folder / "transactions.db"
    log = LogWriter(path, cache_bytes=1 << 20)
    log.append([(zxid, create(zxid, f"/{zxid}", b"d" * size)) for zxid in range(1, count + 1)])
    log.close()
    return path


@pytest.fixture(params=["stopped", "killed", "member-1"])
def old(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A folder that an early version of zkd has left, with or without an orderly stop."""
    unpack_data(request.param, tmp_path / "data")
    return tmp_path / "data"


def test_the_folder_of_a_stopped_server_is_read_and_left_as_it_is(
    old: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = contents(old)
    found = dumped(capsys, old)
    numbers = zxids(found)
    assert len(numbers) > 20
    assert all(later == one + 1 or later & 0xFFFFFFFF == 1 for one, later in pairwise(numbers))
    assert {"/app", "/app/gone"} <= {one["path"] for one in found}
    config = old.with_name("zoo.cfg")
    config.write_text(f"clientPort=2181\ndataDir={old}\n")
    assert dumped(capsys, config) == found == dumped(capsys, old / "log.db")
    assert run(capsys, "log", "stats", old)[0] == 0
    assert contents(old) == before


def test_the_index_of_a_killed_servers_wal_is_left_as_it_is(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """kill -9 leaves a -shm, which the next connection would write again."""
    live = tmp_path / "live"
    live.mkdir()
    log = LogWriter(live / "transactions.db", cache_bytes=1 << 20)
    log.append([(1, create(1, "/a"))])
    killed = tmp_path / "killed"
    shutil.copytree(live, killed)
    log.close()
    (killed / "transactions.db-shm").write_bytes(b"\1" * 32768)
    before = contents(killed)
    assert len(before) == 3
    assert [one["path"] for one in dumped(capsys, killed)] == ["/a"]
    assert contents(killed) == before


def test_the_logs_of_apache_zookeeper(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert zxids(dumped(capsys, APACHE)) == list(range(1, 0x14))
    folder = tmp_path / "version-2"
    folder.mkdir()
    shutil.copy(APACHE, folder / "log.1")
    shutil.copy(MEMBER, folder / "log.100000001")
    both = dumped(capsys, APACHE) + dumped(capsys, MEMBER)
    assert dumped(capsys, tmp_path) == both == dumped(capsys, folder)
    config = tmp_path / "zoo.cfg"
    config.write_text(f"clientPort=2181\ndataDir={tmp_path}\n")
    assert dumped(capsys, config) == both
    assert zxids(dumped(capsys, folder, "--since", "0x300000010")) == [0x300000010]


def test_a_line_has_what_a_transaction_did(capsys: pytest.CaptureFixture[str]) -> None:
    status, out, _ = run(
        capsys, "log", "dump", APACHE, "--since", "0x8", "--until", "0xc", "--with-data"
    )
    assert status == 0
    title, *lines = out.splitlines()
    assert " ".join(title.split()) == "Time Zxid Session Op Bytes Version Result Path"
    assert " ".join(lines[0].split()[1:]) == "0x8 0x100001914780000 setData 28 1 ok /a"
    assert lines[0].startswith("2026-11-22T16:23:22.787Z ")
    assert lines[1] == "    /a  data: v1"
    assert lines[3] == "    /n  no data"
    assert any("multi: create " in line and line.endswith("/m and 1 more") for line in lines)


def test_json_has_the_label_and_the_name_and_both_sizes(capsys: pytest.CaptureFixture[str]) -> None:
    (one,) = dumped(capsys, APACHE, "--since", "8", "--until", "8")
    shown = [one[field] for field in ("op", "operation", "bytes", "data_bytes")]
    assert shown == ["SETD", "setData", 28, 2]


def test_who_deleted_a_znode(capsys: pytest.CaptureFixture[str]) -> None:
    *_, last = dumped(capsys, MEMBER, "--path", "/viaobs")
    assert (last["op"], last["operation"]) == ("CLOS", "closeSession")
    released = {"op": "DELE", "path": "/viaobs", "version": None}
    assert last["operations"] == [released | {"operation": "delete", "data_bytes": None}]
    out = run(capsys, "log", "dump", MEMBER, "--path", "/viaobs/")[1]
    assert " closeSession: delete " in out.splitlines()[-1]


def test_a_part_of_the_log(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    write(tmp_path)
    every = range(1, 601)
    for options, wanted in (
        (("--since", "0x10"), every[0xF:]),
        (("--until", "0x10"), every[:0x10]),
        (("--since", "0x10", "--until", "0x10"), [0x10]),
        (("--since", "2026-01-01T00:00:10Z", "--until", "2026-01-01 00:00:11"), [10, 11]),
        (("--since", "2026-01-01T01:00:10+01:00", "--until", "0xb"), [10, 11]),
        (("--since", "16", "--until", "0x11"), [16, 17]),
        (("--since", "2026-01-01T00:00:10Z", "--until", "2026-01-01 00:00:11 UTC"), [10, 11]),
        (("--since", "0s"), []),
        (("--until", "now"), every),
        (("--last", "3"), [598, 599, 600]),
        (("--last", "1", "--until", "0x100"), [0x100]),
        (("--last", "5", "--path", "/7"), [7]),
        (("--path", "/6"), [6]),
        (("--path", "/"), every),
        (("--session", "0x100", "--until", "0x2"), [1, 2]),
        (("--session", "101"), []),
    ):
        assert zxids(dumped(capsys, tmp_path, *options)) == list(wanted), options


@pytest.mark.parametrize(
    "options",
    [
        ("--since", "lately"),
        ("--until", "0x"),
        ("--path", "app"),
        ("--session", "me"),
        ("--last", "0"),
    ],
)
def test_wrong_options_are_refused(
    options: tuple[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    status, out, err = run(capsys, "log", "dump", APACHE, *options)
    assert (status, out) == (2, "")
    option, value = options
    assert_error(err, "usage", option, value)


def test_what_is_no_log_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert_error(run(capsys, "log", "dump", tmp_path)[2], "log_missing")
    status, _, err = run(capsys, "log", "dump", VECTORS / "standalone-snapshot.13")
    assert status == 2
    assert "`zkd snapshot dump " in err
    assert run(capsys, "log", "dump", tmp_path / "none")[0] == 2
    (tmp_path / "binary").write_bytes(b"\x7fELF\0\0")
    err = run(capsys, "log", "dump", tmp_path / "binary")[2]
    assert_error(err, "unknown_format", "log.*")
    (tmp_path / "transactions.db").write_bytes(b"SQLite format 3\0" + b"x" * 5000)
    status, _, err = run(capsys, "log", "dump", tmp_path)
    assert_fails((status, err), "cannot_open")


def test_names_and_data_of_clients_stay_text(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = LogWriter(tmp_path / "transactions.db", cache_bytes=1 << 20)
    evil = "/\x1b[2J\n\u202e"
    log.append([(1, create(1, evil, b"\x1b[31m\n")), (2, create(2, "/binary", b"\xff\0"))])
    log.close()
    for command in ("dump", "stats"):
        out = run(capsys, "log", command, tmp_path)[1]
        assert "/\\x1b[2J\\n\\u202e" in out
        assert "\x1b" not in out
    out = run(capsys, "log", "dump", tmp_path, "--with-data")[1]
    assert "\x1b" not in out
    assert "  data: \\x1b[31m\\n\n" in out
    assert "    /binary  data_base64: /wA=\n" in out
    first, second = dumped(capsys, tmp_path, "--with-data")
    assert first["operations"][0]["data"] == "\x1b[31m\n"
    assert second["operations"][0]["data_base64"] == "/wA="
    assert first["path"] == evil


# -- faults ----------------------------------------------------------------------------------------


def damaged(
    capsys: pytest.CaptureFixture[str], place: Path, *options: str
) -> tuple[list[int], list[str]]:
    """The zxids that are printed of a damaged log, and the faults."""
    status, out, err = run(capsys, "log", "dump", "--json", place, *options)
    assert status == 1
    assert run(capsys, "log", "stats", place)[0] == 1
    return zxids([json.loads(line) for line in out.splitlines()]), err.splitlines()


@pytest.mark.parametrize(
    ("change", "lost", "what"),
    [
        ("UPDATE txn SET body = CAST(body || x'00' AS BLOB) WHERE zxid = 300", [300], "checksum"),
        ("UPDATE txn SET crc = crc + 1 WHERE zxid = 256", [256], "checksum"),
        ("UPDATE txn SET body = x'00' WHERE zxid = 257", [257], "0x101"),
        ("DELETE FROM txn WHERE zxid BETWEEN 256 AND 258", [256, 257, 258], "0x103"),
    ],
)
def test_a_damaged_row_is_named_and_the_others_are_read(
    change: str, lost: list[int], what: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = write(tmp_path)
    db = apsw.Connection(str(path))
    db.execute(change)
    db.close()
    found, faults = damaged(capsys, tmp_path)
    assert found == [zxid for zxid in range(1, 601) if zxid not in lost]
    assert len(faults) == 1
    assert faults[0].startswith(f"{path}: ")
    assert what in faults[0]


def test_damaged_pages_are_passed_over(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = write(tmp_path, 2000, size=100)
    pages = bytearray(path.read_bytes())
    middle = len(pages) // 2 // 4096 * 4096
    pages[middle : middle + 8192] = b"\xff" * 8192
    path.write_bytes(pages)
    found, faults = damaged(capsys, tmp_path)
    assert 1900 < len(found) < 2000
    assert (found[0], found[-1]) == (1, 2000)
    ((before, after),) = ((a, b) for a, b in pairwise(found) if b > a + 1)
    assert len(faults) == 1
    assert_facts(faults[0], f"0x{before:x}", f"0x{after:x}")


def test_a_damaged_transaction_of_apache_zookeeper(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    content = APACHE.read_bytes()
    path = tmp_path / "log.1"
    path.write_bytes(content.replace(b"\0\0\0\2v1", b"\0\0\0\2v9", 1))
    found, faults = damaged(capsys, path)
    assert len(found) == 0x12
    assert len(faults) == 1
    assert faults[0].startswith(f"{path}, byte ")
    assert_facts(faults[0], "checksum", "0x")


def test_a_torn_tail_of_apache_zookeeper(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """What follows in the next file is read."""
    content = APACHE.read_bytes().rstrip(b"\0")
    shutil.copy(MEMBER, tmp_path / "log.100000001")
    path = tmp_path / "log.1"
    whole = 0x13 + len(dumped(capsys, MEMBER))
    for torn in (content[:-1], content[:-20], content[:-1] + bytes(4096)):
        path.write_bytes(torn)
        found, faults = damaged(capsys, tmp_path)
        assert len(found) == whole - 1
        assert faults[0].startswith(f"{path}, byte ")
        assert faults[0].endswith(f": {TORN}")


# -- stats -----------------------------------------------------------------------------------------


def test_stats(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkd.ops.diagnosis.transactions.HELD", 7)
    log = LogWriter(tmp_path / "transactions.db", cache_bytes=1 << 20)
    rows = [(n, create(n, f"/{n % 20 if n % 2 else 'often'}", b"", n % 3)) for n in range(1, 101)]
    refused = txn.TxnHeader(5, 1, 101, TIME_MS + 101_000, Op.ERROR)
    log.append([*rows, (101, encode_txn(refused, rec.ErrorTxn(-101)))])
    log.close()
    status, out, _ = run(capsys, "log", "stats", tmp_path, "--json")
    assert status == 0
    found = json.loads(out)
    assert found["first"] == {"zxid": "0x1", "time": "2026-01-01T00:00:01.000Z"}
    assert found["last"] == {"zxid": "0x65", "time": "2026-01-01T00:01:41.000Z"}
    assert (found["transactions"], found["per_second"], found["faults"]) == (101, 1.01, 0)
    assert found["operations"] == {"CREA": 100, "ERRO": 1}
    assert found["by_operation"] == {"create": 100, "error": 1}
    assert found["errors"] == {"NoNode": 1}
    assert found["paths"][:2] == [{"path": "/often", "writes": 50}, {"path": "/1", "writes": 5}]
    assert len(found["paths"]) == 10
    assert found["sessions"][0] == {"session": "0x1", "writes": 34}
    out = run(capsys, "log", "stats", tmp_path)[1]
    assert "transactions  101, 1.01 per second\n" in out
    assert ["create", "100"] in [line.split() for line in out.splitlines()]
    late = run(capsys, "log", "stats", "--data", tmp_path, "--since", "100", "--json")[1]
    assert json.loads(late)["transactions"] == 2
    assert run(capsys, "log", "stats", tmp_path, "--path", "/none")[0] == 0


# -- zkd snapshot dump, zkd snapshot compare -------------------------------------------------------

FULL = VECTORS / "standalone-snapshot.13"
READ_ONLY = acl.encode([(1, "world", "anyone")])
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


def dumped_znodes(capsys: pytest.CaptureFixture[str], *arguments: object) -> dict[str, Any]:
    status, out, err = run(capsys, "snapshot", "dump", "--json", "--with-data", *arguments)
    assert (status, err) == (0, "")
    return {one["path"]: one for one in map(json.loads, out.splitlines())}


@pytest.mark.parametrize("suffix", ["", ".gz", ".snappy"])
def test_a_snapshot_of_apache_zookeeper(suffix: str, capsys: pytest.CaptureFixture[str]) -> None:
    path = FULL.with_name(FULL.name + suffix)
    found = dumped_znodes(capsys, path)
    assert len(found) == 15
    assert found["/a"]["data"] == "v1"
    assert (found["/a"]["stat"]["version"], found["/a"]["stat"]["numChildren"]) == (1, 3)
    assert found["/a/e"]["type"] == "ephemeral"
    assert found["/a/e"]["stat"]["ephemeralOwner_hex"] == "0x100001914780000"
    assert dumped_znodes(capsys, path, "--path", "/a").keys() == {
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
    found = dumped_znodes(capsys, old)
    assert {"/", "/zookeeper"} <= found.keys()
    assert dumped_znodes(capsys, old / "tree-1.db").keys() <= found.keys()
    assert run(capsys, "snapshot", "compare", old, old)[0] == 0
    assert contents(old) == before


def test_types_and_texts(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tree(
        tmp_path,
        (EVIL, b"\x1b[31m", 0, acl.encode([(1, "digest", "\x1b[1mme")])),
        ("/c", None, CONTAINER_OWNER, None),
        ("/t", b"\xff", ttl_owner(5000), READ_ONLY),
    )
    status, out, _ = run(capsys, "snapshot", "dump", path, "--with-data")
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
    b = tree(tmp_path / "b", same, ("/x", b"22", 0, READ_ONLY), ("/x/y", b"", 0, None), zxid=10)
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
    assert_error(run(capsys, "snapshot", "dump", tmp_path)[2], "no_data")
    log = VECTORS / "standalone-log.1"
    assert_error(run(capsys, "snapshot", "dump", log)[2], "no_snapshot", ".ZXID")
    status, _, err = run(capsys, "snapshot", "dump", FULL, "--path", "/none")
    assert_fails((status, err), "no_node", "/none")
    path = tree(tmp_path, ("/x", b"findme" * 10, 0, None))
    path.write_bytes(path.read_bytes().replace(b"findme", b"FINDME", 1))
    for arguments in (("dump", path), ("compare", path, path)):
        status, _, err = run(capsys, "snapshot", *arguments)
        assert_fails((status, err), "row_damaged", "/x")
