"""The lines of docs/backup.md for rclone and restic, run with those programs.

Only /etc/zkd is replaced, by a temporary directory. The suite `operation` runs these tests,
and names a directory with current releases in ZKD_CURRENT.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Any

import pytest

from tests.harness.proxy import Proxy
from tests.harness.waiting import until
from tests.integration.backups.minio import SECRET, Minio, minio
from tests.integration.conftest import RunZkd
from zkd.ops.archive.names import SegmentFile, SnapshotFile, parse
from zkd.testing import Server

PAGE = Path(__file__).parents[3] / "docs" / "backup.md"
KEEP_NOTHING = [f"--set=backup.keep.{key}=0" for key in ("transactions", "daily", "weekly")]


class Manual:
    """The lines of the page for one program, with its files in the directory `home`."""

    def __init__(self, program: str, release: str, home: Path, patch: pytest.MonkeyPatch) -> None:
        directory = "/usr/bin" if release == "debian" else os.getenv("ZKD_CURRENT", "")
        if not directory:
            pytest.skip(f"the current {program} is not installed: run make suite NAME=operation")
        for name in list(os.environ):
            if name.upper().startswith(("RESTIC_", "RCLONE_", "AWS_", "XDG_", "HTTP_PROXY")):
                patch.delenv(name)
        patch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
        patch.setenv("HOME", str(home))
        patch.setattr(os, "nice", lambda _: 0)
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        self.home = home
        self.version = shell(f"{program} version").splitlines()[0]
        blocks = re.findall(r"^```(sh|ini)\n(.*?)^```$", PAGE.read_text(), re.M | re.S)
        own = [
            (kind, text.replace("/etc/zkd", str(home)))
            for kind, text in blocks
            if f"/etc/zkd/{program}." in text
        ]
        [self.keys] = [text for kind, text in own if kind == "ini"]
        self.setup, *self.upkeep = [text for kind, text in own if kind == "sh"] or [":"]

    def configuration(self, data_dir: Path, port: int) -> Path:
        file = self.home / f"{data_dir.name}.cfg"
        file.write_text(f"dataDir={data_dir}\nclientPort={port}\n{self.keys}")
        return file


def shell(command: str) -> str:
    done = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


def whole_life(manual: Manual, server: Server, run_zkd: RunZkd) -> None:
    """Back up twice, list, purge, verify, and restore after the loss of all the server's files."""

    def backup(*words: str) -> Any:
        status, printed = run_zkd("backup", *words, file, "--json")
        assert status == 0, printed
        return json.loads(printed)

    begun = time.monotonic()
    shell(manual.setup)
    file, client = manual.configuration(server.data_dir, server.port), server.client()
    client.create("/app", b"first")
    assert backup()["snapshot"] is not None
    large = os.urandom(500_000)
    zxid = client.set("/app", large).mzxid
    second = backup()
    assert (second["snapshot"], second["zxid"]) == (None, hex(zxid))
    [listed] = backup("list")["ranges"]
    assert (listed["restores"], listed["last_zxid"]) == ("every moment", hex(zxid))
    client.stop()
    server.stop()
    removed = backup("--new-snapshot", *KEEP_NOTHING)["removed"]
    assert removed >= 2
    for command in manual.upkeep:
        shell(command)
    verified = backup("verify")
    assert (verified["good"], verified["restored"]["digest_equal"]) == (True, True)
    assert verified["files"] == 2  # the last snapshot and the manifest
    for path in server.data_dir.iterdir():
        path.rename(manual.home / f"lost-{path.name}")
    status, printed = run_zkd("restore", file, "--from-backup")
    assert status == 0, printed
    server.start()
    assert server.client().get("/app")[0] == large
    print(f"\n{manual.version}: {time.monotonic() - begun:.1f} s; {second['seconds']} s a backup")


@pytest.mark.needs("rclone")
@pytest.mark.suite("operation")
@pytest.mark.parametrize("release", ["debian", "current"])
def test_rclone_keeps_a_backup_in_a_directory(
    release: str,
    zookeeper: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    manual = Manual("rclone", release, tmp_path, monkeypatch)
    (tmp_path / "rclone.conf").write_text(f"[store]\ntype = alias\nremote = {tmp_path}/remote\n")
    (tmp_path / "remote" / "zkd").mkdir(parents=True)
    whole_life(manual, zookeeper, run_zkd)


@pytest.mark.needs("rclone")
@pytest.mark.suite("operation")
def test_rclone_encrypts_a_backup(
    zookeeper: Server, run_zkd: RunZkd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    manual, vault = Manual("rclone", "debian", tmp_path, monkeypatch), tmp_path / "vault"
    [remote] = re.findall(r"^\[store\]\ntype = crypt\n.*?(?=^```)", PAGE.read_text(), re.M | re.S)
    remote = remote.replace("OUTPUT-OF-RCLONE-OBSCURE", shell("echo secret | rclone obscure -"))
    (tmp_path / "rclone.conf").write_text(remote.replace("/srv/backup/encrypted", str(vault)))
    shell(f"rclone --config {tmp_path}/rclone.conf mkdir store:zkd")
    whole_life(manual, zookeeper, run_zkd)
    files = [path for path in vault.rglob("*") if path.is_file()]
    assert {(parse(path.name), path.read_bytes()[:6]) for path in files} == {(None, b"RCLONE")}


@pytest.fixture(name="store")
def _store(tmp_path: Path) -> Iterator[Minio]:
    with minio(tmp_path / "minio") as store:
        (tmp_path / "rclone.conf").write_text(store.remote())
        yield store
    shutil.rmtree(store.home)


@pytest.mark.needs("rclone")
@pytest.mark.suite("operation")
@pytest.mark.usefixtures("store")
@pytest.mark.parametrize("release", ["debian", "current"])
def test_rclone_keeps_a_backup_in_s3_with_a_key_for_one_bucket(
    release: str,
    zookeeper: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    whole_life(Manual("rclone", release, tmp_path, monkeypatch), zookeeper, run_zkd)


@pytest.mark.needs("rclone")
@pytest.mark.suite("operation")
@pytest.mark.parametrize("release", ["debian", "current"])
def test_the_errors_of_s3_reach_the_operator(
    release: str,
    store: Minio,
    zookeeper: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def assert_refused(code: str, *words: str) -> None:
        status, printed = run_zkd("backup", file, *words)
        assert (status, code in printed, SECRET in printed) == (2, True, False), printed
        assert code in (zookeeper.data_dir / "backup" / "last-backup.json").read_text()

    manual = Manual("rclone", release, tmp_path, monkeypatch)
    file, client = manual.configuration(zookeeper.data_dir, zookeeper.port), zookeeper.client()
    recipe = file.read_text()
    file.write_text(recipe.replace("--s3-no-check-bucket", ""))
    assert_refused("AccessDenied")
    file.write_text(recipe)
    (tmp_path / "rclone.conf").write_text(store.remote().replace(SECRET, "mistyped"))
    assert_refused("SignatureDoesNotMatch")
    (tmp_path / "rclone.conf").write_text(store.remote())
    for _ in range(8):
        client.create("/n", os.urandom(1_000_000), sequence=True)
    zookeeper.restart()  # flushes the tree file
    assert run_zkd("backup", file)[0] == 0
    assert store.mc("quota", "set", "own/zkd", "--size", "1MB")
    assert_refused("QuotaExceeded", "--new-snapshot")


@pytest.mark.needs("rclone")
@pytest.mark.suite("operation")
@pytest.mark.alone
def test_no_write_waits_for_a_snapshot_of_a_gigabyte(
    store: Minio,
    zookeeper: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The snapshot and the transactions share a line of 10 MB/s. MEGABYTES sets another size."""

    def stored(kind: type) -> list[Any]:
        return [one for one in map(parse, store.names()) if isinstance(one, kind)]

    megabytes = int(os.getenv("MEGABYTES", "1000"))
    manual = Manual("rclone", "current", tmp_path, monkeypatch)
    file, client = manual.configuration(zookeeper.data_dir, zookeeper.port), zookeeper.client()
    for number in range(megabytes):
        client.create(f"/n{number}", value := os.urandom(1_000_000))
    client.create("/clock")
    client.stop()
    zookeeper.restart()  # flushes the tree file
    assert run_zkd("backup", file)[0] == 0
    client, waits, acknowledged = zookeeper.client(), [], {}
    command = [sys.executable, "-m", "zkd", "backup", file, "--follow", "--new-snapshot"]
    monkeypatch.setattr("tests.harness.proxy.PIECE_BYTES", 1 << 16)
    with Proxy(store.address) as line:
        line.bytes_per_s = 10_000_000
        (tmp_path / "rclone.conf").write_text(store.remote(line.hosts))
        with subprocess.Popen(command) as follower:
            try:
                until(lambda: any(zookeeper.data_dir.glob("backup/*/scratch/tree")))
                begun = time.monotonic()
                while (is_sending := len(stored(SnapshotFile)) < 2) or acknowledged:
                    assert follower.poll() is None
                    if is_sending:
                        last = client.set("/clock", b"")
                        acknowledged[last.mzxid] = time.monotonic()
                    time.sleep(0.1)
                    reached = max((segment.last for segment in stored(SegmentFile)), default=0)
                    for zxid in [zxid for zxid in acknowledged if zxid <= reached]:
                        waits.append(time.monotonic() - acknowledged.pop(zxid))
            finally:
                follower.kill()
    took_s = time.monotonic() - begun
    client.stop()
    zookeeper.stop()
    shutil.rmtree(zookeeper.data_dir)
    assert store.mc("rm", f"own/zkd/{min(stored(SnapshotFile)).name}")  # the new one must do
    (tmp_path / "rclone.conf").write_text(store.remote())
    status, printed = run_zkd("restore", file, "--from-backup")
    assert status == 0, printed
    zookeeper.start()
    client = zookeeper.client()
    assert (client.exists("/clock"), client.get(f"/n{megabytes - 1}")[0]) == (last, value)
    print(f"\n{megabytes} MB in {took_s:.0f} s; {len(waits)} writes waited", end=" ")
    print(f"{median(waits):.2f} s (median), {max(waits):.2f} s (longest)")
    assert took_s >= megabytes / 10
    assert max(waits) <= 3


def restic_manual(release: str, home: Path, patch: pytest.MonkeyPatch) -> Manual:
    (home / "password").write_text("secret")
    (home / "restic.env").write_text(
        f"export RESTIC_REPOSITORY={home}/repository RESTIC_PASSWORD_FILE={home}/password\n"
    )
    return Manual("restic", release, home, patch)


@pytest.mark.needs("restic")
@pytest.mark.suite("operation")
@pytest.mark.parametrize("release", ["debian", "current"])
def test_restic_keeps_a_backup(
    release: str,
    zookeeper: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    whole_life(restic_manual(release, tmp_path, monkeypatch), zookeeper, run_zkd)
    kept = json.loads(shell(f". {tmp_path}/restic.env; restic snapshots --json"))
    assert len(kept) == 2  # the last snapshot and the last manifest


@pytest.mark.needs("restic")
@pytest.mark.suite("operation")
@pytest.mark.parametrize("release", ["debian", "current"])
def test_no_lock_of_restic_outlasts_a_stop(
    release: str,
    zookeeper: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """While the file `slow` exists, the input of a snapshot's upload does not end."""

    def locks() -> list[Path]:
        return list((tmp_path / "repository" / "locks").iterdir())

    def stop_an_upload(*words: str) -> None:
        command = [sys.executable, "-m", "zkd", "backup", file, "--new-snapshot", *words]
        with subprocess.Popen(command) as process:
            try:
                until(lambda: began.exists() and locks(), 120)
                process.terminate()
                process.wait(120)
            finally:
                process.kill()
        began.unlink()

    manual = restic_manual(release, tmp_path, monkeypatch)
    shell(manual.setup)
    slow, began = tmp_path / "slow", tmp_path / "began"
    stall = f"case {{name}} in *tree*) [ ! -e {slow} ] || {{ touch {began}; sleep 200; }};; esac"
    manual.keys = manual.keys.replace("restic backup", f"{{ cat; {stall}; }} | restic backup")
    file = manual.configuration(zookeeper.data_dir, zookeeper.port)
    assert run_zkd("backup", file)[0] == 0
    slow.touch()
    for words in ([], ["--follow"]):
        stop_an_upload(*words)
        assert not locks(), words
    slow.unlink()

    killed = f". {tmp_path}/restic.env; exec restic backup -q --stdin"
    with subprocess.Popen(killed, shell=True, stdin=subprocess.PIPE) as restic:
        until(lambda: [lock for lock in locks() if "tmp" not in lock.name], 120)
        restic.kill()
    assert (run_zkd("backup", file)[0], locks()) == (0, [])
