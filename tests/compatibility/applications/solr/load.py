"""The work that Solr is given, and the comparison of what it has acknowledged with what it has."""

from __future__ import annotations

import io
import itertools
import json
import threading
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager

from tests.compatibility.applications.solr.cluster import HERE, Cluster

MAIN = "documents"
"""The collection that is written all the time."""
CONFIG_SET = "first"
BATCH = 20
PAUSE_S = 0.1
"""Between two batches, so that the load leaves processor time for everything else."""


def config_set(name: str) -> dict[str, bytes]:
    """A configuration with 40 small word lists and a large one."""
    files = {file: (HERE / file).read_bytes() for file in ("solrconfig.xml", "schema.xml")}
    lengths = {f"lang/stopwords_{number}.txt": 200 for number in range(40)}
    for file, words in (lengths | {"dictionary.txt": 40_000}).items():
        files[file] = "".join(f"{name}{word}\n" for word in range(words)).encode()
    return files


class Load:
    """Config sets, collections and documents. Only what Solr has acknowledged is recorded."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.files: dict[str, bytes] = {}
        """The files of config sets, by the path of their znode."""
        self.documents: dict[str, dict[str, str]] = {}
        """The text of each document, by collection and id."""
        self._numbers = itertools.count()

    def upload(self, name: str, files: dict[str, bytes]) -> None:
        packed = io.BytesIO()
        with zipfile.ZipFile(packed, "w") as archive:
            for file, content in files.items():
                archive.writestr(file, content)
        body = packed.getvalue(), "application/octet-stream"
        self.cluster.running[0].ask("admin/configs", *body, action="UPLOAD", name=name)
        self.files |= {f"/configs/{name}/{file}": content for file, content in files.items()}

    def create(self, shards: int, replicas: int, name: str = "") -> str:
        """Create a collection on the nodes that run, and return its name."""
        name = name or f"collection{next(self._numbers)}"
        options = {"collection.configName": CONFIG_SET, "waitForFinalState": "true"}
        self.cluster.collections(
            "CREATE", name=name, numShards=shards, replicationFactor=replicas, **options
        )
        self.documents[name] = {}
        return name

    def index(self, collection: str) -> bool:
        """Send a batch of new documents to the next node."""
        number, nodes = next(self._numbers), self.cluster.running
        batch = {f"{number}-{one}": f"document {one} of batch {number}" for one in range(BATCH)}
        body = json.dumps([{"id": key, "text": text} for key, text in batch.items()])
        nodes[number % len(nodes)].ask(f"{collection}/update", body.encode())
        self.documents[collection] |= batch
        return True

    def prepare(self) -> None:
        """Create MAIN with three shards of two replicas. Every node leads one shard."""
        cluster = self.cluster
        self.upload(CONFIG_SET, config_set(CONFIG_SET))
        self.create(3, 1, MAIN)
        leaders = cluster.leaders(MAIN)
        assert set(leaders.values()) == set(cluster.nodes), leaders
        for shard, leader in leaders.items():
            other = cluster.nodes[cluster.nodes.index(leader) - 1]
            cluster.collections("ADDREPLICA", collection=MAIN, shard=shard, node=other.name)
        cluster.settle(MAIN)

    @contextmanager
    def indexing(self) -> Iterator[None]:
        """Write to MAIN in the background."""
        ended = threading.Event()

        def write() -> None:
            while not ended.wait(PAUSE_S):
                try:
                    self.index(MAIN)
                except OSError:
                    continue  # the batch is not acknowledged, and may or may not be found

        thread = threading.Thread(target=write, daemon=True)
        thread.start()
        try:
            yield
        finally:
            ended.set()
        thread.join()

    def progress(self) -> None:
        """Wait for a new collection with documents, and for more documents in MAIN.

        A creation may fail while a node looks for another server; the next one has a new name.
        """
        name = self.cluster.until(lambda: self.create(1, 2), "a new collection")
        self.cluster.until(lambda: self.index(name), f"documents in {name}")
        before = len(self.documents[MAIN])
        self.cluster.until(lambda: len(self.documents[MAIN]) > before, f"documents in {MAIN}")

    def verify(self) -> dict[str, int]:
        """Find everything that was acknowledged, and return the counts for the table."""
        client = self.cluster.zookeeper
        for path, content in self.files.items():
            assert client.retry(client.get, path)[0] == content, f"{path} has changed"
        for collection, documents in self.documents.items():
            found = self._read(collection)
            lost = [key for key, text in documents.items() if found.get(key) != text]
            assert not lost, f"{collection} has lost {len(lost)} documents, such as {lost[:5]}"
        return {
            "documents": sum(map(len, self.documents.values())),
            "collections": len(self.documents),
            "files of config sets": len(self.files),
        }

    def _read(self, collection: str) -> dict[str, str]:
        """The documents that are the same in all replicas of their shard."""
        cluster = self.cluster
        cluster.settle(collection)
        cluster.running[0].ask(f"{collection}/update", commit="true")
        query = {"q": "*:*", "fl": "id,text", "rows": 1_000_000, "distrib": "false"}
        found: dict[str, str] = {}
        for replicas in cluster.shards(collection).values():
            copies = []
            for replica in replicas:
                answer = cluster.node(replica["node_name"]).ask(
                    f"{replica['core']}/select", **query
                )
                copies.append({(one["id"], one["text"]) for one in answer["response"]["docs"]})
            found.update(set.intersection(*copies))
        return found
