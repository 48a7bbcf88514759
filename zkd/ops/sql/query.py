"""Runs one statement on a read-only, in-memory database that contains only the views.

Writes, `ATTACH`, extensions, and pragmas other than `table_info`, `table_xinfo` and `function_list`
are refused.
"""

from __future__ import annotations

import os
import re
import resource
import select
import signal
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

import apsw
import apsw.ext

from zkd.base.errors import INTERRUPTED, OperatorError
from zkd.ops.sql.conditions import compare_times
from zkd.ops.sql.tables import BLOB, HEX, INTEGER, TIME, TIMES, Column, Rows, Table, View
from zkd.storage.database import noting_cause
from zkd.storage.treefile.schema import unsigned

Row = Sequence["apsw.SQLiteValue"]

READING: Final = frozenset({apsw.SQLITE_SELECT, apsw.SQLITE_READ, apsw.SQLITE_RECURSIVE})
PRAGMAS: Final = frozenset({"table_info", "table_xinfo", "function_list"})
"""The only pragmas that are allowed."""
UNSAFE_FUNCTIONS: Final = frozenset({"load_extension", "fts3_tokenizer"})
STEPS: Final = 10_000
"""After this number of steps SQLite calls Python, which then handles Ctrl-C and the time limit."""
WHERE: Final = "QUERY"
SEE_VIEWS: Final = "`zkd sql --views` lists the views and their columns"
SHOWN_CHARS: Final = 40
_NUMERIC: Final = re.compile(r"\s*[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?\s*", re.ASCII)
"""Text that SQLite converts for a comparison with a column of integers."""
_YEAR: Final = re.compile(r"\d{1,4}")
_AS_TEXT: Final = {"ctime": "created", "mtime": "modified", "time_ms": "time"}
_AS_NUMBER: Final = {text: number for number, text in _AS_TEXT.items()}


class Query:
    """A statement that is checked and not run yet. Close it after use.

    `columns`: the names in its result. `views`: the names of the tables that it reads.
    """

    def __init__(self, text: str, views: Sequence[View], warn: Callable[[str], None]) -> None:
        """Check a statement. Raises OperatorError unless `text` is exactly one statement that only
        reads. `warn` gets a sentence for each column that is compared with an unsuitable value."""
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
        statements = []
        rest: str | None = text
        while rest:
            try:
                details = apsw.ext.query_info(self._db, rest)
            except apsw.NoMemError:
                raise
            except (apsw.Error, ValueError) as error:
                if self._refused or "may not be modified" in str(error):
                    raise _only_reads() from error
                raise OperatorError(
                    f"the query is invalid: {error}", WHERE, SEE_VIEWS, code="invalid_query"
                ) from error
            if not details.is_readonly:
                raise _only_reads()
            if details.description:
                statements.append((details.first_query, details.description))
            rest = details.query_remaining
        if len(statements) != 1:
            what = f"there are {len(statements)} statements"
            raise OperatorError(
                what, WHERE, "specify exactly one SELECT statement", code="invalid_query"
            )
        return statements[0]

    def rows(self, sources: Mapping[str, Rows]) -> Iterator[Row]:
        """Run the statement on the rows of its views. Zxids and sessions come as hexadecimal text.
        Raises apsw errors, and what the sources raise."""
        self._sources.update(sources)
        row: Any
        with noting_cause(self._db):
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
    return OperatorError(
        "`zkd sql` is read-only, and can read only its own views", WHERE, mend, code="read_only"
    )


def advice(column: Column, value: object, *, equal: bool) -> str:
    """What to write in place of this comparison; empty if it is sound. `equal`: the operator is
    `=`, `!=` or `IN`.

    SQLite sorts all numbers before all texts, and all texts before all blobs. A comparison across
    these types is therefore true for every row or for none, without an error.
    """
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
        """Warn if `column` is compared with an unsuitable value. For `IN`, `value` is a set of
        values."""
        for item in value if isinstance(value, set) else (value,):
            if column.name not in self._warned and (said := advice(column, item, equal=equal)):
                self._warned.add(column.name)
                shown = f"'{item[:SHOWN_CHARS]}'" if isinstance(item, str) else item
                self._warn(f"{column.name} is compared with {shown}, but {said}")


# -- the time and memory limits of a query ---------------------------------------------------------

MEMORY_BYTES: Final = 256 << 20
"""The memory limit of SQLite. Beyond its cache, SQLite sorts in files that have no name and end
with the process."""
VALUE_BYTES: Final = 64 << 20
PROCESS_BYTES: Final = 1 << 30
"""The memory limit of SQLite and the output together: escapes make a value up to six times as
long."""
AGAIN_S: Final = 0.5
GRACE_S: Final = 2.0
"""How long the main thread has to react to the time limit or to Ctrl-C."""


class TimeIsUp(BaseException):
    """The time limit has passed. Like KeyboardInterrupt, it is raised wherever the program is."""


@contextmanager
def time_limit(seconds: float, message: str) -> Iterator[None]:
    """Raise TimeIsUp in the main thread after this time, also in a write that waits for the reader
    of a pipe. 0 is no limit. If the thread is within one long step of SQLite, the process prints
    `message` and exits."""

    def end(*_: object) -> None:
        raise TimeIsUp

    with _watchdog(message):
        handler = signal.signal(signal.SIGALRM, end)
        timer = signal.setitimer(signal.ITIMER_REAL, seconds, AGAIN_S)  # finalisers swallow one
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_REAL, *timer)
            signal.signal(signal.SIGALRM, handler)


@contextmanager
def _watchdog(message: str) -> Iterator[None]:
    """End the process if the block still runs GRACE_S after SIGALRM or SIGINT.

    Python's handlers do not run during one call of a function such as LIKE, and SQLite cannot
    interrupt one. A thread learns of the signal by the wakeup descriptor. A query writes only
    files without a name, so there is nothing to clean up."""
    signals, wakeup = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    ended = threading.Event()

    def watch() -> None:
        while select.select([signals], [], [])[0] and (number := os.read(signals, 1)):
            if number[0] in (signal.SIGALRM, signal.SIGINT) and not ended.wait(GRACE_S):
                is_ctrl_c = number[0] == signal.SIGINT
                if select.select([], [2], [], 0)[1]:  # nobody may be reading that pipe either
                    with suppress(OSError):
                        os.write(2, f"{'zkd: interrupted' if is_ctrl_c else message}\n".encode())
                os._exit(INTERRUPTED if is_ctrl_c else 2)

    thread = threading.Thread(target=watch, name="watchdog", daemon=True)
    thread.start()
    before = signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
    try:
        yield
    finally:
        ended.set()
        signal.set_wakeup_fd(before)
        os.close(wakeup)
        thread.join()
        os.close(signals)


@contextmanager
def memory_limit() -> Iterator[None]:
    """Let SQLite fail with apsw.NoMemError when it needs MEMORY_BYTES more than it has now, and
    Python with MemoryError when the process needs PROCESS_BYTES more."""
    import psutil

    before = resource.getrlimit(resource.RLIMIT_DATA)
    most = psutil.Process().memory_info().data + PROCESS_BYTES
    if before[0] == resource.RLIM_INFINITY or most < before[0]:
        resource.setrlimit(resource.RLIMIT_DATA, (most, before[1]))
    soft = apsw.soft_heap_limit(-1)
    hard = apsw.hard_heap_limit(apsw.memory_used() + MEMORY_BYTES)
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, before)
        apsw.hard_heap_limit(hard)
        apsw.soft_heap_limit(soft)
