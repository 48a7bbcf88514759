"""Formats sizes, durations, zxids and session IDs for display."""

from __future__ import annotations

import time
from typing import Final

WAIT_MAX_S: Final = 2_147_483
"""The longest timeout for system calls such as poll(2), which take 32 bits of milliseconds."""


def hexadecimal(number: int) -> str:
    """Format a zxid or a session id, signed or not, as 0x followed by its unsigned digits."""
    return hex(number & (1 << 64) - 1)


def size(value: float) -> str:
    """Format a number of bytes with a binary unit: "1.5 MiB"."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if abs(value) < 1024:
            return f"{value:.0f} {unit}" if unit == "B" else f"{value:.1f} {unit}"
        value /= 1024
    return f"{value:.1f} TiB"


def duration(ms: float) -> str:
    """Format milliseconds with the two largest units that apply: "3 h 20 m"."""
    seconds = int(ms // 1000)
    parts = [
        (seconds // 86400, "d"),
        (seconds // 3600 % 24, "h"),
        (seconds // 60 % 60, "m"),
        (seconds % 60, "s"),
    ]
    first = next((i for i, (count, _) in enumerate(parts) if count), 3)
    return " ".join(f"{count} {unit}" for count, unit in parts[first : first + 2])


def java_date(unix_ms: int) -> str:
    """Return a time as java.util.Date prints it, in the local time zone."""
    return time.strftime("%a %b %d %H:%M:%S %Z %Y", time.localtime(unix_ms / 1000))


def plural(number: int, noun: str) -> str:
    """A number with its noun: "1 znode", "2 znodes"."""
    return f"{number} {noun}" + ("" if number == 1 else "s")
