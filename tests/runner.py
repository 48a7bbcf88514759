"""The shared parts of the programs in tests/: options, the output directory, tables, exit status.

A program has a function `main(command)`, which declares and parses its options, and returns whether
the run has passed. Its last line is `run_program(main)`, and its docstring is its `--help`.
"""

from __future__ import annotations

import argparse
import os
import resource
import shutil
import signal
import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, NoReturn

from tests.harness.maven import BuildFailed

BUILD = Path(__file__).resolve().parents[1] / "build"


class CannotRun(Exception):
    """A program cannot complete its run. The message says why."""


class CommandLine(argparse.ArgumentParser):
    """A parser with short forms for the options that many programs have."""

    def option(self, name: str, default: Any, help: str, **details: Any) -> None:
        """Add an option of the type of its default: False makes a flag, and [] a repeatable one."""
        if default is False:
            details["action"] = "store_true"
        elif default == []:
            details["action"] = "append"
        elif default is not None and not isinstance(default, list):
            details.setdefault("type", type(default))
            help += f" (default: {default})"
        self.add_argument(*name.split(), default=default, help=help, **details)

    def out(self, directory: str, help: str = "the directory of the report and the logs") -> None:
        """Add `--out`, whose default is this directory in build/."""
        self.option("--out --output", BUILD / directory, help, metavar="DIRECTORY")

    def settings(self) -> None:
        """Add `--set`, whose value is a list of pairs of a key and a value."""
        self.option("--set", [], "a line of zoo.cfg", type=_setting, metavar="KEY=VALUE")

    def require(self, missing: str | None) -> None:
        """Exit with the message of a `missing()` function of the harness, if it has one."""
        if missing:
            self.error(missing)

    def check_names(self, given: Iterable[str], known: Iterable[str]) -> None:
        """Exit if a name on the command line is not a known one."""
        if unknown := set(given) - set(known):
            self.error(f"unknown: {', '.join(sorted(unknown))}; choose from {', '.join(known)}")


def positive(text: str) -> float:
    """The type of an option that takes a finite number above 0."""
    if not 0 < float(text) < float("inf"):
        raise argparse.ArgumentTypeError(f"{text} is not a number above 0")
    return float(text)


def _setting(text: str) -> list[str]:
    if "=" not in text:
        raise argparse.ArgumentTypeError(f"{text} is not KEY=VALUE")
    return text.split("=", 1)


def run_program(main: Callable[[CommandLine], bool]) -> NoReturn:
    """Call `main`, and exit with 0 if it has passed, 1 if it has failed, or 2 if it could not run.

    SIGTERM acts as Ctrl-C does, so that a program stops its servers in either case.
    """
    module = sys.modules[main.__module__]
    command = CommandLine(
        prog=f"python -m {module.__spec__.name.removesuffix('.__main__')}",
        description=module.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    signal.signal(signal.SIGINT, signal.default_int_handler)  # background jobs ignore it
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))
    try:
        sys.exit(0 if main(command) else 1)
    except (CannotRun, BuildFailed) as error:
        command.exit(2, f"{command.prog}: {error}\n")
    except KeyboardInterrupt:
        command.exit(130, "interrupted\n")


def raise_open_file_limit() -> int:
    """Raise the limit of open files as far as possible, and return it."""
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    return limit


def progress(line: object) -> None:
    """Print to standard error, so that standard output has only the report."""
    print(line, file=sys.stderr, flush=True)


def table_row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(cells)} |"


def markdown(head: Sequence[str], rows: Iterable[Sequence[str]], text_columns: int = 1) -> str:
    """Return a Markdown table. The columns after the first `text_columns` are right-aligned."""
    rule = ["---" if column < text_columns else "---:" for column in range(len(head))]
    return "\n".join(map(table_row, (head, rule, *rows)))


def write_report(file: Path, text: str) -> None:
    """Write the report to a file, whose directory may be new, and print it."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    print(text, end="")


def keep_logs(directory: Path, target: Path) -> None:
    """Replace `target` with copies of the logs of the servers and programs in `directory`."""
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True)
    for log in (*directory.glob("*/log"), *directory.glob("ensemble/*/log")):
        shutil.copy(log, target / f"{log.parent.name}.log")
    for log in directory.glob("*.log"):
        shutil.copy(log, target)
    progress(f"The logs are in {target}.")
