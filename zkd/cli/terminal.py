"""Wraps text to the width of a terminal. Output to a pipe or a file is not wrapped.

Lines are broken between words. A command is never split, because its parts would be pasted as
separate commands. `zkd serve` uses this module, so rich is imported only for non-ASCII text.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Iterable, Sequence
from itertools import takewhile
from typing import Final, TextIO

from zkd.base.errors import OperatorError
from zkd.base.escape import printable

INDENT: Final = 4
_DEFAULT_COLUMNS: Final = 80
_PROGRAMS: Final = "zkd|sudo|chown|chmod|chgrp|install -d|systemctl|rm|mv|ssh|pip|keytool|openssl"
_PIECE: Final = re.compile(rf"(?:^|(?<=: ))(?:{_PROGRAMS}) [^;]*;?|(?:`[^`]*`|\S)+")
"""A command at the start or after a colon, or a word, in which backquotes can enclose blanks."""


def columns(stream: TextIO | None = None) -> int | None:
    """The width of the terminal of a stream, by default standard output; None for a pipe."""
    stream = stream or sys.stdout
    if not stream.isatty():
        return None
    given = os.environ.get("COLUMNS", "")
    if given.isdecimal() and int(given):
        return int(given)
    try:
        return os.get_terminal_size(stream.fileno()).columns or _DEFAULT_COLUMNS
    except OSError:
        return _DEFAULT_COLUMNS


def width(text: str) -> int:
    """The columns of a terminal that a text takes."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def filled(pieces: Iterable[str], room: int, indent: int = INDENT, gap: str = " ") -> list[str]:
    """Lines of whole pieces; all but the first line are indented. A piece that is too long for the
    indentation begins further left, and only a piece wider than `room` makes a line too long."""
    lines: list[str] = []
    used = 0
    for piece in pieces:
        size = width(piece)
        if lines and used + len(gap) + size <= room:
            lines[-1] += gap + piece
            used += len(gap) + size
        else:
            left = max(0, min(indent, room - size)) if lines else 0
            lines.append(" " * left + piece)
            used = left + size
    return lines


def wrapped(text: str, room: int | None, indent: int = INDENT) -> str:
    """A text in lines of at most `room` columns; unchanged if `room` is None."""
    if room is None:
        return text
    lines = []
    for line in text.split("\n"):
        words = line.lstrip(" ")
        margin = len(line) - len(words)
        if width(line) <= room or not words:
            lines.append(line)
        else:
            first, *rest = _PIECE.findall(words) or [words]
            lines += filled([" " * margin + first, *rest], room, max(margin, indent))
    return "\n".join(lines)


def record(head: Iterable[str], fields: Iterable[tuple[str, str]], room: int) -> str:
    """A row that is too wide for its table: its head, then each value with the title of its column.
    Empty values are left out."""
    pieces = list(head)
    for title, value in fields:
        if value:
            text = f"{title}: {value}"
            pieces += filled(text.split(" "), room - INDENT, 0)
    return "\n".join(filled(pieces, room, gap="  "))


def code_line(code: str) -> str:
    """Return the line that shows the code of an error or a finding below its text."""
    return f"  code: {code}"


def with_code(text: str, code: str) -> str:
    """Return a message as one printable line, followed by the line of its code if it has one."""
    return f"{printable(text)}\n{code_line(code)}" if code else printable(text)


def tell_json(error: OperatorError) -> None:
    """Print an error as one line of JSON on standard error, for a command that has --json.

    Standard output is left alone, because a program takes any JSON there for a result.
    """
    print(json.dumps({"error": error.fields()}), file=sys.stderr, flush=True)


def wants_json(arguments: Sequence[str]) -> bool:
    """Return whether a command line has --json. This works also if the line cannot be parsed."""
    return "--json" in takewhile(lambda argument: argument != "--", arguments)


def tell(text: str) -> None:
    """Print a message on standard error."""
    print(wrapped(text, columns(sys.stderr)), file=sys.stderr, flush=True)


def warn(text: str) -> None:
    """Print a warning as one line on standard error."""
    print(printable(f"zkd: warning: {text}"), file=sys.stderr, flush=True)


def say(text: str) -> None:
    """Print a line on standard output, with escapes for what is not printable."""
    print(wrapped(printable(text), columns()), flush=True)
