"""Runs each command of programs.py as a test. The programs use all cores by themselves."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
from contextlib import suppress

import pytest

from tests.harness.process_tree import die_with_parent
from tests.harness.variants import in_suite
from tests.release.programs import PARTS
from tests.suites import ROOT

STOPS_WITHIN_S = 45


@pytest.mark.alone
@pytest.mark.parametrize(
    "command", [in_suite(suite, one) for suite in PARTS for one in PARTS[suite]]
)
def test_program(command: str) -> None:
    """After Ctrl-C or the time limit, SIGTERM lets the program stop its servers."""
    words = [sys.executable, "-m", *shlex.split(f"tests.{command}")]
    with subprocess.Popen(words, cwd=ROOT, process_group=0, preexec_fn=die_with_parent) as program:
        try:
            assert program.wait() == 0, f"to repeat it: {shlex.join(words)}"
        finally:
            program.terminate()
            with suppress(subprocess.TimeoutExpired):
                program.wait(STOPS_WITHIN_S)
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
