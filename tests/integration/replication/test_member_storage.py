"""The storage process of a member: the peer's orders, each answered when it is durable, and what is
found after SIGKILL in the middle of one."""

from __future__ import annotations

import contextlib
import sqlite3
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.errors import assert_facts
from tests.harness.scripted_peer import LIMIT_S, Member, Tree
from tests.harness.waiting import until
from zkd.base.bus.messages import (
    IMPOSSIBLE,
    CommittedMessage,
    DurableMessage,
    EpochsMessage,
    InstalledMessage,
    InstallMessage,
    JoinMessage,
    SavedMessage,
    TruncatedMessage,
    TruncateMessage,
    TxnsMessage,
    decode,
)
from zkd.base.bus.sockets import Inbox
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import timelines
from zkd.storage.files import HISTORY_NAME
from zkd.storage.treefile.reader import TreeReader

SNAP = 7 << 32 | 5


@pytest.fixture(name="member")
def _member() -> Iterator[Member]:
    with Member() as member:
        yield member


@pytest.fixture(name="tree")
def _tree(member: Member) -> Iterator[Tree]:
    """Ten transactions are durable, none is committed."""
    member.start("storage")
    assert member.open() == (0, 1, 0, 0, "", 0)
    base = member.read_tree()
    tree = Tree(base)
    append(member, tree.creates(0, 10))
    yield tree
    base.close()


def append(member: Member, txns: list[Any]) -> None:
    member.order(TxnsMessage, member.seq, txns)
    member.seq += 1
    member.expect(DurableMessage, where=lambda message: message.durable == txns[-1][0])


def test_each_batch_is_told_and_nothing_is_committed_by_it(member: Member, tree: Tree) -> None:
    for i in range(10, 13):
        append(member, [tree.create(f"/n{i}")])
    member.order(CommittedMessage, 11)
    until(lambda: member.tree_zxid() == 11)
    assert member.has("/n10", "/n11") == [True, False]


def test_a_restarted_peer_finds_what_is_not_committed(member: Member, tree: Tree) -> None:
    member.order(CommittedMessage, 4)
    until(lambda: member.tree_zxid() == 4)
    member.new_peer()
    assert member.open() == (10, 1, 0, 0, "", 4)
    member.order(CommittedMessage, 10)
    until(lambda: member.tree_zxid() == 10)


def test_restarted_storage_commits_the_rows_that_it_finds(member: Member, tree: Tree) -> None:
    member.order(CommittedMessage, 4)
    until(lambda: member.tree_zxid() == 4)
    member.processes["storage"].kill()
    member.start("storage")
    assert member.open() == (10, 1, 0, 0, "", 4)
    append(member, [tree.create("/later")])
    member.order(CommittedMessage, 11)
    until(lambda: member.tree_zxid() == 11)
    assert member.has("/n3", "/n9", "/later") == [True, True, True]


def test_epochs_are_answered_behind_what_came_before(member: Member, tree: Tree) -> None:
    member.order(TxnsMessage, member.seq, [tree.create("/x")])
    member.order(EpochsMessage, 7, 6)
    assert member.expect(DurableMessage, SavedMessage).durable == 11
    assert member.expect(SavedMessage) == SavedMessage(member.incarnation, 7, 6)
    assert member.open()[2:4] == (7, 6)


def test_truncation_ends_the_log_and_never_undoes(member: Member, tree: Tree) -> None:
    member.order(CommittedMessage, 4)
    for zxid, answer in ((8, 8), (3, IMPOSSIBLE), (1 << 32, IMPOSSIBLE)):
        member.order(TruncateMessage, zxid)
        assert member.expect(TruncatedMessage).zxid == answer
    member.order(CommittedMessage, 8)
    until(lambda: member.tree_zxid() == 8)
    assert member.open()[0] == 8


def test_orders_of_an_older_incarnation_are_refused(member: Member, tree: Tree) -> None:
    old = member.incarnation
    member.open()
    member.send("storage", EpochsMessage(old, 3, 3))
    member.send("storage", TruncateMessage(old, 2))
    member.send("storage", CommittedMessage(old, 9))
    member.order(EpochsMessage, 5, 5)
    assert member.expect(SavedMessage, TruncatedMessage) == SavedMessage(member.incarnation, 5, 5)
    assert member.open()[0] == 10
    assert member.tree_zxid() == 0


def test_commit_observers_hear_of_what_is_committed_alone(member: Member, tree: Tree) -> None:
    launch = member.next_launch()
    admin = Inbox(member.context, member.runtime, "admin", launch)
    try:
        member.send("storage", JoinMessage("admin", launch, []))
        heard = [durable_told(admin)]
        member.order(CommittedMessage, 4)
        heard.append(durable_told(admin))
        assert heard == [0, 4]
    finally:
        admin.close()


def durable_told(inbox: Inbox) -> int:
    """The zxid of the next DURABLE."""
    deadline = time.monotonic() + LIMIT_S
    while not (frame := inbox.recv(0.1)):
        assert time.monotonic() < deadline
    message = decode(frame)
    assert isinstance(message, DurableMessage)
    return message.durable


def rows_behind_the_snapshot(member: Member) -> list[tuple[int, bytes]]:
    """The snapshot is there; these follow it."""
    member.snapshot(SNAP, "/snapped")
    base = member.read_tree()
    tree = Tree(base)
    tree.zxid = SNAP
    rows = [(txn[0], txn[5]) for txn in tree.creates(100, 3)]
    base.close()
    return rows


def test_a_snapshot_takes_the_place_of_tree_log_and_epochs(member: Member, tree: Tree) -> None:
    rows = rows_behind_the_snapshot(member)
    member.order(InstallMessage, SNAP, rows, SNAP, 8, 8)
    installed = member.expect(InstalledMessage, DurableMessage)
    assert installed == InstalledMessage(member.incarnation, SNAP, 2)
    durable = member.expect(DurableMessage)
    assert (durable.durable, durable.tree_zxid) == (SNAP + 3, SNAP)
    assert member.has("/snapped", "/n1", "/n100") == [True, False, False]
    member.order(CommittedMessage, SNAP + 2)
    until(lambda: member.tree_zxid() == SNAP + 2)
    assert member.has("/snapped", "/n101", "/n102") == [True, True, False]
    assert member.open() == (SNAP + 3, 2, 8, 8, "", SNAP + 2)


@pytest.mark.parametrize("put_aside", ["", "another ensemble's snapshot"])
def test_the_history_gets_the_committed_part_of_a_replaced_log(
    member: Member, tree: Tree, put_aside: str
) -> None:
    """No admin process is running."""
    member.order(CommittedMessage, 7)
    member.order(InstallMessage, SNAP, rows_behind_the_snapshot(member), SNAP, 8, 8, put_aside)
    member.expect(InstalledMessage)
    [timeline] = timelines(FolderStore(member.data / HISTORY_NAME))
    assert [(one.after, one.last, len(one)) for one in timeline.segments()] == [(0, 7, 7)]


def test_a_history_that_cannot_be_written_does_not_stop_a_snapshot(
    member: Member, tree: Tree
) -> None:
    (member.data / HISTORY_NAME).touch()
    member.order(CommittedMessage, 7)
    member.order(InstallMessage, SNAP, rows_behind_the_snapshot(member), SNAP, 8, 8)
    member.expect(InstalledMessage)
    until(lambda: "history.failed" in member.output.read_text())


def test_a_fuzzy_snapshot_can_be_copied_once_its_changes_are_committed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No flush is due by its age, and storage hears of the commit after the reader has begun."""

    def commit_and_refresh(reader: TreeReader) -> int:
        member.order(CommittedMessage, SNAP + 2)
        return refresh(reader)

    refresh = TreeReader.refresh
    monkeypatch.setattr("zkd.ops.archive.server.EXACT_WITHIN_S", LIMIT_S)
    with Member("flush.interval=1h") as member:
        member.start("storage")
        member.open()
        member.order(InstallMessage, SNAP, rows_behind_the_snapshot(member), SNAP + 2, 8, 8)
        member.expect(InstalledMessage)
        monkeypatch.setattr(TreeReader, "refresh", commit_and_refresh)
        with contextlib.closing(ServerTimeline(member.data, member.data, SNAP + 2)) as timeline:
            assert [zxid for zxid, _ in timeline.bases()] == [SNAP + 2]
            assert timeline.put_snapshot(FolderStore(tmp_path), tmp_path / "t").zxid == SNAP + 2


def test_a_log_that_lost_its_end_says_so_until_a_snapshot_has_come(
    member: Member, tree: Tree
) -> None:
    member.processes["storage"].kill()
    with contextlib.closing(sqlite3.connect(member.data / "transactions.db")) as db:
        db.execute("DELETE FROM txn WHERE zxid > 7")
        db.commit()
    member.start("storage")
    durable, _, _, _, why, committed = member.open()
    assert (durable, committed) == (7, 0)
    assert_facts(why, "0x7", "0xa")
    member.order(InstallMessage, SNAP, rows_behind_the_snapshot(member), SNAP, 8, 8)
    member.expect(InstalledMessage)
    assert member.open() == (SNAP + 3, 2, 8, 8, "", SNAP)


Order = Callable[[Member], tuple[Any, ...]]
ORDERS: dict[str, Order] = {
    "epochs": lambda member: (EpochsMessage, 7, 6),
    "truncate": lambda member: (TruncateMessage, 8),
    "install": lambda member: (InstallMessage, SNAP, rows_behind_the_snapshot(member), SNAP, 8, 8),
    "commit": lambda member: (CommittedMessage, 6),
}
OLD = (10, 0, 0)
"""durable, accepted and current epoch before the order."""


@pytest.mark.parametrize(
    ("order", "point", "after"),
    [
        ("epochs", "log.epoch", OLD),
        ("epochs", "member.before-saved", (10, 7, 6)),
        ("truncate", "log.truncate", OLD),
        ("truncate", "log.truncated", (8, 0, 0)),
        ("truncate", "member.before-truncated", (8, 0, 0)),
        ("install", "log.truncate", OLD),
        ("install", "generation.switched", (SNAP + 3, 8, 8)),
        ("install", "member.before-installed", (SNAP + 3, 8, 8)),
        ("commit", "member.before-commit", OLD),
    ],
)
def test_killed_in_an_order_it_is_done_or_not(
    member: Member, tree: Tree, order: str, point: str, after: tuple[int, int, int]
) -> None:
    """All of it or nothing; and whatever was found, the server can be brought on from there."""
    member.processes["storage"].kill()
    process = member.start("storage", f"{point}=kill")
    member.open()
    member.order(*ORDERS[order](member))
    process.killed()
    member.start("storage")
    durable, _generation, accepted, current, why, _committed = member.open()
    assert (durable, accepted, current) == after
    assert why == ""
    member.order(EpochsMessage, 9, 9)
    assert member.expect(SavedMessage) == SavedMessage(member.incarnation, 9, 9)
    member.order(CommittedMessage, durable)
    until(lambda: member.tree_zxid() == durable)
    assert member.has("/snapped")[0] == (durable > SNAP)
