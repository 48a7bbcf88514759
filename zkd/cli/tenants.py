"""`zkd tenants`: show each tenant's usage and limits on a running server."""

from __future__ import annotations

import click

from zkd.cli import options
from zkd.cli.tables import show
from zkd.ops.client.target import Target
from zkd.ops.local.tenants import TenantRow, tenants_at


@click.command()
@options.server()
@options.as_json()
def tenants(target: Target, as_json: bool) -> None:
    """Show each tenant's usage and limits on a running server on this host.

    Znodes and bytes are counted for the whole ensemble. Requests and watches are counted for this
    server only.
    """
    rows = tenants_at(target.sockets)
    if as_json:
        options.print_json({"tenants": rows})
    elif rows:
        _print(rows)
    else:
        click.echo("This server has no tenants: its configuration has no tenant.NAME.paths key.")


def _of(used: int | None, limit: int | None) -> str:
    """Such as `80 of 100 (80%)`; `-` stands for a usage that is not known."""
    if used is None:
        return "-" if limit is None else f"- of {limit:,}"
    return f"{used:,}" if limit is None else f"{used:,} of {limit:,} ({used * 100 // limit}%)"


def _print(rows: list[TenantRow]) -> None:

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
        for row in rows
    )
    show(("Tenant", "Requests/s", "Znodes", "Bytes", "Watches", "Waiting", "Refused"), cells)
