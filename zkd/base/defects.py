"""The exceptions that mean a mistake in zkd's own code.

If one client's request raises one of them, that request fails and the process continues. Faults
of the machine (OSError, MemoryError, errors of SQLite) are not among them: they concern all
requests, so the process ends, and its successor begins with what is on the disk.
"""

from __future__ import annotations

import struct
from typing import Final

DEFECTS: Final = (
    ArithmeticError,
    AssertionError,
    AttributeError,
    LookupError,
    NameError,
    RuntimeError,
    TypeError,
    ValueError,
    struct.error,
)
