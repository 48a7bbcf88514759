"""The conditions of a WHERE clause that narrow what a view reads.

SQLite checks every condition again on the rows that it receives. A view may therefore yield too
many rows, but never too few. A value of an unexpected type does not narrow the search.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from os.path import commonprefix
from typing import Final, NamedTuple

EQUAL: Final = "="
FROM: Final = ">="
UPTO: Final = "<="
LIKE: Final = "like"
GLOB: Final = "glob"
"""Values of `Condition.operator`; `>` counts as `>=`, and `<` as `<=`."""

_WILDCARDS: Final = {LIKE: re.compile(r"[%_]"), GLOB: re.compile(r"[*?\[]")}
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d( \d\d(:\d\d(:\d\d(\.\d{1,3})?)?)?)?", re.ASCII)


class Condition(NamedTuple):
    """A comparison of a column with a value."""

    column: str
    operator: str
    value: object


def texts(conditions: Sequence[Condition], column: str, operator: str) -> list[str]:
    """The texts with which a column is compared by this operator."""
    values = (condition.value for condition in conditions if condition[:2] == (column, operator))
    return [value for value in values if isinstance(value, str) and "\0" not in value]


def equal_text(conditions: Sequence[Condition], column: str) -> str | None:
    """The text that a column must be equal to; None if there is none."""
    return next(iter(texts(conditions, column, EQUAL)), None)


def equal_number(conditions: Sequence[Condition], column: str) -> int | None:
    """The whole number that a column must be equal to; None if there is none."""
    values = (condition.value for condition in conditions if condition[:2] == (column, EQUAL))
    return next((value for value in values if isinstance(value, int)), None)


def prefix(conditions: Sequence[Condition], column: str) -> str:
    """The longest known text with which all wanted values of a column begin."""
    prefixes = ["", *texts(conditions, column, EQUAL)]
    for operator, wildcard in _WILDCARDS.items():
        prefixes += [wildcard.split(text)[0] for text in texts(conditions, column, operator)]
    lowest, highest = texts(conditions, column, FROM), texts(conditions, column, UPTO)
    if lowest and highest:
        prefixes.append(commonprefix([max(lowest), min(highest)]))  # noqa: RUF071  by characters
    return max(prefixes, key=len)


def bounds(conditions: Sequence[Condition], column: str) -> tuple[int | None, int | None]:
    """The lowest and the highest whole number that a column may have; None for no bound."""
    numbers = [
        (operator, value)
        for name, operator, value in conditions
        if name == column and isinstance(value, int)
    ]
    return (
        max((value for operator, value in numbers if operator in (EQUAL, FROM)), default=None),
        min((value for operator, value in numbers if operator in (EQUAL, UPTO)), default=None),
    )


def in_ms(conditions: Sequence[Condition], column: str, ms_column: str) -> list[Condition]:
    """The conditions on a column of times as text, as conditions on the column that has the same
    times in ms since 1970."""
    converted = []
    for name, operator, value in conditions:
        if name == column and isinstance(value, str) and _TIME.fullmatch(_plain_time(value)):
            with suppress(ValueError):  # a day that does not exist
                moment = datetime.fromisoformat(_plain_time(value)).replace(tzinfo=UTC)
                converted.append(Condition(ms_column, operator, round(moment.timestamp() * 1000)))
    return converted


def compare_times(text: str, other: str) -> int:
    """A collation by which zkd's `2026-01-31T12:00:00.250Z` and SQLite's `2026-01-31 12:00:00.250`
    are equal."""
    text, other = _plain_time(text), _plain_time(other)
    return (text > other) - (text < other)


def _plain_time(text: str) -> str:
    return text.replace("T", " ").rstrip("Z")
