"""Front-ends without processes: see one_process.py.

The files test_*_rules.py replace clocks and constants, which compiled modules have built in. Beside
compiled modules, test_as_python.py runs these files in another process.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from one_process import InOneProcess

from tests.harness.connection_states import IS_COMPILED
from zkd.server.frontend.serving import commits, pipeline
from zkd.server.frontend.writing import from_peer
from zkd.telemetry import logs

collect_ignore_glob = ["test_*_rules.py" if IS_COMPILED else "test_as_python.py"]


@pytest.fixture
def begin(tmp_path: Path) -> Iterator[Callable[..., InOneProcess]]:
    """Makes a front-end with the settings that are given."""
    begun: list[InOneProcess] = []

    def make(**settings: str) -> InOneProcess:
        begun.append(InOneProcess(tmp_path, **settings))
        return begun[-1]

    yield make
    for one in begun:
        with closing(one):
            one.check()


@pytest.fixture
def front(begin: Callable[..., InOneProcess]) -> InOneProcess:
    """A front-end with default settings."""
    return begin()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The time `now` of the pipeline and of commits, which stands still until a test changes it."""
    clock = SimpleNamespace(now=float(int(time.monotonic())))
    for module in (pipeline, commits, from_peer):
        monkeypatch.setattr(module, "monotonic", lambda: clock.now)
    return clock


@pytest.fixture
def logged(monkeypatch: pytest.MonkeyPatch) -> Callable[[str], list[dict]]:
    """Returns the fields of the front-end's log events with a name, since it was last asked."""
    events: dict[str, list[dict]] = {}

    def write(event: str, /, **fields: object) -> None:
        events.setdefault(event, []).append(fields)

    for level in ("debug", "info", "warning", "error"):
        monkeypatch.setattr(logs.get("frontend 1"), level, write)
    return lambda event: events.pop(event, [])
