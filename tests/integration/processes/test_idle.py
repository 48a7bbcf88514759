"""An idle server sleeps until its next deadline. The tests count how often its loops wake up.

Load only makes a timer late, so it cannot raise a rate. Each test waits for one quiet period, which
follows when the work of the start or of a write has ended.

With `tickTime=2000`, storage checks its space and files five times a second. A front-end ticks and
reports its sessions to the peer four times a second. A member sends heartbeats five times a second,
and the admin process makes its checks twice. Periodic work runs early if it can share a wake-up.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.harness.ensemble import Ensemble
from tests.harness.servers import Server, connected
from tests.harness.waiting import until

SETTINGS: Final = {"tickTime": 2000, "frontends": 1}
PERIOD_S: Final = 2.0
STORAGE_MAX: Final = 12
"""Storage checks its volumes and its files five times a second."""
STANDALONE_MAX: Final = 20
"""A peer hears from its front-end four times a second, and renews the grant twice."""
MEMBER_MAX: Final = 32
"""A member also exchanges heartbeats and pings. This is for the mean of three members."""


def sleeps(pid: int) -> int:
    """How often the main thread of a process has gone to sleep."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("\nvoluntary_ctxt_switches:")[2].split()[0])


def wait_for_sleep(servers: Sequence[Server], most: Mapping[str, int]) -> None:
    """Wait for a period in which the named processes wake up at most so often in a second."""
    pids = {name: [server.pids()[name] for server in servers] for name in most}
    rates: dict[str, float] = {}

    def is_quiet() -> bool:
        began = time.monotonic()
        before = {name: sum(map(sleeps, pids[name])) for name in most}
        time.sleep(PERIOD_S)
        counts = {name: sum(map(sleeps, pids[name])) - before[name] for name in most}
        seconds = (time.monotonic() - began) * len(servers)
        rates.update({name: count / seconds for name, count in counts.items()})
        return all(rates[name] <= most[name] for name in most)

    until(is_quiet, why=lambda: f"wake-ups per second: {rates}")


def test_a_standalone_server_sleeps_while_a_session_only_pings() -> None:
    with Server(SETTINGS) as server, connected(f"{server.host}:{server.port}") as client:
        client.create("/written")
        wait_for_sleep([server], {"storage": STORAGE_MAX, "peer": STANDALONE_MAX})


def test_members_sleep_after_an_election_and_after_a_write() -> None:
    with Ensemble(3, **SETTINGS) as ensemble:
        servers, most = (
            list(ensemble.servers.values()),
            {"storage": STORAGE_MAX, "peer": MEMBER_MAX},
        )
        wait_for_sleep(servers, most)
        ensemble.client().create("/written")
        wait_for_sleep(servers, most)
