"""`zkd bench`: benchmark a server that speaks the ZooKeeper protocol, and check its responses.

The exit status is 0 only if there was a result and every response was correct.
"""

from __future__ import annotations

from typing import Any

import click
from rich.console import Console
from rich.table import Table

from zkd.cli import options
from zkd.ops.client.load import WORKLOADS, BenchPlan, Result, plan_for, run
from zkd.ops.client.target import Target

LIMITED_FROM = 0.85
"""Share of a core from which the generator counts as the limit."""


def summary(plan: BenchPlan, result: Result) -> dict[str, Any]:
    """The result as a JSON object; times in microseconds."""
    p50, p90, p99, p999, top = result.quantiles_us(0.5, 0.9, 0.99, 0.999, 1.0)
    return {
        "server": plan.server,
        "workload": plan.workload,
        "conns": plan.conns,
        "depth": plan.depth,
        "size": plan.size,
        "keys": plan.keys,
        "seconds": round(result.seconds, 3),
        "ops": len(result.latencies),
        "ops_per_s": round(result.ops_per_s, 1),
        "p50_us": p50,
        "p90_us": p90,
        "p99_us": p99,
        "p999_us": p999,
        "max_us": top,
        "generator_share": round(result.generator_share, 3),
        "generator_limited": result.generator_share >= LIMITED_FROM,
        "bad": result.bad.total(),
        "bad_kinds": dict(result.bad),
    }


def _table(report: dict[str, Any]) -> Table:
    title = "{workload}, {conns} connections x {depth}, {size} bytes, {keys} keys".format(**report)
    table = Table(title=title, show_header=False)
    table.add_column(justify="left")
    table.add_column(justify="right")
    table.add_row("operations per second", f"{report['ops_per_s']:,.0f}")
    for name, key in (("p50", "p50_us"), ("p90", "p90_us"), ("p99", "p99_us"), ("max", "max_us")):
        table.add_row(f"latency {name}", f"{report[key]:,.0f} µs")
    table.add_row("CPU use of the generator", f"{report['generator_share']:.0%}")
    table.add_row("wrong responses", str(report["bad"]))
    return table


@click.command()
@options.server(options.SESSION_S)
@click.option("--workload", type=click.Choice(WORKLOADS), default="get", show_default=True)
@click.option("--conns", default=8, show_default=True, help="Sessions.", type=click.IntRange(1))
@click.option(
    "--outstanding", "depth", default=1, show_default=True,
    type=click.IntRange(1), help="Outstanding requests per connection.",
)  # fmt: skip
@click.option(
    "--size", default=100, show_default=True, help="Size of a znode in bytes.",
    type=click.IntRange(0, 1_000_000),
)  # fmt: skip
@click.option(
    "--keys", default=1000, show_default=True, help="Number of znodes to read and write.",
    type=click.IntRange(1),
)  # fmt: skip
@click.option(
    "--duration", "seconds", type=options.DURATION, default="5s",
    show_default=True, help="How long to measure.",
)  # fmt: skip
@click.option(
    "--warmup", type=options.DURATION_OR_0, default="1s", show_default=True,
    help="How long the load runs before the measurement.",
)  # fmt: skip
@click.option(
    "--reads", default=0.9, show_default=True, help="Fraction of reads in the mixed workload."
)
@options.path("Create the znodes under this path.", name="root", default="/zkd-bench")
@click.option("--keep", is_flag=True, help="Keep the znodes afterwards.")
@options.as_json()
def bench(target: Target, as_json: bool, **choices: Any) -> None:
    """Benchmark a server's throughput and latency, and check every response.

    The load generator is written in Python and runs on this host, so it competes for CPU with a
    local server. It is often slower than the server, in which case the result says so. `make bench`
    in a checkout uses a generator written in C and compares zkd with Apache ZooKeeper.

    If several servers are given, only the first is measured. The command deletes only the znodes
    that it created.
    """
    plan = plan_for(target, **choices)
    console = Console(stderr=True, highlight=False)
    with console.status("connecting", spinner="line") as status:
        result = run(plan, status.update)
    report = summary(plan, result)
    if as_json:
        options.print_json(report)
    else:
        Console(highlight=False).print(_table(report))
    for line in result.complaints:
        click.echo(line, err=True)
    if report["generator_limited"]:
        click.echo(
            "The load generator was the bottleneck: the server can handle more than this.",
            err=True,
        )
    raise SystemExit(1 if report["bad"] or not report["ops"] else 0)
