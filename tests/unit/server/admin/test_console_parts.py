"""The parts of the console's API that need no server."""

from __future__ import annotations

import base64
import gzip
import zlib
from pathlib import Path

import pytest

from zkd.archive.packing import packed
from zkd.metrics.table import SECONDS
from zkd.server.admin.console import members, series, values
from zkd.server.admin.console.errors import STATUSES
from zkd.server.admin.console.routes import PREFIX, ROUTES

PACKERS = {"gzip": gzip.compress, "zlib": zlib.compress, "zstd": lambda d: b"".join(packed([d]))}


def test_the_manual_has_every_route_and_code() -> None:
    text = (Path(__file__).parents[4] / "docs" / "api.md").read_text()
    assert [one.path for one in ROUTES if f"{one.method} {PREFIX}{one.path}" not in text] == []
    assert [code for code in STATUSES if f"`{code}`" not in text] == []


@pytest.mark.parametrize("name", PACKERS)
def test_compressed_data_are_unpacked_up_to_the_limit(name: str) -> None:
    data = PACKERS[name](bytes(1 << 20))
    for limit, is_cut in ((0, True), (10, True), (1 << 20, False)):
        found = values.data_fields(data, limit)["decompressed"]
        assert (found["format"], found["truncated"]) == (name, is_cut)
        assert base64.b64decode(found["data"]) == bytes(limit)
    for damaged in (data[:8], data[:4] + b"\xff" * 40):
        assert values.data_fields(damaged, 1 << 21)["decompressed"] is None


def test_a_restarted_process_adds_nothing_to_the_rates() -> None:
    def answer(pid: int, count: int) -> dict[str, object]:
        return {"pid": pid, "writes": [[0, 0, 0, count] + [0] * (len(SECONDS) - 3)], "watches": 2}

    before = {"a": answer(1, 100), "b": answer(2, 900)}
    found = series.sample(before, {"a": answer(1, 300), "b": answer(3, 5)}, 2.0)
    assert (found["writes_per_s"], found["write_p50_ms"], found["watches"]) == (100, 0.75, 4)
    assert (found["read_p50_ms"], found["sessions"]) == (None, None)


def test_the_facts_of_another_member() -> None:
    srvr = (
        "Zookeeper version: 3.8.0-abc, built on 2022\nLatency min/avg/max: 0/0.5/9\n"
        "Connections: 3\nZxid: 0x100000002\nMode: follower\n"
    )
    assert members.srvr_facts(srvr) == {
        "role": "follower", "serving": True, "zxid": "0x100000002", "latency_ms": 0.5,
        "version": "3.8.0-abc", "connections": 3,
    }  # fmt: skip
    refused = "is not executed because it is not in the whitelist.\n"
    assert members.srvr_facts(refused) == members.mntr_facts(refused) == {}
    mntr = "zk_uptime\t5\nzk_zkd_disk_free_bytes\t7\n"
    assert members.mntr_facts(mntr) == {"uptime_ms": 5, "disk_free_bytes": 7}


def test_a_rate_is_typical_only_if_several_samples_have_it() -> None:
    samples = [{"write_p95_ms": value} for value in (900, None, 2, 3)]
    assert series.typical(samples, "write_p95_ms") == 3
    assert series.typical(samples[:3], "write_p95_ms") is None
