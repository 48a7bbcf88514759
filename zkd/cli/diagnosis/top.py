"""`zkd top`: a live view of a server in the terminal."""

from __future__ import annotations

import json
import math
import os
import select
import signal
import sys
import termios
import time
import tty
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event, Thread
from typing import Final

import click
from rich.console import Console

from zkd.cli.connecting import asking
from zkd.cli.diagnosis.screen import screen
from zkd.client.access import Access
from zkd.diagnosis.figures import Figures, figures_of
from zkd.diagnosis.members import Members
from zkd.diagnosis.readings import ANSWER_S, Reading, ServerReader

WINDOW_S: Final = 3.0
"""Rates and percentiles are those of about this time, or of one interval if that is longer."""
KEY_WAIT_S: Final = 0.1
ONCE_LINES: Final = 60


class Watcher:
    """Reads one server again and again, and computes the figures of the last seconds."""

    def __init__(self, access: Access) -> None:
        self._source = ServerReader(access, access.addresses[0])
        self._readings: deque[Reading] = deque()
        self.members = Members(access)
        self.figures: Figures | None = None
        """The result of the last `compute`."""

    def read(self) -> None:
        """Take one more reading."""
        now, readings = self._source.read(), self._readings
        if readings and (readings[-1].processes, readings[-1].role) != (now.processes, now.role):
            readings.clear()
        readings.append(now)
        while len(readings) > 2 and now.at - readings[1].at >= WINDOW_S:
            readings.popleft()
        if now.role != "standalone":
            self.members.refresh()

    def compute(self) -> Figures:
        """The figures of the readings so far."""
        first, last, now_ms = self._readings[0], self._readings[-1], int(time.time() * 1000)
        self.figures = figures_of(self._source.address, first, last, self.members.known, now_ms)
        return self.figures

    def follow(self, interval_s: float, stop: Event) -> None:
        """Read and compute at each interval until `stop` is set."""
        while not stop.is_set():
            self.read()
            self.compute()
            stop.wait(interval_s)


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("server", metavar="[HOST:PORT,...|CONFIG]", required=False)
@click.option(
    "-i", "--interval", type=click.FloatRange(0.2, 3600), default=1.0, show_default=True,
    metavar="SECONDS", help="Time between two readings.",
)  # fmt: skip
@click.option("--once", is_flag=True, help="Print the figures of one interval, and exit.")
@asking
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object once, and exit.")
@click.pass_context
def top(
    context: click.Context,
    interval: float,
    once: bool,
    access: Access,
    as_json: bool,
) -> None:
    """Show a live view of a server: problems, rates, latencies, the busiest paths and clients.

    The key q quits. Percentiles, top lists and events need a zkd server on this machine and the
    rights of its user; other servers, also Apache ZooKeeper, show what `mntr` has. Of several
    addresses it shows the first, and finds the other members at the rest.

    Without a terminal it prints once. Then the exit status is 1 if the server does not serve.
    """
    if math.isnan(interval):  # it passes the range of the option
        raise click.BadParameter("nan is not a number of seconds", param_hint="--interval")
    watcher = Watcher(access)
    console = Console(highlight=False)
    if not (once or as_json) and sys.stdout.isatty() and not console.is_dumb_terminal:
        _ = access.logins  # a password cannot be typed once the screen is drawn
        _show_live(watcher, console, interval)
        return
    watcher.read()
    time.sleep(interval)
    watcher.read()
    watcher.members.wait()
    figures = watcher.compute()
    if as_json:
        click.echo(json.dumps(figures.as_object()))
    else:
        console.print(screen(figures, console.width, ONCE_LINES))
    context.exit(0 if figures.role else 1)


def _show_live(watcher: Watcher, console: Console, interval_s: float) -> None:
    """Draw each new reading, and at once after a change of the terminal's size, until q."""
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
        reader.join(ANSWER_S + KEY_WAIT_S)  # it removes its socket from the server's folder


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
