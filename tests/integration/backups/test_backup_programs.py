"""The lines of docs/backup.md for rclone and restic, run with those programs.

Only /etc/zkd is replaced, by a temporary directory. The suite `backups` also runs the slow tests,
and names a directory with current releases in ZKD_CURRENT.
"""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.testing import Server

PAGE = Path(__file__).parents[3] / "docs" / "backup.md"
KEEP_NOTHING = [f"--set=backup.keep.{key}=0" for key in ("transactions", "daily", "weekly")]


class Manual:
    """The lines of the page for one program, with its files in the directory `home`."""

    def __init__(self, program: str, release: str, home: Path, patch: pytest.MonkeyPatch) -> None:
        directory = "/usr/bin" if release == "debian" else os.getenv("ZKD_CURRENT", "")
        if not directory or not Path(directory, program).exists():
            how = "run make system" if release == "debian" else "run make suite NAME=backups"
            pytest.skip(f"{program} ({release}) is not installed: {how}")
        for name in list(os.environ):
            if name.upper().startswith(("RESTIC_", "RCLONE_", "AWS_", "XDG_", "HTTP_PROXY")):
                patch.delenv(name)
        patch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
        patch.setenv("HOME", str(home))
        patch.setattr(os, "nice", lambda _: 0)
        self.home = home
        self.version = shell(f"{program} version").splitlines()[0]
        blocks = re.findall(r"^```(sh|ini)\n(.*?)^```$", PAGE.read_text(), re.M | re.S)
        own = [
            (kind, text.replace("/etc/zkd", str(home)))
            for kind, text in blocks
            if f"/etc/zkd/{program}." in text
        ]
        [self.keys] = [text for kind, text in own if kind == "ini"]
        self.setup, *self.upkeep = [text for kind, text in own if kind == "sh"]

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
    removed = backup("--snapshot", *KEEP_NOTHING)["removed"]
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


@pytest.mark.slow("repetitions")
@pytest.mark.parametrize(
    "release", ["debian", pytest.param("current", marks=pytest.mark.slow("backups"))]
)
def test_rclone_keeps_a_backup_in_a_directory(
    release: str,
    zookeeper: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    manual = Manual("rclone", release, tmp_path, monkeypatch)
    (tmp_path / "rclone.conf").write_text(f"[store]\ntype = alias\nremote = {tmp_path}/remote\n")
    whole_life(manual, zookeeper, run_zkd)


@contextmanager
def _s3(directory: Path) -> Iterator[str]:
    """An S3 server on the loopback; the section of rclone.conf that reaches it."""

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    directory.mkdir()
    port = free_port()
    command = ["rclone", "serve", "s3", "-q", f"--addr=127.0.0.1:{port}", "--auth-key=zkd,secret"]
    with subprocess.Popen([*command, directory]) as process:
        try:
            until(listens)
            yield (
                f"[store]\ntype = s3\nprovider = Rclone\nendpoint = http://127.0.0.1:{port}\n"
                "env_auth = false\naccess_key_id = zkd\nsecret_access_key = secret\n"
            )
        finally:
            process.kill()


@pytest.mark.slow("backups")
def test_rclone_keeps_a_backup_in_s3(
    zookeeper: Server, run_zkd: RunZkd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    manual = Manual("rclone", "current", tmp_path, monkeypatch)
    with _s3(tmp_path / "buckets") as remote:
        (tmp_path / "rclone.conf").write_text(remote)
        whole_life(manual, zookeeper, run_zkd)


@pytest.mark.slow("backups")
@pytest.mark.parametrize("release", ["debian", "current"])
def test_restic_keeps_a_backup(
    release: str,
    zookeeper: Server,
    run_zkd: RunZkd,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    manual = Manual("restic", release, tmp_path, monkeypatch)
    (tmp_path / "password").write_text("secret")
    (tmp_path / "restic.env").write_text(
        f"export RESTIC_REPOSITORY={tmp_path}/repository RESTIC_PASSWORD_FILE={tmp_path}/password\n"
    )
    whole_life(manual, zookeeper, run_zkd)
    kept = json.loads(shell(f". {tmp_path}/restic.env; restic snapshots --json"))
    assert len(kept) == 2  # the last snapshot and the last manifest
