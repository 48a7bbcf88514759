"""The progress bar of long-running commands."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator

from rich.console import Console
from rich.markup import escape
from rich.progress import Progress, TaskID, TextColumn

from zkd.base.escape import printable


@contextlib.contextmanager
def bar(quiet: bool, *, keeps_finished: bool = True) -> Iterator[Callable[[str, int, int], None]]:
    """Progress (what, done, total) as bars on a terminal's standard error, else nowhere.

    A total of 0 means that it is not known. An interrupt gets the last numbers as a note.
    Without `keeps_finished`, a finished step disappears from both.
    """
    console = Console(stderr=True)
    is_shown = console.is_terminal and not quiet
    columns = *Progress.get_default_columns(), TextColumn("{task.completed:,}")
    shown = Progress(*columns, console=console, transient=True, redirect_stdout=sys.stdout.isatty())
    tasks: dict[str, TaskID] = {}
    last: tuple[str, int, int] | None = None

    def tell(what: str, done: int, total: int) -> None:
        nonlocal last
        last = (what, done, total) if keeps_finished or done != total else None
        if is_shown:
            if not tasks:  # until now, the terminal has had the sign of life
                stack.enter_context(shown)
            if what not in tasks:
                tasks[what] = shown.add_task(escape(printable(what)), total=None)
            shown.update(tasks[what], completed=done, total=total or None, visible=bool(last))

    try:
        with contextlib.ExitStack() as stack:
            yield tell
    except KeyboardInterrupt as interrupt:
        if last is not None:
            what, done, total = last
            interrupt.add_note(f"progress: {what}: {done:,}" + (f" of {total:,}" if total else ""))
        raise
