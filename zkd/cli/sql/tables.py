"""A view's columns and rows, and the virtual table of SQLite that presents them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import apsw

from zkd.cli.sql.conditions import EQUAL, FROM, GLOB, LIKE, UPTO, Condition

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
RANGE_SHARE: Final = 0.2
"""For SQLite's planner: the share of the rows that is left by a bound or a pattern."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a view. `value` takes it from a row. `equal_cost` is set if conditions on the
    column narrow what is read: it is about the number of rows that are read for `=`."""

    name: str
    type: str
    meaning: str
    value: Callable[[Any], apsw.SQLiteValue]
    equal_cost: float | None = None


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


class Table:
    """A view as apsw's module and as its only table. It gets its rows from `sources`, by the view's
    name, which need not be there before a query runs."""

    def __init__(self, view: View, sources: Mapping[str, Rows]) -> None:
        self._view = view
        self._sources = sources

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
        `Cursor.Filter` gets is JSON: their columns and operators, and the columns that are read."""
        columns, cost = self._view.columns, self._view.cost
        names: list[str] = []
        operators: list[str] = []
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
            index.set_aConstraintUsage_argvIndex(at, len(names))
            narrowed = column.equal_cost if operator == EQUAL else cost * RANGE_SHARE
            cost = min(cost, max(narrowed, column.equal_cost))
        index.idxStr = json.dumps([names, operators, [columns[at].name for at in index.colUsed]])
        index.estimatedCost = cost
        index.estimatedRows = int(cost)
        return True

    def Open(self) -> Cursor:
        """A new cursor."""
        return Cursor(self._view, self._sources[self._view.name])

    def Disconnect(self) -> None:
        """There is nothing to release."""


def _collation(column: Column) -> str:
    return TIMES if column.type == TIME else "binary"


class Cursor:
    """SQLite's position in the rows of a view. Only the columns that it asks for are computed."""

    def __init__(self, view: View, source: Rows) -> None:
        self._values = [column.value for column in view.columns]
        self._source = source
        self._rows: Iterator[Any] = iter(())
        self._row: Any = None

    def Filter(self, _: int, plan: str, values: Sequence[object]) -> None:
        """Begin at the first row for these values of the plan's conditions."""
        names, operators, used = json.loads(plan)
        conditions = [Condition(*pair) for pair in zip(names, operators, values, strict=True)]
        self._rows = iter(()) if None in values else self._source(conditions, frozenset(used))
        self.Next()

    def Next(self) -> None:
        """Move to the next row."""
        self._row = next(self._rows, None)

    def Eof(self) -> bool:
        """Whether there is no further row."""
        return self._row is None

    def Column(self, number: int) -> apsw.SQLiteValue:
        """A value of the present row."""
        return self._values[number](self._row)

    def Close(self) -> None:
        """Release the rows."""
        self._rows = iter(())
