"""The table of `make bench`: its verdicts, the deferred work, and its rows on fake servers."""

import os
from dataclasses import replace

import pytest

from tests.performance.bench import rounds, targets, warmth
from tests.performance.bench.compare import Contender
from tests.performance.bench.fake import fake_server
from tests.performance.bench.generator import Timing, build, parse_case
from tests.performance.bench.rounds import Measured
from tests.performance.bench.targets import BASE, ZKD, Section
from tests.performance.bench.test_compare import result
from tests.performance.bench.warmth import WarmUp

WARM, COLD = WarmUp((1.0,), 1.0, warm=True), WarmUp((1.0,), 1.0, warm=False)


def loaded(rate, **changes):
    return replace(result(rate), load_s=1.0, load_ops=int(rate), load_cpu_s=0.3, **changes)


def line(apache=(1000,) * 9, zkd=1200, *, members=1, case="set@64x1", first=WARM, own=WARM, bad=0):
    runs = {BASE: [loaded(rate) for rate in apache], ZKD: [loaded(zkd, bad=bad)] * 9}
    row = Measured(parse_case(case), runs, {BASE: own, ZKD: WARM})
    return targets.cells(Section(members, warm=first), row)


def test_a_row_has_rates_cpu_time_per_member_and_a_verdict():
    assert line(members=3) == [
        "set 64x1", "1,000", "1,200", "1.20 (1.20 to 1.20)", "100.0", "83.3", "1.00", "1.20",
        "1.20", "yes",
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
    assert (cells[3], cells[6], cells[7], cells[9]) == (shown, "-", "-", "-")


def test_deferred_work_costs_cpu_time_and_rate():
    deferring = loaded(1000, deferred_cpu_s=0.5)
    assert rounds.cpu_us(deferring) == pytest.approx(800)
    assert rounds.sustained_rate(deferring, cores=2) == pytest.approx(800)


def test_the_timers_of_an_idle_server_are_not_deferred_work():
    server, deferring = Contender(ZKD, "", idle_share=0.05), loaded(1000, deferred_cpu_s=0.5)
    assert rounds.charged(deferring, server, 0.3, 2.0).deferred_cpu_s == pytest.approx(0.7)
    assert rounds.charged(loaded(1000), server, 0.0, 2.0).deferred_cpu_s == 0


def test_cases_share_the_servers_and_remove_their_znodes(monkeypatch):
    build()
    monkeypatch.setattr(warmth, "CASE", warmth.Rule(span=0, min_s=0, max_s=0))
    monkeypatch.setattr(warmth, "steady", lambda *_: True)
    monkeypatch.setattr(rounds, "QUIET", ("--quiet", "0.01"))
    cases = list(map(parse_case, ("set@2x1:200000:10", "create@2x1", "delete@1x8:100:1500")))
    with fake_server() as one, fake_server() as other:
        both = [
            Contender(name, f"127.0.0.1:{server.port}", str(os.getpid()))
            for name, server in ((BASE, one), (ZKD, other))
        ]
        found = list(rounds.rows(both, cases, Timing(0.05, 0.05), 1, lambda _: None))
        assert not [path for path in other.nodes if path.startswith(("/zkbench-2", "/zkbench-1"))]
        assert not [path for path in other.nodes if path.startswith("/zkbench-new/new")]
    for row in found:
        (run,) = row.runs[ZKD]
        assert row.bad == 0
        assert run.load_ops >= max(run.ops, 1)
        assert run.load_cpu_s > 0
    assert found[-1].runs[ZKD][0].ops >= 1500
    text = targets.report([Section(1, warm=WARM, rows=found)])
    assert "| set 2x1, 200 kB, 10 znodes |" in text
    assert "| delete by multis, 1,500 znodes |" in text
