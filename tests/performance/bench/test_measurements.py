"""The further measurements work at a small size. Their figures are not judged."""

from __future__ import annotations

import itertools
import os
import random
import socket
import sys
from pathlib import Path

import pytest

from tests.harness.process_tree import descendants
from tests.harness.words import last_zxid, metric, role
from tests.performance.bench import (
    disturbance,
    floor,
    idle_memory,
    parts,
    rounds,
    servers,
    settling,
)
from tests.performance.bench.compare import Contender
from tests.performance.bench.distance import forwarding
from tests.performance.bench.floor import Cost
from tests.performance.bench.generator import Case, Timing, build
from zkd.ops.archive.names import SegmentFile, parse


def test_every_step_takes_time():
    costs = {(step, 100, 1): floor.measure(step, 100, 1, 0.005) for step in floor.STEPS}
    assert all(cost.wall_us > 0 and cost.cpu_us > 0 for cost in costs.values())
    assert costs[floor.UNIX, 100, 1].switches > 0
    assert floor.tables(costs).count(f"| {floor.ROW} | 100 | 1 |") == 3


def test_members_wait_in_parallel_but_all_use_cpu_time():
    each = {floor.TCP: 1, floor.UNIX: 10, floor.ROW: 100, floor.CRC: 1000}
    costs = {
        (step, 100, batch): Cost(*[each[step]] * 4)
        for step, batch in itertools.product(each, (1, 8))
    }
    assert floor.path(costs, floor.ROW, 100, 1, members=1) == Cost(1121, 1121, 1121, 1121)
    assert floor.path(costs, floor.ROW, 100, 8, members=3) == Cost(1122, 3350, 3350, 3350)


@pytest.mark.suite("scale")
def test_a_server_is_weighed_with_and_without_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idle_memory, "QUIET_S", 0.0)
    with servers.running("zkd", servers.zkd_command(), {"frontends": "1"}) as contender:
        assert len(descendants(int(contender.pids))) >= 4
        assert all(weight > 1 << 20 for weight in idle_memory.weigh(contender, 50))


@pytest.mark.suite("scale")
def test_each_disturbance_of_one_front_end_is_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disturbance, "TREE", 500)
    monkeypatch.setattr(disturbance, "REPEATS", 1)
    monkeypatch.setattr(disturbance, "ALONE_S", 0.5)
    monkeypatch.setattr(disturbance, "CATCH_UP_S", 0.1)
    # Half of this may the peer stand still before the load's connections are closed.
    monkeypatch.setitem(servers.LINES, "minSessionTimeout", "20000")
    table = disturbance.report([1], conns=4, rate=100, children=2000)
    rows = [line for line in table.splitlines() if line.startswith("| zkd F=1 ")]
    said = [row.split("|")[2].strip() for row in rows]
    assert said == [
        "alone",
        "while the tree is flushed",
        "while a snapshot is taken",
        "while another client lists 2,000 children",
    ]
    assert all(int(row.split("|")[3].replace(",", "")) > 0 for row in rows)


@pytest.mark.suite("scale")
def test_a_round_leaves_no_work_to_the_next_one() -> None:
    build()
    case = Case("set", 8, keys=5000)
    with servers.running("zkd", servers.zkd_command(), {"frontends": "1"}) as server:
        port, data = int(server.servers.split(":")[1]), Path(server.configs[0]).parent / "data"
        rounds.populate(server, case)
        result = rounds.settled_round(server, case, Timing(1.0, 0.0))
        files = [parse(file.name) for file in (data / "history").iterdir()]
        recorded = max(file.last for file in files if isinstance(file, SegmentFile))
        assert last_zxid(port) - recorded == case.conns, "only the sessions have closed since"
        assert metric(port, "zkd_log_backlog_txns") <= case.conns
    assert result.load_ops > case.conns
    assert result.deferred_cpu_s > 0


@pytest.mark.suite("scale")
def test_the_evicted_share_of_the_tree_is_read_from_the_disk(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tree := tmp_path / "data/tree-1.db").write_bytes(bytes(8 << 20))
    server = Contender("", "", str(os.getpid()), configs=(str(tmp_path / "zoo.cfg"),))
    settling.cache_trees(server)
    with settling.evicting(server, 10), tree.open("rb", buffering=0) as file:
        before = settling.disk_read_bytes(server)
        file.read()
    assert 0.099 <= (settling.disk_read_bytes(server) - before) / (8 << 20) < 0.3


@pytest.mark.suite("scale")
def test_a_write_of_distant_members_waits_for_the_round_trip() -> None:
    build()
    commands, case = [servers.zkd_command()] * 3, Case("set", 1, keys=10, apart_ms=40)
    with servers.ensemble("zkd", commands, {"frontends": "1"}, distant=True) as server:
        assert role(int(server.servers.split(",")[0].split(":")[1])) == "follower"
        rounds.populate(server, case)
        rounds.prepare(server, case)
        result = rounds.one_round(server, case, Timing(1.0, 0.0))
        assert server.distance.round_trip_ms() > 39.8
    assert result.bad == 0
    assert result.p50_us > 40_000


@pytest.mark.suite("scale")
def test_the_forwarder_passes_all_bytes_and_the_end() -> None:
    sent = random.randbytes(3 << 20)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        with forwarding([port]) as distance:
            distance.set(2)
            with socket.create_connection(("127.0.0.1", distance.entrances[port])) as caller:
                caller.sendall(sent)
            with listener.accept()[0] as target, target.makefile("rb") as received:
                assert received.read() == sent


def test_the_medians_of_the_parts() -> None:
    lines = ['{"a": 1, "b": 5}', '{"a": 3}', '{"a": 2}']
    assert parts.medians(lines) == {"a": 2, "b": 5}


@pytest.mark.suite("scale")
def test_a_server_notes_the_parts_of_its_writes_and_cold_reads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "parts"
    monkeypatch.setenv(parts.FILE, str(file))
    command = [sys.executable, "-m", "tests.performance.bench.parts", parts.SERVE]
    settings = {"frontends": "1", "slow.request.ms": "0", "cache.bytes": "8MB"}
    with servers.running("zkd", command, settings) as server:
        written, found = parts.measure(server, Case("set", 1), 1.0, file)
        assert {"prep_ms", "fsync_ms", "apply_ms"} <= found.keys()
        column = parts.of_write(written, found)
        read, found = parts.measure(server, Case("get", 1, size=500, keys=40_000), 1.0, file)
    assert found[parts.ROW] < read.p50_us
    both = parts.table({"set": column, "get": parts.of_read(written, read, found)})
    assert f"| together | {written.p50_us:.0f} | {read.p50_us:.0f} |" in both
