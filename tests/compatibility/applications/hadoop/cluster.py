"""HDFS with automatic failover: a JournalNode, two NameNodes and their failover controllers."""

from __future__ import annotations

import shutil
import socket
from pathlib import Path

from tests.compatibility.applications.programs import (
    COMMANDS,
    HADOOP_JAVA,
    HADOOP_JVM,
    Program,
    configure,
    java,
)
from tests.compatibility.applications.stage import Stage
from tests.harness.maven import Jars
from tests.harness.servers import free_port

VERSION = "3.4.2"
JARS = Jars(
    "hadoop",
    tuple(f"org.apache.hadoop:hadoop-{one}:{VERSION}" for one in ("common", "hdfs", "hdfs-client")),
)
HERE = Path(__file__).parent
SHARED_SOURCES = (COMMANDS, HERE / "Load.java")
SERVICE = "cluster"
IDS = ("nn1", "nn2")
SESSION_S = 15
HDFS = "org.apache.hadoop.hdfs"
JOURNAL_NODE = f"{HDFS}.qjournal.server.JournalNode"
NAME_NODE = f"{HDFS}.server.namenode.NameNode"
CONTROLLER = f"{HDFS}.tools.DFSZKFailoverController"


def classpath() -> str:
    return JARS.compiled(HERE / "HdfsDriver.java", *SHARED_SOURCES, release=HADOOP_JAVA)


def _properties(hosts: str, journal_port: int) -> dict[str, object]:
    properties: dict[str, object] = {
        "ha.zookeeper.quorum": hosts,
        "ha.zookeeper.session-timeout.ms": SESSION_S * 1000,
        "dfs.ha.automatic-failover.enabled": "true",
        # The JournalNode accepts one writer, so a NameNode that does not answer needs no fencing.
        "dfs.ha.fencing.methods": "shell(true)",
        "ha.failover-controller.graceful-fence.rpc-timeout.ms": 60_000,
        "fs.defaultFS": f"hdfs://{SERVICE}",
        "hadoop.tmp.dir": "${user.dir}/data",
        "dfs.nameservices": SERVICE,
        f"dfs.ha.namenodes.{SERVICE}": ",".join(IDS),
        "dfs.namenode.shared.edits.dir": f"qjournal://127.0.0.1:{journal_port}/{SERVICE}",
        "dfs.journalnode.rpc-address": f"127.0.0.1:{journal_port}",
        "dfs.journalnode.http-address": f"127.0.0.1:{free_port()}",
        "dfs.journalnode.edits.dir": "${user.dir}/data",
        "dfs.journalnode.enable.sync": "false",
        f"dfs.client.failover.proxy.provider.{SERVICE}": (
            f"{HDFS}.server.namenode.ha.ConfiguredFailoverProxyProvider"
        ),
        # The client's default pauses grow to 15 s, which would hide the time of a failover.
        "dfs.client.failover.sleep.base.millis": 50,
        "dfs.client.failover.sleep.max.millis": 100,
        "dfs.client.failover.max.attempts": 10_000,
    }
    for one in IDS:
        properties |= {
            f"dfs.namenode.rpc-address.{SERVICE}.{one}": f"127.0.0.1:{free_port()}",
            f"dfs.namenode.http-address.{SERVICE}.{one}": f"127.0.0.1:{free_port()}",
            f"dfs.ha.zkfc.port.{SERVICE}.{one}": free_port(),
        }
    return properties


class Cluster:
    """The processes, by the id of the NameNode. Directories need no DataNode."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        port = free_port()
        self._properties = _properties(stage.hosts, port)
        first = IDS[0]
        journal = self._start("journal", first, JOURNAL_NODE)
        election = self._start("format-zk", first, CONTROLLER, "-formatZK", "-nonInteractive")
        self.driver = self._start("driver", first, "HdfsDriver", SERVICE, *IDS, answers=True)
        journal.until(lambda: _listens(port), "the JournalNode listens")
        image = self._start("format", first, NAME_NODE, "-format", "-nonInteractive")
        image.wait()
        election.wait()
        for one in IDS:
            shutil.copytree(image.directory / "data", stage.place(one) / "data")
        self.name_nodes = {one: self._start(one, one, NAME_NODE) for one in IDS}
        self.controllers = {one: self._start(f"zkfc-{one}", one, CONTROLLER) for one in IDS}

    def roles(self) -> dict[str, str]:
        """What each NameNode says of itself: active, standby, initializing, or else down."""
        return dict(zip(IDS, self.driver.ask("roles").split(), strict=True))

    def _start(
        self, name: str, name_node: str, main: str, *arguments: str, answers: bool = False
    ) -> Program:
        directory = self._stage.place(name)
        own = {"dfs.nameservice.id": SERVICE, "dfs.ha.namenode.id": name_node}
        for site in ("core-site.xml", "hdfs-site.xml"):  # each overrides its own file of defaults
            configure(directory / site, self._properties | own)
        # The servers do not start without the directories of their web pages, which no jar has.
        for pages in ("hdfs", "journal", "static"):
            (directory / "webapps" / pages).mkdir(parents=True)
        flags = [f"-Djava.io.tmpdir={directory}"]
        command = java(
            f"{directory}:{classpath()}", main, *arguments, heap="256m", flags=flags, jvm=HADOOP_JVM
        )
        return self._stage.start(name, command, answers=answers)


def _listens(port: int) -> bool:
    with socket.create_connection(("127.0.0.1", port)):
        return True
