"""The programs of the suites, in parts that `make release` records one by one.

Each part is the command in its test's name, after `python -m tests.`. Runs of Apache ZooKeeper
alone, and benchmarks, are left out. The programs use all cores by themselves.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
import tomllib
from contextlib import suppress

import pytest

from tests.compatibility.applications.table import RUNS
from tests.faults.chaos.__main__ import TARGETS
from tests.faults.overload.scenes import SCENES
from tests.harness.ensemble import ZKD
from tests.harness.process_tree import die_with_parent
from tests.harness.variants import in_suite
from tests.suites import ROOT

CORES = len(os.sched_getaffinity(0))
STOPS_WITHIN_S = 45
AREAS = tomllib.loads((ROOT / "tests/mutations/areas.toml").read_text())

PARTS = {
    "faults": [
        *(f"faults.nemesis --seed {seed}" for seed in (2, 18, 19, 100, 101, 300)),
        "faults.nemesis --seed 1 --small",
        "faults.nemesis --seed 103 --cold",
        f"faults.simulation --sample 3000 --jobs {CORES}",
        *(f"faults.chaos --only '{target}' --rounds 10" for target in TARGETS),
        "faults.chaos --only stalls",
        "performance.elections --on zkd --rounds 2",
        "faults.fuzz --runs 500000",
    ],
    "compatibility": [
        "compatibility.conformance.differential --requests 50000",
        "compatibility.conformance.reconfigs --seed 0",
        "compatibility.conformance.kazoo_suite",
        "compatibility.clients.published zookeeper",
        "compatibility.clients.published curator",
    ],
    "applications": [
        f"compatibility.applications {run.name}{' --on zkd' * (ZKD in run.kinds)}" for run in RUNS
    ],
    "scale": [f"faults.overload --only {scene}" for scene in SCENES],
    "operation": ["integration.alerts.run"],
    "packages": [
        "project.installs.run --debian bookworm",
        "project.installs.pythons --debian trixie",
        "project.installs.pythons .venv/conda-3.12/bin/python",
        "project.installs.pythons .venv/conda-3.14/bin/python",
    ],
    "mutations": [f"mutations {area} --jobs {CORES}" for area in AREAS],
    "soak": ["faults.soak --python .venv/soak-3.12/bin/python"],
}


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
