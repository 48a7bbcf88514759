"""The measurement of growth: the trees that it writes, what is a miss, a run on small trees."""

from __future__ import annotations

import pytest

from tests.performance.bench import growth
from tests.performance.bench.compare import Row
from tests.performance.bench.generator import Case, Timing, build
from tests.performance.bench.growth import Grown, misses, table, znodes
from tests.performance.bench.test_compare import result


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
    assert misses(rows, grown) == [
        "get 64x1, 100 B with 500 znodes: 0.89 (0.89-0.89) of the rate",
        "500 znodes: the start takes 1.10 s",
        "500 znodes: 1024 MB of memory",
    ]
    assert table(rows, grown).splitlines()[-1] == ("| 500 | 1.10 | 1024 | 89 | 0.89 (0.89-0.89) |")


@pytest.mark.slow("repetitions")
def test_the_generator_takes_the_trees_for_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """It checks every value that it reads."""
    build()
    monkeypatch.setattr(growth, "STARTS", 1)
    monkeypatch.setattr(growth, "HOT", 1000)
    text, bad = growth.report([1000, 3000], Timing(0.2, 0.0), 1)
    assert bad == 0, text
    assert [line.split("|")[1].strip() for line in text.splitlines()[2:4]] == ["1,000", "3,000"]
