"""Causes faults on real servers, and compares the alerts that are sent with the expected ones.

It needs root, for tmpfs mounts and control groups. The exit status is 1 if a fault sends other
alerts than its own.
"""

from __future__ import annotations

import os
import tempfile
import time
import traceback
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path

from tests.integration.alerts.faults import FAULTS
from tests.integration.alerts.lab import Lab
from tests.runner import CommandLine, run_program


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


def main(command: CommandLine) -> bool:
    command.add_argument("faults", nargs="*", metavar="FAULT", help=f"default: {' '.join(FAULTS)}")
    command.option("--jobs", 5, "faults at a time; they mostly wait")
    options = command.parse_args()
    command.check_names(options.faults, FAULTS)
    if os.geteuid() != 0:
        command.error("run it as root: each server gets a tmpfs")
    wrong = 0
    for busy, jobs in ((False, options.jobs), (True, 1)):
        names = [name for name in options.faults or FAULTS if FAULTS[name].busy == busy]
        with ProcessPoolExecutor(jobs, max_tasks_per_child=1) as pool:
            for done in as_completed([pool.submit(provoke, name) for name in names]):
                good, line = done.result()
                wrong += not good
                print(line, flush=True)
    return not wrong


if __name__ == "__main__":
    run_program(main)
