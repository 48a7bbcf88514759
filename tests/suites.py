"""Prints the table of suites (suites.toml), or runs one suite: `make suite NAME=...`.

`make suite` prints the table before .venv exists, so this module imports only the standard library.
"""

from __future__ import annotations

import difflib
import fcntl
import os
import shlex
import sys
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
LOCK = Path("/tmp/zkd-suites.lock")
"""Not in TMPDIR, so that all checkouts and users share it. It is a directory, because Linux can
refuse to open another user's file in /tmp."""
RERUN_ALL = ("zkd/__init__.py", "zkd/base/", "constraints.txt", "hatch_build.py")
"""What every suite depends on. The first has the version, so no result outlasts its release."""


@dataclass(frozen=True)
class Suite:
    """One row of suites.toml, which describes the fields."""

    name: str
    kind: str
    minutes: int
    rerun_by: Sequence[str]
    limit_minutes: int = 10
    is_serial: bool = False
    paths: Sequence[str] = ()
    packages: str = ""
    setup: str = ""

    def depends_on(self, file: str) -> bool:
        """Return whether a change of this file makes all tests of the suite run again."""
        is_test = fnmatchcase(file, "*/test_*.py")
        return any(
            file.startswith(path) and not is_test if path.endswith("/") else fnmatchcase(file, path)
            for path in (*RERUN_ALL, *self.rerun_by)
        )

    def command(self, *arguments: str) -> list[str]:
        """Return the command that sets the suite up, and then becomes pytest."""
        workers = 1 if self.is_serial else len(os.sched_getaffinity(0)) + 1  # tests also wait
        steps = [
            f"{{ export VENV={shlex.quote(sys.prefix)}",
            f".ci/system-packages {self.packages}" if self.packages else "",
            self.setup,
            "} 9<&-",  # a service that apt starts must not inherit the lock
            f'exec "$0" -m pytest --tier={self.name} -n {workers} "$@"',
        ]
        return ["bash", "-ec", "\n".join(steps), sys.executable, *arguments]


_ROWS = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
SUITES = {name: Suite(name, **row) for name, row in _ROWS.items()}
CI = Suite("ci", "run in .ci/run, on the release's commit", minutes=45, rerun_by=["*"])


def lock_machine() -> int:
    """Wait until no suite runs on this machine. Return the descriptor that holds the lock."""
    LOCK.mkdir(exist_ok=True)
    lock = os.open(LOCK, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        print(f"waiting for another `make release` or `make suite` ({LOCK})", file=sys.stderr)
        fcntl.flock(lock, fcntl.LOCK_EX)
    return lock


def unknown(name: str) -> str:
    """Return the error message for a name that is not in the table."""
    similar = "".join(
        f" Did you mean {near}?" for near in difflib.get_close_matches(name, SUITES, 1)
    )
    return f"no suite is named {name!r}.{similar} `make suite` lists the suites."


def table() -> str:
    lines = ["make suite NAME=... [ARGS='...']", "", f"{'NAME':15}{'BUDGET':>7}  ITS TESTS"]
    suites = [*SUITES.values(), CI]
    lines += [f"{suite.name:15}{suite.minutes:7}  {suite.kind}" for suite in suites]
    total = sum(suite.minutes for suite in suites)
    return "\n".join([*lines, f"{'make release':15}{total:7}  minutes"])


def main(name: str | None = None, *arguments: str) -> None:
    if name is None:
        print(table())
    elif name == CI.name:
        sys.exit("to run CI without a record: .ci/run")
    elif name not in SUITES:
        sys.exit(unknown(name))
    else:
        os.dup2(lock_machine(), 9)  # pytest inherits it
        os.execvp("bash", SUITES[name].command(*arguments))


if __name__ == "__main__":
    main(*sys.argv[1:])
