"""Compares the changes in a history of zkd, or in a backup, with what clients sent and were told.

Within the ranges of zxids that the archive declares to have:

- every write that was acknowledged or read is there, with its zxid, value, version and session;
- every change was sent by a client and not refused, and is there once;
- the versions of a znode follow each other without a gap;
- the end of a session removes ephemeral znodes of that session only, after its last write. The
  session may write again if the create was not answered: see `Promises.revivals`.

If all members run this checkout, the sets of a session must be in the order of their calls. The
backup and each member's history must reach the last acknowledged write. Clients' addresses and
identities are not compared.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from tests.faults.chaos.checker import describe, told_at
from tests.faults.chaos.history import History, Kind, Op
from zkd.ops.archive.history import ArchiveHistory as Archive

UNSIGNED = (1 << 64) - 1
Span = tuple[int, int]
"""The transactions above one zxid up to another."""
Finding = tuple[str, int]
"""What is wrong, and the tick of the operation concerned, or 0."""


@dataclass(frozen=True, slots=True)
class Change:
    """A change of one znode. `op` is create, setData, delete, or end for the deletion of an
    ephemeral znode with its session."""

    zxid: int
    op: str
    path: str
    session: int
    value: str = ""
    version: int = 0

    def __str__(self) -> str:
        written = f" to {self.value!r}, version {self.version}" if self.op == "setData" else ""
        return f"{self.op} of {self.path}{written} at 0x{self.zxid:x} by 0x{self.session:x}"


def read(archive: Archive, top: str) -> tuple[list[Change], list[Span]]:
    """What `zkd history` lists at and below `top`, and the ranges that it declares complete."""
    changes = []
    for entry in archive.changes(top, recursive=True):
        op = "end" if entry.cause.startswith("session") else entry.op
        value = (entry.data or b"").decode(errors="replace")
        changes.append(Change(entry.zxid, op, entry.path, entry.session, value, entry.version or 0))
    return changes, [(span.first, span.last) for span in archive.spans()]


def differences(
    history: History, changes: Sequence[Change], spans: Sequence[Span]
) -> Iterator[Finding]:
    """See the module's docstring. No operation of the history may still be under way."""
    recorded = set(changes)
    for change, op in _told(history):
        if change not in recorded and _covers(spans, change.zxid - 1, change.zxid):
            yield f"missing: {change}, as {describe(op)} was told", told_at(op)
    yield from _unasked(history, changes)
    yield from _skipped(changes, spans)


def overtaken(history: History, changes: Iterable[Change]) -> Iterator[Finding]:
    """The writes that were executed after a later write of their session."""
    writers = _writers(history)
    latest: dict[int, Op] = {}
    for change in sorted(changes, key=lambda one: one.zxid):
        if change.op == "setData" and (op := writers.get((change.path, change.value))):
            last = latest.setdefault(op.session, op)
            if op.called < last.called:
                yield (
                    f"out of order: {change}, of {describe(op)}, follows {describe(last)}",
                    op.called,
                )
            else:
                latest[op.session] = op


def _covers(spans: Iterable[Span], after: int, upto: int) -> bool:
    return any(first <= after and upto <= last for first, last in spans)


def _writers(history: History) -> dict[tuple[str, str], Op]:
    """Register and value -> the write that was not refused."""
    writes = (op for op in history.ops if op.writes and not op.err)
    return {(state.path, state.value): op for op in writes for state in op.states}


def _told(history: History) -> Iterator[tuple[Change, Op]]:
    """The changes that answers prove, each with such an answer."""
    writers = _writers(history)
    for op in history.ops:
        if not op.answered:
            continue
        if op.kind in (Kind.CREATE, Kind.DELETE):
            yield Change(op.zxid, op.kind.value, op.created or op.path, op.session & UNSIGNED), op
        for state in op.states:
            writer = writers.get((state.path, state.value))
            if writer is not None and (writer is op or not writer.answered):
                made = writer.session & UNSIGNED, state.value, state.version
                yield Change(state.mzxid, "setData", state.path, *made), op


def _unasked(history: History, changes: Iterable[Change]) -> Iterator[Finding]:
    writers = _writers(history)
    asked: dict[tuple[str, str, int], list[Op]] = defaultdict(list)
    last_write: dict[int, int] = {}
    for op in history.ops:
        if op.kind in (Kind.CREATE, Kind.DELETE) and not op.err:
            asked[op.kind.value, op.path, op.session & UNSIGNED].append(op)
        if op.answered and op.writes and op.kind is not Kind.CLOSE:
            last_write[op.session & UNSIGNED] = op.zxid
    began = min((op.zxid for op in history.ops if op.answered), default=UNSIGNED)
    clients = {op.session & UNSIGNED for op in history.ops}
    first: dict[tuple[str, str, str], Change] = {}
    for change in changes:
        path = change.path
        if change.op == "setData":
            writer = writers.get((path, change.value))
            ops = [writer] if writer and writer.session & UNSIGNED == change.session else []
        elif change.op == "delete":
            ops = asked.get(("delete", path, change.session), [])
        else:
            keys = [("create", name, change.session) for name in (path, path[:-10])]
            ops = asked.get(keys[0]) or asked.get(keys[1], [])
            path = ops[0].path if ops else path
        if change.op == "end":
            is_right = any(op.ephemeral for op in ops)
            is_known = any(op.answered for op in ops)
            is_right &= not is_known or last_write.get(change.session, 0) < change.zxid
        else:
            is_right = any(not op.answered or op.zxid == change.zxid for op in ops)
        is_set_up = change.op == "create" and change.zxid <= began and change.session not in clients
        earlier = first.setdefault((change.op.replace("end", "delete"), path, change.value), change)
        tick = told_at(ops[0]) if ops else 0
        if earlier is not change:
            yield f"twice: {change}, and {earlier}", tick
        elif not is_right and not is_set_up:
            yield f"no client has asked for this, or was told so: {change}", tick


def _skipped(changes: Iterable[Change], spans: Sequence[Span]) -> Iterator[Finding]:
    last: dict[str, Change] = {}
    for change in sorted(changes, key=lambda one: one.zxid):
        if change.op == "setData":
            before = last.get(change.path)
            is_next = before is None or change.version == before.version + 1
            if before and not is_next and _covers(spans, before.zxid, change.zxid):
                yield f"a gap that is not declared: {change} follows {before}", 0
        last[change.path] = change
