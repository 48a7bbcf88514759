"""Hadoop's failover controller moves the active role between two NameNodes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from kazoo.client import KazooClient

from tests.compatibility.applications.hadoop.cluster import (
    IDS,
    SERVICE,
    SESSION_S,
    VERSION,
    Cluster,
    classpath,
)
from tests.compatibility.applications.stage import Run, Stage, shows_leader

LOCK = f"/hadoop-ha/{SERVICE}/ActiveStandbyElectorLock"


class Pair:
    """The two NameNodes, and the role that each of them must have."""

    def __init__(self, cluster: Cluster, client: KazooClient) -> None:
        self._cluster = cluster
        self._client = client
        for one, controller in cluster.controllers.items():
            controller.until(partial(self._results, one, ""), f"{one} has a role")
        self._lock = self._read_lock()
        self.active, self.standby = sorted(IDS, key=lambda one: one != self._lock[0])

    def check(self) -> None:
        """HDFS makes directories, and neither a role nor the lock's session has changed."""
        self._cluster.driver.ask("advance", 50)
        assert self._read_lock() == self._lock, "the active controller has lost its session"
        assert self._cluster.roles() == {self.active: "active", self.standby: "standby"}

    def hand_over(self) -> None:
        """Ask for a failover, as an operator does."""
        driver = self._cluster.driver
        driver.until(lambda: driver.ask("activate", self.standby) == "true", "a failover")
        self.await_failover()

    def await_failover(self) -> None:
        """Wait until the standby NameNode is active and has made a directory."""
        cluster = self._cluster
        self.active, self.standby = self.standby, self.active
        cluster.controllers[self.active].until(
            lambda: cluster.roles()[self.active] == "active", f"{self.active} is active"
        )
        cluster.driver.ask("advance", 1)
        self._lock = self._read_lock()
        assert self._lock[0] == self.active, "the active NameNode does not have the lock"

    @contextmanager
    def rejoining(self) -> Iterator[None]:
        """After the block, wait until the NameNode that is active now contends as the standby."""
        one = self.active
        before = self._results(one, "standby")
        yield
        self._cluster.controllers[one].until(
            lambda: self._results(one, "standby") > before, f"{one} contends again"
        )
        self.check()

    def _results(self, name_node: str, role: str) -> int:
        """How often an election has given this role. A standby has no znode; only its log tells.

        A controller cannot tell the role to a NameNode that has restarted within seconds, because
        it uses its old connection. It contends nevertheless, and a new NameNode is a standby.
        """
        log = self._cluster.controllers[name_node].log.read_text()
        told = "(?:Successfully transitioned|Couldn't transition)"
        return len(re.findall(f"{told} NameNode at \\S+ to {role}", log))

    def _read_lock(self) -> tuple[str, int]:
        """The id of the NameNode that has the lock, and the session of its controller."""
        self._client.retry(self._client.sync, LOCK)
        data, stat = self._client.retry(self._client.get, LOCK)
        (name_node,) = (one for one in IDS if one.encode() in data)
        return name_node, stat.ephemeralOwner


def play(stage: Stage) -> None:
    cluster = Cluster(stage)
    pair = Pair(cluster, stage.client())
    cluster.driver.ask("start")

    def progress() -> None:
        """Directories need no ZooKeeper, but a failover does."""
        pair.check()
        with pair.rejoining():
            pair.hand_over()

    progress()
    stage.kill_leader(progress)
    stage.restart_members(progress)

    with pair.rejoining(), stage.timed("manual failover"):
        pair.hand_over()

    with pair.rejoining():
        victim = cluster.name_nodes[pair.active]
        with stage.timed("NameNode failover"):
            victim.kill()
            pair.await_failover()
        victim.start()

    with stage.timed(f"controller failover (session timeout: {SESSION_S} s)"):
        cluster.controllers[pair.active].kill()
        pair.await_failover()
    pair.check()
    shows_leader(stage, "/hadoop-ha", "Hadoop active NameNode", pair.active)
    stage.checked["directories"] = int(cluster.driver.ask("verify"))


RUNS = [
    Run(
        name="hadoop",
        application="Hadoop's failover controller",
        version=VERSION,
        work="two NameNodes with a JournalNode; new directories, failovers on request",
        faults="leader killed, members restarted, active NameNode killed, active controller killed",
        play=play,
        install=classpath,
    )
]
