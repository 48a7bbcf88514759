"""Apache ZooKeeper's metrics, alone: each is moved by doing the thing. See apache_metrics.py."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import suppress

import pytest

from tests.harness import wire
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.wire import Client, watched
from tests.harness.words import four_letters
from tests.integration.monitoring.apache_metrics import (
    ELSEWHERE,
    MOVED_IN_ENSEMBLES,
    STILL,
    TESTS,
    moves,
    numbers,
)
from zkd.telemetry.metrics.table import TABLE
from zkd.testing import server as zkd_server
from zkd.testing.throwaway import Server

SETTINGS = {
    "frontends": 1,
    "extendedTypesEnabled": "true",
    "enforceQuota": "true",
    "znode.container.checkIntervalMs": 200,
    "nio.sessionlessCnxnTimeout": 5000,  # every client's handshake must fit into it
    "maxClientCnxns": 8,
    "tickTime": 200,
    "minSessionTimeout": 6000,  # a peer that stands still for half of it costs no connection
    "maxSessionTimeout": 30_000,
}
PATH = wire.text("/a")
OPS: dict[str, tuple[int, bytes]] = {
    "create": (wire.CREATE, wire.create("/a/b", b"x", wire.OPEN, 0)),
    "exists": (wire.EXISTS, watched("/a")),
    "get_data": (wire.GET_DATA, watched("/a")),
    "set_data": (wire.SET_DATA, wire.set_data("/a", b"y", -1)),
    "get_acl": (wire.GET_ACL, PATH),
    "set_acl": (wire.SET_ACL, wire.set_acl("/a", wire.OPEN, -1)),
    "get_children": (wire.GET_CHILDREN, watched("/a")),
    "sync": (wire.SYNC, PATH),
    "ping": (wire.PING, b""),
    "add_watch": (wire.ADD_WATCH, PATH + wire.int_(0)),
    "check_watches": (wire.CHECK_WATCHES, PATH + wire.int_(3)),
    "remove_watches": (wire.REMOVE_WATCHES, PATH + wire.int_(3)),
    "set_watches": (wire.SET_WATCHES, wire.set_watches(0, [[], [], []])),
    "get_ephemerals": (wire.GET_EPHEMERALS, PATH),
    "get_all_children_number": (wire.GET_ALL_CHILDREN_NUMBER, PATH),
    "who_am_i": (wire.WHO_AM_I, b""),
    "multi": (wire.MULTI, wire.multi([(wire.CHECK, wire.versioned("/a", -1))])),
    "multi_read": (wire.MULTI_READ, wire.multi([(wire.GET_DATA, watched("/a"))])),
    "delete": (wire.DELETE, wire.versioned("/a/b", -1)),
}


@pytest.fixture(scope="module")
def alone() -> Iterator[Server]:
    with zkd_server(SETTINGS) as server:
        client = Client(server.port)
        client.call(wire.CREATE, wire.create("/a", b"x", wire.OPEN, 0))
        client.close()
        yield server
        for staying in _staying:
            staying.drop()


def test_every_name_is_moved_by_a_test_or_has_a_reason() -> None:
    """...and none is called unmovable that is moved."""
    moved = {name for names in ALONE.values() for name in names.split()}
    moved |= {f"op_count_{name}" for name in OPS}
    moved |= {name for names in MOVED_IN_ENSEMBLES for name in names.split()}
    for name, file in ELSEWHERE.items():
        assert name in (TESTS / file).read_text()
    known = {spec.name for spec in TABLE if not spec.own and not spec.hidden}
    assert moved & set(STILL) == set()
    assert known - moved - set(STILL) - set(ELSEWHERE) == set()
    assert (moved | set(STILL) | set(ELSEWHERE)) - known == set()


@pytest.mark.parametrize("name", OPS)
def test_each_operation_is_counted(alone: Server, name: str) -> None:
    client = Client(alone.port)
    before = numbers(alone)
    client.call(*OPS[name])
    after = numbers(alone)
    assert after[f"op_count_{name}"] - before[f"op_count_{name}"] == 1
    assert after["op_count_total"] - before["op_count_total"] == 1
    client.close()


def test_a_refused_write_is_no_operation(alone: Server) -> None:
    client = Client(alone.port)
    before = numbers(alone)
    assert client.call(wire.CREATE, wire.create("/a", b"x", wire.OPEN, 0))[0] != 0
    assert client.call(wire.GET_DATA, watched("/a"))[0] == 0
    after = numbers(alone)
    assert after["op_count_create"] == before["op_count_create"]
    assert after["op_count_total"] - before["op_count_total"] == 1
    client.close()


# -- what is done, and what it moves ---------------------------------------------------------------


def write(server: Server) -> None:
    client = Client(server.port)
    for i in range(5):
        client.call(wire.CREATE, wire.create("/a/w", b"x" * (i * 10), wire.OPEN, 1))
        client.call(wire.DELETE, wire.versioned("/a/w", -1))
    client.call(wire.CREATE, wire.create("/a/stays-", b"x" * 50, wire.OPEN, 2))
    client.close()


def read(server: Server) -> None:
    client = Client(server.port)
    for op in (wire.GET_DATA, wire.GET_DATA, wire.GET_CHILDREN, wire.GET_CHILDREN):
        client.call(op, watched("/a"))
    client.drop()


def read_much(server: Server) -> None:
    client = Client(server.port)
    client.call(wire.CREATE, wire.create("/a/much", b"x" * 10_000, wire.OPEN, 1))
    client.call(wire.GET_DATA, watched("/a/much"))
    client.close()


def begin_anew(server: Server) -> None:
    """After srst the only request is one that takes long."""
    client = Client(server.port)
    four_letters(server.port, "srst")
    with still(server, "storage"):
        client.send(wire.request(1, wire.SET_DATA, wire.set_data("/a", b"z", -1)))
        until(lambda: numbers(server)["outstanding_requests"] > 0)
    client.receive()
    client.drop()


def read_behind_a_write(server: Server) -> None:
    """Storage stands still, so that the line can be seen."""
    client = Client(server.port)
    body = wire.set_data("/a", b"z", -1)
    with still(server, "storage"):
        reads = [wire.request(i, wire.GET_DATA, watched("/a")) for i in range(2, 6)]
        client.send(wire.request(1, wire.SET_DATA, body), *reads)
        before = numbers(server)["sum_pending_session_queue_size"]
        until(lambda: numbers(server)["sum_pending_session_queue_size"] > before)
        until(lambda: numbers(server)["sum_read_commit_proc_req_queued"] > 0)
    for _ in range(5):
        client.receive()
    client.close()


def watch(server: Server) -> None:
    client = Client(server.port)
    client.call(wire.EXISTS, watched("/a/new", 1))
    client.call(wire.CREATE, wire.create("/a/new", b"", wire.OPEN, 0))
    client.call(wire.GET_DATA, watched("/a/new", 1))
    client.call(wire.SET_DATA, wire.set_data("/a/new", b"1", -1))
    client.call(wire.GET_CHILDREN, watched("/a", 1))
    client.call(wire.GET_DATA, watched("/a/new", 1))
    client.call(wire.DELETE, wire.versioned("/a/new", -1))
    client.call(wire.GET_DATA, watched("/a", 1))
    client.drop()


def stay(server: Server) -> None:
    """A session with an ephemeral and a watch; its client stays."""
    client = Client(server.port)
    client.call(wire.CREATE, wire.create("/a/e", b"", wire.OPEN, 1))
    client.call(wire.EXISTS, watched("/a/e", 1))
    _staying.append(client)


_staying: list[Client] = []


def expire(server: Server) -> None:
    """The client is gone without a word."""
    Client(server.port, timeout_ms=6000).drop()


def ttl(server: Server) -> None:
    client = Client(server.port)
    client.call(wire.CREATE_TTL, wire.create_ttl("/a/ttl", b"", wire.OPEN, 5, 100))
    client.drop()


def quota(server: Server) -> None:
    client = Client(server.port)
    for path, data in (
        ("/q", b""),
        ("/zookeeper/quota/q", b""),
        ("/zookeeper/quota/q/zookeeper_limits", b"count=2,bytes=100,countHardLimit=2"),
        ("/zookeeper/quota/q/zookeeper_stats", b"count=1,bytes=0"),
        ("/q/1", b"x"),
        ("/q/2", b"x"),
        ("/q/3", b"x"),
    ):
        client.call(wire.CREATE, wire.create(path, data, wire.OPEN, 0))
    client.drop()


def bad_credentials(server: Server) -> None:
    client = Client(server.port)
    with suppress(ConnectionError):
        client.call(wire.AUTH, wire.auth("nonsense", b"x"))
    client.drop()


def say_nothing(server: Server) -> None:
    connection = wire.Wire(server.port)
    connection.wait_closed()
    connection.drop()


def connect_too_often(server: Server) -> None:
    connections = [wire.Wire(server.port) for _ in range(9)]
    connections[-1].wait_closed()
    for connection in connections:
        connection.drop()


def leave_early(server: Server) -> None:
    """The client has gone when its write is done."""
    client = Client(server.port)
    with still(server, "storage"):
        client.send(wire.request(1, wire.SET_DATA, wire.set_data("/a", b"z", -1)))
        until(lambda: numbers(server)["outstanding_requests"] > 0)
        before = numbers(server)["num_alive_connections"]
        client.drop()
        until(lambda: numbers(server)["num_alive_connections"] < before)


def send_in_parts(server: Server) -> None:
    client = Client(server.port)
    request = wire.frame(wire.request(1, wire.SET_DATA, wire.set_data("/a", b"x" * 1000, -1)))
    client.send_raw(request[:200])
    until(lambda: numbers(server)["cnt_netty_queued_buffer_capacity"] > 0)
    client.send_raw(request[200:])
    client.receive()
    client.drop()


def stand_still(server: Server) -> None:
    for name in ("frontend 1", "peer"):
        before = numbers(server)["cnt_jvm_pause_time_ms"]
        with still(server, name):
            time.sleep(0.1)  # the stall itself
        until(lambda before=before: numbers(server)["cnt_jvm_pause_time_ms"] > before)


def kill_a_process(server: Server) -> None:
    server.kill("admin")


def begin_again(server: Server) -> None:
    client = Client(server.port)
    client.call(wire.CREATE, wire.create("/a/log-", b"", wire.OPEN, 2))
    client.drop()
    server.kill("storage")


def fill(server: Server) -> None:
    """Until the tree on disk is brought up to date."""
    before = numbers(server)["cnt_snapshottime"]
    client = Client(server.port)
    while numbers(server)["cnt_snapshottime"] <= before:
        for _ in range(50):
            client.call(wire.SET_DATA, wire.set_data("/a", b"x" * 100_000, -1))
    client.drop()


ALONE: dict[Callable[[Server], None], str] = {
    write: """
        znode_count packets_received packets_sent bytes_received_count response_bytes
        connection_request_count updatelatency fsynctime sync_process_time sync_processor_batch_size
        sync_processor_queue_size sync_processor_request_queued sync_processor_queue_time_ms
        sync_processor_queue_flush_time_ms sync_processor_queue_and_flush_time_ms
        propagation_latency write_per_namespace prep_processor_request_queued prep_process_time
        prep_processor_queue_size prep_processor_queue_time_ms proposal_process_time
        outstanding_changes_queued outstanding_changes_removed request_commit_queued
        close_session_prep_time write_commitproc_time_ms local_write_committed_time_ms
        write_final_proc_time_ms commit_process_time write_batch_time_in_commit_processor
        commit_commit_proc_req_queued write_commit_proc_issued session_queues_drained
        write_commit_proc_req_queued op_count_total op_count_close_session op_count_create_session
        approximate_data_size uptime connection_token_deficit
        non_mtls_local_conn_count
        """,
    read: """
        readlatency read_per_namespace read_final_proc_time_ms reads_issued_from_session_queue
        read_commit_proc_issued response_packet_cache_hits response_packet_cache_misses
        response_packet_get_children_cache_hits response_packet_get_children_cache_misses
        last_client_response_size
        """,
    read_much: "max_client_response_size",
    begin_anew: "min_client_response_size min_latency",
    read_behind_a_write: """
        reads_after_write_in_session_queue requests_in_session_queue read_commitproc_time_ms
        pending_session_queue_size read_commit_proc_req_queued avg_latency max_latency
        """,
    watch: """
        node_created_watch_count node_changed_watch_count node_deleted_watch_count
        node_children_watch_count watch_bytes
        """,
    stay: "ephemerals_count watch_count num_alive_connections global_sessions",
    expire: "stale_sessions_expired",
    ttl: "ttl_node_created_count ttl_node_deleted_count",
    quota: """
        quota_exceeded_error_per_namespace quota_count_limit_per_namespace
        quota_bytes_limit_per_namespace quota_count_usage_per_namespace
        quota_bytes_usage_per_namespace
        """,
    bad_credentials: "auth_failed_count",
    say_nothing: "sessionless_connections_expired",
    connect_too_often: "connection_rejected",
    leave_early: "stale_replies",
    send_in_parts: "netty_queued_buffer_capacity",
    stand_still: "jvm_pause_time_ms",
    kill_a_process: "unrecoverable_error_count",
    begin_again: "startup_txns_loaded startup_txns_load_time",
    fill: "snapshottime",
}


@pytest.mark.parametrize("act", ALONE, ids=lambda act: act.__name__)
def test_doing_it_moves_the_metric(alone: Server, act: Callable[[Server], None]) -> None:
    moves(alone, ALONE[act].split(), lambda: act(alone))
