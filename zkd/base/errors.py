"""Errors for a person to read.

A fault of configuration, disk or rights stops what was asked for; its text says what happened,
where, and what to do about it. Errors that belong to a client's request or to another server are
not here: they live beside the code that answers them.
"""

from __future__ import annotations

INTERRUPTED = 130
"""The exit status of a program that Ctrl-C ended, as shells count it."""


class OperatorError(Exception):
    """Something only the operator can put right.

    `what`: the fault, in one sentence. `where`: the place, as precise as it is known (`file:line`,
    a path, an address; empty if there is none). `mend`: what to do about it (empty if unknown).
    """

    def __init__(self, what: str, where: str = "", mend: str = "") -> None:
        super().__init__(what, where, mend)
        self.what = what
        self.where = where
        self.mend = mend

    def lines(self) -> list[str]:
        """The lines of `what`. A line break within one of them comes from a name, not from zkd."""
        return [self.what]

    def __str__(self) -> str:
        text = f"{self.where}: {self.what}" if self.where else self.what
        return f"{text}\n  to fix it: {self.mend}" if self.mend else text
