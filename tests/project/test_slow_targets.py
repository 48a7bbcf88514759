"""A make target runs the slow tests of each file that has any."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
MARKED = re.compile(r"mark\.slow\b|variants import slow\b|^@cases\(", re.MULTILINE)


def files(word: str) -> set[Path]:
    """The test files of an argument: a file, a directory, or the pattern of `$(wildcard ...)`."""
    named = ROOT.glob(word.removesuffix(")"))
    return {file for path in named for file in (path, *path.rglob("test_*.py"))}


def reached() -> Iterator[Path]:
    """The files that the Makefile gives to pytest with a choice of marks that includes `slow`."""
    for line in (ROOT / "Makefile").read_text().replace("\\\n", " ").splitlines():
        if re.search(r"-m pytest .*-m '?slow\b", line):
            words = shlex.split(line.replace("--ignore ", "--ignore="))
            named = [files(word) for word in words if word.startswith("tests/")]
            ignored = [files(word[9:]) for word in words if word.startswith("--ignore=")]
            yield from set().union(*named).difference(*ignored)


def test_no_slow_test_is_left_out() -> None:
    marked = {
        file for file in (ROOT / "tests").rglob("test_*.py") if MARKED.search(file.read_text())
    }
    assert len(marked) > 20
    assert marked - {Path(__file__)} - set(reached()) == set()
