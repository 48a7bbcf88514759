"""A search that skips transactions finds the same actions as one that decodes them all."""

from __future__ import annotations

import random
from functools import partial

import pytest

from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.changes import changes, named_znodes
from zkd.base.jute.names import ZNODE_WRITES
from zkd.base.jute.protocol import Op
from zkd.ops.archive.callers import OPEN, Caller
from zkd.ops.archive.changes import ChangeFinder
from zkd.ops.archive.segment import Segment
from zkd.ops.restore.actions import actions_of
from zkd.ops.restore.focus import Focus
from zkd.ops.restore.marks import UndoMarks
from zkd.ops.restore.runs import Position, RunPage
from zkd.ops.restore.selection import EVERYONE, is_by

APP, WORKER, UNKNOWN, SCRIPTS = -1, 2, 3, range(4, 100)
LENGTH = 600
STEP = 25


def write(dice: random.Random, tree: set[str]) -> tuple[int, rec.Record]:
    path = f"/a/{dice.randrange(40)}"
    if path not in tree:
        tree.add(path)
        return Op.CREATE, rec.CreateTxn(path, b"", rec.WORLD_ALL, dice.random() < 0.2, 0)
    if dice.random() < 0.7:
        return Op.SET_DATA, rec.SetDataTxn(path, b"x", 1)
    tree.remove(path)
    return Op.DELETE, rec.DeleteTxn(path)


def history(dice: random.Random) -> Segment:
    """Two busy applications, a session whose client is unknown, and commands of one author."""
    bodies, scripts = [], iter(SCRIPTS)
    tree: set[str] = set()
    callers = [Caller(key, 1, OPEN, f"host:{key}", f"digest:{key}", 0) for key in (APP, WORKER)]
    for zxid in range(1, LENGTH + 1):
        (session,) = dice.choices([APP, WORKER, UNKNOWN, 0], [60, 30, 3, 7])
        if not session:
            session = next(scripts)
            callers.append(Caller(session, zxid, zxid, f"host:{session}", "digest:ops", 0))
        op, record = write(dice, tree)
        if dice.random() < 0.1:
            parts = (rec.Txn(kind, one.encode()) for kind, one in ((op, record), write(dice, tree)))
            op, record = Op.MULTI, rec.MultiTxn(tuple(parts))
        bodies.append(txn.HEADER.pack(session, 1, zxid, zxid * 100, op) + record.encode())
    return Segment.of(0, bodies, callers)


def search(whole: Segment, by: str, room: int, *, skips: bool) -> tuple[list[object], int]:
    """Return the wanted actions of the first page, and the number of decoded changes."""
    page, decoded = RunPage(Position(LENGTH, {}), room, follows=lambda run: True), 0
    focus = Focus(page, [by])
    for upto in range(LENGTH, 0, -STEP):
        part = whole.part(upto - STEP, upto)
        assert part is not None
        select = partial(focus.select, segment=part) if skips else iter
        found = list(ChangeFinder("/a", recursive=True).changes(part, select))
        page.add(found[::-1], part.first_ms)
        decoded += len(found)
    actions = actions_of(page, UndoMarks())
    wanted = (one for one in actions if any(is_by(run.newest, by) for run in one.runs))
    facts = [
        (one.name, one.zxids, one.is_routine, [(run.creations, run.released) for run in one.runs])
        for one in wanted
    ]
    return [*facts, page.following()], decoded


@pytest.mark.parametrize(
    ("by", "room", "share"),
    [
        ("digest:ops", 10 * LENGTH, 0.25),
        (f"digest:{WORKER}", 10 * LENGTH, 0.6),
        (hex(UNKNOWN), 10 * LENGTH, 0.15),
        (EVERYONE, 10, 0.45),
    ],
)
def test_skipping_changes_no_action(by: str, room: int, share: float) -> None:
    for seed in range(5):
        whole = history(random.Random(seed))
        expected, everything = search(whole, by, room, skips=False)
        found, decoded = search(whole, by, room, skips=True)
        assert found == expected, seed
        assert len(found) > 1
        assert decoded < share * everything


def test_a_closed_page_follows_the_deletion_of_a_busy_session() -> None:
    bodies = []
    for zxid in range(1, LENGTH + 1):
        op, record = Op.DELETE, rec.DeleteTxn(f"/a/{zxid}").encode()
        if zxid % 2:
            op, record = Op.CREATE, rec.CreateTxn(f"/a/{zxid}", b"", (), True, 0).encode()
        bodies.append(txn.HEADER.pack(APP, 1, zxid, zxid, op) + record)
    whole = Segment.of(0, bodies)
    assert search(whole, EVERYONE, 1, skips=True) == search(whole, EVERYONE, 1, skips=False)


def test_the_named_znodes_are_those_of_the_decoded_changes() -> None:
    failed = rec.MultiTxn((rec.Txn(Op.ERROR, rec.ErrorTxn(-101).encode()),))
    others = [
        txn.HEADER.pack(1, 1, 1, 1, op) + record
        for op, record in (
            (Op.MULTI, failed.encode()),
            (Op.CLOSE_SESSION, rec.CloseSessionTxn(("/a", "/b")).encode()),
            (Op.CLOSE_SESSION, b""),
            (Op.ERROR, rec.ErrorTxn(-101).encode()),
        )
    ]
    for body in (*history(random.Random(0)), *others):
        writes = (one for one in changes(txn.decode(body)) if one.type in ZNODE_WRITES)
        assert named_znodes(body) == [(one.type, one.path) for one in writes]
