"""The figures and the screen of `zkd top`, from readings that the tests make."""

from __future__ import annotations

import json
from dataclasses import asdict, replace
from types import SimpleNamespace

import pytest
from rich.cells import cell_len

from zkd import config as configuration
from zkd.cli.top import screen
from zkd.ops.diagnosis.figures import Members, figures_of
from zkd.ops.diagnosis.readings import Reading
from zkd.ops.local import views
from zkd.ops.local.members import Replies, checked
from zkd.telemetry.metrics.instruments import Histogram
from zkd.telemetry.metrics.render import monitor
from zkd.telemetry.metrics.top_keys import TopKeys
from zkd.telemetry.status.problems import Symptoms
from zkd.telemetry.status.reasons import Complaint
from zkd.telemetry.status.top import SessionCost, top_lists

WRITES = "zkd_write_latency_seconds"


def reading(at: float, seconds: list[float], pid: int = 1) -> Reading:
    histogram = Histogram()
    histogram.add_all(seconds)
    dump = {WRITES: histogram.dump()}
    return Reading(at, "leader", values=monitor(dump), dump=dump, processes=frozenset({pid}))


def test_percentiles_are_those_between_two_readings() -> None:
    earlier = [0.001] * 10_000
    before, now = reading(0, earlier), reading(2, earlier + [0.2] * 100)
    figures = figures_of("zk", before, now, Members(), 0)
    assert (figures.writes.per_second, figures.writes.mean_ms) == (50, 200)
    assert 100 < figures.writes.p50_ms < figures.writes.p99_ms <= 250
    assert [one.page for one in figures.problems] == ["runbooks/slow-writes.md"]


def test_a_restarted_process_gives_no_rate() -> None:
    figures = figures_of("zk", reading(0, [0.1]), reading(1, [0.1] * 9, pid=2), Members(), 0)
    assert figures.writes.per_second is None


def test_what_is_busy_now_comes_before_what_was_busy() -> None:
    paths = TopKeys(configuration.load(None, {}))
    paths.add("/earlier", 1_000_000, 100)
    for second in range(200, 205):
        paths.add("/now", 30, second)
    dump = {"zkd_top_path_reads": paths.top(204), "zkd_top_path_reads_rate": paths.rates(204)}
    rows = top_lists([dump, dump]).reads
    assert [(row.name, row.per_second) for row in rows] == [("/now", 60), ("/earlier", 0)]


@pytest.mark.parametrize(("width", "height"), [(80, 24), (200, 60), (40, 10), (1, 1)])
def test_the_screen_fits_and_names_stay_text(width: int, height: int) -> None:
    names = {f"/\x1b[2J[red]\n{'語' * 200}{n}": 5.0 for n in range(30)}
    now = reading(1, [0.1])
    now.symptoms = Symptoms(complaints=[Complaint("", "\x1b[2J" * 50)] * 5)
    kinds = "path_cost", "path_reads", "user_requests"
    now.top = top_lists([{f"zkd_top_{kind}_rate": names for kind in kinds}])
    lines = screen(figures_of("zk", now, now, Members(), 0), width, height, live=True).plain.split(
        "\n"
    )
    assert len(lines) <= height
    assert all(cell_len(line) <= width and line.isprintable() for line in lines)
    if width >= 80:
        assert any(line.startswith(r"/\x1b[2J[red]\n") for line in lines)
        assert any("Slow requests" in line for line in lines)


def test_the_costs_of_members_add_up() -> None:
    def answer(**rates: dict[str, float]) -> dict:
        lists = top_lists([{f"zkd_top_session_{part}_rate": rates[part] for part in rates}])
        others = {"path_depth": 6, "connections": 1, "clients": [], "events": [], "slow": []}
        return {"lists": json.loads(json.dumps(asdict(lists)))} | others

    answers = {
        1: answer(operations={"0x1": 1}, bytes={"0x1": 2048}, events={"0x1": 0}),
        2: answer(operations={"0x1": 0}, bytes={"0x1": 0}, events={"0x1": 500}),
    }
    now = reading(1, [0.1])
    now.top = views.load(lambda *asked: checked(Replies(1, answers), *asked), 20).lists
    assert now.top.costly_sessions == [SessionCost("0x1", 503, 1, 2048, 500, (2, 1))]
    lines = screen(figures_of("zk", now, now, Members(), 0), 80, 24).plain.split("\n")
    first = next(line for line in lines if line.startswith("0x")).split()
    assert (first[:3], first[-2:]) == (["0x1", "@2,1", "1"], ["500", "503"])


@pytest.mark.parametrize(("height", "has_reads"), [(24, False), (40, True)])
def test_a_low_screen_has_fewer_lists_instead_of_shorter_ones(height: int, has_reads: bool) -> None:
    kinds = "session_operations", "path_cost", "user_requests", "path_reads"
    rates = {f"zkd_top_{kind}_rate": {f"{kind}{n}": 5.0 for n in range(9)} for kind in kinds}
    now = reading(1, [0.1])
    for part in ("bytes", "events"):
        rates[f"zkd_top_session_{part}_rate"] = rates["zkd_top_session_operations_rate"]
    now.top = top_lists([rates])
    figures = replace(
        figures_of("zk", now, now, Members(), 0),
        members=[{"id": 1, "role": "leader", "lag": 0}],
        included_members=[1],
        events=[SimpleNamespace(time_ms=0, server="server 1", text="joined", severity="info")] * 9,
    )
    text = screen(figures, 80, height, live=True).plain
    assert [text.count(kind) >= 3 for kind in kinds] == [True, True, True, has_reads]
    assert text.count("joined") >= 2
