"""The keys of etcd and of Consul as the znodes of a subtree. Does no I/O.

    etcd     {"kvs": [{"key": BASE64, "value": BASE64, "lease": 7}], "more": false}
    consul   [{"key": "a/b", "flags": 0, "value": BASE64}]

A key is a path, with or without a slash at its start and at its end.
"""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from typing import Any

from zkd.base.errors import OperatorError
from zkd.base.jute.records import ACL, WORLD_ALL
from zkd.base.system import textfiles
from zkd.ops.client.subtree.lines import EPHEMERAL, PERSISTENT, SubtreeZnode
from zkd.ops.client.text import NotSent, check_path

COMMANDS = {"etcd": "etcdctl get --prefix PREFIX -w json", "consul": "consul kv export PREFIX"}
_SHOWN = 200
"""Characters of a key in a message."""


@dataclass(frozen=True, slots=True)
class KeyValues:
    """The znodes for the keys of an etcd or Consul export, parents first. `implied` are the paths
    that are only the parents of keys."""

    znodes: list[SubtreeZnode]
    implied: set[str]


def parse(content: bytes, form: str, name: str, acl: tuple[ACL, ...] = WORLD_ALL) -> KeyValues:
    """The znodes for a file of the format "etcd" or "consul", which has `name` in messages.

    A key with a lease and without keys below it is ephemeral. Raises OperatorError.
    """
    values: dict[str, tuple[str, bytes, bool]] = {}
    for number, entry in enumerate(_entries(content, form, name), 1):
        key, data = _pair(entry, form, f"{name}, key {number}")
        where = f"{name}, key {key[:_SHOWN]!r}"
        path = _path(key, where)
        if path in values and (data or not key.endswith("/")):
            other, other_data, _ = values[path]
            if other_data or not other.endswith("/"):
                what = f"this key and {other[:_SHOWN]!r} would be the same znode"
                raise OperatorError(
                    what, where, "remove or rename one of them", code="duplicate_path"
                )
        elif path in values:
            continue  # an empty directory and a key with the same name
        values[path] = (key, data, _is_leased(entry, where))
    parents = {""}
    for path in values:
        parent = path
        while (parent := parent.rpartition("/")[0]) not in parents:
            parents.add(parent)
    znodes = []
    for path in sorted(parents | values.keys()):
        _, data, leased = values.get(path, ("", b"", False))
        kind = EPHEMERAL if leased and path not in parents else PERSISTENT
        znodes.append(SubtreeZnode(path, data, acl, kind))
    return KeyValues(znodes, parents - values.keys())


def _is_leased(entry: dict[str, Any], where: str) -> bool:
    """Whether a key has a lease. The JSON form of protocol buffers writes the number as text."""
    lease = entry.get("lease") or 0
    try:
        return int(lease) != 0
    except TypeError, ValueError, OverflowError:
        what = f"the lease {str(lease)[:_SHOWN]!r} is not a number"
        raise OperatorError(
            what, where, "write 0 for a key without a lease", code="invalid_value"
        ) from None


def _entries(content: bytes, form: str, name: str) -> list[Any]:
    mend = f"specify the output of `{COMMANDS[form]}`"
    try:
        document = json.loads(textfiles.text_of(content, "the file", name))
    except (ValueError, RecursionError) as error:
        raise OperatorError(
            f"the file is not JSON: {error}", name, mend, code="invalid_syntax"
        ) from None
    if form == "etcd":
        is_answer = isinstance(document, dict) and document.keys() & {"header", "kvs"}
        if is_answer and document.get("more"):
            raise OperatorError(
                "the file is incomplete: etcd has more keys", name, "omit --limit", code="truncated"
            )
        document = document.get("kvs", []) if is_answer else None
    if not isinstance(document, list):
        raise OperatorError(f"the file is not in {form} format", name, mend, code="unknown_format")
    return document


def _pair(entry: Any, form: str, where: str) -> tuple[str, bytes]:
    mend = f"specify the output of `{COMMANDS[form]}`, without --hex"
    if not isinstance(entry, dict) or not isinstance(entry.get("key"), str):
        raise OperatorError(
            'this is not an object with a "key"', where, mend, code="unknown_format"
        )
    try:
        data = base64.b64decode(entry.get("value") or "", validate=True)
        key = entry["key"]
        return base64.b64decode(key, validate=True).decode() if form == "etcd" else key, data
    except UnicodeDecodeError:
        raise OperatorError(
            "the key is not valid UTF-8", where, "remove or rename it", code="wrong_encoding"
        ) from None
    except ValueError, TypeError:
        raise OperatorError(
            "the key or the value is not valid base64", where, mend, code="wrong_encoding"
        ) from None


def _path(key: str, where: str) -> str:
    """The path of a key, relative to the top of the subtree."""
    path = key.removeprefix("/").removesuffix("/")
    try:
        check_path(f"/{path}")
    except NotSent as error:
        what = f"this key is not a valid path: {str(error)[: 2 * _SHOWN]}"
        raise OperatorError(what, where, "remove or rename it", code="invalid_path") from None
    return path
