"""The parts of the console's API that need no server."""

from __future__ import annotations

import base64
import gzip
import itertools
import threading
import zlib
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.harness.waiting import until
from zkd.config import load
from zkd.ops.archive.packing import packed
from zkd.ops.local.members import Replies
from zkd.server.admin.console import cached, ensemble_routes, members, values
from zkd.server.admin.console import samples as sampling
from zkd.server.admin.console.cached import Refreshed
from zkd.server.admin.console.ensemble_routes import with_own_report
from zkd.server.admin.console.errors import STATUSES
from zkd.server.admin.console.routes import PREFIX, ROUTES
from zkd.server.admin.member_reports import console_url
from zkd.telemetry.metrics.table import SECONDS

PACKERS = {"gzip": gzip.compress, "zlib": zlib.compress, "zstd": lambda d: b"".join(packed([d]))}


def test_the_manual_has_every_route_and_code() -> None:
    text = (Path(__file__).parents[4] / "docs" / "http-reference.md").read_text()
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
    found = sampling.sample_values(before, {"a": answer(1, 300), "b": answer(3, 5)}, 2.0)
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
    assert members.srvr_facts(refused) == {}


def test_a_members_own_report_completes_what_its_client_port_shows() -> None:
    answer = {"role": "looking", "console_url": "javascript:1", "disk_free_bytes": 1}
    replies = Replies(1, {2: answer | {"disk_total_bytes": 4}})
    found = with_own_report({"role": "follower"}, 2, replies)
    assert (found["role"], found["console_url"], found["disk_total_bytes"]) == ("follower", None, 4)


def test_a_late_renewal_delays_nobody_who_has_a_recent_result() -> None:
    calls, may_end = itertools.count(1), threading.Event()

    def make() -> int:
        if (number := next(calls)) > 1:
            may_end.wait()
        return number

    shared = Refreshed(make)
    assert [shared.get(0.0) for _ in range(3)] == [1, 1, 1]
    may_end.set()
    assert until(lambda: shared.get(3600.0) > 1 and shared.get(3600.0)) == 2, "one call at a time"


def test_a_caller_that_asks_rarely_waits_for_a_new_result(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Mock(**{"monotonic.return_value": 0.0})
    monkeypatch.setattr(cached, "time", clock)
    monkeypatch.setattr(cached, "wait", lambda *_: Mock(done=set()))  # every renewal is late
    shared = Refreshed(itertools.count(1).__next__)
    assert shared.get(2.0) == 1
    clock.monotonic.return_value = 10.0
    assert shared.get(2.0) == 2


def test_tenants_have_the_storage_of_the_leader_and_the_load_of_each_member() -> None:
    def row(name: str, number: int, limit: int = 9) -> dict[str, object]:
        used = {"tenant": name, "znodes": number, "bytes": number, "watches": number}
        return used | dict.fromkeys(ensemble_routes.LIMITS, limit)

    rows = {1: [row("a", 1), row("b", 1), row("c", 1)], 2: [row("a", 2), row("b", 2, limit=5)]}
    found = ensemble_routes.joined_tenants({n: {"leads": n == 2, "tenants": rows[n]} for n in rows})
    assert [(one["znodes"], one["znodes_limit"], one["consistent"]) for one in found] == [
        (2, 9, True), (2, 5, False), (1, 9, False),
    ]  # fmt: skip
    assert [(one["id"], one["watches"]) for one in found[0]["members"]] == [(1, 1), (2, 2)]


def test_the_error_of_a_backup_is_not_for_every_caller() -> None:
    failed = {"good_ms": 0, "failed": True, "error": "/secret differs"}
    answer = {"time_ms": 27 * 3_600_000, "backup": failed, "verification": failed}
    assert "secret" not in str(ensemble_routes.shown_backups(answer, shows_errors=False))
    assert ensemble_routes.shown_backups(answer, shows_errors=True)["backup"] == failed | {
        "old": True
    }


def test_a_rate_is_typical_only_if_several_samples_have_it() -> None:
    samples = [{"write_p95_ms": value} for value in (900, None, 2, 3)]
    assert sampling.typical(samples, "write_p95_ms") == 3
    assert sampling.typical(samples[:3], "write_p95_ms") is None


def test_a_high_rate_is_no_longer_typical_once_it_has_ended() -> None:
    def typical(*values: int) -> float | None:
        return sampling.typical([{"rate": value} for value in values], "rate")

    assert typical(*[900] * 9, 2, 3) == 3
    assert typical(*[900] * 9, 2) == 900, "one good sample is no end"
    assert typical(*[3] * 9, 900, 900) == 3


# -- the address at which a member's console is linked ---------------------------------------------


@pytest.mark.parametrize(
    ("host", "settings", "url"),
    [
        ("zk1", {}, None),
        ("127.0.0.1", {}, "http://127.0.0.1:8080/console/"),
        ("zk1", {"admin.serverAddress": "0.0.0.0"}, "http://zk1:8080/console/"),
        ("[2001:db8::1]", {"admin.serverAddress": "::"}, "http://[2001:db8::1]:8080/console/"),
        ("zk1", {"admin.serverAddress": "10.0.0.1"}, "http://10.0.0.1:8080/console/"),
        ("127.0.0.1", {"console.enabled": "false"}, None),
        ("127.0.0.1", {"admin.enableServer": "false"}, None),
    ],
)
def test_only_a_reachable_console_is_linked(
    tmp_path: Path, host: str, settings: dict[str, str], url: str | None
) -> None:
    (tmp_path / "myid").write_text("1\n")
    lines = {"server.1": f"{host}:2888:3888", "server.2": "zk2:2888:3888"}
    common = {"dataDir": str(tmp_path), "initLimit": "5", "syncLimit": "5", "clientPort": "2181"}
    config = load(None, common | lines | {"admin.enableServer": "true"} | settings)
    assert console_url(config, 8080) == url
    local = url if settings else "http://127.0.0.1:8080/console/"
    assert console_url(config, 8080, local=True) == local
