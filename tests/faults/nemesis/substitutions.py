"""A temporary copy of zkd's sources in which some lines are changed."""

from __future__ import annotations

import compileall
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.harness.servers import ROOT, folder_for
from tests.runner import CannotRun


class Outdated(CannotRun):
    """A substitution does not match the sources any longer."""


@dataclass(frozen=True, slots=True)
class Substitution:
    """`old` must occur exactly once in the file `path`."""

    path: str
    old: str
    new: str

    def applied(self, root: Path) -> str:
        """The changed text of the file below `root`. Raises Outdated."""
        text = (root / self.path).read_text()
        if (count := text.count(self.old)) != 1:
            raise Outdated(
                f"{self.path} has {self.old!r} {count} times, not once; "
                "adapt the substitution in tests/faults/nemesis"
            )
        return text.replace(self.old, self.new)


@contextmanager
def changed_sources(substitutions: Iterable[Substitution]) -> Iterator[Path]:
    """Yield a directory with the changed package zkd, without compiled modules."""
    with folder_for("sources") as target:
        compiled = shutil.ignore_patterns("*.so", "*.pyc")
        shutil.copytree(ROOT / "zkd", target / "zkd", ignore=compiled)
        for substitution in substitutions:
            (target / substitution.path).write_text(substitution.applied(target))
        compileall.compile_dir(target, quiet=1)
        yield target
