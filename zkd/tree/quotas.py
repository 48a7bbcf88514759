"""The quotas in force: limits and usage of each registered subtree, kept in memory.

    limits[P]    while /zookeeper/quota/P/zookeeper_limits exists
    usage[P]     what zookeeper_stats of P says, once it was looked at; missing when it is missing

The deepest registered subtree that holds a path is charged for it, no other.
Source: `DataTree.updateQuotaStat`, `updateQuotaForPath`, `getMaxPrefixWithQuota` and
`ZooKeeperServer.checkQuota` of Apache ZooKeeper;
docs/development/client-protocol.md 13.2.
"""

from __future__ import annotations

from typing import Final

from zkd.tree import quota
from zkd.tree.effects import QUOTA, Effect
from zkd.tree.errors import ClientRefusal
from zkd.tree.nodes import NodeStore
from zkd.tree.paths import ancestors
from zkd.tree.stat import data_length, with_data_length

_LIMITS: Final = "/" + quota.LIMITS_NODE
_STATS: Final = "/" + quota.STATS_NODE


class QuotaBook:
    """The quotas of one tree, which calls `created`, `changed` or `deleted` at every change."""

    def __init__(self, nodes: NodeStore) -> None:
        self._nodes = nodes
        self.limits: dict[str, quota.QuotaLimits] = {}
        self._lengths: set[int] = set()
        """The lengths of the paths that are, or were, in `limits`."""
        self._usage: dict[str, dict[str, int]] = {}
        for path, data in nodes.base.quotas():
            prefix = quota.subtree_of(path[: -len(_LIMITS)])
            if prefix:
                self.limits[prefix] = quota.QuotaLimits.parse(data)
                self._lengths.add(len(prefix))

    def prefix_of(self, path: str) -> str | None:
        """The registered subtree that is charged for `path`."""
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
        """The subtree and its limit ("hard", "soft") that this many more nodes and bytes break."""
        prefix = self.prefix_of(path)
        if prefix is None:
            return None
        usage = self.usage_of(prefix)
        if usage is None:
            return None
        verdict = self.limits[prefix].exceeded(usage, count, size)
        return None if verdict is None else (prefix, verdict)

    def created(self, path: str, data: bytes | None, zxid: int, effects: list[Effect]) -> None:
        """A node came; appends the QUOTA effects."""
        subtree, limits = self._role(path)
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
        """A node's data was replaced; appends the QUOTA effects."""
        subtree, limits = self._role(path)
        if subtree is not None:
            if not limits:
                self._set_usage(subtree, quota.parse(data))
            elif subtree in self.limits:
                self._set_limits(subtree, data)
        self._charge(path, 0, grown, zxid, effects)

    def deleted(self, path: str, size: int) -> str | None:
        """A node went; the subtree to publish."""
        subtree, limits = self._role(path)
        if subtree is not None:
            mapping: dict[str, quota.QuotaLimits] | dict[str, dict[str, int]]
            mapping = self.limits if limits else self._usage
            if subtree in mapping:
                self._nodes.note(mapping, subtree)
                del mapping[subtree]
        prefix = self.prefix_of(path)
        return prefix if prefix is not None and self._add(prefix, -1, -size) else None

    def publish(self, prefix: str, zxid: int, effects: list[Effect]) -> None:
        """Bring the usage node of `prefix` up to date."""
        path = quota.stats_path(prefix)
        try:
            node = self._nodes.get(path)
        except ClientRefusal:
            return
        if node is not None:
            data = quota.render(self._usage[prefix])
            stat = with_data_length(node.stat, len(data))
            self._nodes.set_stat(path, node, stat, zxid)
            effects.append((QUOTA, path, stat, data))

    def _role(self, path: str) -> tuple[str | None, bool]:
        """The subtree whose limits (True) or usage (False) node this path is."""
        if path.endswith(_LIMITS):
            return quota.subtree_of(path[: -len(_LIMITS)]), True
        if path.endswith(_STATS):
            return quota.subtree_of(path[: -len(_STATS)]), False
        return None, False

    def _set_limits(self, prefix: str, data: bytes | None) -> None:
        self._nodes.note(self.limits, prefix)
        self._lengths.add(len(prefix))
        self.limits[prefix] = quota.QuotaLimits.parse(data)

    def _set_usage(self, prefix: str, values: dict[str, int]) -> None:
        self._nodes.note(self._usage, prefix)
        self._usage[prefix] = values

    def _charge(self, path: str, count: int, size: int, zxid: int, effects: list[Effect]) -> None:
        prefix = self.prefix_of(path)
        if prefix is not None and self._add(prefix, count, size):
            self.publish(prefix, zxid, effects)

    def _add(self, prefix: str, count: int, size: int) -> bool:
        usage = self.usage_of(prefix)
        if usage is None:
            return False
        self._set_usage(prefix, quota.added(usage, count, size))
        return True

    def usage_of(self, prefix: str) -> dict[str, int] | None:
        """The usage of a registered subtree; None while its zookeeper_stats is missing (or what the
        base holds of it is damaged, which the base has reported)."""
        usage = self._usage.get(prefix)
        if usage is None:
            path = quota.stats_path(prefix)
            try:
                if self._nodes.get(path) is None:
                    return None
                found = self._nodes.base.node(path)
            except ClientRefusal:
                return None
            usage = quota.parse(found[0] if found is not None else None)
            self._usage[prefix] = usage
        return usage

    def _count(self, subtree: str) -> dict[str, int]:
        """The usage of a subtree as it is now: base, corrected by the state's own changes."""
        base = self._nodes.base
        try:
            count, size = base.usage(subtree or "/")
        except ClientRefusal:
            count = size = 0
        below = subtree + "/"
        for path, node in self._nodes.changed().items():
            if path == subtree or path.startswith(below):
                try:
                    before = base.node(path)
                except ClientRefusal:
                    before = None
                if before is not None:
                    count -= 1
                    size -= data_length(before[1])
                if node.stat:
                    count += 1
                    size += data_length(node.stat)
        return {"count": count, "bytes": size}
