"""Parses the zxids and times that an operator uses to specify a point in a history."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from zkd.config.kinds import MS, AmbiguousValue
from zkd.ops.archive.history import Moment
from zkd.storage.txnlog.log import MAX_ZXID

_ZXID: Final = re.compile(r"0x[0-9a-f]{1,16}|[0-9]{1,19}", re.IGNORECASE)
_AGO: Final = re.compile(r"-?([0-9]{1,9}(?:\.[0-9]+)? ?(?:ms|[smhd]))(?: ago)?", re.IGNORECASE)
_DAY_AND_HOUR: Final = re.compile(
    r"(today|yesterday)? ?(?:([01]?[0-9]|2[0-3]):([0-5][0-9])(?::([0-5][0-9]))?(?:z| utc)?)?"
)


def zxid_in(text: str) -> Moment | None:
    """The zxid that a text names in hexadecimal digits behind 0x, or in decimal ones."""
    if not _ZXID.fullmatch(text):
        return None
    return Moment(zxid=min(int(text, 16 if "x" in text.lower() else 10), MAX_ZXID))


def time_in(text: str, now_ms: float, zone: tzinfo | None = UTC) -> Moment | None:
    """The time that a text names: `now`, an age, ISO 8601, `today` or `yesterday` with or without a
    time of day, or the latest occurrence of a time of day. `zone` is for a text that names none;
    None is the host's zone."""
    if text.lower() == "now":
        return Moment()
    if match := _AGO.fullmatch(text):
        return Moment(time_ms=max(0.0, now_ms - MS.read(match[1]).value))
    if text.upper().endswith(("Z", " UTC")):
        zone = UTC
    if text and (match := _DAY_AND_HOUR.fullmatch(text.lower())):
        day, (hour, minute, second) = match[1], (int(digits or 0) for digits in match.groups()[1:])
        now = datetime.fromtimestamp(now_ms / 1000, zone)
        at = now.replace(hour=hour, minute=minute, second=second, microsecond=0)
        if day == "yesterday" or (day is None and at > now):
            at -= timedelta(days=1)
        return Moment(time_ms=round(at.timestamp() * 1000))
    try:
        at = datetime.fromisoformat(text.upper().removesuffix(" UTC") if "-" in text else "")
        return Moment(time_ms=round(at.replace(tzinfo=at.tzinfo or zone).timestamp() * 1000))
    except ValueError, OverflowError:
        return None


def zoned_time_in(text: str, now_ms: float) -> Moment | None:
    """As `time_in`, but raise AmbiguousValue if the host's zone and UTC give different times."""
    local, utc = time_in(text, now_ms, None), time_in(text, now_ms, UTC)
    if local == utc:
        return utc
    if local is None or utc is None:  # out of range in one of the zones
        return None
    try:
        spellings = _spelled(local, None), _spelled(utc, UTC)
    except ValueError, OverflowError:
        return None
    raise AmbiguousValue(
        f"'{text}' has no time zone, and this host does not use UTC; specify {spellings[0]} for "
        f"the host's time, or {spellings[1]} for UTC"
    )


def _spelled(moment: Moment, zone: tzinfo | None) -> str:
    assert moment.time_ms is not None
    at = datetime.fromtimestamp(moment.time_ms / 1000, UTC).astimezone(zone)
    digits = "milliseconds" if at.microsecond else "seconds"
    return at.isoformat(timespec=digits).replace("+00:00", "Z")
