"""`zkd top`: a live view of a server in the terminal."""

from __future__ import annotations

import io
import os
import select
import signal
import sys
import termios
import tty
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event, Thread
from typing import Final

import click
from rich.console import Console

from zkd.cli import options
from zkd.cli.diagnosis.screen import screen
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.readings import ANSWER_S
from zkd.ops.diagnosis.watcher import Watcher
from zkd.ops.local.members import TIMEOUT_S

KEY_WAIT_S: Final = 0.1
ONCE_LINES: Final = 60


@click.command()
@options.server(options.ANSWER_S)
@click.option(
    "-i", "--interval", type=options.DURATION, default="1s", show_default=True,
    help="Refresh interval, from 200ms to 1h.",
)  # fmt: skip
@click.option("--once", is_flag=True, help="Print the statistics of one interval and exit.")
@options.members()
@options.as_json("Print one JSON object and exit.")
def top(target: Target, interval: float, once: bool, members: str | None, as_json: bool) -> None:
    """Show a live view of a server: problems, rates, latencies, and the busiest paths and clients.

    Press q to quit. Percentiles, top lists and events require a zkd server on this host and the
    permissions of its user. Top lists and events include the other members; rates do not. For other
    servers, including Apache ZooKeeper, the command shows what `mntr` reports. If several addresses
    are given, the first is shown and the rest are used to reach the other members.

    Without a terminal, the command prints once, and exits with status 1 if the server is not
    serving.
    """
    if not 0.2 <= interval <= 3600:
        raise click.BadParameter("must be between 200ms and 1h", param_hint="--interval")
    watcher = Watcher(target, of_all=options.wants_all(members, for_programs=as_json))
    console = Console(highlight=False)
    if not (once or as_json) and sys.stdout.isatty() and not console.is_dumb_terminal:
        _ = target.logins  # a password cannot be typed once the screen is drawn
        _show_live(watcher, console, interval)
        return
    figures = watcher.once(interval)
    if as_json:
        options.print_json(figures.as_object())
    else:
        console.print(screen(figures, console.width, ONCE_LINES))
    raise SystemExit(0 if figures.role else 1)


def _show_live(watcher: Watcher, console: Console, interval_s: float) -> None:
    """Draw each new reading, and at once after a change of the terminal's size, until q."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # an escape would be wider than its cell
    stop = Event()
    reader = Thread(target=watcher.follow, args=(interval_s, stop), daemon=True)
    reader.start()
    drawn: object = None
    try:
        with _keyboard() as keyboard, console.screen() as display:
            while reader.is_alive() and not _wants_to_quit(keyboard):
                figures, size = watcher.figures, console.size
                if figures is not None and drawn != (figures.time_ms, size):
                    drawn = figures.time_ms, size
                    display.update(screen(figures, size.width, size.height, live=True))
    finally:
        stop.set()
        reader.join(ANSWER_S + TIMEOUT_S + KEY_WAIT_S)  # it removes its sockets


@contextmanager
def _keyboard() -> Iterator[int | None]:
    """The descriptor from which single keys are read; None if standard input is no terminal.

    The terminal gets its settings back at the end, also after SIGTERM.
    """
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    if not sys.stdin.isatty():
        yield None
        return
    descriptor = sys.stdin.fileno()
    before = termios.tcgetattr(descriptor)
    tty.setcbreak(descriptor, termios.TCSANOW)
    signal.signal(signal.SIGCONT, lambda *_: tty.setcbreak(descriptor, termios.TCSANOW))
    try:
        yield descriptor
    finally:
        signal.signal(signal.SIGCONT, signal.SIG_DFL)
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


def _wants_to_quit(keyboard: int | None) -> bool:
    """Wait a moment for keys. True for q, and if the terminal is gone."""
    if not select.select([] if keyboard is None else [keyboard], [], [], KEY_WAIT_S)[0]:
        return False
    keys = os.read(keyboard or 0, 1024)
    return not keys or b"q" in keys.lower()
