"""The columns and rows of a view, and the SQLite virtual table that presents them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import apsw

from zkd.ops.sql.conditions import EQUAL, FROM, GLOB, LIKE, UPTO, Condition
from zkd.telemetry.logs.format import stamp

TEXT: Final = "TEXT"
INTEGER: Final = "INTEGER"
BLOB: Final = "BLOB"
HEX: Final = "HEX INTEGER"
"""A zxid or the id of a session: a number in queries, hexadecimal in the output."""
TIME: Final = "TIME TEXT"
"""A time in UTC as text, with the collation `TIMES`."""
TIMES: Final = "times"

_OPERATORS: Final = {
    apsw.SQLITE_INDEX_CONSTRAINT_EQ: EQUAL,
    apsw.SQLITE_INDEX_CONSTRAINT_GE: FROM,
    apsw.SQLITE_INDEX_CONSTRAINT_GT: FROM,
    apsw.SQLITE_INDEX_CONSTRAINT_LE: UPTO,
    apsw.SQLITE_INDEX_CONSTRAINT_LT: UPTO,
    apsw.SQLITE_INDEX_CONSTRAINT_LIKE: LIKE,
    apsw.SQLITE_INDEX_CONSTRAINT_GLOB: GLOB,
}
_EQUALITIES: Final = (apsw.SQLITE_INDEX_CONSTRAINT_EQ, apsw.SQLITE_INDEX_CONSTRAINT_NE)
RANGE_SHARE: Final = 0.2
"""For SQLite's planner: the share of the rows that is left by a bound or a pattern."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a view. `value` takes it from a row. `equal_cost` is set if conditions on the
    column narrow what is read: it is about the number of rows that are read for `=`.
    `choices` has all values of a column with few different ones."""

    name: str
    type: str
    meaning: str
    value: Callable[[Any], apsw.SQLiteValue]
    equal_cost: float | None = None
    choices: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class View:
    """What a query can select from. `key`: the columns that identify a row. `cost`: about the
    number of rows that are read without any condition."""

    name: str
    meaning: str
    columns: Sequence[Column]
    key: str
    cost: float


Rows = Callable[[Sequence[Condition], frozenset[str]], Iterator[Any]]
"""Yields at least the rows that meet the conditions; the set names the columns that are read."""

Examine = Callable[[Column, object, bool], None]
"""Gets a column, a value that it is compared with, and whether the operator is `=` or `!=`."""


@dataclass(eq=False)
class Table:
    """A view as apsw's module and as its only table. It gets its rows from `sources`, by the view's
    name, which need not be there before a query runs."""

    _view: View
    _sources: Mapping[str, Rows]
    _examine: Examine

    def register(self, db: apsw.Connection) -> None:
        """Make the view known to a connection."""
        module: Any = self
        db.create_module(
            self._view.name, module, use_bestindex_object=True, eponymous_only=True, read_only=True
        )

    def Connect(self, *_: object) -> tuple[str, Table]:
        """The declaration of the table, and the table."""
        view = self._view
        columns = ", ".join(f"{c.name} {c.type} COLLATE {_collation(c)}" for c in view.columns)
        return f"CREATE TABLE x({columns}, PRIMARY KEY({view.key})) WITHOUT ROWID", self

    def BestIndexObject(self, index: apsw.IndexInfo) -> bool:
        """Ask SQLite for the values of all conditions that narrow the rows. The plan that
        `ViewCursor.Filter` gets is JSON: their columns and operators, the columns that are read,
        and the comparisons to examine."""
        columns, cost = self._view.columns, self._view.cost
        names: list[str] = []
        operators: list[str] = []
        narrowing: list[int] = []
        for at in range(index.nConstraint):
            operator = _OPERATORS.get(index.get_aConstraint_op(at))
            if operator is None or not index.get_aConstraint_usable(at):
                continue
            column = columns[index.get_aConstraint_iColumn(at)]
            collation = index.get_aConstraint_collation(at)
            if column.equal_cost is None or collation.lower() != _collation(column):
                continue
            names.append(column.name)
            operators.append(operator)
            narrowing.append(at)
            index.set_aConstraintUsage_argvIndex(at, len(names))
            narrowed = column.equal_cost if operator == EQUAL else cost * RANGE_SHARE
            cost = min(cost, max(narrowed, column.equal_cost))
        examined = self._ask_for_compared(index, narrowing, repeated=EQUAL in operators)
        used = [columns[at].name for at in index.colUsed]
        index.idxStr = json.dumps([names, operators, used, examined])
        index.estimatedCost = cost
        index.estimatedRows = int(cost)
        return True

    def _ask_for_compared(
        self, index: apsw.IndexInfo, narrowing: list[int], *, repeated: bool
    ) -> list[tuple[int, int, bool]]:
        """Examine the literals that columns are compared with, and ask SQLite for the computed
        values. Returns for each its place among the values, its column, and whether it is compared
        for equality. `repeated`: the plan may run for each row of a join, so lists are left out."""
        examined = []
        places = len(narrowing)
        for at in range(index.nConstraint):
            code, number = index.get_aConstraint_op(at), index.get_aConstraint_iColumn(at)
            equal = code in _EQUALITIES
            if not equal and _OPERATORS.get(code) not in (FROM, UPTO):
                continue
            column = self._view.columns[number]
            if column.type == TEXT and not column.choices:
                continue
            if index.get_aConstraint_collation(at).lower() != _collation(column):
                continue
            if (literal := index.get_aConstraint_rhs(at)) is not None:
                self._examine(column, literal, equal)
            elif at in narrowing:
                examined.append((narrowing.index(at), number, equal))
            elif index.get_aConstraint_usable(at):
                if index.get_aConstraintUsage_in(at):
                    if repeated:
                        continue
                    index.set_aConstraintUsage_in(at, True)  # one search, not one for each value
                examined.append((places, number, equal))
                places += 1
                index.set_aConstraintUsage_argvIndex(at, places)
        return examined

    def Open(self) -> ViewCursor:

        return ViewCursor(self._view, self._sources[self._view.name], self._examine)

    def Disconnect(self) -> None:
        """There is nothing to release."""


def _collation(column: Column) -> str:
    return TIMES if column.type == TIME else "binary"


class ViewCursor:
    """SQLite's position in the rows of a view. Only the columns that it asks for are computed."""

    def __init__(self, view: View, source: Rows, examine: Examine) -> None:
        self._columns = view.columns
        self._examine = examine
        self._values = [column.value for column in view.columns]
        self._source = source
        self._rows: Iterator[Any] = iter(())
        self._row: Any = None

    def Filter(self, _: int, plan: str, values: Sequence[object]) -> None:
        """Begin at the first row for these values of the plan's conditions."""
        names, operators, used, examined = json.loads(plan)
        for place, number, equal in examined:
            self._examine(self._columns[number], values[place], equal)
        values = values[: len(names)]
        conditions = [Condition(*pair) for pair in zip(names, operators, values, strict=True)]
        self._rows = iter(()) if None in values else self._source(conditions, frozenset(used))
        self.Next()

    def Next(self) -> None:

        self._row = next(self._rows, None)

    def Eof(self) -> bool:
        """Whether there is no further row."""
        return self._row is None

    def Column(self, number: int) -> apsw.SQLiteValue:
        """A value of the present row."""
        return self._values[number](self._row)

    def Close(self) -> None:

        self._rows = iter(())


def text_of(data: bytes | None) -> str | None:
    """Data as text; None if it is not UTF-8."""
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return None


def time_of(time_ms: int) -> str | None:
    """A time in ms since 1970 as text; None if it is outside of the calendar."""
    try:
        return stamp(time_ms / 1000)
    except ValueError, OverflowError, OSError:
        return None
