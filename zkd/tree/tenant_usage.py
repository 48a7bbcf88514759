"""Each tenant's usage in znodes and bytes, and the writes that its limits refuse.

A subtree's usage is one full count (`SubtreeCount`) plus the changes since. The count may take
seconds; until it ends, the usage is not limited. Usage is neither stored nor sent, so transactions
and digests do not depend on it.
"""

from __future__ import annotations

from typing import NamedTuple

from zkd.base.jute.protocol import Err
from zkd.tree.base import SubtreeCount
from zkd.tree.nodes import NodeStore
from zkd.tree.tenants import Tenant, TenantIdentities


class TenantRefusal(NamedTuple):
    """Why a write was refused: the tenant's setting, the client's error code, and the value."""

    tenant: Tenant
    setting: str
    code: int
    limit: int | str


class TenantUsage:
    """Tracks each tenant's znodes and bytes, and checks writes against the tenants' limits."""

    def __init__(self, nodes: NodeStore) -> None:
        self._nodes = nodes
        self.owners: dict[str, Tenant] = {}
        """The tenant of each subtree. Subtrees do not overlap."""
        self._lengths: list[int] = []
        self._counts: dict[str, SubtreeCount] = {}
        self._changes: dict[str, tuple[int, int]] = {}
        self._identities: TenantIdentities | None = None
        """Finds a client's tenant; None if no tenant restricts its clients to its own subtrees."""

    def configure(self, tenants: tuple[Tenant, ...]) -> list[SubtreeCount]:
        """Replace the tenants. The caller must `run` the results, which size the new subtrees."""
        self.owners.clear()
        self.owners.update({path: tenant for tenant in tenants for path in tenant.paths})
        self._lengths = sorted({len(path) for path in self.owners})
        confined = any(tenant.confines for tenant in tenants)
        self._identities = TenantIdentities(tenants) if confined else None
        new = {path: SubtreeCount(path) for path in self.owners if path not in self._counts}
        self._counts = {path: new.get(path) or self._counts[path] for path in self.owners}
        self._changes = {path: self._changes.get(path, (0, 0)) for path in self.owners}
        if new:
            for path, node in self._nodes.changed().items():
                count = new.get(self._subtree_of(path))
                if count is not None:
                    count.note_change(path, node.stat)
        return list(new.values())

    def _subtree_of(self, path: str) -> str:
        """Return the root of the tenant's subtree that contains `path`; "" if no subtree does."""
        size = len(path)
        for length in self._lengths:
            if length > size:
                break
            if length == size or path[length] == "/":
                above = path[:length]
                if above in self.owners:
                    return above
        return ""

    def charge(self, path: str, znodes: int, size: int) -> None:
        """Add `znodes` and `size` bytes, possibly negative, to the tenant that owns `path`."""
        subtree = self._subtree_of(path)
        if subtree:
            self._nodes.save_entry(self._changes, subtree)
            old_znodes, old_size = self._changes[subtree]
            self._changes[subtree] = (old_znodes + znodes, old_size + size)

    def usage(self, tenant: Tenant) -> tuple[int, int] | None:
        """Return a tenant's numbers of znodes and bytes; None while they are being counted."""
        znodes = size = 0
        for path in tenant.paths:
            counted = self._counts[path].result
            if counted is None:
                return None
            counted_znodes, counted_size = counted
            added_znodes, added_size = self._changes[path]
            znodes += counted_znodes + added_znodes
            size += counted_size + added_size
        return znodes, size

    def refusal(
        self,
        path: str,
        znodes: int,
        size: int,
        metadata: int,
        identities: tuple[tuple[str, str], ...],
    ) -> TenantRefusal | None:
        """Return which tenant's limit forbids adding `znodes` znodes and `size` bytes at `path`, or
        None. `metadata` is the length of the new path or ACL, whichever is longer, or 0."""
        if znodes <= 0 and size <= 0 and not metadata:
            return None
        owner = self.owners.get(self._subtree_of(path))
        if self._identities is not None:
            proved = self._identities.tenant_of(identities)
            for own in self._identities.claimed_by(identities) if proved is None else [proved]:
                if own is owner or not own.confines:
                    continue
                if size or not any(subtree.startswith(path + "/") for subtree in own.paths):
                    return TenantRefusal(own, "paths", Err.NO_AUTH, ",".join(own.paths))
                if 0 < own.metadata_bytes < metadata:  # of an empty znode above its subtree
                    return TenantRefusal(own, "metadata", Err.QUOTA_EXCEEDED, own.metadata_bytes)
        if owner is not None and metadata and 0 < owner.metadata_bytes < metadata:
            return TenantRefusal(owner, "metadata", Err.QUOTA_EXCEEDED, owner.metadata_bytes)
        if owner is None or not (owner.znodes or owner.data_bytes):
            return None
        used = self.usage(owner)
        if used is None:
            return None
        used_znodes, used_size = used
        if znodes > 0 and 0 < owner.znodes < used_znodes + znodes:
            return TenantRefusal(owner, "znodes", Err.QUOTA_EXCEEDED, owner.znodes)
        if size > 0 and 0 < owner.data_bytes < used_size + size:
            return TenantRefusal(owner, "bytes", Err.QUOTA_EXCEEDED, owner.data_bytes)
        return None
