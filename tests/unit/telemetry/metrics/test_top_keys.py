"""Counts by key over the last slots of time."""

from __future__ import annotations

from time import monotonic

import pytest

from zkd.config import load
from zkd.telemetry.logs.format import Rows
from zkd.telemetry.metrics.top_keys import KEPT_MAX, KEYS_MAX, TopKeys, TopKeysLog, shortened


def busiest(**settings: str) -> TopKeys:
    given = {f"pathStats.{name}": value for name, value in settings.items()}
    return TopKeys(load(None, {"dataDir": "/tmp", **given}))


def test_the_greatest_come_first_and_old_ones_go() -> None:
    counted = busiest(slotCapacity="2", slotDuration="10", topPathMax="2")
    for key, count, now in (("a", 1, 0), ("b", 5, 1), ("c", 3, 2), ("a", 9, 12)):
        counted.add(key, count, now)
    assert list(counted.top(13).items()) == [("a", 10), ("b", 5)]
    assert counted.top(25) == {"a": 10, "b": 5}
    assert counted.top(35) == {"a": 9}
    assert counted.top(500) == {}


def test_the_keys_are_bounded() -> None:
    counted = busiest(topPathMax="5")
    for number in range(3 * KEYS_MAX):
        counted.add(f"k{number}", 1, 0)
        counted.add("busy", 1, 0)
    assert next(iter(counted.top(1))) == "busy"
    assert len(counted._counts) <= KEYS_MAX + KEPT_MAX


@pytest.mark.parametrize(
    ("path", "depth", "found"),
    [("/a/b/c", 2, "/a/b"), ("/a/b", 2, "/a/b"), ("/a", 1, "/a"), ("/", 3, "/"), ("/a/b", 1, "/a")],
)
def test_a_path_is_shortened(path: str, depth: int, found: str) -> None:
    assert shortened(path, depth) == found


class Log:
    """Takes the fields of an event."""

    def info(self, event: str, /, **fields: object) -> None:
        self.told = (event, fields)


def test_the_busiest_are_logged_as_text_and_as_objects() -> None:
    log, counted = Log(), busiest()
    now = monotonic()
    counted.add("/a,b=7", 3, now)
    settings = {"pathStats.enabled": "true", "pathStats.initialDelay": "0s", "dataDir": "/tmp"}
    TopKeysLog(load(None, settings), log, reads=counted).look(now + 1)  # type: ignore[arg-type]
    rows = Rows(({"path": "/a,b=7", "count": 3},))
    expected = {"what": "reads", "paths": ["/a,b=7=3"], "busiest": rows}
    assert log.told == ("paths.busiest", expected)
