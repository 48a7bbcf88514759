"""Reduces the plan of a restore to what one user may read and write, as client requests. Pure.

The leader checks ACLs, quotas and tenants only for the requests of clients, and only those are
audited. So the parts of a plan become creates, deletes, setData and setACL, each for the version
that the plan has seen. No request sets a version. The counters of sequential names are listed
apart, because a restored name would block its parent's next sequential create for ever.

A skipped znode has one of these reasons:

- ephemeral: it was ephemeral then, or is a present ephemeral znode that is in the way.
- omitted: `history.omit` has left out its value. If it is missing, its descendants stay missing.
- unreadable: it is closed to the user, then or now. Its descendants are neither listed nor written.
- unwritable: the user lacks a permission at that point of the restore. Data and ACL are restored
  together or not at all, unless the request names an operation.
- not_empty: it would be deleted, but a skipped child remains.
- type: it has another type now, and keeps it. Its data, ACL and children are restored.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final, NamedTuple

from zkd.base.jute.codec import Reader, buffer, int_, int_at, long, string, wrap_int
from zkd.base.jute.protocol import CreateMode, Op, Perm
from zkd.base.omitted import placeholder
from zkd.ops.restore.consequences import ZnodeChange
from zkd.ops.restore.live import CHANGE, CREATE, DELETE, Plan
from zkd.ops.restore.merging import is_same_znode
from zkd.storage.treefile.named import NamedNode, NamedRow, node_at
from zkd.storage.treefile.reader import RowSource
from zkd.tree import acl as acls
from zkd.tree import ephemeral, rewrite
from zkd.tree.paths import parent_and_name
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import AVERSION, CVERSION, CZXID, MZXID, VERSION, owner

SKIP: Final = "skip"
EPHEMERAL: Final = "ephemeral"
OMITTED: Final = "omitted"
HIDDEN_CHILDREN: Final = "hidden_children"
UNREADABLE: Final = "unreadable"
UNWRITABLE: Final = "unwritable"
NOT_EMPTY: Final = "not_empty"
OTHER_TYPE: Final = "type"
"""The reasons for SKIP. With OTHER_TYPE, only the type of the znode is not restored."""
UNDO_DATA: Final = "setData"
UNDO_ACL: Final = "setAcl"
UNDO_CREATE: Final = "create"
UNDOABLE: Final = (UNDO_DATA, UNDO_ACL, UNDO_CREATE)
"""The operations whose changes can be undone without other changes."""
COMPARED_MAX: Final = 10
"""The number of changed znodes whose present data a plan keeps. The other znodes get
placeholders."""
ANY_VERSION: Final = -1


@dataclass(frozen=True, slots=True)
class User:
    """The permissions of the user for whom a plan is reduced.

    `may` says whether an ACL grants permissions for a path. `may_read_past` says whether the user
    may read a past state of the znode that had this path and this ACL. `may_read_deleted` says the
    same of a deleted znode. It is None if the user sees no deleted znodes, not even their names.
    """

    may: Callable[[bytes | None, int, str], bool]
    may_read_past: Callable[[str, bytes | None], bool]
    may_read_deleted: Callable[[str, bytes | None], bool] | None

    def may_read(self, path: str, present: NamedNode | None, past: NamedNode | None) -> bool:
        """Whether the user may read what is at a path now, and what was there."""
        if present is not None and not self.may(present.acl, Perm.READ, path):
            return False
        if past is None:
            return True
        if present is not None and is_same_znode(present, past):
            is_unchanged = (past.stat[MZXID : MZXID + 8], past.acl) == (
                present.stat[MZXID : MZXID + 8], present.acl,
            )  # fmt: skip
            return is_unchanged or self.may_read_past(path, past.acl)
        return self.may_read_deleted is not None and self.may_read_deleted(path, past.acl)


class Step(NamedTuple):
    """What happens to one znode. `detail`: for CHANGE "data", "acl" or "both", for SKIP the
    reason."""

    verb: str
    path: str
    detail: str | None = None


class Write(NamedTuple):
    """One request of a client."""

    op: int
    body: bytes
    path: str


@dataclass(slots=True)
class UserPlan:
    """The part of a restore that one user may carry out, as client requests.

    `counters` are parts (zkd/tree/rewrite.py) that follow the writes. `seen` has the raw stat of
    each existing znode that is written. `changes` says what the writes do to each znode.
    """

    steps: list[Step] = field(default_factory=list)
    writes: list[Write] = field(default_factory=list)
    counters: list[bytes] = field(default_factory=list)
    seen: dict[str, bytes] = field(default_factory=dict)
    changes: list[ZnodeChange] = field(default_factory=list)

    def fingerprint(self, zxid: int) -> str:
        """Return a hash that two plans of a zxid share only if they take the same steps on the same
        versions of znodes. It depends on no value and no ACL, so the user cannot guess those from
        it."""
        written = [tuple(step) for step in self.steps if step.verb != SKIP]
        stats = self.seen.values()
        stamps = [stat[CZXID : MZXID + 8] + stat[AVERSION : AVERSION + 4] for stat in stats]
        return hashlib.sha256(repr((zxid, written, stamps)).encode()).hexdigest()[:32]


class Reducer:
    """Makes one `UserPlan`. `leaves` is for the comparison of the two trees, whose result then
    goes to `reduce`."""

    def __init__(
        self, user: User, present: RowSource, past: RowSource, settings: TreeSettings, top: str,
        *, only_missing: bool, op: str | None = None, overridden: Container[str] = (),
    ) -> None:  # fmt: skip
        """Prepare to reduce a restore of the subtree `top`. `op` is one of UNDOABLE, or None to
        undo all operations. The znodes in `overridden` are set or deleted in any version."""
        self._overridden = overridden
        self._op = op
        self._user = user
        self._present = present
        self._past = past
        self._settings = settings
        self._only_missing = only_missing
        self._plan = UserPlan()
        self._compared = 0
        self._listed = {parent_and_name(top)[0]}
        """The znodes whose children the user may know."""
        self._listed_then: set[str] = set()
        """The znodes whose deleted children the user may know."""
        self._with_hidden: set[str] = set()
        """The other znodes that have lost a child which does not return."""
        self._occupied: set[str] = set()
        """The znodes that keep a child."""
        self._acls: dict[str, bytes | None] = {}
        """The ACLs that the writes so far have set."""
        self._created: Counter[str] = Counter()
        """The number of created children of each znode that is created or gets a child."""

    def leaves(self, present: NamedRow | None, past: NamedRow | None) -> bool:
        """Whether to leave a znode unchanged, because the user may not read it or one of its
        ancestors."""
        row = present or past
        assert row is not None
        path = row.path
        parent = parent_and_name(path)[0]
        now, then = (None if row is None else row.node for row in (present, past))
        if parent in self._listed and self._user.may_read(path, now, then):
            self._listed.add(path)
            if then is not None and self._user.may_read_past(path, then.acl):
                self._listed_then.add(path)
            if now is not None and then is not None and self._has_other_type(now, then):
                self._skip(path, OTHER_TYPE)
            if self._op == UNDO_CREATE:
                return past is not None
            if self._op is not None:
                return present is None or past is None
            return self._only_missing and present is not None
        if parent in self._listed and now is not None:
            self._skip(path, UNREADABLE)
        elif parent in self._listed and self._user.may_read_deleted is not None:
            self._skip_deleted(path, UNREADABLE)
        if present is not None:
            self._occupied.add(parent)
        return True

    def reduce(self, plan: Plan, past_ephemerals: Iterable[str]) -> UserPlan:
        """The user's part of a plan. `past_ephemerals`: the ephemeral znodes of the past tree."""
        for path, group in groupby(plan.parts(), rewrite.path_of):
            parts = list(group)
            if parts[0][:1] == rewrite.CREATE:
                if self._op is None:  # `leaves` is not asked about missing ancestors
                    self._create(path)
            elif parts[0][:1] == rewrite.DELETE:
                self._delete(path)
            else:
                self._change(path, parts)
        for path in plan.omitted:
            if path in self._listed:  # `leaves` has not judged the descendants of a missing znode
                self._skip(path, OMITTED)
        for path in plan.ephemerals:
            self._skip(path, EPHEMERAL)
        for path in past_ephemerals if self._user.may_read_deleted and not self._op else ():
            if parent_and_name(path)[0] in self._listed and self._present.node(path) is None:
                self._skip_deleted(path, EPHEMERAL)
        self._plan.counters += self._counters()
        return self._plan

    def _skip_deleted(self, path: str, reason: str) -> None:
        """Report a deleted znode that does not return, by its parent if its name is hidden."""
        parent = parent_and_name(path)[0]
        if parent in self._listed_then:
            self._skip(path, reason)
        elif parent not in self._with_hidden:
            self._with_hidden.add(parent)
            self._skip(parent, HIDDEN_CHILDREN)

    def _create(self, path: str) -> None:
        parent = parent_and_name(path)[0]
        data, stat, acl = node = _node(self._past, path)
        if not self._parent_grants(path, Perm.CREATE):
            self._skip(path, UNWRITABLE)
            return
        op, tail = Op.CREATE, int_(0)
        if self._kind(stat) == ephemeral.CONTAINER:
            op, tail = Op.CREATE_CONTAINER, int_(CreateMode.CONTAINER)
        elif self._kind(stat) == ephemeral.TTL:
            ttl = long(ephemeral.ttl_ms(owner(stat)))
            op, tail = Op.CREATE_TTL, int_(CreateMode.PERSISTENT_WITH_TTL) + ttl
        body = string(path) + buffer(data) + acls.expand(acl) + tail
        self._add(Step(CREATE, path), [Write(op, body, path)], None, node)
        self._acls[path] = acl
        self._created.update({parent: 1, path: 0})

    def _delete(self, path: str) -> None:
        node = _node(self._present, path)
        if path not in self._occupied and self._parent_grants(path, Perm.DELETE):
            body = string(path) + self._version(path, node.stat)
            self._add(Step(DELETE, path), [Write(Op.DELETE, body, path)], node, None)
            return
        self._skip(path, NOT_EMPTY if path in self._occupied else UNWRITABLE)
        self._occupied.add(parent_and_name(path)[0])

    def _change(self, path: str, parts: list[bytes]) -> None:
        """Add the writes for a znode that exists in both trees.

        Data and ACL are restored together or not at all, because the ACL protects the data. The
        undo of one operation restores only one of them.
        """
        data, stat, acl = node = _node(self._present, path)
        if self._op is not None:
            kind = rewrite.SET_DATA if self._op == UNDO_DATA else rewrite.SET_ACL
            parts = [part for part in parts if part[:1] == kind][-1:]
        aversion, writes = int_at(stat, AVERSION), []
        for part in parts:
            if part[:1] == rewrite.SET_DATA and _value(part) != data:
                is_allowed, data = self._user.may(acl, Perm.WRITE, path), _value(part)
                body = string(path) + buffer(data) + self._version(path, stat)
                writes.append(Write(Op.SET_DATA, body, path))
            elif part[:1] == rewrite.SET_ACL and _value(part) != acl:
                is_allowed, acl = self._user.may(acl, Perm.ADMIN, path), _value(part)
                body = string(path) + acls.expand(acl) + int_(aversion)
                writes.append(Write(Op.SET_ACL, body, path))
                aversion = wrap_int(aversion + 1)
            else:
                continue
            if not is_allowed:
                self._skip(path, UNWRITABLE)
                return
        if ops := {write.op for write in writes}:
            detail = "both" if len(ops) > 1 else "data" if Op.SET_DATA in ops else "acl"
            self._add(Step(CHANGE, path, detail), writes, node, NamedNode(data, stat, acl))
            self._acls[path] = acl

    def _version(self, path: str, stat: bytes) -> bytes:
        return int_(ANY_VERSION if path in self._overridden else int_at(stat, VERSION))

    def _counters(self) -> Iterator[bytes]:
        """Yield a part for each sequence counter that would stay below its past value after the
        creates. A container without children keeps its counter, because the server removes a used
        container that is empty."""
        for path, created in self._created.items():
            stat, now = _node(self._past, path).stat, node_at(self._present, path)
            reached = wrap_int(created + (0 if now is None else int_at(now.stat, CVERSION)))
            is_unused = not created and self._kind(stat) == ephemeral.CONTAINER
            if rewrite.is_ahead(int_at(stat, CVERSION), reached) and not is_unused:
                yield rewrite.set_counter(path, int_at(stat, CVERSION))

    def _parent_grants(self, path: str, perms: int) -> bool:
        """Whether the parent can have children after the writes so far, and grants `perms`."""
        parent = parent_and_name(path)[0]
        if parent not in self._acls:
            node = node_at(self._present, parent)
            if node is None or self._kind(node.stat) == ephemeral.NORMAL:
                return False
            self._acls[parent] = node.acl
        return self._user.may(self._acls[parent], perms, path)

    def _has_other_type(self, now: NamedNode, then: NamedNode) -> bool:
        is_whole = not self._only_missing and self._op is None
        is_compared = is_whole and self._kind(now.stat) != ephemeral.NORMAL
        return is_compared and owner(now.stat) != owner(then.stat)

    def _kind(self, stat: bytes) -> int:
        return ephemeral.kind(owner(stat), self._settings)

    def _add(
        self, step: Step, writes: list[Write], before: NamedNode | None, after: NamedNode | None
    ) -> None:
        self._plan.steps.append(step)
        self._plan.writes += writes
        if before is not None and after is not None and self._compared < COMPARED_MAX:
            self._compared += 1
        elif before is not None and before.data:  # the size of a plan does not bound this data
            if after is not None and after.data == before.data:
                after = after._replace(data=placeholder(len(before.data)))
            before = before._replace(data=placeholder(len(before.data)))
        self._plan.changes.append(ZnodeChange(step.path, before, after))
        if before is not None:
            self._plan.seen[step.path] = before.stat

    def _skip(self, path: str, reason: str) -> None:
        self._plan.steps.append(Step(SKIP, path, reason))


def _node(tree: RowSource, path: str) -> NamedNode:
    node = node_at(tree, path)
    assert node is not None, "a plan names only znodes of its trees"
    return node


def _value(part: bytes) -> bytes | None:
    """The data of a SET_DATA, or the ACL of a SET_ACL."""
    reader = Reader(part, 1)
    reader.skip()
    return reader.buffer()
