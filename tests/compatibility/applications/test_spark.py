"""Spark's standalone master, which exits when its LeaderLatch loses the connection.

Two masters are each connected to one follower. The leader is killed and started again, and then
gets the leadership back by a handover. After each election a new worker registers. The same master
must stay active, and neither may log a lost connection. No Spark job is run. With the controls,
Apache ZooKeeper and `election.wait=0`, the active master must exit at the first election.
"""

import asyncio
import json
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.compatibility.applications.programs import HADOOP_JVM, java
from tests.compatibility.applications.stage import Run, perform
from tests.harness.ensemble import APACHE, ZKD
from tests.harness.maven import Jars
from tests.harness.servers import folder_for, free_port
from tests.harness.waiting import until
from tests.integration.ensembles.scenes import moved

pytestmark = pytest.mark.suite("applications")

JARS = Jars("spark", ("org.apache.spark:spark-core_2.12:3.5.10", "org.slf4j:slf4j-api:2.0.7"))
"""Maven alone would choose an older SLF4J, with which Spark logs nothing."""
REVOKED = "Leadership has been revoked"
DISCONNECTED = ("State change: SUSPENDED", "Closing socket connection")


class Daemon:
    """A master or a worker."""

    def __init__(self, stage, name, main, *arguments, flags=()):
        self.port, self.web_port = free_port(), free_port()
        command = java(
            JARS.classpath(), f"org.apache.spark.deploy.{main}", "--host", "127.0.0.1",
            "--port", self.port, "--webui-port", self.web_port, *arguments,
            flags=["--add-opens=java.base/sun.nio.ch=ALL-UNNAMED", *flags], jvm=HADOOP_JVM,
        )  # fmt: skip
        home = {"SPARK_HOME": str(stage.place(name)), "SPARK_LOCAL_IP": "127.0.0.1"}
        self.program = stage.start(name, command, home)

    def status(self):
        url = f"http://127.0.0.1:{self.web_port}/json/"
        with build_opener(ProxyHandler({})).open(url, timeout=30) as page:
            return json.load(page)

    def log(self):
        return self.program.log.read_text()


class Cluster:
    """An active master and a standby, each connected to one of the two followers."""

    def __init__(self, stage):
        self.stage, self.members = stage, stage.members
        self.leader = asyncio.run(self.members.leader())
        first, second = (sid for sid in self.members.voters if sid != self.leader)
        self.active = self._master(first, "ALIVE")
        self.standby = self._master(second, "STANDBY")
        self.client = stage.client()
        until(lambda: len(self.contenders()) == 2)
        self.workers = 0

    def _master(self, sid, status):
        flags = ["-Dspark.deploy.recoveryMode=ZOOKEEPER"]
        flags.append(f"-Dspark.deploy.zookeeper.url={self.members.servers[sid].hosts}")
        master = Daemon(self.stage, f"master-{sid}", "master.Master", flags=flags)
        master.program.until(lambda: master.status()["status"] == status, status)
        return master

    def _children(self, path):
        self.client.retry(self.client.sync, path)
        return sorted(self.client.retry(self.client.get_children, path))

    def contenders(self):
        return self._children("/spark/leader_election")

    def add_worker(self):
        """The active master stores each worker that registers in a znode."""
        self.workers += 1
        url = f"spark://127.0.0.1:{self.active.port}"
        Daemon(self.stage, f"worker-{self.workers}", "worker.Worker", url)
        self.active.program.until(
            lambda: len(self._children("/spark/master_status")) == self.workers, "a new worker"
        )

    def kill_leader(self):
        self.stage.kill_leader(lambda: None)

    def hand_over(self):
        """The server that has no master becomes the leader."""
        asked = asyncio.run(self.members.leader())
        done = asyncio.run(moved(self.members, self.leader, asked=asked))
        assert done.exit_code == 0, f"{done.output}{done.exception}"


def play(kind, scene, **settings):
    def whole(stage):
        scene(Cluster(stage))
        stage.checked["masters"] = 2

    run = Run("spark", "Spark", "3.5.10", "", "", whole, JARS.directory, lambda _: settings)
    with folder_for("spark") as directory:
        perform(run, kind, directory)


def test_the_master_stays_through_a_killed_leader_and_a_handover():
    def scene(cluster):
        contenders = cluster.contenders()
        for election in (cluster.kill_leader, cluster.hand_over):
            election()
            cluster.add_worker()
        assert cluster.contenders() == contenders
        assert cluster.active.status()["status"] == "ALIVE"
        assert cluster.standby.status()["status"] == "STANDBY"
        for log in (cluster.active.log(), cluster.standby.log()):
            assert "State change: CONNECTED" in log
            assert not [words for words in (REVOKED, *DISCONNECTED) if words in log], log

    play(ZKD, scene)


@pytest.mark.parametrize(
    ("kind", "settings"), [(ZKD, {"election.wait": "0"}), (APACHE, {})], ids=["no wait", "apache"]
)
def test_the_master_exits_if_an_election_closes_its_connection(kind, settings):
    def scene(cluster):
        cluster.kill_leader()
        until(lambda: not cluster.active.program.alive, why=cluster.active.program.tail)
        log = cluster.active.log()
        assert all(words in log for words in (REVOKED, *DISCONNECTED)), log

    play(kind, scene, **settings)
