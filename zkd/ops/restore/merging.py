"""Decides what one znode becomes when an action is undone, as a three-way merge does. Pure.

A step is what the action did to the znode. The steps are taken back from the present state, the
last one first, and this is done twice: once keeping what other clients have done, and once
overriding it. The two results differ only if there is a conflict. Data and ACL are merged apart.
None stands for a znode that does not exist.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from zkd.base.jute.changes import TxnChange
from zkd.base.jute.codec import int_, int_at, long_at, wrap_int
from zkd.base.jute.names import CREATES
from zkd.base.jute.protocol import Op
from zkd.base.omitted import is_omitted, size_of
from zkd.storage.snapshots.difference import is_same_write
from zkd.storage.treefile.named import NamedNode
from zkd.tree import acl as acls
from zkd.tree import ephemeral
from zkd.tree import stat as stats
from zkd.tree.rewrite import is_ahead
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import AVERSION, CVERSION, CZXID, MZXID, VERSION

CHILD_CREATED: Final = -1000
BELOW: Final = -1001
"""The types of an `Event` that no transaction has: a child was created, and the action writes below
the znode."""
STEPS_MAX: Final = 8
"""If other clients interrupt the action on a znode more often, only its first step and its last
steps are kept. The missing steps appear as a conflict."""

DATA: Final = 1
ACL: Final = 2
"""The two parts of a znode, as bits."""

State = NamedNode | None


class Event(NamedTuple):
    """Something that happened to a znode during the action. `number` is the stored owner of a
    created znode, the new version, or the counter after CHILD_CREATED."""

    is_own: bool
    type: int
    zxid: int
    time_ms: int = 0
    data: bytes | None = None
    acl: bytes | None = None
    number: int = 0

    @classmethod
    def of(cls, change: TxnChange, *, is_own: bool) -> Event:
        number = change.version or 0
        if change.ephemeral:
            number = change.header.session
        elif change.type == Op.CREATE_CONTAINER:
            number = ephemeral.CONTAINER_OWNER
        elif change.type == Op.CREATE_TTL:
            number = ephemeral.ttl_owner(getattr(change.record, "ttl", 0) & ephemeral.MAX_TTL_MS)
        entries = [(entry.perms, entry.id.scheme, entry.id.id) for entry in change.acl or ()]
        acl = None if change.acl is None else acls.compact(acls.encode(entries))
        return cls(is_own, change.type, change.zxid, change.time_ms, change.data, acl, number)

    def applied(self, node: State) -> State:
        """Return the state of the znode after this event."""
        size = size_of(self.data)
        if self.type in CREATES:
            stat = stats.of_new(self.zxid, self.time_ms, self.number, size)
            return NamedNode(self.data, stat, self.acl)
        if node is None or self.type in (Op.DELETE, Op.DELETE_CONTAINER):
            return None
        if self.type == Op.SET_DATA:
            stat = stats.with_data(node.stat, self.zxid, self.time_ms, self.number, size)
            return NamedNode(self.data, stat, node.acl)
        if self.type == Op.SET_ACL:
            return NamedNode(node.data, _with_number(node.stat, AVERSION, self.number), self.acl)
        return node


class ActionStep(NamedTuple):
    """Writes of the action that no other client has interrupted. `zxid` is the first one's.

    Without `is_own`, the step is another client's or the server's deletion of a parent that the
    action had emptied. Such a step is taken back only for the sake of children that return.
    """

    before: State
    after: State
    zxid: int
    is_own: bool = True


@dataclass(slots=True)
class Trace:
    """What the action did to a znode, and below it.

    `known` has the states that the action met, each with a zxid at which the znode had that state.
    `as_parent` is the state at the end of the action, if the action has written below that znode.
    `counter` is the sequence counter that keeps new names apart from the restored children.
    """

    steps: list[ActionStep] = field(default_factory=list)
    known: list[tuple[int, NamedNode]] = field(default_factory=list)
    as_parent: State = None
    counter: int = 0

    @classmethod
    def of(cls, node: State, events: Iterable[Event]) -> Trace:
        """Follow a znode from its state before the action."""
        trace = cls(counter=int_at(node.stat, CVERSION) if node else 0)
        steps, has_own_state, is_parent, zxid = trace.steps, False, False, 0
        for event in events:
            after, zxid = event.applied(node), event.zxid
            if event.type == CHILD_CREATED:
                trace.raise_counter(trace.counter + 1 if event.number == -1 else event.number)
            elif event.type == BELOW:
                is_parent = node is not None
                if node is not None and not trace.known:
                    trace.known.append((max(zxid - 1, long_at(node.stat, CZXID)), node))
            elif event.is_own and has_own_state:
                steps[-1] = steps[-1]._replace(after=after)
            elif (has_own_state := event.is_own) or (is_parent and after is None):
                steps.append(ActionStep(node, after, zxid, event.is_own))
                del steps[1 : 1 - STEPS_MAX]
            node, is_parent = after, is_parent and after is not None
        met = [(step.zxid - 1, step.before) for step in steps if step.before is not None]
        if is_parent and node is not None:
            trace.as_parent = node
            met.append((zxid, node))
        trace.known = sorted(trace.known + met, key=lambda pair: pair[0])
        return trace

    def steps_until(self, now: State, *, has_children: bool) -> list[ActionStep]:
        """The steps to take back from the present state. `has_children`: a descendant that the
        action has deleted is to exist."""
        if not has_children:
            return [step for step in self.steps if step.is_own]
        if self.as_parent is None or (now and is_same_znode(now, self.as_parent)):
            return self.steps
        return [*self.steps, ActionStep(self.as_parent, None, 0, is_own=False)]

    def raise_counter(self, counter: int) -> None:
        if is_ahead(counter, self.counter):
            self.counter = wrap_int(counter)


class Merged(NamedTuple):
    """The states that keep and that override what other clients have done since the action."""

    newer: State
    older: State

    @property
    def is_conflict(self) -> bool:
        return not is_same_content(self.newer, self.older)


def merge(
    steps: Sequence[ActionStep],
    now: State,
    settings: TreeSettings,
    *,
    is_parent: bool,
    restored: int = 0,
) -> Merged:
    """Take back the steps of a znode whose present state is `now`. An ephemeral znode counts as
    missing, because only its client can write it. `is_parent`: the znode has or had children.
    `restored`: the parts that an undo has written. Such a copy counts as its original."""
    newer = older = lasting(now, settings)
    for step in reversed(steps):
        before, after = lasting(step.before, settings), lasting(step.after, settings)
        newer = _taken_back(before, after, newer, restored, is_parent=is_parent, overrides=False)
        older = _taken_back(before, after, older, restored, is_parent=is_parent, overrides=True)
    return Merged(newer, older)


def lasting(node: State, settings: TreeSettings) -> State:
    """Return the znode unless it is ephemeral."""
    is_ephemeral = node and ephemeral.kind(stats.owner(node.stat), settings) == ephemeral.NORMAL
    return None if is_ephemeral else node


def is_same_content(one: State, other: State) -> bool:
    """Whether two states have the same data and ACL, or are both missing."""
    if one is None or other is None:
        return one is other
    return _has_same_data(one, other) and one.acl == other.acl


def is_same_znode(one: NamedNode, other: NamedNode) -> bool:
    """Whether two states belong to the same creation of a znode."""
    return one.stat[CZXID:MZXID] == other.stat[CZXID:MZXID]


def with_children(node: NamedNode, counter: int, children: int) -> NamedNode:
    """Return the state with this number of children, and with at least this sequence counter."""
    own = int_at(node.stat, CVERSION)
    stat = _with_number(node.stat, CVERSION, counter if is_ahead(counter, own) else own)
    return node._replace(stat=_with_number(stat, stats.NUM_CHILDREN, children))


def with_parts(node: State, other: NamedNode, parts: int) -> State:
    """Return a state with the DATA, the ACL or both of another state."""
    if node is None or not parts:
        return other if parts else node
    of_data, of_acl = other if parts & DATA else node, other if parts & ACL else node
    stat = _with_number(of_data.stat, AVERSION, int_at(of_acl.stat, AVERSION))
    return NamedNode(of_data.data, stat, of_acl.acl)


def ephemeral_victims(steps: Sequence[ActionStep], settings: TreeSettings) -> list[NamedNode]:
    """Return the ephemeral znodes that the steps have changed or deleted."""
    met = (step.before for step in steps if not is_same_content(step.before, step.after))
    return [node for node in met if node is not None and lasting(node, settings) is None]


def _taken_back(
    before: State, after: State, now: State, restored: int, *, is_parent: bool, overrides: bool
) -> State:
    has_its_data = has_its_acl = False
    if now and after:
        has_its_data = is_same_write(now.stat, after.stat)
        has_its_data |= bool(restored & DATA) and _has_same_data(now, after)
        has_its_acl = _is_same_acl_write(now, after)
        has_its_acl |= bool(restored & ACL) and now.acl == after.acl
    if before is None:
        return None if after and (overrides or (has_its_data and has_its_acl)) else now
    if after is None:
        return before if now is None or overrides or (is_parent and _is_blank(now)) else now
    if now is None:
        return before if overrides and not is_same_content(before, after) else None
    takes_data = has_its_data or (overrides and not _has_same_data(before, after))
    takes_acl = has_its_acl or (overrides and before.acl != after.acl)
    takes_data &= not (is_omitted(before.data) and is_same_write(before.stat, now.stat))
    return with_parts(now, before, DATA * takes_data | ACL * takes_acl)


def _is_same_acl_write(one: NamedNode, other: NamedNode) -> bool:
    return is_same_znode(one, other) and int_at(one.stat, AVERSION) == int_at(other.stat, AVERSION)


def _has_same_data(one: NamedNode, other: NamedNode) -> bool:
    if is_omitted(one.data) or is_omitted(other.data):
        return is_same_write(one.stat, other.stat)
    return (one.data or b"") == (other.data or b"")


def _is_blank(node: NamedNode) -> bool:
    """Whether a znode was created empty and not changed since, as clients create a parent."""
    return not (node.data or int_at(node.stat, VERSION) or int_at(node.stat, AVERSION))


def _with_number(stat: bytes, at: int, number: int) -> bytes:
    return stat[:at] + int_(number) + stat[at + 4 :]
