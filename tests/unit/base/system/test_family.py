"""The children of a process are found also where /proc hides much."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import psutil
import pytest

from zkd.base.system.family import children


@pytest.mark.system
def test_children_need_neither_proc_stat_nor_every_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = "exec 3<&0; cat <&3 & echo $!; wait"
    with subprocess.Popen(script, shell=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as sh:
        grandchild = int(sh.stdout.readline())
        for pid in (sh.pid, grandchild):
            (tmp_path / str(pid)).symlink_to(f"/proc/{pid}")
        (tmp_path / str(os.getpid()) / "stat").mkdir(parents=True)  # even root cannot read it
        monkeypatch.setattr(psutil, "PROCFS_PATH", str(tmp_path))
        assert [one.pid for one in children(os.getpid())] == [sh.pid]
        assert [one.pid for one in children(os.getpid(), recursive=True)] == [sh.pid, grandchild]
