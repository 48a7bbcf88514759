"""Judges a lock that is made of sequential ephemeral znodes. The suffix is the fencing token.

A holder believes in its lock until it calls the delete of its znode, and as long as its session
provably lives (tests.faults.nemesis.lifetimes). Where the ensemble promises it, that includes all
the time in which the holder's library says that it is connected.

locks (`locks`)
    No two holders believe in the lock at the same moment. Each has a greater token than the last.
fencing (`fencing`)
    A write that is guarded by a check of the lock znode never takes effect after a write of a later
    holder, or after the delete of that znode. This holds whatever its client believes.
"""

from __future__ import annotations

from collections.abc import Iterator

from tests.faults.chaos.checker import Violation, describe, folder_of, told_at
from tests.faults.chaos.history import History, Mark, Note, Op
from tests.faults.nemesis.lifetimes import Ephemerals, Lifetimes


def token(lock: str) -> int:
    """The fencing token of a lock znode."""
    return int(lock[-10:])


def locks(history: History, lives: Lifetimes, nodes: Ephemerals) -> Iterator[Violation]:
    """See the module's docstring: locks."""

    def believes(holder: Mark, now: Mark) -> bool:
        node = nodes.at(holder.text)
        released = node is None or node.may_be_deleted(now.tick)
        return not released and lives[holder.session].lives_at(now.tick, now.seconds)

    holders: dict[str, Mark] = {}
    for mark in history.marks:
        if mark.note is not Note.LOCKED or not believes(mark, mark):
            continue
        if last := holders.get(folder_of(mark.text)):
            text = f"client {mark.client} has acquired {mark.text}"
            if believes(last, mark):
                text += f" while client {last.client} holds {last.text}"
                yield Violation("locks", text, mark.tick)
            elif token(mark.text) <= token(last.text):
                yield Violation("locks", f"{text} after {last.text} was held", mark.tick)
        holders[folder_of(mark.text)] = mark


def fencing(history: History, nodes: Ephemerals) -> Iterator[Violation]:
    """See the module's docstring: fencing."""
    guarded = {(op.path, op.states[0].value): op for op in history.ops if op.guard}
    paths = {path for path, _ in guarded}
    applied: dict[tuple[str, int], Op] = {}
    """Register and mzxid -> write. Reads tell them for writes without an answer."""
    for op in history.ops:
        if op.path in paths and op.answered and op.states:
            state = op.states[0]
            if write := guarded.get((op.path, state.value)):
                applied[op.path, state.mzxid] = write
    latest: dict[str, Op] = {}
    for path, mzxid in sorted(applied):
        write = applied[path, mzxid]
        text = f"{describe(write)}, guarded by {write.guard}, took effect at 0x{mzxid:x}"
        last = latest.setdefault(path, write)
        if token(write.guard) < token(last.guard):
            yield Violation("fencing", f"{text}, after a write under {last.guard}", told_at(write))
        else:
            latest[path] = write
        node = nodes.at(write.guard)
        if node and any(op.answered and op.zxid < mzxid for op in node.deletes):
            yield Violation("fencing", f"{text}, after the delete of that znode", told_at(write))
