"""The client libraries that are downloaded, the programs that are built with them, and how such a
program is run: it does all that its client can, and prints each part."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Protocol

from tests.harness import apache
from tests.harness.maven import Jars, go_program

HERE = Path(__file__).parent
JVM = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx256m")

CURATOR = Jars(
    "curator",
    ("org.apache.curator:curator-x-discovery:5.9.0", *apache.JARS.artifacts),
    without=apache.JARS.without,
)
JAVA_CLIENTS = {
    version: Jars(
        f"zookeeper-client-{version}",
        (f"org.apache.zookeeper:zookeeper:{version}", "org.slf4j:slf4j-simple:1.7.36"),
        without=("ch.qos.logback:*", "log4j:*", "org.slf4j:slf4j-log4j12"),
    )
    for version in ("3.4.14", "3.6.4", "3.8.6")
} | {apache.VERSION: apache.JARS}


def curator() -> str:
    """The class path of the programs in curator/."""
    return CURATOR.compiled(*sorted((HERE / "curator").glob("*.java")))


def java_client(version: str) -> str:
    """The class path of the program in java/, with this release of the client. The program is
    compiled once, and loads only the classes for operations that the release has."""
    compiled = apache.JARS.compiled(*sorted((HERE / "java").glob("*.java")))
    return f"{compiled.partition(':')[0]}:{JAVA_CLIENTS[version].classpath()}"


def go_client() -> Path:
    """The executable of the program in go/."""
    return go_program("client", HERE / "go")


PARTS = ["nodes", "kinds", "watches", "transactions", "permissions", "restart"]


class Restarted(Protocol):
    """A server of either kind."""

    def restart(self) -> None: ...


def drive(server: Restarted, *command: Path | str) -> None:
    """Run a program to its end; where it says so, the server is restarted."""
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as client:
        assert client.stdout is not None
        parts = []
        for line in client.stdout:
            parts.append(line.split()[1])
            if parts[-1] == "restart":
                server.restart()
                assert client.stdin is not None
                client.stdin.write("restarted\n")
                client.stdin.flush()
        status = client.wait(60)
        assert client.stderr is not None
        assert status == 0, client.stderr.read()
    assert parts == [*PARTS, "reconnection", "end"]
