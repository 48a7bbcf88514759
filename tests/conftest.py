"""What all tests share. `--tier` selects them (tiers.py). They run what is in the sources: compiled
modules that are older are removed. A failure of an ensemble is reported with the ends of its
servers' logs. Where several processes run tests at the same time, those marked `alone` have the
machine for themselves."""

from __future__ import annotations

import fcntl
import gc
import os
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Generator, Iterator
from concurrent.futures import Executor
from pathlib import Path
from typing import IO

import pytest
from pytest_timeout import Settings
from xdist.workermanage import WorkerController

from tests import needs, tiers
from tests.harness import forking, refusals
from tests.harness.sources import sources_process
from tests.suites import SUITES, unknown

ROOT = Path(__file__).resolve().parents[1]
LOG_END_CHARS = 6000
INTERRUPT_AGAIN_S = 60
PRUNED = 3
"""The exit status of hatch_build.py when it has removed the compiled modules."""
TESTS = ROOT / "tests"
FORKING = ("compatibility", "faults/chaos", "integration", "performance/elections", "unit")
"""The directories whose servers are forked (harness/forking.py)."""
ROOM: pytest.StashKey[IO[str] | None] = pytest.StashKey()
"""The locked file of a worker whose next test runs alone, too."""
LEFT_OUT: pytest.StashKey[list[list[str]]] = pytest.StashKey()
"""The needs of each test that `make test` leaves to `make test-rest`."""


def pytest_addoption(parser: pytest.Parser) -> None:
    choices = [tiers.QUICK, tiers.TEST, tiers.REST, tiers.CI, *SUITES, tiers.ALL]
    text = "the tests of `make quick`, `make test`, `make test-rest`, both (ci), a suite, or all"
    parser.addoption("--tier", choices=choices, default=tiers.CI, help=text)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "alone: watches the clock or needs all cores")
    config.addinivalue_line("markers", "unforked: its servers start with a new interpreter")
    if hasattr(config, "workerinput"):
        return
    if subprocess.run([sys.executable, ROOT / "hatch_build.py", "--prune"]).returncode == PRUNED:
        config.pluginmanager.getplugin("capturemanager").stop_global_capturing()
        os.execv(sys.executable, sys.orig_argv)  # this process has imported the outdated modules
    if config.option.tier == tiers.TEST:
        hidden = tempfile.TemporaryDirectory(prefix="zkd-test-needs-")
        config.add_cleanup(hidden.cleanup)
        needs.hide_programs(Path(hidden.name))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """The collected tests live until the end, so the garbage collector need not look at them.
    It also runs less often, because tests that parse all sources allocate millions of objects."""
    gc.set_threshold(20_000)
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """`make quick` imports only its own files, because the others need packages that it lacks."""
    if config.option.tier == tiers.QUICK and collection_path.match("test_*.py"):
        return None if tiers.is_quick_file(str(collection_path.relative_to(ROOT))) else True
    return None


def _needs_of(item: pytest.Item) -> list[str]:
    return sorted({name for marker in item.iter_markers("needs") for name in marker.args})


def _tier_of(item: pytest.Item) -> str:
    if strange := set(_needs_of(item)) - needs.NEEDS.keys():
        raise pytest.UsageError(f"the marker of {item.nodeid}: tests/needs.py lacks {strange}")
    marker = item.get_closest_marker("suite")
    if marker and (name := ", ".join(marker.args)) not in SUITES:
        raise pytest.UsageError(f"the marker of {item.nodeid}: {unknown(name)}")
    return tiers.tier_of(item.nodeid, {one.name for one in item.iter_markers()}, marker and name)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Tests that run alone come first, where they need not wait for other tests. The
    unit tests are last by their name, and are so short that all workers end together."""
    is_chosen = {}
    left_out = config.stash[LEFT_OUT] = []
    for item in items:
        is_chosen[item] = tiers.includes(config.option.tier, tier := _tier_of(item))
        if tier in SUITES:
            item.add_marker(pytest.mark.timeout(60 * SUITES[tier].limit_minutes))
        elif (config.option.tier, tier) == (tiers.TEST, tiers.REST):
            left_out.append(_needs_of(item))
    config.hook.pytest_deselected(items=[item for item in items if not is_chosen[item]])
    items[:] = filter(is_chosen.get, items)
    if hasattr(config, "workerinput"):
        config.workeroutput["left_out"] = left_out
        first = {item.path for item in items if item.get_closest_marker("alone")}
        items.sort(key=lambda item: (item.path not in first, not item.get_closest_marker("alone")))


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: WorkerController) -> None:
    """Each worker has collected all tests, and the process that reports has collected none."""
    if left_out := getattr(node, "workeroutput", {}).get("left_out"):
        node.config.stash[LEFT_OUT] = left_out


@pytest.hookimpl(wrapper=True, tryfirst=True)  # after the list of failures
def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> Generator[None, object, object]:
    result = yield
    if left_out := config.stash.get(LEFT_OUT, []):
        counts = Counter(name for names in left_out for name in names)
        listed = ", ".join(f"{name} ({count})" for name, count in counts.most_common())
        terminalreporter.write_line(f"Left out: {len(left_out)} tests that need {listed}.")
        terminalreporter.write_line("`sudo make test-rest` installs that with apt, and runs them.")
    return result


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(settings: Settings) -> Generator[None, object, object]:
    """A test that is past its time limit may hang again while it cleans up."""
    result = yield
    if signal.getitimer(signal.ITIMER_REAL)[0]:
        signal.setitimer(signal.ITIMER_REAL, settings.timeout, INTERRUPT_AGAIN_S)
    return result


@pytest.hookimpl(wrapper=True, tryfirst=True)  # the time limit begins after the wait
def pytest_runtest_protocol(
    item: pytest.Item, nextitem: pytest.Item | None
) -> Generator[None, object, object]:
    """One test alone, or several that do not mind. The locks are on two files that are there
    anyway; a worker holds the first while it waits for the second, so no other passes it. The
    tests of one file that run alone keep the lock: each would wait for the others' tests to end."""
    if not hasattr(item.config, "workerinput"):
        return (yield)
    is_alone = item.get_closest_marker("alone") is not None
    room = item.config.stash.get(ROOM, None)
    if room is None:
        room = (TESTS / "conftest.py").open()
        with (TESTS / "__init__.py").open() as gate:
            fcntl.flock(gate, fcntl.LOCK_EX)
            fcntl.flock(room, fcntl.LOCK_EX if is_alone else fcntl.LOCK_SH)
            fcntl.flock(gate, fcntl.LOCK_UN)
    try:
        return (yield)
    finally:
        follows = nextitem is not None and nextitem.path == item.path
        if is_alone and follows and nextitem.get_closest_marker("alone"):
            item.config.stash[ROOM] = room
        else:
            item.config.stash[ROOM] = None
            fcntl.flock(room, fcntl.LOCK_UN)  # also for what it has forked
            room.close()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for name in _needs_of(item):
        if reason := needs.missing(name):
            pytest.skip(f"needs {name}: {reason}")
    unforked = item.get_closest_marker("unforked")
    forking.allow(not unforked and any(item.path.is_relative_to(TESTS / one) for one in FORKING))


@pytest.fixture(autouse=True, scope="session")
def _fork_servers() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        forking.fork_throwaway_servers(patch)
        refusals.check_throwaway_servers(patch)
        yield


@pytest.fixture(autouse=True, scope="session")
def _keep_priority() -> Iterator[None]:
    """Commands that tests call in this process give up theirs: all later tests would miss it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "nice", lambda increment: 0)
        yield


@pytest.fixture(autouse=True, scope="session")
def _no_default_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Commands that tests call in this process must not find the developer's own servers."""
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("ZKD_PROFILE", raising=False)
        absent = tmp_path_factory.getbasetemp() / "no-service" / "zoo.cfg"
        patch.setattr("zkd.ops.client.target.SERVICE_CONFIG", absent)
        yield


@pytest.fixture(scope="session")
def sources() -> Iterator[Executor]:
    """Runs functions with zkd as Python, so that parts of it can be replaced."""
    with sources_process() as process:
        yield process


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "call" and report.failed:
        from tests.harness.ensemble import Ensemble
        from tests.harness.wire import drop_all

        drop_all()
        for value in getattr(item, "funcargs", {}).values():
            for sid, server in value.servers.items() if isinstance(value, Ensemble) else ():
                if server.log.exists():
                    end = server.log.read_text(errors="replace")[-LOG_END_CHARS:]
                    report.sections.append((f"log of server {sid}", end))
    return report
