"""`zkd backup` and its `list` and `verify`, with real servers, folders and shell commands."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from tests.harness.disks import fill, mounted
from tests.harness.errors import assert_error, assert_fails, codes_in
from tests.harness.monitoring import Scraped, exporting
from tests.harness.process_tree import lives
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd import testing
from zkd.ops.archive.merging import covered
from zkd.ops.archive.replay import write_tree_at
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import Timeline, put_segment, timelines
from zkd.ops.backup.status import BACKUP, VERIFY, configured_name
from zkd.ops.backup.status import read as read_status
from zkd.storage.files import HISTORY_NAME, find_log
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog.log import LogWriter
from zkd.testing import Server
from zkd.tree.settings import TreeSettings

NOBODY = 65534
Metrics = Callable[[], dict[str, float]]
_numbers = count()


@pytest.fixture(autouse=True)
def _priority_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    """The commands run in the test's process, which must not become slower for later tests."""
    monkeypatch.setattr(os, "nice", lambda _: 0)


@pytest.fixture(scope="module", name="scraped")
def _scraped() -> Iterator[Scraped]:
    port = free_port()
    with testing.server({"flush.interval": 20} | exporting(port)) as server:
        scraped = Scraped(server, port)
        until(scraped.up)
        assert "zkd_backup_" not in scraped.text()
        yield scraped


class Backups:
    """The commands for one server and a destination that is the folder `to`."""

    def __init__(self, run_zkd: RunZkd, server: Server, to: Path) -> None:
        self.run_zkd, self.server, self.to = run_zkd, server, to
        self.options = ["--to", str(to)]
        self._client: Any = None

    def use_commands(self, *keys: str, **others: str) -> None:
        self.to.mkdir(exist_ok=True)
        commands = {
            "put": f"cat > {self.to}/{{name}}",
            "get": f"cat {self.to}/{{name}}",
            "list": f"ls -l {self.to}",
            "delete": f"rm {self.to}/{{name}}",
        }
        chosen = {key: commands[key] for key in keys} | others
        self.options = [f"--{key}={text}" for key, text in chosen.items()]

    def arguments(self, *words: str) -> list[str]:
        return ["backup", *words, "--data", str(self.server.data_dir), *self.options]

    def run(self, *words: str) -> tuple[int, str]:
        return self.run_zkd(*self.arguments(*words))

    def json(self, *words: str) -> Any:
        status, printed = self.run(*words, "--json")
        assert status == 0, printed
        return json.loads(printed)

    def write(self, data: bytes = b"") -> tuple[str, int]:
        """Create a znode; its path and zxid."""
        self._client = self._client or self.server.client()
        path = f"/n{next(_numbers)}"
        _, stat = self._client.create(path, data, include_data=True)
        return path, stat.czxid

    def disconnect(self) -> None:
        """End the session, which would be refused by a server that goes back."""
        self._client.stop()
        self._client = None

    def grow(self, *words: str) -> Any:
        """Write, wait until the tree's file has it, and back up."""
        path, _ = self.write()
        until(lambda: _has(next(self.server.data_dir.glob("tree-*.db")), path))
        return self.json(*words)

    def timeline(self) -> Timeline:
        return timelines(FolderStore(self.to))[-1]

    def reaches(self, zxid: int) -> bool:
        found = timelines(FolderStore(self.to))
        return bool(found) and any(span.last >= zxid for span in found[-1].restorable())

    def files(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.to.iterdir()}

    @contextmanager
    def started(self, *words: str) -> Iterator[subprocess.Popen[bytes]]:
        """The command as a process, which prints to the file `printed`."""
        self.printed = self.to.with_name("printed")
        command = [sys.executable, "-m", "zkd", *self.arguments(*words)]
        with (
            self.printed.open("wb") as out,
            subprocess.Popen(command, stdout=out, stderr=out) as process,
        ):
            try:
                yield process
            finally:
                process.kill()


def _has(tree: Path, path: str) -> bool:
    with closing(TreeReader(tree)) as reader:
        return reader.node(path) is not None


@pytest.fixture(name="backups")
def _backups(run_zkd: RunZkd, scraped: Scraped, tmp_path: Path) -> Backups:
    return Backups(run_zkd, scraped.server, tmp_path / "backup")


@pytest.fixture(name="metrics")
def _metrics(scraped: Scraped) -> Metrics:
    """Returns the shared server's metrics of backups, without their common prefix."""
    prefix = "zkd_backup_"
    return lambda: {
        name.removeprefix(prefix): value
        for name, value in scraped.samples().items()
        if name.startswith(prefix)
    }


def test_a_snapshot_and_then_only_transactions_restore_every_moment(
    backups: Backups, metrics: Metrics, tmp_path: Path
) -> None:
    assert backups.grow()["snapshot"] is not None
    written = [backups.write() for _ in range(3)]
    second = backups.json()
    assert (second["snapshot"], second["transactions"], second["complete"]) == (None, 3, True)
    assert backups.json()["transactions"] == 0
    for number, (_, zxid) in enumerate(written):
        tree = write_tree_at(backups.timeline(), zxid, tmp_path, TreeSettings())
        assert [_has(tree, path) for path, _ in written] == [n <= number for n in range(3)]
    [listed] = backups.json("list")["ranges"]
    assert (listed["restores"], listed["last_zxid"]) == ("every moment", hex(written[-1][1]))
    assert listed["bytes"] > 0
    restored = backups.json("verify")["restored"]
    assert (restored["zxid"], restored["digest_equal"]) == (hex(written[-1][1]), True)
    assert {path.stat().st_mode & 0o777 for path in backups.to.iterdir()} == {0o600}
    seen = metrics()
    assert (seen["failed"], seen["verify_failed"]) == (0, 0)
    assert {"age_seconds", "verify_age_seconds", "restore_seconds"} <= seen.keys()


def test_a_new_snapshot_is_sent_when_the_replay_gets_long(backups: Backups) -> None:
    limit = "--set=backup.snapshot.transactions=2"
    sent = [backups.grow(limit)["snapshot"] is not None for _ in range(3)]
    assert sent == [True, False, True]


def test_old_transactions_are_removed_and_not_sent_again(backups: Backups) -> None:
    for words in ((), (), ("--new-snapshot",)):
        backups.grow(*words)
    keys = ["--set=backup.keep.transactions=0", "--set=backup.keep.daily=0"]
    assert backups.grow(*keys, "--set=backup.keep.weekly=0")["removed"] == 3
    assert backups.json(*keys)["transactions"] == 0
    assert (len(backups.timeline().snapshots), len(backups.timeline().files)) == (1, 1)
    assert backups.json("verify")["good"]


@pytest.mark.parametrize(
    ("lost", "code"), [(0, "log_gap"), (1, "log_gap"), (2, "log_gap"), ("cut", "truncated")]
)
def test_verify_finds_a_missing_or_cut_file_and_a_backup_replaces_it(
    backups: Backups, metrics: Metrics, lost: int | str, code: str
) -> None:
    for _ in range(4):
        backups.grow()
    path = backups.to / backups.timeline().files[1 if lost == "cut" else int(lost)].name
    if lost == "cut":
        path.write_bytes(path.read_bytes()[:-5])
    else:
        path.unlink()
    assert_fails(backups.run("verify", "--json"), code, '"good": false', status=1)
    assert metrics()["verify_failed"] == 1
    assert lost == "cut" or "nothing" in backups.run("list")[1]
    path.unlink(missing_ok=True)
    assert backups.json()["transactions"] == 1
    assert backups.json("verify")["good"]


def test_verify_reads_snapshots_that_the_newest_state_does_not_need(backups: Backups) -> None:
    backups.grow()
    backups.grow("--new-snapshot")
    path = backups.to / backups.timeline().snapshots[0].name
    path.write_bytes(path.read_bytes()[:100])
    assert_fails(backups.run("verify"), "truncated", f"{path}: ", status=1)


def test_verify_finds_a_transaction_that_gives_another_tree(backups: Backups) -> None:
    backups.grow()
    backups.write(b"right")
    backups.json()
    timeline = backups.timeline()
    segment = timeline.read(timeline.files[-1])
    wrong = Segment(segment.after, segment.content.replace(b"right", b"wrong"), segment.lengths)
    put_segment(timeline.store, timeline.name, wrong)
    status, printed = backups.run("verify")
    assert_fails((status, printed), "digest_mismatch", status=1)


def test_transactions_that_the_server_no_longer_has_leave_a_gap_and_a_snapshot(
    run_zkd: RunZkd, zookeeper: Server, tmp_path: Path
) -> None:
    backups = Backups(run_zkd, zookeeper, tmp_path / "backup")
    backups.json()
    _, zxid = backups.write()
    backups.disconnect()
    zookeeper.stop()
    shutil.rmtree(zookeeper.data_dir / HISTORY_NAME, ignore_errors=True)
    with closing(LogWriter(find_log(zookeeper.data_dir), cache_bytes=1 << 20)) as log:
        log.purge(zxid, 100)
    assert backups.json()["gap"]
    kinds = [row["restores"] for row in backups.json("list")["ranges"]]
    assert kinds[1:] == ["nothing", "one moment"]
    assert backups.json("verify")["good"]


@pytest.mark.needs("root")
def test_a_full_destination_keeps_its_backup_and_is_purged(
    backups: Backups, metrics: Metrics
) -> None:
    backups.to.mkdir()
    with mounted(backups.to, 4):
        backups.grow()
        backups.write(os.urandom(100_000))
        backups.grow("--new-snapshot")
        fill(backups.to)
        before = backups.files()
        backups.write(os.urandom(50_000))
        assert_fails(backups.run(), "disk_full")
        assert backups.files() == before
        assert metrics()["failed"] == 1
        assert backups.json("verify")["good"]
        assert backups.run("--set=backup.keep.transactions=0")[0] == 2  # but it makes room
        assert backups.json()["transactions"] == 1


def test_a_destination_that_is_not_mounted_is_not_filled(backups: Backups) -> None:
    backups.grow()
    shutil.rmtree(backups.to)
    assert_error(backups.run()[1], "directory_missing")
    backups.to.mkdir()
    assert_fails(backups.run(), "backups_missing", "--start-over")
    assert backups.files() == {}
    assert_error(backups.run("verify")[1], "no_backup")
    assert backups.json("--start-over")["snapshot"] is not None


def test_the_backups_of_another_ensemble_are_left_alone(
    backups: Backups, zookeeper: Server
) -> None:
    backups.grow()
    before = backups.files()
    other = Backups(backups.run_zkd, zookeeper, backups.to)
    assert_fails(other.run(), "other_ensemble")
    assert backups.files() == before
    other.json("--take-over")
    other.grow()
    assert before.items() <= backups.files().items()


@pytest.mark.needs("root")
def test_what_root_writes_belongs_to_the_servers_user(
    run_zkd: RunZkd, zookeeper: Server, tmp_path: Path
) -> None:
    zookeeper.stop()
    subprocess.run(["chown", "-R", f"{NOBODY}:{NOBODY}", zookeeper.data_dir], check=True)
    backups = Backups(run_zkd, zookeeper, tmp_path / "backup")
    backups.json()
    backups.json("verify")
    written = [backups.to, *backups.to.iterdir()]
    backups.to = tmp_path / "by-commands"
    backups.use_commands("put")
    backups.json()
    assert {path.stat().st_uid for path in (*written, *zookeeper.data_dir.rglob("*"))} == {NOBODY}


def test_put_alone_is_enough(backups: Backups) -> None:
    backups.use_commands("put")
    assert [backups.grow()["snapshot"] is None for _ in range(2)] == [False, True]
    assert backups.json("list")["ranges"][0]["files"] == 2
    assert "--get" in backups.run("verify")[1]
    backups.options = ["--to", str(backups.to)]
    assert backups.json("verify")["good"]


def test_an_edited_command_is_reported_and_continued_under_a_name(
    run_zkd: RunZkd, zookeeper: Server, tmp_path: Path
) -> None:
    keys = [f"--set=backup.keep.{key}=0" for key in ("transactions", "daily", "weekly")]
    backups = Backups(run_zkd, zookeeper, tmp_path / "backup")

    def run(password: int, *words: str) -> str:
        backups.use_commands("delete", put=f"P={password}; cat > {backups.to}/{{name}}")
        status, printed = backups.run(*keys, *words)
        assert status == 0, printed
        return printed

    assert "warning" not in run(1)
    name = re.findall(r"set (backup\.name=\w+)", run(2))
    assert (len(name), len(backups.timeline().snapshots)) == (1, 2)
    assert "warning" not in run(2, "--set", *name)
    assert len(backups.timeline().snapshots) == 1
    assert "a snapshot" not in run(2, "--set", *name)
    assert "a snapshot" in run(3, "--set", *name)  # without a list it may be another place
    assert len(backups.timeline().snapshots) == 1


def test_only_the_configured_destination_has_a_status(run_zkd: RunZkd, tmp_path: Path) -> None:
    def by_hand(to: Path, *words: str) -> int:
        return run_zkd("backup", *words, "--data", str(server.data_dir), "--to", str(to))[0]

    def errors() -> list[bool | None]:
        found = [read_status(server.data_dir, name) for name in (BACKUP, VERIFY)]
        return [None if one is None else bool(one.error) for one in found]

    own, other = tmp_path / "mount" / "own", tmp_path / "other"
    with testing.server({"backup.to": str(own)}) as server:
        until(lambda: configured_name(server.data_dir))
        assert (by_hand(other), by_hand(other, "verify"), errors()) == (0, 0, [None, None])
        assert (by_hand(own), by_hand(other), errors()) == (2, 0, [True, None])
        own.mkdir(parents=True)
        assert (by_hand(own), by_hand(tmp_path / "ty" / "po"), errors()) == (0, 2, [False, None])
        edited = tmp_path / "zoo.cfg"  # the server has not been restarted since
        keys = f"dataDir={server.data_dir}\nclientPort={server.port}\n"
        edited.write_text(f"{keys}backup.to={tmp_path}/missing\n")
        assert (run_zkd("backup", str(edited))[0], by_hand(own), errors()) == (2, 0, [True, None])


@pytest.mark.needs("root")
def test_a_read_only_destination_names_the_command_that_opens_it_to_the_units(
    backups: Backups,
) -> None:
    backups.to.mkdir()
    with mounted(backups.to, 4):
        subprocess.run(["mount", "-o", "remount,ro", backups.to], check=True)
        status, printed = backups.run()
    assert (status, "Read-only" in printed, "zkd install-service" in printed) == (2, True, True)


def test_a_failed_removal_is_a_warning_until_a_removal_succeeds(
    backups: Backups, metrics: Metrics
) -> None:
    def problems() -> list[str]:
        printed = backups.run_zkd("status", "--data", backups.server.data_dir, "--json")[1]
        return [problem["code"] for problem in json.loads(printed)["problems"]]

    keep_nothing = [f"--set=backup.keep.{key}=0" for key in ("transactions", "daily", "weekly")]
    backups.use_commands("put", "get", "list", delete="echo AccessDenied {name} >&2; exit 1")
    backups.grow()
    begun_s = time.time()
    done = backups.grow("--new-snapshot", *keep_nothing)
    assert (done["warnings_codes"], done["removed"]) == (["backup_not_purged"], 0)
    recorded = read_status(backups.server.data_dir, BACKUP)
    assert recorded.good_s > begun_s
    assert "AccessDenied" in done["warnings"][0]
    assert "AccessDenied" in recorded.removal_error
    assert (metrics()["failed"], metrics()["removal_failed"]) == (0, 1)
    assert "backup_not_purged" in problems()
    backups.use_commands("put", "get", "list", "delete")
    assert backups.json(*keep_nothing)["removed"]
    assert metrics()["removal_failed"] == 0


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL], ids=["SIGTERM", "SIGKILL"])
def test_a_backup_that_was_killed_is_finished_by_the_next_one(
    backups: Backups, tmp_path: Path, ending: signal.Signals
) -> None:
    """Its command ends with it."""
    stall = tmp_path / "stall"
    half = f"head -c 50 > {backups.to}/{{name}}; echo $$ > {stall}; exec sleep 200"
    put = f"case {{name}} in *tree*) [ -e {stall} ] || {{ {half}; }};; esac; "
    backups.use_commands("get", "list", "delete", put=f"{put}cat > {backups.to}/{{name}}")
    with backups.started() as process:
        until(lambda: stall.exists() and stall.read_text())
        assert_error(backups.run()[1], "directory_in_use")
        process.send_signal(ending)
        assert process.wait(60) != 0
        until(lambda: not lives(int(stall.read_text())))
    assert [len(data) for name, data in backups.files().items() if "tree" in name] == [50]
    assert_error(backups.run("list")[1], "no_backup")
    backups.grow()
    assert backups.json("verify")["restored"]["digest_equal"]


@pytest.mark.suite("ensembles")
def test_follow_outlasts_restarts_restores_and_an_absent_destination(
    run_zkd: RunZkd, zookeeper: Server, tmp_path: Path
) -> None:
    backups = Backups(run_zkd, zookeeper, tmp_path / "backup")

    def followed() -> None:
        _, zxid = backups.write()
        until(lambda: backups.reaches(zxid))

    snapshot = tmp_path / "early.zkd"
    assert run_zkd("snapshot", "--data", zookeeper.data_dir, "--output", snapshot)[0] == 0
    with backups.started("--follow", "--set=backup.follow.interval=50ms") as process:
        followed()
        while not covered(backups.timeline().files):
            backups.write()
            time.sleep(0.02)
        backups.disconnect()
        zookeeper.restart()
        followed()
        away = backups.to.rename(tmp_path / "away")
        backups.write()
        codes = {"directory_missing", "backups_missing"}
        until(lambda: codes.intersection(codes_in(backups.printed.read_text())))
        away.rename(backups.to)
        followed()
        backups.disconnect()
        zookeeper.stop()
        assert run_zkd("restore", snapshot, "--data", zookeeper.data_dir, "--replace")[0] == 0
        zookeeper.start()
        until(lambda: len(timelines(FolderStore(backups.to))) == 2)
        _, zxid = backups.write()
        process.terminate()
        assert process.wait(30) == 0, backups.printed.read_text()
    restored = backups.json("verify")["restored"]
    assert (restored["zxid"], restored["digest_equal"]) == (hex(zxid), True)


def _before_each_put(backups: Backups, kind: str, command: str) -> None:
    """Use a store that runs the script `tree` or `txns` before it takes a file of that kind."""
    home = backups.to.parent
    (home / "draft").write_text(command)
    (home / "draft").replace(home / kind)
    script = f"{home}/$(echo {{name}} | cut -d- -f2)"
    put = f"[ ! -e {script} ] || . {script}; cd {backups.to}; cat >.{{name}}; mv .{{name}} {{name}}"
    backups.use_commands("get", "list", "delete", put=put)


def test_follow_sends_transactions_beside_a_refused_or_slow_snapshot(
    backups: Backups, metrics: Metrics, tmp_path: Path
) -> None:
    def followed() -> None:
        _, zxid = backups.write()
        until(lambda: backups.reaches(zxid))

    _before_each_put(backups, "tree", "")
    backups.grow()
    _before_each_put(backups, "tree", "echo EntityTooLarge; exit 1")
    pids, options = tmp_path / "pids", ("--follow", "--set=backup.follow.interval=100ms")
    with backups.started(*options, "--new-snapshot") as process:
        until(lambda: "EntityTooLarge" in backups.printed.read_text())
        followed()
        _before_each_put(backups, "tree", f"echo $$ >> {pids}; sleep 200")
        pid = int(until(lambda: pids.exists() and pids.read_text()))
        _before_each_put(backups, "txns", "echo SlowDown >&2; exit 1")
        backups.write()
        until(lambda: "SlowDown" in backups.printed.read_text())
        _before_each_put(backups, "txns", "")
        followed()
        followed()
        assert (lives(pid), metrics()["failed"]) == (True, 1)
        _, zxid = backups.write()
        process.terminate()
        assert (process.wait(30), backups.reaches(zxid)) == (0, True)
        until(lambda: not lives(pid))
    _before_each_put(backups, "tree", "")
    with backups.started(*options):
        until(lambda: "sent a snapshot" in backups.printed.read_text())
    assert (len(backups.timeline().snapshots), metrics()["failed"]) == (2, 0)
    assert backups.json("verify")["good"]


def test_a_snapshot_of_an_earlier_run_does_not_count_as_a_new_one(backups: Backups) -> None:
    _before_each_put(backups, "tree", "")
    backups.grow()
    _before_each_put(backups, "tree", "echo EntityTooLarge; exit 1")
    assert backups.run("--new-snapshot")[0] == 2
    _, zxid = backups.write()
    with backups.started("--follow", "--set=backup.follow.interval=100ms", "--new-snapshot"):
        until(lambda: "EntityTooLarge" in backups.printed.read_text())
        _before_each_put(backups, "tree", "")
        until(lambda: "sent a snapshot" in backups.printed.read_text())
    assert backups.timeline().snapshots[-1].zxid >= zxid


def test_the_loss_of_the_newest_file_of_a_continuous_backup_is_noticed(backups: Backups) -> None:
    def followed() -> None:
        _, zxid = backups.write()
        until(lambda: backups.reaches(zxid))

    with backups.started("--follow", "--set=backup.follow.interval=50ms"):
        followed()
        until(lambda: backups.timeline().quiet_until()[0])
        followed()
        newest = backups.timeline().end()
        followed()  # the round that sent `newest` has ended
    for file in backups.timeline().files:
        if file.last >= newest:
            (backups.to / file.name).unlink()
    assert backups.timeline().quiet_until()[0] >= newest
    assert backups.run("verify")[0] == 1


def test_follow_writes_due_snapshots_into_a_directory(backups: Backups) -> None:
    backups.grow()
    keys = "--set=backup.follow.interval=50ms", "--set=backup.snapshot.transactions=1"
    with backups.started("--follow", *keys) as process:
        until(lambda: backups.write() and len(backups.timeline().snapshots) > 3)
        process.terminate()
        assert (process.wait(30), "retrying" in backups.printed.read_text()) == (0, False)
    assert backups.json("verify")["good"]


def test_each_run_sends_its_transactions_although_a_snapshot_is_refused(backups: Backups) -> None:
    _before_each_put(backups, "tree", "")
    backups.grow()
    _before_each_put(backups, "tree", "echo EntityTooLarge >&2; exit 1")
    for words in (["--new-snapshot"], []):
        _, zxid = backups.write()
        status, printed = backups.run(*words)
        assert (status, "EntityTooLarge" in printed, backups.reaches(zxid)) == (2, True, True)
    _before_each_put(backups, "tree", "")
    backups.json()
    assert len(backups.timeline().snapshots) == 2


def test_folders_that_were_put_back_begin_another_timeline(
    run_zkd: RunZkd, zookeeper: Server, tmp_path: Path
) -> None:
    zookeeper.stop()
    shutil.copytree(zookeeper.data_dir, tmp_path / "copy")
    zookeeper.start()
    first = Backups(run_zkd, zookeeper, tmp_path / "backup")
    first.json()
    first.write()
    name = first.json()["timeline"]
    before = first.files()
    first.disconnect()
    zookeeper.stop()
    shutil.rmtree(zookeeper.data_dir)
    (tmp_path / "copy").rename(zookeeper.data_dir)
    zookeeper.start()
    second = Backups(run_zkd, zookeeper, first.to)
    for _ in range(5):
        second.write()
    assert second.json()["timeline"] == second.json()["timeline"] != name
    assert before.items() <= second.files().items()
    assert second.json("verify")["good"]


@pytest.mark.suite("ensembles")
def test_members_and_an_observer_share_a_destination(
    run_zkd: RunZkd, zookeeper_ensemble: Any, tmp_path: Path
) -> None:
    ensemble = zookeeper_ensemble(2, observers=1)
    for member in ensemble.members.values():
        config = tmp_path / f"{member.port}.cfg"
        settings = member._arguments()[3::2]
        config.write_text("\n".join([*settings, f"backup.to={tmp_path}"]))
        _, stat = member.client().create("/m", sequence=True, include_data=True)
        status, printed = run_zkd("backup", config, "--json")
        assert (status, json.loads(printed)["zxid"]) == (0, hex(stat.czxid))
        status, printed = run_zkd("backup", "verify", config, "--json")
        assert (status, json.loads(printed)["restored"]["digest_equal"]) == (0, True)
    assert len(timelines(FolderStore(tmp_path))) == 3
    ensemble.leader().stop()
    until(lambda: '"complete": false' in run_zkd("backup", config, "--json")[1])
