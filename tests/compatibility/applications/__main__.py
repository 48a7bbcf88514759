"""Run the applications on zkd and on Apache ZooKeeper, and print the tables of their results."""

from __future__ import annotations

import argparse
import logging
import shutil
import sys
import time
import traceback
from pathlib import Path

from tests.compatibility.applications import table
from tests.compatibility.applications.catalog import RUNS
from tests.compatibility.applications.mix import Mix
from tests.compatibility.applications.stage import Run, perform
from tests.harness.ensemble import APACHE, ZKD
from tests.harness.servers import folder_for

KINDS = {"zkd": ZKD, "apache": APACHE}


def attempt(run: Run, kind: str, label: str, output: Path, record: bool) -> table.Result:
    """One run. After a failure its logs are copied to `output`, and the other runs continue."""
    began = time.monotonic()
    shutil.rmtree(output / label, ignore_errors=True)
    with folder_for(run.name) as directory:
        try:
            mix = Mix() if record else None
            stage = perform(run, kind, directory, mix)
            if mix is not None:
                beside = Path(__file__).parent / run.name
                target = beside / "mix.json" if beside.is_dir() else output / f"{run.name}.json"
                target.parent.mkdir(parents=True, exist_ok=True)
                target.write_text(mix.text() + "\n")
            result = table.Result("", stage.times, stage.checked)
        except Exception:  # noqa: BLE001 - any failure is this run's result, and is printed
            result = table.Result(traceback.format_exc())
            for log in (*directory.glob("*/log"), *directory.glob("ensemble/*/log")):
                (output / label).mkdir(parents=True, exist_ok=True)
                shutil.copy(log, output / label / f"{log.parent.name}.log")
            print(f"{result.failure}\nThe logs are in {output / label}.", file=sys.stderr)
    print(f"{label}, {time.monotonic() - began:.0f} s, {result}", file=sys.stderr, flush=True)
    return result


def main() -> int:
    names = [run.name for run in RUNS]
    parser = argparse.ArgumentParser(
        prog="python -m tests.compatibility.applications", description=__doc__
    )
    parser.add_argument("names", nargs="*", metavar="RUN", help=f"default: {' '.join(names)}")
    parser.add_argument("--on", choices=KINDS, help="begin only on this kind of server")
    parser.add_argument("--output", type=Path, default=Path("build/applications"), metavar="DIR")
    parser.add_argument(
        "--record",
        action="store_true",
        help="summarize the requests to zkd in applications/RUN/mix.json; a proxy records "
        "them, which distorts the times",
    )
    options = parser.parse_args()
    if unknown := set(options.names) - set(names):
        parser.error(f"no run is named {min(unknown)}; choose from {', '.join(names)}")
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)  # every fault drops a connection
    results = []
    for run in RUNS:
        found = {
            kind: attempt(
                run, kind, f"{run.name}-{name}", options.output, options.record and kind == ZKD
            )
            for name, kind in KINDS.items()
            if run.name in (options.names or names)
            and kind in run.kinds
            and options.on in (None, name)
        }
        if found:
            results.append((run, found))
    text = f"{table.runs(results)}\n{table.times(results)}"
    options.output.mkdir(parents=True, exist_ok=True)
    (options.output / "results.md").write_text(text)
    print(text, end="")
    return int(any(result.failure for _, found in results for result in found.values()))


if __name__ == "__main__":
    sys.exit(main())
