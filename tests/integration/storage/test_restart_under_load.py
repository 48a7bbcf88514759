"""All processes of a server are killed under the benchmark's heaviest load of small or large
writes. The time until the server accepts a write is printed.

The other members stay under full load. They must then leave one core to the restarting member,
which would have a machine of its own.

The time must be at most 5 s. The killed member needs most of that, so these tests can fail while
the machine's host is busy.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import islice
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import descendants
from tests.harness.servers import READY_WITHIN_S, Server
from tests.harness.waiting import until
from tests.performance.bench import generator
from tests.performance.bench.generator import Case, Timing

SERVES_WITHIN_S = 5.0
LOAD_S = 15.0
"""The load before the kill, in which the server gathers changes that its tree's file lacks."""
LOADS = {
    "small": Case("set", conns=9, depth=100, keys=100_000),
    "large": Case("set", conns=16, size=200_000, keys=200),
}
SETTINGS = {"frontends": 1, "tickTime": 2000}


def accepts_a_write(server: Server) -> bool:
    try:
        with wire.Client(server.port) as client:
            return client.call(wire.SET_DATA, wire.set_data("/zkbench", b"", -1))[0] == 0
    except OSError:
        return False


def lost(server: Server, acknowledged: Sequence[str]) -> Iterator[str]:
    """The lines of zkbench's `--told` that are newer than the server's znodes."""
    lines = iter(acknowledged)
    with wire.Client(server.port) as client:
        assert client.call(wire.SYNC, wire.text("/"))[0] == 0
        while batch := [line.split() for line in islice(lines, 500)]:
            for path, *_ in batch:
                client.begin(wire.EXISTS, wire.watched(path))
            for path, mzxid, version in batch:
                reply = client.next()
                stat = None if reply.err else wire.Body(reply.body).stat()
                if stat is None or stat.mzxid < int(mzxid) or stat.version < int(version):
                    yield f"{path} {mzxid} {version}"


def free_one_core(pids: Iterable[int]) -> None:
    """Keep these processes, their children and their threads off the first core."""
    cores = sorted(os.sched_getaffinity(0))
    for pid in [one for root in pids for one in (root, *descendants(root))]:
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), cores[1:] or cores)


def restart(victim: Server, servers: Sequence[Server], case: Case, file: Path) -> float:
    """Kill and restart `victim`, check that no write is lost, and return the seconds."""
    generator.build()
    hosts = ",".join(server.hosts for server in servers)
    assert not generator.run(hosts, Case("populate", 1, 8, case.size, case.keys), Timing()).bad
    timing, options = Timing(LOAD_S + SERVES_WITHIN_S, 0.0), ("--no-setup", "--told", str(file))
    with ThreadPoolExecutor() as pool:
        load = pool.submit(generator.run, hosts, case, timing, options=options)
        time.sleep(LOAD_S)
        victim.kill()
        free_one_core(server.pid for server in servers if server is not victim)
        began = time.monotonic()
        victim.spawn()
        until(lambda: accepts_a_write(victim), READY_WITHIN_S, victim.tail)
        took_s = time.monotonic() - began
    result, acknowledged = load.result(), file.read_text().splitlines()
    print(f"\nserves after {took_s:.2f} s; {result.load_ops:,} writes were acknowledged")
    assert result.bad_kinds.keys() == {"closed"}, result.complaints
    assert acknowledged
    assert list(lost(victim, acknowledged)) == []
    return took_s


@pytest.mark.suite("scale")
@pytest.mark.parametrize("load", LOADS)
def test_a_restart_after_kill_9_under_full_load_serves_within_5_s(load, tmp_path: Path) -> None:
    with Server(SETTINGS) as server:
        assert restart(server, [server], LOADS[load], tmp_path / "acked") <= SERVES_WITHIN_S


@pytest.mark.suite("scale")
@pytest.mark.parametrize("load", LOADS)
@pytest.mark.parametrize("role", ["follower", "leader"])
def test_a_member_serves_within_5_s_after_kill_9_under_full_load(
    role, load, tmp_path: Path
) -> None:
    with Ensemble("ZZZ", initLimit=10, syncLimit=5, **SETTINGS) as ensemble:
        sid = next(sid for sid in ensemble.servers if ensemble.role(sid) == role)
        servers = list(ensemble.servers.values())
        took_s = restart(ensemble.servers[sid], servers, LOADS[load], tmp_path / "acked")
        assert took_s <= SERVES_WITHIN_S
