"""A disk like a network volume: a read that misses the page cache takes 1 ms, and reads overlap.

    with slow_disk() as directory:
        ...                 # write files
        evict(directory)    # their next reads miss

It is a `Disk` whose loop device reads its image by direct I/O through slow_disk.c, a FUSE server.
Up to 128 reads wait at a time, which is the depth of a loop device's queue. Writes and syncs are
not delayed. The image takes memory for the blocks that were written. Needs root, /dev/fuse and gcc.
"""

from __future__ import annotations

import os
import stat
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.harness import disks


def missing() -> str | None:
    """Why there can be no slow disk here, or None."""
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        return "no access to /dev/fuse"
    return disks.missing()


@contextmanager
def slow_disk(mib: int = 8192, delay_ms: float = 1.0) -> Iterator[Path]:
    """Yield an empty directory on a slow disk of that size."""
    with (
        tempfile.TemporaryDirectory(prefix="zkd-test-slow-") as directory,
        _SlowDisk(Path(directory), mib, delay_ms) as disk,
    ):
        yield disk.directory


def evict(path: Path) -> None:
    """Drop a file, or all files below a directory, from the page cache. Mapped pages stay."""
    for file in filter(Path.is_file, (path, *path.rglob("*"))):
        with file.open("rb") as opened:
            os.fsync(opened)
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def reads(directory: Path) -> int:
    """The number of reads that the disk of a directory has completed."""
    device = directory.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(counters.read_text().split()[0])


class _SlowDisk(disks.Disk):
    def __init__(self, directory: Path, mib: int, delay_ms: float) -> None:
        super().__init__(directory, mib)
        self._delay_ns = round(delay_ms * 1e6)

    def _attach(self) -> tuple[int, str]:
        """The FUSE mount is detached at once, so it and its server end with the loop device."""
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            server, file = folder / "slow_disk", folder / "image"
            source = Path(__file__).with_suffix(".c")
            subprocess.run(["gcc", "-O2", "-o", server, source], check=True)
            file.touch()
            fuse = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
            try:
                options = f"fd={fuse},rootmode={stat.S_IFREG:o},user_id=0,group_id=0,allow_other"
                mount = ["mount", "-icn", "-t", "fuse", "-o", options, "zkd-test", file]
                subprocess.run(mount, pass_fds=[fuse], check=True)
                stack.callback(subprocess.run, ["umount", "-icn", "--lazy", file], check=True)
                arguments = map(str, (fuse, self._image, self._delay_ns))
                command = ["setsid", "--fork", server, *arguments]
                subprocess.run(command, pass_fds=[fuse, self._image], cwd="/", check=True)
            finally:
                os.close(fuse)
            delayed = os.open(file, os.O_RDWR | os.O_DIRECT)  # the loop device adopts this flag
            stack.callback(os.close, delayed)
            os.fstat(delayed)  # the kernel learns the size
            return disks.attach(delayed)
