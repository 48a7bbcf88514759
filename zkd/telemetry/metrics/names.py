"""Identifies and filters out the metrics that contain znode, user, session or tenant names.

Where clients must log in, these names are only for callers who have proved an identity, unless
`metrics.top.public` is set. Pure.
"""

from __future__ import annotations

from typing import Any, Final

from zkd.telemetry.metrics.table import BY_NAME

NAMING_LABELS: Final = frozenset({"path", "session", "tenant", "user"})


def has_names(metric: str, label: str) -> bool:
    """Whether the values of this metric's label are names of znodes, users, sessions or tenants."""
    return (
        label in NAMING_LABELS or metric.startswith("zkd_top_") or metric.endswith("_per_namespace")
    )


def without_names(merged: dict[str, Any]) -> dict[str, Any]:
    """A merged dump without the metrics that contain names.

    The highest counter of sequential znodes stays, without its path, because an alert needs it.
    """
    kept = {}
    for metric, value in merged.items():
        spec = BY_NAME.get(metric)
        if metric == "zkd_sequence_highest" and value:
            kept[metric] = {"": max(value.values())}
        elif spec is not None and not has_names(metric, spec.label):
            kept[metric] = value
    return kept
