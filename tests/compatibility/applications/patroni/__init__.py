"""Patroni with three PostgreSQL servers: docs/applications.md."""

from __future__ import annotations

import itertools
from pathlib import Path

from tests.compatibility.applications.patroni.cluster import (
    SCOPE,
    VERSION,
    Node,
    install,
    python_for,
)
from tests.compatibility.applications.stage import Run, Stage, shows_leader

LEADER = f"/service/{SCOPE}/leader"


class Cluster:
    """The running nodes, and a client that inserts rows all the time."""

    def __init__(self, stage: Stage) -> None:
        python = python_for(stage)
        self.nodes = [Node(stage, python, f"node{number}") for number in (1, 2, 3)]
        command = [python, "-I", str(Path(__file__).with_name("driver.py"))]
        ports = [str(node.port) for node in self.nodes]
        self.driver = stage.start("driver", [*command, *ports], answers=True)
        self._sizes = itertools.count(5001)

    def with_role(self, role: str) -> Node:
        """Wait until a node has this role."""

        def holder() -> Node | None:
            for node in self.nodes:
                assert node.program.alive, node.program.tail()
            return next((node for node in self.nodes if node.has_role(role)), None)

        node: Node = self.driver.until(holder, f"a node is {role}")
        return node

    def inserted(self, rows: int = 2) -> None:
        """Wait until further rows have been acknowledged."""
        goal = int(self.driver.ask("acknowledged")) + rows
        self.driver.until(lambda: int(self.driver.ask("acknowledged")) >= goal, "new rows")

    def progress(self) -> None:
        """Change a parameter through ZooKeeper; wait until every server has it, and for rows."""
        size = f"{next(self._sizes)}kB"
        change = {"postgresql": {"parameters": {"work_mem": size}}}
        first = self.nodes[0]
        first.program.until(lambda: first.request("PATCH", "/config", change)[0] == 200, "a change")
        self.on_every_server(size, "show", "work_mem")
        self.inserted(20)

    def on_every_server(self, expected: str, command: str, *arguments: str) -> None:
        """Wait until the driver's command gives this answer for each server."""
        for node in self.nodes:
            node.program.until(
                lambda node=node: self.driver.ask(command, node.port, *arguments) == expected,
                f"{command} gives {expected}",
            )


def play(stage: Stage) -> None:
    cluster = Cluster(stage)
    driver, client = cluster.driver, stage.client()
    primary = cluster.with_role("primary")
    # Patroni never applies a parameter that changes while it starts a new replica's PostgreSQL.
    replicas = [node for node in cluster.nodes if node is not primary]
    driver.until(lambda: all(node.has_role("replica") for node in replicas), "the replicas run")
    cluster.progress()

    def tenure() -> tuple[int, str]:
        """What changes if the primary loses its lock or is demoted, even for a moment."""
        return client.retry(client.get, LEADER)[1].czxid, driver.ask("started", primary.port)

    before = tenure()
    stage.kill_leader(cluster.progress)
    stage.restart_members(cluster.progress)
    assert tenure() == before, f"the primary has lost its role\n{primary.program.tail()}"

    standby = cluster.with_role("synchronous")
    with stage.timed("failover (session timeout: 30 s)"):
        primary.program.kill()
        cluster.nodes.remove(primary)
        cluster.inserted()
    assert cluster.with_role("primary") is standby
    shows_leader(stage, "/service", "Patroni leader", standby.name, waiting=1)
    cluster.progress()

    primary, standby = standby, cluster.with_role("synchronous")
    with stage.timed("switchover"):
        order = {"leader": primary.name, "candidate": standby.name}
        status, text = primary.request("POST", "/switchover", order)
        # Patroni lists its znodes and then reads them. If the candidate takes the lock and clears
        # the order in between, Patroni answers 503 although the switchover has succeeded.
        assert status in (200, 503), text
        standby.program.until(lambda: standby.has_role("primary"), "the switchover")
        cluster.inserted()
    cluster.progress()

    rows = driver.ask("stop")
    found = driver.ask("found", standby.port)
    assert found == rows, f"the primary has {found} of {rows} acknowledged rows"
    cluster.on_every_server(rows, "found")
    stage.checked["rows"] = int(rows)


RUNS = [
    Run(
        "patroni",
        "Patroni",
        VERSION,
        "three PostgreSQL servers in synchronous mode, inserts, a switchover",
        "leader killed, members restarted, primary killed",
        play,
        install,
    )
]
