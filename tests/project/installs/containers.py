"""The image of conf/container, built by buildah, and containers of it without an engine.

The base has the Debian release and the Python version that the Containerfile names, from
debootstrap and conda-forge, so no registry is needed; ZKD_DEBIAN names a folder that keeps it for
the next time. A container is the image's files, read-only, in namespaces of its own, as the image's
user and without capabilities. It has no cgroup and no seccomp filter.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.harness.network import Namespace
from tests.harness.process_tree import die_with_parent, freeze_tree, signal_all
from tests.harness.waiting import until
from tests.project.installs.run import ROOT, bootstrap, network

WITHIN_S = 120.0
_START = r"""
root=$1; echo "$2" > /proc/sys/kernel/hostname; shift 2
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
mknod -m 666 "$root/dev/null" c 1 3
mknod -m 666 "$root/dev/urandom" c 1 9
mkdir -m 1777 "$root/dev/shm"
while [ "$1" != -- ]; do mount --bind "$1" "$root$2"; shift 2; done; shift
mount -o remount,bind,ro "$root"
exec chroot "$root" "$@"
"""


@dataclass(frozen=True)
class Image:
    """The files of an image, and its configuration as `docker inspect` shows it."""

    root: Path
    config: Mapping[str, Any]


def build(folder: Path, debian: Path, **build_arguments: str) -> Image:
    """Build the Containerfile below `folder`, on the base in `debian`, which is made if it is
    missing. ZKD_COMPILE=0 keeps zkd plain Python."""

    def buildah(*arguments: object) -> str:
        storage = ["--root", folder / "storage", "--runroot", folder / "run"]
        command = ["unshare", "--mount", "buildah", *storage, *arguments]
        done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-5000:]
        return done.stdout.strip()

    given = {"BASE": "base", "ZKD_COMPILE": os.environ.get("ZKD_COMPILE", "1")} | build_arguments
    recipe = ROOT / "conf/container/Containerfile"
    ((python, release),) = re.findall(r"BASE=python:(.+)-slim-(\w+)", recipe.read_text())
    bootstrap(debian, release, python)
    base = buildah("from", "scratch")
    buildah("add", base, debian, "/")
    reach = network()
    if certificates := reach.get("PIP_CERT") or reach.get("SSL_CERT_FILE"):
        buildah("add", base, certificates, "/etc/index.crt")
        reach |= {"PIP_CERT": "/etc/index.crt", "SSL_CERT_FILE": "/etc/index.crt"}
    buildah("config", *(f"--env={name}={value}" for name, value in reach.items()), base)
    buildah("commit", "--rm", base, "base")
    buildah(
        *("build", "--isolation=chroot", "--format=docker", "--pull-never", "--tag=zkd"),
        *(f"--build-arg={name}={value}" for name, value in given.items()),
        f"--output=type=local,dest={folder / 'root'}",
        *("-f", recipe, ROOT),
    )
    (folder / "root").chmod(0o755)
    (folder / "root/etc/hosts").touch()
    (folder / "root/etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
    config = json.loads(buildah("inspect", "--type=image", "zkd"))["Docker"]["config"]
    return Image(folder / "root", config)


class Container:
    """A running container. `mounts` has the file or folder of this machine for each path in it."""

    def __init__(
        self,
        image: Image,
        space: Namespace,
        log: Path,
        *,
        mounts: Mapping[str, Path],
        env: Mapping[str, str],
        hostname: str = "container",
        command: Sequence[str] = (),
        user: str = "",
    ) -> None:
        self.log = log
        uid, gid = (user or image.config["User"]).split(":")
        self._as_user = [
            *("setpriv", f"--reuid={uid}", f"--regid={gid}", "--clear-groups", "--no-new-privs"),
            *("--bounding-set=-all", "--pdeathsig=KILL", "env", "-i", *image.config["Env"]),
            *(f"{name}={value}" for name, value in env.items()),
        ]
        unshare = ["unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"]
        pairs = [str(part) for inside, outside in mounts.items() for part in (outside, inside)]
        start = ["bash", "-ec", _START, "start", str(image.root), hostname, *pairs, "--"]
        with log.open("ab") as out:
            self._process = subprocess.Popen(
                [
                    *space.prefix,
                    *unshare,
                    *start,
                    *self._as_user,
                    *(command or image.config["Cmd"]),
                ],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                preexec_fn=die_with_parent,
            )
        self._first = until(lambda: self._first_process(image), WITHIN_S, log.read_text)

    def _first_process(self, image: Image) -> int | None:
        """The id of its process 1, as soon as that is in the image's files."""
        pid = self._process.pid
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            if Path(f"/proc/{child}/root").samefile(image.root):
                return int(child)
        return None

    def run(self, *command: str, within_s: float = WITHIN_S) -> subprocess.CompletedProcess[str]:
        """Run a command in it, as `docker exec` does."""
        assert self._process.poll() is None, self.log.read_text()[-5000:]
        enter = ["nsenter", f"--target={self._first}", "--all", "--root", "--wd"]
        return subprocess.run(
            [*enter, *self._as_user, *command],
            capture_output=True,
            text=True,
            check=False,
            timeout=within_s,
        )

    def stop(self, within_s: float) -> int:
        """Send SIGTERM to its first process; the exit status."""
        os.kill(self._first, signal.SIGTERM)
        return self._process.wait(within_s)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Its processes stand still meanwhile. The kernel still accepts their connections."""
        pids = freeze_tree(self._first)
        try:
            yield
        finally:
            signal_all(pids, signal.SIGCONT)

    def kill(self) -> None:
        """End all its processes at once."""
        if self._process.poll() is None:
            os.kill(self._first, signal.SIGKILL)
        self._process.wait()
