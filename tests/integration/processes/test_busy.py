"""A server that is short of CPU is not taken for dead, and a server that hangs still is."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from tests.harness import wire
from tests.harness.admin import ON, ask, port_of
from tests.harness.network import Network
from tests.harness.process_tree import CpuGroup, die_with_parent, still
from tests.harness.servers import ROOT, Server
from tests.harness.waiting import until
from zkd import testing

ZKD = (sys.executable, "-m", "zkd")
CHART = ("bash", str(ROOT / "conf/helm/zkd/files/probe.sh"))
PROBES = {
    "the chart's readiness": CHART,
    "the chart's liveness": (*CHART, "--liveness"),
    "the image's health check": (*ZKD, "container", "health"),
}
PROBE_S = 10.0
"""The interval of the probes. It is also the timeout of the image's health check."""
LOAD_S = 300


@pytest.fixture(name="server", scope="module")
def _server() -> Iterator[testing.Server]:
    with testing.server(ON, frontends=1, tickTime=200, minSessionTimeout=400) as server:
        until(lambda: ask(port_of(server), "/readyz").status == 200)
        yield server


def test_probes_wait_for_processes_that_are_busy(server: testing.Server) -> None:
    with ThreadPoolExecutor() as threads:
        with still(server, "frontend 1", "peer", "storage"):
            probes = [threads.submit(ask, port_of(server), path) for path in ("/livez", "/readyz")]
            time.sleep(1.6)
        assert [probe.result().status for probe in probes] == [200, 200]


@pytest.mark.suite("scale")
def test_probes_notice_processes_that_hang(server: testing.Server) -> None:
    with ThreadPoolExecutor() as threads, still(server, "frontend 1", "peer", "storage"):
        probes = [threads.submit(ask, port_of(server), path) for path in ("/livez", "/readyz")]
        assert [probe.result().status for probe in probes] == [503, 503]


def test_only_background_threads_have_a_low_priority(server: testing.Server) -> None:
    admin, usual = server.pids()["admin"], os.getpriority(os.PRIO_PROCESS, server.pids()["peer"])
    assert os.getpriority(os.PRIO_PROCESS, admin) == usual
    threads = (int(task.name) for task in Path(f"/proc/{admin}/task").iterdir())
    assert any(os.getpriority(os.PRIO_PROCESS, thread) > usual for thread in threads)


def test_a_standalone_server_keeps_its_clients_while_its_peer_is_busy(
    server: testing.Server,
) -> None:
    with wire.Client(server.port) as client:
        with still(server, "peer"):
            time.sleep(1.5)
            assert client.call(wire.EXISTS, wire.watched("/"))[0] == 0
        assert client.call(wire.CREATE, wire.create("/kept", b"", wire.OPEN, 0))[0] == 0


def test_a_standalone_server_drops_its_clients_if_nothing_restarts_a_hung_peer() -> None:
    settings = {"watchdog.timeout": 2000, "tickTime": 200, "maxSessionTimeout": 60_000}
    with (
        testing.server(settings) as server,
        wire.Client(server.port) as client,
        still(server, "supervisor", "peer"),
    ):
        client.wait_closed()


def probe(server: Server, command: tuple[str, ...]) -> tuple[float, str]:
    """Run a probe in a member's cgroup and network, as a kubelet or Docker does. Return its
    seconds, and its output if it has failed."""
    began, environment = time.monotonic(), os.environ | {"ZOO_CONF_DIR": str(server.folder)}
    done = subprocess.run(
        [*server.prefix, *command], env=environment, capture_output=True, text=True, check=False
    )
    fault = f"status {done.returncode}: {done.stdout}{done.stderr}" if done.returncode else ""
    return time.monotonic() - began, fault


def limited_member(stack: ExitStack, network: Network, sid: int, group: CpuGroup) -> Server:
    """Start a member with the timeouts of the chart, and with the front-ends of one core."""
    lines = {f"server.{n}": f"{network.peer_host(n)}:2888:3888" for n in network.sids}
    settings = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "frontends": 1}
    admin = {"admin.enableServer": True, "admin.serverPort": 8080}
    server = Server(
        lines | settings | admin,
        address=(network.client_host(sid), 2181),
        prefix=(*group.prefix(), *network.prefix(sid)),
    )
    stack.callback(server.close)
    (server.data_dir / "myid").write_text(f"{sid}\n")
    server.spawn()
    return server


@pytest.mark.suite("scale")
@pytest.mark.alone
@pytest.mark.needs("namespaces")
def test_members_with_a_quarter_of_a_core_pass_their_probes_under_full_load() -> None:
    """Each member has a cgroup with a CFS quota of 25 ms in 100 ms. `-s` prints the figures."""
    with ExitStack() as stack:
        network = stack.enter_context(Network(3))
        groups = {sid: stack.enter_context(CpuGroup(0.25)) for sid in network.sids}
        servers = [limited_member(stack, network, sid, group) for sid, group in groups.items()]
        stack.enter_context(network.inside())
        states: list[str] = []
        bystanders, loads = [], []
        for server in servers:
            until(lambda server=server: not probe(server, CHART)[1], 180, server.tail)
        for server in servers:
            bystanders.append(client := KazooClient(f"{server.host}:2181", timeout=10))
            stack.callback(client.close)
            stack.callback(client.stop)
            client.start(30)
            client.create(f"/{server.host}", ephemeral=True)
            client.add_listener(states.append)
        for server in servers:
            command = [*ZKD, "bench", f"{server.host}:2181", f"--path=/load-{server.host}"]
            command += ["--workload=mixed", "--reads=0.5", "--conns=16", "--outstanding=32"]
            load = subprocess.Popen([*command, f"--duration={LOAD_S}s"], preexec_fn=die_with_parent)
            loads.append(stack.enter_context(load))
            stack.callback(load.kill)

        def probe_during_load(server: Server, command: tuple[str, ...]) -> list[tuple[float, str]]:
            results = []
            while any(load.poll() is None for load in loads):
                results.append(probe(server, command))
                time.sleep(max(0.0, PROBE_S - results[-1][0]))
            return results

        throttled = [group.throttled_s() for group in groups.values()]
        with ThreadPoolExecutor(len(servers) * len(PROBES)) as threads:
            runs = {
                name: [threads.submit(probe_during_load, server, command) for server in servers]
                for name, command in PROBES.items()
            }
        throttled = [g.throttled_s() - s for g, s in zip(groups.values(), throttled, strict=True)]
        print(f"throttled for {[round(seconds) for seconds in throttled]} s")
        failed = []
        for name, futures in runs.items():
            results = [result for future in futures for result in future.result()]
            print(f"{name}: {len(results)} probes, the slowest in {max(results)[0]:.1f} s")
            failed += [(name, took_s, why) for took_s, why in results if why or took_s > PROBE_S]
        assert failed == []
        assert [load.returncode for load in loads] == [0, 0, 0], "a load has lost a connection"
        assert states == []
        assert all(bystanders[0].exists(f"/{server.host}") for server in servers)
        assert min(throttled) > LOAD_S / 3, "the load has not reached the limit"
