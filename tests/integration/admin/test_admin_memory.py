"""The admin process needs little memory for large values, and does not keep it after a task."""

from __future__ import annotations

import itertools
import socket
import tracemalloc
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import apsw
import pytest

from tests.harness.admin import MONITORED, STREAM, Api, Listener, began, port_of
from tests.harness.waiting import until
from zkd.ops.archive import scanning
from zkd.ops.archive.server import ServerTimeline
from zkd.plugins.formats import ZkdFormat
from zkd.plugins.trees import CurrentTree
from zkd.storage.files import find_log
from zkd.storage.treefile import schema
from zkd.storage.treefile.reader import TreeReader, subtree
from zkd.storage.txnlog.log import LogReader
from zkd.testing import Server, server
from zkd.tree.settings import TreeSettings

PATHS = [f"/large/{number:02}" for number in range(60)]
PEAK_MB = 45
"""Less than one copy of the large values."""


def value_of(path: str) -> bytes:
    return path.encode().ljust(1_000_000, b"x")


@pytest.fixture(scope="module", name="large")
def _large() -> Iterator[Server]:
    """A server with the least budget, and with large values that are all in its log."""
    settings = {"memory.budget": "256MB", "console.write": "true", "history.retain": "off"}
    settings["plugin.observer.change_stream.retain.bytes"] = "100000000"
    with server(STREAM | settings) as running:
        began(running)
        client = running.client(timeout=60)
        client.create("/large")
        for path in PATHS:
            client.create(path, value_of(path))
        yield running


@contextmanager
def little_memory() -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] >> 20 < PEAK_MB
    finally:
        tracemalloc.stop()


@contextmanager
def little_memory_in_admin(running: Server) -> Iterator[None]:
    folder = Path(f"/proc/{running.pids()['admin']}")

    def peak_mb() -> int:
        return int((folder / "status").read_text().split("VmHWM:")[1].split()[0]) >> 10

    (folder / "clear_refs").write_text("5")
    before = peak_mb()
    yield
    assert peak_mb() - before < PEAK_MB


def test_a_snapshot_of_a_long_log_is_written_and_verified_in_slices(
    large: Server, tmp_path: Path
) -> None:
    with closing(apsw.Connection(str(tmp_path / "empty"))) as db, db:
        schema.create_tree(db, bytes(16), 0)
        schema.fill_fresh(db)
    with little_memory(), closing(LogReader(find_log(large.data_dir))) as log:
        tree = CurrentTree(TreeReader(tmp_path / "empty"), log.read(0), TreeSettings())
        ZkdFormat().write(tree, tmp_path / "snapshot")
        assert ZkdFormat().verify(tmp_path / "snapshot") == tree.zxid
        for source in (tree, TreeReader(tmp_path / "snapshot")):
            with closing(source):
                nodes = ((schema.join(*row[:2]), row[2]) for row in subtree(source, "/large"))
                assert [path for path, data in nodes if data == value_of(path)] == PATHS


def test_the_log_is_read_backwards_in_slices(large: Server) -> None:
    with little_memory(), closing(ServerTimeline(large.data_dir, large.data_dir)) as timeline:
        parts = scanning.parts(timeline, 0, timeline.committed)
        zxids = [zxid for part in parts for zxid in range(part.last, part.after, -1)]
        assert zxids == list(range(timeline.committed, 0, -1))


def test_a_reader_of_the_change_stream_catches_up_in_slices(large: Server) -> None:
    listener = Listener(port_of(large))
    listener.last = hex(large.client().exists(PATHS[-2]).czxid)
    listener.paths(PATHS[-1])
    listener.last = hex(large.client().exists("/large").czxid)
    with little_memory_in_admin(large):
        assert listener.paths(PATHS[-1]) == PATHS


def test_a_plan_does_not_hold_the_data_that_it_deletes(large: Server) -> None:
    zxid = hex(large.client().exists("/large").czxid)
    with little_memory_in_admin(large):
        plan = Api(port_of(large)).signed_in("a", "b").get("/restore", path="/large", zxid=zxid)
    assert plan["deleted"] == len(PATHS)


@pytest.mark.suite("scale")
def test_the_budget_limits_pages_exports_and_plans(large: Server) -> None:
    api, client = Api(port_of(large)).signed_in("a", "b"), large.client()
    client.create("/some")
    for number in range(35):
        client.create(f"/some/{number}", bytes(1_000_000))
    assert api.code("GET", "/subtree/export", path="/some") == "too_large"
    for _ in range(12):
        zxid = client.set("/some/0", bytes(1_000_000)).mzxid
    assert len(api.get("/history", path="/some/0")["changes"]) < 12
    assert len(api.pages("/history", "changes", path="/some/0")) == 13
    client.delete("/some", recursive=True)
    assert api.code("GET", "/restore", path="/some", zxid=hex(zxid)) == "too_large"


@pytest.mark.parametrize("method", ["GET", "PUT"])
def test_large_bodies_that_do_not_move_are_bounded(large: Server, method: str) -> None:
    api = Api(port_of(large)).signed_in("a", "b")
    request = (
        f"{method} /api/v1/znode?path={PATHS[0]}&limit=1000000 HTTP/1.1\r\n"
        f"Host: 127.0.0.1:{api.port}\r\n"
        f"Cookie: {api.headers['Cookie']}\r\n"
        f"Content-Length: {1_000_000 * (method == 'PUT')}\r\n\r\n"
    )

    def large_read() -> str:
        return api.code("GET", "/znode", path=PATHS[0], limit=1_000_000)

    with ExitStack() as stack:
        for count in itertools.count():
            if large_read() == "unavailable":
                break
            assert count < 20
            stalled = stack.enter_context(socket.socket())
            stalled.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)  # small buffers
            stalled.connect(("127.0.0.1", api.port))
            stalled.sendall(request.encode())
        assert api.code("GET", "/znode", path="/large") == "ok"
    until(lambda: large_read() == "ok", 5)


def anonymous_mb(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split("RssAnon:")[1].split()[0]) / 1024


def test_the_memory_of_a_search_in_the_history_is_returned() -> None:
    with server(MONITORED) as running:
        client, api = running.client(), Api(port_of(running))
        client.create("/a")
        until(lambda: api.get("/history", path="/a")["changes"])
        admin = running.pids()["admin"]
        before = anonymous_mb(admin)
        for number in range(35):
            client.set("/a", bytes(100_000))
            assert len(api.get("/history", path="/a")["changes"]) == number + 2
        until(lambda: anonymous_mb(admin) < before + 1.5, why=lambda: anonymous_mb(admin) - before)
