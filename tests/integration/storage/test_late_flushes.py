"""Readers see current data although the tree file is flushed late."""

from __future__ import annotations

import time

from kazoo.client import KazooClient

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
