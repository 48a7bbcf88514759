"""Describes stored znodes, and finds the differences between two trees."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from zkd.base.escape import printable
from zkd.base.jute.protocol import letters
from zkd.base.jute.records import Stat
from zkd.base.omitted import is_omitted, size_of
from zkd.base.units import hexadecimal, plural
from zkd.ops.archive.history import time_text
from zkd.plugins.api import SnapshotNode
from zkd.storage.snapshots.difference import is_same_write
from zkd.storage.treefile.schema import split
from zkd.tree import acl as acls
from zkd.tree import stat as stats
from zkd.tree.ephemeral import KIND_NAMES, TTL, kind, ttl_ms
from zkd.tree.settings import TreeSettings

SETTINGS: Final = TreeSettings()
TIMES: Final = ("ctime", "mtime")
ZXIDS: Final = ("czxid", "mzxid", "pzxid")


def type_text(node: SnapshotNode) -> str:
    """Return the type of a znode: persistent, ephemeral, container, or ttl with its time."""
    owner = stats.owner(node.stat)
    node_kind = kind(owner, SETTINGS)
    return f"ttl {ttl_ms(owner)} ms" if node_kind == TTL else KIND_NAMES[node_kind]


def client_stat(node: SnapshotNode) -> Stat:
    """Return the Stat of a znode as a client sees it."""
    stat = Stat.from_bytes(stats.client_stat(node.stat, SETTINGS))
    if is_omitted(node.data):
        return Stat(**vars(stat) | {"dataLength": size_of(node.data)})
    return stat


def acl_entries(node: SnapshotNode) -> list[dict[str, str]]:
    """Return the entries of a znode's ACL with scheme, id and permissions."""
    return [
        {"scheme": scheme or "", "id": ident or "", "permissions": letters(perms)}
        for perms, scheme, ident in acls.parse(node.acl)
    ]


def acl_text(node: SnapshotNode) -> str:
    """Return a znode's ACL as one printable line."""
    return ",".join(printable(":".join(entry.values())) for entry in acl_entries(node))


def field_text(name: str, value: int) -> str:
    """Return a field of a Stat as text."""
    if name in TIMES:
        return time_text(value)
    if name in ZXIDS or name == "ephemeralOwner":
        return hexadecimal(value)
    return str(value)


@dataclass(slots=True)
class DiffCounts:
    """The numbers of znodes that a comparison has found."""

    only_in_a: int = 0
    only_in_b: int = 0
    different: int = 0
    equal: int = 0

    @property
    def differ(self) -> bool:
        """Whether the trees differ."""
        return bool(self.only_in_a or self.only_in_b or self.different)


Difference = tuple[str, str | None, dict[str, tuple[str, str]]]
"""A znode that differs between the trees A and B, as (path, side, fields). The side is "a" or "b"
if only that tree has the znode, and otherwise None. The fields map each differing field to its
values in A and in B."""


def differences(
    first: Iterator[SnapshotNode], second: Iterator[SnapshotNode], counts: DiffCounts
) -> Iterator[Difference]:
    """Yield the differences of two trees that are sorted by parent and name; add to `counts`."""
    node, other = next(first, None), next(second, None)
    while node is not None or other is not None:
        if other is None or (node is not None and split(node.path) < split(other.path)):
            assert node is not None
            counts.only_in_a += 1
            yield node.path, "a", {}
            node = next(first, None)
        elif node is None or split(other.path) < split(node.path):
            counts.only_in_b += 1
            yield other.path, "b", {}
            other = next(second, None)
        else:
            changed = _changed(node, other)
            if changed:
                counts.different += 1
                yield node.path, None, changed
            else:
                counts.equal += 1
            node, other = next(first, None), next(second, None)


def _changed(node: SnapshotNode, other: SnapshotNode) -> dict[str, tuple[str, str]]:
    """Return the fields in which two znodes differ, with both values as text."""
    if node == other:
        return {}
    changed: dict[str, tuple[str, str]] = {}

    if data_may_differ(node, other):
        changed["data"] = _size(node.data), _size(other.data)
    for name, show in (("acl", acl_text), ("type", type_text)):
        if show(node) != show(other):
            changed[name] = show(node), show(other)
    mine, its = vars(client_stat(node)), vars(client_stat(other))
    for name, value in mine.items():
        if value != its[name] and name != "dataLength":
            changed[name] = field_text(name, value), field_text(name, its[name])
    return changed


def data_may_differ(node: SnapshotNode, other: SnapshotNode) -> bool:
    """Return whether two values differ. An omitted value equals only itself."""
    if is_omitted(node.data) or is_omitted(other.data):
        return not is_same_write(node.stat, other.stat)
    return node.data != other.data


def _size(data: bytes | None) -> str:
    if data is None:
        return "null"
    size = plural(size_of(data), "byte")
    return f"{size} (omitted)" if is_omitted(data) else size
