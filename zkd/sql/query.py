"""One statement on a database in memory that has nothing but the views, and can only be read."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

import apsw
import apsw.ext

from zkd.base.errors import OperatorError
from zkd.sql.conditions import compare_times
from zkd.sql.doubts import Doubts
from zkd.sql.limits import VALUE_BYTES
from zkd.sql.tables import HEX, TIMES, Rows, Table, View
from zkd.storage.schema import unsigned

Row = Sequence["apsw.SQLiteValue"]

READING: Final = frozenset({apsw.SQLITE_SELECT, apsw.SQLITE_READ, apsw.SQLITE_RECURSIVE})
PRAGMAS: Final = frozenset({"table_info", "table_xinfo", "function_list"})
"""The only ones that are allowed."""
UNSAFE_FUNCTIONS: Final = frozenset({"load_extension", "fts3_tokenizer"})
STEPS: Final = 10_000
"""After so many steps SQLite calls Python, which then handles Ctrl-C and the time limit."""
WHERE: Final = "QUERY"
SEE_VIEWS: Final = "`zkd sql --views` lists the views and their columns"


class Query:
    """A statement that is checked and not run yet. Close it after use.

    `columns`: the names in its result. `views`: the names of the tables that it reads.
    """

    def __init__(self, text: str, views: Sequence[View], warn: Callable[[str], None]) -> None:
        """Raises OperatorError unless the text is exactly one statement that only reads.

        `warn` gets a sentence for each column that is compared with an unsuitable value."""
        self.views: set[str] = set()
        self._sources: dict[str, Rows] = {}
        self._db = db = apsw.Connection(":memory:")
        db.create_collation(TIMES, compare_times)
        for view in views:
            Table(view, self._sources, Doubts(warn).examine).register(db)
        db.pragma("case_sensitive_like", True)
        db.pragma("temp_store", "file")
        db.pragma("query_only", True)
        db.limit(apsw.SQLITE_LIMIT_ATTACHED, 0)
        db.limit(apsw.SQLITE_LIMIT_LENGTH, VALUE_BYTES)
        db.set_progress_handler(lambda: False, STEPS)
        self._refused = False
        db.authorizer = self._authorize
        try:
            self._text, described = self._only_statement(text)
        except BaseException:
            db.close()
            raise
        self.columns = [name for name, _ in described]
        self._hexadecimal = [at for at, (_, kind) in enumerate(described) if kind == HEX]

    def _authorize(self, action: int, first: str | None, second: str | None, *_: object) -> int:
        if action == apsw.SQLITE_READ:
            self.views.add((first or "").lower())
        allowed = (
            action in READING
            or (action == apsw.SQLITE_FUNCTION and second not in UNSAFE_FUNCTIONS)
            or (action == apsw.SQLITE_PRAGMA and (first or "").lower() in PRAGMAS)
        )
        self._refused |= not allowed
        return apsw.SQLITE_OK if allowed else apsw.SQLITE_DENY

    def _only_statement(self, text: str) -> tuple[str, Sequence[tuple[str, str | None]]]:
        """The statement in a text, and the names and declared types of its columns."""
        found = []
        rest: str | None = text
        while rest:
            try:
                details = apsw.ext.query_info(self._db, rest)
            except apsw.NoMemError:
                raise
            except (apsw.Error, ValueError) as error:
                if self._refused or "may not be modified" in str(error):
                    raise _only_reads() from error
                raise OperatorError(f"the query is wrong: {error}", WHERE, SEE_VIEWS) from error
            if not details.is_readonly:
                raise _only_reads()
            if details.description:
                found.append((details.first_query, details.description))
            rest = details.query_remaining
        if len(found) != 1:
            what = f"there are {len(found)} statements"
            raise OperatorError(what, WHERE, "give exactly one SELECT statement")
        return found[0]

    def rows(self, sources: Mapping[str, Rows]) -> Iterator[Row]:
        """Run it on the rows of its views. Zxids and sessions come as hexadecimal text. Raises apsw
        errors, and what the sources raise."""
        self._sources.update(sources)
        row: Any
        for row in self._db.execute(self._text):
            values = list(row)
            for at in self._hexadecimal:
                if isinstance(values[at], int):
                    values[at] = hex(unsigned(values[at]))
            yield values

    def close(self) -> None:
        """End the statement, also in the middle."""
        self._db.close(True)


def _only_reads() -> OperatorError:
    mend = "use SELECT; `zkd shell` changes znodes"
    return OperatorError("`zkd sql` only reads, and only its own views", WHERE, mend)
