"""Fuzz the ports and the parsers: `python -m tests.faults.fuzz [TARGET ...] [--runs N]`.

Each target runs in a process of its own, with what it has found interesting before in
tests/faults/fuzz/corpus. Findings that were mended are in tests/faults/fuzz/found, and are tried
again.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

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
    with tempfile.TemporaryDirectory(
        prefix="zkd-fuzz-"
    ) as scratch:  # libFuzzer ends without a word
        done = subprocess.run(
            [sys.executable, "-m", "tests.faults.fuzz.one", *arguments],
            cwd=FOLDER.parents[1],
            env=os.environ | {"TMPDIR": scratch},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            check=False,
        )
    return done.returncode, done.stdout[-6000:]


def main() -> int:
    parser = argparse.ArgumentParser(description="Fuzz the ports and the parsers.")
    parser.add_argument("targets", nargs="*", choices=[*NAMES, []], help="all by default")
    parser.add_argument(
        "--runs", type=int, help="inputs, of all targets together; slow ones count more"
    )
    parser.add_argument("--seconds", type=int, default=0, help="for each target; 0: no limit")
    parser.add_argument("--seed", type=int, default=0, help="0: another one each time")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    chosen = parser.parse_args()
    names = chosen.targets or NAMES
    each = RUNS if chosen.runs is None else -(-chosen.runs // len(names))
    failed = 0
    with ThreadPoolExecutor(chosen.jobs) as pool:
        for name, (status, told) in zip(
            names,
            pool.map(
                lambda n: fuzz([n], each, chosen.seed, FOLDER / "corpus", chosen.seconds), names
            ),
            strict=True,
        ):
            failed += status != 0
            done = re.search(r"number_of_executed_units: (\d+)", told)
            count = done[1] if done else "some"
            print(f"{name}: {count} inputs, {'a finding' if status else 'nothing found'}")
            if status:
                print(told)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
