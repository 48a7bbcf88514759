"""The audit log has every change, unless its sink makes no progress."""

from __future__ import annotations

import socket
import threading
import time
from collections import Counter
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.monitoring import AUDIT
from tests.harness.plugins import PluginFolder
from tests.harness.plugins import plugins as plugins
from tests.harness.waiting import until
from tests.harness.words import metric
from zkd.base.jute.protocol import Op
from zkd.testing import Server
from zkd.testing import server as zkd_server

SMALL = {**AUDIT, "memory.budget": "256MB", "frontends": 2}
"""A front-end's queue holds about 6,500 events."""
ENDED = "ephemeralZNodeDeletionOnSessionCloseOrExpire"
SET = wire.set_data("/", b"", -1)
SINK = """
import time
from pathlib import Path
from zkd.plugins.api import AuditSink, hookimpl

class Sink(AuditSink):
    name = "own"
    def write(self, event):
        time.sleep({pause_s})
        while Path("{folder}/hangs").exists():
            time.sleep(0.01)
        if Path("{folder}/fails").exists():
            time.sleep(0.5)
            raise OSError("the receiver does not answer")
        with open("{folder}/events", "a") as file:
            file.write(event.operation + "\\n")

@hookimpl
def zkd_audit_sinks(config):
    return [Sink()]
"""
"""A plugin with only the methods of release 1.3.0."""


def with_own_sink(
    plugins: PluginFolder, folder: Path, pause_s: float
) -> AbstractContextManager[Server]:
    plugins.add("audit.own", SINK.format(folder=folder, pause_s=pause_s))
    return zkd_server({**SMALL, "audit.sinks": "own", "tickTime": 500, "maxSessionTimeout": 60_000})


def stored(folder: Path) -> Counter[str]:
    return Counter((folder / "events").read_text().split())


def files_of(server: Server) -> list[str]:
    """The texts of the sinks `log` and `json`, each with its rotated files."""
    return [
        "".join(file.read_text() for file in server.data_dir.glob(f"zookeeper_audit.{kind}*"))
        for kind in ("log", "json")
    ]


def create_many(client: wire.Client, prefix: str, numbers: range, flags: int = 0) -> None:
    creates = [(wire.CREATE, wire.create(f"{prefix}{n}", b"", wire.OPEN, flags)) for n in numbers]
    client.ask(wire.MULTI, wire.multi(creates))


def test_every_sink_has_every_line_of_transactions_beyond_its_queue(tmp_path: Path) -> None:
    received: list[bytes] = []

    def receive() -> None:
        while line := syslog.recv(4096):
            received.append(line)

    settings = {
        **SMALL,
        "audit.sinks": "log,json,syslog",
        "plugin.audit.syslog.address": tmp_path / "s",
        "clickhouse.extensions": "true",
    }
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as syslog, zkd_server(settings) as server:
        syslog.bind(str(tmp_path / "s"))
        receiver = threading.Thread(target=receive, daemon=True)
        receiver.start()
        with wire.Client(server.port, 60, timeout_ms=40_000) as client:
            client.ask(wire.CREATE, wire.create("/tree", b"", wire.OPEN, 0))
            create_many(client, "/tree/", range(8000))
            client.ask(Op.REMOVE_RECURSIVE, wire.text("/tree") + wire.int_(10_000))
            for start in (0, 10_000):
                create_many(client, "/own-", range(start, start + 10_000), wire.EPHEMERAL)
            client.ask(wire.SET_DATA, SET)
            client.close()
        # A stopping server gives its sinks only three seconds.
        until(lambda: len(received) >= 2 * 8001 + 40_000, 120, why=lambda: len(received))
        until(lambda: all(text.count(ENDED) >= 20_000 for text in files_of(server)), 120)
        server.stop()
        texts = files_of(server)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ender:
            ender.sendto(b"", str(tmp_path / "s"))
        receiver.join()
    for text in (*texts, b"".join(received).decode()):
        assert (text.count("/tree"), text.count("/own-"), text.count(ENDED)) == (
            2 * 8001, 40_000, 20_000,
        )  # fmt: skip


def test_writes_wait_for_a_slow_sink_and_their_sessions_and_other_reads_do_not(
    plugins: PluginFolder, tmp_path: Path
) -> None:
    """The writer waits for longer than its session timeout, and gets ping replies meanwhile."""
    with (
        with_own_sink(plugins, tmp_path, 0.001) as server,
        wire.Client(server.port, timeout_ms=3000) as writer,
        wire.Client(server.port, timeout_ms=60_000) as reader,
    ):
        create_many(writer, "/", range(11_000), wire.EPHEMERAL)
        xid = writer.begin(wire.SET_DATA, SET)
        began, reads = time.monotonic(), 0
        while (reply := writer.next()).xid != xid:
            reader.ask(wire.SYNC, wire.text("/"))
            reads += reader.ask(wire.EXISTS, wire.watched("/")).stat().version == 0
        assert time.monotonic() - began > 3
        assert (reply.err, reads >= 2) == (0, True)
        assert reader.call(wire.EXISTS, wire.watched("/0"))[0] == 0
        assert metric(server.port, "own_zkd_audit_dropped_total") == 0


def test_a_stop_under_load_writes_what_a_slow_sink_has_queued(
    plugins: PluginFolder, tmp_path: Path
) -> None:
    with with_own_sink(plugins, tmp_path, 0.005) as server, wire.Client(server.port) as writer:
        for written in (800, 1600, 2400):
            writer.send(*[wire.request(1, wire.SET_DATA, SET)] * 800)
            for _ in range(800):
                while writer.next().xid == wire.PING_XID:
                    pass
            if stored(tmp_path)["setData"] < written:  # a pause of half a second empties the queue
                break
        else:
            pytest.fail("no event was queued")
        server.stop()
    assert stored(tmp_path)["setData"] == written


def test_writes_continue_beside_a_sink_that_hangs_and_the_loss_is_reported(
    plugins: PluginFolder, tmp_path: Path, run_zkd
) -> None:
    with with_own_sink(plugins, tmp_path, 0) as server, wire.Client(server.port) as writer:
        (tmp_path / "hangs").touch()
        for start in range(0, 10_000, 1000):
            create_many(writer, "/", range(start, start + 1000))
        dropped = metric(server.port, "own_zkd_audit_dropped_total")
        assert 3000 < dropped < 4000

        def status() -> str:
            return run_zkd("status", "-s", server.hosts, "--json")[1]

        until(lambda: "audit_stalled" in (text := status()) and "audit_dropped" in text, why=status)
        (tmp_path / "hangs").unlink()
        until(lambda: stored(tmp_path)["create"] + dropped == 10_000)
        assert metric(server.port, "own_zkd_audit_stalled") == 0


def test_writes_continue_beside_a_sink_that_fails_slowly(
    plugins: PluginFolder, tmp_path: Path
) -> None:
    with with_own_sink(plugins, tmp_path, 0) as server, wire.Client(server.port) as writer:
        (tmp_path / "fails").touch()
        for start in range(0, 5000, 1000):
            create_many(writer, "/", range(start, start + 1000))
        until(lambda: metric(server.port, "own_zkd_audit_dropped_total") > 0)
        assert metric(server.port, "own_zkd_audit_stalled") >= 1
