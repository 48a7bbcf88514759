"""Comparisons that are valid SQL, but cannot mean what their author wants.

SQLite sorts all numbers before all texts, and all texts before all blobs. A comparison across
these types is therefore true for every row or for none, without an error.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from zkd.sql.tables import BLOB, HEX, INTEGER, TIME, Column

SHOWN_CHARS: Final = 40
_NUMERIC: Final = re.compile(r"\s*[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?\s*", re.ASCII)
"""Text that SQLite converts for a comparison with a column of integers."""
_YEAR: Final = re.compile(r"\d{1,4}")
_AS_TEXT: Final = {"ctime": "created", "mtime": "modified", "time_ms": "time"}
_AS_NUMBER: Final = {text: number for number, text in _AS_TEXT.items()}


def advice(column: Column, value: object, *, equal: bool) -> str:
    """What to write in place of this comparison; empty if it is sound. `equal`: the operator is
    `=`, `!=` or `IN`."""
    if column.type == TIME and isinstance(value, int | float) and not _YEAR.fullmatch(str(value)):
        other = _AS_NUMBER.get(column.name)
        return "it holds a time as text" + (f"; use {other} for ms since 1970" if other else "")
    if not isinstance(value, str):
        return ""
    if column.type == BLOB:
        return "it holds bytes; use the column text"
    if column.type in (INTEGER, HEX) and not _NUMERIC.fullmatch(value):
        if column.name in _AS_TEXT:
            return f"it holds ms since 1970; use {_AS_TEXT[column.name]} for a time as text"
        return "it holds numbers; write the number without quotes"
    if equal and column.choices and value not in column.choices:
        return f"its values are {', '.join(column.choices)}"
    return ""


class Doubts:
    """Warns of unsuitable comparisons with the columns of one view, once for each column."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._warned: set[str] = set()

    def examine(self, column: Column, value: object, equal: bool) -> None:
        """The column is compared with a value, or with the set of values of an `IN`."""
        for one in value if isinstance(value, set) else (value,):
            if column.name not in self._warned and (said := advice(column, one, equal=equal)):
                self._warned.add(column.name)
                shown = f"'{one[:SHOWN_CHARS]}'" if isinstance(one, str) else one
                self._warn(f"{column.name} is compared with {shown}, but {said}")
