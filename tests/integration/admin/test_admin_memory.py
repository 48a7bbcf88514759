"""The admin process does not keep the memory of a task that is over."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.admin import ON, Api, port_of
from tests.harness.waiting import until
from zkd.testing import server


def anonymous_mb(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split("RssAnon:")[1].split()[0]) / 1024


@pytest.mark.slow("repetitions")
def test_the_memory_of_a_search_in_the_history_is_returned() -> None:
    with server(ON) as running:
        client, api = running.client(), Api(port_of(running))
        client.create("/a")
        until(lambda: api.get("/history", path="/a")["changes"])
        admin = running.pids()["admin"]
        before = anonymous_mb(admin)
        for number in range(35):
            client.set("/a", bytes(100_000))
            assert len(api.get("/history", path="/a")["changes"]) == number + 2
        until(lambda: anonymous_mb(admin) < before + 1.5, why=lambda: anonymous_mb(admin) - before)
