"""The file of a subtree: a JSON object a line. Does no I/O.

    {"zkd_subtree": 1, "path": "/app", "time": "2026-12-22T19:00:00Z", "zxid": "0x1f"}
    {"path": "", "data": "some text", "acl": ["world:anyone:cdrwa"], "kind": "persistent"}
    {"path": "a/b", "data_base64": "AP8=", "acl": ["world:anyone:cdrwa"], "kind": "persistent"}
    {"znodes": 2, "counters": {"a": 30}}

Paths are relative to that of the first line, and a znode comes after its parent. The last line has
the number of znodes, so that a file that was cut off is noticed. It also has the sequence counters
that are above the number of children (counters.py). Releases up to 1.0.0 ignore them there, whereas
they refuse an unknown field of a znode.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import letters
from zkd.base.jute.records import ACL, Id
from zkd.base.system import textfiles
from zkd.ops.client.text import NotSent, check_path, data_object, json_line, parse_acl

VERSION = 1
PERSISTENT, EPHEMERAL, CONTAINER, TTL = "persistent", "ephemeral", "container", "ttl"
KINDS = (PERSISTENT, EPHEMERAL, CONTAINER, TTL)
TTL_MAX_MS = (1 << 40) - 1
COUNTER_MAX = (1 << 32) - 1
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


@dataclass(frozen=True, slots=True)
class SubtreeZnode:
    """One znode. `path` is relative to the top of the subtree, which has the path "".
    `counter`: the creates below it so far; 0 in a znode that was read from a line."""

    path: str
    data: bytes | None
    acl: tuple[ACL, ...]
    kind: str = PERSISTENT
    ttl_ms: int = 0
    counter: int = 0

    def below(self, top: str) -> str:
        """Return the znode's whole path in a subtree that begins at `top`."""
        return joined(top, self.path)


def joined(top: str, relative: str) -> str:
    """The path of a znode that has this path relative to `top`."""
    return f"{'' if top == '/' else top}/{relative}" if relative else top


# -- writing -------------------------------------------------------------------------------------


def first_line(path: str, time: str, zxid: int) -> str:
    return json_line({"zkd_subtree": VERSION, "path": path, "time": time, "zxid": f"0x{zxid:x}"})


def last_line(count: int, left_out: int = 0, counters: Mapping[str, int] | None = None) -> str:
    """Return the last line. `left_out` is the number of subtrees that could not be read."""
    fields = {"znodes": count} | ({"left_out": left_out} if left_out else {})
    return json_line({**fields, "counters": dict(counters or {})})


def line_of(znode: SubtreeZnode) -> str:
    """The line of a znode, without a line break."""
    fields: dict[str, Any] = {"path": znode.path} | _data_fields(znode.data)
    fields["acl"] = [f"{e.id.scheme}:{e.id.id}:{letters(e.perms)}" for e in znode.acl]
    fields["kind"] = znode.kind
    if znode.kind == TTL:
        fields["ttl_ms"] = znode.ttl_ms
    return json_line(fields)


def _data_fields(data: bytes | None) -> dict[str, str | None]:
    fields = data_object(data)
    if data and _CONTROL.search(fields.get("data") or ""):
        return {"data_base64": base64.b64encode(data).decode()}
    return fields


# -- reading -------------------------------------------------------------------------------------


def read(
    file: Iterable[bytes], name: str, last: dict[str, Any] | None = None
) -> Iterator[tuple[int, SubtreeZnode]]:
    """Every znode of a file with the number of its line; `last` gets the fields of the last line,
    and the zxid and the path of the first.

    Raises OperatorError, which names the line and the cause, where the file is not whole.
    """
    count = 0
    ended = begun = False
    number = 0
    for number, fields in _objects(file, name):
        if not begun:
            _check_first(fields, f"{name}, line {number}")
            begun = True
            if last is not None:
                last.update(zxid=fields.get("zxid"), path=fields.get("path"))
        elif ended:
            raise _fault("there is more data after the last line of the subtree", name, number)
        elif "znodes" in fields:
            if fields["znodes"] != count:
                announced = f"this line announces {fields['znodes']!r} znodes"
                raise _fault(f"{announced}, but the file contains {count}", name, number)
            _check_counters(fields.get("counters", {}), name, number)
            ended = True
            if last is not None:
                last.update(fields)
        else:
            count += 1
            try:
                yield number, _parsed(fields)
            except NotSent as error:
                raise _fault(str(error), name, number, error.code) from None
    if not begun:
        raise _empty(name)
    if not ended:
        mend = 'export the subtree again; the last line must be {"znodes": NUMBER}'
        raise OperatorError(
            "the file is truncated", f"{name}, after line {number}", mend, code="truncated"
        )


def top_of(file: Iterable[bytes], name: str) -> str:
    """The path that the first line names. Raises OperatorError."""
    for number, fields in _objects(file, name):
        _check_first(fields, f"{name}, line {number}")
        if not isinstance(fields.get("path"), str):
            raise _fault("the first line has no path", name, number)
        return str(fields["path"])
    raise _empty(name)


def _empty(name: str) -> OperatorError:
    return OperatorError(
        "the file is empty",
        name,
        "specify a file written by `zkd subtree export`",
        code="truncated",
    )


def _objects(file: Iterable[bytes], name: str) -> Iterator[tuple[int, dict[str, Any]]]:
    """The objects of all lines that are not blank."""
    for number, line in enumerate(textfiles.lines(file, name), 1):
        if not line.strip():
            continue
        try:
            fields = json.loads(line.decode())
        except UnicodeDecodeError:
            raise _fault("this line is not valid UTF-8", name, number, "wrong_encoding") from None
        except (ValueError, RecursionError) as error:
            if number == 1 and line.strip() == b"[":
                mend = "for a Consul export, specify --input-format consul"
                raise OperatorError(
                    "the file is a JSON array", f"{name}, line 1", mend, code="unknown_format"
                ) from None
            what = f"this line is not a JSON object: {error}"
            raise _fault(what, name, number, "invalid_syntax") from None
        if not isinstance(fields, dict):
            raise _fault("this line is not a JSON object", name, number, "invalid_syntax")
        yield number, fields


def _check_first(fields: dict[str, Any], where: str) -> None:
    version = fields.get("zkd_subtree")
    if version is None:
        what = "the first line is not a subtree header"
        mend = (
            "specify a file written by `zkd subtree export`, or select its format with "
            "--input-format"
        )
        raise OperatorError(what, where, mend, code="unknown_format")
    if version not in (VERSION, str(VERSION)):
        what = f"the file has format version {version!r}, but this zkd reads version {VERSION}"
        raise OperatorError(
            what,
            where,
            "use the version of zkd that wrote it, or a later version",
            code="unknown_format",
        )


def _check_counters(counters: object, name: str, number: int) -> None:
    if not isinstance(counters, dict) or not all(
        type(counter) is int and 0 <= counter <= COUNTER_MAX for counter in counters.values()
    ):
        what = f"counters must map paths to integers between 0 and {COUNTER_MAX}"
        raise _fault(what, name, number)


def _fault(what: str, name: str, number: int, code: str = "") -> OperatorError:
    mend = "correct the line, or export again"
    return OperatorError(what, f"{name}, line {number}", mend, code=code or "invalid_line")


def _parsed(fields: dict[str, Any]) -> SubtreeZnode:
    """The znode of a line. Raises NotSent with the cause."""
    if unknown := fields.keys() - {"path", "data", "data_base64", "acl", "kind", "ttl_ms"}:
        raise NotSent(f"unknown field: {', '.join(sorted(unknown))}", code="unknown_key")
    path, kind, ttl_ms = fields.get("path"), fields.get("kind", PERSISTENT), fields.get("ttl_ms", 0)
    if not isinstance(path, str):
        raise NotSent("the path is missing")
    if path:
        check_path(f"/{path}")
    if kind not in KINDS:
        raise NotSent(f"{kind!r} is not a valid kind; the kinds are {', '.join(KINDS)}")
    if type(ttl_ms) is not int or (kind == TTL) != (0 < ttl_ms <= TTL_MAX_MS):
        raise NotSent(
            f"ttl_ms must be between 1 and {TTL_MAX_MS}, and is allowed only for kind {TTL}"
        )
    return SubtreeZnode(path, _data(fields), _acl(fields.get("acl")), kind, ttl_ms)


def _data(fields: dict[str, Any]) -> bytes | None:
    if ("data" in fields) == ("data_base64" in fields):
        raise NotSent("a line must have either data or data_base64")
    data = fields.get("data", fields.get("data_base64"))
    if data is None and "data" in fields:
        return None
    if not isinstance(data, str):
        raise NotSent("the data is not a string")
    try:
        return data.encode() if "data" in fields else base64.b64decode(data, validate=True)
    except ValueError as error:
        raise NotSent(f"the data cannot be read: {error}", code="wrong_encoding") from None


def _acl(entries: Any) -> tuple[ACL, ...]:
    if entries == []:
        raise NotSent(
            'the acl is empty, whereas an open znode has ["world:anyone:cdrwa"]; if zkd 1.1.0 or '
            "earlier exported this file from ClickHouse Keeper, its sequence counters can be too "
            "low as well, so export again with this version"
        )
    if not isinstance(entries, list):
        raise NotSent('the acl is missing; an example is ["world:anyone:cdrwa"]')
    return tuple(_acl_entry(entry) for entry in entries)


def _acl_entry(entry: Any) -> ACL:
    scheme, colon, rest = entry.partition(":") if isinstance(entry, str) else ("", "", "")
    ident, colon_2, perms = rest.rpartition(":")
    if not colon or not colon_2:
        raise NotSent(f"{entry!r} in acl does not have the form scheme:id:permissions")
    known, complaints = parse_acl(f"x:x:{perms}")
    if complaints:
        raise NotSent(f"{entry!r} in acl has a permission that is not one of cdrwa")
    return ACL(known[0].perms, Id(scheme, ident))
