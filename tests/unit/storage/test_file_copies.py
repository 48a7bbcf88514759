"""Files that were copied one by one while their server wrote, and members that lose their log."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import pytest
from storage_model import SMALL, Model, effects_of, open_engine, work_until

from tests.harness.errors import assert_facts, raises
from zkd import cli
from zkd.storage import identity
from zkd.storage.engine import Engine
from zkd.storage.errors import LogBehind, TreeDamaged
from zkd.storage.repair.check import check
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.restore import ExistingData, restore
from zkd.storage.treefile.generation import GenerationWriter

EAGER = replace(SMALL, flush_interval_s=0.0, reserve_bytes=0)
MEMBER = replace(EAGER, commit_on_append=False, rank=lambda: (0, 3))
TREE, LOG, MARK = "tree-*", "transactions.db*", "transactions.mark"


def started(directory: Path, settings: StorageSettings = EAGER) -> Engine:
    return Engine(directory, directory, settings, effects_of=effects_of)


class Live:
    """A server that writes, and the copy of its directory."""

    def __init__(self, directory: Path, settings: StorageSettings = EAGER) -> None:
        self.data, self.copy = directory / "data", directory / "copy"
        self.copy.mkdir()
        self.engine, self.model = started(self.data, settings), Model()
        self.engine.open_incarnation()
        self.write()

    def write(self) -> None:
        """Ten transactions, of which the mark knows that the tree has the first nine."""
        engine, model = self.engine, self.model
        for count in (9, 1):
            engine.append([model.create(f"/n{model.zxid}") for _ in range(count)])
            engine.commit(engine.durable)
            work_until(engine, lambda: engine.tree.synced == engine.durable)
            engine._claim()

    def take(self, *patterns: str) -> None:
        for pattern in patterns:
            for path in self.data.glob(pattern):
                shutil.copy(path, self.copy)


@pytest.fixture(name="live")
def _live(tmp_path: Path) -> Iterator[Live]:
    live = Live(tmp_path)
    with closing(live.engine):
        yield live


@pytest.mark.parametrize("order", [(TREE, "transactions*"), ("transactions*", TREE)])
def test_a_copy_starts_with_the_later_of_tree_and_log(live: Live, order: tuple[str, str]) -> None:
    live.take(order[0])
    live.write()
    live.take(order[1])
    with closing(started(live.copy)) as engine:
        assert (engine.durable, len(engine.notes)) == (20, 1)
    assert (engine.tree.zxid, engine.tree.digest) == (20, live.engine.tree.digest)
    assert check(live.copy, live.copy) == []
    assert bool(identity.read(live.copy).floor) == (order[1] == TREE)


def test_an_old_tree_with_pages_of_two_moments_is_refused(live: Live) -> None:
    live.take(TREE)
    live.write()
    live.take(LOG, MARK)
    with closing(apsw.Connection(str(live.copy / "tree-1.db"))) as db:
        db.execute("DELETE FROM node WHERE name = 'n3'")
    with raises("tree_damaged", "count:"):
        started(live.copy)


def test_a_log_that_ends_before_its_mark_is_refused_until_it_is_accepted(live: Live) -> None:
    live.take(LOG)
    live.write()
    live.take(MARK, TREE)
    with pytest.raises(LogBehind) as refusal:
        started(live.copy)
    assert "zkd check --accept-log-end" in refusal.value.mend
    assert cli.main(["check", "--data", str(live.copy), "--accept-log-end"]) == 0
    with closing(started(live.copy)) as engine:
        assert engine.durable == 20


def test_an_older_log_is_refused_where_it_may_be_a_real_loss(live: Live, tmp_path: Path) -> None:
    live.take(LOG, MARK)
    log_volume = shutil.copytree(live.copy, tmp_path / "volume")
    live.write()
    live.take(TREE)
    with raises("log_behind", "tree"):
        started(live.copy, replace(EAGER, force_sync=False))
    with raises("log_behind", "tree"):
        Engine(live.copy, log_volume, EAGER, effects_of=effects_of)


def test_a_tree_from_before_the_log_begins_is_mended_as_the_message_says(live: Live) -> None:
    live.take(TREE)
    live.write()
    live.engine.log.purge(15, 100)
    live.take(LOG, MARK)
    with pytest.raises(TreeDamaged) as refusal:
        started(live.copy)
    assert "`zkd restore DATADIR/tree-N.db --replace`" in refusal.value.mend
    tree = str(live.copy / "tree-1.db")
    assert cli.main(["restore", tree, "--data", str(live.copy), "--replace"]) == 0


def test_a_tree_with_a_later_wal_is_mended_as_the_message_says(live: Live, tmp_path: Path) -> None:
    def checkpoint() -> None:
        live.engine.tree.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
        live.engine.tree.based = live.engine.tree.zxid
        live.write()

    checkpoint()
    live.take("tree-1.db")
    checkpoint()
    live.take("tree-1.db-wal", LOG, MARK)
    for _ in range(2):  # a refusal changes nothing
        with raises("files_mismatch", "-wal") as refusal:
            started(live.copy)
    assert "`zkd restore ALONE.db --keep-log`" in refusal.value.mend
    alone = shutil.copy(live.copy / "tree-1.db", tmp_path / "alone.db")
    keep = ExistingData.KEEP_LOG
    restore(
        Path(alone),
        live.copy,
        live.copy,
        EAGER,
        effects_of=effects_of,
        existing=keep,
        progress=lambda *_: None,
    )
    with closing(started(live.copy)) as engine:
        assert (engine.tree.zxid, engine.tree.digest) == (30, live.engine.tree.digest)


def test_an_old_copy_of_the_tree_does_not_take_the_log_of_the_original(tmp_path: Path) -> None:
    with closing(open_engine(tmp_path, EAGER)) as engine:
        engine.open_incarnation()
        copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
        engine.append([Model().create("/a")])
    with pytest.raises(TreeDamaged) as refusal:
        Engine(copy, tmp_path / "log", EAGER, effects_of=effects_of)
    assert_facts(refusal.value.mend, "dataLogDir", "copy")


# -- members ---------------------------------------------------------------------------------------


@pytest.fixture(name="member")
def _member(tmp_path: Path) -> Live:
    """A stopped member whose tree, but not its log, is in `copy`."""
    member = Live(tmp_path, MEMBER)
    member.engine.close()
    member.take(TREE)
    return member


def may_vote(directory: Path, settings: StorageSettings = MEMBER) -> bool:
    with closing(started(directory, settings)) as engine:
        assert engine.tree_zxid == 10
        return not engine.must_synchronize


def install_snapshot(directory: Path) -> None:
    with closing(started(directory, MEMBER)) as engine:
        GenerationWriter(directory, engine.generation + 1, engine.log.meta.id, MEMBER.tree).finish(
            10
        )
        engine.switch_generation(10, (1, 1))


@pytest.mark.parametrize("log", [None, b"", b"no database" * 500])
def test_a_member_without_its_log_never_votes_before_a_snapshot(
    member: Live, log: bytes | None
) -> None:
    if log is not None:
        (member.copy / "transactions.db").write_bytes(log)
    assert not may_vote(member.copy)
    assert not may_vote(member.copy), "a restart does not make it forget"
    assert len(list(member.copy.glob("replaced-*/transactions.db"))) == (log is not None)
    install_snapshot(member.copy)
    assert may_vote(member.copy)


def test_a_member_remembers_the_lost_end_of_its_log(tmp_path: Path) -> None:
    member = Live(tmp_path, MEMBER)
    with closing(member.engine):
        member.take(TREE, LOG)
        member.write()
        member.take(MARK)
    assert [may_vote(member.copy), may_vote(member.copy)] == [False, False]
    assert may_vote(member.copy, replace(MEMBER, accept_log_end=True))
    assert may_vote(member.copy)


@pytest.mark.parametrize("too_late", [False, True])
def test_the_old_log_counts_if_it_returns_before_a_snapshot(member: Live, too_late: bool) -> None:
    assert not may_vote(member.copy)
    if too_late:
        install_snapshot(member.copy)
    member.take(LOG, MARK)
    assert may_vote(member.copy) != too_late


@pytest.mark.parametrize(
    "settings", [EAGER, replace(MEMBER, autocreate=False), replace(MEMBER, rank=lambda: (0, 1))]
)
def test_a_missing_log_is_refused_without_other_members_or_permission(
    member: Live, settings: StorageSettings
) -> None:
    with raises("log_missing", "transactions.db"):
        started(member.copy, settings)


def test_a_member_with_the_log_of_another_tree_is_refused(member: Live, tmp_path: Path) -> None:
    started(tmp_path / "other", MEMBER).close()
    for path in (tmp_path / "other").glob("transactions*"):
        shutil.copy(path, member.copy)
    with raises("files_mismatch", "transactions.db") as refusal:
        started(member.copy, MEMBER)
    assert "zkd init --empty" in str(refusal.value)
