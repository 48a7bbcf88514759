"""HBase in distributed mode: two masters and two region servers that share a local directory."""

from __future__ import annotations

from pathlib import Path

from tests.compatibility.applications.hadoop.cluster import SHARED_SOURCES
from tests.compatibility.applications.programs import (
    HADOOP_JAVA,
    HADOOP_JVM,
    Program,
    configure,
    java,
)
from tests.compatibility.applications.stage import Stage
from tests.harness.maven import Jars
from tests.harness.servers import free_port

VERSION = "2.6.4"
JARS = Jars("hbase", (f"org.apache.hbase:hbase-server:{VERSION}-hadoop3",))
SESSION_S = 15
REGION_SERVERS = 2
MASTER = "org.apache.hadoop.hbase.master.HMaster"
REGION_SERVER = "org.apache.hadoop.hbase.regionserver.HRegionServer"
OPENED = (
    "java.io", "java.lang", "java.lang.reflect", "java.nio", "java.util", "java.util.concurrent",
    "jdk.internal.misc", "jdk.internal.ref", "sun.nio.ch",
)  # fmt: skip
"""The packages of the JDK whose private parts HBase uses."""
CLIENT = {
    # The client's default pauses grow to 20 s, which would hide the time of a recovery.
    "hbase.client.pause": 5,
    "hbase.client.retries.number": 1000,
    "zookeeper.dump.connection.timeout": 30_000,
}


def classpath() -> str:
    return JARS.compiled(
        Path(__file__).with_name("HBaseDriver.java"), *SHARED_SOURCES, release=HADOOP_JAVA
    )


def _properties(stage: Stage) -> dict[str, object]:
    return {
        "hbase.cluster.distributed": "true",
        "hbase.zookeeper.quorum": stage.hosts,
        "zookeeper.session.timeout": SESSION_S * 1000,
        "hbase.rootdir": stage.place("root").as_uri(),
        # Unlike the default, which buffers for checksums, this file system passes every flush of
        # the WAL to the kernel. An acknowledged row therefore survives SIGKILL.
        "fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem",
        "hbase.wal.provider": "filesystem",
        "hbase.master.hostname": "localhost",
        "hbase.master.ipc.address": "127.0.0.1",
        "hbase.master.info.port": -1,
        "hbase.unsafe.regionserver.hostname": "localhost",
        "hbase.regionserver.ipc.address": "127.0.0.1",
        "hbase.regionserver.info.port": -1,
        "hbase.master.wait.on.regionservers.mintostart": REGION_SERVERS,
        "hbase.master.wait.on.regionservers.maxtostart": REGION_SERVERS,
        "hbase.regionserver.handler.count": 10,
        "hbase.netty.worker.count": 2,
    }


class Cluster:
    """The processes. Masters and region servers are known by their port."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.servers: dict[int, Program] = {}
        for kind, main, count in (
            ("master", MASTER, 2),
            ("regionserver", REGION_SERVER, REGION_SERVERS),
        ):
            for number in range(1, count + 1):
                port = free_port()
                command = self._command(f"{kind}{number}", main, {f"hbase.{kind}.port": port})
                self.servers[port] = stage.start(f"{kind}{number}", [*command, "start"])
        command = self._command("driver", "HBaseDriver", CLIENT)
        self.driver = stage.start("driver", command, answers=True)

    def server(self, name: str) -> Program:
        """The process of a server whose name in HBase is `host,port,start time`."""
        return self.servers[int(name.split(",")[1])]

    def _command(self, name: str, main: str, own: dict[str, int]) -> list[str]:
        directory = self._stage.place(name)
        configure(directory / "hbase-site.xml", _properties(self._stage) | own)
        flags = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in OPENED]
        flags.append(f"-Djava.io.tmpdir={directory}")
        return java(f"{directory}:{classpath()}", main, flags=flags, jvm=HADOOP_JVM)
