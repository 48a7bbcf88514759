"""The embedded ClickHouse 26.9 at Keeper's sizes and at zkd's limits.

Each test runs in a network namespace that has only the loopback interface.

The tests count a KeeperMap of 200,000 rows, read 150 MB with a budget of 256 MB, trim an S3Queue of
9,000 files, and reach a tenant's limit through a follower.
"""

import re
import socket
from contextlib import ExitStack, closing
from pathlib import Path
from uuid import uuid4

import pytest

from tests.compatibility.applications.clickhouse.bucket import bucket
from tests.compatibility.applications.clickhouse.programs import Embedded, install_embedded
from tests.compatibility.applications.stage import Stage
from tests.harness import network, wire
from tests.harness.ensemble import Ensemble
from tests.harness.servers import Server
from tests.harness.waiting import until
from tests.harness.words import metric
from tests.integration.clickhouse import keeper

pytestmark = [pytest.mark.suite("scale"), pytest.mark.needs("namespaces")]
SESSION_MS = 30_000
ON = keeper.ON | {"tickTime": 2000, "minSessionTimeout": SESSION_MS}
"""With a short minimum, a busy machine's pause in a long multi would close all connections."""
MAP = "CREATE TABLE map (k UInt64, v String) ENGINE = KeeperMap('/map') PRIMARY KEY k"


@pytest.fixture
def stack():
    install_embedded()
    with closing(network.Namespace()) as space, space.inside(), ExitStack() as stack:
        assert [name for _, name in socket.if_nameindex()] == ["lo"]
        yield stack


@pytest.fixture
def connect(stack, tmp_path):
    return lambda server: Embedded(Stage(tmp_path, None, stack), server.hosts, SESSION_MS)


def insert(first, rows, value_bytes=1):
    return (
        f"INSERT INTO map SELECT number, repeat('v', {value_bytes}) FROM numbers({first}, {rows})"
    )


def memory(server, field):
    """A field of the front-ends' status in /proc, in bytes."""
    pids = [pid for name, pid in server.pids().items() if name.startswith("frontend")]
    texts = (Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(int(re.search(rf"{field}:\s+(\d+)", text)[1]) << 10 for text in texts)


def test_a_map_of_200000_rows_is_counted(stack, connect):
    server = stack.enter_context(Server(ON))
    query = connect(server).query
    query(MAP)
    connections = metric(server.port, "connection_request_count")
    with pytest.raises(AssertionError, match="Bad arguments"):
        query(insert(0, 30_000))  # one transaction above jute.maxbuffer
    for first in range(0, 200_000, 5000):
        query(insert(first, 5000))
    listings = [(keeper.FILTERED_LIST, keeper.filtered("/maps/map/data", kind)) for kind in (1, 2)]
    with keeper.Client(server.port, 90) as raw:
        assert raw.is_offered()
        results = raw.do(wire.MULTI_READ, wire.multi(listings))
    assert [len(names) for _, (names, _) in results] == [200_000, 0]
    assert query("SELECT count() FROM map") == ["200000"]
    assert query("SELECT sum(k) FROM map SETTINGS max_threads = 1") == [str(sum(range(200_000)))]
    later = metric(server.port, "connection_request_count") - connections
    assert later == 1, server.log.read_text()


def test_a_map_that_exceeds_one_transaction_is_dropped(stack, connect):
    server = stack.enter_context(Server(ON))
    query = connect(server).query
    query(MAP.replace("UInt64", "String"))
    for first in range(0, 2000, 200):
        query(
            f"INSERT INTO map SELECT leftPad(toString(number), 1000), '' FROM numbers({first}, 200)"
        )
    query("DROP TABLE map SYNC")
    assert server.client().get_children("/maps") == []


def test_a_reply_of_150_mb_takes_little_memory(stack, connect):
    server = stack.enter_context(Server(ON | {"memory.budget": "256MB"}))
    query = connect(server).query
    query(MAP)
    for first in range(0, 1500, 10):
        query(insert(first, 10, 100_000))
    peak = memory(server, "VmHWM")
    assert query("SELECT sum(length(v)) FROM map SETTINGS max_threads = 1") == ["150000000"]
    assert memory(server, "VmHWM") - peak < 16 << 20


def test_a_queue_of_9000_files_is_trimmed(stack, connect):
    server = stack.enter_context(Server(ON))
    files = {f"{number}.csv": b"%d\n" % number for number in range(9000)}
    url, clickhouse, client = stack.enter_context(bucket(files)), connect(server), server.client()
    path = f"/clickhouse/s3queue/{uuid4()}/{uuid4()}"  # as long as the default path
    query = clickhouse.query

    def tracked():
        return client.exists(f"{path}/processed").numChildren

    query("CREATE TABLE sink (n UInt32) ENGINE = Memory")
    query(
        f"CREATE TABLE queue (n UInt32) ENGINE = S3Queue('{url}/*.csv', 'dummy', 'dummy', 'CSV') "
        f"SETTINGS mode = 'unordered', keeper_path = '{path}', tracked_files_limit = 10000, "
        "cleanup_interval_min_ms = 1000, cleanup_interval_max_ms = 2000"
    )
    query("CREATE MATERIALIZED VIEW feed TO sink AS SELECT n FROM queue")
    clickhouse.program.until(lambda: tracked() == 9000, "the files", 900)
    query("DROP TABLE feed SYNC")
    assert query("SELECT count(), uniqExact(n) FROM sink") == ["9000\t9000"]
    query("ALTER TABLE queue MODIFY SETTING tracked_files_limit = 1000")
    clickhouse.program.until(lambda: tracked() == 1000, "the trim", 60)
    query("DROP TABLE queue SYNC")
    assert not client.exists(path)


@pytest.mark.parametrize("key", [True, False])
def test_a_tenants_limit_is_an_error_on_a_follower(stack, connect, key):
    tenant = {"tenant.ch.paths": "/maps", "tenant.ch.znodes": 60, "clickhouse.extensions": key}
    members = stack.enter_context(Ensemble(3, **tenant))
    leader = members.servers[members.leader()]
    follower = next(server for server in members.servers.values() if server is not leader)
    until(lambda: "tenant.counted" in leader.log.read_text())
    until(lambda: keeper.is_offered(follower.port) == key)
    query = connect(follower).query
    query(MAP)
    query(insert(0, 50))
    connections = metric(follower.port, "connection_request_count")
    table = "CREATE TABLE t (n UInt32) ENGINE = ReplicatedMergeTree('/maps/t', 'r') ORDER BY n"
    for statement in (insert(50, 100), table):
        with pytest.raises(AssertionError, match=r"failed .*System error"):
            query(statement)
    assert query("SELECT count() FROM map") == ["50"]
    assert metric(follower.port, "connection_request_count") == connections
    assert "key=tenant.ch.znodes" in leader.log.read_text()
