"""Three Solr nodes, their HTTP interface, and their roles as ZooKeeper has them."""

from __future__ import annotations

import http.client
import json
import re
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from kazoo.exceptions import NoNodeError

from tests.compatibility.applications.programs import WITHIN_S, Program, java
from tests.compatibility.applications.stage import Stage
from tests.harness.maven import Jars
from tests.harness.servers import free_port

VERSION = "9.10.1"
JARS = Jars(
    "solr",
    (f"org.apache.solr:solr-core:{VERSION}", f"org.apache.solr:solr-test-framework:{VERSION}"),
)
HERE = Path(__file__).parent
SESSION_TIMEOUT_S = 15


def classpath() -> str:
    return JARS.compiled(HERE / "Node.java")


class Refused(OSError):
    """Solr has not acknowledged a request."""


class Node:
    """One JVM with Solr."""

    def __init__(self, stage: Stage, label: str, chroot: str) -> None:
        self.port = free_port()
        self.name = f"127.0.0.1:{self.port}_solr"
        """Its name in ZooKeeper."""
        home = stage.place(label)
        shutil.copy(HERE / "solr.xml", home)
        flags = (
            f"-DzkHost={stage.hosts}{chroot}",
            "-DcreateZkChroot=true",
            f"-DzkClientTimeout={SESSION_TIMEOUT_S * 1000}",
            f"-Dlog4j2.configurationFile={HERE / 'log4j2.properties'}",
            f"-Djava.io.tmpdir={home}",
            "-Dsolr.dns.prevent.reverse.lookup=true",
        )
        command = java(classpath(), "Node", home, self.port, flags=flags)
        self.program: Program = stage.start(label, command)

    def ask(
        self, path: str, body: bytes | None = None, kind: str = "application/json", /, **query: Any
    ) -> Any:
        """The decoded answer to a GET, or to a POST if there is a body. Raises OSError."""
        target = f"/solr/{path}?{urlencode(query)}"
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, WITHIN_S)) as connection:
            try:
                connection.request("POST" if body else "GET", target, body, {"Content-Type": kind})
                response = connection.getresponse()
                text = response.read()
            except http.client.HTTPException as error:
                raise Refused(f"{target}: {error!r}") from error
        if response.status != http.HTTPStatus.OK or "failure" in (answer := json.loads(text)):
            raise Refused(f"{target}: {response.status} {text[:1000]!r}")
        return answer


class Cluster:
    """The nodes, which are live when the constructor returns."""

    def __init__(self, stage: Stage, chroot: str = "") -> None:
        self.zookeeper = stage.client()
        self.zookeeper.ensure_path(chroot or "/")
        self.zookeeper.chroot = chroot
        self.nodes = [Node(stage, f"solr-{number}", chroot) for number in (1, 2, 3)]
        for node in self.nodes:
            self.wait_for(node)

    @property
    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.program.alive]

    def until(self, condition: Callable[[], Any], what: str) -> Any:
        return self.running[0].program.until(condition, what)

    def wait_for(self, node: Node) -> None:
        """Wait until a node that has been started calls itself healthy."""
        node.program.until(lambda: node.ask("admin/info/health"), "a healthy node")

    def collections(self, action: str, **query: Any) -> Any:
        """Call the Collections API."""
        return self.running[0].ask("admin/collections", action=action, **query)

    def shards(self, collection: str) -> dict[str, list[dict[str, str]]]:
        """The replicas of each shard. Solr shows a replica as down if its node is not live."""
        status = self.collections("CLUSTERSTATUS", collection=collection)
        shards = status["cluster"]["collections"][collection]["shards"]
        return {
            shard: [replica | {"name": name} for name, replica in state["replicas"].items()]
            for shard, state in shards.items()
        }

    def settle(self, collection: str) -> None:
        """Wait until every shard has a leader and all of its replicas are active."""

        def settled() -> bool:
            return all(
                all(replica["state"] == "active" for replica in replicas)
                and any("leader" in replica for replica in replicas)
                for replicas in self.shards(collection).values()
            )

        self.until(settled, f"active replicas of {collection}")

    def leaders(self, collection: str) -> dict[str, Node]:
        """The node of the leader of each shard that has an active one."""
        return {
            shard: self.node(replica["node_name"])
            for shard, replicas in self.shards(collection).items()
            for replica in replicas
            if "leader" in replica and replica["state"] == "active"
        }

    def overseer(self) -> Node | None:
        try:
            data, _ = self.zookeeper.retry(self.zookeeper.get, "/overseer_elect/leader")
        except NoNodeError:
            return None
        return self.node(json.loads(data)["id"].split("-")[-2])  # SESSION-NODE-n_SEQUENCE

    def node(self, name: str) -> Node:
        return next(node for node in self.nodes if node.name == name)

    def sessions(self) -> dict[str, int]:
        """The session of each live node."""
        client = self.zookeeper
        client.retry(client.sync, "/live_nodes")
        return {
            name: client.retry(client.get, f"/live_nodes/{name}")[1].ephemeralOwner
            for name in client.retry(client.get_children, "/live_nodes")
        }


# ---- What Solr's admin interface shows of ZooKeeper: the status of the servers, and the tree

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


def shown_tree(cluster: Cluster, path: str) -> dict[str, Fields]:
    """The page "Tree" from this path down: the Stat and the data of each znode."""
    page = cluster.running[0].ask("admin/zookeeper", path=path, dump="true")
    znodes, waiting = {}, page["tree"]
    while waiting:
        entry = waiting.pop()
        znodes[entry["znode"]["path"]] = entry["znode"]
        waiting += entry.get("children", [])
    return znodes
