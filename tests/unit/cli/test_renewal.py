"""The identity and the sessions that a restore, an undo, an import and an export leave."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from tests.harness.errors import assert_error, assert_facts
from tests.harness.plugins import PluginFolder
from zkd import cli
from zkd.base.ensemble_identity import EPOCH_JUMP, EnsembleIdentity
from zkd.base.jute import txn
from zkd.base.jute.codec import int_, string
from zkd.base.jute.protocol import Op
from zkd.base.session_key import SessionKey
from zkd.ops.archive.names import SegmentFile
from zkd.plugins.trees import open_current
from zkd.storage import identity, session_key
from zkd.storage.apache.log_file import read_txn_log, write_txn_log
from zkd.storage.engine import Engine
from zkd.storage.errors import LogBehind
from zkd.storage.files import LOG_NAME
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.renewal import related
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.storage.txnlog.replay import replayer
from zkd.tree.acl import WORLD_ALL
from zkd.tree.ephemeral import ENDED_SESSION_MS
from zkd.tree.settings import TreeSettings

pytestmark = pytest.mark.system

SESSION, TIMEOUT_MS = 0x77, 30_000
OWN, OTHER = (EnsembleIdentity(digit * 16, settled=True) for digit in "ab")
DATA = Path("zkd-data")


def zkd(*arguments: object) -> int:
    return cli.main([str(argument) for argument in arguments])


def apache_log(count: int) -> None:
    """Write a directory of Apache ZooKeeper with one session, which creates ephemeral znodes."""
    bodies = [txn.HEADER.pack(SESSION, 0, 1, 5, Op.CREATE_SESSION) + int_(TIMEOUT_MS)]
    for zxid in range(2, count + 1):
        record = string(f"/{zxid}") + int_(0) + WORLD_ALL + b"\1" + int_(zxid)
        bodies.append(txn.HEADER.pack(SESSION, 0, zxid, 5, Op.CREATE) + record)
    with Path("old/version-2/log.1").open("wb") as file:
        write_txn_log(file, bodies)


def sessions(folder: Path = DATA) -> dict[int, int]:
    with closing(open_current(folder, folder, TreeSettings())) as tree:
        return dict(tree.sessions())


@pytest.fixture(autouse=True)
def _server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A stopped server with the identity OWN, and its snapshot own.zkd."""
    monkeypatch.chdir(tmp_path)
    Path("old/version-2").mkdir(parents=True)
    apache_log(3)
    assert zkd("import", "old") == 0
    assert (identity.read(DATA), sessions()) == (EnsembleIdentity(), {SESSION: TIMEOUT_MS})
    identity.write(DATA, OWN)
    assert zkd("snapshot", "--output", "own.zkd") == 0


@pytest.mark.parametrize("source", ["own.zkd", "zkd-data/tree-1.db"])
def test_a_new_server_succeeds_the_source(source: str) -> None:
    assert zkd("restore", source, "--data", "new") == 0
    assert identity.read(Path("new")) == EnsembleIdentity(former=(OWN.id,), floor=EPOCH_JUMP)
    assert sessions(Path("new")) == {SESSION: ENDED_SESSION_MS}
    assert zkd("snapshot", "compare", "new", "own.zkd") == 0


def test_a_session_that_only_the_log_has_ends_too() -> None:
    Path("zoo.cfg").write_text(
        "dataDir=member\nclientPort=1\ninitLimit=5\nsyncLimit=2\n"
        + "".join(f"server.{sid}=127.0.0.1:{sid}1:{sid}2\n" for sid in (1, 2, 3))
    )
    Path("old/myid").write_text("1\n")
    assert zkd("import", "old", "-s", "zoo.cfg") == 0
    assert zkd("restore", "member/tree-1.db", "zoo.cfg", "--replace") == 0
    with closing(LogReader(Path("member") / LOG_NAME)) as log:
        assert log.body(1) == txn.HEADER.pack(SESSION, 0, 1, 5, Op.CREATE_SESSION) + int_(1)


@pytest.mark.parametrize("place", ["zkd-data/snapshots", "zkd-data/history", "backup"])
def test_the_floor_is_above_every_known_zxid(place: str) -> None:
    zxid = 7000 << 32
    Path(place).mkdir(exist_ok=True)
    segment = SegmentFile("0123abcd", zxid - 1, zxid, 5, 5).name
    Path(place, f"snapshot.{zxid:x}.zkd" if "snapshots" in place else segment).touch()
    Path("zoo.cfg").write_text(f"dataDir={DATA}\nclientPort=1\nbackup.to={Path.cwd()}/backup\n")
    assert zkd("restore", "own.zkd", "zoo.cfg", "--replace") == 0
    assert identity.read(DATA).floor == 7000 + EPOCH_JUMP


def test_a_zxid_without_an_epoch_above_it_is_refused() -> None:
    assert zkd("restore", "own.zkd", "--replace", "--above-zxid", "0x7fffffff00000000") == 2
    assert identity.read(DATA) == OWN


def test_a_snapshot_of_another_ensemble_needs_the_option(
    capsys: pytest.CaptureFixture[str],
) -> None:
    identity.write(DATA, OTHER)
    assert zkd("restore", "own.zkd", "--replace") == 2
    assert "--other-ensemble" in capsys.readouterr().err
    assert identity.read(DATA) == OTHER
    assert zkd("restore", "own.zkd", "--replace", "--other-ensemble") == 0
    assert identity.read(DATA).former == (OWN.id, OTHER.id)
    assert identity.read(next(DATA.glob("replaced-*"))) == OTHER


def test_a_fork_without_an_id_is_another_ensemble_for_a_snapshot_as_for_a_backup() -> None:
    identity.write(DATA, OWN.forked())
    assert zkd("restore", "own.zkd", "--replace") == 2
    assert zkd("restore", "own.zkd", "--replace", "--other-ensemble") == 0


@pytest.mark.parametrize("source", ["own.zkd", "backup"])
@pytest.mark.parametrize("present", [OTHER, OWN.forked()])
def test_a_restore_from_another_ensemble_names_the_fork_command(
    source: str, present: EnsembleIdentity, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("backup").mkdir()
    Path("zoo.cfg").write_text(f"dataDir={DATA}\nclientPort=1\n")
    assert zkd("backup", "zoo.cfg", "--to", "backup") == 0
    identity.write(DATA, present)
    assert zkd("restore", source, "zoo.cfg", "--replace", "--other-ensemble") == 0
    printed = capsys.readouterr().out
    assert (OWN.id in "".join(printed.splitlines()[-2:-1])) == (present == OTHER)
    assert ("zkd ensemble fork " in printed) == (present == OTHER)
    assert zkd("ensemble", "fork", "zoo.cfg") == 0
    assert present.id in capsys.readouterr().out
    assert related(identity.read(DATA), OWN) is False
    assert zkd("restore", "zkd-data/tree-2.db", "zoo.cfg", "--replace") == 0
    assert "fork" not in capsys.readouterr().out.replace(str(Path.cwd()), "")


def test_a_fork_keeps_the_session_key_only_with_the_sessions() -> None:
    Path("zoo.cfg").write_text(f"dataDir={DATA}\nclientPort=1\n")
    key = SessionKey(session_key.new_secret(), in_use=True)
    session_key.write(DATA, key)
    assert zkd("ensemble", "fork", "zoo.cfg", "--keep-sessions") == 0
    assert session_key.read(DATA) == key
    assert zkd("ensemble", "fork", "zoo.cfg") == 0
    assert session_key.read(DATA) == SessionKey()


def test_a_server_that_has_started_empty_takes_any_snapshot() -> None:
    apache_log(1)
    shutil.rmtree(DATA)
    assert zkd("import", "old") == 0
    identity.write(DATA, OTHER)
    assert zkd("restore", "own.zkd", "--replace") == 0


def test_the_undo_of_a_restore_that_never_served_gives_nothing_up() -> None:
    """So a member that was restored by mistake returns to its ensemble."""
    assert zkd("restore", "own.zkd", "--replace") == 0
    assert zkd("restore", "--undo") == 0
    assert (identity.read(DATA), sessions()) == (OWN, {SESSION: TIMEOUT_MS})


@pytest.mark.parametrize(("epoch", "count"), [(0, 2), (0, 4), (3, 2)])
def test_an_import_keeps_the_sessions_and_renews_only_a_standalone_server_that_was_ahead(
    epoch: int, count: int
) -> None:
    apache_log(count)
    if epoch:
        for name in ("acceptedEpoch", "currentEpoch"):
            Path("old/version-2", name).write_text(str(epoch))
    assert zkd("import", "old", "--replace") == 0
    assert sessions() == {SESSION: TIMEOUT_MS}
    assert identity.read(DATA) == (
        OWN.renewed(3) if count < 3 and not epoch else EnsembleIdentity()
    )


def test_an_export_after_a_restore_closes_the_sessions_in_the_next_epoch(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert zkd("restore", "own.zkd", "--replace") == 0
    capsys.readouterr()
    assert zkd("export", "new", "--json") == 0
    done = json.loads(capsys.readouterr().out)
    assert (done["sessions"], done["nodes"], done["current_epoch"]) == (0, 4, EPOCH_JUMP + 1)
    with next(Path("new/version-2").glob("log.*")).open("rb") as file:
        (header,) = (txn.decode(record.body).header for record in read_txn_log(file))
    assert (header.session, header.zxid) == (SESSION, (EPOCH_JUMP + 1 << 32) + 1)


PLUGIN = """
import json
from zkd.plugins import api

class Source(api.SnapshotSource):
    def __init__(self, path):
        self.zxid, self.digest, self.ensemble, self.live, self.rows = json.loads(path.read_text())
    def sessions(self):
        return dict(self.live)
    def nodes(self):
        for path, *rest in self.rows:
            yield api.SnapshotNode(path, *(bytes(one) or None for one in rest))

class Format(api.SnapshotFormat):
    name, suffix = "lists", ".lists"
    def write(self, source, path):
        parts = lambda node: (node.data, node.stat, node.acl)
        rows = [[n.path, *(list(one or b"") for one in parts(n))] for n in source.nodes()]
        head = [source.zxid, source.digest, source.ensemble, list(source.sessions().items())]
        path.write_text(json.dumps([*head, rows]))
    def verify(self, path):
        return Source(path).zxid
    def read(self, path):
        return Source(path)

@api.hookimpl
def zkd_snapshot_formats(config):
    return [Format()]
"""


def test_a_snapshot_in_the_format_of_a_plugin_is_restored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "site").mkdir()
    PluginFolder(tmp_path / "site").add("snapshot.lists", PLUGIN)
    monkeypatch.syspath_prepend(tmp_path / "site")
    for name in ("tree.lists", "renamed"):
        assert zkd("snapshot", "--format", "lists", "--output", name) == 0
        assert zkd("restore", name, "--data", f"from-{name}") == 0
        assert zkd("snapshot", "compare", f"from-{name}", name) == 0
        assert identity.read(Path(f"from-{name}")).former == (OWN.id,)
    assert zkd("restore", "tree.lists", "--plan") == 0
    whole = Path("tree.lists").read_text()
    for damaged in (whole[:-5], json.dumps([3, 0xBAD, *json.loads(whole)[2:]])):
        Path("damaged.lists").write_text(damaged)
        assert zkd("restore", "damaged.lists", "--replace") == 2
        assert_facts(capsys.readouterr().err, " lists", "damaged.lists", "`zkd plugins`")
    assert identity.read(DATA) == OWN


# -- a crash -----------------------------------------------------------------------------------


def killed_at(point: str, *arguments: str) -> None:
    environment = os.environ | {"ZKD_FAILPOINTS": f"{point}=kill"}
    done = subprocess.run([sys.executable, "-m", "zkd", *arguments], env=environment, check=False)
    assert done.returncode == -signal.SIGKILL


def start(*, member: bool = False) -> None:
    """Open the files as a server does."""
    settings = StorageSettings(reserve_bytes=0, commit_on_append=not member)
    Engine(DATA, DATA, settings, effects_of=replayer(settings)).close()


def log_session(session: int, zxid: int) -> None:
    """Create a session that the tree does not have yet."""
    body = txn.HEADER.pack(session, 0, zxid, 5, Op.CREATE_SESSION) + int_(TIMEOUT_MS)
    with closing(LogWriter(DATA / LOG_NAME, cache_bytes=0)) as log:
        log.append([(zxid, body)])


@pytest.mark.parametrize("point", ["log.truncate", "recovery.replayed", "tree.after-commit"])
def test_a_crash_while_the_end_of_the_log_is_accepted_does_not_skip_the_renewal(point: str) -> None:
    for zxid in (4, 5):
        log_session(zxid, zxid)
    with closing(apsw.Connection(str(DATA / LOG_NAME))) as db:
        db.execute("UPDATE txn SET body = x'00' WHERE zxid = 5")
    later = DATA / "snapshots/snapshot.5.zkd"
    later.parent.mkdir(exist_ok=True)
    later.touch()
    killed_at(point, "check", "--accept-log-end")
    if point == "log.truncate":
        with pytest.raises(LogBehind):
            start()
        assert zkd("check", "--accept-log-end") == 0
    start()
    renewed = identity.read(DATA)
    assert (renewed.former, renewed.floor >= EPOCH_JUMP) == ((OWN.id,), True)
    assert sessions() == dict.fromkeys((SESSION, 4), ENDED_SESSION_MS)
    assert not later.exists()
    log_session(6, 5)
    start()
    assert sessions()[6] == TIMEOUT_MS


@pytest.mark.parametrize("then", ["start", "start as a member", "restore"])
def test_a_crash_of_an_undo_does_not_keep_the_sessions(then: str) -> None:
    assert zkd("restore", "own.zkd", "--replace") == 0
    served = identity.settle(DATA)
    killed_at("recovery.replayed", "restore", "--undo")
    assert served.id in identity.read(DATA).former
    if then == "restore":
        assert zkd("restore", "own.zkd", "--replace", "--keep-sessions") == 0
    start(member=then == "start as a member")
    assert sessions() == {SESSION: TIMEOUT_MS if then == "restore" else ENDED_SESSION_MS}


@pytest.mark.parametrize("moment", ["2", "now"])
def test_a_moment_of_the_history_is_restored(moment: str, capsys) -> None:
    capsys.readouterr()
    assert zkd("restore", DATA, "--data", "new", "--at", moment, "--json") == 0
    restored = json.loads(capsys.readouterr().out)
    assert restored["snapshot_zxid"] == ("0x3" if moment == "now" else "0x2")


def test_a_backup_is_never_taken_for_a_data_directory(capsys) -> None:
    Path("backup").mkdir()
    assert zkd("backup", DATA, "--to", "backup") == 0
    files = sorted(Path("backup").iterdir())
    assert zkd("backup", "list", "backup") == zkd("backup", "verify", "backup") == 0
    assert zkd("backup", "backup", "--to", "other") == 2
    assert_error(capsys.readouterr().err, "usage", "SERVER", "--to")
    assert zkd("restore", DATA, "backup", "--at", "2") == 2
    assert_error(capsys.readouterr().err, "usage", "SOURCE", "--data")
    assert sorted(Path("backup").iterdir()) == files


def test_an_undo_takes_its_server_once(capsys) -> None:
    Path("zoo.cfg").write_text(f"dataDir={DATA}\nclientPort=1\n")
    assert zkd("restore", "own.zkd", DATA, "--replace") == 0
    assert zkd("restore", "--undo", "zoo.cfg", "--data", "other") == 2
    assert_error(capsys.readouterr().err, "usage", "SERVER", "--data")
    assert zkd("restore", "--undo", "zoo.cfg") == 0


def test_a_backup_is_verified_beside_a_profile_of_other_machines(monkeypatch, tmp_path) -> None:
    Path("backup").mkdir()
    assert zkd("backup", "--to", "backup") == 0
    DATA.rename("gone")
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", tmp_path / "none")
    Path("profile").write_text("servers=127.0.0.1:1\n")
    assert zkd("backup", "verify", "--to", "backup", "--profile", "profile") == 0
