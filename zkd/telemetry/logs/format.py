"""Formatting of a log event as one line of text or JSON.

Text: `time level process event key=value ...`. A value is bare if it cannot be mistaken, otherwise
in double quotes with everything that does not print escaped: no value can begin a new line or fake
a field. Nothing here reads a clock or writes.
"""

from __future__ import annotations

import json
import re
import traceback
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any

from zkd.config.redaction import CONCEALED, HIDDEN, SECRET_NAME, hide

LEVELS: Mapping[str, int] = MappingProxyType(
    {"debug": 10, "info": 20, "warning": 30, "error": 40, "critical": 50}
)
NAMES: Mapping[int, str] = MappingProxyType({number: name for name, number in LEVELS.items()})
PRIORITIES: Mapping[int, int] = MappingProxyType({10: 7, 20: 6, 30: 4, 40: 3, 50: 2})
"""Syslog's severity of each level."""

VALUE_MAX = 2000
"""Longest value in characters; the rest is cut off and counted."""
_SEARCHED_MAX = 4 * VALUE_MAX
"""How much of a value is searched for secrets. Clients choose some values, and the rest is cut."""

_BARE = re.compile(r"[A-Za-z0-9_./:@%+,\-\[\]*~^$&!?|;<>()#]+")
_HEXADECIMAL = ("zxid", "session")
_RESERVED = frozenset(("time", "level", "server", "process", "pid", "event"))
_MESSAGES = frozenset(("error", "reason", "what", "text", "trace", "detail", "message"))
"""Fields with free text, in which a library or a plugin can quote a setting."""
_UNFIT = re.compile(r"[^A-Za-z0-9_]")
"""What no field of journald may have in its name."""


def conceal(settings: Mapping[str, str]) -> None:
    """Hide the secrets of these settings in all further messages, also after a fork."""
    CONCEALED.learn_settings(settings.items())


@dataclass(frozen=True, slots=True)
class LogEvent:
    """`time` in seconds since 1970; `name` is the stable dotted id; `fields` in order."""

    time: float
    level: int
    server: str
    process: str
    pid: int
    name: str
    fields: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Rows:
    """A field for programs: a list of objects in JSON. Text and journald leave it out, because
    another field of the event shows the same."""

    items: tuple[Mapping[str, Any], ...]


def stamp(seconds: float) -> str:
    """UTC with milliseconds: 2026-01-31T12:00:00.250Z."""
    moment = datetime.fromtimestamp(seconds, UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{moment.microsecond // 1000:03d}Z"


def as_text(event: LogEvent, *, with_time: bool = True) -> str:
    """The line without its end. The blanks of a process's name become hyphens."""
    time = [stamp(event.time)] if with_time else []
    level, process = f"{NAMES[event.level].upper():<8}", event.process.replace(" ", "-")
    return " ".join([*time, level, process, _message(event)])


def _message(event: LogEvent) -> str:
    pairs = (f"{key}={_quoted(_text(key, value))}" for key, value in _shown(event))
    return " ".join([event.name, *pairs])


def _shown(event: LogEvent) -> list[tuple[str, Any]]:
    """The fields that text has."""
    return [(key, value) for key, value in event.fields.items() if not isinstance(value, Rows)]


def as_json(event: LogEvent) -> str:
    """One JSON object in one line; numbers and booleans stay what they are."""
    record: dict[str, Any] = {
        "time": stamp(event.time),
        "level": NAMES[event.level],
        "server": event.server,
        "process": event.process,
        "pid": event.pid,
        "event": event.name,
    }
    for key, value in event.fields.items():
        record[f"{key}_" if key in _RESERVED else key] = plain(key, value)
    return json.dumps(record, ensure_ascii=True, separators=(",", ":"))


def as_fields(event: LogEvent) -> dict[str, str]:
    """As journald keeps it: each field of the event apart, as ZKD_NAME."""
    fields = {
        "MESSAGE": _message(event),
        "PRIORITY": str(PRIORITIES[event.level]),
        "ZKD_EVENT": event.name,
        "ZKD_PROCESS": event.process,
        "ZKD_SERVER": event.server,
    }
    for key, value in _shown(event):
        fields["ZKD_" + _UNFIT.sub("_", key).upper()] = _text(key, value)
    return fields


def plain(key: str, value: Any) -> Any:
    """The value of a field as JSON has it, with secrets hidden."""
    if isinstance(value, Rows):
        return [{name: plain(name, one) for name, one in row.items()} for row in value.items]
    is_plain = value is None or (isinstance(value, bool | int) and not key.endswith(_HEXADECIMAL))
    return value if is_plain and not SECRET_NAME.search(key) else _text(key, value)


def _text(key: str, value: Any) -> str:
    """A value as text; secrets are hidden, session ids and zxids are hexadecimal."""
    if SECRET_NAME.search(key):
        return HIDDEN
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return f"0x{value & 0xFFFFFFFFFFFFFFFF:x}" if key.endswith(_HEXADECIMAL) else str(value)
    if isinstance(value, float):
        return f"{value:.6g}"
    if value is None:
        return "-"
    is_message = key in _MESSAGES or isinstance(value, BaseException)
    text = _composed(value)
    searched = (CONCEALED.text if is_message else hide)(text[:_SEARCHED_MAX])
    more = max(0, len(searched) - VALUE_MAX) + max(0, len(text) - _SEARCHED_MAX)
    return f"{searched[:VALUE_MAX]}...({more} more)" if more else searched


def _composed(value: Any) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value[: VALUE_MAX + 1]).decode("utf-8", "backslashreplace")
    if isinstance(value, BaseException):
        return f"{type(value).__name__}: {value}"
    if isinstance(value, tuple | list | set | frozenset):
        return ",".join(_composed(item) for item in value)
    return str(value)


def _quoted(text: str) -> str:
    if _BARE.fullmatch(text):
        return text
    if text.isprintable():
        escaped = text.replace("\\", "\\\\").replace('"', '\\"')
        return f'"{escaped}"'
    return json.dumps(text, ensure_ascii=True)


def trace(error: BaseException) -> str:
    """The error's traceback as one value."""
    return "".join(traceback.format_exception(error)).rstrip()
