"""Readers see current data, and writers do not wait, although the tree file is flushed late."""

from __future__ import annotations

import time

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_acl

from tests.harness.admin import ON, Api, port_of
from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.ops.local.processes import TREE_AGE_S
from zkd.storage.files import MARK_NAME
from zkd.storage.txnlog.mark import read_mark
from zkd.testing import server

LATE = {"flush.interval": "1h", "frontends": "1"}
ZNODES = 6000


def fill(client: KazooClient, top: str) -> None:
    """Create too many znodes for an early flush."""
    for first in range(0, ZNODES, 2000):
        with client.transaction() as multi:
            for number in range(first, first + 2000):
                multi.create(f"{top}/{number}" if number else top, b"x")


def test_the_console_has_an_old_tree_file_flushed() -> None:
    with server(ON | LATE) as running:
        api, client = Api(port_of(running)), running.client()
        fill(client, "/a")
        time.sleep(TREE_AGE_S)
        assert api.get("/subtree", path="/a")["bytes"] == ZNODES
        began = time.monotonic()
        client.create("/a/new", b"x")
        polled = api.get("/subtree", path="/a")["bytes"]
        assert polled == ZNODES or time.monotonic() - began >= TREE_AGE_S, "flushed too soon"
        fill(client, "/b")
        assert api.code("GET", "/subtree/export", path="/b/5999") == "ok"


def test_a_killed_member_has_what_it_had_committed(run_zkd: RunZkd) -> None:
    with Ensemble(2, **LATE, **{"readonlymode.enabled": "true"}) as ensemble:
        client, folder = ensemble.client(1), ensemble.servers[1].data_dir
        fill(client, "/a")
        zxid = client.exists("/a/5999").czxid
        until(lambda: read_mark(folder / MARK_NAME)[0].committed >= zxid)
        client.stop()
        ensemble.kill(1)
        ensemble.kill(2)
        query = "SELECT op FROM znodes JOIN history USING (path) WHERE path = '/a/5999'"
        assert run_zkd("sql", folder, query)[1].startswith("op\ncreate\n")
        ensemble.start(1)
        assert ensemble.client(1, read_only=True).exists("/a/5999")


@pytest.mark.parametrize("holder", ["frontend", "peer"])
def test_writes_that_wait_for_memory_cause_a_flush(holder: str) -> None:
    """A changed znode pins its old data in a front-end, and its old ACL in the peer. Storage counts
    neither, so it would wait for over 10 s."""
    long_acl = [*OPEN_ACL_UNSAFE, make_acl("digest", "x" * 4000 + ":y", read=True)]
    data, acl = (bytes(4000), None) if holder == "frontend" else (b"", long_acl)
    with server(LATE | {"cache.bytes": "16MB"}) as running:
        client, paths = running.client(), [f"/{number}" for number in range(1700)]
        for request in [client.create_async(path, data, acl) for path in paths]:
            request.get()
        if holder == "frontend":
            requests = [client.set_acls_async(path, OPEN_ACL_UNSAFE) for path in paths]
            requests += [client.get_async(path) for path in paths]
        else:
            requests = [client.set_async(path, b"") for path in paths]
        requests += [client.set_async("/0", bytes(9000)) for _ in range(60)]
        assert requests[-1].get(timeout=8).version >= 60
