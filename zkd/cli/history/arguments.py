"""The arguments of the commands that look into the past: moments, paths, and which history."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import click

from zkd.archive.history import Moment
from zkd.base.escape import printable
from zkd.cli.default_server import profile_option
from zkd.config.kinds import MS
from zkd.storage.log import MAX_ZXID
from zkd.tree.paths import is_valid

Command = Callable[..., Any]

_ZXID: Final = re.compile(r"0x[0-9a-f]{1,16}|[0-9]{1,19}", re.IGNORECASE)
_AGO: Final = re.compile(r"-?([0-9]{1,9}(?:\.[0-9]+)? ?(?:ms|[smhd]))(?: ago)?", re.IGNORECASE)
_DAY_AND_HOUR: Final = re.compile(
    r"(today|yesterday)? ?(?:([01]?[0-9]|2[0-3]):([0-5][0-9])(?::([0-5][0-9]))?(?:z| utc)?)?"
)
_DAY_MS: Final = 86_400_000
_TIMES: Final = (
    "a time like 2026-01-31T12:00:00Z, 02:00 or yesterday, or an age like 90s, 15m, 2h or 3d"
)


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
        day, (hour, minute, second) = match[1], (int(one or 0) for one in match.groups()[1:])
        at_ms = now_ms // _DAY_MS * _DAY_MS + ((hour * 60 + minute) * 60 + second) * 1000
        earlier = day == "yesterday" or (day is None and at_ms > now_ms)
        return Moment(time_ms=round(at_ms) - _DAY_MS * earlier)
    try:
        moment = datetime.fromisoformat(text.upper().removesuffix(" UTC") if "-" in text else "")
        return Moment(time_ms=round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000))
    except (ValueError, OverflowError):
        return None


class MomentType(click.ParamType):  # type: ignore[type-arg]
    """A zxid, a time, or either. `before`: the value means the moment before that zxid."""

    def __init__(self, *, zxids: bool = True, times: bool = True, before: bool = False) -> None:
        self._zxids, self._times, self._before = zxids, times, before
        self.name = "|".join(["ZXID"] * zxids + ["TIME"] * times)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        text = str(value).strip()
        if self._zxids and (moment := zxid_in(text)):
            return Moment(max(0, (moment.zxid or 0) - self._before))
        if self._times and (moment := time_in(text, time.time() * 1000)):
            return moment
        forms = ["a zxid like 0x1f"] * self._zxids + [_TIMES] * self._times
        self.fail(f"'{printable(text)}' is not {', '.join(forms)}", param, ctx)


MOMENT: Final = MomentType()
BEFORE: Final = MomentType(times=False, before=True)


def znode_path(_: click.Context, option: click.Parameter, value: str | None) -> str | None:
    """The path that an argument names, without a slash at its end."""
    if value is None:
        return None
    path = value.rstrip("/") or value[:1]
    if not is_valid(path):
        raise click.BadParameter(
            f"'{printable(value)}' is not the path of a znode, like /app/config", param=option
        )
    return path


def which_history(command: Command) -> Command:
    """The argument `given` and the option `from_backup`, for `opened_history`."""
    for option in (
        profile_option,
        click.option(
            "--from-backup", is_flag=True, help="Read the backup that CONFIG names, not the server."
        ),
        click.argument(
            "given", metavar="[CONFIG|FOLDER]", required=False, type=click.Path(path_type=Path)
        ),
    ):
        command = option(command)
    return command


which_timeline: Final = click.option(
    "--timeline", metavar="NAME", help="Read only this timeline, where a moment is ambiguous."
)
