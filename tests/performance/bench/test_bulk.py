"""The measurement of bulk work: what it calls a miss, and a run on a small server."""

from __future__ import annotations

from tests.performance.bench import servers
from tests.performance.bench.bulk import Bulk, measure, misses, table
from tests.performance.bench.generator import build
from tests.performance.bench.test_compare import result


def test_a_slower_server_and_a_client_that_waits_are_misses() -> None:
    quick, slow = result(1, p99_us=19_000), result(1, p99_us=21_000)
    found = [
        Bulk("Apache", "create", result(100), slow),
        Bulk("Apache", "delete", result(100), slow),
        Bulk("zkd", "create", result(80), quick),
        Bulk("zkd", "delete", result(100), slow),
    ]
    assert misses(found, "Apache") == [
        "create: 0.80 of the rate",
        "delete: another client's p99 is 21.0 ms",
    ]
    lines = table(found).splitlines()[2:]
    assert [line.split("|")[1:3] for line in lines] == [
        [" create ", " Apache "],
        [" create ", " zkd "],
        [" delete ", " Apache "],
        [" delete ", " zkd "],
    ]


def test_all_znodes_are_created_and_deleted() -> None:
    build()
    with servers.running("zkd", servers.zkd_command(), {"frontends": "1"}) as server:
        created, deleted = measure(server, 5000)
    assert created.done.ops == 5000
    assert deleted.done.ops >= 5000
    assert created.other.ops > 0
    assert created.done.bad + deleted.done.bad + created.other.bad + deleted.other.bad == 0
