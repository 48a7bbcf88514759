"""The stacks that SIGQUIT puts into the log."""

from __future__ import annotations

import os
import re
import signal
import threading
from types import FunctionType

from tests.harness.waiting import until
from zkd.server.stacks import SILENT, THREADS_MAX, SilentStacks, of_threads
from zkd.server.supervisor import process
from zkd.server.supervisor.process import Supervisor


def test_each_thread_has_its_name_and_its_innermost_call_first() -> None:
    ending = threading.Event()
    thread = threading.Thread(target=ending.wait, name="waits")
    thread.start()
    try:
        until(lambda: re.match(r"\S*threading.py:\d+ wait < ", of_threads(None)["waits"]))
        found = of_threads(None)
    finally:
        ending.set()
        thread.join()
    here = r"zkd/server/stacks.py:\d+ of_threads < unit/server/test_stacks.py:\d+ test_each_thread"
    assert re.match(here, found["MainThread"])


def test_a_childs_stack_ends_above_the_supervisors_calls() -> None:
    code = (lambda: of_threads(None)).__code__
    code = code.replace(co_name=Supervisor._child.__name__, co_filename=process.__file__)
    stack = FunctionType(code, globals())()["MainThread"]
    assert re.fullmatch(r"zkd/server/stacks.py:\d+ of_threads", stack)


def test_the_main_thread_is_shown_among_too_many_others() -> None:
    ending = threading.Event()
    threads = [threading.Thread(target=ending.wait) for _ in range(THREADS_MAX)]
    for thread in threads:
        thread.start()
    try:
        found = of_threads(None)
    finally:
        ending.set()
        for thread in threads:
            thread.join()
    assert len(found) == THREADS_MAX
    assert "MainThread" in found


def count_for_ever(ready: int) -> None:
    os.write(ready, b".")
    sum(iter(int, 1))  # does not come back to Python: no handler of a signal runs


def test_a_process_that_hangs_outside_of_python_has_a_stack_too() -> None:
    stacks = SilentStacks()
    ready_r, ready_w = os.pipe()
    pid = os.fork()
    if pid == 0:
        stacks.register()
        count_for_ever(ready_w)
    try:
        os.read(ready_r, 1)
        innermost = r"unit/server/test_stacks.py:\d+ count_for_ever < "
        for _ in range(2):
            until(lambda: re.match(innermost, stacks.of(pid)))  # the child needs a turn on a core
        os.kill(pid, signal.SIGSTOP)
        os.waitpid(pid, os.WUNTRACED)
        assert re.fullmatch(r"unknown: .*state stopped", stacks.of(pid))
    finally:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        os.close(ready_r)
        os.close(ready_w)
    assert SILENT not in (signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
