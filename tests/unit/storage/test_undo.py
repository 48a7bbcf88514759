"""A wrong restore is undone whole, also if it was interrupted."""

from __future__ import annotations

import errno
import shutil
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import pytest
from storage_model import SMALL, Model, dump, effects_of, expected, feed, open_engine

from tests.harness.data_files import take
from tests.harness.errors import raises
from zkd import cli
from zkd.storage import identity
from zkd.storage.files import (
    LOG_NAME,
    MARK_NAME,
    OLD_LOG_NAME,
    OLD_MARK_NAME,
    DiskReserve,
    pending_restore,
)
from zkd.storage.repair import aside
from zkd.storage.repair.aside import Folders, roll_back
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.renewal import NEW_IDENTITY
from zkd.storage.snapshots.restore import ExistingData, Restored, restore
from zkd.storage.snapshots.retention import by_hand_mark
from zkd.storage.snapshots.undo import Undone, undo
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog.log import LogReader

LAZY = replace(SMALL, flush_interval_s=3600.0)
MEMBER = replace(LAZY, commit_on_append=False)


def killed(folder: Path, model: Model, *paths: str, epoch: int = 0) -> None:
    """The files of a server that was killed after it had acknowledged these znodes: the tree has
    none of them."""
    engine = open_engine(folder, LAZY)
    engine.open_incarnation()
    if epoch:
        engine.set_epochs(epoch, epoch)
    feed(engine, [model.create(path) for path in paths])
    engine.dead = "killed"
    engine.close()


def kept(folder: Path, name: str = "kept") -> Path:
    return take(folder / "data", folder / "log", folder / name)


def replaced(
    folder: Path, snapshot: Path, existing: ExistingData = ExistingData.REPLACE
) -> Restored:
    places = folder / "data", folder / "log"
    return restore(
        snapshot, *places, SMALL, effects_of=effects_of, progress=lambda *_: None, existing=existing
    )


def undone(folder: Path, which: Path | None = None) -> Undone:
    places = folder / "data", folder / "log"
    return undo(*places, SMALL, effects_of=effects_of, folder=which)


def listing(folder: Path) -> dict[str, bytes]:
    """All files of a server but its lock."""
    return {
        str(path.relative_to(folder)): path.read_bytes()
        for path in folder.rglob("*")
        if path.is_file() and path.name != "zkd.lock"
    }


def test_it_brings_back_what_was_acknowledged_last(tmp_path: Path) -> None:
    """Also after the server has run on the wrong state, and after a second restore on top."""
    killed(tmp_path, Model())
    early = kept(tmp_path)
    before = Model()
    killed(tmp_path, before, "/a", "/b", "/c")
    replaced(tmp_path, early)
    between = Model()
    killed(tmp_path, between, "/wrong", "/more", "/still-more", "/last")
    replaced(tmp_path, early)
    killed(tmp_path, Model(), "/worse")
    for model in (between, before):
        done = undone(tmp_path)
        assert (done.refusal, done.zxid) == (None, model.zxid)
        assert dump(tmp_path) == expected(model)
    with raises("no_restore") as raised:
        undone(tmp_path)
    (first, second) = sorted((tmp_path / "log").glob("undone-*"))
    assert raised.value.mend.endswith(f": {second}, {first}")
    assert undone(tmp_path, second).folder == second
    assert dump(tmp_path) == expected(between)
    assert not list(tmp_path.rglob("replaced-*"))


def test_files_that_an_earlier_version_put_aside_come_back(tmp_path: Path) -> None:
    """Its log was called log.db, and its mark log.mark."""
    killed(tmp_path, Model())
    early = kept(tmp_path)
    before = Model()
    killed(tmp_path, before, "/a", "/b")
    replaced(tmp_path, early)
    folder = next(path.parent for path in tmp_path.glob(f"log/replaced-*/{LOG_NAME}"))
    for path in [*folder.glob(f"{LOG_NAME}*"), folder / MARK_NAME]:
        if path.exists():
            old = path.name.replace(LOG_NAME, OLD_LOG_NAME).replace(MARK_NAME, OLD_MARK_NAME)
            path.rename(folder / old)
    assert undone(tmp_path).zxid == before.zxid
    assert dump(tmp_path) == expected(before)


def test_a_restore_that_kept_the_log_is_passed_over(tmp_path: Path) -> None:
    killed(tmp_path, Model())
    early = kept(tmp_path)
    before = Model()
    killed(tmp_path, before, "/a")
    replaced(tmp_path, early)
    # A copy of the tree file has the ID of its log. A snapshot is identified by a later write.
    (tree,) = (tmp_path / "data").glob("tree-*.db")
    replaced(tmp_path, shutil.copy(tree, tmp_path / "again.zkd"), ExistingData.KEEP_LOG)
    assert undone(tmp_path).zxid == before.zxid
    assert dump(tmp_path) == expected(before)


def test_snapshots_go_with_their_history(tmp_path: Path) -> None:
    """Those of the wrong state have the zxids of others."""
    folder = tmp_path / "data" / "snapshots"
    killed(tmp_path, Model(), "/a")
    open_engine(tmp_path).close()
    early = kept(tmp_path, "data/snapshots")
    model = Model()
    model.create("/a")
    killed(tmp_path, model, "/b")
    open_engine(tmp_path).close()
    later = kept(tmp_path, "data/snapshots")
    by_hand_mark(later).touch()
    content = later.read_bytes()
    replaced(tmp_path, early)
    assert [path.name for path in folder.glob("snapshot.*")] == [early.name]
    model = Model()
    model.create("/a")
    killed(tmp_path, model, "/wrong")
    open_engine(tmp_path).close()
    assert kept(tmp_path, "data/snapshots") == later
    undone(tmp_path)
    assert sorted(path.name for path in folder.glob("snapshot.*")) == [early.name, later.name]
    assert later.read_bytes() == content
    assert by_hand_mark(later).exists()
    (wrong,) = folder.glob("undone-*/snapshot.*")
    assert wrong.name == later.name


@pytest.mark.parametrize("doing", [undone, lambda folder: replaced(folder, folder / "early")])
def test_an_interruption_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, doing: Callable[[Path], object]
) -> None:
    """The process ends before its first rename, before its second one, and so on."""
    killed(tmp_path, Model())
    kept(tmp_path).rename(tmp_path / "early")
    killed(tmp_path, Model(), "/a", "/b")
    replaced(tmp_path, tmp_path / "early")
    killed(tmp_path, Model(), "/wrong")
    before = listing(tmp_path)
    folders = Folders(tmp_path / "data", tmp_path / "log")
    rename, ended = Path.rename, 0
    for count in range(100):
        left = count

        def limited(source: Path, target: Path) -> Path:
            nonlocal left
            if source.name != f"{aside.JOURNAL}.new" and "moves" not in source.name:
                left -= 1
                if left < 0:
                    raise KeyboardInterrupt
            return rename(source, target)

        with monkeypatch.context() as patched:
            patched.setattr(Path, "rename", limited)
            patched.setattr(aside, "roll_back", lambda _: None)
            try:
                doing(tmp_path)
            except KeyboardInterrupt:
                ended += 1
            else:
                break
        assert roll_back(folders)
        assert not roll_back(folders)
        found = listing(tmp_path)
        assert {name: found.get(name) for name in before} == before
        drafts = found.keys() - before - {f"data/{NEW_IDENTITY}"}
        assert all("restore-log" in name or "tree-" in name for name in drafts)
    assert ended >= 4


def test_a_full_disk_takes_the_room_of_the_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = Model()
    killed(tmp_path, Model())
    early = kept(tmp_path)
    killed(tmp_path, before, "/a")
    replaced(tmp_path, early)
    assert DiskReserve(tmp_path / "log", 1).held
    write = Path.write_text

    def full(path: Path, text: str) -> int:
        if DiskReserve(tmp_path / "log", 1).held:
            raise OSError(errno.ENOSPC, "full", str(path))
        return write(path, text)

    monkeypatch.setattr(Path, "write_text", full)
    assert undone(tmp_path).zxid == before.zxid


def test_a_member_keeps_the_promises_that_it_made_since(tmp_path: Path) -> None:
    killed(tmp_path, Model(), epoch=3)
    early = kept(tmp_path)
    killed(tmp_path, Model(), "/a", epoch=5)
    replaced(tmp_path, early)
    killed(tmp_path, Model(), "/wrong", epoch=9)
    assert undone(tmp_path).refusal is None
    log = LogReader(tmp_path / "log" / LOG_NAME)
    meta = log.meta()
    log.close()
    assert (meta.accepted_epoch, meta.current_epoch) == (9, 5)


def test_a_folder_that_is_none_of_these(tmp_path: Path) -> None:
    killed(tmp_path, Model(), "/a")
    for folder in (tmp_path / "data", tmp_path / "replaced-20260101-000000"):
        with raises("no_restore", folder):
            undone(tmp_path, folder)
    with raises("directory_missing"):
        undone(tmp_path / "none")


@pytest.mark.parametrize("damage", ["", "log", "row"])
def test_a_tree_comes_with_its_own_log(tmp_path: Path, damage: str) -> None:
    """From where a restore has put both, in two folders; without what is damaged of the log."""
    model = Model()
    early = model.copy()
    killed(tmp_path, model, "/a", "/b")
    replaced(tmp_path, kept(tmp_path))
    (tree,) = (tmp_path / "data").glob("replaced-*/tree-1.db")
    (log,) = (tmp_path / "log").glob(f"replaced-*/{LOG_NAME}")
    if damage == "log":
        log.write_bytes(b"nothing")
        log.with_name(f"{LOG_NAME}-wal").unlink(missing_ok=True)
    if damage == "row":
        db = apsw.Connection(str(log))
        db.execute("UPDATE txn SET crc = 0 WHERE zxid = 2")
        db.close()
        early.create("/a")
    done = replaced(tmp_path, tree)
    assert done.refusal is None
    assert dump(tmp_path) == expected(early if damage else model)


def test_an_interruption_after_the_last_move_keeps_the_restored_tree(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    killed(tmp_path, Model())
    early = kept(tmp_path)
    killed(tmp_path, Model(), "/a")

    def interrupted(_: Path) -> None:
        if not (tmp_path / "data" / aside.JOURNAL).exists():
            raise KeyboardInterrupt

    monkeypatch.setattr(aside, "sync_folder", interrupted)
    with pytest.raises(KeyboardInterrupt):
        replaced(tmp_path, early)
    open_engine(tmp_path).close()
    assert dump(tmp_path) == expected(Model())


def test_an_older_restore_is_not_undone_in_place_of_one_that_found_no_log(tmp_path: Path) -> None:
    killed(tmp_path, Model())
    early = kept(tmp_path)
    killed(tmp_path, Model(), "/ancient")
    first = replaced(tmp_path, early).moved[0]
    for path in (tmp_path / "log").glob("transactions.*"):
        path.unlink()
    replaced(tmp_path, early)
    with raises("log_missing"):
        undone(tmp_path)
    assert undone(tmp_path, first).zxid == 1


def test_the_log_directory_may_be_a_link_to_the_data_directory(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "log").symlink_to("data")
    killed(tmp_path, Model())
    early = kept(tmp_path)
    killed(tmp_path, Model(), "/a")
    assert replaced(tmp_path, early).zxid == 0
    assert undone(tmp_path).zxid == 1


def test_the_log_is_not_kept_for_the_tree_of_a_copy_that_has_diverged(tmp_path: Path) -> None:
    """Both have the ID of one log, and no later transaction shows the difference."""
    original, copy = tmp_path / "original", tmp_path / "copy"
    killed(original, Model())
    shutil.copytree(original, copy)
    killed(original, Model(), "/a")
    killed(copy, Model(), "/b")
    open_engine(copy).close()
    with raises("other_history"):
        replaced(original, copy / "data" / "tree-1.db", ExistingData.KEEP_LOG)


@pytest.mark.parametrize("option", ["--replace", "--undo"])
def test_an_upload_that_a_crash_has_left_does_not_replace_a_later_restore(
    tmp_path: Path, option: str
) -> None:
    killed(tmp_path, Model())
    early = kept(tmp_path)
    replaced(tmp_path, early)
    upload = shutil.copy(early, pending_restore(tmp_path / "data", "1"))
    source = [early] if option == "--replace" else []
    words = ["restore", *source, option, "--data", tmp_path / "data", "--log-dir", tmp_path / "log"]
    assert cli.main(list(map(str, words))) == 0
    assert not upload.exists()
    assert list(upload.parent.glob(f"replaced-*/{upload.name}"))


def member_with_a_proposal(folder: Path) -> Path:
    """A stopped member that has committed 0x2 and logged 0x3. Returns its snapshot of 0x1."""
    model = Model()
    killed(folder, model, "/early")
    open_engine(folder).close()
    early = kept(folder)
    with closing(open_engine(folder, MEMBER)) as engine:
        engine.open_incarnation()
        engine.append([model.create("/committed"), model.create("/proposed")])
        engine.commit(2)
    return early


def with_its_log(folder: Path, snapshot: Path, settings: StorageSettings) -> tuple[int, int]:
    """The committed and the last zxid of a member after a restore with --keep-log."""
    places, keep = (folder / "data", folder / "log"), ExistingData.KEEP_LOG
    restore(
        snapshot, *places, settings, effects_of=effects_of, progress=lambda *_: None, existing=keep
    )
    with closing(open_engine(folder, MEMBER)) as engine:
        return engine.committed, engine.durable


@pytest.mark.parametrize(
    ("settings", "lost", "committed"),
    [
        (MEMBER, ["tree-1.db"], 2),
        (MEMBER, [MARK_NAME], 2),
        (MEMBER, [MARK_NAME, "tree-1.db"], 1),
        (LAZY, [], 2),  # the command was given only the dataDir
    ],
)
def test_a_member_that_keeps_its_log_does_not_commit_its_proposals(
    tmp_path: Path, settings: StorageSettings, lost: list[str], committed: int
) -> None:
    early = member_with_a_proposal(tmp_path)
    for name in lost:
        next(tmp_path.glob(f"*/{name}")).write_bytes(b"damaged" * 1000)
    assert with_its_log(tmp_path, early, settings) == (committed, 3)


def test_proposals_that_identify_a_snapshot_are_not_committed(tmp_path: Path) -> None:
    """The log begins at the snapshot, which has the ID of another member's log."""
    snapshots = {}
    for name in ("own", "foreign"):
        killed(tmp_path / name, Model(), "/a", f"/{name}")
        snapshots[name] = kept(tmp_path / name)
    replaced(tmp_path, snapshots["own"])
    with (
        closing(TreeReader(snapshots["own"])) as own,
        closing(open_engine(tmp_path, MEMBER)) as engine,
    ):
        engine.open_incarnation()
        engine.append([Model(own.node, zxid=own.zxid, digest=own.digest).delete("/a")])
    with raises("other_history"):
        with_its_log(tmp_path, snapshots["foreign"], MEMBER)
    assert with_its_log(tmp_path, snapshots["own"], MEMBER) == (2, 3)


@pytest.mark.parametrize("foreign", [True, False])
def test_older_snapshots_stay_only_with_the_data_of_their_ensemble(
    tmp_path: Path, foreign: bool
) -> None:
    other, data = tmp_path / "other", tmp_path / "data"
    killed(other, Model(), "/x", "/y")
    killed(tmp_path, Model(), "/a")
    own = identity.settle(data)
    identity.write(other / "data", own.named(identity.new_id(), settled=True) if foreign else own)
    older = kept(data.parent, "data/snapshots")
    by_hand_mark(older).touch()
    source = kept(other, "../data/snapshots")
    restore(
        source,
        data,
        tmp_path / "log",
        SMALL,
        effects_of=effects_of,
        progress=lambda *_: None,
        existing=ExistingData.REPLACE,
        other_ensemble=True,
    )
    assert older.exists() == by_hand_mark(older).exists() == (not foreign)
    assert source.exists()
    assert undone(tmp_path).ensemble is None
    assert older.exists()
    assert by_hand_mark(older).exists()
