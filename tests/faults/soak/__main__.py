"""Runs a soak, or reports on one: docs/development/chaos.md.

The exit status is 1 if a figure is beyond its limit. SIGINT and SIGTERM end a run early, with its
report.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.faults.soak import growth, members, plots, samples
from tests.faults.soak.load import Load
from tests.faults.soak.operators import Operators
from tests.faults.soak.tally import Tally
from tests.harness.waiting import until

SAMPLES = "samples.csv"
SAMPLE_EVERY_S = 10.0


def run(out: Path, minutes: float, sessions: float, settings: Sequence[str]) -> None:
    """Put an ensemble under load, and append its figures to the CSV file."""
    with (
        (out / SAMPLES).open("w") as file,
        (out / "failures.log").open("w") as failures,
        members.running(out, settings) as (ensemble, pids),
    ):
        file.write(samples.HEADER)
        until(Load(ensemble, Tally(failures)).prepare, 120, f"see the members' logs in {out}")
        tally, meter = Tally(failures), members.Meter(ensemble, pids, out)
        try:
            Load(ensemble, tally).start(sessions)
            Operators(ensemble, tally).start()
            while (seconds := tally.seconds) < minutes * 60:
                time.sleep(SAMPLE_EVERY_S - seconds % SAMPLE_EVERY_S)
                file.write(samples.lines(tally.seconds, {**meter.read(), **tally.take()}))
                file.flush()
        finally:
            tally.end()


def report(out: Path) -> bool:
    """Draw the plots and print the table; whether the run has passed."""
    try:
        series = samples.parse((out / SAMPLES).read_text())
    except (OSError, ValueError) as error:
        sys.exit(f"{out / SAMPLES}: {error}; name the directory of a soak")
    for figure, subjects in series.items():
        if figure in growth.LIMITS:
            (out / f"{figure}.svg").write_text(plots.plot(figure, subjects))
    rows = growth.judge(series)
    text = growth.table(rows, samples.last_second(series))
    (out / "report.md").write_text(text)
    print(f"{text}The samples, plots and logs are in {out}")
    return growth.passes(rows)


def positive(text: str) -> float:
    if not 0 < float(text) < float("inf"):
        raise argparse.ArgumentTypeError(f"{text} is not a number above 0")
    return float(text)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.soak", description=__doc__)
    parser.add_argument("--minutes", type=positive, default=120)
    parser.add_argument("--sessions", type=positive, default=10, help="new sessions a second")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    parser.add_argument("--out", type=Path, default=Path(time.strftime("build/soak/%Y%m%d-%H%M%S")))
    parser.add_argument("--report", type=Path, metavar="DIRECTORY", help="only report on this run")
    options = parser.parse_args()
    if options.report is None:
        out = options.out.resolve()
        out.mkdir(parents=True, exist_ok=True)
        if any(out.iterdir()):
            parser.error(f"{out} is not empty; name a new directory with --out")
        print(f"For a report meanwhile: python -m tests.faults.soak --report {out}", flush=True)
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            run(out, options.minutes, options.sessions, options.set)
        except KeyboardInterrupt:
            print("The run was ended early.")
    return 0 if report(options.report or options.out) else 1


if __name__ == "__main__":
    sys.exit(main())
