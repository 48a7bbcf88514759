"""What Solr's admin interface shows of ZooKeeper: the status of the servers, and the tree."""

from __future__ import annotations

import re
from typing import Any

from tests.compatibility.applications.solr.cluster import Cluster

Fields = dict[str, Any]
KEYED = re.compile(r"_per_namespace$|_\d+_")
"""Metrics of one namespace or one member. Which of them exist depends on what a server has done."""


def green_status(cluster: Cluster) -> Fields:
    """The page "ZK Status", which must show a healthy ensemble of three. Solr makes it from ruok,
    mntr, conf and /zookeeper/config."""
    page: Fields = cluster.running[0].ask("admin/zookeeper/status")["zkStatus"]
    summary = {key: value for key, value in page.items() if key not in ("details", "zkHost")}
    wanted = {"status": "green", "mode": "ensemble", "ensembleSize": 3, "dynamicReconfig": True}
    assert summary == wanted, summary
    states = sorted(server["zk_server_state"] for server in page["details"])
    assert states == ["follower", "follower", "leader"], states
    return page


def compare_status(apache: Fields, zkd: Fields) -> None:
    """Compare the status pages of one ensemble before and after its move."""
    for before, after in zip(apache["details"], zkd["details"], strict=True):
        differences = _configuration(before).items() ^ _configuration(after).items()
        assert not differences, f"{before['host']}: {differences}"
    for state in ("leader", "follower"):
        missing = _metrics(apache, state) - _metrics(zkd, state)
        assert not missing, f"the {state} does not show {sorted(missing)}"


def _configuration(server: Fields) -> Fields:
    """The fields that are not metrics. Each kind of server has its own directories and files."""
    return {
        key: None if key.startswith("data") else value
        for key, value in server.items()
        if not key.startswith("zk_")
    }


def _metrics(page: Fields, state: str) -> set[str]:
    """The names of the metrics that all servers in this state show."""
    servers = [server for server in page["details"] if server["zk_server_state"] == state]
    common = set.intersection(*map(set, servers))
    return {key for key in common if key.startswith("zk_") and not KEYED.search(key)}


def tree(cluster: Cluster, path: str) -> dict[str, Fields]:
    """The page "Tree" from this path down: the Stat and the data of each znode."""
    page = cluster.running[0].ask("admin/zookeeper", path=path, dump="true")
    znodes, waiting = {}, page["tree"]
    while waiting:
        entry = waiting.pop()
        znodes[entry["znode"]["path"]] = entry["znode"]
        waiting += entry.get("children", [])
    return znodes
