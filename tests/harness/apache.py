"""Apache ZooKeeper as a `Server`: `Apache` is 3.8.0 from Debian's package, `Reference` is 3.9.6.

The fixture `apache_zookeeper` is one server for the whole run, so a test keeps to paths of its own.
Import the fixture by name. Such a test is marked `needs("apache")`.
"""

from __future__ import annotations

import asyncio
import functools
import os
import re
import shutil
import subprocess
import sysconfig
import zipfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.maven import Jars, cached
from tests.harness.servers import READY_WITHIN_S, Server, folder_for, free_port
from tests.harness.waiting import until
from tests.harness.words import mode
from zkd import testing

JAVA_FOLDER = Path("/usr/share/java")
NATIVE_FOLDER = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/jni"
"""Debian's snappy-java has its library here, where only Debian's own JVM looks."""
MAIN_JAR = JAVA_FOLDER / "zookeeper.jar"
MAIN_CLASS = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
SHELL_CLASS = "org.apache.zookeeper.ZooKeeperMain"
PROPERTIES = {
    "java.security.auth.login.config": "java.security.auth.login.config",
    "jute.maxbuffer": "jute.maxbuffer",
    "multiAddress.enabled": "zookeeper.multiAddress.enabled",
    "readonlymode.enabled": "readonlymode.enabled",
    "znode.container.checkIntervalMs": "znode.container.checkIntervalMs",
    "znode.container.maxPerMinute": "znode.container.maxPerMinute",
}
"""Settings that it does not read from zoo.cfg, and the Java system properties that it reads."""

# What the manifest leaves out: a logging back end, what the packets of netty are split into, and
# what the admin server needs.
_EXTRA_JARS = (
    "zookeeper-jute", "slf4j-api", "slf4j-simple", "netty-all", "netty-handler", "netty-common",
    "netty-buffer", "netty-transport", "netty-codec", "netty-resolver", "snappy-java",
    "metrics-core", "jackson-core", "jackson-annotations", "jackson-databind", "commons-cli",
    "commons-io", "servlet-api",
)  # fmt: skip
_UNWANTED_JARS = ("slf4j-log4j12", "log4j", "logback", "zookeeper-it")


def missing() -> str | None:
    """Why the server cannot run here, or None."""
    if shutil.which("java") is None:
        return "no java on this machine"
    if not MAIN_JAR.exists():
        return f"Debian's zookeeper package is not installed: no {MAIN_JAR}"
    return None


def classpath() -> str:
    """The jars of Debian's package that exist, in the manifest's order, for `java -cp`."""
    with zipfile.ZipFile(MAIN_JAR) as archive:
        manifest = archive.read("META-INF/MANIFEST.MF").decode("utf-8", "replace")
    unfolded = manifest.replace("\r\n", "\n").replace("\n ", "")
    named = re.search(r"^Class-Path: (.*)$", unfolded, re.MULTILINE)
    jars = [MAIN_JAR]
    for name in named.group(1).split() if named else []:
        jars.append(Path(os.path.normpath(JAVA_FOLDER / name)))
    jars.extend(JAVA_FOLDER / f"{name}.jar" for name in _EXTRA_JARS)
    wanted = [jar for jar in jars if not jar.name.startswith(_UNWANTED_JARS) and jar.exists()]
    return ":".join(str(jar) for jar in dict.fromkeys(wanted))


@functools.cache
def shared_classes(jars: str) -> tuple[str, ...]:
    """Flags of a JVM with this class path that load the server's classes from an archive (class
    data sharing). A JVM that cannot use the archive loads them from the jars."""

    class Recording(Apache):
        def jvm(self) -> list[str]:
            return ["-cp", jars]

    def record(target: Path) -> None:
        voter = f"127.0.0.1:{free_port()}:{free_port()}"
        settings = {"standaloneEnabled": "false", "server.1": voter}
        settings |= {"initLimit": "100", "syncLimit": "100"}
        flags = ["-XX:+IgnoreUnrecognizedVMOptions", f"-XX:ArchiveClassesAtExit={target}/jsa"]
        with folder_for("classes") as folder:
            server = Recording(settings, folder=folder, flags=flags)
            (folder / "data" / "myid").write_text("1\n")
            server.spawn()
            try:
                until(lambda: mode(server.port), READY_WITHIN_S, server.tail)
                with wire.Client(server.port) as client:
                    client.call(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
            finally:
                server.stop()

    files = [Path(shutil.which("java") or "java").resolve(), *map(Path, jars.split(":"))]
    if not all(file.is_file() for file in files):  # only jars can be archived
        return ()
    versions = [(file, file.stat().st_mtime) for file in files]
    archive = cached("server-classes", repr(versions).encode(), record) / "jsa"
    return (f"-XX:SharedArchiveFile={archive}", "-Xlog:disable") if archive.exists() else ()


def control(test: Callable[..., None]) -> Callable[..., None]:
    """Decorate a test of Apache ZooKeeper alone, which pytest then collects only on request."""
    test.__test__ = IS_CONTROL_WANTED
    return test


class Apache(Server):
    """Apache ZooKeeper from Debian's package."""

    kind = "apache"
    version = "3.8.0"
    parts = frozenset({"jvm"})
    flags: tuple[str, ...] = ()
    """Those of the JVM; the last of a kind holds."""

    def __init__(
        self, settings: Mapping[str, object] | None = None, *, flags: Sequence[str] = (), **options
    ) -> None:
        super().__init__(settings, **options)
        self.flags = (*self.flags, *flags)

    def pids(self) -> dict[str, int]:
        return {"jvm": self.pid} if self.running else {}

    def classpath(self) -> str:
        return classpath()

    def jvm(self) -> list[str]:
        """The flags that say where its classes are."""
        return [*shared_classes(self.classpath()), "-cp", self.classpath()]

    def command(self) -> list[str]:
        read = PROPERTIES.keys() & self.settings.keys()
        return [
            "java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto",
            "-Dfile.encoding=UTF-8",  # of credentials; the default is the locale's
            "-Dzookeeper.admin.enableServer=false", f"-Djava.library.path={NATIVE_FOLDER}",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            *(f"-D{PROPERTIES[key]}={self.settings[key]}" for key in sorted(read)),
            *self.flags, *self.jvm(), MAIN_CLASS, str(self.config),
        ]  # fmt: skip


def start(
    folder: Path, *, settings: Mapping[str, str] | None = None, jvm_flags: Sequence[str] = ()
) -> Apache:
    """A standalone server with Apache's usual tick and all types of znodes, for `with`."""
    usual = {"tickTime": "2000", "extendedTypesEnabled": "true"}
    return Apache(usual | dict(settings or {}), folder=folder, flags=jvm_flags)


@contextmanager
def start_members(
    folder: Path, lines: Mapping[int, str], sids: Sequence[int], *, ready: bool = True
) -> Iterator[dict[int, Apache]]:
    """Run the members `sids` of the ensemble that `lines` describe (the values of `server.N`,
    without client ports), each in a folder of its own. With `ready` they serve when this yields.
    The other members are the test's; ensemble.py has whole ensembles."""
    common = {"initLimit": "20", "syncLimit": "10", "extendedTypesEnabled": "true"}
    common |= {f"server.{sid}": line for sid, line in lines.items()}
    with ExitStack() as stack:
        servers = {sid: Apache(common, folder=folder / str(sid)) for sid in sids}
        for sid, server in servers.items():
            (server.folder / "data" / "myid").write_text(f"{sid}\n")
            stack.callback(server.stop)
            server.spawn()
        for server in servers.values() if ready else ():
            asyncio.run(server.ready())
        yield servers


def shell(server: testing.Server, *command: str, stdin: str | None = None) -> tuple[int, str, str]:
    """Run Apache's own zkCli once: exit status, standard output, standard error.

    Without a command it reads lines from `stdin`.
    """
    done = subprocess.run(
        [
            "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", *shared_classes(classpath()),
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
            "-cp", classpath(), SHELL_CLASS, "-server", server.hosts, *command,
        ],
        input=stdin,
        stdin=None if stdin is not None else subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )  # fmt: skip
    return done.returncode, done.stdout, done.stderr


@pytest.fixture(scope="session")
def apache_zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Apache]:
    """One Apache ZooKeeper server for the whole run; see `start` for one of your own."""
    with start(tmp_path_factory.mktemp("apache-zookeeper")) as server:
        yield server


IS_CONTROL_WANTED = bool(os.environ.get("BESIDE_APACHE"))
"""Whether tests also run on Apache ZooKeeper alone. Such a run checks a test, and not zkd."""
VERSION = "3.9.6"
JARS = Jars(
    "zookeeper-3.9",
    (
        f"org.apache.zookeeper:zookeeper:{VERSION}",
        # The server and zkCli need these, which the release's POM marks as provided.
        "io.dropwizard.metrics:metrics-core:4.1.12.1",
        "org.xerial.snappy:snappy-java:1.1.10.5",
        "commons-cli:commons-cli:1.5.0",
        "org.slf4j:slf4j-simple:2.0.13",
    ),
    without=("ch.qos.logback:*",),
)


def chosen_classpath() -> str:
    """The jars that comparisons use: this release, unless APACHE_ZK_CLASSPATH names others. Its
    value is a class path, or `debian` for Debian's package."""
    chosen = os.environ.get("APACHE_ZK_CLASSPATH")
    return classpath() if chosen == "debian" else chosen or JARS.classpath()


class Reference(Apache):
    """Apache ZooKeeper 3.9 from Maven Central: the release whose behavior zkd follows."""

    kind = "apache39"
    version = "3.9"

    def classpath(self) -> str:
        return JARS.classpath()
