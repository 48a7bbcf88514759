"""Fuzz the ports and the parsers: `python -m tests.faults.fuzz [TARGET ...] [--runs N]`.

Each target runs in a process of its own, with what it has found interesting before in
tests/faults/fuzz/corpus. Findings that were mended are in tests/faults/fuzz/found, and are tried
again.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.runner import CommandLine, run_program

NAMES = (
    "stranger", "either", "client", "learner", "voter", "asker", "remote", "heartbeats", "login",
    "web", "segment", "replay", "snapshot", "manifest", "records", "apache_snapshot", "apache_log",
    "migration", "subtree", "extensions", "snap", "answer", "token",
)  # fmt: skip
"""Of targets.py, which is not imported here."""
FOLDER = Path(__file__).parent
RUNS = 100_000
"""For each target, by default."""


def fuzz(
    names: Sequence[str], runs: int, seed: int, corpus: Path, seconds: int = 0
) -> tuple[int, str]:
    """The status of a process that fuzzes these targets in turn, and the end of what it said.

    `runs` and `seconds` (0: no limit) are for each; `corpus` has a folder for each.
    """
    for name in names:
        (corpus / name).mkdir(parents=True, exist_ok=True)
        for path in FOLDER.glob(f"found/{name}-*"):
            (corpus / name / path.name).write_bytes(path.read_bytes())
    arguments = [",".join(names), str(runs), str(seconds), str(seed), str(corpus)]
    # libFuzzer exits without removing temporary files.
    with tempfile.TemporaryDirectory(prefix="zkd-fuzz-") as scratch:
        done = subprocess.run(
            [sys.executable, "-m", "tests.faults.fuzz.one", *arguments],
            cwd=FOLDER.parents[2],
            env=os.environ | {"TMPDIR": scratch},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            check=False,
        )
    return done.returncode, done.stdout[-6000:]


def main(command: CommandLine) -> bool:
    command.add_argument("targets", nargs="*", metavar="TARGET", help=f"default: {' '.join(NAMES)}")
    command.option("--runs", None, "inputs of all targets together; slow ones count more", type=int)
    command.option("--seconds", 0, "for each target; 0: no limit")
    command.option("--seed", 0, "0: another one each time")
    command.option("--jobs", os.cpu_count(), "targets at a time")
    options = command.parse_args()
    command.check_names(options.targets, NAMES)
    names = options.targets or NAMES
    runs = RUNS if options.runs is None else -(-options.runs // len(names))

    def passes(name: str) -> bool:
        status, output = fuzz([name], runs, options.seed, FOLDER / "corpus", options.seconds)
        count = re.search(r"number_of_executed_units: (\d+)", output)
        verdict = f"a finding\n{output}" if status else "nothing found"
        print(f"{name}: {count[1] if count else 'some'} inputs, {verdict}", flush=True)
        return not status

    with ThreadPoolExecutor(options.jobs) as pool:
        return all(list(pool.map(passes, names)))


if __name__ == "__main__":
    run_program(main)
