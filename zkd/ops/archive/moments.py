"""Parses the zxids and times that an operator uses to specify a point in a history."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final

from zkd.config.kinds import MS
from zkd.ops.archive.history import Moment
from zkd.storage.txnlog.log import MAX_ZXID

_ZXID: Final = re.compile(r"0x[0-9a-f]{1,16}|[0-9]{1,19}", re.IGNORECASE)
_AGO: Final = re.compile(r"-?([0-9]{1,9}(?:\.[0-9]+)? ?(?:ms|[smhd]))(?: ago)?", re.IGNORECASE)
_DAY_AND_HOUR: Final = re.compile(
    r"(today|yesterday)? ?(?:([01]?[0-9]|2[0-3]):([0-5][0-9])(?::([0-5][0-9]))?(?:z| utc)?)?"
)
_DAY_MS: Final = 86_400_000


def zxid_in(text: str) -> Moment | None:
    """The zxid that a text names in hexadecimal digits behind 0x, or in decimal ones."""
    if not _ZXID.fullmatch(text):
        return None
    return Moment(zxid=min(int(text, 16 if "x" in text.lower() else 10), MAX_ZXID))


def time_in(text: str, now_ms: float) -> Moment | None:
    """The time that a text names: `now`, an age, ISO 8601, `today` or `yesterday` with or without a
    time of day, or the latest occurrence of a time of day. Without a zone it is in UTC."""
    if text.lower() == "now":
        return Moment()
    if match := _AGO.fullmatch(text):
        return Moment(time_ms=max(0.0, now_ms - MS.read(match[1]).value))
    if text and (match := _DAY_AND_HOUR.fullmatch(text.lower())):
        day, (hour, minute, second) = match[1], (int(digits or 0) for digits in match.groups()[1:])
        at_ms = now_ms // _DAY_MS * _DAY_MS + ((hour * 60 + minute) * 60 + second) * 1000
        earlier = day == "yesterday" or (day is None and at_ms > now_ms)
        return Moment(time_ms=round(at_ms) - _DAY_MS * earlier)
    try:
        moment = datetime.fromisoformat(text.upper().removesuffix(" UTC") if "-" in text else "")
        return Moment(time_ms=round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000))
    except (ValueError, OverflowError):
        return None
