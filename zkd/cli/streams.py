"""The standard streams of a command: their encoding, their failures, and a sign of life.

A failed write to standard output raises `OutputLost`, wherever the command is. A failed write to
standard error is dropped, so that the command keeps its exit status. `zkd serve` imports this
module, so it imports no third-party library.
"""

from __future__ import annotations

import codecs
import io
import math
import os
import stat
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, TextIO

SILENCE_S: Final = 2.0
"""How long a command works without output before a terminal shows that it is running."""
_ESCAPES: Final = "zkd.escapes"
_ERASE_LINE: Final = b"\r\x1b[K"
_LINE_ENDS: Final = (b"\n", b"\x1b[2K")
"""The endings of output that leave an empty line. A progress bar ends with the second."""


class OutputLost(BaseException):
    """Standard output cannot be written. This is no OSError, because click, rich and the code that
    reads files and sockets would each take that for a failure of their own."""

    def __init__(self, error: OSError) -> None:
        super().__init__(error)
        self.error = error


class _SignOfLife:
    """A line on standard error that counts the seconds while the command shows nothing else."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._ended = threading.Event()
        self._is_drawn = False
        self._due = 0.0
        self.resumes = False
        """Whether the line returns in a silence that follows some output."""

    def count(self, name: str) -> None:
        """Draw the line in every second of a silence, until `end`."""
        began, pause_s = time.monotonic(), SILENCE_S
        while not self._ended.wait(pause_s):
            pause_s = 1.0
            with self._lock, suppress(OSError):
                if not self._ended.is_set() and time.monotonic() >= self._due and _may_draw():
                    self._is_drawn = True
                    line = f"zkd {name}: running for {time.monotonic() - began:.0f} s"
                    os.write(2, _ERASE_LINE + line.encode())

    def give_way(self, output: bytes) -> None:
        """Erase the line before output to the terminal. It never replaces an unfinished line, such
        as a question."""
        if not self.resumes:
            self.end()
            return
        self._due = time.monotonic() + SILENCE_S if output.endswith(_LINE_ENDS) else math.inf
        self._erase()

    def end(self) -> None:
        """Erase the line for good."""
        if not self._ended.is_set():
            self._ended.set()
            self._erase()

    def _erase(self) -> None:
        with self._lock, suppress(OSError):
            if self._is_drawn:
                self._is_drawn = False
                os.write(2, _ERASE_LINE)


def _may_draw() -> bool:
    """Whether the command is in the foreground, and no program is asking for a password."""
    import termios

    try:
        return os.tcgetpgrp(2) == os.getpgrp() and bool(termios.tcgetattr(2)[3] & termios.ECHO)
    except termios.error:
        return False


class _Output(io.BufferedWriter):
    """The buffer of standard output or standard error."""

    def __init__(self, descriptor: int) -> None:
        super().__init__(io.FileIO(descriptor, "w", closefd=False))
        self._is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        self._is_terminal = os.isatty(descriptor)
        self._unreported: OSError | None = None

    def write(self, data: Any) -> int:
        if data and self._is_terminal:
            _SIGN.give_way(bytes(data))
        elif data and not self._is_file:  # the reader of a pipe may write to the terminal
            _SIGN.end()
        try:
            size = super().write(data)
        except OSError as error:
            self._discard(error)
            size = len(data)
        if data:  # click tests a stream with empty writes
            self._report()
        return size

    def flush(self) -> None:
        try:
            super().flush()
        except OSError as error:
            self._discard(error)
        self._report()

    def _discard(self, error: OSError) -> None:
        """Send all further output to /dev/null. Python would retry it at exit, and fail again."""
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, self.fileno())
        os.close(null)
        if self.fileno() == 1:
            self._unreported = error

    def _report(self) -> None:
        """Raise OutputLost once, in the thread that can end the command."""
        if self._unreported and threading.current_thread() is threading.main_thread():
            error, self._unreported = self._unreported, None
            raise OutputLost(error)


_SIGN: Final = _SignOfLife()


def open_missing() -> None:
    """Open /dev/null in the place of each standard stream that is closed (`>&- 2>&- <&-`).

    A closed descriptor is given to the next file or socket that the program opens, and what is
    meant for the terminal would then be written into it.
    """
    for descriptor in range(3):
        try:
            os.fstat(descriptor)
        except OSError:  # the lowest free number is this one, as those below it are open
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)
    if sys.stdin is None:
        sys.stdin = os.fdopen(0, closefd=False)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)


def guard() -> None:
    """Replace standard output and standard error, unless the caller has redirected them in Python.

    Standard output is UTF-8 in a pipe or a file, so that data stays exact in every locale.
    """
    codecs.register_error(_ESCAPES, _escaped)
    if (output := sys.__stdout__) is not None and output is sys.stdout:
        sys.stdout = _guarded(output, "" if output.isatty() else "utf-8")
    if (errors := sys.__stderr__) is not None and errors is sys.stderr:
        sys.stderr = _guarded(errors)


def is_guarded_pipe() -> bool:
    """Whether standard output is a pipe or a file that turns surrogates into their bytes."""
    return sys.stdout.errors == _ESCAPES and not sys.stdout.isatty()


def as_printed(text: str, encoding: str) -> str:
    """Return a word or a line that was read in the locale's `encoding`. If its bytes are UTF-8,
    they are read as such, because they may come from a pipe of zkd."""
    with suppress(UnicodeError):
        return text.encode(encoding, "surrogateescape").decode()
    return text


def _guarded(stream: io.TextIOWrapper, encoding: str = "") -> TextIO:
    stream.flush()
    by_line = bool(stream.line_buffering or stream.write_through)
    buffer = _Output(stream.fileno())
    return io.TextIOWrapper(buffer, encoding or stream.encoding, _ESCAPES, line_buffering=by_line)


def _escaped(error: UnicodeError) -> tuple[str | bytes, int]:
    """Return what is written for a character that the encoding lacks: the original byte of a file
    name, or else an escape that is also valid in JSON."""
    assert isinstance(error, UnicodeEncodeError)
    character = error.object[error.start]
    if "\udc80" <= character <= "\udcff":
        return bytes([ord(character) - 0xDC00]), error.start + 1
    units = character.encode("utf-16-be", "surrogatepass").hex(" ", 2).split()
    return "".join(f"\\u{unit}" for unit in units), error.start + 1


def note_answer() -> None:
    """Let the sign of life return, because the user's answer has ended the line of a question."""
    _SIGN.give_way(b"\n")


@contextmanager
def sign_of_life(name: str, *, resumes: bool) -> Iterator[None]:
    """Show on a terminal that the command `name` is running, until it has other output. With
    `resumes`, every later silence is filled too."""
    _SIGN.resumes = resumes
    is_guarded = isinstance(getattr(sys.stderr, "buffer", None), _Output)
    if is_guarded and sys.stderr.isatty() and os.environ.get("TERM") != "dumb":
        threading.Thread(target=_SIGN.count, args=(name,), daemon=True).start()
    try:
        yield
    finally:
        _SIGN.end()
