"""What a restore does besides its writes: the ACLs that it widens, and the limits that it exceeds.

A restore brings back an ACL from before a user was removed, and old znodes beside new ones. Its
plan names both, for the command and for the console. Reads only the present tree.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, NamedTuple

from zkd.base.escape import printable
from zkd.base.jute.protocol import Perm, letters
from zkd.base.omitted import is_omitted, size_of
from zkd.plugins.trees import CurrentTree
from zkd.storage.treefile.named import NamedNode, node_at, subtree_rows
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.acl_change import gained
from zkd.tree.base import SubtreeCount
from zkd.tree.paths import QUOTA, parent_and_name, upwards
from zkd.tree.tenants import Tenant

HARD_QUOTA: Final = "hard_quota"
SOFT_QUOTA: Final = "soft_quota"
TENANT: Final = "tenant"
ZNODES: Final = "znodes"
BYTES: Final = "bytes"
METADATA: Final = "metadata"


@dataclass(frozen=True, slots=True)
class Gain:
    """The permissions that an identity gains. A digest's hash is masked."""

    scheme: str | None
    id: str | None
    perms: str

    def __str__(self) -> str:
        return f"{printable(f'{self.scheme}:{self.id}')} gains {self.perms}"


@dataclass(frozen=True, slots=True)
class WidenedAcl:
    """An existing znode whose restored ACL grants more than its present ACL."""

    path: str
    gains: tuple[Gain, ...]

    def __str__(self) -> str:
        return f"the ACL of {printable(self.path)} is widened: {', '.join(map(str, self.gains))}"


@dataclass(frozen=True, slots=True)
class ExceededLimit:
    """A quota or a tenant's limit that a restore exceeds. `name` is the quota's path or the
    tenant's name. `unit` is ZNODES, BYTES or METADATA."""

    kind: str
    name: str
    unit: str
    limit: int
    usage: int

    def __str__(self) -> str:
        name = printable(self.name)
        what = f"the {self.kind.replace('_', ' ')} of {name}"
        what = f"the limit tenant.{name}.{self.unit}" if self.kind == TENANT else what
        unit = "bytes in a path or an ACL" if self.unit == METADATA else self.unit
        return f"{what} is exceeded: {self.usage:,} of {self.limit:,} {unit}"


class ZnodeChange(NamedTuple):
    """One znode before and after a step of a restore; None where it does not exist."""

    path: str
    before: NamedNode | None
    after: NamedNode | None

    @property
    def growth(self) -> tuple[int, int]:
        """The added znodes and bytes. An omitted value is never written."""
        before, after = (size_of(node.data) if node else 0 for node in (self.before, self.after))
        is_kept = self.after is not None and is_omitted(self.after.data)
        return (self.before is None) - (self.after is None), 0 if is_kept else after - before

    @property
    def metadata(self) -> int:
        """The bytes of a new path or a longer ACL, as `TenantUsage.refusal` takes them."""
        size = 0 if self.after is None else len(self.after.acl or b"")
        if self.before is None:
            return max(size, len(self.path.encode()))
        return size if size > len(self.before.acl or b"") else 0


@lru_cache(maxsize=1024)
def gains(old: bytes | None, new: bytes | None, perms: int = Perm.ALL) -> tuple[Gain, ...]:
    """Return the identities that have one of `perms` under the new ACL, but not under the old
    one."""
    added = acls.encode(gained(acls.parse(old), acls.parse(new)))
    entries = (entry for entry in acls.parse(acls.redact(added)) if entry[0] & perms)
    return tuple(Gain(scheme, id_, letters(own & perms)) for own, scheme, id_ in entries)


@dataclass(slots=True)
class _Growth:
    """The znodes and bytes that a restore adds: in total, and at the peak."""

    total: tuple[int, int] = (0, 0)
    peak: tuple[int, int] = (0, 0)
    metadata: int = 0

    def add(self, change: ZnodeChange) -> None:
        znodes, size = change.growth
        self.total = self.total[0] + znodes, self.total[1] + size
        self.peak = max(self.peak[0], self.total[0]), max(self.peak[1], self.total[1])
        self.metadata = max(self.metadata, change.metadata)


def exceeded_limits(
    changes: Callable[[str], Iterable[ZnodeChange]],
    present: CurrentTree,
    tenants: Sequence[Tenant],
    *,
    at_peak: bool = False,
) -> list[ExceededLimit]:
    """The limits that the changes exceed, or exceed further. `changes` yields those whose paths
    begin with a text, in their order. `at_peak`: a limit also counts on the way to the end.
    Raises RowDamaged, also for znodes that do not change."""
    stored = {row.path: row.data for row in subtree_rows(present, QUOTA)}
    restored = {change.path: change.after and change.after.data for change in changes(QUOTA)}
    old, new = _quotas(stored), _quotas(stored | restored)
    owners = {path: tenant for tenant in tenants for path in tenant.paths}
    by_quota: dict[str, _Growth] = defaultdict(_Growth)
    by_tenant: dict[Tenant, _Growth] = defaultdict(_Growth)
    for change in changes("") if new or owners else ():
        above = upwards(change.path)[:-1]
        if prefix := next((path for path in above if path in new), None):
            by_quota[prefix].add(change)
        if tenant := next((owners[path] for path in above if path in owners), None):
            by_tenant[tenant].add(change)
    exceeded = []
    for prefix, limits in new.items():
        added = by_quota[prefix].peak if at_peak else by_quota[prefix].total
        is_new = limits != old.get(prefix)
        if is_new or max(added) > 0:
            counted = quota.parse(stored.get(quota.stats_path(prefix)))
            used = (counted.get("count", 0), counted.get("bytes", 0))
            used = used if counted else _usage(present, prefix)
            pairs = (limits.count_hard, limits.count), (limits.size_hard, limits.size)
            for unit, (hard, soft), now, more in zip(
                (ZNODES, BYTES), pairs, used, added, strict=True
            ):
                kind, limit = (HARD_QUOTA, hard) if hard > -1 else (SOFT_QUOTA, soft)
                if (is_new or more > 0) and -1 < limit < now + more:
                    exceeded.append(ExceededLimit(kind, prefix, unit, limit, now + more))
    for tenant, growth in by_tenant.items():
        exceeded += _of_tenant(present, tenant, growth.peak if at_peak else growth.total)
        if 0 < (limit := tenant.metadata_bytes) < growth.metadata:
            exceeded.append(ExceededLimit(TENANT, tenant.name, METADATA, limit, growth.metadata))
    return exceeded


def _of_tenant(
    present: CurrentTree, tenant: Tenant, added: tuple[int, int]
) -> Iterator[ExceededLimit]:
    limits = tenant.znodes, tenant.data_bytes
    if any(limits) and max(added) > 0:
        used = map(sum, zip(*(_usage(present, path) for path in tenant.paths), strict=True))
        for unit, limit, now, more in zip((ZNODES, BYTES), limits, used, added, strict=True):
            if more > 0 and 0 < limit < now + more:
                yield ExceededLimit(TENANT, tenant.name, unit, limit, now + more)


def _quotas(values: dict[str, bytes | None]) -> dict[str, quota.QuotaLimits]:
    """The limits by subtree, from the data of the znodes below /zookeeper/quota."""
    places = ((*parent_and_name(path), data) for path, data in values.items())
    return {
        prefix: quota.QuotaLimits.parse(data)
        for parent, name, data in places
        if name == quota.LIMITS_NODE and data and (prefix := quota.subtree_of(parent))
    }


def _usage(present: CurrentTree, top: str) -> tuple[int, int]:
    """The znodes and bytes of a subtree."""
    count = SubtreeCount(top)
    for path in present.changed:
        if f"{path}/".startswith(f"{top}/"):
            node = node_at(present, path)
            count.note_change(path, b"" if node is None else node.stat)
    return count.run(present.reader)
