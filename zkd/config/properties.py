"""A parser for Java properties files that follows `java.util.Properties.load`.

A natural line is ended by LF, CR or CRLF; a backslash before the end of a line joins the next one,
whose leading blanks fall away. `#` and `!` as the first character that is not blank make a
comment, which never continues. The key ends at the first unescaped `=`, `:` or blank. Nothing here
knows what a key means.

Two deviations from Java, both of which only widen what is read: bytes that are valid UTF-8 are
read as UTF-8 (Java: always ISO-8859-1), and a byte order mark at the start is skipped, or says that
the file is UTF-16, as some editors on Windows save it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from zkd.base.system import textfiles

_BLANKS = " \t\f"
_LINE = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+")
"""A natural line with its end."""
_LINE_END = re.compile(r"\r\n|\r|\n")
"""The ends of a natural line; `str.splitlines` knows more ends than Java."""
_KEY = re.compile(r"(?:\\.?|[^\\=: \t\f])*+", re.DOTALL)
_ESCAPE = re.compile(r"\\(u.{0,4}|.?)", re.DOTALL)
_ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


@dataclass(frozen=True, slots=True)
class Property:
    """One property; `line` is the number (from 1) of the natural line on which it starts."""

    key: str
    value: str
    line: int


class BadProperty(ValueError):
    """An escape that Java refuses. `line` as in `Property`."""

    def __init__(self, what: str, line: int) -> None:
        super().__init__(what)
        self.what = what
        self.line = line


def decode(data: bytes) -> str:
    """The text of a properties file."""
    return textfiles.decode(data)


def parse(text: str) -> tuple[list[Property], list[BadProperty]]:
    """All properties in the order of the text, and the lines that cannot be read."""
    entries: list[Property] = []
    bad: list[BadProperty] = []
    for line, logical in _logical_lines(text):
        try:
            entries.append(_entry(logical, line))
        except BadProperty as error:
            bad.append(error)
    return entries, bad


def pieces(text: str) -> Iterator[str]:
    """The whole text, cut between its comments, blank lines and properties."""
    piece = ""
    for line in _LINE.findall(text):
        piece += line
        is_comment = piece.lstrip(_BLANKS)[:1] in ("#", "!")
        if is_comment or not _ends_in_odd_backslashes(line.rstrip("\r\n")):
            yield piece
            piece = ""
    if piece:
        yield piece


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    joined: str | None = None
    start = 0
    for number, natural in enumerate(_LINE_END.split(text), 1):
        line = natural.lstrip(_BLANKS)
        if joined is None:
            if not line or line[0] in "#!":
                continue
            joined, start = "", number
        if _ends_in_odd_backslashes(line):
            joined += line[:-1]
            continue
        if joined + line:
            yield start, joined + line
        joined = None
    if joined:
        yield start, joined


def _ends_in_odd_backslashes(line: str) -> bool:
    return (len(line) - len(line.rstrip("\\"))) % 2 == 1


def _entry(logical: str, line: int) -> Property:
    rest = _KEY.sub("", logical, count=1)
    end = len(logical) - len(rest)
    rest = rest.lstrip(_BLANKS)
    if rest and rest[0] in "=:":
        rest = rest[1:].lstrip(_BLANKS)
    return Property(_unescape(logical[:end], line), _unescape(rest, line), line)


def _unescape(text: str, line: int) -> str:
    def character(escape: re.Match[str]) -> str:
        code = escape[1]
        if not code.startswith("u"):
            return _ESCAPES.get(code, code)
        if not re.fullmatch("u[0-9a-fA-F]{4}", code):
            what = f"\\{code} is not a valid escape: four hexadecimal digits are required"
            raise BadProperty(what, line)
        return chr(int(code[1:], 16))

    if "\\" not in text:
        return text
    # Two surrogates are one character in Java; a lone half becomes the replacement character.
    units = _ESCAPE.sub(character, text).encode("utf-16-be", "surrogatepass")
    return units.decode("utf-16-be", "replace")
