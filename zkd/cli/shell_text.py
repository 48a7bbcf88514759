"""Parses the shell's command lines, and formats stats, dates and data. Does no I/O.

The formats are zkCli's (org.apache.zookeeper.cli, ZooKeeperMain, StatPrinter).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from zkd.base.escape import printable
from zkd.base.jute.records import Stat
from zkd.base.units import hexadecimal, java_date
from zkd.ops.client.text import NotSent

_WORD = re.compile(r"""\s*([^"']\S*|"[^"]*"|'[^']*')\s*""")
_RARE = re.compile(r"[^\n\t\\ -~]+")
"""Characters that may have to be escaped where lines, tabs and backslashes stay as they are."""


class ShellError(NotSent):
    """A shell command has failed. `status` is the exit status if it was the last command."""

    def __init__(self, message: str, status: int = 1, *, code: str = "") -> None:
        super().__init__(message, code=code)
        self.status = status


# -- command lines -------------------------------------------------------------------------------


def split(line: str) -> list[str]:
    """The words of a line; a word in single or double quotes keeps its blanks."""
    words = []
    for match in _WORD.finditer(line):
        word = match.group(1)
        if len(word) >= 2 and word[0] in "'\"" and word[-1] == word[0]:
            word = word[1:-1]
        words.append(word)
    return words


class Arguments:
    """The arguments of one command: its options, wherever they stood, and the others in order."""

    def __init__(self, words: Iterable[str], options: Mapping[str, bool]) -> None:
        """`options`: name without dash -> whether it takes a value. Raises ShellError."""
        self.options: dict[str, str] = {}
        self.values: list[str] = []
        """The values of all options, including repeated options."""
        self.words: list[str] = []
        rest = list(words)
        while rest:
            word = rest.pop(0)
            if word == "--":
                self.words += rest
                break
            if word.startswith("-") and len(word) > 1 and not _is_number(word):
                self._option(word[1:], rest, options)
            else:
                self.words.append(word)

    def _option(self, name: str, rest: list[str], options: Mapping[str, bool]) -> None:
        name, equals, value = name.partition("=")
        if name in options and (options[name] or not equals):
            if not options[name]:
                self.options[name] = ""
            elif equals:
                self.options[name] = value
            elif rest:
                self.options[name] = rest.pop(0)
            else:
                raise ShellError(f"Missing argument for option: {name}")
            if options[name]:
                self.values.append(self.options[name])
        elif name and not equals and all(options.get(c) is False for c in name):
            self.options.update(dict.fromkeys(name, ""))  # -sw is -s -w
        elif options.get(name[:1]):
            self.options[name[0]] = name[1:] + equals + value  # -v3 is -v 3
        else:
            raise ShellError(f"Unrecognized option: -{name}")

    def has(self, option: str) -> bool:
        return option in self.options

    def number(self, option: str, otherwise: int, complaint: str) -> int:
        """An option's value as an int, `otherwise` if it was not given."""
        if option not in self.options:
            return otherwise
        try:
            return int(self.options[option])
        except ValueError:
            raise ShellError(complaint) from None


def _is_number(word: str) -> bool:
    try:
        float(word)
    except ValueError:
        return False
    return True


# -- output --------------------------------------------------------------------------------------


def harmless(text: str) -> str:
    """Text without what a terminal obeys; line breaks, tabs and backslashes stay."""
    return _RARE.sub(lambda match: printable(match[0]), text)


def stat_lines(stat: Stat) -> list[str]:
    """A stat as StatPrinter prints it."""
    return [
        f"cZxid = {hexadecimal(stat.czxid)}",
        f"ctime = {java_date(stat.ctime)}",
        f"mZxid = {hexadecimal(stat.mzxid)}",
        f"mtime = {java_date(stat.mtime)}",
        f"pZxid = {hexadecimal(stat.pzxid)}",
        f"cversion = {stat.cversion}",
        f"dataVersion = {stat.version}",
        f"aclVersion = {stat.aversion}",
        f"ephemeralOwner = {hexadecimal(stat.ephemeralOwner)}",
        f"dataLength = {stat.dataLength}",
        f"numChildren = {stat.numChildren}",
    ]


def java_list(items: Iterable[str]) -> str:
    return f"[{', '.join(items)}]"


def hex_dump(data: bytes) -> str:
    """Offsets, bytes and characters, 16 bytes a row, in the frame that zkCli's -x draws."""
    if not data:
        return ""
    edge = "+" + "-" * 49 + "+"
    columns = "".join(f"  {i:x}" for i in range(16))
    rows = [f"         {edge}", f"         |{columns} |", f"+--------{edge}" + "-" * 16 + "+"]
    for offset in range(0, len(data), 16):
        row = data[offset : offset + 16]
        text = "".join(chr(byte) if 0x20 <= byte < 0x7F else "." for byte in row)
        numbers = "".join(f" {byte:02x}" for byte in row)
        rows.append(f"|{offset:08x}|{numbers:<48} |{text:<16}|")
    rows.append(rows[2])
    return "\n".join(rows)
