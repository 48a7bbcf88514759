"""The fence: calls with a time limit, and a log that cannot be flooded."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time

import pytest

from zkd.base.errors import OperatorError
from zkd.plugins.guard import Late, Limited, PluginFaults, Provenance, described, run_limited
from zkd.telemetry.metrics.instruments import CounterSet


def test_a_call_gives_its_value_or_its_exception() -> None:
    assert run_limited("x", lambda: 7, 5.0) == 7
    with pytest.raises(ZeroDivisionError):
        run_limited("x", lambda: 1 // 0, 5.0)
    with pytest.raises(SystemExit):
        run_limited("x", lambda: exit(1), 5.0)


def test_a_fault_that_is_the_operators_is_told_in_its_own_words() -> None:
    error = OperatorError("cannot be read", "/etc/zkd/users.yaml", "check its rights")
    assert described(error) == "/etc/zkd/users.yaml: cannot be read"
    assert described(KeyError("x")) == "KeyError: 'x'"


def test_a_late_call_is_given_up_and_the_next_one_runs() -> None:
    limited = Limited("x")
    forever = threading.Event()
    with pytest.raises(Late, match=r" 0\.02 s"):
        limited.run(lambda: forever.wait(30), 0.02)
    assert limited.run(lambda: 7, 5.0) == 7
    forever.set()
    limited.close()


def test_calls_run_in_one_thread_that_ends_with_close() -> None:
    limited = Limited("x")
    threads = [limited.run(threading.current_thread, 5.0) for _ in range(3)]
    assert len(set(threads)) == 1
    limited.close()
    threads[0].join(5.0)
    assert not threads[0].is_alive()


def test_every_fault_is_counted_by_plugin_and_kind() -> None:
    faults = PluginFaults()
    for _ in range(5):
        faults.report(Provenance("auth.a", "acme", "1"), "raised", "raised in matches")
    faults.report(Provenance("auth.b", "acme", "1"), "late", "late")
    assert faults.counts == {("auth.a", "raised"): 5, ("auth.b", "late"): 1}


def test_faults_feed_a_metric_also_with_those_before_it_was_there() -> None:
    faults, counted = PluginFaults(), CounterSet()
    faults.report(Provenance("auth.a", "acme", "1"), "raised", "raised")
    faults.feed(counted.add)
    faults.report(Provenance("auth.a", "acme", "1"), "late", "late")
    assert counted.values == {"auth.a": 2}


PAUSED = """
import os, signal, time
from zkd.plugins.guard import Limited

def call():
    os.kill(os.getpid(), signal.SIGSTOP)
    until = time.thread_time() + 0.01
    while time.thread_time() < until:
        pass
    return "answered"

print(Limited("x").run(call, 0.05))
"""


def test_a_pause_of_the_process_is_not_the_time_of_a_call() -> None:
    with subprocess.Popen([sys.executable, "-c", PAUSED], stdout=subprocess.PIPE) as process:
        os.waitpid(process.pid, os.WUNTRACED)
        time.sleep(0.2)  # the pause
        process.send_signal(signal.SIGCONT)
        assert process.communicate()[0] == b"answered\n"


def test_a_call_that_polls_is_late_too() -> None:
    def poll() -> None:
        while True:
            time.sleep(0.002)

    with pytest.raises(Late):
        run_limited("x", poll, 0.05)
