"""Run the applications on zkd and on Apache ZooKeeper, and print the tables of their results."""

from __future__ import annotations

import logging
import shutil
import time
import traceback
from pathlib import Path

from tests.compatibility.applications import table
from tests.compatibility.applications.mix import Mix
from tests.compatibility.applications.stage import Run, perform
from tests.compatibility.applications.table import RUNS
from tests.harness.ensemble import APACHE, ZKD
from tests.harness.servers import folder_for
from tests.runner import CommandLine, keep_logs, progress, run_program, write_report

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
            progress(result.failure)
            keep_logs(directory, output / label)
    progress(f"{label}, {time.monotonic() - began:.0f} s, {result}")
    return result


def main(command: CommandLine) -> bool:
    names = [run.name for run in RUNS]
    command.add_argument("names", nargs="*", metavar="RUN", help=f"default: {' '.join(names)}")
    command.option("--on", None, "begin only on this kind of server", choices=KINDS)
    command.option("--record", False, "renew RUN/mix.json through a proxy, which distorts times")
    command.out("applications")
    options = command.parse_args()
    command.check_names(options.names, names)
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)  # every fault drops a connection
    results = []
    for run in RUNS:
        by_kind = {
            kind: attempt(
                run, kind, f"{run.name}-{name}", options.out, options.record and kind == ZKD
            )
            for name, kind in KINDS.items()
            if run.name in (options.names or names)
            and kind in run.kinds
            and options.on in (None, name)
        }
        if by_kind:
            results.append((run, by_kind))
    write_report(options.out / "results.md", f"{table.runs(results)}\n{table.times(results)}")
    return not any(result.failure for _, by_kind in results for result in by_kind.values())


if __name__ == "__main__":
    run_program(main)
