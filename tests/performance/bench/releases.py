"""`cost release`: the CPU time of an operation in two installations of zkd.

Both run at the same time under the same load, so that a slow minute of the machine affects both.
A round begins and ends with servers that have no deferred work.

Without `--case`, it runs `idle`, the 16 cases and `set@64x1:100:1000000/5%`. The suffix drops that
share of the tree file's pages from the page cache, once a second. In `idle`, the servers have no
clients, and an operation is one second. The history has room for 100 GB, so it rarely takes a
snapshot, which would fall into the round of only one side. A large tree is written offline by this
checkout, so both sides must be able to open its format.
"""

from __future__ import annotations

import contextlib
import math
import threading
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from statistics import geometric_mean

from tests.harness.data_files import fill
from tests.harness.servers import folder_for
from tests.performance.bench import growth, rounds, servers, settling, targets
from tests.performance.bench.compare import Contender
from tests.performance.bench.generator import IDLE, Case, Timing, parse_case
from tests.performance.bench.rounds import Stage
from tests.runner import markdown, progress

CASES = (IDLE, *targets.PUBLISHED, "set@64x1:100:1000000/5%")
SIDES = ("earlier", "later")
KINDS = ("frontend", "peer", "storage", "admin")
HEAD = (
    "Case", "Earlier µs", "Later µs", "Ratio", "Rounds", *KINDS, "Disk reads, B", "Operations",
)  # fmt: skip
SETTINGS = {"frontends": "1", "history.retain": "7d,100GB"}
"""A full history takes snapshots. They are too rare to fall equally into the two sides' rounds."""
WARM_UP = Timing(2.0, 0.0)
IDLE_CHECK = Timing(0.01, 0.0)
"""So short a load leaves next to no work to the next idle round."""


@dataclass(slots=True)
class Spent:
    """What all members of one side have used in a round, and for how many operations."""

    cpu_s: Counter[str] = field(default_factory=Counter)
    read_bytes: int = 0
    ops: int = 0
    bad: int = 0


def cost_us(spent: Sequence[Spent], kind: str | None = None) -> float:
    """The CPU time of all members for one operation, in all processes or in one kind of process."""
    used_s = sum(one.cpu_s[kind] if kind else one.cpu_s.total() for one in spent)
    return used_s * 1e6 / max(sum(one.ops for one in spent), 1)


def cells(case: Case, earlier: Sequence[Spent], later: Sequence[Spent], members: int) -> list[str]:
    """One line of the table, from the rounds of the two sides."""

    def both(figure: Callable[[Sequence[Spent]], float], form: str) -> str:
        return " / ".join(format(figure(side), form) for side in (earlier, later))

    def member_us(side: Sequence[Spent], kind: str | None = None) -> float:
        return cost_us(side, kind) / members

    def ops(side: Sequence[Spent]) -> int:
        return sum(one.ops for one in side)

    is_valid = all(one.ops and not one.bad for one in (*earlier, *later))
    pairs = zip(earlier, later, strict=True)
    return [
        targets.name(case),
        *(f"{member_us(side):,.1f}" for side in (earlier, later)),
        f"{cost_us(later) / cost_us(earlier):.3f}" if is_valid else "invalid",
        " ".join(f"{cost_us([b]) / cost_us([a]):.2f}" for a, b in pairs) if is_valid else "-",
        *(both(partial(member_us, kind=kind), ",.1f") for kind in KINDS),
        both(lambda side: sum(one.read_bytes for one in side) / members / (ops(side) or 1), ",.0f"),
        both(ops, ","),
    ]


def mean(ratios: Mapping[Case, float]) -> str:
    """The sentence with the geometric mean of the published cases, which needs all of them."""
    published = [ratios.get(parse_case(text)) for text in targets.PUBLISHED]
    value = f"{geometric_mean(published):.3f}" if all(published) else "none"
    return f"Geometric mean of the {len(published)} published cases: {value}."


def _idle_round(server: Contender, timing: Timing, together: threading.Barrier) -> Spent:
    """Leave one side without clients. An operation is a second. It must then still serve."""
    seconds = math.ceil(timing.seconds)
    with _breaking(together):
        settling.settle(server)
        together.wait()
        before = settling.cpu_by_kind(server)
        time.sleep(seconds)
        used = settling.cpu_by_kind(server) - before
        together.wait()
    check = rounds.one_round(server, Case("mixed"), IDLE_CHECK)
    return Spent(used, ops=seconds, bad=check.bad)


@contextlib.contextmanager
def _breaking(together: threading.Barrier) -> Iterator[None]:
    """After an error, keep the other side from waiting."""
    try:
        yield
    except BaseException:
        together.abort()
        raise


def _round(
    server: Contender,
    case: Case,
    timing: Timing,
    idle: Mapping[str, Mapping[str, float]],
    together: threading.Barrier,
) -> Spent:
    """Run a case on one side. `idle` has the share of a core for timers, by side and kind of
    process. They are subtracted for the wait after the load, which an idle server would spend too.
    """
    spent = Spent()

    @contextlib.contextmanager
    def metered() -> Iterator[None]:
        settling.settle(server)
        with settling.evicting(server, case.evicted_percent):
            together.wait()
            before = settling.cpu_by_kind(server)
            read_before = settling.disk_read_bytes(server)
            yield
            ended = time.monotonic()
            settling.settle(server)
        used, seconds = settling.cpu_by_kind(server), time.monotonic() - ended
        for kind in used:
            spent.cpu_s[kind] = used[kind] - before[kind] - idle[server.name].get(kind, 0) * seconds
        spent.read_bytes = settling.disk_read_bytes(server) - read_before
        together.wait()  # a clean-up would disturb the other side

    with _breaking(together):
        result = rounds.one_round(server, case, timing, around=metered())
    if result.complaints:
        progress(result.complaints)
    spent.ops, spent.bad = result.load_ops, result.bad
    return spent


def _on_both[T](work: Callable[[Contender], T], pair: Sequence[Contender]) -> list[T]:
    """Do the work on both sides at once. A side's own error is raised before a broken barrier."""
    with ThreadPoolExecutor(2) as threads:
        futures = [threads.submit(work, server) for server in pair]
    for future in futures:
        with contextlib.suppress(threading.BrokenBarrierError):
            future.result()
    return [future.result() for future in futures]


@contextlib.contextmanager
def _pair(commands: Sequence[list[str]], members: int, stage: Stage) -> Iterator[list[Contender]]:
    """New servers of both sides with the znodes of a stage. A large tree is written offline."""
    with contextlib.ExitStack() as stack:
        data = None
        if stage.is_large and stage.size == growth.SIZE:
            data = stack.enter_context(folder_for("tree"))
            fill(data, growth.znodes(stage.keys))
        sasl = stack.enter_context(servers.sasl_settings()) if stage.has_sasl else {}
        start = partial(
            servers.ensemble, settings=SETTINGS | sasl, data=data, distant=stage.is_distant
        )
        pair = [
            stack.enter_context(start(name, [command] * members))
            for name, command in zip(SIDES, commands, strict=True)
        ]
        if not data and not stage.is_emptied:
            _on_both(partial(rounds.populate, znodes=stage), pair)
        yield pair


def _timers(server: Contender) -> tuple[str, dict[str, float]]:
    settling.settle(server)
    return server.name, settling.idle_shares(server)


def compare(options: Namespace, _: contextlib.ExitStack) -> bool:
    """Print the table. Return whether all answers were right."""
    commands = [
        servers.zkd_command(options.python, options.env),
        servers.zkd_command(options.tested, options.tested_env),
    ]
    sides = zip(SIDES, commands, (options.env, options.tested_env), strict=True)
    for name, command, variables in sides:
        print(f"- {name}: {servers.described(command)}", *variables, flush=True)
    lines, ratios = [], {}
    for stage, cases in rounds.stages(options.cases).items():
        with _pair(commands, options.members, stage) as pair:
            idle: dict[str, dict[str, float]] = {}
            for case in cases:
                _on_both(partial(rounds.prepare, case=case), pair)
                if case.workload == IDLE:
                    one = partial(_idle_round, timing=options.timing)
                else:
                    _on_both(partial(rounds.window, case=case, timing=WARM_UP), pair)
                    idle = idle or dict(_on_both(_timers, pair))
                    one = partial(_round, case=case, timing=options.timing, idle=idle)
                spent = [
                    _on_both(partial(one, together=threading.Barrier(2)), pair)
                    for _ in range(options.rounds)
                ]
                earlier, later = zip(*spent, strict=True)
                lines.append(cells(case, earlier, later, options.members))
                if "invalid" not in lines[-1]:
                    ratios[case] = cost_us(later) / cost_us(earlier)
                progress(" | ".join(lines[-1]))
    print(f"\n{markdown(HEAD, lines)}\n\n{mean(ratios)}\n")
    print(
        f"CPU time per operation and member, with {options.members} members on each side. "
        f"{options.rounds} rounds of {options.seconds:g} s. A pair of figures is earlier / later."
    )
    return not any("invalid" in line for line in lines)
