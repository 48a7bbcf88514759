"""The shape of each topic's answer, as far as this release reads it. Pure.

`members.ask` counts an answer of another shape as a silence, so the readers of answers check
nothing. An answer may have more fields than its shape, because later releases add some.

    {"name": shape}   an object with at least these fields
    [shape]           a list of any length
    (shape, shape)    a list of exactly these items
    OrNull(shape)     null, or that shape
    Added(shape)      a field that an earlier release leaves out
    a function        a value for which it is true
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from typing import Any, Final

from zkd.ops.local.tenants import TenantRow
from zkd.telemetry.status.events import TIME_MS_MAX

Shape = Any
_LIMIT: Final = 1 << 64


@dataclass(frozen=True, slots=True)
class OrNull:
    """A shape that also admits null. Its field must be present nevertheless."""

    shape: Shape


@dataclass(frozen=True, slots=True)
class Added:
    """The shape of a field that may be missing, and may be null."""

    shape: Shape


def _text(value: Any) -> bool:
    return type(value) is str


def _flag(value: Any) -> bool:
    return type(value) is bool


def _whole(value: Any) -> bool:
    return type(value) is int and -_LIMIT < value < _LIMIT


def _number(value: Any) -> bool:
    return type(value) in (int, float) and -_LIMIT < value < _LIMIT


def _long(value: Any) -> bool:
    return type(value) is int and -_LIMIT // 2 <= value < _LIMIT // 2


def _time(value: Any) -> bool:
    return type(value) is int and 0 <= value < TIME_MS_MAX


def _operation(value: Any) -> bool:
    return _text(value) or _whole(value)


def _durations(value: Any) -> bool:
    return type(value) is dict and all(map(_number, value.values()))


def _fingerprints(value: Any) -> bool:
    rows = value.values() if type(value) is dict else [None]
    return all(type(row) is dict and all(map(_text, row.values())) for row in rows)


def _sample(value: Any) -> bool:
    """Whether a value is a sample of the charts. Its fields depend on the release."""
    if type(value) is not dict or not _time(value.get("time_ms")):
        return False
    return all(part is None or _number(part) or _flag(part) for part in value.values())


def _event_fields(value: Any) -> bool:
    return type(value) is dict and _number(value.get("ms", 0))


_CALLER: Final = (_long, _long, _long, _text, _text, _long)
_CONNECTION: Final = {
    "session": _long, "frontend": _text, "address": _text, "user": OrNull(_text), "secure": _flag,
    "timeout_ms": _whole, "established_ms": _time, "idle_ms": _whole, "received": _whole,
    "sent": _whole, "queued": _whole, "last_op": _text, "latency_ms": _number, "watches": _whole,
}  # fmt: skip
_IDENTITIES: Final = {"identities": [(_text, _text)]}
_DEPARTED: Final = {"session": _long, "address": _text, "user": OrNull(_text), "left_ms": _time}
_CALLER_ROW: Final = {
    "address": _text, "scheme": _text, "user": _text, "credential": _text, "issuer": _text,
    "first_seen_ms": _time, "last_seen_ms": _time, "connections": _long, "connected": _long,
    "session": _long, "refusal": _text, "refused_ms": _time,
}  # fmt: skip
_EVENT: Final = {
    "time_ms": _time, "until_ms": _time, "kind": _text, "severity": _text, "text": _text,
    "fields": _event_fields, "event": _text, "server": _text, "process": _text, "count": _whole,
}  # fmt: skip
_TOP_ROW: Final = {
    "name": _text, "count": _number, "per_second": _number, "servers": [_whole], "subtree": _flag,
}  # fmt: skip
_SESSION_COST: Final = {
    "name": _text, "cost": _number, "operations": _number, "bytes": _number,
    "watch_events": _number,
}  # fmt: skip
_TOP_LISTS: Final = {
    "reads": [_TOP_ROW], "writes": [_TOP_ROW], "watches": [_TOP_ROW], "sessions": [_TOP_ROW],
    "users": [_TOP_ROW], "costly_paths": [_TOP_ROW], "costly_sessions": [_SESSION_COST],
}  # fmt: skip
_RECENT_REQUEST: Final = {
    "time_ms": _time, "op": _text, "path": _text, "operations": _whole, "request_bytes": _whole,
    "reply_bytes": _whole,
}  # fmt: skip
_SLOW_REQUEST: Final = {
    "time_ms": _time, "ms": _number, "client": _text, "session": _text, "op": _operation,
    "path": _text, "hops": _durations,
}  # fmt: skip
_PROBLEM: Final = {
    "severity": _text, "code": _text, "text": _text, "action": _text, "runbook": OrNull(_text),
    "member": OrNull(_whole), "since_ms": OrNull(_whole), "reason_code": OrNull(_text),
}  # fmt: skip
_FACTS: Final = {
    "version": _text, "console_url": OrNull(_text), "client_addresses": [_text],
    "disk_free_bytes": OrNull(_whole), "disk_total_bytes": OrNull(_whole), "time_ms": _time,
}  # fmt: skip
LOAD: Final = {
    "connections": OrNull(_whole), "latency_ms": OrNull(_number), "uptime_ms": OrNull(_number),
    "fed_by": OrNull(_whole), "data_age_seconds": OrNull(_number),
    "reason": OrNull(_text), "reason_code": OrNull(_text),
}  # fmt: skip
"""The fields of "facts" that the console's overview lists unchanged."""
_TENANT: Final = {field.name: OrNull(_number) for field in fields(TenantRow)} | {"tenant": _text}
_ATTEMPTS: Final = {
    "good_ms": OrNull(_whole), "failed": _flag, "failed_ms": Added(_whole), "error": OrNull(_text),
}  # fmt: skip
_BACKUPS: Final = {
    "time_ms": _time,
    "destination": OrNull(_text),
    "directory": OrNull(_text),
    "backup": OrNull(_ATTEMPTS | {"shortfall_seconds": _number}),
    "verification": OrNull(_ATTEMPTS),
    "snapshots": {"count": _whole, "bytes": _whole}
    | dict.fromkeys(("oldest_ms", "newest_ms", "failed_ms"), OrNull(_whole)),
    "history": OrNull({"oldest_ms": OrNull(_whole), "bytes": _whole, "shortfall_seconds": _number}),
}


_GAUGES: Final = {
    "write": OrNull(_number), "disk": OrNull(_number), "cpu": OrNull(_number),
    "lags": _durations, "round_trips": _durations,
}  # fmt: skip


def _facts(asked: Mapping[str, Any]) -> Shape:
    shape: dict[str, Shape] = dict(_FACTS)
    if asked.get("role") or asked.get("problems"):
        shape |= {"role": OrNull(_text), "serving": OrNull(_flag)}
        more = LOAD | {"zxid": _long, "leader_id": _whole, "gauges": _GAUGES, "membership": _text}
        shape |= {name: Added(part) for name, part in more.items()}
    if asked.get("problems"):
        shape |= {"problems": [_PROBLEM], "settings": Added(_fingerprints)}
    return shape


def _connections(asked: Mapping[str, Any]) -> Shape:
    row: dict[str, Shape] = _CONNECTION if asked["sessions"] is None else _CONNECTION | _IDENTITIES
    if asked["fields"]:
        row = row | {"main_user": _text}
        row = {name: row[name] for name in asked["fields"] if name in row}
    if asked.get("requests"):
        row = row | {"requests": [_RECENT_REQUEST]}
    row = row | {"watch_paths": [_text]} if asked["watch_paths"] else row
    return {"rows": [row], "departed": Added([_DEPARTED])}


SHAPES: Final[Mapping[str, Shape]] = {
    "authors": {"callers": [_CALLER], "applied": _long, "records": _flag},
    "callers": {"pages": [{"server": _long, "after": _long, "upto": _long, "callers": [_CALLER]}]},
    "caller_table": {
        "began_ms": _time,
        "dropped_until_ms": _time,
        "rows": [_CALLER_ROW],
        "trial": Added(_text),
    },
    "backups": _BACKUPS,
    "contacts": {"time_ms": _time, "leaderless_since_ms": OrNull(_time)}
    | {name: [(_whole, _time)] for name in ("met", "lost", "followed")},
    "tenants": {"leads": _flag, "tenants": [_TENANT]},
    "credentials": {"seal": OrNull(_text), "identity": _text, "stores": [_text], "trusts": _flag},
    "id": _whole,
    "series": {"time_ms": _time, "samples": [_sample]},
    "session_page": {
        "total": _whole,
        "matching": _whole,
        "more": _flag,
        "rows": [_CONNECTION | _IDENTITIES | {"ephemerals": _whole}],
    },
    "top": {
        "lists": _TOP_LISTS,
        "path_depth": _whole,
        "connections": OrNull(_number),
        "clients": [{name: _CONNECTION[name] for name in ("session", "address", "user")}],
        "events": [_EVENT],
        "slow": [_EVENT],
    },
    "slow_requests": {"requests": [_SLOW_REQUEST]},
    "events": {"time_ms": _time, "events": [_EVENT], "more": _flag},
}
BY_ARGUMENTS: Final[Mapping[str, Callable[[Mapping[str, Any]], Shape]]] = {
    "facts": _facts,
    "connections": _connections,
}
"""The topics whose shape depends on the question."""


def fault_of(topic: str, arguments: Any, answer: Any) -> str | None:
    """Say where an answer differs from the shape of its topic; None if it does not. The text quotes
    nothing of the answer."""
    shape = BY_ARGUMENTS[topic](arguments or {}) if topic in BY_ARGUMENTS else SHAPES[topic]
    fault = _fault(answer, shape)
    return fault and f"{topic}{fault}"


def _fault(value: Any, shape: Shape) -> str | None:
    """The path from a value to its first wrong part, followed by what is wrong."""
    if callable(shape):
        return None if shape(value) else " has an unexpected value"
    if isinstance(shape, OrNull | Added):
        return None if value is None else _fault(value, shape.shape)
    if isinstance(shape, dict):
        return _fault_of_object(value, shape) if type(value) is dict else " is not an object"
    return _fault_of_list(value, shape) if type(value) is list else " is not a list"


def _fault_of_object(value: dict[str, Any], shape: dict[str, Shape]) -> str | None:
    for name, part in shape.items():
        is_there = name in value or isinstance(part, Added)
        if fault := _fault(value.get(name), part) if is_there else " is missing":
            return f".{name}{fault}"
    return None


def _fault_of_list(value: list[Any], shape: Shape) -> str | None:
    parts = shape if isinstance(shape, tuple) else shape * len(value)
    if len(parts) != len(value):
        return f" does not have {len(parts)} items"
    for index, (item, part) in enumerate(zip(value, parts, strict=True)):
        if fault := _fault(item, part):
            return f"[{index}]{fault}"
    return None
