"""The disks of the harness do what they promise, and leave nothing behind."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import disks
from tests.harness.disks import Disk
from tests.harness.servers import ROOT
from tests.harness.waiting import until


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    if why := disks.missing():
        pytest.skip(why)
    with Disk(tmp_path / "disk", mib=32) as made:
        yield made


def append(path: Path, data: bytes, *, sync: bool = True) -> None:
    with path.open("ab", buffering=0) as file:
        file.write(data)
        if sync:
            os.fsync(file.fileno())


def contents(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def test_a_power_loss_keeps_only_what_was_synced(disk: Disk) -> None:
    top = disk.directory
    append(top / "data not synced", b"lost", sync=False)
    (top / "data not synced").rename(top / "renamed")
    append(top / "log", b"synced")
    append(top / "log", b", lost", sync=False)
    append(top / "new", b"lost", sync=False)
    (top / "log").rename(top / "name not synced")
    for _ in range(2):
        disk.power_off()
        disk.power_on()
        assert contents(top) == {"log": b"synced", "renamed": b""}


def test_the_disk_begins_with_the_files_of_the_directory(disk: Disk, tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "myid").write_bytes(b"1")
    with Disk(tmp_path / "data", mib=16) as other:
        other.power_off()
        other.power_on()
        assert contents(other.directory) == {"myid": b"1"}


def test_a_full_disk_refuses_until_it_is_healed(disk: Disk) -> None:
    disk.fill()
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        append(disk.directory / "file", bytes(4096))
    assert not disk.needs_restart
    disk.heal()
    append(disk.directory / "file", bytes(1 << 20))


def test_a_failed_disk_gives_errors_for_open_files(disk: Disk) -> None:
    append(disk.directory / "file", b"synced")
    with (disk.directory / "file").open("ab", buffering=0) as file:
        disk.fill()
        disk.slow(50)
        disk.fail()
        with pytest.raises(OSError, match=os.strerror(errno.EIO)):
            file.write(b"lost")
        with pytest.raises(OSError, match=os.strerror(errno.EIO)):
            os.fsync(file.fileno())
        assert disk.needs_restart
        disk.heal()
    append(disk.directory / "file", b", more")
    assert contents(disk.directory) == {"file": b"synced, more"}


def test_a_slow_disk_stalls_writes(disk: Disk) -> None:
    def stalls() -> bool:
        began = time.monotonic()
        append(disk.directory / "file", b".")
        return time.monotonic() - began > 0.2

    disk.slow(300)
    until(stalls)


def test_a_fault_reaches_no_other_file_system(disk: Disk, tmp_path: Path) -> None:
    with Disk(tmp_path / "other", mib=16) as other:
        own, other.directory = other.directory, disk.directory
        for fault in (other.power_off, other.fill):
            with pytest.raises(disks.NotMounted):
                fault()
        other.directory = own
    append(disk.directory / "file", bytes(4096))


def test_nothing_is_left_of_a_stalled_disk_after_a_kill(disk: Disk, tmp_path: Path) -> None:
    program = (
        "import pathlib, sys; from tests.harness.disks import Disk\n"
        "with Disk(pathlib.Path(sys.argv[1]), 16) as disk: disk.slow(60000); print(); input()"
    )
    top = tmp_path / "killed"
    command = [sys.executable, "-uc", program, str(top)]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
        assert test.stdout is not None
        assert test.stdout.readline()
        device = top.stat().st_dev
        loop = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}")
        attachment = (loop / "diskseq").read_text()
        test.kill()
    until(lambda: not top.is_mount())
    until(lambda: (loop / "diskseq").read_text() != attachment)
