"""Prints the table of suites (suites.toml), or runs one suite: `make suite NAME=...`.

`make suite` prints the table before .venv exists, so this module imports only the standard library.
"""

from __future__ import annotations

import difflib
import os
import shlex
import sys
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


@dataclass(frozen=True)
class Suite:
    """One row of suites.toml, which describes the fields."""

    name: str
    kind: str
    minutes: int
    limit_minutes: int = 10
    is_serial: bool = False
    paths: Sequence[str] = ()
    packages: str = ""
    setup: str = ""

    def command(self, *arguments: str) -> list[str]:
        """Return the command that sets the suite up, and then becomes pytest."""
        workers = 1 if self.is_serial else len(os.sched_getaffinity(0)) + 1  # tests also wait
        steps = [
            f"export VENV={shlex.quote(sys.prefix)}",
            f".ci/system-packages {self.packages}" if self.packages else "",
            self.setup,
            f'exec "$0" -m pytest --tier={self.name} -n {workers} "$@"',
        ]
        return ["bash", "-ec", "\n".join(steps), sys.executable, *arguments]


_ROWS = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
SUITES = {name: Suite(name, **row) for name, row in _ROWS.items()}


def unknown(name: str) -> str:
    """Return the error message for a name that is not in the table."""
    similar = "".join(
        f" Did you mean {near}?" for near in difflib.get_close_matches(name, SUITES, 1)
    )
    return f"no suite is named {name!r}.{similar} `make suite` lists the suites."


def table() -> str:
    lines = ["make suite NAME=... [ARGS='...']", "", f"{'NAME':15}{'BUDGET':>7}  ITS TESTS"]
    lines += [f"{name:15}{suite.minutes:7}  {suite.kind}" for name, suite in SUITES.items()]
    total = sum(suite.minutes for suite in SUITES.values())
    return "\n".join([*lines, f"{'make release':15}{total:7}  minutes"])


def main(name: str | None = None, *arguments: str) -> None:
    if name is None:
        print(table())
    elif name not in SUITES:
        sys.exit(unknown(name))
    else:
        os.execvp("bash", SUITES[name].command(*arguments))


if __name__ == "__main__":
    main(*sys.argv[1:])
