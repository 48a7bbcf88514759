"""Errors and reasons that are shown to the operator.

A problem with the configuration, the disk or permissions stops the operation, and the message says
what happened, where, and what to do. Errors of a client's request or of another server are defined
next to the code that handles them.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

NO_SPACE_MEND = "delete znodes with `zkd shell deleteall PATH`, or add disk space"
"""The remedy for a tree that has filled its volume."""
INTERRUPTED = 130
"""The exit status of a program that was interrupted by Ctrl-C, as shells report it."""
BAD_JSON = (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError)
"""What is raised when damaged JSON is parsed and its values are converted. `int` overflows at
1e999, and `float` at a long number; the parser calls itself for each bracket."""
_SYSTEM_CODES = {
    errno.EACCES: "permission_denied",
    errno.EPERM: "permission_denied",
    errno.EROFS: "read_only_file_system",
    errno.ENOENT: "not_found",
    errno.ENOSPC: "disk_full",
    errno.EDQUOT: "disk_full",
    errno.EADDRINUSE: "port_in_use",
}


class OperatorError(Exception):
    """An error that only the operator can fix.

    `what` is the problem, in one sentence. `where` is the location, as precisely as it is known
    (`file:line`, a path or an address), or empty. `mend` is the remedy, or empty if it is unknown.

    `code` names the kind of problem for programs and tests, for example `disk_full`. A sentence may
    be reworded, but a released code never changes. An error that nothing has to recognize has no
    code. A subclass with one kind of problem sets the code in its body.
    """

    code = ""

    def __init__(self, what: str, where: str = "", mend: str = "", *, code: str = "") -> None:
        super().__init__(what, where, mend)
        self.what = what
        self.where = where
        self.mend = mend
        if code:
            self.code = code

    def fields(self) -> dict[str, str]:
        """Return the error as the fields of a log event or of a JSON object."""
        fields = {"what": self.what, "where": self.where, "mend": self.mend}
        return {**fields, "code": self.code} if self.code else fields

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the error by its attributes, because subclasses have other constructors."""
        return Exception.__new__, (type(self), *self.args), vars(self)

    def lines(self) -> list[str]:
        """The lines of `what`. A line break within one of them comes from a name, not from zkd."""
        return [self.what]

    def __str__(self) -> str:
        text = f"{self.where}: {self.what}" if self.where else self.what
        return f"{text}\n  to fix it: {self.mend}" if self.mend else text


class Reason(NamedTuple):
    """A sentence for the operator, with a code for programs. Empty if nothing is wrong.

    A server gives a reason when it refuses clients or writes, or needs an operator. A command gives
    a reason when it refuses, waits or warns. The rules for `OperatorError.code` apply to the code.
    """

    code: str = ""
    text: str = ""

    def __str__(self) -> str:
        return self.text


NO_REASON: Final = Reason()


def system_code(error: OSError) -> str:
    """Return the code of an OperatorError that reports this error of the operating system."""
    return _SYSTEM_CODES.get(error.errno or 0, "system_error")


@contextmanager
def os_errors_as(what: str, where: object, mend: str = "") -> Iterator[None]:
    """Turn an OSError into an OperatorError that says `what`, followed by the system's reason."""
    try:
        yield
    except OSError as error:
        code = system_code(error)
        raise OperatorError(f"{what}: {error.strerror}", str(where), mend, code=code) from None
