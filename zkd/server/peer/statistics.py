"""The peer's replies to a QUERY, for four-letter commands, metrics and the console."""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

    from zkd.base.bus.queries import Part, Reply, Reset, Statistics
    from zkd.server.peer.parts import Parts


def reset(parts: Parts, order: Reset) -> None:
    """Set the peer's counters to zero, if the order concerns them."""
    if order.scope == "server":
        parts.metrics.reset()


def collect(parts: Parts, asked: Statistics, role: Reply) -> Reply:
    """Return the peer's statistics (`Peer` in zkd/telemetry/status/answers.py). `role`: the values
    that only the role knows; at least serving, accepting, hindrance, zxid."""
    metrics, tree = parts.metrics, parts.validator.tree
    answer: dict[str, Any] = {
        "name": parts.name,
        "pid": os.getpid(),
        "mode": "standalone",
        "read_only": False,
        "durable": parts.storage.durable,
        "incarnation": parts.storage.incarnation,
        "node_count": tree.node_count if tree is not None else 0,
        "data_bytes": tree.data_bytes if tree is not None else 0,
        "uptime_ms": metrics.uptime_ms(),
        "server_id": 0,
        "session_count": len(parts.sessions),
    } | role
    if tree is None:
        return answer
    if tree.digest_known:
        answer["tree_mismatches"] = tree.digest_mismatches
    if asked.steps:
        answer["steps"] = metrics.steps(list(asked.steps))
    if "metrics" in asked.parts:
        metrics.accepting = bool(role["accepting"])
    collectors: dict[Part, Callable[[], object]] = {
        "sessions": lambda: parts.sessions.dump(time.monotonic(), time.time()),
        "ephemerals": lambda: {
            one: paths for one in tree.sessions if (paths := sorted(tree.ephemerals(one)))
        },
        "digests": lambda: _digests(parts),
        "metrics": metrics.dump,
    }
    for part, collector in collectors.items():
        if part in asked.parts:
            answer[part] = collector()
    return answer


def _digests(parts: Parts) -> list[tuple[int, int]]:
    digests, tree = list(parts.validator.digests), parts.validator.tree
    if tree is not None and tree.digest_known and (not digests or digests[-1][0] < tree.zxid):
        digests.append((tree.zxid, tree.digest))
    return digests
