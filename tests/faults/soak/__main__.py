"""Runs a soak, or reports on one: docs/development/tests.md.

The exit status is 1 if a figure is beyond its limit. SIGINT and SIGTERM end a run early, with its
report.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from pathlib import Path

from tests.faults.soak import maintenance, members, report
from tests.faults.soak.load import Load, Operators, Tally
from tests.harness.waiting import until
from tests.runner import CannotRun, CommandLine, positive, run_program, write_report

SAMPLES = "samples.csv"
SAMPLE_EVERY_S = 10.0
PENDING_MINUTES = 25
"""Longer than any alert stays pending. A shorter run waits only for its own duration."""


def run(out: Path, minutes: float, sessions: float, settings: Sequence[str]) -> None:
    """Put an ensemble under load, then maintain it, and append its figures to the CSV file."""
    with (
        (out / SAMPLES).open("w") as file,
        (out / "failures.log").open("w") as failures,
        members.running(out, settings) as servers,
    ):
        ensemble = servers.ensemble
        file.write(report.HEADER)
        until(Load(ensemble, Tally(failures)).prepare, 120, f"see the members' logs in {out}")
        tally, meter = Tally(failures), members.Meter(servers, out)
        try:
            Load(ensemble, tally).start(sessions)
            Operators(ensemble, tally).start()
            while (seconds := tally.seconds) < minutes * 60:
                time.sleep(SAMPLE_EVERY_S - seconds % SAMPLE_EVERY_S)
                file.write(report.csv_lines(tally.seconds, {**meter.read(), **tally.take()}))
                file.flush()
        finally:
            tally.end()
        alarms = maintenance.false_alarms(servers, out, 60 * min(minutes, PENDING_MINUTES))
        failures.writelines(f"{alarm}\n" for alarm in alarms)
        file.write(report.csv_lines(seconds, {("ensemble", "alarms"): len(alarms)}))


def judge_run(out: Path) -> bool:
    """Draw the plots and print the table. Return whether the run has passed."""
    try:
        series = report.parse((out / SAMPLES).read_text())
    except (OSError, ValueError) as error:
        raise CannotRun(f"{out / SAMPLES}: {error}; name the directory of a soak") from None
    for figure, subjects in series.items():
        if figure in report.LIMITS:
            (out / f"{figure}.svg").write_text(report.plot(figure, subjects))
    rows = report.judge(series)
    write_report(out / "report.md", report.table(rows, report.last_second(series)))
    print(f"The samples, plots and logs are in {out}")
    return report.passes(rows)


def main(command: CommandLine) -> bool:
    command.option("--minutes", 120, "the duration", type=positive)
    command.option("--sessions", 10, "new sessions a second", type=positive)
    command.settings()
    command.out(time.strftime("soak/%Y%m%d-%H%M%S"))
    command.option("--report", None, "only report on this run", type=Path, metavar="DIRECTORY")
    options = command.parse_args()
    if options.report is None:
        if not shutil.which("prometheus"):
            raise CannotRun("prometheus is not on the PATH; install the package of that name")
        out = options.out.resolve()
        out.mkdir(parents=True, exist_ok=True)
        if any(out.iterdir()):
            command.error(f"{out} is not empty; name a new directory with --out")
        print(f"For a report meanwhile: python -m tests.faults.soak --report {out}", flush=True)
        try:
            settings = list(map("=".join, options.set))
            run(out, options.minutes, options.sessions, settings)
        except KeyboardInterrupt:
            print("The run was ended early.")
    return judge_run(options.report or options.out)


if __name__ == "__main__":
    run_program(main)
