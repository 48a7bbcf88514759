"""`zkd tenants`: what each tenant uses on a running server, beside its limits."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

import click

from zkd.bus.queries import Statistics
from zkd.cli.servers import sockets_of, which_running_server
from zkd.local.processes import ask_at
from zkd.metrics.registry import Dump, merge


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


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@which_running_server
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def tenants(server: str | None, data: Path | None, log_dir: Path | None, as_json: bool) -> None:
    """Show what each tenant uses on a running server of this machine, and its limits.

    Znodes and bytes count for the whole ensemble; requests and watches are this server's.
    Without HOST:PORT, CONFIG and --data it is the default server.
    """
    folder = sockets_of(server, data, log_dir)
    answers = ask_at(folder, ("frontend", "peer"), Statistics(["metrics"]))
    found = rows(merge(answer["metrics"] for answer in answers.values()))
    if as_json:
        click.echo(json.dumps({"tenants": [asdict(row) for row in found]}))
    elif found:
        _print(found)
    else:
        click.echo("This server has no tenants: its configuration has no key tenant.NAME.paths.")


def rows(metrics: Dump) -> list[TenantRow]:
    """The tenants in a server's metrics, by name."""
    fields = [field for field in TenantRow.__dataclass_fields__ if field != "tenant"]
    return [
        TenantRow(name, *(metrics.get(f"zkd_tenant_{field}", {}).get(name) for field in fields))
        for name in sorted(metrics.get("zkd_tenant_watches", ()))
    ]


def _of(used: int | None, limit: int | None) -> str:
    """Such as `80 of 100 (80%)`; `-` stands for a usage that is not known."""
    if used is None:
        return "-" if limit is None else f"- of {limit:,}"
    return f"{used:,}" if limit is None else f"{used:,} of {limit:,} ({used * 100 // limit}%)"


def _print(found: list[TenantRow]) -> None:
    from zkd.cli.tables import show

    cells = (
        (
            row.tenant,
            _of(row.requests_per_second, row.requests_limit),
            _of(row.znodes, row.znodes_limit),
            _of(row.bytes, row.bytes_limit),
            _of(row.watches, row.watches_limit),
            f"{row.waiting_requests:,}",
            f"{(row.writes_refused_total or 0) + row.watches_refused_total:,}",
        )
        for row in found
    )
    show(("Tenant", "Requests/s", "Znodes", "Bytes", "Watches", "Waiting", "Refused"), cells)
