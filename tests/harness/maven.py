"""Java libraries from Maven Central at pinned versions, and programs that are compiled with them.

Maven resolves a set of artifacts when it is first used. The jars then stay in the user's cache
directory, so later runs need neither Maven nor the network.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "zkd")
COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
QUICK_JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
"""Maven and javac end before the optimizing compiler has paid off."""
ENVIRONMENT = {"MAVEN_OPTS": " ".join([*QUICK_JVM, os.environ.get("MAVEN_OPTS", "")])}
ENVIRONMENT["CGO_ENABLED"] = "0"
RETRY_AFTER_S = (2, 10)


class BuildFailed(Exception):
    """Maven or a compiler has failed; the text has the end of its output."""


@dataclass(frozen=True)
class Jars:
    """Artifacts with everything that they need at run time."""

    name: str
    artifacts: tuple[str, ...]
    """Each is group:artifact:version, or group:artifact:version:classifier."""
    without: tuple[str, ...] = ()
    """Dependencies that are left out, each as group:artifact; `*` matches any name."""

    def directory(self) -> Path:
        """The directory with the jars, which are downloaded if they are not there."""
        return cached(self.name, self._pom().encode(), self._download)

    def classpath(self) -> str:
        """The value for `java -cp`. The order of the jars is the same on every machine."""
        return ":".join(map(str, sorted(self.directory().glob("*.jar"))))

    def compiled(self, *sources: Path, release: int | None = None) -> str:
        """The class path with the classes of these Java files before the jars. `release` is the
        oldest Java that has to load them."""
        jars = self.classpath()
        options = ["-nowarn", "-proc:none", *([f"--release={release}"] if release else [])]

        def build(target: Path) -> None:
            quick = (f"-J{flag}" for flag in QUICK_JVM)
            run("javac", *quick, *options, "-d", target, "-cp", jars, *sources)

        inputs = b"".join(
            [f"{jars}{options}".encode(), *(source.read_bytes() for source in sources)]
        )
        return f"{cached(f'{self.name}-classes', inputs, build)}:{jars}"

    def _download(self, target: Path) -> None:
        pom = target / "pom.xml"
        pom.write_text(self._pom())
        options = ("-DincludeScope=runtime", "-Dmdep.prependGroupId", f"-DoutputDirectory={target}")
        with (CACHE / "maven.lock").open("w") as lock:  # Maven 3.8 does not lock its repository
            fcntl.flock(lock, fcntl.LOCK_EX)
            download("mvn", "-B", "--quiet", "--strict-checksums", "-U", "-f", pom, COPY, *options)

    def _pom(self) -> str:
        exclusions = "".join(f"<exclusion>{_elements(one)}</exclusion>" for one in self.without)
        dependencies = "".join(
            f"<dependency>{_elements(one)}<exclusions>{exclusions}</exclusions></dependency>\n"
            for one in self.artifacts
        )
        return (
            f"<project><modelVersion>4.0.0</modelVersion>{_elements(f'tests:{self.name}:1')}\n"
            f"<dependencies>\n{dependencies}</dependencies></project>\n"
        )


def _elements(coordinates: str) -> str:
    named = zip(("groupId", "artifactId", "version", "classifier"), coordinates.split(":"))  # noqa: B905
    return "".join(f"<{tag}>{value}</{tag}>" for tag, value in named)


def go_program(name: str, sources: Path) -> Path:
    """The executable of the Go module in a directory. Raises BuildFailed."""

    def build(target: Path) -> None:
        download("go", "mod", "download", cwd=sources)
        run("go", "build", "-buildvcs=false", "-o", target / name, cwd=sources)

    inputs = b"".join(source.read_bytes() for source in sorted(sources.iterdir()))
    return cached(f"go-{name}", inputs, build) / name


def cached(name: str, inputs: bytes, build: Callable[[Path], None]) -> Path:
    """The directory that `build` has filled for these inputs. It is complete or does not exist."""
    target = CACHE / f"{name}-{hashlib.sha256(inputs).hexdigest()[:12]}"
    if not target.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with (CACHE / f"{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not target.exists():
                with tempfile.TemporaryDirectory(dir=CACHE) as temporary:
                    unfinished = Path(temporary, name)
                    unfinished.mkdir()
                    build(unfinished)
                    unfinished.rename(target)
    return target


def download(*command: str | Path, cwd: Path | None = None) -> None:
    """Run a build tool that uses the network, again if it fails. Raises BuildFailed."""
    for pause_s in RETRY_AFTER_S if shutil.which(command[0]) else ():
        try:
            return run(*command, cwd=cwd)
        except BuildFailed:
            time.sleep(pause_s)
    return run(*command, cwd=cwd)


def run(*command: str | Path, cwd: Path | None = None) -> None:
    """Run a build tool. Raises BuildFailed."""
    if shutil.which(command[0]) is None:
        raise BuildFailed(f"{command[0]} is not installed: run `make system`")
    done = subprocess.run(
        command, cwd=cwd, env=os.environ | ENVIRONMENT, capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise BuildFailed(f"{command[0]} has failed:\n{(done.stdout + done.stderr)[-3000:]}")
