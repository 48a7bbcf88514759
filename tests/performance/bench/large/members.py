"""The servers of one product with a large tree, and the measurements that both products get."""

from __future__ import annotations

import contextlib
import itertools
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import geometric_mean

from tests.harness import wire
from tests.harness.ensemble import wipe
from tests.harness.process_tree import pss_bytes
from tests.harness.waiting import until
from tests.harness.words import mode
from tests.performance.bench import growth, servers, warmth
from tests.performance.bench.compare import Contender
from tests.performance.bench.generator import BenchError, Case, Result, Timing
from tests.performance.bench.servers import Contestant

WITHIN_S = 180.0
REST_S = 180.0
LIMITS = {"initLimit": "90", "syncLimit": "30"}
"""In ticks. No transfer of the tree and no garbage collection may end by a timeout."""
BULK_SHARE = 10
"""The bulk creates add 1/BULK_SHARE to the tree."""
_RETRY_S = 0.02
_NO_ANSWER = (OSError, wire.ServerSilent)
_seeds = itertools.count(1)


class Members:
    """Running servers whose tree has `keys` znodes of zkbench."""

    def __init__(self, started: Sequence[Contestant], keys: int) -> None:
        self.servers, self.keys = started, keys
        self.peak_mib = 0
        """The largest PSS of a member at the end of a measured load."""

    def in_mode(self, wanted: str) -> Contestant:
        return until(lambda: [s for s in self.servers if s.running and mode(s.port) == wanted])[0]

    def _contender(self) -> Contender:
        alive = [server for server in self.servers if server.running]
        pids = ",".join(str(server.pid) for server in alive)
        return Contender("", ",".join(server.hosts for server in alive), pids)

    def settle(self) -> None:
        """Start the members that are down, and wait until all serve and are idle."""
        for server in self.servers:
            if not server.running:
                server.spawn()
        for server in self.servers:
            self._read(server)
        growth.rest(self._contender(), REST_S)

    def cache_trees(self) -> None:
        """Read zkd's tree files, because a virtual machine may drop unused pages from its cache."""
        for server in self.servers:
            for tree in server.data_dir.glob("tree-*.db"):
                subprocess.run(["cat", tree], stdout=subprocess.DEVNULL, check=True)

    # -- load ----------------------------------------------------------------------------------

    def run(self, case: Case, seconds: float, *options: str) -> Result:
        """Run zkbench with a new choice of keys. Raises BenchError for a wrong answer."""
        options = ("--no-setup", "--batch", "200", "--seed", str(next(_seeds)), *options)
        unwatched = Contender("", self._contender().servers)  # reading /proc would delay it
        result = unwatched.run(case, Timing(seconds, 0), *options)
        if result.bad:
            raise BenchError(f"{case}: wrong answers: {result.bad_kinds} {result.complaints}")
        return result

    def _weighed(self, result: Result) -> float:
        self.peak_mib = max(self.peak_mib, *(pss_bytes(s.all_pids()) >> 20 for s in self.servers))
        return result.ops_per_s

    def rate(self, workload: str, seconds: float) -> float:
        """The requests a second of 64 clients, all over the tree."""
        return self._weighed(self.run(Case(workload, 64, keys=self.keys), seconds))

    def bulk_rate(self) -> float:
        case = Case("populate", 3, 4, keys=self.keys // BULK_SHARE)
        return self._weighed(self.run(case, 1, "--root", "/bulk"))

    def warm_up(self, rule: warmth.Rule, window_s: float) -> warmth.WarmUp:
        """Run the measured workloads in turn."""

        def window() -> float:
            for workload in ("populate", "cleanup"):
                self.run(Case(workload, 3, 4, keys=min(self.keys // 20, 5000)), 1, "--root", "/w")
            cases = (Case(workload, 64, keys=self.keys) for workload in ("set", "get"))
            return geometric_mean(max(self.run(case, window_s).ops_per_s, 1) for case in cases)

        return warmth.warm_up(window, rule)

    # -- faults --------------------------------------------------------------------------------

    def stall_s(self) -> float:
        """Kill the leader; the time until a follower's client has written."""
        leader, follower = self.in_mode("leader"), self.in_mode("follower")
        write = wire.SET_DATA, wire.set_data("/zkbench", b"", -1)
        with wire.Client(follower.port, WITHIN_S) as client:
            began = time.monotonic()
            leader.kill()
            with contextlib.suppress(*_NO_ANSWER):
                if client.call(*write)[0] == 0:
                    return time.monotonic() - began
        return _answered_at(follower, *write) - began

    def restart_s(self) -> float:
        """The time until a killed member serves again: the one that is down, or else a follower."""
        server = next((s for s in self.servers if not s.running), None) or self.in_mode("follower")
        server.kill()
        growth.rest(self._contender(), REST_S)
        return self._start_s(server)

    def join_s(self) -> float:
        """The time until a follower without data serves."""
        server = self.in_mode("follower")
        server.kill()
        wipe(server, self.servers.index(server) + 1)
        return self._start_s(server)

    def _start_s(self, server: Contestant) -> float:
        began = time.monotonic()
        server.spawn()
        return self._read(server) - began

    def _read(self, server: Contestant) -> float:
        return _answered_at(server, wire.GET_DATA, wire.watched(growth.key_path(self.keys - 1)))


def _answered_at(server: Contestant, op: int, body: bytes) -> float:
    """Connect until a request is answered, and return the monotonic time of the answer."""
    end = time.monotonic() + WITHIN_S
    while server.running and time.monotonic() < end:
        with contextlib.suppress(*_NO_ANSWER), wire.Client(server.port, 1.0) as client:
            client.ask(op, body)
            return time.monotonic()
        time.sleep(_RETRY_S)
    raise BenchError(f"a member does not serve: {server.tail(1000)}")


@contextlib.contextmanager
def running(
    folder: Path, data: Path, keys: int, command: Sequence[str], count: int = 3
) -> Iterator[Members]:
    """Run servers in `folder`, each on a copy of the directory `data`."""
    settings = servers.member_lines(count) | LIMITS if count > 1 else {}
    if command == servers.zkd_command():
        settings |= growth.SETTINGS
    with contextlib.ExitStack() as stack:
        started = [Contestant(folder / str(n + 1), settings, command) for n in range(count)]
        for sid, server in enumerate(started, 1):
            stack.callback(shutil.rmtree, server.folder)
            stack.callback(server.kill)
            shutil.copytree(data, server.data_dir, dirs_exist_ok=True)
            (server.data_dir / "myid").write_text(f"{sid}\n")
        subprocess.run(["sync", "--file-system", folder], check=True)
        members = Members(started, keys)
        members.settle()
        yield members
