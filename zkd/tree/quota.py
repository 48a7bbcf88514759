"""Quotas: limits and usage of subtrees.

The limits of subtree P are the data of /zookeeper/quota/P/zookeeper_limits, and its usage is the
data of zookeeper_stats beside it. Each server updates the usage itself, outside transactions. A
path counts only toward the deepest subtree with limits that holds it. Clients cannot write quota
data that Apache ZooKeeper cannot parse; such data that is already stored counts as empty.

Source: `Quotas.java`, `StatsTrack.java`, `DataTree.java`, `ZooKeeperServer.checkQuota` of Apache
ZooKeeper; docs/development/client-protocol.md 13.2.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from zkd.base.jute.codec import wrap_long
from zkd.base.pieces import Data, copied
from zkd.tree.base import SubtreeCount
from zkd.tree.errors import ClientRefusal
from zkd.tree.nodes import NodeStore
from zkd.tree.paths import QUOTA, ancestors

LIMITS_NODE: Final = "zookeeper_limits"
STATS_NODE: Final = "zookeeper_stats"

_PREFIX: Final = QUOTA + "/"
_LIMITS: Final = "/" + LIMITS_NODE
_STATS: Final = "/" + STATS_NODE
_PAIRS: Final = re.compile("[,;]+").split
_NUMBER: Final = re.compile(r"[+-]?[0-9]{1,19}").fullmatch


def limits_path(prefix: str) -> str:
    """Return the path of the node that holds a subtree's limits."""
    return f"{QUOTA}{prefix}/{LIMITS_NODE}"


def stats_path(prefix: str) -> str:
    """Return the path of the node that holds a subtree's usage. The prefix "" is the whole tree."""
    return f"{QUOTA}{prefix}/{STATS_NODE}"


def subtree_of(parent: str) -> str | None:
    """Return P for the path /zookeeper/quota + P ("" is the whole tree); None for other paths."""
    if parent == QUOTA:
        return ""
    return parent[len(QUOTA) :] if parent.startswith(_PREFIX) else None


def is_quota_node(path: str) -> bool:
    """Return whether `path` is a zookeeper_limits or zookeeper_stats node of a quota."""
    slash = path.rfind("/")
    return path[slash + 1 :] in (LIMITS_NODE, STATS_NODE) and subtree_of(path[:slash]) is not None


def is_usage(path: str) -> bool:
    """Return whether `path` is the zookeeper_stats of a quota, whose data the server keeps."""
    return path.endswith(_STATS) and is_quota_node(path)


_READABLE: Final = re.compile(rb"(?:[^,;=]+=[+-]?[0-9]{1,19}=*(?:[,;]+|\Z))*").fullmatch
_NUMBERS: Final = re.compile(rb"=([+-]?[0-9]+)").findall


def is_readable(data: bytes | None) -> bool:
    """Return whether every ZooKeeper server can parse `data` as quota limits or usage: zero or more
    pairs key=number (64 bits), separated by `,` or `;`."""
    if data is None or _READABLE(data) is None:
        return False
    return all(wrap_long(int(number)) == int(number) for number in _NUMBERS(data))


def parse(data: bytes | None) -> dict[str, int]:
    """Parse quota data, such as `count=5,bytes=-1`; {} if it is invalid. An empty value is -1."""
    if not data:
        return {}
    values: dict[str, int] = {}
    for pair in _PAIRS(data.decode("utf-8", "replace")):
        parts = pair.split("=")
        if len(parts) < 2 or (parts[1] and not _NUMBER(parts[1])):
            return {}
        values[parts[0]] = int(parts[1] or "-1")
    return values


def render(values: dict[str, int]) -> bytes:
    """Encode quota limits or usage as znode data. Keys other than count and bytes follow an extra
    `=`, which makes the parser of old ZooKeeper versions ignore them."""
    text = f"count={values.get('count', -1)},bytes={values.get('bytes', -1)}"
    others = sorted(values.keys() - {"count", "bytes"})
    if others:
        text += "=" + "".join(f";{key}={values[key]}" for key in others)
    return text.encode()


def added(values: dict[str, int], count: int, size: int) -> dict[str, int]:
    """Return a quota's usage plus `count` nodes and `size` bytes, wrapping like Java's long."""
    return {
        **values,
        "count": wrap_long(values.get("count", -1) + count),
        "bytes": wrap_long(values.get("bytes", -1) + size),
    }


@dataclass(frozen=True, slots=True)
class QuotaLimits:
    """The limits of one subtree; -1 means no limit."""

    count: int = -1
    count_hard: int = -1
    size: int = -1
    size_hard: int = -1

    @classmethod
    def parse(cls, data: bytes | None) -> QuotaLimits:
        """Parse the data of a zookeeper_limits node."""
        values = parse(data)
        return cls(
            values.get("count", -1),
            values.get("countHardLimit", -1),
            values.get("bytes", -1),
            values.get("byteHardLimit", -1),
        )

    def exceeded(self, usage: dict[str, int], count: int, size: int) -> str | None:
        """Return "hard" if `usage` plus `count` nodes and `size` bytes exceeds a hard limit, else
        "soft" if it exceeds a soft limit, else None. A hard limit replaces its soft counterpart."""
        soft = False
        for diff, limit, hard, used in (
            (count, self.count, self.count_hard, usage.get("count", -1)),
            (size, self.size, self.size_hard, usage.get("bytes", -1)),
        ):
            if diff == 0 or (limit <= -1 and hard <= -1):
                continue
            if hard > -1 and used + diff > hard:
                return "hard"
            soft = soft or (hard <= -1 and used + diff > limit)
        return "soft" if soft else None


class Quotas:
    """The quota limits and usage of all subtrees. `TreeState` reports each change of a znode, and
    writes the changed usage to zookeeper_stats."""

    def __init__(self, nodes: NodeStore) -> None:
        self._nodes = nodes
        self.limits: dict[str, QuotaLimits] = {}
        self._lengths: set[int] = set()
        """The lengths of all paths that ever had a quota, to skip ancestors of other lengths."""
        self._usage: dict[str, dict[str, int]] = {}
        for path, data in nodes.base.quotas():
            prefix = subtree_of(path[: -len(_LIMITS)])
            if prefix:
                self.limits[prefix] = QuotaLimits.parse(data)
                self._lengths.add(len(prefix))

    def prefix_of(self, path: str) -> str | None:
        """Return the deepest subtree with a quota that contains `path`, or None."""
        limits = self.limits
        if not limits:
            return None
        if path in limits:
            return path
        for above in ancestors(path, self._lengths):
            if above in limits:
                return above
        return None

    def check(self, path: str, count: int, size: int) -> tuple[str, str] | None:
        """Return (subtree, "hard" or "soft") for the quota that `count` more nodes and `size` more
        bytes at `path` would exceed, or None."""
        prefix = self.prefix_of(path)
        if prefix is None:
            return None
        usage = self.usage_of(prefix)
        if usage is None:
            return None
        verdict = self.limits[prefix].exceeded(usage, count, size)
        return None if verdict is None else (prefix, verdict)

    def created(self, path: str, data: Data) -> list[str]:
        """Update the quotas for a created node; return the subtrees whose usage changed."""
        prefixes: list[str] = []
        subtree, limits = self._quota_node(path)
        if subtree is not None:
            if not limits:
                self._set_usage(subtree, self._count(subtree))
                prefixes.append(subtree)
            elif subtree:
                self._set_limits(subtree, copied(data))
        prefix = self._charge(path, 1, len(data or b""))
        if prefix is not None:
            prefixes.append(prefix)
        return prefixes

    def changed(self, path: str, data: Data, grown: int) -> str | None:
        """Update the quotas for a setData that adds `grown` bytes; return the subtree whose usage
        changed, or None."""
        subtree, limits = self._quota_node(path)
        if subtree is not None:
            if not limits:
                self._set_usage(subtree, parse(copied(data)))
            elif subtree in self.limits:
                self._set_limits(subtree, copied(data))
        return self._charge(path, 0, grown)

    def deleted(self, path: str, size: int) -> str | None:
        """Update the quotas for a deleted node; return the subtree whose usage changed, or None."""
        subtree, limits = self._quota_node(path)
        if subtree is not None:
            mapping: dict[str, QuotaLimits] | dict[str, dict[str, int]]
            mapping = self.limits if limits else self._usage
            if subtree in mapping:
                self._nodes.save_entry(mapping, subtree)
                del mapping[subtree]
        return self._charge(path, -1, -size)

    def stats_data(self, prefix: str) -> bytes:
        """Return the data for the zookeeper_stats of a subtree whose usage has changed."""
        return render(self._usage[prefix])

    def _quota_node(self, path: str) -> tuple[str | None, bool]:
        """Return (subtree, is zookeeper_limits) for a quota node; the subtree is None otherwise."""
        if path.endswith(_LIMITS):
            return subtree_of(path[: -len(_LIMITS)]), True
        if path.endswith(_STATS):
            return subtree_of(path[: -len(_STATS)]), False
        return None, False

    def _set_limits(self, prefix: str, data: bytes | None) -> None:
        self._nodes.save_entry(self.limits, prefix)
        self._lengths.add(len(prefix))
        self.limits[prefix] = QuotaLimits.parse(data)

    def _set_usage(self, prefix: str, values: dict[str, int]) -> None:
        self._nodes.save_entry(self._usage, prefix)
        self._usage[prefix] = values

    def _charge(self, path: str, count: int, size: int) -> str | None:
        prefix = self.prefix_of(path)
        if prefix is None:
            return None
        usage = self.usage_of(prefix)
        if usage is None:
            return None
        self._set_usage(prefix, added(usage, count, size))
        return prefix

    def usage_of(self, prefix: str) -> dict[str, int] | None:
        """Return a subtree's quota usage; None if its zookeeper_stats is missing or damaged."""
        usage = self._usage.get(prefix)
        if usage is None:
            path = stats_path(prefix)
            try:
                if self._nodes.get(path) is None:
                    return None
                stored = self._nodes.base.node(path)
            except ClientRefusal:
                return None
            usage = parse(stored[0] if stored is not None else None)
            self._usage[prefix] = usage
        return usage

    def _count(self, subtree: str) -> dict[str, int]:
        """Count the nodes and bytes that a subtree has now."""
        count, below = SubtreeCount(subtree or "/"), subtree + "/"
        for path, node in self._nodes.changed().items():
            if path == subtree or path.startswith(below):
                count.note_change(path, node.stat)
        znodes, size = count.run(self._nodes.base, ignore_damage=True)
        return {"count": znodes, "bytes": size}
