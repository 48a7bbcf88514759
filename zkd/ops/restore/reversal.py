"""Turns an action into two small trees: its znodes as they are, and as they are to be.

Both trees have only the znodes that the action has written, and their ancestors. Their difference
(zkd/storage/snapshots/difference.py) is the undo, so the work follows the size of the action and
not that of the subtree. The trees and the action's events are kept in a temporary file.
"""

from __future__ import annotations

import posixpath
import tempfile
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from itertools import count, groupby
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.changes import TxnChange, named_znodes
from zkd.base.jute.names import CREATES
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.archive import scanning
from zkd.ops.archive.segment import zxid_of
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.restore import merging
from zkd.ops.restore.actions import Action
from zkd.ops.restore.marks import UndoMark
from zkd.ops.restore.merging import (
    ACL,
    BELOW,
    CHILD_CREATED,
    DATA,
    ActionStep,
    Event,
    Merged,
    State,
    Trace,
)
from zkd.ops.restore.remains import EPHEMERAL, NEWER, NOT_EMPTY, OTHER_TYPE, LostEphemeral, Remains
from zkd.ops.restore.runs import CREATE, DELETE
from zkd.ops.restore.sequel import Conflict, ConflictChoices, Later, Sequel
from zkd.plugins.trees import CurrentTree
from zkd.storage import database
from zkd.storage.treefile.named import NamedNode, node_at
from zkd.storage.treefile.reader import Node, Row, RowSource, first_rows
from zkd.storage.treefile.schema import join, split
from zkd.tree.paths import ROOT, is_below, parent_and_name, upwards
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import num_children, owner

CHECK_EVERY: Final = 1000
"""The number of transactions or znodes between two calls of `check`."""
_EVENTS: Final = "CREATE TABLE event (parent, name, is_own, type, zxid, time, data, acl, number)"
_GAP: Final = "the action may have begun before the part of the history that was searched"
_LATER_GAP: Final = "the history has a gap after the action, which may hide an undo or a deletion"


class PartOfMulti(OperatorError):
    """A multi of the action also writes outside the requested subtree. `top` is above all of its
    writes."""

    code = "part_of_multi"

    def __init__(self, zxid: int, path: str, top: str) -> None:
        what = (
            f"the multi at {zxid:#x} also writes outside this path, and is undone only as a whole"
        )
        super().__init__(what, path)
        self.top = top


class ScratchTree:
    """Some znodes in a table, as a `RowSource`."""

    def __init__(self, db: apsw.Connection, table: str) -> None:
        self._db, self._table = db, table
        db.execute(f"DROP TABLE IF EXISTS {table}")
        db.execute(f"CREATE TABLE {table}(parent, name, data, stat, acl, UNIQUE (parent, name))")

    def put(self, path: str, node: State) -> None:
        if node is not None:
            sql = f"INSERT INTO {self._table} VALUES (?, ?, ?, ?, ?)"
            self._db.execute(sql, (*split(path), *node))

    def node(self, path: str) -> Node | None:
        sql = f"SELECT data, stat, acl FROM {self._table} WHERE parent = ? AND name = ?"
        rows: Any = self._db.execute(sql, split(path)).fetchall()
        return rows[0] if rows else None

    def scan(self, after: tuple[str, str], limit: int) -> list[Row]:
        sql = f"SELECT * FROM {self._table} WHERE (parent, name) > (?, ?) ORDER BY parent, name"
        with closing(self._db.execute(sql, after)) as cursor:
            rows: Any = cursor
            return first_rows(rows, limit)


@dataclass(slots=True)
class Merge:
    """The undo of an action against one state of the server. `now` and `wanted` differ only at
    and below `top`. `newer` and `older` have the two states of each znode in `conflicts`.
    `refills_parents`: a deleted znode returns with children. `undone` is the last undo, if the
    whole action was undone before. The trees are valid until the next merge."""

    top: str
    now: ScratchTree
    wanted: ScratchTree
    newer: ScratchTree
    older: ScratchTree
    undone: UndoMark | None
    conflicts: dict[str, Conflict] = field(default_factory=dict)
    remains: Remains = field(default_factory=Remains)
    refills_parents: bool = False


@contextmanager
def opened(
    timeline: ServerTimeline,
    action: Action,
    past: RowSource,
    after: int,
    server: Config,
    check: Callable[[], None] = lambda: None,
) -> Iterator[Reversal]:
    """Read an action. `past` is the tree at the zxid `after`, just before it. `check` may raise to
    end the work. Raises OperatorError."""
    with (
        tempfile.TemporaryDirectory(prefix="zkd-") as folder,
        database.writing(apsw.Connection(str(Path(folder) / "undo"))) as db,
    ):
        try:
            db.pragma("journal_mode", "off")
            db.pragma("synchronous", "off")
            db.execute(f"BEGIN; {_EVENTS}")
            events = _events(timeline, action, after, check)
            rows = ((*split(path), *event) for path, event in events)
            db.executemany("INSERT INTO event VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", rows)
            db.execute("CREATE INDEX by_path ON event (parent DESC, name DESC, zxid)")
            yield Reversal(
                db, action, past, tree_settings(server), check, Sequel(server, action, check)
            )
        except apsw.Error as error:
            if not database.is_full(error):
                raise
            mend = "set TMPDIR to use another directory"
            raise OperatorError("the disk is full", folder, mend, code="disk_full") from error


def _events(
    timeline: ServerTimeline, action: Action, after: int, check: Callable[[], None]
) -> Iterator[tuple[str, Event]]:
    """Yield what the action did, and then what others did meanwhile to its znodes and their
    ancestors. Raises PartOfMulti."""
    paths: set[str] = set()
    numbers = count()

    def read(is_wanted: Callable[[bytes], bool]) -> Iterator[tuple[str, Event]]:
        def checked(body: bytes) -> bool:
            if next(numbers) % CHECK_EVERY == 0:
                check()
            return is_wanted(body)

        written = scanning.transactions(timeline, action.path, after, action.newest.zxid, checked)
        return _events_of(timeline, action, written)

    def interferes(body: bytes) -> bool:
        return zxid_of(body) not in action.zxids and any(
            path in paths or (op in CREATES and parent_and_name(path)[0] in paths)
            for op, path in named_znodes(body)
        )

    for path, event in read(lambda body: zxid_of(body) in action.zxids):
        paths.add(path)
        yield path, event
    yield from read(interferes)


def _events_of(
    timeline: ServerTimeline, action: Action, transactions: Iterable[list[TxnChange]]
) -> Iterator[tuple[str, Event]]:
    last_parent = None
    for writes in transactions:
        zxid, is_own = writes[0].zxid, writes[0].zxid in action.zxids
        outside = _changed_outside(writes, action.path) if is_own else {}
        if not all(_releases_ephemeral(timeline, change) for change in outside.values()):
            raise PartOfMulti(zxid, action.path, posixpath.commonpath([action.path, *outside]))
        for change in writes:
            if not is_below(change.path, action.path):
                continue
            parent = parent_and_name(change.path)[0]
            if is_own and parent != last_parent:
                last_parent = parent
                yield from ((above, Event(True, BELOW, zxid)) for above in upwards(parent))
            yield change.path, Event.of(change, is_own=is_own)
            if change.type in CREATES:
                counter = getattr(change.record, "parentCVersion", -1)
                yield parent, Event(False, CHILD_CREATED, zxid, number=counter)


def _changed_outside(writes: list[TxnChange], top: str) -> dict[str, TxnChange]:
    """The first change of each znode outside a subtree that a transaction leaves changed. An
    ephemeral that it creates belongs to its session, and stays."""
    changed: dict[str, TxnChange] = {}
    for change in writes:
        if not (is_below(change.path, top) or change.ephemeral):
            first = changed.setdefault(change.path, change)
            if (first.op, change.op) == (CREATE, DELETE):
                del changed[change.path]
    return changed


def _releases_ephemeral(timeline: ServerTimeline, change: TxnChange) -> bool:
    """Whether the history shows that a change deletes an ephemeral of its own session."""
    steps = scanning.backwards(timeline, change.path, 0, change.zxid - 1)
    earlier = (one for changes, _ in steps for one in changes) if change.op == DELETE else iter(())
    creation = next((one for one in earlier if one.op == CREATE), None)
    return creation is not None and creation.ephemeral and creation.session == change.session


@dataclass(eq=False)
class Reversal:
    """An action that was read, and can be merged with the present tree any number of times."""

    _db: apsw.Connection
    action: Action
    _past: RowSource
    _settings: TreeSettings
    _check: Callable[[], None]
    _sequel: Sequel

    def traces(self) -> Iterator[tuple[str, Trace]]:
        """Yield the znodes of the action and their ancestors, each znode before its parent."""
        sql = "SELECT * FROM event ORDER BY parent DESC, name DESC, zxid, rowid"
        rows: Any = self._db.execute(sql)
        for number, (key, events) in enumerate(groupby(rows, lambda row: row[:2])):
            if number % CHECK_EVERY == 0:
                self._check()
            path = join(*key)
            trace = Trace.of(node_at(self._past, path), (Event(*row[2:]) for row in events))
            if trace.steps or trace.known:
                yield path, trace

    def merge(
        self, present: CurrentTree, choices: ConflictChoices, only: Container[str] | None = None
    ) -> Merge:
        """Decide every znode. With `only`, all other znodes stay as they are. If the action was
        undone before, only new choices have an effect. Raises OperatorError."""
        self._sequel.read_until(present.zxid)
        action = self._sequel.action
        made = {mark.choices for mark in action.undos if mark.is_finished}
        choices = ConflictChoices() if action.undone and choices.digest in made else choices
        trees = (ScratchTree(self._db, name) for name in ("now", "wanted", "newer", "older"))
        now, wanted, newer, older = trees
        result = Merge(action.path, now, wanted, newer, older, action.undone)
        gap = _LATER_GAP if self._sequel.has_gap else None
        result.remains.gap = action.unknown or (gap if action.is_complete else _GAP)
        merger = _Merger(result, present, self._settings, choices.deciding(), self._sequel)
        own_sessions = {run.newest.header.session for run in action.runs}
        for path, trace in self.traces():
            if only is not None and path not in only:
                trace.steps, trace.as_parent = [], None
            merger.add(path, trace, own_sessions)
        result.conflicts = dict(sorted(result.conflicts.items()))
        result.remains.kept = dict(sorted(result.remains.kept.items()))
        return result


class _Merger:
    """Fills a `Merge` with znodes, each of which comes before its parent."""

    def __init__(
        self,
        result: Merge,
        present: CurrentTree,
        settings: TreeSettings,
        takes_older: Callable[[Conflict], bool],
        sequel: Sequel,
    ) -> None:
        self._sequel = sequel
        self._result = result
        self._kept = result.remains.kept
        self._present = present
        self._settings = settings
        self._takes_older = takes_older
        self._growth: Counter[str] = Counter()
        """By parent, the number of children that the undo adds."""
        self._needed: set[str] = set()
        """The ancestors of the deleted znodes that return, or that their clients must create."""
        self._last_parent = ROOT, True

    def add(self, path: str, trace: Trace, own_sessions: Container[int]) -> None:
        result, found = self._result, node_at(self._present, path)
        now = merging.lasting(found, self._settings)
        is_needed = path in self._needed
        steps = trace.steps_until(found, has_children=is_needed)
        is_lost = self._note_victims(path, steps, found, own_sessions)
        later = self._sequel.of(path)
        is_lost = is_lost and self._sequel.removed_above(path) is None
        steps = [] if later.settled == DATA | ACL else steps
        is_parent = bool(trace.counter or (now and num_children(now.stat)))
        merged = self._merged(steps, found, later, is_parent=is_parent)
        wanted = self._chosen(path, merged, found, is_needed=is_needed)
        children = self._growth.pop(path, 0) + (num_children(now.stat) if now else 0)
        if wanted is None and children:
            wanted = now or self._parent_for_children(path, trace)
            if now is not None:
                self._kept.setdefault(path, NOT_EMPTY)
        if wanted is not None:
            result.refills_parents |= now is None and children > 0
            wanted = merging.with_children(wanted, trace.counter * (is_needed or not now), children)
            if trace.known:
                result.remains.compare_acls(path, trace.known[0][1].acl, wanted.acl)
            earlier = merging.lasting(steps[0].before, self._settings) if steps else None
            if now and earlier and owner(now.stat) != owner(earlier.stat):
                self._kept.setdefault(path, OTHER_TYPE)
        parent = parent_and_name(path)[0]
        self._needed.discard(path)
        was_deleted = not now or any(step.after is None for step in steps)
        is_finished = result.undone is not None and not later.is_reopened
        is_new = not is_finished and (is_lost or (wanted and was_deleted))
        if is_new or (wanted and (is_needed or not now)):
            self._needed.add(parent)
        if (now is None) != (wanted is None):
            self._growth[parent] += 1 if now is None else -1
        if not (is_below(path, result.top) or merging.is_same_content(now, wanted)):
            result.top = path
        result.now.put(path, now)
        result.wanted.put(path, wanted)

    def _merged(
        self, steps: list[ActionStep], found: State, later: Later, *, is_parent: bool
    ) -> Merged:
        """Take back the steps, as far as earlier runs of the undo have left that open."""
        now = merging.lasting(found, self._settings)
        is_filling = later.is_blank and later.undone and steps and steps[-1].after is None
        newer, older = merging.merge(
            steps,
            None if is_filling else found,
            self._settings,
            is_parent=is_parent,
            restored=later.restored,
        )
        fixed = 0 if later.is_reopened else later.unchangeable(older)
        if now is None:
            return Merged(None, None) if fixed == DATA | ACL else Merged(newer, older)
        newer = merging.with_parts(newer, now, fixed | later.unfillable)
        return Merged(newer, merging.with_parts(older, now, fixed))

    def _chosen(self, path: str, merged: Merged, found: State, *, is_needed: bool) -> State:
        """The state of a znode by itself. `is_needed`: a descendant is to exist."""
        result, now = self._result, merging.lasting(found, self._settings)
        if now is None and merged.older and (found or not self._may_be_created(path)):
            self._kept[path] = EPHEMERAL
            return None
        later, cause = self._sequel.of(path), path
        if now is None and merged.newer and not is_needed:
            deleted = path if later.is_deleted else self._sequel.removed_above(path)
            merged, cause = (merged._replace(newer=None), deleted) if deleted else (merged, path)
        is_cut = later.is_blank and result.undone and later.undone_at > result.undone.zxid
        is_open = later.is_reopened or is_needed or is_cut
        is_frozen = result.undone is not None and not is_open
        newer = now if is_frozen or merging.is_same_content(now, merged.newer) else merged.newer
        if not merged.is_conflict:
            return newer
        conflict = self._sequel.conflict(path, cause)
        result.conflicts[path] = conflict = conflict._replace(is_older=self._takes_older(conflict))
        result.newer.put(path, newer)
        result.older.put(path, merged.older)
        if conflict.is_older:
            return merged.older
        self._kept[path], result.remains.authors[path] = NEWER, conflict.author
        return newer

    def _parent_for_children(self, path: str, trace: Trace) -> NamedNode:
        """The state with which a missing znode returns, because a child returns."""
        self._kept.pop(path, None)
        states = [node for _, node in trace.known] + [step.after for step in trace.steps]
        return next(node for node in states if node and merging.lasting(node, self._settings))

    def _may_be_created(self, path: str) -> bool:
        """Whether the nearest existing ancestor can have children."""
        parent = parent_and_name(path)[0]
        if parent != self._last_parent[0]:
            nearest = next(filter(None, (node_at(self._present, up) for up in upwards(parent))))
            self._last_parent = parent, merging.lasting(nearest, self._settings) is not None
        return self._last_parent[1]

    def _note_victims(
        self, path: str, steps: list[ActionStep], found: State, own_sessions: Container[int]
    ) -> bool:
        """Record the ephemerals of other open sessions that the action has deleted or changed.
        Return whether one is lost."""
        lost = len(self._result.remains.lost)
        victims = merging.ephemeral_victims(steps, self._settings)
        for session, victim in {owner(node.stat): node for node in reversed(victims)}.items():
            if session in own_sessions or session not in self._present.sessions():
                continue
            if found is None or owner(found.stat) != session:
                self._result.remains.lost.append(LostEphemeral(path, session))
            elif merging.is_same_znode(found, victim) and not merging.is_same_content(
                found, victim
            ):
                self._kept[path] = EPHEMERAL
        return len(self._result.remains.lost) > lost
