"""Both generators find every kind of wrong answer, and none in right ones."""

from __future__ import annotations

import json
import os
import shutil
import signal
import time
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from click.testing import CliRunner

from tests.harness import process_tree
from tests.harness.waiting import until
from tests.performance.bench import generator
from tests.performance.bench.fake import FAULT_AFTER, STALL_S, THREAD_NAME, FakeServer, fake_server
from tests.performance.bench.generator import BenchError, Case, Result, Timing
from zkd.base.errors import OperatorError
from zkd.cli import bench
from zkd.ops.client import load as benchload

pytestmark = pytest.mark.suite("scale")

SECONDS = (0.2, 1.0, 5.0)
"""So long is measured; the first will do, unless the machine stands still just then."""
WORKLOADS = (
    "get", "exists", "children", "set", "create", "create-delete", "mixed", "ephemeral", "multi",
    "watch", "connect", "populate", "cleanup",
)  # fmt: skip


@pytest.fixture(scope="module", autouse=True)
def built() -> None:
    generator.build()


def attempts(fault: str = "", where: str = "/keys/") -> Iterator[tuple[FakeServer, float]]:
    """New servers, and how long to measure each. The caller breaks off once it was long enough."""
    for seconds in SECONDS:
        with fake_server(fault, where) as server:
            yield server, seconds


def zkbench(port: int, workload: str, seconds: float = SECONDS[0], size: int = 100) -> Result:
    case = Case(workload, conns=2, depth=4, keys=100, size=size)
    timing = Timing(seconds, warmup=0.0)
    return generator.run(f"127.0.0.1:{port}", case, timing, pids=str(os.getpid()))


def test_concurrent_builds_link_zkbench_once(tmp_path, monkeypatch) -> None:
    """A second linker would replace the program while the first caller runs it."""
    for source in (generator.FOLDER / "Makefile", *generator.FOLDER.glob("*.[ch]")):
        shutil.copy(source, tmp_path)
    (tmp_path / "counting-cc").write_text('echo "$*" >> calls; exec "$@"')
    monkeypatch.setenv("CC", f"sh counting-cc {os.environ.get('CC', 'cc')}")
    monkeypatch.delenv("MAKEFLAGS", raising=False)  # `make test CC=...` would override CC
    monkeypatch.setattr(generator, "FOLDER", tmp_path)
    with ThreadPoolExecutor(3) as workers:
        list(workers.map(lambda _: generator.build(), range(3)))
    assert (tmp_path / "calls").read_text().count("-o zkbench") == 1


@pytest.mark.parametrize("workload", WORKLOADS)
def test_zkbench_counts_right_answers(workload: str) -> None:
    for server, seconds in attempts():
        if workload == "cleanup":
            zkbench(server.port, "populate")
        result = zkbench(server.port, workload, seconds)
        left = [path for path in server.nodes if path.startswith("/zkbench/new/0000")]
        assert (result.bad, result.complaints) == (0, "")
        if result.ops > 50:
            break
    assert result.ops > 50
    assert 0 < result.p50_us <= result.p90_us <= result.p99_us <= result.max_us
    assert result.server_rss_kb > 0
    if workload == "create":
        assert left == []


@pytest.mark.parametrize("size", [0, 7, 8, 15, 16, 17, 5000])
def test_zkbench_checks_data_of_any_size(size: int) -> None:
    with fake_server() as server:
        assert zkbench(server.port, "mixed", size=size).bad == 0


def test_values_do_not_repeat_among_znodes_or_runs() -> None:
    values = []
    for _ in range(2):
        with fake_server() as server:
            generator.run(f"127.0.0.1:{server.port}", Case("populate", 1, 1, 1000, 10), Timing())
            values += [node.data for node in server.nodes.values() if len(node.data) == 1000]
    assert len(values) > 20
    assert len(zlib.compress(b"".join(sorted(values)), 9)) > 0.98 * 1000 * len(values)


@pytest.mark.parametrize(
    ("fault", "workload"),
    [
        ("order", "get"), ("error", "get"), ("zxid", "get"), ("data", "get"), ("stat", "exists"),
        ("path", "create"), ("stale", "mixed"), ("conflict", "get"), ("event", "watch"),
        ("closed", "get"), ("stale", "open"), ("closed", "open"),
    ],
)  # fmt: skip
def test_zkbench_finds_a_wrong_answer(fault: str, workload: str) -> None:
    for server, seconds in attempts(fault):
        result = zkbench(server.port, workload, seconds)
        # An old value is no fault if the read was sent before the write was acknowledged.
        if not server.fault and (result.bad or fault != "stale"):
            break
    assert result.bad_kinds.get(fault, 0) >= 1, result.bad_kinds


def test_zkbench_without_a_server_is_no_result() -> None:
    with fake_server() as server:
        port = server.port
    with pytest.raises(BenchError, match="refused"):
        zkbench(port, "get")


def open_loop(server: FakeServer) -> Result:
    """One second in which the planted fault comes, after a tenth of a second that is unmeasured."""
    case, rates = Case("open", 2, keys=100), ("--read-rate", "1000", "--write-rate", "100")
    return generator.run(f"127.0.0.1:{server.port}", case, Timing(1.0, 0.1), options=rates)


def test_a_stall_counts_for_every_request_that_was_due_in_it() -> None:
    with fake_server("stall") as server:
        result = open_loop(server)
    assert (result.bad, result.reads["count"], result.writes["count"]) == (0, 1000, 100)
    assert server.longest_queue > 20, "the requests did not wait for replies"
    assert result.p90_us > STALL_S / 2 * 1e6
    for kind in (result.reads, result.writes):
        assert kind["maximum"] >= kind["p99.9"] >= kind["p99"] > 0.9 * STALL_S * 1e6


def test_a_late_generator_reports_its_delay_and_omits_nothing() -> None:
    with fake_server() as server, ThreadPoolExecutor() as pool:
        running = pool.submit(open_loop, server)
        until(lambda: server.answers > FAULT_AFTER / 2)
        children = process_tree.descendants(os.getpid())
        (pid,) = (pid for pid in children if f":{server.port} " in process_tree.title(pid))
        process_tree.hold(pid)
        time.sleep(STALL_S)  # the fault
        os.kill(pid, signal.SIGCONT)
        result = running.result()
    assert (result.bad, result.ops) == (0, 1100)
    assert min(result.delays["p99"], result.reads["p99"]) > 0.9 * STALL_S * 1e6


def test_the_busiest_thread_is_that_of_the_load_and_not_of_the_past() -> None:
    """The main thread of this process has run longer, but before the load."""
    for server, seconds in attempts("spin"):
        result = zkbench(server.port, "get", seconds)
        if not server.fault:
            break
    assert result.thread_name == THREAD_NAME
    assert STALL_S <= result.thread_cpu_s <= result.load_cpu_s + result.deferred_cpu_s + 0.05


def test_the_compiler_of_a_jvm_is_not_the_busiest_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.performance.bench.fake.THREAD_NAME", "C2 CompilerThread0")
    with fake_server() as server:
        assert "Compiler" not in zkbench(server.port, "get").thread_name


def plan(
    port: int, workload: str, seconds: float = SECONDS[0], keep: bool = False
) -> benchload.BenchPlan:
    return benchload.BenchPlan(
        "127.0.0.1", port, workload, conns=2, depth=4, keys=50, seconds=seconds, warmup=0.0,
        keep=keep,
    )  # fmt: skip


@pytest.mark.parametrize("workload", benchload.WORKLOADS)
def test_zkd_bench_counts_right_answers_and_leaves_nothing(workload: str) -> None:
    for server, seconds in attempts():
        result = benchload.run(plan(server.port, workload, seconds))
        assert list(server.nodes) == ["/"]
        assert result.bad.total() == 0, result.complaints
        if result.ops_per_s:
            break
    assert result.ops_per_s > 0
    assert result.generator_share > 0


@pytest.mark.parametrize(
    ("fault", "workload"),
    [
        ("order", "get"), ("error", "get"), ("zxid", "get"), ("data", "get"), ("stat", "exists"),
        ("path", "create"), ("closed", "get"),
    ],
)  # fmt: skip
def test_zkd_bench_finds_a_wrong_answer(fault: str, workload: str) -> None:
    for server, seconds in attempts(fault, "/"):
        result = benchload.run(plan(server.port, workload, seconds, keep=True))
        if not server.fault:
            break
    assert result.bad[fault] >= 1, result.bad


def test_zkd_bench_without_a_server_says_where() -> None:
    with fake_server() as server:
        port = server.port
    began = time.monotonic()
    with pytest.raises(OperatorError, match=str(port)):
        benchload.run(replace(plan(port, "get"), timeout_ms=300))
    assert time.monotonic() - began > 0.29, "it tries until the timeout"


def test_zkd_bench_prints_json_and_fails_on_wrong_answers() -> None:
    options = ["--warmup", "0", "--keys", "50", "--outstanding", "4", "--json"]
    for fault, status in (("", 0), ("data", 1)):
        for server, seconds in attempts(fault, "/"):
            command = [f"127.0.0.1:{server.port}", "--duration", str(seconds), *options]
            done = CliRunner().invoke(bench.bench, command)
            found = json.loads(done.stdout)
            if found["ops"] and not server.fault:
                break
        assert done.exit_code == status, done.output
        assert (found["bad"] > 0) == bool(fault)
        assert found["ops"] > 0
