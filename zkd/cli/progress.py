"""The progress bar of long-running commands."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable, Iterator

from zkd.base.escape import printable

_Tell = Callable[[str, int, int], None]


@contextlib.contextmanager
def bar(quiet: bool, *, keeps_finished: bool = True) -> Iterator[_Tell]:
    """Progress (what, done, total) as bars on a terminal's standard error, else nowhere.

    A total of 0 means that it is not known. An interrupt gets the last numbers as a note.
    Without `keeps_finished`, a finished step disappears from both.
    """
    is_shown = not quiet and (sys.stderr.isatty() or "FORCE_COLOR" in os.environ)
    last: tuple[str, int, int] | None = None
    try:
        with contextlib.ExitStack() as stack:
            draw: _Tell | None = None

            def tell(what: str, done: int, total: int) -> None:
                nonlocal last, draw
                last = (what, done, total) if keeps_finished or done != total else None
                if is_shown:  # until the first call, the terminal has had the sign of life
                    draw = draw or stack.enter_context(_bars(keeps_finished))
                    draw(what, done, total)

            yield tell
    except KeyboardInterrupt as interrupt:
        if last is not None:
            what, done, total = last
            interrupt.add_note(f"progress: {what}: {done:,}" + (f" of {total:,}" if total else ""))
        raise


@contextlib.contextmanager
def _bars(keeps_finished: bool) -> Iterator[_Tell]:
    """Draw a bar for each step. Only this function loads rich, which takes 60 ms."""
    from rich.console import Console
    from rich.markup import escape
    from rich.progress import Progress, TaskID, TextColumn

    console = Console(stderr=True)
    columns = *Progress.get_default_columns(), TextColumn("{task.completed:,}")
    shown = Progress(*columns, console=console, transient=True, redirect_stdout=sys.stdout.isatty())
    tasks: dict[str, TaskID] = {}

    def draw(what: str, done: int, total: int) -> None:
        if what not in tasks:
            tasks[what] = shown.add_task(escape(printable(what)), total=None)
        is_visible = keeps_finished or done != total
        shown.update(tasks[what], completed=done, total=total or None, visible=is_visible)

    with shown if console.is_terminal else contextlib.nullcontext():
        yield draw
