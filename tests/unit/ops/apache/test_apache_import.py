"""`zkd import` and `zkd export` with recorded and with made files: variants, damage, refusals."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any
from zlib import adler32

import pytest

from tests.harness.disks import fill, mounted
from tests.harness.errors import assert_error, assert_facts
from tests.harness.trees import encode_txn
from tests.integration.conftest import RunZkd, run_zkd  # noqa: F401
from zkd.base import failpoints
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.ops.apache import importing as apache_import
from zkd.ops.client.target import Target
from zkd.ops.client.trees import opened_tree
from zkd.storage.apache.log_file import read_txn_log, write_txn_log
from zkd.storage.apache.snapshot_file import write_snapshot
from zkd.storage.files import DirectoryLock
from zkd.storage.treefile.schema import FRESH_NODES
from zkd.tree import acl, stat
from zkd.tree.ephemeral import CONTAINER_OWNER

pytestmark = pytest.mark.system

VECTORS = Path(__file__).parents[3] / "vectors"


@pytest.fixture
def zkd(run_zkd: RunZkd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunZkd:  # noqa: F811
    """The command, in a folder with an empty old/version-2."""
    monkeypatch.chdir(tmp_path)
    OLD.mkdir(parents=True)
    return run_zkd


OLD = Path("old/version-2")


def recorded(*names: str) -> None:
    for name in names:
        shutil.copyfile(VECTORS / name, OLD / name.partition("-")[2])


def bodies(name: str) -> list[bytes]:
    with (VECTORS / name).open("rb") as file:
        return [record.body for record in read_txn_log(file)]


def write_log(name: str, some: Iterable[bytes]) -> None:
    with (OLD / name).open("wb") as file:
        write_txn_log(file, some)


def made(name: str, nodes: list[Any], last_zxid: int = 0, lists: Iterable[bytes] = ()) -> Path:
    with (OLD / name).open("wb") as file:
        all_nodes = [*FRESH_NODES, *nodes]
        lists = [*lists, *(node[3] for node in FRESH_NODES)]
        write_snapshot(file, all_nodes, sessions={}, acl_lists=lists, zxid=last_zxid, digest=None)
    return OLD / name


def report(zkd: RunZkd, *arguments: str) -> Any:
    status, printed = zkd(*arguments, "--json")
    assert status == 0, printed
    return json.loads(printed)


def refused(zkd: RunZkd, *arguments: object) -> str:
    status, printed = zkd(*arguments)
    assert status == 2, printed
    return printed


def tree(folder: str = "zkd-data") -> dict[str, Any]:
    with opened_tree(Target(given=folder), print) as found:
        return {node.path: node for node in found.nodes()}


def names(folder: str) -> list[str]:
    return sorted(path.name for path in Path(folder).iterdir())


def no_data() -> bool:
    return {path.name for path in Path("zkd-data").glob("*")} <= {"zkd.lock"}


@pytest.mark.parametrize(
    "snapshot", ["snapshot.13", "snapshot.13.gz", "snapshot.13.snappy", "snapshot.0", None]
)
def test_every_snapshot_leads_to_the_same_tree(zkd: RunZkd, snapshot: str | None) -> None:
    recorded("standalone-log.1", *([f"standalone-{snapshot}"] if snapshot else []))
    done = report(zkd, "import", str(OLD))
    assert done["zxid"] == "0x13"
    assert done["digest_equal"] is not False
    assert zkd("snapshot", "compare", "zkd-data", VECTORS / "standalone-snapshot.13")[0] == 0


def test_a_snapshot_with_one_seal_and_without_the_config_znode(zkd: RunZkd) -> None:
    with (OLD / "snapshot.0").open("wb") as file:
        nodes = [node for node in FRESH_NODES if node[0] != "/zookeeper/config"]
        write_snapshot(file, nodes, sessions={}, acl_lists=(), zxid=0, digest=None)
        file.truncate(file.tell() - (20 + 13) - (8 + 13))
    recorded("standalone-log.1")
    assert report(zkd, "import", "old")["digest_equal"]
    assert "/zookeeper/config" in tree()


def test_epochs_and_myid_go_there_and_back(zkd: RunZkd) -> None:
    recorded("standalone-snapshot.0", "ensemble-log.100000001")
    (OLD / "acceptedEpoch").write_text("7")
    (OLD / "currentEpoch").write_bytes(b"\xef\xbb\xbf5\r\n")
    Path("old/myid").write_text(" 2\n")
    done = report(zkd, "import", "old")
    assert (done["zxid"], done["accepted_epoch"], done["current_epoch"]) == ("0x300000010", 7, 5)
    assert report(zkd, "export", "new")["myid"] == 2
    written = {path.name: path for path in Path("new/version-2").iterdir()}
    assert written.keys() == {"snapshot.300000010", "acceptedEpoch", "currentEpoch"}
    assert (written["acceptedEpoch"].read_text(), written["currentEpoch"].read_text()) == ("7", "5")
    (OLD / "currentEpoch").write_text("five")
    assert_facts(refused(zkd, "import", "old", "--replace"), "currentEpoch", "'five'")


def test_a_damaged_snapshot_a_torn_tail_and_an_empty_log_file(zkd: RunZkd) -> None:
    recorded("standalone-snapshot.0")
    (OLD / "snapshot.5").write_bytes((VECTORS / "standalone-snapshot.13").read_bytes()[:-40])
    (OLD / "snapshot.6").touch()
    write_log("log.1", bodies("standalone-log.1"))
    os.truncate(OLD / "log.1", (OLD / "log.1").stat().st_size - 5)
    done = report(zkd, "import", "old")
    assert (done["snapshot_zxid"], done["zxid"], done["digest_equal"]) == ("0x0", "0x12", True)
    named = re.findall(r"version-2/([\w.]+)", "\n".join(done["warnings"]))
    assert list(dict.fromkeys(named)) == ["snapshot.6", "snapshot.5", "log.1"]
    (OLD / "log.13").write_bytes(b"ZKL")
    assert report(zkd, "import", "old", "--replace")["zxid"] == "0x12"


@pytest.mark.parametrize(
    ("damage", "code", "facts"),
    [
        ("gap", "log_gap", ["0x5", "0x7"]),
        ("checksum", "log_corrupt", ["log.1", "checksum"]),
        ("length", "log_corrupt", ["log.1", "0x6"]),
        ("short", "log_gap", ["0x5", "0x9"]),
    ],
)
def test_missing_transactions_need_consent(
    zkd: RunZkd, damage: str, code: str, facts: list[str]
) -> None:
    recorded("standalone-snapshot.0")
    all_of_them = bodies("standalone-log.1")
    write_log("log.1", all_of_them[:5])
    sixth = (OLD / "log.1").stat().st_size
    if damage == "gap":
        write_log("log.7", all_of_them[6:])
    elif damage == "short":
        (OLD / "snapshot.9").touch()
    else:
        write_log("log.1", all_of_them)
        content = bytearray((OLD / "log.1").read_bytes())
        content[sixth + (7 if damage == "checksum" else 9)] ^= 1
        (OLD / "log.1").write_bytes(content)
    assert_error(refused(zkd, "import", "old"), code, *facts, "--accept-log-end")
    assert no_data()
    assert report(zkd, "import", "old", "--accept-log-end")["zxid"] == "0x5"


def test_a_log_of_another_tree_is_noticed_by_its_digest(zkd: RunZkd) -> None:
    made("snapshot.0", [("/foreign", b"", stat.of_new(0, 0, 0, 0), None)])
    recorded("standalone-log.1")
    assert "--accept-digest" in refused(zkd, "import", "old")
    assert report(zkd, "import", "old", "--accept-digest")["digest_equal"] is False


def body(zxid: int, kind: int, record: rec.Record) -> bytes:
    return encode_txn(txn.TxnHeader(1, 1, zxid, 1000, kind), record)


def create(zxid: int, path: str, cversion: int) -> bytes:
    return body(zxid, Op.CREATE2, rec.CreateTxn(path, b"x", rec.WORLD_ALL, False, cversion))


@pytest.mark.parametrize("command", [("import", "old"), ("restore", str(OLD / "snapshot.1"))])
def test_a_fuzzy_snapshot_with_a_parent_that_was_created_again(
    zkd: RunZkd, command: tuple[str, str]
) -> None:
    """The snapshot began at 1 and ended at 5. It has the second /a with its child, which has an ACL
    that is not in its list, and it lacks /b."""
    late = acl.encode([(1, "ip", "10.0.0.1")])
    parent = stat.with_children(stat.of_new(4, 1000, 0, 1), 1, 1, 5)
    nodes = [("/a", b"x", parent, None), ("/a/c", b"x", stat.of_new(5, 1000, 0, 1), late)]
    made("snapshot.1", nodes, last_zxid=5, lists=[late])
    content = (OLD / "snapshot.1").read_bytes()
    listed = (2).to_bytes(4) + (1).to_bytes(8) + late
    content = content[: content.index(b"\0\0\0\1/\0\0\0\0") + 5].replace(listed, (1).to_bytes(4))
    seal = adler32(content).to_bytes(8) + b"\0\0\0\1/"
    content += seal + bytes(8) + (2).to_bytes(4) + bytes(8)
    for more in ((5).to_bytes(8), b""):
        content += adler32(content).to_bytes(8) + b"\0\0\0\1/" + more
    (OLD / "snapshot.1").write_bytes(content)
    log = [create(1, "/a", 1), create(2, "/b", 2), body(3, Op.DELETE, rec.DeleteTxn("/a"))]
    write_log("log.1", [*log, create(4, "/a", 3), create(5, "/a/c", 1)])
    report(zkd, *command)
    found = tree()
    assert (found["/a"].stat, found["/a/c"].acl, found["/b"].data) == (parent, None, b"x")
    assert zkd("check")[0] == 0


def test_a_log_that_ends_before_the_parent_is_created_again(zkd: RunZkd) -> None:
    parent = stat.with_children(stat.of_new(3, 1000, 0, 1), 1, 1, 4)
    made("snapshot.1", [("/a", b"x", parent, None), ("/a/c", b"", stat.of_new(4, 0, 0, 0), None)])
    write_log("log.1", [create(1, "/a", 1), body(2, Op.DELETE, rec.DeleteTxn("/a"))])
    report(zkd, "import", "old", "--accept-log-end")
    found = tree()
    assert (found["/a"].stat, found["/a/c"].data) == (parent, b"")


def test_the_usage_of_a_quota_is_counted_again(zkd: RunZkd) -> None:
    usage = "/zookeeper/quota/q/zookeeper_stats"
    data = {"/q": b"ab", "/q/a": b"c", "/q0": b"d", "/zookeeper/quota/q": b"", usage: b"count=9"}
    made("snapshot.1", [(path, d, stat.of_new(1, 0, 0, 0), None) for path, d in data.items()])
    report(zkd, "import", "old", "--accept-log-end")
    assert tree()[usage].data == b"count=2,bytes=3"


def test_ttl_znodes_of_3_5_3_and_ephemerals_without_a_session(zkd: RunZkd) -> None:
    owners = {"/ttl": CONTAINER_OWNER + 5000, "/lost": 77}
    made("snapshot.1", [(p, b"", stat.of_new(1, 0, one, 0), None) for p, one in owners.items()])
    done = report(zkd, "import", "old", "--accept-log-end")
    assert done["settings"] == {"extendedTypesEnabled": "true", "emulate353TTLNodes": "true"}
    assert done["sessions"] == 1
    assert "-Dzookeeper.emulate353TTLNodes=true" in zkd("export", "new")[1]


def test_a_wrong_result_never_becomes_valid(zkd: RunZkd, monkeypatch: pytest.MonkeyPatch) -> None:
    made("snapshot.1", [("/a", b"good", stat.of_new(1, 0, 0, 4), None)])
    write = apache_import.write_tree_file

    def changed(nodes: Iterable[Any]) -> list[Any]:
        return [(path, b"evil" if path == "/a" else data, *rest) for path, data, *rest in nodes]

    monkeypatch.setattr(
        apache_import, "write_tree_file", lambda *a, **k: write(*a, **k | {"watched": changed})
    )
    assert re.search(r"/a differs .*data", refused(zkd, "import", "old", "--accept-log-end"))
    assert no_data()


def test_what_an_import_refuses(zkd: RunZkd) -> None:
    assert_error(refused(zkd, "import", "old"), "no_data")
    recorded("standalone-snapshot.0")
    assert_error(refused(zkd, "import", "old"), "log_missing", "dataLogDir")
    Path("log/version-2").mkdir(parents=True)
    shutil.copy(VECTORS / "standalone-log.1", "log/version-2/log.1")
    assert_error(refused(zkd, "import", "log", "old"), "directories_swapped")
    Path("app.jsonl").write_text("{}\n")
    assert "zkd subtree import app.jsonl" in refused(zkd, "import", "app.jsonl")
    assert "zkd restore" in refused(zkd, "import", OLD / "snapshot.0")
    assert "--server app.jsonl" in refused(zkd, "import", "old", "app.jsonl")
    for inside in ("old", "log/zkd"):
        assert_error(
            refused(zkd, "import", "old", "log", "--data", inside), "apache_data", "--data"
        )
    with Path("log/version-2/log.1").open("ab"):
        assert f"process {os.getpid()}" in refused(zkd, "import", "old", "log")
    assert not Path("zkd-data").exists()
    assert [*names("old"), *names("log")] == ["version-2", "version-2"]
    report(zkd, "import", "old", "log")
    assert "--replace" in refused(zkd, "import", "old", "log")
    lock = DirectoryLock(Path("zkd-data"))
    refused(zkd, "import", "old", "log", "--replace")
    lock.release()
    assert len(report(zkd, "import", "old", "log", "--replace")["moved"]) == 1


def test_the_history_keeps_the_log_that_an_import_replaces(zkd: RunZkd) -> None:
    made("snapshot.0", [], last_zxid=0)
    write_log("log.1", [create(1, "/first", 1)])
    report(zkd, "import", "old")
    write_log("log.1", [create(1, "/second", 1)])
    report(zkd, "import", "old", "--replace")
    listed = zkd("history", "/", "-R")[1]
    assert ("/first" in listed, "/second" in listed) == (True, True), listed


def test_what_an_export_refuses(zkd: RunZkd) -> None:
    assert "zkd subtree export new" in refused(zkd, "export", "new")
    made("snapshot.1", [("/tmp", b"", stat.of_new(1, 0, 0, 0), None)])
    report(zkd, "import", "old", "--accept-log-end")
    for arguments in (["/no-app"], ["/no-app/a"], ["/tmp"], ["new", "localhost:2181"]):
        assert f"zkd subtree export {arguments[0]}" in refused(zkd, "export", *arguments)
    assert_error(refused(zkd, "export", "old"), "apache_data")
    assert_error(refused(zkd, "export", "new", "old"), "apache_data")
    assert_error(refused(zkd, "export", "zkd-data"), "data_exists")
    assert names(".") == ["old", "zkd-data"]
    Path("new").mkdir()
    Path("new/myid").write_text("3\n")
    assert_error(refused(zkd, "export", "new", "--myid", "1"), "wrong_server_id", "--myid 3")


def test_an_import_that_was_killed_can_be_repeated(zkd: RunZkd) -> None:
    recorded("standalone-snapshot.0", "standalone-log.1")
    environment = os.environ | {"ZKD_FAILPOINTS": "generation.synced=kill:2"}
    command = [sys.executable, "-m", "zkd", "import", "old"]
    assert subprocess.run(command, env=environment, check=False).returncode == -9
    assert "tree-1.db" in names("zkd-data")
    assert report(zkd, "import", "old")["zxid"] == "0x13"
    assert not list(Path("zkd-data").glob("*.tmp"))


def test_an_export_that_was_killed_left_no_data_and_can_be_repeated(zkd: RunZkd) -> None:
    arguments = ["export", "new", "log", "--snapshot", str(VECTORS / "standalone-snapshot.13.gz")]
    environment = os.environ | {"ZKD_FAILPOINTS": "export.written=kill", "TMPDIR": "."}
    killed = subprocess.run([sys.executable, "-m", "zkd", *arguments], env=environment, check=False)
    assert killed.returncode == -9
    assert not list(Path().glob("[nl]*/version-2"))
    assert report(zkd, *arguments)["zxid"] == "0x13"
    assert names("new") == names("log") == ["version-2"]
    assert report(zkd, "import", "new", "log")["digest_equal"]


def test_an_export_that_fails_leaves_nothing(zkd: RunZkd) -> None:
    recorded("standalone-snapshot.13")
    failpoints.arm("export.written=enospc")
    try:
        assert_error(refused(zkd, "export", "new", "--snapshot", OLD / "snapshot.13"), "disk_full")
    finally:
        failpoints.arm("")
    assert not Path("new").exists()


@pytest.mark.needs("root")
@pytest.mark.system
def test_a_full_disk_and_a_read_only_source(zkd: RunZkd, tmp_path: Path) -> None:
    small = tmp_path / "small"
    small.mkdir()
    with mounted(OLD.absolute(), 1), mounted(small, 1):
        recorded("standalone-snapshot.0", "standalone-log.1")
        subprocess.run(["mount", "-o", "remount,ro", OLD], check=True)
        report(zkd, "import", "old")
        fill(small)
        assert_error(refused(zkd, "export", "small/new"), "disk_full")
        assert_error(refused(zkd, "import", "old", "--data", "small/zkd"), "disk_full")
        assert not list(small.glob("new*")) + list(small.glob("zkd/*.db"))
