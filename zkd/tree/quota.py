"""Quotas: limits and usage of subtrees.

The limits of subtree P are the data of `/zookeeper/quota` + P + `/zookeeper_limits`, its usage that
of `zookeeper_stats` beside it. Creating the first registers P, deleting it ends that. The usage is
kept by every server for itself, outside transactions. Only the deepest registered subtree that
holds a path is charged for it.

Source: `Quotas.java`, `StatsTrack.java`, `DataTree.java`, `ZooKeeperServer.checkQuota` of Apache
ZooKeeper; docs/development/client-protocol.md 13.2. Clients cannot write text that Apache ZooKeeper
cannot parse (`is_readable`); where it is stored already it counts as empty.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from zkd.base.jute.codec import wrap_long
from zkd.tree import effects as fx
from zkd.tree.base import SubtreeCount
from zkd.tree.effects import Effect
from zkd.tree.errors import ClientRefusal
from zkd.tree.nodes import NodeStore, PNode
from zkd.tree.paths import QUOTA, ancestors
from zkd.tree.stat import with_data_length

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
    """The subtree whose limits and usage are children of `parent`; None if it is no quota node.

    "" for `/zookeeper/quota` itself: the whole tree.
    """
    if parent == QUOTA:
        return ""
    return parent[len(QUOTA) :] if parent.startswith(_PREFIX) else None


def is_quota_node(path: str) -> bool:
    """True for a node that holds the limits or the usage of a subtree."""
    slash = path.rfind("/")
    return path[slash + 1 :] in (LIMITS_NODE, STATS_NODE) and subtree_of(path[:slash]) is not None


_READABLE: Final = re.compile(rb"(?:[^,;=]+=[+-]?[0-9]{1,19}=*(?:[,;]+|\Z))*").fullmatch
_NUMBERS: Final = re.compile(rb"=([+-]?[0-9]+)").findall


def is_readable(data: bytes | None) -> bool:
    """True for data that every ZooKeeper server can read as limits or usage: pairs key=number,
    separated by `,` or `;`, or nothing at all. A number must fit into 64 bits."""
    if data is None or _READABLE(data) is None:
        return False
    return all(wrap_long(int(number)) == int(number) for number in _NUMBERS(data))


def parse(data: bytes | None) -> dict[str, int]:
    """Keys and values of a limits or stats text; an empty value is -1."""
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
    """Encode limits or usage as a node's data. A lone `=` hides all keys except count and bytes
    from old parsers."""
    text = f"count={values.get('count', -1)},bytes={values.get('bytes', -1)}"
    others = sorted(values.keys() - {"count", "bytes"})
    if others:
        text += "=" + "".join(f";{key}={values[key]}" for key in others)
    return text.encode()


def added(values: dict[str, int], count: int, size: int) -> dict[str, int]:
    """The usage after `count` more nodes and `size` more bytes; the numbers wrap as Java's do."""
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
        """Read the limits from the data of a limits node."""
        values = parse(data)
        return cls(
            values.get("count", -1),
            values.get("countHardLimit", -1),
            values.get("bytes", -1),
            values.get("byteHardLimit", -1),
        )

    def exceeded(self, usage: dict[str, int], count: int, size: int) -> str | None:
        """Return the kind of limit that `count` more nodes and `size` more bytes exceed: "hard",
        "soft" or None.

        A hard limit hides the soft one. The count is looked at first; a soft limit of it does not
        keep a hard one of the bytes from being found.
        """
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
    """The limits and the usage of the registered subtrees. The tree must call `created`, `changed`
    or `deleted` for each change."""

    def __init__(
        self, nodes: NodeStore, set_stat: Callable[[str, PNode, bytes, int], None]
    ) -> None:
        """`set_stat`: as in `TreeState`, for the stats nodes."""
        self._nodes = nodes
        self._set_stat = set_stat
        self.limits: dict[str, QuotaLimits] = {}
        self._lengths: set[int] = set()
        """The lengths of the paths that are, or were, in `limits`."""
        self._usage: dict[str, dict[str, int]] = {}
        for path, data in nodes.base.quotas():
            prefix = subtree_of(path[: -len(_LIMITS)])
            if prefix:
                self.limits[prefix] = QuotaLimits.parse(data)
                self._lengths.add(len(prefix))

    def prefix_of(self, path: str) -> str | None:
        """Return the registered subtree that is charged for `path`, or None."""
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
        """Return the subtree and the kind of limit ("hard", "soft") that `count` more nodes and
        `size` more bytes at `path` would exceed, or None."""
        prefix = self.prefix_of(path)
        if prefix is None:
            return None
        usage = self.usage_of(prefix)
        if usage is None:
            return None
        verdict = self.limits[prefix].exceeded(usage, count, size)
        return None if verdict is None else (prefix, verdict)

    def created(self, path: str, data: bytes | None, zxid: int, effects: list[Effect]) -> None:
        """Account for a created node, and append the QUOTA effects."""
        subtree, limits = self._quota_node(path)
        if subtree is not None:
            if not limits:
                self._set_usage(subtree, self._count(subtree))
                self.publish(subtree, zxid, effects)
            elif subtree:
                self._set_limits(subtree, data)
        self._charge(path, 1, len(data or b""), zxid, effects)

    def changed(
        self, path: str, data: bytes | None, grown: int, zxid: int, effects: list[Effect]
    ) -> None:
        """Account for new data that is `grown` bytes longer, and append the QUOTA effects."""
        subtree, limits = self._quota_node(path)
        if subtree is not None:
            if not limits:
                self._set_usage(subtree, parse(data))
            elif subtree in self.limits:
                self._set_limits(subtree, data)
        self._charge(path, 0, grown, zxid, effects)

    def deleted(self, path: str, size: int) -> str | None:
        """Account for a deleted node. Return the subtree that the caller must `publish`, or
        None."""
        subtree, limits = self._quota_node(path)
        if subtree is not None:
            mapping: dict[str, QuotaLimits] | dict[str, dict[str, int]]
            mapping = self.limits if limits else self._usage
            if subtree in mapping:
                self._nodes.save_entry(mapping, subtree)
                del mapping[subtree]
        prefix = self.prefix_of(path)
        return prefix if prefix is not None and self._add(prefix, -1, -size) else None

    def publish(self, prefix: str, zxid: int, effects: list[Effect]) -> None:
        """Bring the usage node of `prefix` up to date."""
        path = stats_path(prefix)
        try:
            node = self._nodes.get(path)
        except ClientRefusal:
            return
        if node is not None:
            data = render(self._usage[prefix])
            stat = with_data_length(node.stat, len(data))
            self._set_stat(path, node, stat, zxid)
            effects.append((fx.QUOTA, path, stat, data))

    def _quota_node(self, path: str) -> tuple[str | None, bool]:
        """Return the subtree to whose quota this node belongs, or None, and whether it is the
        limits node rather than the stats node."""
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

    def _charge(self, path: str, count: int, size: int, zxid: int, effects: list[Effect]) -> None:
        prefix = self.prefix_of(path)
        if prefix is not None and self._add(prefix, count, size):
            self.publish(prefix, zxid, effects)

    def _add(self, prefix: str, count: int, size: int) -> bool:
        usage = self.usage_of(prefix)
        if usage is None:
            return False
        self._set_usage(prefix, added(usage, count, size))
        return True

    def usage_of(self, prefix: str) -> dict[str, int] | None:
        """The usage of a registered subtree; None while its zookeeper_stats is missing (or what the
        base holds of it is damaged, which the base has reported)."""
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
