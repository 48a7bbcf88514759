"""A disk that fills, stalls, fails and loses power: ext4 on a loop device, its image in memory.

    with Disk(directory) as disk:
        server.start()
        disk.power_off()
        server.kill()
        disk.power_on()     # what was not synced is gone

The faults are the kernel's own, so they are the same for every program. What the method finds and
what it cannot find: docs/development/tests.md.

A keeper process makes the stalls and unmounts the disk, also when the test is killed. The loop
device and the image end with the mount. Needs root, e2fsprogs and util-linux.

For a disk that only gets full, `mounted` and `fill` are cheaper.

A stall is FIFREEZE, which begins with a sync. A failure or a power loss is EXT4_IOC_SHUTDOWN
without a flush of the journal. The journal has no timer (`commit=3600`), and a rename does not
write a file's data (`noauto_da_alloc`). The kernel still writes data back after about 30 s. Each
ioctl is sent only after a check that the directory is on the disk's own device.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import functools
import os
import select
import shutil
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

_LOOP_CTL_GET_FREE = 0x4C82
_LOOP_CONFIGURE = 0x4C0A
_LOOP_CONFIG = struct.Struct("=I56xI240x")
"""struct loop_config: the image's descriptor, and lo_flags."""
_LO_FLAGS_AUTOCLEAR = 4
_FIFREEZE = 0xC0045877
_FITHAW = 0xC0045878
_EXT4_IOC_SHUTDOWN = 0x8004587D
_NOLOGFLUSH = 2
_MOUNT_OPTIONS = "commit=3600,noauto_da_alloc,noinit_itable,noatime"
"""The journal is not committed by a timer, and a rename does not write a file's data."""
_BETWEEN_STALLS_S = 0.01
_PATH = os.pathsep.join([os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"])


@functools.cache
def missing() -> str | None:
    """Why there can be no such disks here, or None."""
    for tool in ("mkfs.ext4", "mount", "umount", "setsid", "cp"):
        if shutil.which(tool, path=_PATH) is None:
            return f"no {tool} on this machine"
    try:
        with tempfile.TemporaryDirectory() as directory, Disk(Path(directory), mib=16) as disk:
            disk.power_off()
    except OSError as error:
        return f"no ext4 on a loop device here: {error}"
    return None


def _new_image() -> int:
    from zkd.base.syscalls import memory_file  # the keeper runs this file without zkd on its path

    return memory_file("zkd-test-disk")


class Disk:
    """The disk of one directory. The disk begins with a copy of what the directory has."""

    prefix: tuple[str, ...] = ()
    """What goes before a server's command."""

    def __init__(self, directory: Path, mib: int = 256, *, allocated: bool = False) -> None:
        """An `allocated` image has all its memory, so no server's cgroup is charged for it."""
        self._is_allocated = allocated
        self.directory = directory.resolve()
        self.mib = mib
        self.environment: dict[str, str] = {}
        """What a server's environment needs."""
        self.needs_restart = False
        """Whether the server must be killed before `heal`: its open files stay broken."""
        self._image = self._loop = self._ballast = -1
        self._device = 0

    def __enter__(self) -> Self:
        self.directory.mkdir(parents=True, exist_ok=True)
        self._keeper = subprocess.Popen(
            ["setsid", "--fork", sys.executable, "-IS", __file__, str(self.directory)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            cwd="/",
        )
        try:
            self._image = _new_image()
            os.ftruncate(self._image, self.mib << 20)
            layout = ("-b", "4096", "-m", "0", "-i", "16384", "-J", "size=4")
            _run("mkfs.ext4", "-q", *layout, "-d", str(self.directory), _path_of(self._image))
            self._mount()
            (self.directory / "lost+found").rmdir()
            self.sync()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._drop_ballast()
        self._keeper.communicate(b"end\n")
        _unmount(self.directory, self._device)  # if the keeper was killed
        for descriptor in (self._loop, self._image):
            if descriptor >= 0:
                os.close(descriptor)
        self._image = self._loop = -1
        self._device = 0

    def sync(self) -> None:
        """All that has been written is durable, for example files that the test has prepared."""
        _run("sync", "--file-system", str(self.directory))

    def fill(self) -> None:
        """No space is left. A file without a name has it."""
        self.sync()  # blocks that were freed or only reserved are available after a commit
        if self._ballast < 0:
            root = _open_root(self.directory, self._device)
            try:
                self._ballast = os.open(".", os.O_TMPFILE | os.O_WRONLY, dir_fd=root)
            finally:
                os.close(root)
        for size in (16 << 20, 1 << 18, 4096):
            try:
                while True:
                    os.posix_fallocate(self._ballast, os.fstat(self._ballast).st_size, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise

    def slow(self, ms: float) -> None:
        """The disk stalls for that long, again and again. Each stall begins with a sync."""
        if not self.needs_restart:
            self._tell_keeper(ms)

    def fail(self) -> None:
        """Writes and syncs give EIO, and so do reads. What was not synced is lost."""
        self._tell_keeper(0)
        _control(self.directory, self._device, _EXT4_IOC_SHUTDOWN, _NOLOGFLUSH)
        self.needs_restart = True

    def heal(self) -> None:
        """The end of `fill`, `slow` and `fail`."""
        self._tell_keeper(0)
        self._drop_ballast()
        if self.needs_restart:
            self.go_back(self._image)
        else:
            self.sync()

    def power_off(self) -> None:
        """Nothing more reaches the disk, and no sync succeeds. The caller then kills the server."""
        self.fail()

    def power_on(self) -> None:
        """The directory has what was synced before `power_off`, and the disk is healthy."""
        self.heal()

    def commit_names(self) -> None:
        """Commit the journal, as its timer does at any moment: all names are durable, no data."""
        root = _open_root(self.directory, self._device)
        try:
            os.utime(root)
            os.fsync(root)
        finally:
            os.close(root)

    def image(self) -> int:
        """What a power loss would leave now, as a descriptor for `go_back`. Close it after use."""
        return _copy_of(self._image)

    def go_back(self, image: int) -> None:
        """Mount a copy of an image. Files that are still open stay on the old mount."""
        self._tell_keeper(0)
        self._drop_ballast()
        _unmount(self.directory, self._device)
        old_image, old_loop = self._image, self._loop
        self._image, self._loop = _copy_of(image), -1
        try:
            self._mount()
        finally:
            os.close(old_loop)
            os.close(old_image)
        self.needs_restart = False

    def _attach(self) -> tuple[int, str]:
        return attach(self._image)

    def _mount(self) -> None:
        if self._is_allocated:
            os.posix_fallocate(self._image, 0, self.mib << 20)
        self._loop, name = self._attach()
        self._device = os.fstat(self._loop).st_rdev  # ours for as long as `_loop` is open
        self._tell_keeper(0)
        _run("mount", "-t", "ext4", "-o", _MOUNT_OPTIONS, name, str(self.directory))

    def _drop_ballast(self) -> None:
        if self._ballast >= 0:
            self._tell_keeper(0)
            if not self.needs_restart:
                os.ftruncate(self._ballast, 0)  # a fork of this process may have it open too
            os.close(self._ballast)
            self._ballast = -1

    def _tell_keeper(self, stall_ms: float) -> None:
        assert self._keeper.stdin is not None
        assert self._keeper.stdout is not None
        self._keeper.stdin.write(f"{self._device} {stall_ms}\n".encode())
        if not self._keeper.stdout.read(1):
            raise OSError(f"the keeper of the disk at {self.directory} has ended")


def _run(*command: str) -> None:
    environment = os.environ | {"PATH": _PATH}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")


def _path_of(descriptor: int) -> str:
    return f"/proc/{os.getpid()}/fd/{descriptor}"


def _copy_of(image: int) -> int:
    copy = _new_image()
    _run("cp", "--sparse=always", _path_of(image), _path_of(copy))
    return copy


def attach(image: int) -> tuple[int, str]:
    """A free loop device for the image, open, and its name. Its last close frees it."""
    while True:
        with Path("/dev/loop-control").open("rb") as control:
            name = f"/dev/loop{fcntl.ioctl(control, _LOOP_CTL_GET_FREE)}"
        loop = os.open(name, os.O_RDWR)
        try:
            fcntl.ioctl(loop, _LOOP_CONFIGURE, _LOOP_CONFIG.pack(image, _LO_FLAGS_AUTOCLEAR))
        except OSError as error:
            os.close(loop)
            if error.errno != errno.EBUSY:  # EBUSY: another process has just taken it
                raise
        else:
            return loop, name


class NotMounted(OSError):
    """The directory is not on the disk that was made for it."""


def _open_root(directory: Path, device: int) -> int:
    """A descriptor of the directory, if the directory is on that device."""
    root = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    if os.fstat(root).st_dev != device:
        os.close(root)
        raise NotMounted(f"{directory} is not on its own disk")
    return root


def _control(directory: Path, device: int, request: int, argument: int = 0) -> None:
    """An ioctl for a whole file system. It can reach only the file system on that device."""
    root = _open_root(directory, device)
    try:
        fcntl.ioctl(root, request, struct.pack("I", argument))
    finally:
        os.close(root)


def _unmount(directory: Path, device: int) -> None:
    try:
        os.close(_open_root(directory, device))
    except NotMounted, FileNotFoundError:
        return
    with contextlib.suppress(OSError):  # it is not frozen
        _control(directory, device, _FITHAW)
    _run("umount", "--lazy", str(directory))


def _keep(directory: Path) -> None:
    """The keeper. Each line of its input is the device, and the milliseconds of a stall or 0."""

    def is_told(within_s: float) -> bool:
        return bool(select.select([0], [], [], within_s)[0])

    device = 0
    try:
        while len(words := os.read(0, 100).split()) == 2:
            device, stall_s = int(words[0]), float(words[1]) / 1000
            os.write(1, b".")
            while stall_s and not is_told(_BETWEEN_STALLS_S):
                _control(directory, device, _FIFREEZE)
                is_told(stall_s)
                _control(directory, device, _FITHAW)
    finally:
        _unmount(directory, device)


@contextmanager
def mounted(folder: Path, mib: int) -> Iterator[None]:
    """An empty tmpfs of that size stands in the place of a folder. It needs root."""
    mount = ["mount", "-t", "tmpfs", "-o", f"size={mib}m", "zkd-test", str(folder)]
    subprocess.run(mount, check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "-l", str(folder)], check=True)


def fill(folder: Path) -> Path:
    """Use all the room that is left, by one file."""
    ballast = folder / "ballast"
    with ballast.open("ab", buffering=0) as out:
        for size in (65536, 4096):
            try:
                while True:
                    out.write(bytes(size))
            except OSError:
                continue
    return ballast


if __name__ == "__main__":
    _keep(Path(sys.argv[1]))
