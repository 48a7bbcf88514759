"""The reports of the benchmarks: ratios, warm-up, and which results miss their targets."""

from __future__ import annotations

import os
import random
from argparse import Namespace
from collections import Counter
from dataclasses import replace

import pytest

from tests.performance.bench import (
    bulk,
    growth,
    releases,
    rounds,
    servers,
    settling,
    targets,
    warmth,
)
from tests.performance.bench.bulk import Bulk
from tests.performance.bench.compare import Contender, Ratio, Row, rate, table
from tests.performance.bench.fake import fake_server
from tests.performance.bench.generator import BenchError, Case, Result, Timing, build, parse_case
from tests.performance.bench.growth import Grown, znodes
from tests.performance.bench.releases import Spent
from tests.performance.bench.rounds import Measured
from tests.performance.bench.run import cases_by_members
from tests.performance.bench.targets import BASE, EARLIER, ZKD, Section
from tests.performance.bench.warmth import WarmUp

# ---- The arithmetic of a comparison


def result(ops_per_s: float, *, p99_us: float = 100.0, cpu: float = 1.0, bad: int = 0) -> Result:
    return Result(
        ops=int(ops_per_s), ops_per_s=ops_per_s, p50_us=50.0, p90_us=80.0, p99_us=p99_us,
        p999_us=200.0, max_us=300.0, generator_share=0.25, bad=bad, server_cpu_s_per_100k=cpu,
    )  # fmt: skip


def test_ratio_is_that_of_neighbouring_runs_not_of_medians() -> None:
    row = Row(Case("get"), {"a": [result(10), result(100)], "b": [result(20), result(100)]})
    assert row.ratio("a", "b", rate) == Ratio(1.5, 1.0, 2.0)


def test_ratio_of_nothing_is_none() -> None:
    row = Row(Case("get"), {"a": [result(0)], "b": [result(5)]})
    assert row.ratio("a", "b", rate) is None


@pytest.mark.parametrize(
    ("text", "case"),
    [
        ("get", Case("get", 8, 1)),
        ("set@64", Case("set", 64, 1)),
        ("create-delete@8x100:1024", Case("create-delete", 8, 100, 1024)),
        ("get@64x1:1000:100000", Case("get", 64, 1, 1000, 100_000)),
        ("set@64x1:100:1000000/5%", Case("set", 64, 1, 100, 10**6, evicted_percent=5)),
        ("set@1x1/30ms", Case("set", 1, 1, apart_ms=30)),
    ],
)
def test_case_in_its_text_form(text: str, case: Case) -> None:
    assert parse_case(text) == case


@pytest.mark.parametrize("text", ["", "get@", "get@x5", "get@8x", "get 8x1", "get@8x1:1:"])
def test_case_that_is_none_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="WORKLOAD"):
        parse_case(text)


def test_line_that_is_no_result_is_refused() -> None:
    with pytest.raises(BenchError, match="not an answer"):
        Result.parse("{}")


def test_table_shows_wrong_answers_per_server() -> None:
    row = Row(Case("get"), {"a": [result(1, bad=2)], "b": [result(1)]})
    assert table([row], "a", "b").splitlines()[-1].endswith("| 2/0 |")
    assert row.bad == 2


# ---- The rule that ends a warm-up, on simulated servers with noisy rates


def simulate(curve, rule, seed, window_s=1.0):
    """Warm up a server whose rate at each time is `curve`, with 15% of noise."""
    dice, now = random.Random(seed), [0.0]

    def window():
        now[0] += window_s
        return curve(now[0]) * dice.uniform(0.85, 1.15)

    return warmth.warm_up(window, rule, lambda: now[0])


def test_noise_does_not_keep_a_warm_server_waiting():
    found = [simulate(lambda _: 1000, warmth.CASE, seed) for seed in range(500)]
    assert all(one.warm and 6 <= one.seconds <= 12 for one in found)


def test_a_plateau_does_not_end_the_warm_up_of_new_jvms():
    def curve(second):
        return 400 if second < 40 else min(1000, 400 + 40 * (second - 40))

    for seed in range(100):
        found = simulate(curve, warmth.new_jvm(3), seed, window_s=5)
        assert found.warm
        assert 60 <= found.seconds <= 100


@pytest.mark.parametrize("curve", [lambda second: 1.2**second, lambda _: 0])
def test_a_server_that_keeps_rising_or_never_answers_stays_cold(curve):
    found = simulate(curve, warmth.CASE, seed=1)
    assert (found.warm, found.seconds) == (False, warmth.CASE.max_s)


def test_only_a_clear_rise_of_the_rounds_counts():
    assert warmth.rising([70, 75, 72, 80, 90, 85, 95, 99, 97])
    assert not warmth.rising([99, 95, 97, 90, 85, 80, 72, 75, 70])
    assert not warmth.rising([90, 91, 92, 93, 94, 95, 96, 97, 98])
    assert not warmth.rising([70, 101, 72, 80, 90, 85, 95, 99, 97])
    assert warmth.rising([70, 80, 90])
    assert not warmth.rising([70, 95, 90])
    dice = random.Random(1)
    noise = [[dice.uniform(85, 115) for _ in range(9)] for _ in range(1000)]
    assert sum(map(warmth.rising, noise)) < 20


# ---- The table of `make bench`: verdicts, deferred work, and rows on fake servers

WARM, COLD = WarmUp((1.0,), 1.0, warm=True), WarmUp((1.0,), 1.0, warm=False)


def loaded(rate, **changes):
    return replace(result(rate), load_s=1.0, load_ops=int(rate), load_cpu_s=0.3, **changes)


def line(apache=(1000,) * 9, zkd=1200, *, members=1, case="set@64x1", first=WARM, own=WARM, bad=0):
    runs = {BASE: [loaded(rate) for rate in apache], ZKD: [loaded(zkd, bad=bad)] * 9}
    row = Measured(parse_case(case), runs, {BASE: own, ZKD: WARM}, jvms=first)
    return targets.cells(Section(members), row)


def test_a_row_has_rates_cpu_time_per_member_and_a_verdict():
    assert line(zkd=1300, members=3) == [
        "set 64x1", "1,000", "1,300", "1.30 (1.30 to 1.30)", "100.0", "76.9", "1.00", "1.30",
        "yes",
    ]  # fmt: skip
    assert line(zkd=1190)[-2:] == ["1.20", "NO"]
    assert line(case="ephemeral@64x1", members=3)[-2:] == ["-", "-"]


@pytest.mark.parametrize(
    ("why", "shown"),
    [
        ({"first": COLD}, "cold"),
        ({"own": COLD}, "cold"),
        ({"apache": range(500, 1400, 100)}, "cold"),
        ({"bad": 1}, "invalid"),
    ],
)
def test_a_cold_or_wrong_row_has_no_ratio(why, shown):
    cells = line(**why)
    assert (cells[3], cells[6], cells[8]) == (shown, "-", "-")


def measured(case, apache, zkd):
    return Measured(parse_case(case), {BASE: apache, ZKD: zkd}, {BASE: WARM, ZKD: WARM})


def test_rare_work_counts_in_the_ratio():
    row = measured("set", [loaded(1000)] * 3, [loaded(1000), loaded(400), loaded(1000)])
    assert targets.cells(Section(3), row)[1:4] == ["1,000", "800", "0.80 (0.40 to 1.00)"]


def test_the_geometric_mean_needs_the_published_cases_and_takes_no_other():
    rates = dict.fromkeys(targets.PUBLISHED, 1000) | {"set@1x1": 250, "clickhouse@3": 9000}
    rates["set@1x1/30ms"] = 9000
    rows = [measured(case, [loaded(1000)], [loaded(rate)]) for case, rate in rates.items()]
    section = Section(3, rows=rows)
    assert targets.mean(section).endswith("16 cases: 0.92. Target: 1.00. Met: NO.")
    rows[0].runs[ZKD][0] = loaded(1000, bad=1)
    assert "15 of the 16" in targets.mean(section)


def test_each_size_of_tree_and_value_has_its_own_servers():
    groups = rounds.stages(list(map(parse_case, targets.TARGETS))).values()
    assert [len(cases) for cases in groups] == [13, 1, 1, 1, 1, 1, 7, 8]
    *with_trees, recipes = groups
    assert all(len({(case.size, case.keys) for case in cases}) == 1 for cases in with_trees)
    assert all(case.workload in rounds.WITHOUT_TREE for case in recipes)


@pytest.mark.parametrize(
    ("given", "sizes"),
    [
        ({}, {1: 1, 3: 1, 5: len(targets.FIVE)}),
        ({"only": "recipes"}, {1: 1, 3: 1}),
        ({"only": "five"}, {5: 1}),
        ({"members": [5]}, {5: 1}),
    ],
)
def test_five_voters_run_their_own_group_unless_they_are_asked_for(given, sizes):
    options = Namespace(**{"members": [], "only": None, "case": [], "cases": [Case("get")]} | given)
    assert {count: len(cases) for count, cases in cases_by_members(options).items()} == sizes


def test_distant_members_show_their_latency_and_have_a_target_for_each_reference():
    def distant(base, zkd_us):
        runs = {base: [loaded(1000, p50_us=61_000)], ZKD: [loaded(1300, p50_us=zkd_us)]}
        row = Measured(parse_case("set@64x1/30ms"), runs, {}, {base: 30.01, ZKD: 30.04})
        return targets.cells(Section(3, base=base), row)

    assert distant(EARLIER, 33_000)[7:] == ["1.25", "yes", "61.00", "33.00", "30.01 / 30.04"]
    assert distant(BASE, 33_000)[7:9] == ["-", "-"]
    assert distant(BASE, 29_000)[3] == "not delayed"


def test_a_recipe_is_judged_by_cpu_time_without_the_compilers():
    def listing(**changes):
        apache = [loaded(1000, compilers_cpu_s=0.1)]
        row = measured("list@8x1:100:2001", apache, [loaded(2000, **changes)])
        return targets.lines(Section(1), row)[0][3:]

    assert listing() == ["200.0", "150.0", "1.33 (1.33 to 1.33)", "2.00", "NO"]
    assert listing(bad=1)[2:] == ["invalid", "2.00", "-"]


def test_round_trips_are_judged_by_their_mean_and_must_reach_the_leader():
    def syncs(mean_us, p50_us):
        runs = {
            BASE: [loaded(10, mean_us=101_000, p50_us=101_000)],
            ZKD: [loaded(10, mean_us=mean_us, p50_us=p50_us)],
        }
        row = Measured(parse_case("sync@1x1/100ms"), runs, {}, {BASE: 100.0, ZKD: 100.0})
        return targets.lines(Section(3), row)[0][1:]

    assert syncs(104_000, 103_000) == ["1.01", "1.04", "1.01 / 1.03", "1.10", "yes"]
    assert syncs(140_000, 103_000)[-1] == "NO"
    assert syncs(500, 500)[1:] == ["not delayed", "not delayed", "1.10", "-"]


def paced(reads, writes, delays):
    kinds = {"reads": reads, "writes": writes, "delays": delays}
    figures = {k: dict(zip(targets.FIGURES, us, strict=True)) for k, us in kinds.items()}
    return [loaded(1000, **figures)]


def test_an_open_loop_that_is_not_sustained_in_one_round_gets_no_ratio():
    quick, queued = (paced([100] * 4, [us] * 4, [1] * 4) for us in (9_000, 60_000))
    found = targets.lines(Section(3), measured("open@64", quick * 2 + queued, quick * 3))
    assert {(cells[3], cells[5]) for cells in found} == {("not sustained by Apache", "-")}


def test_an_open_loop_has_verdicts_on_its_tail_and_names_a_late_generator():
    apache = paced((100, 1000, 2000, 8000), (900, 4000, 5000, 9000), (10, 20, 30, 40))
    zkd = paced((200, 500, 2000, 9000), (900, 4000, 5000, 9000), (10, 200, 300, 400))
    found = targets.lines(Section(3), measured("open@64", apache, zkd))
    assert found[1] == [
        "reads, p99", "1.00", "0.50", "0.50 (0.50 to 0.50)", "1.00", "yes", "0.02 / 0.20",
        "LATE for zkd",
    ]  # fmt: skip
    assert [cells[5] for cells in found] == ["-", "yes", "-", "NO", "-", "yes", "-", "yes"]
    assert [cells[7] for cells in found].count("on time") == 7


def test_the_busiest_thread_is_that_of_the_median_round():
    threads = ((0.09, "GC Thread#0"), (0.02, "SyncThread:1"), (0.01, "CommitProcessor"))
    apache = [loaded(1000, thread_cpu_s=used, thread_name=name) for used, name in threads]
    zkd = [loaded(2000, thread_cpu_s=0.06, thread_name="zkd: storage [1 (side thread)")] * 3
    assert targets.thread_cells(Section(3), measured("set", apache, zkd))[1:] == [
        "SyncThread:1", "zkd: storage (side thread)", "20.0", "30.0", "1.50 (0.33 to 3.00)",
    ]  # fmt: skip


def test_deferred_work_costs_cpu_time_and_rate():
    deferring = loaded(1000, deferred_cpu_s=0.5)
    assert rounds.cpu_us(deferring) == pytest.approx(800)
    assert rounds.sustained_rate(deferring, cores=2) == pytest.approx(800)


def test_the_timers_of_an_idle_server_are_not_deferred_work():
    server, deferring = Contender(ZKD, "", idle_share=0.05), loaded(1000, deferred_cpu_s=0.5)
    assert rounds.charged(deferring, server, 0.3, 2.0).deferred_cpu_s == pytest.approx(0.7)
    assert rounds.charged(loaded(1000), server, 0.0, 2.0).deferred_cpu_s == 0


@pytest.mark.suite("scale")
def test_each_kind_of_case_becomes_a_row(monkeypatch):
    build()
    monkeypatch.setattr(warmth, "CASE", warmth.Rule(span=0, min_s=0, max_s=0))
    monkeypatch.setattr(warmth, "steady", lambda *_: True)
    monkeypatch.setattr(settling, "IDLE_SAMPLES", 1)
    monkeypatch.setattr(settling, "rest", lambda _: None)  # the servers are in this process
    texts = ("set@2x1:200000:10", "open@2:100:20", "create@2x1:100:20", "delete@1x8:100:1500")
    found = []
    for cases in rounds.stages(list(map(parse_case, texts))).values():
        with fake_server() as one, fake_server() as other:
            both = [
                Contender(name, f"127.0.0.1:{server.port}", str(os.getpid()))
                for name, server in ((BASE, one), (ZKD, other))
            ]
            found += rounds.rows(both, cases, Timing(0.05, 0.05), 1, print, Timing(0.1, 0.05))
            assert not [path for path in other.nodes if path.startswith("/zkbench-new/new")]
    for row in found:
        (run,) = row.runs[ZKD]
        assert row.bad == 0
        assert run.load_ops >= max(run.ops, 1)
        assert run.load_cpu_s > 0
    assert found[-1].runs[ZKD][0].ops >= 1500
    text = targets.report([Section(1, rows=found)])
    assert "| set 2x1, 200 kB, 10 znodes |" in text
    assert "30 writes and 300 reads" in text
    assert "| delete by multis, 1,500 znodes |" in text


# ---- Two installations of zkd


def test_the_cost_of_a_release_is_that_of_all_rounds_and_processes():
    def spent(ops, peer_s, **changes):
        return Spent(Counter(peer=peer_s, other=0.003), 6000, ops, **changes)

    earlier, later = [spent(100, 0.027)] * 2, [spent(100, 0.027), spent(300, 0.027)]
    cells = releases.cells(Case("set"), earlier, later, 3)
    assert cells[1:7] == ["100.0", "50.0", "0.500", "1.00 0.33", "0.0 / 0.0", "90.0 / 45.0"]
    assert cells[-2:] == ["20 / 10", "200 / 400"]
    assert releases.cells(Case("set"), earlier, [spent(100, 1, bad=1)] * 2, 3)[3] == "invalid"


def test_the_mean_cost_of_a_release_needs_the_published_cases_and_takes_no_other():
    ratios = dict.fromkeys(map(parse_case, releases.CASES), 0.9) | {Case("idle"): 0.1}
    assert releases.mean(ratios).endswith("16 published cases: 0.900.")
    del ratios[parse_case("set@1x1")]
    assert releases.mean(ratios).endswith("none.")


# ---- Bulk changes


def test_a_slower_server_and_a_client_that_waits_are_misses() -> None:
    quick, slow = result(1, p99_us=19_000), result(1, p99_us=21_000)
    found = [
        Bulk("Apache", "create", result(100), slow),
        Bulk("Apache", "delete", result(100), slow),
        Bulk("zkd", "create", result(80), quick),
        Bulk("zkd", "delete", result(100), slow),
    ]
    assert bulk.misses(found, "Apache") == [
        "create: 0.80 of the rate",
        "delete: another client's p99 is 21.0 ms",
    ]
    lines = bulk.table(found).splitlines()[2:]
    assert [line.split("|")[1:3] for line in lines] == [
        [" create ", " Apache "],
        [" create ", " zkd "],
        [" delete ", " Apache "],
        [" delete ", " zkd "],
    ]


@pytest.mark.suite("scale")
def test_all_znodes_are_created_and_deleted() -> None:
    build()
    with servers.running("zkd", servers.zkd_command(), {"frontends": "1"}) as server:
        created, deleted = bulk.measure(server, 5000)
    assert created.done.ops == 5000
    assert deleted.done.ops >= 5000
    assert created.other.ops > 0
    assert created.done.bad + deleted.done.bad + created.other.bad + deleted.other.bad == 0


# ---- Trees of several sizes


def test_a_tree_has_each_key_once_below_its_parent() -> None:
    paths = [path for path, *_ in znodes(2500)]
    keys = [path for path in paths if path.count("/") == 4]
    assert len(set(paths)) == len(paths)
    assert len(keys) == 2500
    assert keys[0] == "/zkbench/keys/00000/000"
    assert keys[-1] == "/zkbench/keys/00002/499"
    made: set[str] = set()
    for path in paths:
        assert path == "/" or (path.rpartition("/")[0] or "/") in made
        made.add(path)


def test_what_grows_with_the_tree_is_a_miss() -> None:
    rows = [Row(Case("get", 64, 1), {"10": [result(100)], "99": [result(91)], "500": [result(89)]})]
    grown = [Grown(10, 0.4, 1 << 20), Grown(99, 0.9, 1 << 28), Grown(500, 1.1, 1 << 30)]
    assert growth.misses(rows, grown) == [
        "get 64x1, 100 B with 500 znodes: 0.89 (0.89-0.89) of the rate",
        "500 znodes: the start takes 1.10 s",
        "500 znodes: 1024 MB of memory",
    ]
    assert growth.table(rows, grown).splitlines()[-1] == (
        "| 500 | 1.10 | 1024 | 89 | 0.89 (0.89-0.89) |"
    )


@pytest.mark.suite("scale")
def test_the_generator_takes_the_trees_for_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """It checks every value that it reads."""
    build()
    monkeypatch.setattr(growth, "STARTS", 1)
    monkeypatch.setattr(growth, "HOT", 1000)
    text, bad = growth.report([1000, 3000], Timing(0.2, 0.0), 1)
    assert bad == 0, text
    assert [line.split("|")[1].strip() for line in text.splitlines()[2:4]] == ["1,000", "3,000"]
