"""A plugin for pytest that runs the collected tests against mutants, with one fork for each.

A first fork measures which lines each test reaches, and in what time. A mutant's fork replaces the
code of one function, runs the tests that reach the changed line, and stops at the first failure.
"""

from __future__ import annotations
import __future__

import gc
import importlib
import json
import os
import pickle
import resource
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import CodeType, FunctionType
from typing import NamedTuple

import pytest
from hypothesis import Phase, settings

settings.register_profile("mutants", derandomize=True, phases=[Phase.explicit, Phase.generate])
settings.load_profile("mutants")

ORDER = "order.pickle"
"""In the copy: the mutants to try, their last killers, the file for verdicts, and the job count."""
WARMED = ("zkd.", "tests.", "hypothesis.")
"""What tests import late from these packages is imported once, instead of in each fork."""


class Mutant(NamedTuple):
    module: str
    name: str
    function: str
    first_line: int
    """The line of the function's first decorator or of its `def`."""
    lines: range
    """A test that executes one of these lines reaches the change."""
    source: str


def _inner(code: CodeType, name: str) -> CodeType:
    """Return the code of a class or function. A generic one is in the scope of its parameters."""
    inner = {one.co_name: one for one in code.co_consts if isinstance(one, CodeType)}
    return inner.get(name) or _inner(inner[f"<generic parameters of {name}>"], name)


def _compiled(mutant: Mutant, original: CodeType) -> CodeType:
    """Return the mutant's code. A method keeps the cell of `super()` even if it loses the call."""
    *owners, name = mutant.function.split(".")
    indent = "\n    "
    source = mutant.source + (f"{indent}__class__" if original.co_freevars else "")
    for owner in owners:
        source = f"class {owner}:{indent}" + source.replace("\n", indent)
    code = compile(source, mutant.module, "exec", __future__.annotations.compiler_flag)
    for part in (*owners, name):
        code = _inner(code, part)
    return code


def _fork(work: Callable[[], object]) -> tuple[int, Path]:
    """Start `work` in a process group and a temporary directory of its own."""
    folder = Path(tempfile.mkdtemp(prefix="mutant-"))
    if pid := os.fork():
        return pid, folder
    try:
        os.setpgid(0, 0)
        os.environ["TMPDIR"] = tempfile.tempdir = str(folder)
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        try:
            result = work()
        except Exception:  # noqa: BLE001
            result = RuntimeError(traceback.format_exc())
        (folder / "result").write_bytes(pickle.dumps(result))
    finally:
        os._exit(0)


def _finish(pid: int, folder: Path) -> object:
    """Clean up after a fork that has ended, and return its result; None if it has crashed."""
    with suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)
    result = folder / "result"
    value = pickle.loads(result.read_bytes()) if result.exists() else None
    shutil.rmtree(folder, ignore_errors=True)
    if isinstance(value, RuntimeError):
        raise value
    return value


def _in_fork(work: Callable[[], object]) -> object:
    pid, folder = _fork(work)
    os.waitpid(pid, 0)
    return _finish(pid, folder)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo) -> None:
    """Count a failure, but spare its report, which would take longer than most tests."""
    is_failed = call.excinfo and not call.excinfo.errisinstance(pytest.skip.Exception)
    if is_failed and not item.get_closest_marker("xfail"):
        item.session.testsfailed, call.excinfo = 1, None


def _first_failure(items: Sequence[pytest.Item], before: Callable[[pytest.Item], object]) -> str:
    """Run the tests until one fails, and return its ID, or "" if all pass."""
    for item, following in zip(items, [*items[1:], None], strict=False):
        before(item)
        try:
            item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        except BaseException:
            if not item.session.testsfailed:
                raise
        if item.session.testsfailed:
            with suppress(BaseException):
                item.session._setupstate.teardown_exact(None)
            return item.nodeid
    return ""


def _survey(items: Sequence[pytest.Item], modules: set[str]) -> tuple:
    """Return the first failure, each test's CPU time, the tests by line, and the imports."""
    from coverage import Coverage

    coverage, began = Coverage(data_file=None, include=modules, config_file=False), {}

    def before(item: pytest.Item) -> None:
        coverage.switch_context(item.nodeid)
        began[item.nodeid] = time.process_time()

    coverage.set_option("run:disable_warnings", ["no-data-collected"])
    coverage.set_option("run:core", "ctrace")  # the default core cannot tell tests apart
    coverage.start()
    failure = _first_failure(items, before)
    ends = [*began.values(), time.process_time()][1:]
    coverage.stop()
    seconds = {test: end - start for (test, start), end in zip(began.items(), ends, strict=True)}
    data = coverage.get_data()
    reached = {module: data.contexts_by_lineno(str(Path(module).resolve())) for module in modules}
    return failure, seconds, reached, [name for name in sys.modules if name.startswith(WARMED)]


def _try(function: FunctionType, code: CodeType, items: list, seconds: dict[str, float]) -> str:
    """Return the first test that fails with the mutant, or takes far more CPU time than without it.
    A test that hangs uses no CPU time. Its limit on the clock grows with the machine's load."""

    def before(item: pytest.Item) -> None:
        limit = 0.5 + 3 * seconds[item.nodeid]
        slowdown = max(1, os.getloadavg()[0] / len(os.sched_getaffinity(0)))
        signal.setitimer(signal.ITIMER_PROF, limit, limit)
        signal.setitimer(signal.ITIMER_REAL, 20 * limit * slowdown, limit)
        hard = resource.getrlimit(resource.RLIMIT_CPU)[1]
        resource.setrlimit(resource.RLIMIT_CPU, (int(time.process_time() + 2 * limit + 2), hard))

    def time_out(*_: object) -> None:
        items[0].session.testsfailed = 1
        raise KeyboardInterrupt

    function.__code__ = code
    items[0].config.pluginmanager.unregister(name="terminalreporter")  # a mutant may close its file
    os.dup2(1, 2)
    for number in (signal.SIGPROF, signal.SIGALRM):
        signal.signal(number, time_out)
    return _first_failure(items, before)


def pytest_runtestloop(session: pytest.Session) -> bool:
    mutants, last_killers, verdicts, jobs = pickle.loads(Path(ORDER).read_bytes())
    items, modules = {item.nodeid: item for item in session.items}, {m.module for m in mutants}
    if session.testsfailed or not items:
        pytest.exit("the tests cannot be collected", 2)
    failure, seconds, reached, imports = _in_fork(lambda: _survey(session.items, modules))
    if failure:
        pytest.exit(f"{failure} fails without a mutant", 2)
    for name in (*imports, *(module[:-3].replace("/", ".") for module in modules)):
        importlib.import_module(name)
    gc.unfreeze()
    functions = {
        (one.__code__.co_filename, one.__code__.co_qualname, one.__code__.co_firstlineno): one
        for one in gc.get_objects()
        if type(one) is FunctionType
    }
    gc.freeze()
    kills, running, trusted = defaultdict(Counter), {}, {"", "crash"}

    def record(mutant: Mutant, killer: str, cpu: float) -> None:
        with verdicts.open("a") as file:
            print(json.dumps([mutant.module, mutant.name, killer, round(cpu, 3)]), file=file)

    def wait() -> None:
        pid, _, usage = os.wait4(-1, 0)
        mutant, function, folder = running.pop(pid)
        killer = _finish(pid, folder)
        killer = "crash" if killer is None else killer
        if killer not in trusted:
            if _in_fork(partial(_try, function, function.__code__, [items[killer]], seconds)) != "":
                pytest.exit(f"{killer} fails or times out without a mutant when it runs alone", 2)
            trusted.add(killer)
        kills[mutant.module, mutant.function][killer] += 1
        record(mutant, killer, usage.ru_utime + usage.ru_stime)

    try:
        for mutant in mutants:
            tests = {test for n in mutant.lines for test in reached[mutant.module].get(n, ())}
            if not (tests := tests & items.keys()):
                record(mutant, "", 0)
                continue
            last = last_killers.get((mutant.module, mutant.name))
            near = kills[mutant.module, mutant.function]
            cost = {test: (test != last) * seconds[test] / (1 + 5 * near[test]) for test in tests}
            order = [items[test] for test in sorted(tests, key=cost.get)]
            path = str(Path(mutant.module).resolve())
            function = functions[path, mutant.function, mutant.first_line]
            code = _compiled(mutant, function.__code__)
            pid, folder = _fork(partial(_try, function, code, order, seconds))
            running[pid] = mutant, function, folder
            if len(running) >= jobs:
                wait()
        while running:
            wait()
    finally:
        for pid, (*_, folder) in running.items():
            _finish(pid, folder)
    return True
