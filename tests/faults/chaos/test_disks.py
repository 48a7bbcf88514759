"""The disks of the harness do what they promise, and leave nothing behind."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.faults.chaos.file_steps import END, FileSteps
from tests.harness import disks, slow_disk
from tests.harness.disks import Disk
from tests.harness.servers import ROOT
from tests.harness.waiting import until


def append(path: Path, data: bytes, *, sync: bool = True) -> None:
    with path.open("ab", buffering=0) as file:
        file.write(data)
        if sync:
            os.fsync(file.fileno())


def contents(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.needs("disks")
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


@pytest.mark.needs("disks")
def test_the_disk_begins_with_the_files_of_the_directory(folder: Path) -> None:
    (folder / "data").mkdir()
    (folder / "data" / "myid").write_bytes(b"1")
    with Disk(folder / "data", mib=16) as other:
        other.power_off()
        other.power_on()
        assert contents(other.directory) == {"myid": b"1"}


@pytest.mark.needs("disks")
def test_a_full_disk_refuses_until_it_is_healed(disk: Disk) -> None:
    disk.fill()
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        append(disk.directory / "file", bytes(4096))
    assert not disk.needs_restart
    disk.heal()
    append(disk.directory / "file", bytes(1 << 20))


@pytest.mark.needs("disks")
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


@pytest.mark.needs("disks")
def test_a_slow_disk_stalls_writes(disk: Disk) -> None:
    def stalls() -> bool:
        began = time.monotonic()
        append(disk.directory / "file", b".")
        return time.monotonic() - began > 0.2

    disk.slow(300)
    until(stalls)


@pytest.mark.needs("disks")
def test_a_fault_reaches_no_other_file_system(disk: Disk, folder: Path) -> None:
    with Disk(folder / "other", mib=16) as other:
        own, other.directory = other.directory, disk.directory
        for fault in (other.power_off, other.fill):
            with pytest.raises(disks.NotMounted):
                fault()
        other.directory = own
    append(disk.directory / "file", bytes(4096))


@pytest.mark.needs("disks")
def test_nothing_is_left_of_a_stalled_disk_after_a_kill(folder: Path) -> None:
    program = (
        "import pathlib, sys; from tests.harness.disks import Disk\n"
        "with Disk(pathlib.Path(sys.argv[1]), 16) as disk: disk.slow(60000); print(); input()"
    )
    top = folder / "killed"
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


@pytest.mark.needs("disks")
def test_steps_show_a_rename_of_data_that_was_not_synced(disk: Disk) -> None:
    script = "echo new > $0/draft; mv $0/draft $0/file; sync $0/file"
    with FileSteps(disk, seed=1, per_kind=1) as steps:
        subprocess.run(["sh", "-c", script, disk.directory], env=steps.environment, check=True)
        found = {loss.step: contents(disk.directory) for loss in steps.losses()}
    assert (found["fsync file"], found[END]) == ({"file": b""}, {"file": b"new\n"})


@pytest.mark.needs("fuse")
def test_a_slow_disk_delays_the_reads_that_miss_the_page_cache() -> None:
    data = os.urandom(100_000)
    with slow_disk.slow_disk(mib=16, delay_ms=20) as directory:
        append(file := directory / "file", data)
        for _ in range(2):  # no cache below the file system may serve the second round
            slow_disk.evict(directory)
            before, began = slow_disk.reads(directory), time.monotonic()
            assert file.read_bytes() == data
            assert time.monotonic() - began >= 0.02
            assert (after := slow_disk.reads(directory)) > before
        assert file.read_bytes() == data
        assert slow_disk.reads(directory) == after
    assert not directory.exists()
