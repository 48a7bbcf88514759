"""The usage and the limits of the tenants of a server on this machine."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from zkd.base.bus.queries import Statistics
from zkd.ops.local.processes import ask_at
from zkd.telemetry.metrics.registry import Dump, merge


@dataclass(frozen=True, slots=True)
class TenantRow:
    """One tenant. A limit is None if it is not set. `znodes` and `bytes` are None without subtrees
    and while those are counted."""

    tenant: str
    requests_per_second: int
    requests_limit: int | None
    znodes: int | None
    znodes_limit: int | None
    bytes: int | None
    bytes_limit: int | None
    watches: int
    watches_limit: int | None
    waiting_requests: int
    requests_total: int
    waits_total: int
    writes_refused_total: int
    watches_refused_total: int


def tenants_at(directory: Path) -> list[TenantRow]:
    """The tenants of the server with this directory of sockets, by name."""
    answers = ask_at(directory, ("frontend", "peer"), Statistics(["metrics"]))
    return tenants_in(merge(answer["metrics"] for answer in answers.values()))


def tenants_in(metrics: Dump) -> list[TenantRow]:
    """The tenants in the merged metrics of a server, by name."""
    fields = [field for field in TenantRow.__dataclass_fields__ if field != "tenant"]
    return [
        TenantRow(name, *(metrics.get(f"zkd_tenant_{field}", {}).get(name) for field in fields))
        for name in sorted(metrics.get("zkd_tenant_watches", ()))
    ]
