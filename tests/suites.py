"""Prints the table of suites (suites.toml), or runs one suite: `make suite NAME=...`.

The Makefile calls this module before .venv exists, so it imports only the standard library.
"""

from __future__ import annotations

import argparse
import difflib
import os
import re
import sys
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


@dataclass(frozen=True)
class Suite:
    """One row of suites.toml, which describes the fields."""

    name: str
    purpose: str
    minutes: int
    run: str
    needs: str = ""
    packages: str = ""
    paths: Sequence[str] = ()
    alias: str = "PYTEST_ARGS"

    def has_path(self, file: Path) -> bool:
        """Return whether all tests of the file belong to the suite, slow or not."""
        return any(file.is_relative_to(ROOT / path) for path in self.paths)

    def collects(self, file: Path) -> bool:
        """Return whether the suite looks for tests in the file."""
        if f"--suite={self.name}" not in self.run:
            return False
        if self.name == "repetitions" or self.has_path(file):
            return True
        return re.search(rf'(slow\(|suite=)"{self.name}"', file.read_text()) is not None

    def script(self, variables: Mapping[str, str]) -> str:
        """Return the commands for bash. As in a Makefile, arguments may contain quotes."""
        arguments = variables.get("ARGS") or variables.get(self.alias, "")
        script = re.sub(r"(?<![\w/])python -", "$VENV/bin/python -", self.run)
        install = f".ci/system-packages {self.packages}\n" if self.packages else ""
        return install + script.replace("$ARGS", arguments).strip()


_ROWS = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
SUITES = {name: Suite(name, **row) for name, row in _ROWS.items()}


def unknown(name: str) -> str:
    """Return the error message for a name that is not in the table."""
    similar = "".join(
        f" Did you mean {near}?" for near in difflib.get_close_matches(name, SUITES, 1)
    )
    return f"no suite is named {name!r}.{similar} `make suite` lists the suites."


def table() -> str:
    lines = ["make suite NAME=... [ARGS='...']", "", f"{'NAME':20}{'MINUTES':>7}  PURPOSE [NEEDS]"]
    for name, suite in SUITES.items():
        needs = f" [{suite.needs}]" if suite.needs else ""
        lines.append(f"{name:20}{suite.minutes:7}  {suite.purpose}{needs}")
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", nargs="?", help="the suite to run; without it, print the table")
    parser.add_argument("--names", action="store_true", help="print the names of all suites")
    parser.add_argument("--needs", action="store_true", help="print what the suite needs")
    options = parser.parse_args()
    suite = SUITES.get(options.name)
    if options.names:
        print(*SUITES)
    elif options.needs:
        print(f"venv {suite.needs}" if suite else "")
    elif options.name is None:
        print(table())
    elif suite is None:
        sys.exit(unknown(options.name))
    else:
        os.execvp("bash", ["bash", "-evc", suite.script(os.environ)])


if __name__ == "__main__":
    main()
