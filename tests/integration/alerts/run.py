"""Causes faults on real servers, and compares the alerts that are sent with the expected ones.

    python -m tests.integration.alerts.run [--jobs N] [FAULT...]

It needs root, for tmpfs mounts and control groups. The exit status is 1 if a fault sends other
alerts than its own.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
import traceback
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path

from tests.integration.alerts.faults import FAULTS
from tests.integration.alerts.lab import Lab


def provoke(name: str) -> tuple[bool, str]:
    """Cause one fault; whether its alerts were the expected ones, and a line that lists them."""
    fault, began = FAULTS[name], time.monotonic()
    try:
        with tempfile.TemporaryDirectory(prefix="zkd-alerts-") as folder, Lab(Path(folder)) as lab:
            fault.cause(lab)
            outcome = lab.outcome(fault.sent | fault.held)
    except Exception:  # noqa: BLE001 - the other faults still run
        return False, f"ERROR {name}\n{traceback.format_exc()}"
    good = outcome.sent == fault.sent and fault.held <= outcome.fired
    sent, held = (
        " ".join(sorted(names)) or "-" for names in (outcome.sent, outcome.fired - outcome.sent)
    )
    return good, (
        f"{'ok' if good else 'WRONG':5} {name:18} {time.monotonic() - began:4.0f} s"
        f"  messages: {outcome.messages}  sent: {sent}  held back: {held}"
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"faults: {' '.join(FAULTS)}")
    parser.add_argument("faults", nargs="*", metavar="FAULT", help="default: all")
    parser.add_argument("--jobs", type=int, default=5, help="faults at a time; they mostly wait")
    options = parser.parse_args()
    if unknown := set(options.faults) - set(FAULTS):
        parser.error(f"no such fault: {', '.join(sorted(unknown))}; --help lists them")
    if os.geteuid() != 0:
        parser.error("run it as root: each server gets a tmpfs")
    wrong = 0
    for busy, jobs in ((False, options.jobs), (True, 1)):
        names = [name for name in options.faults or FAULTS if FAULTS[name].busy == busy]
        with ProcessPoolExecutor(jobs, max_tasks_per_child=1) as pool:
            for done in as_completed([pool.submit(provoke, name) for name in names]):
                good, line = done.result()
                wrong += not good
                print(line, flush=True)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
