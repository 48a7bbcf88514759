"""What the model of test_model.py does not reach: /keeper, limits, and the server's other parts."""

from __future__ import annotations

import json
import select
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.harness import wire
from tests.harness.monitoring import AUDIT
from tests.harness.servers import Server
from tests.harness.trees import read_tree
from tests.harness.waiting import until
from tests.integration.clickhouse import keeper
from tests.integration.clickhouse.keeper import (
    BAD_ARGUMENTS,
    CHECK_NOT_EXISTS,
    CREATE_IF_NOT_EXISTS,
    FILTERED_LIST,
    FLAGS,
    MARSHALLING,
    NOT_EMPTY,
    ON,
    REMOVE_RECURSIVE,
    create,
)
from zkd.storage.treefile.reader import open_tree
from zkd.storage.txnlog.log import LogReader

LIMIT = 200_000
SETTINGS = {
    **ON,
    **AUDIT,
    "audit.sinks": "json",
    "jute.maxbuffer": LIMIT,
    "memory.budget": "512MB",
    "frontends": 1,
    "minSessionTimeout": 10_000,  # the peer is silent during a long multi
    "flush.interval": "1s",
    "tenant.small.paths": "/small",
    "tenant.small.znodes": 2,
    "acl.default.fenced.path": "/fenced",
    "acl.default.fenced.acl": "ip:127.0.0.1:cdrwa",
}


@pytest.fixture(scope="module")
def server():
    with Server(SETTINGS) as server:
        until(lambda: "tenant.counted" in server.log.read_text())
        yield server
        assert [line for line in server.log.read_text().splitlines() if " ERROR " in line] == []


@pytest.fixture
def client(server):
    with keeper.offered(server.port) as client:
        yield client


def removal(path, limit=-1):
    return REMOVE_RECURSIVE, wire.versioned(path, limit)


def test_the_announcement_is_not_in_the_tree(server, client):
    for name, data in (
        ("feature_flags", b"\xf8\x02"),
        ("api_version", b"2"),
        ("max_request_size", b"%d" % (16 << 20)),
    ):
        body = wire.watched(f"/keeper/{name}")
        assert client.ask(wire.GET_DATA, body).data[:-68] == wire.buffer(data)
        assert client.has(f"/keeper/{name}")
    assert client.do(wire.CREATE, create("/keeper")) == BAD_ARGUMENTS
    assert client.do(CREATE_IF_NOT_EXISTS, create(FLAGS)) == BAD_ARGUMENTS
    assert "keeper" not in read_tree(server.address)["/"].children
    client.make("/keepers")


@pytest.mark.parametrize(
    ("op", "body", "code"),
    [
        (*removal("/"), BAD_ARGUMENTS),
        (*removal("/zookeeper"), BAD_ARGUMENTS),
        (*removal("/a/"), BAD_ARGUMENTS),
        (*removal(None), MARSHALLING),
        (REMOVE_RECURSIVE, wire.text("/a"), MARSHALLING),
        (CHECK_NOT_EXISTS, wire.versioned("a", -1), BAD_ARGUMENTS),
        (CHECK_NOT_EXISTS, b"", MARSHALLING),
        (CREATE_IF_NOT_EXISTS, create("/a", wire.SEQUENTIAL), BAD_ARGUMENTS),
        (CREATE_IF_NOT_EXISTS, create("/a", 99), MARSHALLING),
        (CREATE_IF_NOT_EXISTS, create("/a")[:-4], MARSHALLING),
        (FILTERED_LIST, keeper.filtered("/", 3), MARSHALLING),
        (FILTERED_LIST, wire.watched("/"), MARSHALLING),
        (wire.MULTI, wire.multi([removal("/a"), (505, wire.versioned("/a", -1))]), MARSHALLING),
    ],
)
def test_a_bad_request_is_refused(client, op, body, code):
    assert client.do(op, body) == code
    assert not client.has("/a")


def test_a_removal_is_bounded_like_a_multi(server, client):
    """ClickHouse deletes a subtree in steps after NOTEMPTY, but gives up after other errors."""
    client.make("/big", *(f"/big/{half}" for half in "ab"))
    client.make(*(f"/big/{half}/{number:080}" for half in "ab" for number in range(2500)))
    assert client.do(*removal("/big")) == NOT_EMPTY
    until(lambda: "opcode=503 path=/big " in server.log.read_text())
    both = client.do(wire.MULTI, wire.multi([removal("/big/a"), removal("/big/b")]))
    assert both == [(wire.ERROR, 0), (wire.ERROR, NOT_EMPTY)]
    assert [client.do(*removal(path)) for path in ("/big/a", "/big")] == [(), ()]
    assert not client.has("/big")


def test_a_long_filtered_listing_shows_one_moment(server, client):
    names = [f"{number:05}" for number in range(9000)]
    client.make("/long", *(f"/long/{name}" for name in names))
    client.make("/long/mine", flags=wire.EPHEMERAL)
    client.begin(FILTERED_LIST, keeper.filtered("/long", keeper.PERSISTENT, watch=1))
    with keeper.Client(server.port) as other:
        other.ask(wire.DELETE, wire.versioned(f"/long/{names[-1]}", -1))
    body = wire.Body(client.next().body)
    listed = sorted(body.strings())
    assert listed == names[: wire.RAW_STAT.unpack_from(body.data, body.at)[9] - 1]
    assert client.do(FILTERED_LIST, keeper.filtered("/long", keeper.EPHEMERAL))[0] == ["mine"]


def test_a_small_request_cannot_cause_unbounded_work(server, client):
    client.make("/wide", *(f"/wide/{number}" for number in range(3000)))
    listings = [(FILTERED_LIST, keeper.filtered("/wide", keeper.EPHEMERAL))] * 30
    other = keeper.Client(server.port)
    assert other.do(wire.MULTI_READ, wire.multi(listings)) == BAD_ARGUMENTS
    two = other.do(wire.MULTI_READ, wire.multi(listings[:2]))
    assert client.do(wire.MULTI_READ, wire.multi(listings)) == two * 15, "in steps for ClickHouse"
    again = [removal("/wide"), *((CREATE_IF_NOT_EXISTS, create(p)) for p in ("/wide", "/wide/0"))]
    assert (wire.ERROR, NOT_EMPTY) in client.do(wire.MULTI, wire.multi(again * 100))
    client.make("/wide/last")
    with closing(LogReader(server.data_dir / "transactions.db")) as log:
        ((_, failed),) = log.read(log.last() - 2, log.last() - 1)
    assert len(failed) < 20 * len(again) * 100, "the undone deletes are not logged"


def test_long_reads_beyond_the_room_for_requests_take_turns(server):
    request = wire.multi([(wire.EXISTS, wire.watched("/" + "x" * 4000))] * 3500)
    clients = [keeper.offered(server.port) for _ in range(3)]
    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(lambda client: client.do(wire.MULTI_READ, request), clients))
    assert results == [[(wire.EXISTS, keeper.NO_NODE)] * 3500] * 3


def test_a_stream_outlasts_its_version_of_the_tree_file(server, client):
    def flush():
        with closing(LogReader(server.data_dir / "transactions.db")) as log:
            last = log.last()
        until(lambda: flushed() >= last)

    def flushed():
        with closing(open_tree(server.data_dir, server.data_dir, cache_bytes=1 << 20)) as tree:
            return tree.zxid

    other = keeper.Client(server.port)
    other.ask(wire.CREATE, wire.create("/old", b"v" * 100_000, wire.OPEN, 0))
    other.make("/old/a", "/old/b")
    flush()
    other.ask(wire.DELETE, wire.versioned("/old/a", -1))
    other.make("/old/c")
    reads = [(wire.GET_DATA, wire.watched("/old")), (FILTERED_LIST, keeper.filtered("/old", 1))]
    expected = client.do(wire.MULTI_READ, wire.multi(reads))
    client.begin(wire.MULTI_READ, wire.multi(reads * 200))
    assert select.select([client.socket], [], [], 30)[0]
    other.ask(*removal("/old"))
    flush()
    assert keeper.decode(wire.MULTI_READ, 0, client.next().body) == expected * 200


def test_a_write_outside_a_multi_is_one_operation(client):
    hidden = wire.multi([(wire.CREATE, create("/hidden"))])
    assert client.do(CHECK_NOT_EXISTS, wire.versioned("/a", -1) + hidden) == ()
    assert not client.has("/hidden")


def test_a_failed_read_has_the_form_that_its_client_knows(server, client, run_zkd):
    """ClickHouse 26.9 fails with std::bad_cast at ZooKeeper's form."""
    missing = wire.multi([(wire.GET_DATA, wire.watched("/none"))])
    assert client.do(wire.MULTI_READ, missing) == [(wire.GET_DATA, keeper.NO_NODE)]
    assert keeper.Client(server.port).do(wire.MULTI_READ, missing) == [(wire.ERROR, keeper.NO_NODE)]
    client.make("/partly")
    client.make("/partly/hidden", acl=[(1, "digest", "nobody:hash")])
    status, text = run_zkd("shell", "--server", server.hosts, "deleteall", "/partly")
    assert (status, text.strip()) == (1, "Insufficient permission : /partly/hidden")


def test_a_filtered_listing_sets_a_watch(client):
    client.make("/watched")
    for kind in (keeper.ALL, keeper.EPHEMERAL):
        client.ask(FILTERED_LIST, keeper.filtered("/watched", kind, watch=1))
        client.make(f"/watched/{kind}")
    assert client.events == [(wire.CHILDREN_CHANGED, "/watched")] * 2


def test_tenants_and_default_acls_apply(client):
    paths = ["/small", "/small/a", "/small/a", "/small/b"]
    results = [client.do(CREATE_IF_NOT_EXISTS, create(path)) for path in paths]
    assert results == [*((path,) for path in paths[:3]), keeper.SYSTEM_ERROR]
    parts = [removal("/small/a"), (CREATE_IF_NOT_EXISTS, create("/fenced"))]
    client.ask(wire.MULTI, wire.multi([*parts, (CREATE_IF_NOT_EXISTS, create("/small/b"))]))
    assert client.has("/small/b")
    acl = client.ask(wire.GET_ACL, wire.text("/fenced")).data
    assert acl.startswith(wire.acls([(31, "ip", "127.0.0.1")]))


def test_the_shell_is_not_taken_for_clickhouse(server):
    script = "deleteall /none\ncreate /small\n" + "".join(f"create /small/{n}\n" for n in "xy")
    command = [sys.executable, "-m", "zkd", "shell", "--server", server.hosts]
    done = subprocess.run(command, input=script, capture_output=True, text=True, check=False)
    assert "Quota has exceeded : /small/y" in done.stdout + done.stderr


def test_the_audit_log_and_the_history_have_plain_changes(server, client, run_zkd):
    creates = [
        (CREATE_IF_NOT_EXISTS, create(path)) for path in ("/audited", "/audited", "/audited/a")
    ]
    client.ask(
        wire.MULTI, wire.multi([(CHECK_NOT_EXISTS, wire.versioned("/audited", -1)), *creates])
    )
    assert client.do(*removal("/audited", 1)) == NOT_EMPTY
    client.ask(*removal("/audited"))
    changes = [
        ("create", "/audited"),
        ("create", "/audited/a"),
        ("delete", "/audited/a"),
        ("delete", "/audited"),
    ]

    def audited():
        lines = (server.data_dir / "zookeeper_audit.json").read_text().splitlines()
        own = [line for line in map(json.loads, lines) if session(line) == client.session.session]
        return [(line["operation"], line.get("znode")) for line in own]

    def session(line):
        return int(line.get("session") or "0", 16)

    expected = [*changes[:2], ("delete", "/audited"), *changes[2:]]
    until(lambda: audited() == expected, why=audited)
    status, text = run_zkd("history", "-R", "/audited", "--json", "--server", server.config)
    assert status == 0, text
    assert sorted(
        (row["operation"], row["path"]) for row in map(json.loads, text.splitlines())
    ) == sorted(changes)


def test_deleteall_needs_one_transaction(server, client, run_zkd):
    def deletions(*options):
        client.make("/all", *(f"/all/{number}" for number in range(2500)))
        with keeper.Client(server.port) as watcher:
            watcher.ask(wire.ADD_WATCH, wire.versioned("/all", 1))
            assert run_zkd("shell", "--server", server.hosts, "deleteall", "/all", *options)[0] == 0
            return len({wire.reply(watcher.receive()).zxid for _ in range(2501)})

    assert deletions() == 1
    assert deletions("-b", "1000") == 3
    client.make("/all")
    client.make("/all/leaf", acl=[(1, "world", "anyone")])
    assert client.do(*removal("/all")) == keeper.NO_AUTH, "a single delete ignores that ACL"
    assert run_zkd("shell", "--server", server.hosts, "deleteall", "/all")[0] == 0
    status, text = run_zkd("shell", "--server", server.hosts, "deleteall", "/all")
    assert (status, text.strip()) == (1, "Node does not exist: /all")


@pytest.mark.parametrize(("version", "setting"), [(11, "use_xid_64"), (12, "pass_opentelemetry")])
def test_a_handshake_that_zkd_does_not_speak_is_logged(server, version, setting):
    usual = wire.connect_request()
    connection = wire.Wire(server.port)
    connection.send_raw(wire.int_(45) + wire.int_(version) + bytes(version - 10) + usual[4:])
    assert connection.receive() is None
    connection.drop()
    until(lambda: setting in server.log.read_text())


def test_a_stored_keeper_is_reported_and_never_announced_with_the_key(run_zkd):
    with Server() as server:
        with keeper.Client(server.port) as client:
            assert not client.is_offered()
            assert "/keeper" not in run_zkd("doctor", server.hosts)[1]
            client.make("/keeper", "/other")
            client.ask(wire.CREATE, wire.create(FLAGS, b"\xff\x70", wire.OPEN, 0))
            marked = wire.multi([removal("/other")])[:-4] + b"zk\0\x0e"
            for body in (wire.multi([removal("/other")]), marked):
                assert client.do(wire.MULTI, body) == MARSHALLING
            check = wire.multi([(wire.CHECK, wire.versioned("/", -1))])[:-4] + b"zk\0\0"
            assert client.do(wire.MULTI, check) == [(wire.CHECK, ())]
            exists = wire.multi([(wire.EXISTS, wire.watched("/"))])
            assert client.do(wire.MULTI_READ, exists) == MARSHALLING
            assert client.call(*removal("/other"))[0] == -6
        assert run_zkd("shell", "--server", server.hosts, "deleteall", "/other")[0] == 0
        assert "zkd shell deleteall /keeper" in run_zkd("doctor", server.hosts)[1]
        server.stop()
        server.configure(ON)
        server.start()
        with keeper.Client(server.port) as client:
            client.ask(wire.GET_CHILDREN, wire.watched(FLAGS))  # loads the stored znode
            assert client.ask(wire.GET_DATA, wire.watched(FLAGS)).data[4:6] == b"\xf8\x02"
        assert "zkd shell deleteall /keeper" in run_zkd("doctor", server.hosts)[1]
        assert run_zkd("shell", "--server", server.hosts, "deleteall", "/keeper")[0] == 0
        assert "/keeper" not in run_zkd("doctor", server.hosts)[1]
