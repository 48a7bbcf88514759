"""Each tenant's usage in znodes and bytes, and the writes that its limits refuse.

    usage of a subtree = its count at one moment + the changes since that moment

The changes are added at each write and undone with a multi that fails. The count may take seconds
and is made elsewhere (`SubtreeCount`); until it is there, the tenant's usage is unknown and not
limited. Nothing of this is stored or sent, so transactions and digests do not depend on it.
"""

from __future__ import annotations

from typing import NamedTuple

from zkd.base.jute.protocol import Err
from zkd.tree.base import SubtreeCount
from zkd.tree.nodes import NodeStore
from zkd.tree.tenants import Tenant, TenantIdentities


class TenantRefusal(NamedTuple):
    """A write that a tenant's key has refused. `setting`: znodes, bytes, metadata or paths.
    `code`: the error for the client."""

    tenant: Tenant
    setting: str
    code: int


class TenantUsage:
    """The usage of the tenants of one tree, which calls `charge` at every change."""

    def __init__(self, nodes: NodeStore) -> None:
        self._nodes = nodes
        self.owners: dict[str, Tenant] = {}
        """The tenant of each subtree. Subtrees do not overlap."""
        self._lengths: list[int] = []
        self._counts: dict[str, SubtreeCount] = {}
        self._changes: dict[str, tuple[int, int]] = {}
        self._identities: TenantIdentities | None = None
        """None if no tenant confines its clients."""

    def configure(self, tenants: tuple[Tenant, ...]) -> list[SubtreeCount]:
        """Replace the tenants. Return a count for each new subtree, which the caller must run."""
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
        """The tenant's subtree that holds the path; "" if there is none."""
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
        """Add `znodes` and `size` bytes to the usage at `path`. Both may be negative."""
        subtree = self._subtree_of(path)
        if subtree:
            self._nodes.save_entry(self._changes, subtree)
            old_znodes, old_size = self._changes[subtree]
            self._changes[subtree] = (old_znodes + znodes, old_size + size)

    def usage(self, tenant: Tenant) -> tuple[int, int] | None:
        """Znodes and bytes in the tenant's subtrees; None while one of them is being counted."""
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
        """Return why a client may not add `znodes` znodes and `size` bytes of data at `path`, or
        None if it may. `metadata` is the length of the new path or ACL, whichever is longer; 0 if
        neither grows."""
        if znodes <= 0 and size <= 0 and not metadata:
            return None
        owner = self.owners.get(self._subtree_of(path))
        if self._identities is not None:
            proved = self._identities.tenant_of(identities)
            for own in self._identities.claimed_by(identities) if proved is None else [proved]:
                if own is owner or not own.confines:
                    continue
                if size or not any(subtree.startswith(path + "/") for subtree in own.paths):
                    return TenantRefusal(own, "paths", Err.NO_AUTH)
                if 0 < own.metadata_bytes < metadata:  # of an empty znode above its subtree
                    return TenantRefusal(own, "metadata", Err.QUOTA_EXCEEDED)
        if owner is not None and metadata and 0 < owner.metadata_bytes < metadata:
            return TenantRefusal(owner, "metadata", Err.QUOTA_EXCEEDED)
        if owner is None or not (owner.znodes or owner.data_bytes):
            return None
        used = self.usage(owner)
        if used is None:
            return None
        used_znodes, used_size = used
        if znodes > 0 and 0 < owner.znodes < used_znodes + znodes:
            return TenantRefusal(owner, "znodes", Err.QUOTA_EXCEEDED)
        if size > 0 and 0 < owner.data_bytes < used_size + size:
            return TenantRefusal(owner, "bytes", Err.QUOTA_EXCEEDED)
        return None
