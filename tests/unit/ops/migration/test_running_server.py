"""`zkd migrate` finds a running Apache ZooKeeper also where /proc hides much."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

import psutil
import pytest

from zkd.ops.migration import jvm, old_server


@pytest.mark.system
def test_a_server_is_found_without_proc_stat(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, proc = tmp_path / "zoo.cfg", tmp_path / "proc"
    config.write_text(f"dataDir={tmp_path}\nclientPort=2181\n")
    proc.mkdir()
    words, pipe = ["java", "-s", jvm.QUORUM_MAIN, str(config)], subprocess.PIPE
    before = time.time()
    with subprocess.Popen(words, 0, "/bin/sh", stdin=pipe, stdout=pipe, env={}) as java:
        java.stdin.write(b"echo\n")
        java.stdout.readline()  # the command line is now complete
        (proc / str(java.pid)).symlink_to(f"/proc/{java.pid}")
        monkeypatch.setattr(psutil, "PROCFS_PATH", str(proc))  # as with ProcSubset=pid
        server = old_server.find(config)
    assert server.pid == java.pid
    assert before <= server.started <= time.time() + 2
