"""The parts of the console's API that need no server."""

from __future__ import annotations

import base64
import gzip
import zlib
from pathlib import Path

import pytest

from zkd.archive.packing import packed
from zkd.diagnosis import problems
from zkd.metrics.table import SECONDS
from zkd.server.admin.console import members, series, values
from zkd.server.admin.console.errors import STATUSES
from zkd.server.admin.console.routes import PREFIX, ROUTES
from zkd.server.admin.console.runbooks import runbooks
from zkd.status.answers import Gathered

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


def test_problems_come_worst_first_and_name_runbooks_that_exist() -> None:
    def member(sid: int, **more: object) -> dict[str, object]:
        fields = {"id": sid, "self": sid == 1, "voter": True, "role": "follower", "serving": True}
        return fields | {"lag": 0, "disk_free_bytes": None} | more

    sound = [member(1, role="leader"), member(2), member(3)]
    assert problems.problems(Gathered([], None, None, []), sound, {}, [], []) == []
    found = problems.problems(
        Gathered([], None, {"full": True}, ["peer"]),
        [sound[0], member(2, lag=20_000, disk_free_bytes=1), member(3, role="down", serving=False)],
        {"zkd_backup_failed": 1, "zkd_certificate_expiry_seconds": {"a": 3600}},
        [{"write_p95_ms": 80, "fsync_p99_ms": None, "watch_events_per_s": 20_000}] * 3,
        [("election.finished", 10, 4), ("process.died", 5000, 1)],
    )
    assert [one.code for one in found] == [
        "disk_full", "process_silent", "quorum_at_risk", "member_lags", "disk_low", "member_down",
        "certificate", "backup_failed", "writes_slow", "watch_storm", "leader_flaps",
    ]  # fmt: skip
    assert {one.runbook for one in found} <= runbooks().keys()


def test_limits_that_are_near_and_a_divergence_are_problems() -> None:
    def codes(share: float, age_s: float) -> list[str]:
        metrics = {
            "zkd_memory_used_bytes": 1000 * share,
            "zkd_memory_limit_bytes": 1000,
            "zkd_log_backlog_txns": 6_000_000 * share,
            "zkd_sequence_highest": {"/locks": 2_000_000_000 * share},
            "zkd_tenant_bytes": {"shop": 100 * share, "free": 500},
            "zkd_tenant_bytes_limit": {"shop": 100, "uncounted": 5},
        }
        state, events = Gathered([], None, None, []), [("member.diverged", age_s, 1)]
        return [one.code for one in problems.problems(state, [], metrics, [], events)]

    assert codes(0.8, 4000) == []
    near = ["memory_low", "backlog", "sequence_ceiling", "tenant_near_limit"]
    assert codes(0.95, 60) == ["diverged", *near]
