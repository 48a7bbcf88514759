"""Values that several views have, in the form that SQLite gets."""

from __future__ import annotations

from zkd.logs.format import stamp


def text_of(data: bytes | None) -> str | None:
    """Data as text; None if it is not UTF-8."""
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return None


def time_of(time_ms: int) -> str | None:
    """A time in ms since 1970 as text; None if it is outside of the calendar."""
    try:
        return stamp(time_ms / 1000)
    except (ValueError, OverflowError, OSError):
        return None
