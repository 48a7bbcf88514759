"""The further measurements work at a small size. Their figures are not judged."""

from __future__ import annotations

import itertools
import sys
from pathlib import Path

import pytest

from tests.harness.process_tree import descendants
from tests.performance.bench import disturbance, floor, idle_memory, parts, servers
from tests.performance.bench.floor import Cost
from tests.performance.bench.generator import Case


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
