"""ClickHouse's request mix, in the form of a recorded mix.json.

A proxy counted the requests of two replicas of ClickHouse 18.16 during 500 inserts of one row, with
their fetches, merges and clean-up. Only a summary was kept: the numbers of requests, errors and
watches, the median and the p99 of sizes, and the shares of the lengths and parts of multis.
Whatever else the planner needs is marked as an assumption.

Current releases of ClickHouse need two writes for an insert, where 18.16 needs three.
"""

from __future__ import annotations

from statistics import NormalDist

PART_SHARES = {"create": 0.43, "delete": 0.35, "set_data": 0.15, "check": 0.07}
"""The recorded shares of the parts of all multis."""


def _sizes(median: int, p99: int) -> dict[str, int]:
    """The percentiles of a size. Assumption: its distribution is log-normal."""
    score = NormalDist().inv_cdf
    return {
        f"p{p}": round(median * (p99 / median) ** (score(p / 100) / score(0.99)))
        for p in (10, 30, 50, 70, 90, 99)
    }


_THREADS = {"in_flight": _sizes(3, 3)}
"""All threads of a ClickHouse server share one session. Assumption: three are waiting at a time."""
_VALUES = {"data_bytes": _sizes(14, 241)}
_WATCHES = 1062

MIX = {
    "operations": {
        "get_data": {"count": 6300, "errors": {"-101": 1197}, "data_bytes": _sizes(3, 224)}
        | _THREADS,
        # The numbers of children that give the recorded replies of 104 bytes and 5.8 kB.
        "get_children2": {"count": 5900, "watches": _WATCHES, "children": _sizes(1, 285)}
        | _THREADS,
        "multi": {"count": 3650} | _THREADS,
        "exists": {"count": 2700} | _THREADS,
        "delete": {"count": 1600} | _THREADS,
        "create": {"count": 600, "ephemeral": 0, "sequential": 0} | _VALUES | _THREADS,
    },
    # The lengths have their recorded percentages. Assumption: these parts, which give PART_SHARES.
    "multi_shapes": {
        "1 set_data": 20,
        "2 delete": 12,
        "2 create, 1 set_data": 31,
        "1 check, 3 create": 18,
        "1 check, 4 create, 2 delete, 1 set_data": 17,
    },
    # 1% of the multis had 9 to 100 parts. Assumption: they are the clean-up, with 100 deletes.
    "sweep": 100,
    "multi_parts": {
        # Assumption: an insert has a sequential log entry and an ephemeral sequential block number.
        "create": {"count": 7250, "ephemeral": 500, "sequential": 1000} | _VALUES,
        "delete": {"count": 5900},
        "set_data": {"count": 2530} | _VALUES,
        "check": {"count": 1180},
    },
    # About every watch fired. In a random order, that would need all writes below one znode.
    "events": {"children_changed": round(0.9 * _WATCHES)},
}
