"""Compares a tree with the file of `zkd apply`, and predicts what a change needs. Only reads."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from posixpath import dirname
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err, Perm, letters
from zkd.config import Config
from zkd.config.declaration import HARD_LIMITS, LIMITS, Declaration
from zkd.ops.client import quotas
from zkd.ops.client.session import Client
from zkd.ops.client.subtree.own_access import OwnAccess
from zkd.ops.client.subtree.reading import TOLD_EVERY, Found, Progress, read, subtree
from zkd.ops.client.subtree.writing import entries_of
from zkd.ops.client.text import NotSent
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.acl_change import permissions
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.paths import ROOT

GROUPS_MAX: Final = 20
"""The old ACLs that a plan shows for one subtree. They fill a screen."""
_Entries = Sequence[acls.AclEntry]


@dataclass(slots=True)
class PlannedChange:
    """`kind` is "create" or a key of the file. A "subtree_acl" stands for the `znodes` below `path`
    that have one old ACL, such as `example`. Beyond GROUPS_MAX, its `old` is None."""

    kind: str
    path: str
    old: str | bytes | dict[str, int] | None = None
    new: str | bytes | dict[str, int] | None = None
    znodes: int = 1
    example: str | None = None


def acl_text(acl: _Entries) -> str:
    """Return an ACL as a file has it, with one entry for each identity."""
    return ",".join(sorted(f"{s}:{i}:{letters(bits)}" for (s, i), bits in permissions(acl).items()))


def limits_in(data: bytes | None) -> dict[str, int]:
    """Return the limits in the data of zookeeper_limits, by their keys in a file."""
    values = quota.parse(data)
    return {key: values[name] for key, name in LIMITS.items() if values.get(name, -1) >= 0}


def _shown(acl: _Entries) -> str:
    return acl_text(acls.parse(acls.redact(acls.encode(acl))))


class Drift:
    """The differences between a tree and a file. Their size does not grow with a subtree. Methods
    raise ZkError, and OperatorError if the file cannot be applied."""

    def __init__(self, client: Client, file: Declaration, config: Config | None) -> None:
        self.client, self.file, self.config = client, file, config
        self.changes: list[PlannedChange] = []
        self.notes: dict[str, tuple[int, str]] = {}
        """For each reason of a warning, the number of znodes and the first of them."""
        self._access = OwnAccess(client)

    def paths(self, *kinds: str) -> set[str]:
        """Return the paths with changes of these kinds."""
        return {change.path for change in self.changes if change.kind in kinds}

    def find(self, progress: Progress) -> None:
        """Compare the tree with the file."""
        self.client.sync(ROOT)
        parents: dict[str, _Entries] = {}
        for path, found in zip(self.file.znodes, self._read(*self.file.znodes), strict=True):
            if found is None:
                self._plan_creation(path, parents)
            parents[path] = self._compare(path, found)
            if (limits := self.file.znodes[path].quota) is not None:
                self._compare_quota(path, dict(limits))
        groups: dict[str, dict[str | None, PlannedChange]] = {}
        for path, old, new in self.unnamed(progress):
            self._check_acl(path, old, new)
            top, shown = self.file.subtree_of(path) or ROOT, _shown(old)
            group = groups.setdefault(top, {})
            key = shown if shown in group or len(group) < GROUPS_MAX else None
            if key not in group:
                group[key] = PlannedChange("subtree_acl", top, key, _shown(new), 0, path)
                self.changes.append(group[key])
            group[key].znodes += 1
        self.changes.sort(key=lambda change: change.path)

    def unnamed(self, progress: Progress) -> Iterator[tuple[str, _Entries, _Entries]]:
        """Yield the path, the old and the new ACL of each znode that differs from its
        `subtree_acl`, except the znodes that the file names. A znode comes only after its children
        were listed, because its new ACL may forbid that."""
        file, listed, refused = self.file, list[str](), list[str]()
        tops = (path for path, znode in file.znodes.items() if znode.subtree_acl)
        outer = (top for top in tops if top == ROOT or file.subtree_of(dirname(top)) is None)
        unlisted: dict[str, tuple[str, _Entries, _Entries]] = {}
        for top in filter(self.client.exists, outer):
            znodes = subtree(self.client, top, refused, listed=lambda path, _: listed.append(path))
            for count, found in enumerate(chain(znodes, [None]), 1):  # None: after the last listing
                if not count % TOLD_EVERY:
                    progress("znodes", count, 0)
                while refused:
                    self._note("unreadable", refused.pop())
                yield from (unlisted.pop(path) for path in listed if path in unlisted)
                listed.clear()
                if not found or found.path in file.znodes or not (new := self._new_acl(found)):
                    continue
                if found.stat.ephemeralOwner:
                    self._note("ephemeral", found.path)
                elif found.stat.numChildren:
                    unlisted[found.path] = found.path, entries_of(found.acl), new
                else:
                    yield found.path, entries_of(found.acl), new

    def _note(self, reason: str, path: str) -> None:
        count, first = self.notes.get(reason, (0, path))
        self.notes[reason] = count + 1, first

    def _refusal(self, path: str, what: str, mend: str, code: str) -> OperatorError:
        return OperatorError(what, self.file.znodes[path].where, mend, code=code)

    def _read(self, *paths: str) -> Iterator[Found | None]:
        for found in read(self.client, paths, acl=True):
            if not isinstance(found, Found) and found.code != Err.NO_NODE:
                raise found
            yield found if isinstance(found, Found) else None

    def _new_acl(self, found: Found) -> _Entries:
        """Return the file's ACL if the znode has another one, and otherwise no entries."""
        new = compared = self.file.acl_for(found.path)
        if new is None:
            return ()
        if any(acls.is_masked(entry.id.scheme, entry.id.id) for entry in found.acl):
            self._note("masked", found.path)
            compared = acls.redact(new)
        is_same = permissions(entries_of(found.acl)) == permissions(acls.parse(compared))
        return () if is_same else acls.parse(new)

    def _require(self, acl: _Entries, perm: int, path: str) -> None:
        if not self._access.allows(acl, perm):
            self._note("no_auth", path)

    def _check_acl(self, path: str, old: _Entries, new: _Entries) -> None:
        self._require(old, Perm.ADMIN, path)
        if not (self._access.allows(new, Perm.READ) and self._access.allows(new, Perm.ADMIN)):
            self._note("lockout", path)

    def _compare(self, path: str, found: Found | None) -> _Entries:
        """Compare a named znode. Return the ACL that it has when its children are created."""
        if found and found.stat.ephemeralOwner:
            what = f"{path} is ephemeral, and belongs to its client"
            raise self._refusal(path, what, "remove it from the file", "ephemeral_znode")
        data, acl = self.file.znodes[path].data, self.file.acl_for(path)
        old_data, old = (found.data, entries_of(found.acl)) if found else (None, [])
        if data is not None and data != (old_data or b""):
            self.changes.append(PlannedChange("data", path, old_data, data))
            self._require(old, Perm.WRITE, path)
        new = acls.parse(acl) if acl else ()
        if new and (found is None or self._new_acl(found)):
            self.changes.append(PlannedChange("acl", path, found and _shown(old), _shown(new)))
            self._check_acl(path, old, new)
        return old if found else new

    def _plan_creation(self, path: str, parents: dict[str, _Entries]) -> None:
        """`parents` has the ACL of each named znode so far, and gets the ACL of another parent."""
        if (parent := dirname(path)) not in parents:
            if (found := next(self._read(parent))) is None:
                mend = f"add the line `{parent}: {{}}`, or create that znode"
                raise self._refusal(path, f"the parent of {path} does not exist", mend, "no_node")
            parents[parent] = self._new_acl(found) or entries_of(found.acl)
        declared = self.file.acl_for(parent)
        final = acls.parse(declared) if declared else parents[parent]
        is_open = permissions(final).get(("world", "anyone")) == Perm.ALL
        default = self.config and DefaultAcls(self.config.default_acls).of(self.client.full(path))
        if not (is_open or default or self.file.acl_for(path)):
            what = f"{path} has no ACL in the file, so it could be more open than its parent"
            raise self._refusal(path, what, "give it an acl or a subtree_acl", "acl_required")
        self._require(parents[parent], Perm.CREATE, path)
        self.changes.append(PlannedChange("create", path))

    def _compare_quota(self, path: str, new: dict[str, int]) -> None:
        if self.client.full(path) != path:
            mend = "connect without a chroot, and write the full paths"
            raise self._refusal(path, "a quota is outside every chroot", mend, "usage")
        limits, usage = self._read(quota.limits_path(path), quota.stats_path(path))
        old = limits_in(limits.data) if limits and usage else {}
        if new.keys() & HARD_LIMITS and not (self.config and self.config.enforce_quota):
            self._note("not_enforced" if self.config else "enforcement_unknown", path)
        if old == new:
            return
        try:
            if limits is None:
                quotas.refuse_nested(self.client, path)
        except NotSent as error:
            mend = "remove one of the two quotas; see delquota in `zkd shell`"
            raise self._refusal(path, str(error), mend, "nested_quota") from None
        self.changes.append(PlannedChange("quota", path, old or None, new))
