"""Types of configuration values, with their parsers and formatters.

A `ValueKind` reads text into a value or raises ValueError with a sentence for a person; what Apache
ZooKeeper would read differently or silently comes back as a remark beside the value. Units:
durations are int milliseconds and sizes int bytes, whatever unit the key's bare number has there.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from ipaddress import IPv4Network, IPv6Network, ip_network
from pathlib import Path
from typing import Any

from zkd.base.addresses import without_brackets

SECOND = 1000
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
DAY = 24 * HOUR
KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB
INT_MAX = 2**31 - 1

_TIMES: Mapping[str, int] = {"ms": 1, "s": SECOND, "m": MINUTE, "h": HOUR, "d": DAY}
_SIZES: Mapping[str, int] = {"b": 1, "k": KIB, "m": MIB, "g": GIB, "t": 1024 * GIB}
_NUMBER = re.compile(r"([+-]?\d+(?:\.\d+)?)\s*([A-Za-z]*)")
_HEXADECIMAL = re.compile(r"0[xX][0-9a-fA-F]+")
"""Java's system properties may be written so, and jute.maxbuffer=0x9fffff is in many a zoo.cfg."""

_JAVA_NUMBER = re.compile(r"([+-]?)(0[xX]|#|0(?=.))?([0-9a-fA-F]+)", re.ASCII)
_JAVA_BASES: Mapping[str, int] = {"": 10, "0": 8, "0x": 16, "#": 16}

Network = IPv4Network | IPv6Network


class AmbiguousValue(ValueError):
    """A unit or a time that other programs read differently. The text says what to write."""


@dataclass(frozen=True, slots=True)
class ParsedValue:
    """A value, and a remark if the text is doubtful."""

    value: Any
    remark: str = ""


@dataclass(frozen=True, slots=True)
class ValueKind:
    """`name` is for documents; `read` raises ValueError; `show` gives text that `read` accepts.
    A number above `most` counts as `most`, which timers, sums and SQLite's integers can hold."""

    name: str
    read: Callable[[str], ParsedValue]
    show: Callable[[Any], str]
    most: int = 2**60


def java_number(text: str, bits: int) -> int | None:
    """The number that Java reads in a system property: decimal, hexadecimal, or octal after a 0.

    None for a text of another form, such as `10s`. Raises ValueError for a number that Java cannot
    read either.
    """
    match = _JAVA_NUMBER.fullmatch(text)
    if match is None:
        return None
    sign, mark, digits = match.groups(default="")
    base = _JAVA_BASES[mark.lower()]
    if base < 16 and not digits.isdecimal():
        return None  # 5d is five days
    try:
        value = int(sign + digits, base)
    except ValueError:
        raise ValueError(f"'{text}' starts with 0 but is not an octal number") from None
    if not -(1 << bits - 1) <= value < 1 << bits - 1:
        raise ValueError(f"'{text}' does not fit in {bits} bits")
    return value


def _strict_bool(text: str) -> ParsedValue:
    lowered = text.lower()
    if lowered not in ("true", "false"):
        raise ValueError(f"'{text}' is neither true nor false")
    return ParsedValue(lowered == "true")


def _loose_bool(text: str) -> ParsedValue:
    lowered = text.lower()
    if lowered in ("true", "false"):
        return ParsedValue(lowered == "true")
    return ParsedValue(False, f"'{text}' is neither true nor false; it is read as false")


def _unless_false(text: str) -> ParsedValue:
    """Apache ZooKeeper compares with `false` alone, and leaves a port open that `no` or `False` was
    meant to close. zkd closes it."""
    if text in ("true", "false"):
        return ParsedValue(text == "true")
    if text.lower() in ("false", "no", "off"):
        return ParsedValue(False, f"'{text}' is read as false; Apache ZooKeeper reads it as true")
    return ParsedValue(True, f"'{text}' is neither true nor false; it is read as true")


def _yes_no(decisive: str) -> Callable[[str], ParsedValue]:
    """Apache ZooKeeper compares with `decisive` alone: any other word is its opposite."""

    def read(text: str) -> ParsedValue:
        if text in ("yes", "no"):
            return ParsedValue(text == "yes")
        word = "no" if decisive == "yes" else "yes"
        return ParsedValue(word == "yes", f"'{text}' is neither yes nor no; it is read as {word}")

    return read


def _number(text: str, units: Mapping[str, int], bare: int, what: str) -> ParsedValue:
    if _HEXADECIMAL.fullmatch(text):
        return ParsedValue(int(text, 16) * bare)
    match = _NUMBER.fullmatch(text)
    if not match:
        raise ValueError(f"'{text}' is not {what}")
    digits, suffix = match.groups()
    scale = bare
    if units is _TIMES and suffix == "M":
        mend = f"write {digits}m for minutes, or a number of days such as 90d"
        raise AmbiguousValue(f"'{text}' could mean minutes or months: {mend}")
    if suffix:
        unit = suffix.lower()
        if units is _SIZES and len(unit) > 1:
            unit = unit.removesuffix("ib").removesuffix("b")
        if unit not in units:
            raise ValueError(f"'{suffix}' in '{text}' is not one of the units {', '.join(units)}")
        scale = units[unit]
    if "." not in digits:
        # A negative number switches something off; scaling it would hide that.
        value = int(digits)
        return ParsedValue(value if value < 0 else value * scale)
    if not suffix:
        raise ValueError(f"'{text}' is not {what}")
    return ParsedValue(round(float(digits) * scale))


def _integer(text: str) -> ParsedValue:
    if re.fullmatch(r"[+-]?\d+", text):
        return ParsedValue(int(text))
    if _HEXADECIMAL.fullmatch(text):
        return ParsedValue(int(text, 16))
    raise ValueError(f"'{text}' is not an integer")


def _real(text: str) -> ParsedValue:
    try:
        value = float(text)
    except ValueError:
        raise ValueError(f"'{text}' is not a number") from None
    if not math.isfinite(value):
        raise ValueError(f"'{text}' is not a finite number")
    return ParsedValue(value)


def _path(text: str) -> ParsedValue:
    if not text:
        raise ValueError("the path is empty")
    if "\0" in text:
        raise ValueError("the path contains a NUL character")
    return ParsedValue(Path(text))


def _address(text: str) -> ParsedValue:
    """Java's InetAddress.getByName gives the loopback address for an empty name."""
    if not text:
        return ParsedValue("127.0.0.1", "the address is empty, so 127.0.0.1 is used")
    return ParsedValue(without_brackets(text))


def split_words(text: str) -> tuple[str, ...]:
    """Return the items of a list with commas, without blanks and empty items."""
    return tuple(word.strip() for word in text.split(",") if word.strip())


def _names(text: str) -> ParsedValue:
    """A misread name would silently match nothing."""
    names = split_words(text)
    for name in names:
        if re.search(r"[\s;#'\"]", name):
            raise ValueError(f"'{name}' is not one name: separate names by commas, without quotes")
    return ParsedValue(names)


def _server_numbers(text: str) -> ParsedValue:
    words = split_words(text)
    if not all(word.isascii() and word.isdigit() for word in words):
        raise ValueError("not a list of server IDs such as 2,1")
    return ParsedValue(tuple(int(word) for word in words))


def _networks(text: str) -> ParsedValue:
    try:
        return ParsedValue(tuple(map(ip_network, split_words(text))))
    except ValueError as error:
        raise ValueError(f"not a list of networks such as 10.0.0.0/8: {error}") from None


def _show_bool(value: Any) -> str:
    return "true" if value else "false"


def _show_yes_no(value: Any) -> str:
    return "yes" if value else "no"


def _show_words(value: Any) -> str:
    return ",".join(str(word) for word in value)


def show_ms(value: Any) -> str:
    """Milliseconds with the largest unit that divides them: 60000 -> 1m, 1500 -> 1500ms."""
    ms = int(value)
    if ms <= 0:
        return str(ms)
    for suffix, scale in (("d", DAY), ("h", HOUR), ("m", MINUTE), ("s", SECOND)):
        if ms % scale == 0:
            return f"{ms // scale}{suffix}"
    return f"{ms}ms"


def show_bytes(value: Any) -> str:
    """Bytes with the largest unit that divides them: 1048576 -> 1MB, 1048575 -> 1048575."""
    size = int(value)
    if size <= 0:
        return str(size)
    for suffix, scale in (("GB", GIB), ("MB", MIB), ("KB", KIB)):
        if size % scale == 0:
            return f"{size // scale}{suffix}"
    return str(size)


TEXT = ValueKind("text", ParsedValue, str)
ADDRESS = ValueKind("address", _address, str)
SECRET = ValueKind("secret text", ParsedValue, lambda value: "***" if value else "")
BOOL = ValueKind("true/false", _strict_bool, _show_bool)
FLAG = ValueKind("true/false", _loose_bool, _show_bool)
"""Only for Apache ZooKeeper's keys, in which Java reads any other word as false."""
UNLESS_FALSE = ValueKind("true/false", _unless_false, _show_bool)
YES_NO = ValueKind("yes/no", _yes_no("yes"), _show_yes_no)
YES_UNLESS_NO = ValueKind("yes/no", _yes_no("no"), _show_yes_no)
INT = ValueKind("number", _integer, str)
REAL = ValueKind("real number", _real, str)
PATH = ValueKind("path", _path, str)
OPTIONAL_PATH = ValueKind("path", lambda text: _path(text) if text else ParsedValue(None), str)
WORDS = ValueKind("list", lambda text: ParsedValue(split_words(text)), _show_words)
NAMES = ValueKind("list", _names, _show_words)
SERVER_NUMBERS = ValueKind("server IDs", _server_numbers, _show_words)
NETWORKS = ValueKind("networks", _networks, _show_words)


def duration(bare: str = "ms") -> ValueKind:
    """A time; a number without unit counts `bare` units. The value is int milliseconds."""

    def read(text: str) -> ParsedValue:
        return _number(text, _TIMES, _TIMES[bare], "a duration such as 500ms, 10s or 2h")

    return ValueKind(f"duration ({bare})", read, show_ms, most=36_500 * DAY)


def size(bare: str = "b") -> ValueKind:
    """A size; a number without unit counts `bare` units (b, k, m). The value is int bytes."""

    def read(text: str) -> ParsedValue:
        return _number(text, _SIZES, _SIZES[bare], "a size such as 4096, 64KB or 1GB")

    shown = {"b": "bytes", "k": "KB", "m": "MB"}[bare]

    def show(value: Any) -> str:
        text = show_bytes(value)
        return f"{text}B" if bare != "b" and text.isdigit() and text != "0" else text

    return ValueKind(f"size ({shown})", read, show)


MS = duration()
BYTES = size()
KILOBYTES = size("k")


def choice(*words: str, aliases: Mapping[str, str] | None = None) -> ValueKind:
    """One of `words`, in any case; `aliases` (lowercase) name some of them differently."""
    known = {word.lower(): word for word in words}
    known.update(aliases or {})
    shown = ", ".join(word or "(empty)" for word in words)

    def read(text: str) -> ParsedValue:
        if text.lower() not in known:
            raise ValueError(f"'{text}' is not one of {shown}")
        return ParsedValue(known[text.lower()])

    return ValueKind(f"one of {shown}", read, str)


@dataclass(frozen=True, slots=True)
class Retention:
    """How long something is kept, and how many bytes of it; false if one of them is 0."""

    time_ms: int
    size: int

    def __bool__(self) -> bool:
        return self.time_ms > 0 and self.size > 0


def retention(default: Retention) -> ValueKind:
    """A time, a size, or both with a comma between them; what is left out is the default's. `0` and
    `off` keep nothing."""
    mend = "specify a duration, a size or both, such as 7d,1GB, or off"

    def read(text: str) -> ParsedValue:
        if text.lower() in ("0", "off"):
            return ParsedValue(Retention(0, 0))
        values: dict[str, int] = {}
        for word in map(str.strip, text.split(",")):
            match = _NUMBER.fullmatch(word)
            if match is None or not match[2] or word.startswith("-"):
                raise ValueError(f"'{word}' is not a number with a unit: {mend}")
            if match[2] == "M":
                raise ValueError(
                    f"'{word}' could mean minutes, months or megabytes: use m, d or MB"
                )
            name, kind = ("time_ms", MS) if match[2].lower() in _TIMES else ("size", BYTES)
            if name in values:
                raise ValueError(f"'{text}' contains two durations or two sizes: {mend}")
            try:
                values[name] = kind.read(word).value
            except ValueError:
                raise ValueError(f"'{match[2]}' in '{word}' is not a valid unit: {mend}") from None
        return ParsedValue(replace(default, **values))

    def show(value: Any) -> str:
        size = show_bytes(value.size)
        return f"{show_ms(value.time_ms)},{size}{'B' * size.isdigit()}" if value else "off"

    return ValueKind("duration,size", read, show)
