"""Clients report the error of a full tree, do not retry, and keep their connection."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from kazoo.exceptions import SystemZookeeperError
from kazoo.retry import KazooRetry

from tests.compatibility.applications.clickhouse.programs import Embedded
from tests.compatibility.applications.stage import Stage
from tests.compatibility.clients import builds
from tests.compatibility.clients.test_c_client import output
from tests.compatibility.clients.transcripts import HOSTS
from tests.harness.disks import mounted
from tests.harness.servers import later_states
from tests.harness.waiting import until
from tests.harness.words import metric
from tests.integration.storage.leaks import SMALL_MIB, fill_tree, resize
from zkd import testing
from zkd.base.jute.protocol import NO_SPACE

pytestmark = [pytest.mark.suite("compatibility"), pytest.mark.needs("root")]
SOURCES = builds.HERE / "no_space"
EXPECTED = f"{NO_SPACE}\n{NO_SPACE}\n0\n"


@contextmanager
def small_server(volume: Path, settings: dict[str, object]) -> Iterator[testing.Server]:
    with mounted(volume, SMALL_MIB), testing.server(settings, dataDir=volume / "data") as server:
        yield server


@pytest.fixture(scope="module")
def full(tmp_path_factory: pytest.TempPathFactory) -> Iterator[testing.Server]:
    with small_server(tmp_path_factory.mktemp("volume"), {}) as server:
        fill_tree(server.port, 500_000)
        yield server


@pytest.mark.parametrize("version", builds.JAVA_CLIENTS)
def test_java(full: testing.Server, version: str, tmp_path: Path) -> None:
    classes = builds.JAVA_CLIENTS[version].compiled(SOURCES / "Plain.java")
    (tmp_path / "hosts").write_text(HOSTS)
    java = (*builds.JVM, f"-Djdk.net.hosts.file={tmp_path}/hosts")
    assert output(SOURCES, *java, "-cp", classes, "Plain", full.hosts) == EXPECTED


def test_curator(full: testing.Server) -> None:
    classes = builds.CURATOR.compiled(*sorted(SOURCES.glob("*.java")))
    assert output(SOURCES, *builds.JVM, "-cp", classes, "Retrying", full.hosts) == EXPECTED


def test_c(full: testing.Server, tmp_path: Path) -> None:
    output(tmp_path, "gcc", "-DTHREADED", str(SOURCES / "plain.c"), "-lzookeeper_mt")
    assert output(tmp_path, "./a.out", full.hosts) == EXPECTED


def test_kazoo(full: testing.Server) -> None:
    client = full.client()
    states = later_states(client)
    with pytest.raises(SystemZookeeperError):
        KazooRetry(max_tries=-1)(client.Lock("/leak").acquire)
    transaction = client.transaction()
    transaction.create("/more")
    assert list(map(type, transaction.commit())) == [SystemZookeeperError]
    client.set("/leak", b"")
    assert states == []


@pytest.mark.parametrize("extended", [False, True])
def test_clickhouse(extended: bool, tmp_path: Path) -> None:
    statements = (
        "INSERT INTO map SELECT number, number FROM numbers(100)",
        "CREATE TABLE t (id UInt32) ENGINE = ReplicatedMergeTree('/t', 'r') ORDER BY id",
    )
    (volume := tmp_path / "volume").mkdir()
    with small_server(volume, {"clickhouse.extensions": extended}) as server, ExitStack() as stack:
        query = Embedded(Stage(tmp_path, None, stack), server.hosts).query
        query("CREATE TABLE map (k UInt32, v UInt32) ENGINE = KeeperMap('/map') PRIMARY KEY k")
        fill_tree(server.port, 500_000)
        connections = metric(server.port, "connection_request_count")
        for statement in statements:
            with pytest.raises(AssertionError, match="System error"):
                query(statement)
        resize(volume, 4 * SMALL_MIB)
        until(lambda: not metric(server.port, "zkd_tree_full"))
        for statement in statements:
            query(statement)
        assert query("SELECT count() FROM map") == ["100"]
        assert metric(server.port, "connection_request_count") == connections
