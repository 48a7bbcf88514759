"""Installs zkd as users do, on fresh Debians, and serves.

Each Debian gets conda-forge's build of the Python version that runs this program. On each,
first without a C compiler, then with one; from the sdist, from a git URL and from a wheel, each
into a new environment, with the newest versions of all that zkd needs. What was installed without
a compiler is compiled by the command that `zkd version` shows. In a fresh clone `make run` must
answer within a minute, and be compiled later. The wheel of `make wheels` must install within 30
seconds after the compiler is gone.

Needs root, debootstrap, micromamba and git, 2 GB below TMPDIR, and half an hour. The Debians are
removed at the end; --keep FOLDER leaves them for the next time. Committed sources are installed,
not others.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.runner import CommandLine, run_program

ROOT = Path(__file__).resolve().parents[3]
DEBIANS = ("bookworm", "trixie")
COMPILER = "gcc libc6-dev make"
OTLP = "opentelemetry-exporter-otlp-proto-http"
"""What the plugin metrics.otlp needs besides zkd."""
SDIST = "/srv/zkd_server-*.tar.gz"
SOURCES = {"sdist": SDIST, "git": "git+file:///srv/zkd.git", "wheel": "/srv/wheel/*.whl"}
RUN_WITHIN_S, WHEEL_WITHIN_S = 60, 30

_PIP = ("index-url", "trusted-host", "proxy", "cert", "timeout")
_PASSED_ON = re.compile(r"SSL_CERT_FILE|(https?|no)_proxy", re.IGNORECASE)
_ENTER = """
mount -t proc proc "$1/proc"
mount -t tmpfs tmpfs "$1/dev/shm"
exec chroot "$@"
"""
_MAKE = """
set -m  # make gets a process group of its own, as in a terminal
serve() {
    make run >$1 2>&1 &
    until grep -q server.ready $1; do kill -0 $! || { cat $1; exit 1; }; sleep 0.2; done
    .venv/bin/zkd shell --server 127.0.0.1:$ZKD_PORT create /$1 >&2
    seconds=$SECONDS
    kill -INT -$!
    wait $! || true
    cat $1 >&2
}
cd /srv/checkout
rm -rf ~/.cache
SECONDS=0
serve first.log
echo $seconds
[ "$(grep -c 'not compiled yet' first.log)" = 1 ]
flock .venv/compile/compiler.lock true
serve later.log
[ "$(grep -c 'not.compiled' later.log)" = 0 ]
rm *.log
CC=false make wheels >&2  # it must not compile again
"""
"""One command, because what runs in the background ends with it. Prints the first run's seconds."""


def network() -> dict[str, str]:
    """How this machine reaches its package index, for a pip that has no configuration."""
    found = {name: value for name, value in os.environ.items() if _PASSED_ON.fullmatch(name)}
    for key in _PIP:
        for place in (":env:", "global"):
            command = [sys.executable, "-m", "pip", "config", "get", f"{place}.{key}"]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode == 0:
                found["PIP_" + key.upper().replace("-", "_")] = done.stdout.strip()
                break
    return found


def bootstrap(folder: Path, release: str, python: str, *packages: str) -> None:
    """Make a Debian with this version of Python as /usr/local/bin/python3, unless it is there."""
    link, prefix = folder / "usr/local/bin/python3", "/usr/local/python"
    if link.is_symlink():
        return
    include = "--include=" + ",".join(("ca-certificates", *packages))
    create = ["micromamba", "create", "-qy", "-c", "conda-forge", "--relocate-prefix", prefix]
    for command in (
        ["debootstrap", "--variant=minbase", include, release, folder],
        [*create, "-p", f"{folder.absolute()}{prefix}", f"python={python}"],
    ):
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    link.symlink_to(f"{prefix}/bin/python3")


class Failed(Exception):
    """A command in a Debian failed; its output."""


class Debian:
    """A Debian in a folder. What runs in it sees this machine's network, and no other file."""

    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        self.folder = folder
        self._environment = {
            "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME": "/root",
            "LANG": "C.UTF-8",
            "DEBIAN_FRONTEND": "noninteractive",
            **environment,
        }

    def fetch(self) -> None:
        """Fetch it, unless it is there, and let it reach this machine's package index."""
        bootstrap(self.folder, self.folder.name, sysconfig.get_python_version(), "git")
        certificates = self._environment.get("PIP_CERT") or self._environment.get("SSL_CERT_FILE")
        for file in filter(None, ("/etc/resolv.conf", "/etc/hosts", certificates)):
            shutil.copy(file, self.folder / file.lstrip("/"))

    def make(self) -> None:
        """Fetch it, and put zkd's sources into it."""
        self.fetch()
        sources = self.folder / "srv"
        shutil.rmtree(sources)
        sources.mkdir()
        subprocess.run(["git", "clone", "-q", "--bare", ROOT, sources / "zkd.git"], check=True)
        shutil.copy(ROOT / "tests" / "project" / "installs" / "serving.py", sources)
        self.run("rm -rf ~/.cache /opt/*; python3 -m venv /opt/build")
        self.run("/opt/build/bin/pip install build; git clone /srv/zkd.git /srv/checkout")
        self.run("/opt/build/bin/python -m build --sdist --outdir /srv /srv/checkout")

    def run(self, command: str) -> str:
        """Run a line of bash; its standard output. Raises Failed."""
        settings = [f"{name}={value}" for name, value in self._environment.items()]
        enter = ["unshare", "--fork", "--kill-child", "--mount", "--pid", "bash", "-ec", _ENTER]
        done = subprocess.run(
            [*enter, "enter", self.folder, "env", "-i", *settings, "bash", "-ec", command],
            capture_output=True,
            text=True,
            check=False,
            stdin=subprocess.DEVNULL,
        )
        if done.returncode:
            raise Failed(f"{command}\n{done.stdout[-20000:]}\n{done.stderr[-20000:]}")
        return done.stdout

    def install(self, source: str) -> None:
        """Into a new environment, /opt/SOURCE."""
        self.run(f"rm -rf /opt/{source}; python3 -m venv /opt/{source}")
        if source == "wheel":
            self.run(f"rm -rf /srv/wheel; pip=/opt/{source}/bin/pip; "
                     f"$pip wheel --no-deps --wheel-dir /srv/wheel {SDIST}")  # fmt: skip
        self.run(f"/opt/{source}/bin/pip install {SOURCES[source]} {OTLP}")

    def make_run_and_dist(self) -> None:
        """In a fresh clone, with the compiler."""
        self.run(f"apt-get update -qq; apt-get install -qq --no-install-recommends {COMPILER}")
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        seconds = int(self.run(f"export ZKD_PORT={port}\n{_MAKE}"))
        self._check_time("make run answered", seconds, RUN_WITHIN_S)

    def install_dist(self) -> None:
        """The wheel of `make wheels` into /opt/dist, without the compiler and the checkout."""
        self.run("mv /srv/checkout/dist/*.{whl,gz} /srv; rm -rf /srv/checkout ~/.cache")
        self.run(f"apt-get purge -qq --autoremove {COMPILER}; [ ! -e /usr/bin/cc ]")
        began = time.monotonic()
        self.run("python3 -m venv /opt/dist; /opt/dist/bin/pip install /srv/*manylinux*.whl")
        self._check_time("the wheel installed", round(time.monotonic() - began), WHEEL_WITHIN_S)
        self.run(f"/opt/dist/bin/pip install {OTLP}")

    def _check_time(self, what: str, seconds: int, limit: int) -> None:
        line = f"{what} in {seconds} s (at most {limit})"
        if seconds > limit:
            raise Failed(line)
        print(f"{self.folder.name:9} {line}", flush=True)

    def serve(self, source: str) -> dict[str, object]:
        """What `zkd version` says after zkd has served."""
        printed = self.run(f"cd /; /opt/{source}/bin/python /srv/serving.py")
        found: dict[str, object] = json.loads(printed.splitlines()[-1])
        return found


def steps(debian: Debian) -> Iterator[tuple[str, bool]]:
    """Install once in each way, and yield what was installed and whether it must be compiled."""
    debian.run(f"apt-get purge -qq --autoremove {COMPILER}")
    for source in SOURCES:
        debian.install(source)
        yield source, False
    debian.make_run_and_dist()  # leaves the compiler installed
    debian.run(str(debian.serve("git")["to_compile"]))
    yield "git", True
    debian.run("rm -rf ~/.cache")  # pip's, which may have the wheel of plain Python
    debian.install("sdist")
    yield "sdist", True
    debian.install_dist()
    yield "dist", True


def attempt(debian: Debian) -> bool:
    """All steps on one Debian, a line for each; whether all went well."""
    began = time.monotonic()
    try:
        debian.make()
        for source, compiled in steps(debian):
            found = debian.serve(source)
            good = found["compiled"] is compiled
            kind = "compiled" if found["compiled"] else f"plain: {found['not_compiled_because']}"
            seconds = round(time.monotonic() - began)
            print(f"{debian.folder.name:9} {source:6} {'ok' if good else 'WRONG':6} "
                  f"{seconds:5} s  {kind}", flush=True)  # fmt: skip
            if not good:
                return False
            began = time.monotonic()
    except Failed as failed:
        print(f"{debian.folder.name:9} FAILED\n{failed}", flush=True)
        return False
    return True


def main(command: CommandLine) -> bool:
    command.option("--debian", [], "default: all releases", choices=DEBIANS)
    command.option("--keep", None, "leave the Debians there", type=Path, metavar="DIRECTORY")
    chosen = command.parse_args()
    folder = chosen.keep or Path(tempfile.mkdtemp(prefix="zkd-installs-"))
    environment = network()
    try:
        done = [attempt(Debian(folder / name, environment)) for name in chosen.debian or DEBIANS]
    finally:
        if chosen.keep is None:
            shutil.rmtree(folder)
    return all(done)


if __name__ == "__main__":
    run_program(main)
