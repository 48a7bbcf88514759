"""Znodes as text and as JSON, and the differences between two trees."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from kazoo.protocol.serialization import stat_struct
from kazoo.protocol.states import ZnodeStat

from zkd.base.escape import printable
from zkd.cli.log import data_text
from zkd.client.text import data_object, permissions, stat_object
from zkd.logs.format import stamp
from zkd.plugins.api import SnapshotNode
from zkd.tree import acl as acls
from zkd.tree import stat as stats
from zkd.tree.ephemeral import CONTAINER, TTL, VOID, kind, ttl_ms
from zkd.tree.settings import TreeSettings

SETTINGS: Final = TreeSettings()
TIMES: Final = ("ctime", "mtime")
ZXIDS: Final = ("czxid", "mzxid", "pzxid")


def _type(node: SnapshotNode) -> str:
    owner = stats.owner(node.stat)
    found = kind(owner, SETTINGS)
    if found == TTL:
        return f"ttl {ttl_ms(owner)} ms"
    return {VOID: "persistent", CONTAINER: "container"}.get(found, "ephemeral")


def _stat(node: SnapshotNode) -> ZnodeStat:
    """What a client would see."""
    return ZnodeStat._make(stat_struct.unpack(stats.client_stat(node.stat, SETTINGS)))


def _acl(node: SnapshotNode) -> list[dict[str, str]]:
    return [
        {"scheme": scheme or "", "id": ident or "", "permissions": permissions(perms)}
        for perms, scheme, ident in acls.parse(node.acl)
    ]


def _acl_text(node: SnapshotNode) -> str:
    return ",".join(printable(":".join(entry.values())) for entry in _acl(node))


def _field(name: str, value: int) -> str:
    """A field of a Stat as text."""
    if name in TIMES:
        return stamp(value / 1000)
    if name in ZXIDS or name == "ephemeralOwner":
        return f"0x{value & (1 << 64) - 1:x}"
    return str(value)


def node_json(node: SnapshotNode, with_data: bool) -> str:
    """A znode as one line of JSON: path, type, Stat, ACL and, if asked for, data."""
    shown = {
        "path": node.path,
        "type": _type(node),
        "stat": stat_object(_stat(node)),
        "acl": _acl(node),
    }
    return json.dumps(shown | data_object(node.data) if with_data else shown)


def node_text(node: SnapshotNode, with_data: bool) -> str:
    """A znode as lines for a terminal: its path, then one indented line for each field."""
    lines = [printable(node.path), f"  type = {_type(node)}"]
    lines += [f"  {name} = {_field(name, value)}" for name, value in _stat(node)._asdict().items()]
    lines.append(f"  acl = {_acl_text(node)}")
    if with_data:
        lines.append(f"  {data_text(node.data)}")
    return "\n".join(lines)


@dataclass(slots=True)
class Counts:
    """How many znodes there are of each sort."""

    only_in_a: int = 0
    only_in_b: int = 0
    different: int = 0
    equal: int = 0


Difference = tuple[str, str | None, dict[str, tuple[str, str]]]
"""The path; "a" or "b" if the znode is only there, else None and what differs, in A and in B."""


def differences(
    first: Iterator[SnapshotNode], second: Iterator[SnapshotNode], counts: Counts
) -> Iterator[Difference]:
    """What differs in two trees, both sorted by parent and then by name. Adds to `counts`."""
    one, other = next(first, None), next(second, None)
    while one is not None or other is not None:
        if other is None or (one is not None and _key(one) < _key(other)):
            assert one is not None
            counts.only_in_a += 1
            yield one.path, "a", {}
            one = next(first, None)
        elif one is None or _key(other) < _key(one):
            counts.only_in_b += 1
            yield other.path, "b", {}
            other = next(second, None)
        else:
            changed = _changed(one, other)
            if changed:
                counts.different += 1
                yield one.path, None, changed
            else:
                counts.equal += 1
            one, other = next(first, None), next(second, None)


def _key(node: SnapshotNode) -> tuple[str, str]:
    """By what the znodes of a tree are sorted."""
    parent, _, name = node.path.rpartition("/")
    return parent, name


def _changed(one: SnapshotNode, other: SnapshotNode) -> dict[str, tuple[str, str]]:
    """What differs, as text."""
    if one == other:
        return {}
    changed: dict[str, tuple[str, str]] = {}

    def compared(name: str, show: Callable[[SnapshotNode], str]) -> None:
        if show(one) != show(other):
            changed[name] = show(one), show(other)

    if one.data != other.data:
        changed["data"] = _size(one.data), _size(other.data)
    compared("acl", _acl_text)
    compared("type", _type)
    mine, its = _stat(one)._asdict(), _stat(other)._asdict()
    for name, value in mine.items():
        if value != its[name] and name != "dataLength":
            changed[name] = _field(name, value), _field(name, its[name])
    return changed


def _size(data: bytes | None) -> str:
    if data is None:
        return "null"
    return "1 byte" if len(data) == 1 else f"{len(data)} bytes"


def difference_line(difference: Difference) -> str:
    """A difference as one line for a terminal."""
    path, only_in, changed = difference
    if only_in is not None:
        return f"only in {only_in.upper()}  {printable(path)}"
    what = ", ".join(f"{name} {one} -> {other}" for name, (one, other) in changed.items())
    return f"different  {printable(path)}  {what}"


def print_differences_json(
    found: Iterable[Difference], counts: Counts, trees: dict[str, tuple[Path, int]]
) -> None:
    """Print one JSON object, piece by piece. `trees`: file and zxid under the keys "a" and "b"."""
    head: dict[str, Any] = {
        name: {"file": str(path), "zxid": hex(zxid)} for name, (path, zxid) in trees.items()
    }
    print(json.dumps(head)[:-1], end=', "differences": [')
    separator = ""
    for path, only_in, changed in found:
        values = {name: {"a": one, "b": other} for name, (one, other) in changed.items()}
        print(separator + json.dumps({"path": path, "only_in": only_in, "changed": values}), end="")
        separator = ", "
    tail = {name: getattr(counts, name) for name in Counts.__slots__}
    print("], " + json.dumps(tail)[1:])
