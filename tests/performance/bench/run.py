"""`make bench`: zkd beside Apache ZooKeeper on this machine, both durable, alone and as ensembles.

Writes a markdown report and every round as JSON, again after each row. Standard error shows the
progress. A missed target or a cold row is marked in the report and does not change the exit status,
which is 1 only for wrong answers and 2 if the comparison could not be completed.
"""

from __future__ import annotations

import contextlib
import json
import os
import platform
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, replace
from pathlib import Path

import click

from tests.performance.bench import bulk as bulks
from tests.performance.bench import floor as floors
from tests.performance.bench import rounds as measuring
from tests.performance.bench import servers, targets
from tests.performance.bench.compare import Contender, markdown
from tests.performance.bench.generator import (
    BenchError,
    Case,
    Result,
    Timing,
    build,
    parse_case,
    run,
)
from tests.performance.bench.targets import BASE, ZKD, Section

FLUSH_S = 2.1
"""zkd begins to flush its tree within this time after a write (`flush.interval`)."""


def memory(contenders: Sequence[Contender], keys: int) -> dict[str, Result]:
    """Fill each server with `keys` znodes of 100 bytes, read and write them, weigh it."""
    weights = {}
    for c in contenders:
        shape = Case("populate", 8, 4, keys=keys)
        run(c.servers, shape, Timing(), pids=c.pids, options=c.options)
        run(c.servers, Case("get", 8, 100, keys=keys), Timing(3, 0.5), options=c.options)
        sets = Case("set", 8, 100, keys=keys)
        result = run(c.servers, sets, Timing(3, 0.5), pids=c.pids, options=c.options)
        weights[c.name] = result
    return weights


def _memory_table(weights: dict[str, Result]) -> str:
    base = weights[BASE]
    lines = [
        [
            name,
            f"{r.server_rss_kb / 1024:.0f}",
            f"{r.server_pss_kb / 1024:.0f}",
            f"{r.server_rss_kb / base.server_rss_kb:.2f}",
            f"{r.server_pss_kb / base.server_pss_kb:.2f}",
        ]
        for name, r in weights.items()
    ]
    head = ["server", "RSS, sum of its processes, MiB", "PSS MiB", "RSS ratio", "PSS ratio"]
    return markdown(head, lines)


@contextlib.contextmanager
def _both(frontends: int, members: int, *, tls: bool) -> Iterator[list[Contender]]:
    """The reference and zkd, each with this number of members."""
    with contextlib.ExitStack() as stack:
        stores = stack.enter_context(servers.tls_stores()) if tls else None
        base = servers.ensemble(BASE, [servers.apache_command()] * members, tls=stores)
        settings = {"frontends": str(frontends)}
        zkd = servers.ensemble(ZKD, [servers.zkd_command()] * members, settings, tls=stores)
        yield [stack.enter_context(base), stack.enter_context(zkd)]


def _machine() -> str:
    model = next(
        (
            line.partition(":")[2].strip()
            for line in Path("/proc/cpuinfo").read_text().splitlines()
            if line.startswith("model name")
        ),
        platform.machine(),
    )
    return f"{model}, Linux {platform.release()}, Python {platform.python_version()}"


def _say(line: str) -> None:
    click.echo(line, err=True)


def _measure(
    section: Section, both: list[Contender], cases: Sequence[Case], timing: Timing, rounds: int
) -> Iterator[None]:
    """Fill a section; yields after each row."""
    base, zkd = both
    time.sleep(FLUSH_S)  # the start of zkd is not its idle time
    before_s, began = measuring.cpu_s(zkd), time.monotonic()
    section.warm = measuring.warm_jvm(base, section.members)
    idle_share = (measuring.cpu_s(zkd) - before_s) / (time.monotonic() - began)
    _say(f"{section.title}: idle {ZKD} uses {idle_share:.1%} of a core")
    _say(f"{section.title}: {BASE} under mixed load: {section.warm}")
    zkd = replace(zkd, deferred_s=FLUSH_S, idle_share=idle_share)
    for row in measuring.rows([base, zkd], cases, timing, rounds, _say):
        section.rows.append(row)
        _say(" | ".join(targets.cells(section, row)))
        yield


def _disturbance(frontends: Sequence[int], out: Path) -> None:
    """The other table: what a flush, a snapshot, a listing, a stopped front-end do to sets."""
    from tests.performance.bench import (
        disturbance,  # it needs zkd's own modules, the comparison does not
    )

    try:
        table = disturbance.report(frontends)
    except BenchError as e:
        click.echo(f"bench: {e}", err=True)
        sys.exit(2)
    text = f"{_machine()}. {time.strftime('%Y-%m-%d')}.\n\n{table}\n"
    out.mkdir(parents=True, exist_ok=True)
    (out / "disturbance.md").write_text(text)
    click.echo(text)


def _memory(frontends: int, members: int, keys: int, *, tls: bool) -> tuple[str, int]:
    with _both(frontends, members, tls=tls) as both:
        weights = memory(both, keys)
    return _memory_table(weights), sum(result.bad for result in weights.values())


def _growth(sizes: Sequence[int], timing: Timing, rounds: int) -> tuple[str, int]:
    """Another table: the same requests with trees of several sizes."""
    from tests.performance.bench import (
        growth,  # it needs zkd's own modules, the comparison does not
    )

    return growth.report(sizes, timing, rounds)


def _write(name: str, measure: Callable[[], tuple[str, int]], out: Path) -> None:
    """Measure another table, and write it; ends the command."""
    try:
        build()
        table, bad = measure()
    except BenchError as e:
        click.echo(f"bench: {e}", err=True)
        sys.exit(2)
    text = f"{_machine()}. {time.strftime('%Y-%m-%d')}.\n\n{table}\n"
    out.mkdir(parents=True, exist_ok=True)
    (out / f"{name}.md").write_text(text)
    click.echo(text)
    sys.exit(1 if bad else 0)


@click.command(help=__doc__.split("\n\n", 1)[0])
@click.option("--case", "cases", multiple=True, metavar="WORKLOAD@CONNSxDEPTH[:SIZE[:KEYS]]")
@click.option(
    "--members",
    type=click.IntRange(1),
    multiple=True,
    default=(1, 3),
    show_default=True,
    help="Servers of each kind. May be repeated.",
)
@click.option("--frontends", type=click.IntRange(1), default=1, show_default=True, help="zkd's.")
@click.option("--rounds", type=click.IntRange(1), default=9, show_default=True)
@click.option("--seconds", default=1.5, show_default=True, help="Measured, in each round.")
@click.option("--warmup", default=0.3, show_default=True, help="Unmeasured, in each round.")
@click.option("--memory-keys", default=0, help="Instead: the memory of a server with these znodes.")
@click.option("--floor", is_flag=True, help="Instead: the cost of syncs, commits and wake-ups.")
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path(__file__).parent / "results",
    help="Directory for report.md and runs.json.",
)
@click.option("--tls", is_flag=True, help="All clients by TLS, each side with a certificate.")
@click.option(
    "--disturbance", is_flag=True, help="Instead: sets beside flush, snapshot, listing (zkd alone)."
)
@click.option(
    "--growth",
    metavar="ZNODES,...",
    help="Instead: a small part of trees of these sizes, read and written (zkd alone).",
)
@click.option(
    "--bulk",
    default=0,
    metavar="ZNODES",
    help="Instead: so many created and deleted by multis of 1,000, beside another client.",
)
def main(
    cases: tuple[str, ...],
    members: tuple[int, ...],
    frontends: int,
    rounds: int,
    seconds: float,
    warmup: float,
    memory_keys: int,
    floor: bool,
    out: Path,
    tls: bool,
    disturbance: bool,
    growth: str | None,
    bulk: int,
) -> None:
    if floor:
        _write("floor", lambda: (floors.report(), 0), out)
    if memory_keys:
        _write("memory", lambda: _memory(frontends, members[0], memory_keys, tls=tls), out)
    if disturbance:
        _disturbance([frontends], out)
        return
    if growth:
        sizes = [int(n) for n in growth.split(",")]
        _write("growth", lambda: _growth(sizes, Timing(seconds, warmup), rounds), out)
    if bulk:
        _write("bulk", lambda: bulks.report(bulk, BASE), out)
    try:
        wanted = [parse_case(text) for text in cases or targets.TARGETS]
    except ValueError as e:
        raise click.BadParameter(str(e), param_hint="--case") from None
    began, sections = time.monotonic(), []

    def save() -> str:
        method = (
            f"{_machine()}, {os.cpu_count()} CPUs. {time.strftime('%Y-%m-%d')}. "
            f"frontends={frontends}{', TLS' if tls else ''}. {rounds} alternating rounds of "
            f"{seconds:g} s after {warmup:g} s. "
            f"{sum(len(s.rows) for s in sections)} of {len(wanted) * len(members)} rows in "
            f"{(time.monotonic() - began) / 60:.0f} minutes."
        )
        text = f"{method}\n\n{targets.report(sections)}\n"
        runs = json.dumps({"method": method, "sections": [asdict(s) for s in sections]}, indent=1)
        out.mkdir(parents=True, exist_ok=True)
        for name, content in (("report.md", text), ("runs.json", runs)):
            (out / "partial").write_text(content)
            (out / "partial").replace(out / name)
        return text

    try:
        build()
        for count in members:
            sections.append(Section(count, judged=not tls))
            with _both(frontends, count, tls=tls) as both:
                for _ in _measure(sections[-1], both, wanted, Timing(seconds, warmup), rounds):
                    save()
    except BenchError as e:
        _say(f"bench: {e}")
        sys.exit(2)
    click.echo(save())
    _say(f"written to {out}")
    sys.exit(1 if any(row.bad for section in sections for row in section.rows) else 0)


if __name__ == "__main__":
    main()
