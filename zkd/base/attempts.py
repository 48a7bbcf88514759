"""The failed attempts of a loop that retries: their number, and the last error.

A loop that keeps a server from serving shows its `Attempts` in the server's reason. A background
task uses `BACKGROUND`, whose entries become problems in `zkd status` and the console.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from zkd.base.errors import OperatorError

ERROR_MAX: Final = 400
"""The most characters of an error that a status shows."""
REPEATED: Final = 2
"""The number of failures in a row from which a loop counts as failing."""
_PRIVATE: Final = re.compile(r"""(?<!\w)(?:/|b?['"])""")


def public(error: str) -> str:
    """Return the part of an error that strangers may read: its first line, up to the first path,
    URL or quotation. The rest is dropped too, because a path may contain spaces."""
    line = error.partition("\n")[0]
    start = _PRIVATE.split(line[:ERROR_MAX], maxsplit=1)[0]
    return line if start == line else f"{start}... (see the log)"


def cause_of(error: BaseException) -> str:
    """Describe an exception. The message of an unexpected one may quote data, and is left out."""
    if isinstance(error, OperatorError):
        return error.what
    return error.strerror if isinstance(error, OSError) and error.strerror else type(error).__name__


@dataclass(slots=True)
class Attempts:
    """The failures of one loop since its last success."""

    count: int = 0
    error: str = ""

    def failed(self, error: str) -> None:
        """Count a failure, and keep the public part of its error."""
        self.count, self.error = self.count + 1, public(error)

    def clear(self) -> None:
        self.count, self.error = 0, ""

    def after(self, text: str) -> str:
        """Return `text`, followed by the failures if there are any."""
        if not self.count:
            return text
        return f"{text} (failed attempts: {self.count}; last error: {self.error})"


class FailingTasks:
    """The failing tasks of one process. Each task must be reported by only one thread at a time.
    A task's name is the subject of a sentence."""

    def __init__(self) -> None:
        self._failing: dict[str, Attempts] = {}

    def failed(self, task: str, error: BaseException) -> None:
        self._failing.setdefault(task, Attempts()).failed(cause_of(error))

    def clear(self, task: str) -> None:
        """Forget the failures of a task that has succeeded or ended."""
        self._failing.pop(task, None)

    def sentence(self, task: str) -> str:
        """Return a sentence about a task if it fails repeatedly, and otherwise an empty text."""
        attempts = self._failing.get(task, Attempts())
        return attempts.after(f"{task} keeps failing") if attempts.count >= REPEATED else ""

    def sentences(self) -> dict[str, int]:
        """Return a sentence about each task that fails repeatedly, with its number of failures."""
        return {
            sentence: attempts.count
            for task, attempts in self._failing.copy().items()
            if (sentence := self.sentence(task))
        }


BACKGROUND: Final = FailingTasks()
