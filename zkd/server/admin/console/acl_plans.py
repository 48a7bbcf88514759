"""Plans one edit of all ACLs in a subtree. Pure.

A subtree has many znodes and usually few different ACLs, so each ACL is edited and compared once.

A znode is skipped if it is closed to the caller (`unreadable`, with its descendants), if it does
not grant ADMIN (`no_admin`), if its ACL would be `empty` or `too_long`, or if it keeps an entry
that the server would refuse (`invalid`). The mode `remove` drops an entry that has no permission
left.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from zkd.base.jute.protocol import Perm
from zkd.ops.restore.consequences import Gain, gains
from zkd.server.admin.console.acl_edits import DIGEST
from zkd.tree import acl as acls
from zkd.tree.acl import AclEntry
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.errors import ClientRefusal, TooLong

ADD: Final = "add"
REMOVE: Final = "remove"
REPLACE: Final = "replace"
MODES: Final = (ADD, REMOVE, REPLACE)
UNREADABLE: Final = "unreadable"
NO_ADMIN: Final = "no_admin"
EMPTY: Final = "empty"
TOO_LONG: Final = "too_long"
INVALID: Final = "invalid"
"""The reasons for which a znode is skipped."""
KEPT: Final = (Perm.READ, Perm.ADMIN)
"""A caller who loses one of these permissions is locked out."""

Acl = bytes | None
_Key = tuple[str | None, str | None]


@dataclass(frozen=True, slots=True)
class Edit:
    """`mode`: one of MODES. ADD gives the permissions of `entries` to their identities, and REMOVE
    takes them away. For REMOVE, a digest ID without a hash means every password of that user."""

    mode: str
    entries: Sequence[AclEntry]

    def applied(self, old: Sequence[AclEntry]) -> list[AclEntry]:
        """The entries of an ACL after the edit."""
        if self.mode == REPLACE:
            return list(self.entries)
        given = _by_identity(self.entries)
        return _added(old, given) if self.mode == ADD else _removed(old, given)


def _by_identity(entries: Iterable[AclEntry]) -> dict[_Key, int]:
    perms_of: dict[_Key, int] = {}
    for perms, scheme, id_ in entries:
        perms_of[scheme, id_] = perms_of.get((scheme, id_), 0) | perms
    return perms_of


def _added(old: Sequence[AclEntry], given: dict[_Key, int]) -> list[AclEntry]:
    had = _by_identity(old)
    lacking = {key: perms for key, perms in given.items() if perms & ~had.get(key, 0)}
    kept = [(perms | lacking.pop((scheme, id_), 0), scheme, id_) for perms, scheme, id_ in old]
    return [*kept, *((perms, *key) for key, perms in lacking.items())]


def _removed(old: Sequence[AclEntry], given: dict[_Key, int]) -> list[AclEntry]:
    kept = []
    for perms, scheme, id_ in old:
        taken = given.get((scheme, id_), 0)
        if scheme == DIGEST and id_ is not None:
            taken |= given.get((scheme, id_.partition(":")[0]), 0)
        if perms & ~taken or not taken:
            kept.append((perms & ~taken, scheme, id_))
    return kept


class AclStep(NamedTuple):
    """The stored ACL of a znode before and after its write."""

    path: str
    old: Acl
    new: Acl


@dataclass(slots=True)
class AclPlan:
    """`skipped`: paths by reason. `locked_out`: the paths at which the caller loses one of KEPT.
    `size`: the bytes of the different new ACLs."""

    steps: list[AclStep] = field(default_factory=list)
    unchanged: int = 0
    skipped: dict[str, list[str]] = field(default_factory=dict)
    locked_out: list[str] = field(default_factory=list)
    size: int = 0

    def levels(self) -> list[list[AclStep]]:
        """The steps by depth, the deepest first. A caller who loses READ then still finds every
        znode that remains to be changed."""
        by_depth: dict[int, list[AclStep]] = {}
        for step in self.steps:
            by_depth.setdefault(step.path.rstrip("/").count("/"), []).append(step)
        return [by_depth[depth] for depth in sorted(by_depth, reverse=True)]

    def gains_and_losses(self) -> tuple[Counter[Gain], Counter[Gain]]:
        """At how many znodes each identity gains permissions, and loses permissions."""
        gained: Counter[Gain] = Counter()
        lost: Counter[Gain] = Counter()
        for (old, new), znodes in Counter(step[1:] for step in self.steps).items():
            gained.update(dict.fromkeys(gains(old, new), znodes))
            lost.update(dict.fromkeys(gains(new, old), znodes))
        return gained, lost


def fingerprint(steps: Iterable[AclStep]) -> str:
    """A text that is equal for plans that turn the same ACLs into the same ACLs. Locks and other
    znodes may therefore come and go between a plan and its writes."""
    digest = hashlib.sha256()
    for old, new in sorted({(acls.expand(step.old), acls.expand(step.new)) for step in steps}):
        digest.update(old + new)
    return digest.hexdigest()[:32]


@dataclass
class Planner:
    """Makes one plan. `may`: whether an ACL grants the caller a permission for a path. `stored`:
    the form in which the leader stores entries; it raises ClientRefusal as `acl.fix_up` does."""

    edit: Edit
    defaults: DefaultAcls
    may: Callable[[Acl, int, str], bool]
    stored: Callable[[list[AclEntry]], Acl]
    plan: AclPlan = field(default_factory=AclPlan)
    _results: dict[tuple[Acl, Acl], Acl | str] = field(default_factory=dict)
    """By old ACL and default ACL: the new ACL, or the reason to skip the znode."""
    _shared: dict[Acl, Acl] = field(default_factory=dict)

    def add(self, path: str, old: Acl) -> None:
        """Plan the edit of a znode that the caller may read."""
        default = self.defaults.of(path)
        key = old, default.acl if default else None
        if key not in self._results:
            self._results[key] = self._result(*key)
        new = self._results[key]
        if new == old:
            self.plan.unchanged += 1
        elif not self.may(old, Perm.ADMIN, path):
            self.skip(path, NO_ADMIN)
        elif isinstance(new, str):
            self.skip(path, new)
        else:
            self.plan.steps.append(AclStep(path, old, new))
            if not all(self.may(new, perm, path) for perm in KEPT):
                self.plan.locked_out.append(path)

    def skip(self, path: str, reason: str) -> None:
        """Leave a znode as it is."""
        self.plan.skipped.setdefault(reason, []).append(path)

    def _result(self, old: Acl, default: Acl) -> Acl | str:
        before = acls.parse(old) or acls.parse(None)  # an empty ACL admits everybody
        after = self.edit.applied(before)
        if self.edit.mode != REPLACE and tuple(after) == before:
            return old
        if not after:
            return EMPTY
        try:
            is_open = set(after) == set(acls.parse(None))
            new = self.stored(list(acls.parse(default)) if is_open else after)
        except TooLong:
            return TOO_LONG
        except ClientRefusal as error:
            if type(error) is not ClientRefusal:
                raise
            return INVALID
        if new not in self._shared:
            self.plan.size += len(new or b"")
        return self._shared.setdefault(new, new)
