"""The programs of the suites: commands after `python -m tests.`, which are recorded one by one.

This table is apart from test_programs.py, so that an edit of one command keeps the others' results.
Runs of Apache ZooKeeper alone, and benchmarks, are left out.
"""

from __future__ import annotations

import os
import tomllib

from tests.compatibility.applications.table import RUNS
from tests.faults.chaos.__main__ import TARGETS
from tests.faults.nemesis import scenes
from tests.faults.overload.scenes import SCENES
from tests.harness.ensemble import ZKD
from tests.suites import ROOT

CORES = len(os.sched_getaffinity(0))
AREAS = tomllib.loads((ROOT / "tests/mutations/areas.toml").read_text())

PARTS = {
    "faults": [
        *(f"faults.nemesis --seed {seed}" for seed in (2, 18, 19, 101, 400)),
        "faults.nemesis --seed 1 --small",
        "faults.nemesis --seed 103 --cold",
        *(f"faults.nemesis.scenes {name}" for name in scenes.SCENES),
        f"faults.simulation --sample 3000 --jobs {CORES}",
        *(f"faults.chaos --only '{one}' --rounds 10" for one in TARGETS if one != "frontend 2"),
        "faults.chaos --only stalls",
        "performance.elections --on zkd --rounds 1",
        "faults.fuzz --runs 500000",
    ],
    "compatibility": [
        "compatibility.conformance.differential --seed 5 --requests 30000",  # 1 to 4 are recorded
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
        "project.installs.pythons .venv/conda-3.15/bin/python",
    ],
    "mutations": [f"mutations {area} --jobs {CORES}" for area in AREAS],
    "soak": ["faults.soak"],
}
