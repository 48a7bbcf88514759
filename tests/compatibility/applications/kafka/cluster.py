"""Three Kafka brokers in ZooKeeper mode, and a client that keeps them busy."""

from __future__ import annotations

import itertools
import json
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kazoo.protocol.states import ZnodeStat

from tests.compatibility.applications.programs import COMMANDS, Program, java
from tests.compatibility.applications.stage import Stage, shows_leader
from tests.harness.maven import Jars
from tests.harness.servers import free_port, write_config

VERSION = "3.9.2"
JARS = Jars("kafka", (f"org.apache.kafka:kafka_2.13:{VERSION}", "org.slf4j:slf4j-simple:1.7.36"))
BROKERS = (1, 2, 3)
PATIENCE_S = 900
"""On a busy machine a broker needs minutes to create thousands of logs."""
SETTINGS = {
    "log.dirs": "data",
    "auto.create.topics.enable": "false",
    "auto.leader.rebalance.enable": "false",
    # Each replica maps two index files, by default of 10 MB. The cleaner's buffer has 128 MB.
    "log.index.size.max.bytes": 4096,
    "log.cleaner.enable": "false",
    "metrics.jmx.exclude": ".*",
    "num.network.threads": 2,
    "num.io.threads": 4,
    "replica.fetch.backoff.ms": 250,
    "request.timeout.ms": PATIENCE_S * 1000,
    "replica.socket.timeout.ms": PATIENCE_S * 1000,
    "controller.socket.timeout.ms": PATIENCE_S * 1000,
    "replica.lag.time.max.ms": PATIENCE_S * 1000,
    "zookeeper.connection.timeout.ms": 120_000,
}
LOGGING = (
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
    # These write a line for each partition and attempt.
    "-Dorg.slf4j.simpleLogger.log.kafka.server.ReplicaFetcherThread=error",
    "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients=error",
)


def install() -> str:
    """The class path of the brokers and of the client."""
    return JARS.compiled(COMMANDS, Path(__file__).with_name("Load.java"))


@dataclass(frozen=True)
class Partition:
    """What ZooKeeper stores about a partition."""

    replicas: set[int]
    in_sync: set[int]
    leader: int
    stat: ZnodeStat
    """The Stat of its znode `state`."""


class Cluster:
    """Running brokers, and a client that writes records to the topic `load-0` all the time."""

    def __init__(
        self,
        stage: Stage,
        settings: Mapping[str, object],
        *,
        chroot: str = "",
        flags: Sequence[str] = (),
    ) -> None:
        """`settings` are further lines of server.properties; `flags` are for the brokers' JVMs."""
        self.stage = stage
        self.chroot = chroot
        self.zookeeper = stage.client()
        self._steps = itertools.count()
        addresses = {number: f"127.0.0.1:{free_port()}" for number in BROKERS}
        common = {**SETTINGS, "zookeeper.connect": stage.hosts + chroot, **settings}
        self.brokers = {
            number: self._broker(number, {**common, "listeners": f"PLAINTEXT://{address}"}, flags)
            for number, address in addresses.items()
        }
        self._sessions = {number: self._registered(number) for number in BROKERS}
        command = java(install(), "Load", ",".join(addresses.values()), flags=LOGGING)
        self.load = stage.start("load", command, answers=True)
        self._all_known()
        self.create("load", 1, 6)
        self._epoch = self.read("/controller_epoch")
        self.load.ask("start-records", "load-0")

    def _broker(self, number: int, settings: Mapping[str, object], flags: Sequence[str]) -> Program:
        name = f"broker-{number}"
        file = self.stage.place(name) / "server.properties"
        lines = {**settings, "broker.id": number}
        write_config(file, lines)
        command = java(install(), "kafka.Kafka", file, heap="1g", flags=(*LOGGING, *flags))
        return self.stage.start(name, command)

    # -- znodes --------------------------------------------------------------------------------

    def stat(self, path: str) -> ZnodeStat | None:
        return self.zookeeper.retry(self.zookeeper.exists, self.chroot + path)

    def read(self, path: str) -> Any:
        return json.loads(self.zookeeper.retry(self.zookeeper.get, self.chroot + path)[0])

    def partitions(self, prefix: str = "") -> list[Partition]:
        """The partitions of the topics whose names begin with `prefix`."""
        topics = f"{self.chroot}/brokers/topics"
        answers = [
            (replicas, self.zookeeper.get_async(f"{topics}/{name}/partitions/{number}/state"))
            for name in self.zookeeper.retry(self.zookeeper.get_children, topics)
            if name.startswith(prefix)
            for number, replicas in self.read(f"/brokers/topics/{name}")["partitions"].items()
        ]
        found = []
        for replicas, answer in answers:
            data, stat = answer.get()
            state = json.loads(data)
            found.append(Partition(set(replicas), set(state["isr"]), state["leader"], stat))
        return found

    def _registered(self, number: int) -> int:
        """Wait for a broker's ephemeral znode, and return its session."""
        path = f"/brokers/ids/{number}"
        return self.brokers[number].until(lambda: self.stat(path), path).ephemeralOwner

    def _all_known(self) -> None:
        self.load.until(lambda: int(self.load.ask("brokers")) == len(BROKERS), "all brokers known")

    # -- work and faults -----------------------------------------------------------------------

    def create(self, prefix: str, topics: int, partitions: int, replicas: int = 0) -> None:
        """Create topics and write to each partition. By default every broker has a replica."""
        replicas = replicas or len(self._sessions)
        self.load.ask("create", prefix, topics, partitions, replicas, within_s=PATIENCE_S)

    def progress(self) -> None:
        """Wait for work that needs ZooKeeper and every running broker: a new topic."""
        self.create(f"step{next(self._steps)}", 1, 3)

    def delete_a_topic(self) -> None:
        """Create a topic, delete it, and wait until the controller has removed its znodes."""
        self.create("brief", 1, 6)
        self.load.ask("delete", "brief-0")
        self.load.until(lambda: not self.stat("/brokers/topics/brief-0"), "the topic is deleted")

    def kill_controller(self) -> float:
        """SIGKILL to the controller. Waits until all partitions accept writes again and the new
        controller has created a topic. Returns when /controller disappeared, as `time.time()`."""
        self._check_sessions()
        self._settle()
        old = self.read("/controller")["brokerid"]
        gone: list[float] = []
        self.zookeeper.get(f"{self.chroot}/controller", lambda event: gone.append(time.time()))
        self.brokers[old].kill()
        del self._sessions[old]
        self._epoch += 1
        self.load.until(lambda: gone, "the controller's session has expired")
        self.load.ask("write")
        self.progress()
        assert self.read("/controller")["brokerid"] in self._sessions
        return gone[0]

    def restart_broker(self) -> int:
        """Start the killed broker, and wait until it is in sync for all its partitions. Returns its
        number."""
        (number,) = self.brokers.keys() - self._sessions.keys()
        self.brokers[number].start()
        self._sessions[number] = self._registered(number)
        self._all_known()
        self._settle()
        return number

    def await_new_session(self, number: int) -> None:
        """Wait until a broker whose session has ended is registered and in sync again."""
        path, old = f"/brokers/ids/{number}", self._sessions[number]
        self.load.until(
            lambda: (stat := self.stat(path)) and stat.ephemeralOwner != old, "a new session"
        )
        self._sessions[number] = self._registered(number)
        self._settle()

    def restart_brokers(self) -> None:
        """Stop and start one broker after the other, the controller first."""
        controller = self.read("/controller")["brokerid"]
        for number in sorted(BROKERS, key=lambda number: number != controller):
            self.brokers[number].kill()
            del self._sessions[number]
            self.load.until(lambda: not self.stat(f"/brokers/ids/{number}"), "its session ends")  # noqa: B023
            self.restart_broker()
        self._epoch = self.read("/controller_epoch")

    def _settle(self) -> None:
        """Wait until the running brokers, and no others, lead partitions and are in sync."""

        def settled(one: Partition) -> bool:
            running = one.replicas & self._sessions.keys()
            return one.in_sync == running and one.leader in running

        self.load.until(lambda: all(map(settled, self.partitions())), "the replicas are in sync")

    # -- checks --------------------------------------------------------------------------------

    def _check_sessions(self) -> None:
        """Only `kill_controller` may end a session or cause an election."""
        assert self.read("/controller_epoch") == self._epoch, "the controller has changed"
        for number, session in self._sessions.items():
            stat = self.stat(f"/brokers/ids/{number}")
            assert stat is not None, f"broker {number} has lost its session"
            assert stat.ephemeralOwner == session, f"broker {number} has a new session"

    def verify(self) -> None:
        """End the load, and read back all that was acknowledged."""
        topics, records, quotas = map(int, self.load.ask("verify").split())
        assert records > 0
        assert quotas > 0
        self._settle()
        self._check_sessions()
        controller = f"broker {self.read('/controller')['brokerid']}"
        others = len(self._sessions) - 1
        shows_leader(
            self.stage, f"{self.chroot}/controller", "Kafka controller", controller, waiting=others
        )
        self.stage.checked.update({"topics": topics, "records": records, "quotas": quotas})
