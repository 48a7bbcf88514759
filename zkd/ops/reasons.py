"""Formats the reasons and warnings that a command reports as part of its result."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from zkd.base.errors import Reason


def one_line(reasons: Iterable[Reason]) -> str:
    """Return the texts of several reasons as one line."""
    return "; ".join(reason.text for reason in reasons)


def reason_fields(key: str, reason: Reason | None) -> dict[str, str | None]:
    """Return the JSON fields of a reason: its text as KEY, and its code as KEY_code."""
    if reason is None or not reason.text:
        return {key: None, f"{key}_code": None}
    return {key: reason.text, f"{key}_code": reason.code or None}


def reason_lists(key: str, reasons: Sequence[Reason]) -> dict[str, list[str]]:
    """Return the JSON fields of reasons: their texts as KEY, and their codes as KEY_codes."""
    return {
        key: [reason.text for reason in reasons],
        f"{key}_codes": [reason.code for reason in reasons],
    }
