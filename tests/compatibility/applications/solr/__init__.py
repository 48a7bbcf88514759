"""SolrCloud: under faults, and while its ensemble moves to zkd and back."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from tests.compatibility.applications.solr.cluster import (
    SESSION_TIMEOUT_S,
    VERSION,
    Cluster,
    classpath,
    compare_status,
    green_status,
    shown_tree,
)
from tests.compatibility.applications.solr.load import MAIN, Load, config_set
from tests.compatibility.applications.stage import Run, Stage, shows_leader
from tests.harness.ensemble import APACHE, ZKD

SAMPLES = 5
RESTING = ("/configs", "/live_nodes", "/overseer_elect", f"/collections/{MAIN}/leaders")
"""Subtrees in which no field changes while all nodes keep their sessions and roles."""


def settings(directory: Path) -> dict[str, str]:
    """The line that Solr's status page needs."""
    return {"4lw.commands.whitelist": "mntr,conf,ruok"}


def faults(stage: Stage) -> None:
    stage.warm_up()
    cluster = Cluster(stage)
    load = Load(cluster)
    load.prepare()
    _check_pages(stage, load)
    sessions = cluster.sessions()
    with load.indexing():
        names = [f"set{number}" for number in range(SAMPLES)]
        uploads = [partial(load.upload, name, config_set(name)) for name in names]
        stage.times["uploading a config set of 43 files"] = _median_s(uploads)
        creations = [partial(load.create, 2, 2)] * SAMPLES
        stage.times["creating a collection of 2 shards with 2 replicas"] = _median_s(creations)
        stage.kill_leader(load.progress)
        stage.restart_members(load.progress)
        assert cluster.sessions() == sessions, "a node has lost its session"
        _kill_overseer(stage, cluster, load)
    stage.checked |= load.verify()
    _check_pages(stage, load)


def _check_pages(stage: Stage, load: Load) -> None:
    if not stage.proxies:  # Solr warns of a connect string that does not name the members
        green_status(load.cluster)
    shown = shown_tree(load.cluster, "/")
    assert all(shown[path]["data"].encode() == data for path, data in load.files.items())


def _median_s(actions: Iterable[Callable[[], object]]) -> float:
    seconds = []
    for action in actions:
        began = time.monotonic()
        action()
        seconds.append(time.monotonic() - began)
    return statistics.median(seconds)


def _kill_overseer(stage: Stage, cluster: Cluster, load: Load) -> None:
    """Kill the node that is the overseer and leads a shard, and start it again."""
    cluster.settle(MAIN)
    old, leaders = cluster.overseer(), cluster.leaders(MAIN)
    assert old is not None
    assert old in leaders.values(), "the overseer leads no shard"

    def replaced() -> bool:
        now = cluster.leaders(MAIN)
        return now.keys() == leaders.keys() and old not in now.values()

    with stage.timed(f"overseer failover (session timeout: {SESSION_TIMEOUT_S} s)"):
        old.program.kill()
        cluster.until(lambda: cluster.overseer() not in (None, old), "a new overseer")
        new = cluster.collections("OVERSEERSTATUS")["leader"]
    assert new != old.name
    cluster.until(replaced, "a new shard leader")
    shows_leader(stage, "/overseer_elect", "Solr overseer", new, waiting=1)
    for shard, replicas in cluster.shards(MAIN).items():
        if leaders[shard] is old:
            name = next(replica["name"] for replica in replicas if "leader" in replica)
            shows_leader(stage, f"/collections/{MAIN}", "Solr shard leader", name)
    load.progress()
    old.program.start()
    cluster.wait_for(old)
    cluster.settle(MAIN)
    load.progress()


def move(stage: Stage) -> None:
    cluster = Cluster(stage, "/solr")
    load = Load(cluster)
    load.prepare()
    sessions = cluster.sessions()
    trees = [shown_tree(cluster, path) for path in RESTING]
    statuses = {}

    def progress() -> None:
        load.progress()
        if all(server.running for server in stage.members.servers.values()):
            green_status(cluster)

    with load.indexing():
        for kind in (ZKD, APACHE):
            stage.move_to(kind, progress)
            assert cluster.sessions() == sessions, "a node has lost its session"
            assert [shown_tree(cluster, path) for path in RESTING] == trees, "the tree has changed"
            statuses[kind] = green_status(cluster)
    stage.checked |= load.verify()
    compare_status(statuses[APACHE], statuses[ZKD])


RUNS = [
    Run(
        "solr",
        "SolrCloud",
        VERSION,
        "3 nodes; config sets, collections with replicas, indexing; the status page",
        "leader killed, members restarted, overseer and shard leader killed",
        faults,
        classpath,
        settings,
    ),
    Run(
        "solr-move",
        "SolrCloud",
        VERSION,
        "3 nodes; new collections, indexing; the status page",
        "ensemble moved to zkd one server at a time, and back",
        move,
        classpath,
        settings,
        kinds=(APACHE,),
    ),
]
