"""The exact files after the restore of a stopped server and after its undo, and each refusal."""

from __future__ import annotations

import errno
import json
import shutil
from contextlib import ExitStack, closing, contextmanager, nullcontext
from dataclasses import replace

import apsw
import pytest
from log_support import EPOCH, descriptors, failing, system_calls
from restore_support import (
    MEMBER,
    OURS,
    SESSION,
    THEIRS,
    Files,
    apache_files,
    execute,
    names,
    played,
    touch,
    tree_file,
)
from storage_model import SMALL

from tests.harness.data_files import compress
from tests.harness.errors import raises
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.storage import identity
from zkd.storage.files import END_SESSIONS_NAME as ORDER
from zkd.storage.files import IDENTITY_NAME, LOG_NAME, MARK_NAME, DirectoryLock, value_path
from zkd.storage.repair.aside import JOURNAL, Folders, common_zxid
from zkd.storage.snapshots import restore as restoring
from zkd.storage.snapshots import undo as undoing
from zkd.storage.snapshots.renewal import Renewal
from zkd.storage.snapshots.restore import NEW_LOG, ExistingData, Restored, RestoreJob
from zkd.storage.snapshots.retention import by_hand_mark
from zkd.storage.snapshots.undo import Undone
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import read_meta
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.replay import replayer
from zkd.tree.ephemeral import ENDED_SESSION_MS as ENDED
from zkd.tree.settings import TreeSettings

REFUSE, KEEP_LOG, REPLACE = ExistingData
NOBODY, EFFECTS = EnsembleIdentity(), replayer(SMALL)
NODES = 11
"""The znode count before the first delete."""
OLD, NEW = "replaced-20200101-000000", "replaced-20210101-000000"
BAD_ROW = "UPDATE txn SET crc = 0 WHERE zxid = {}".format
BAD_TEXT = "INSERT INTO meta VALUES('text', CAST(x'ff' AS TEXT))"


class Server(Files):
    """`steps` has the names of the reported steps."""

    def __init__(self, folder):
        super().__init__(folder)
        self.steps = []

    def progress(self, step, done, total):
        self.steps += [step] * (self.steps[-1:] != [step])

    def restore(self, snapshot, existing=REPLACE, settings=SMALL, **options):
        options |= {"effects_of": EFFECTS, "progress": self.progress, "existing": existing}
        return restoring.restore(snapshot, self.data, self.logs, settings, **options)

    def undo(self, **options):
        return undoing.undo(self.data, self.logs, SMALL, effects_of=EFFECTS, **options)

    @contextmanager
    def job(self, snapshot, settings=SMALL, effects_of=EFFECTS):
        self.data.mkdir(exist_ok=True), self.logs.mkdir(exist_ok=True)
        with closing(TreeReader(snapshot)) as reader:
            yield RestoreJob(reader, self.data, self.logs, settings, effects_of, self.progress)

    def put_aside(self, name, common=None):
        for folder in (self.data, self.logs):
            (folder / name).mkdir()
            for file in names(folder):
                (folder / file).rename(folder / name / file)
        if common is not None:
            (self.logs / name / "about.json").write_text(json.dumps({"common_zxid": hex(common)}))

    def interrupt(self):
        """Leave the files of an earlier release, as a killed restore has begun to move them."""
        (self.logs / NEW).mkdir()
        self.log.rename(self.logs / NEW / "log.db")
        (self.logs / MARK_NAME).rename(self.logs / "log.mark")
        moves = [["log", "log.db", "log", f"{NEW}/log.db", True]]
        (self.data / JOURNAL).write_text(json.dumps(moves))


@pytest.fixture
def server(tmp_path):
    return Server(tmp_path)


@pytest.fixture
def unopened(monkeypatch):
    """No engine opens the files at the end, so they stay as the moves have left them."""
    for module in (restoring, undoing):
        monkeypatch.setattr(module, "recover_once", lambda *_: (0, None, None))


def damage(path, how):
    path.write_bytes(b"damaged" * 100) if how == "bytes" else execute(path, how)


# ---- refusals


def test_only_an_intact_snapshot_is_a_source(server):
    source = server.folder / "a source"
    with server.refusing("not_found", source):
        server.restore(source)
    source.mkdir()
    with server.refusing("no_snapshot", source):
        server.restore(source)
    touch(source, "version-2/snapshot.5")
    for folder in (source, source / "version-2"):
        with server.refusing("no_snapshot", folder, f"zkd import '{folder}'", "snapshot.5"):
            server.restore(folder)
    touch(source, LOG_NAME)
    with server.refusing("no_snapshot", source, "--undo"):
        server.restore(source)
    execute(snapshot := server.snapshot(""), "UPDATE node SET data = x'00' WHERE name = '4'")
    with server.refusing("snapshot_damaged", snapshot, "/4"):
        server.restore(snapshot, before_replacing=pytest.fail)
    with server.job(snapshot) as job, server.refusing("snapshot_damaged", snapshot):
        restoring.require_restorable(job, "the snapshot", REPLACE)
    execute(snapshot, BAD_TEXT)
    with server.refusing("file_damaged", snapshot):
        server.restore(snapshot)


@pytest.mark.parametrize("folder", ["data", "log"])
def test_data_and_locks_in_either_directory_prevent_a_restore(server, folder):
    folder, snapshot = server.folder / folder, server.snapshot("")
    (folder / "version-2").mkdir(parents=True)
    touch(folder, "myid")
    for name in ("tree-7.db-wal", ORDER, MARK_NAME, value_path(folder, 1).name, LOG_NAME):
        touch(folder, name)
        with server.refusing("data_exists", folder / name):
            server.restore(snapshot, REFUSE)
    with server.job(snapshot) as job, server.refusing("data_exists", folder / LOG_NAME):
        restoring.require_restorable(job, "the snapshot", REFUSE)
    touch(folder, "version-2/log.1")
    with server.refusing("apache_data", folder / "version-2"):
        server.restore(snapshot)
    lock = DirectoryLock(folder)
    with raises("directory_in_use", folder):
        server.restore(snapshot)
    lock.release()


def test_a_killed_restore_is_rolled_back_also_in_a_single_directory(server):
    server.write("", None).interrupt()
    restoring.roll_back_interrupted(server.data, server.logs)
    restoring.roll_back_interrupted(server.logs, server.data / ".." / "log")
    assert names(server.logs) == {"log.db", "log.mark"}


# ---- a new log


def test_a_replacement_moves_all_later_data_aside_and_an_undo_brings_it_back(server, monkeypatch):
    owned, seen = [], []
    monkeypatch.setattr(restoring, "give_to_owner", owned.append)
    server.write("12+3", "12", epochs=(5, 4)).interrupt()
    marker = by_hand_mark(server.snapshots / "snapshot.2.zkd").name
    later = {"snapshot.2.zkd", marker, "snapshot.3"}
    touch(server.snapshots, "snapshot.1.zkd", "snapshot.4/file", *later)
    damage(server.logs / NEW_LOG, "bytes")
    done = server.restore(
        compress(server.snapshot("1")), before_replacing=lambda: seen.append(server.tree.exists())
    )
    moved = tuple(f / done.moved[0].name for f in (server.logs, server.data, server.snapshots))
    assert done == Restored(1, 1, NODES - 1, 0, moved, None, OURS.renewed(5 * EPOCH), OURS)
    assert list(map(names, moved)) == [{LOG_NAME, MARK_NAME}, {"tree-1.db", IDENTITY_NAME}, later]
    assert (server.snapshots / "snapshot.4").is_dir()
    assert (names(server.data), common_zxid(moved[0])) == ({"tree-2.db", IDENTITY_NAME}, 1)
    assert (server.sessions_after("1"), server.epochs()) == ({SESSION: ENDED}, (5, 4))
    assert (identity.read(server.data), server.steps) == (done.ensemble, ["tree", "copy", "tree"])
    assert (sorted(owned), descriptors(server.folder)) == ([server.data, server.logs], [])

    undone = server.undo(before_replacing=lambda: seen.append(server.tree.exists()))
    aside = tuple(folder / undone.moved[0].name for folder in (server.logs, server.data))
    assert undone == Undone(moved[0], EPOCH + 1, NODES - 3, aside, None, None)
    assert list(map(names, aside)) == [{LOG_NAME, MARK_NAME}, {"tree-2.db", IDENTITY_NAME}]
    assert (aside[0].name[:7], common_zxid(aside[0]), seen) == ("undone-", 1, [True, False])
    assert (server.sessions_after("12+3"), identity.read(server.data)) == ({SESSION: 4000}, OURS)
    assert names(server.snapshots) == {"snapshot.1.zkd", *later}
    assert not [*server.folder.rglob("replaced-*"), *server.folder.glob("*/about.json")]


@pytest.mark.usefixtures("unopened")
def test_the_snapshot_of_another_ensemble_needs_consent_and_displaces_all_others(server):
    touch(server.write("1").snapshots, "snapshot.0.zkd", "snapshot.notes", "../tree-7.db")
    snapshot = server.snapshot("1", THEIRS).rename(server.snapshots / "snapshot.1.zkd")
    with server.refusing("other_ensemble", snapshot, " --other-ensemble "):
        server.restore(snapshot)
    server.restore(snapshot, other_ensemble=True, renewal=Renewal(keep_sessions=True))
    assert names(server.snapshots) == {snapshot.name, "snapshot.notes"}
    assert names(server.data) == {"tree-8.db", IDENTITY_NAME}
    assert server.sessions_after("1") == {SESSION: 4000}


@pytest.mark.parametrize(
    ("settings", "applied", "sessions"), [(SMALL, "1s2", [SESSION, 8]), (MEMBER, "1", [SESSION])]
)
def test_a_tree_file_comes_with_the_later_rows_of_its_log(server, settings, applied, sessions):
    server.write("1s2", "1").put_aside(OLD)
    done = server.restore(server.data / OLD / "tree-1.db", REFUSE, settings)
    assert done == Restored(1, 3, NODES - len(sessions), 2, (), None, OURS.renewed(3), OURS)
    assert server.sessions_after(applied) == dict.fromkeys(sessions, ENDED)
    with server.opened_tree() as tree:
        assert (tree.path, read_meta(tree.db).get("fuzzy_upto", 0)) == (server.tree, 0)


def test_only_the_intact_rows_of_a_tree_files_own_log_come_with_it(server):
    def zxids(path=server.tree):
        with closing(TreeReader(server.tree)) as reader:
            rows = restoring._rows_above(path, reader, server.logs)
            return [zxid for zxid, _ in rows]

    server.write("1234", "1")
    assert (zxids(), zxids(server.data / "kept.zkd")) == ([2, 3, 4], [])
    beside = Files(server.folder / "other").write("15", None).log.rename(server.data / LOG_NAME)
    assert zxids() == [2, 3, 4]
    damage(beside, "bytes")
    execute(server.log, BAD_ROW(4))
    assert zxids() == [2, 3]


@pytest.mark.usefixtures("unopened")
@pytest.mark.parametrize(
    ("name", "settings", "zxid", "rows", "is_renewed", "timeout"),
    [
        ("version-2/snapshot.0", SMALL, 0, 3, True, 4000),
        ("version-2/snapshot.0", MEMBER, 0, 3, False, 4000),
        ("version-2/renamed", SMALL, 1, 2, True, ENDED),
        ("snapshot.0", SMALL, 1, 0, True, ENDED),
    ],
)
def test_an_apache_snapshot_is_an_import_only_in_its_own_directory(
    server, name, settings, zxid, rows, is_renewed, timeout
):
    snapshot = apache_files(server.folder / "version-2", "", "1", "123")
    snapshot, renewal = snapshot.rename(server.folder / name), Renewal(highest_zxid=4)
    done = server.restore(snapshot, REFUSE, settings, renewal=renewal)
    assert (done.snapshot_zxid, done.replayed) == (zxid, rows)
    assert done.ensemble == (NOBODY.renewed(4) if is_renewed else None)
    with server.opened_tree() as tree:
        assert read_meta(tree.db).get("fuzzy_upto", 0) == (3 if rows else 0)
        assert tree.sessions() == {SESSION: timeout}
    snapshot.write_bytes(b"another format")
    assert not restoring.is_in_apache_folder(snapshot)


def test_an_apache_snapshot_is_converted_with_the_servers_settings(server):
    settings = replace(SMALL, tree=TreeSettings(digest_enabled=False))
    snapshot = apache_files(server.folder, "", "", "")
    with restoring._opened(snapshot, server.folder, settings) as reader:
        assert (reader.digest, reader.path.parents[1]) == (0, server.folder)


def test_a_scratch_folder_replaces_those_of_killed_processes(server):
    touch(server.data, "snapshot-1.tmp/file", "snapshot-2.zkd.tmp")
    with restoring.scratch_folder(server.data) as folder:
        assert set(server.data.glob("snapshot-*.tmp")) == {
            folder,
            server.data / "snapshot-2.zkd.tmp",
        }


@pytest.mark.parametrize(
    ("later", "least", "marked", "epochs"),
    [
        ("2", (0, 0), None, (2, 2)),
        ("2", (6, 5), (4, 3), (6, 5)),
        ("234s+e", (4, 0), None, (4, 3)),
    ],
)
def test_a_new_log_has_the_highest_known_epochs_and_is_durable_before_the_moves(
    server, monkeypatch, later, least, marked, epochs
):
    monkeypatch.setattr(restoring, "ROWS_A_COMMIT", 2)
    rows, passes = played(f"++1{later}")[1][1:], []
    if marked:
        server.write("", None, epochs=marked)

    def effects_of(reader):
        passes.append([])
        return passes[-1].append

    def observed():
        """SQLite's close hides a failed checkpoint. With this reader, the close attempts none."""
        reader = stack.enter_context(closing(LogReader(server.logs / NEW_LOG)))
        for number, row in enumerate(rows):
            assert reader.db.execute("SELECT count(*) FROM txn").get == number // 2 * 2
            yield row

    def verify(tree, log):
        assert (tree, calls[0]) == (server.tree, ("fsync", NEW_LOG))
        with closing(apsw.Connection(shutil.copy(log, f"{server.folder}/copy"))) as db:
            assert db.execute("SELECT zxid, body FROM txn").fetchall() == rows
        passes.append([])

    with (
        server.job(server.snapshot("++1"), SMALL, effects_of) as job,
        system_calls("fsync") as calls,
        ExitStack() as stack,
    ):
        options = {"fuzzy": True, "identity_at": OURS.renewed, "epochs": least, "verify": verify}
        assert job.with_new_log(observed(), **options) == len(rows)
    assert (job.epochs, server.epochs(), job.ensemble) == (
        epochs,
        epochs,
        OURS.renewed(rows[-1][0]),
    )
    assert list(map(len, passes)) == [2] * (len(rows) // 2) + [1, 0]


def test_the_rows_of_a_zkd_log_are_copied_without_a_trial(server):
    with server.job(server.snapshot(""), SMALL, pytest.fail) as job:
        assert (job.moved, job.epochs) == ((), (0, 0))
        assert job.with_new_log(played("1")[1], fuzzy=False, identity_at=OURS.renewed) == 1


def test_a_failed_replacement_leaves_no_file(server, monkeypatch):
    malformed = apache_files(server.folder / "version-2", "", "", "1?")
    snapshot = server.write("12").snapshot("1")
    with server.refusing("log_corrupt", None, "0x2"):
        server.restore(malformed)
    monkeypatch.setattr(restoring.aside, "move", failing(errno.ENOSPC))
    with server.refusing("disk_full", server.data):
        server.restore(snapshot)
    monkeypatch.setattr(
        restoring, "end_sessions_in", lambda path, _: tree_file(path, "1", generation=2)
    )
    with server.refusing("snapshot_damaged", server.data / "tree-2.db"):
        server.restore(snapshot)


def test_an_interruption_after_the_moves_keeps_the_new_tree(server, monkeypatch):
    move = restoring.aside.move
    monkeypatch.setattr(restoring.aside, "move", lambda *all_: failing(errno.EIO)(move(*all_)))
    with raises("system_error"):
        server.restore(server.snapshot("1"))
    assert server.sessions_after("1") == {SESSION: ENDED}


# ---- the server's own log


def test_a_kept_log_is_replayed_into_a_tree_that_is_durable_before_the_log_names_it(
    server, monkeypatch
):
    monkeypatch.setattr("zkd.storage.repair.recovery.PROGRESS_ROWS", 1)
    touch(server.write("123", "12").snapshots, "snapshot.3.zkd")
    snapshot, sync_folder = server.snapshot("1", THEIRS), restoring.sync_folder

    def synced(folder):
        sync_folder(folder)
        assert not {"tree-2.db", MARK_NAME} & set(descriptors(server.folder))
        calls.append(("generation", server.live_meta().generation))

    monkeypatch.setattr(restoring, "sync_folder", synced)
    with system_calls("fsync") as calls:
        done = server.restore(snapshot, KEEP_LOG)
    assert done == Restored(1, 3, NODES - 3, 2, done.moved, None, None, THEIRS)
    assert calls[:2] == [("fsync", "data"), ("fsync", "log")], "the probe of the file systems"
    assert calls[2:7] == [("fsync", "tree-2.db"), ("fsync", "data")] * 2 + [("generation", 1)]
    assert list(map(names, done.moved)) == [{"tree-1.db"}]
    assert (server.sessions_after("123"), identity.read(server.data)) == ({SESSION: 4000}, OURS)
    assert server.steps == ["tree", "copy", "log", "tree"]


def test_a_member_keeps_its_proposals_out_of_the_tree_also_without_its_settings(server):
    server.write("1234", "12", member=1).mark(committed=3)
    done = server.restore(server.snapshot("1"), KEEP_LOG)
    assert done == Restored(1, 4, NODES - 3, 2, done.moved, None, None, OURS)
    assert server.sessions_after("123") == {SESSION: 4000}


def test_a_damaged_row_ends_the_replay_and_is_reported_as_the_next_starts_refusal(server):
    execute(server.write("1234").log, BAD_ROW(4))
    done = server.restore(server.snapshot("1"), KEEP_LOG)
    assert (done.zxid, done.refusal.code, done.refusal.promised) == (1, "log_behind", 4)
    assert restoring.recover_once(server.data, server.logs, SMALL, EFFECTS)[:2] == (0, None)


def test_a_damaged_page_ends_the_trial_and_the_replay(server, monkeypatch):
    def damaged(*_):
        raise apsw.CorruptError

    server.write("1e", None, purged=1)
    monkeypatch.setattr(restoring, "islice", damaged)  # by which the trial reads its rows
    with server.job(server.snapshot("1"), SMALL, damaged) as job:
        assert job.with_own_log() == 0


def test_a_log_that_is_missing_damaged_or_of_another_history_is_not_kept(server):
    snapshot = server.snapshot("5")
    with server.refusing("log_missing", server.log):
        server.restore(snapshot, KEEP_LOG)
    server.write("12", "1", purged=1)
    with server.refusing("snapshot_damaged", server.data / "tree-2.db"):
        server.restore(snapshot, KEEP_LOG)
    damage(server.log, "bytes")
    with server.refusing("file_damaged", server.log):
        server.restore(snapshot, KEEP_LOG)
    with server.job(snapshot) as job:
        restoring.require_restorable(job, "the snapshot", REPLACE)
        with server.refusing("file_damaged", server.log):
            restoring.require_restorable(job, "the snapshot", KEEP_LOG)


FITS, GAP, OTHER = "", "log_gap", "other_history"


@pytest.mark.parametrize(
    ("logged", "purged", "sql", "verdicts"),
    [
        ("123", 1, "", {"": GAP, "1234": GAP, "123": FITS, "15": OTHER, "=12": FITS, "=15": OTHER}),
        ("123", 1, "", {"1": FITS, "5": OTHER, "=5": FITS, "-1": OTHER, "=-15": FITS}),
        ("1", 1, "", {"1": OTHER}),
        ("1ee", 0, "", {"1e": FITS, "5e": OTHER, "1ee": OTHER}),
        ("1?", 0, "", {"1e": OTHER, "=5e": FITS}),
        ("1+2", 0, "", {"=15": FITS}),
        ("1ee2", 1, "", {"5": FITS, "-1": OTHER}),
        ("123", 1, BAD_ROW(2), {"5": FITS, "=15": FITS}),
        ("12", 0, "UPDATE txn SET body = x'' WHERE zxid = 2", {"1e": OTHER}),
    ],
)
def test_a_log_fits_a_snapshot_by_its_id_or_by_a_digest_nearby(
    server, monkeypatch, logged, purged, sql, verdicts
):
    """A snapshot with "=" has the ID of the log, and a snapshot with "-" has no digest."""
    monkeypatch.setattr(restoring, "DIGEST_ROWS", 2)
    execute(server.write(logged, None, purged=purged).log, sql)
    for letters, code in verdicts.items():
        tree_id = server.id if "=" in letters else bytes(16)
        snapshot = server.snapshot(
            letters.lstrip("=-"), tree_id=tree_id, digests="-" not in letters
        )
        outcome = server.refusing(code, server.log) if code else nullcontext()
        with server.job(snapshot, MEMBER) as job, outcome:
            assert job.fitting_log() == job.reader.zxid


def test_proposals_identify_a_snapshot_if_no_committed_row_has_a_digest(server):
    server.write("1e2", None, purged=1).mark(committed=2)
    with server.job(server.snapshot("5"), MEMBER) as job:
        with server.refusing(OTHER, server.log):
            job.fitting_log()
        server.mark(committed=3)
        assert job.fitting_log() == 3, "the replay itself will compare the digests"


def test_a_members_committed_zxid_is_the_highest_that_one_of_its_files_proves(server):
    def committed(snapshot):
        with server.job(snapshot) as job:
            return job.fitting_log()

    snapshot = server.write("12345", "123", member=1).snapshot("", member=1)
    for claims, zxid in [
        ({"tree_synced": 2}, 2),
        ({"committed": 4}, 4),
        ({"log_id": bytes(16)}, 3),
    ]:
        server.mark(**claims)
        assert committed(snapshot) == zxid
    (server.logs / MARK_NAME).unlink()
    assert committed(snapshot) == 3
    tree_file(server.tree, "123")  # of another log
    for how in ("", BAD_TEXT, "bytes"):
        damage(server.tree, how)
        assert committed(snapshot) == 0
    assert committed(server.snapshot("")) == 5


# ---- undo


@pytest.mark.usefixtures("unopened")
@pytest.mark.parametrize(
    "sign", ["no log", "id", "older", "rows", "purged rows", "damage", "order"]
)
def test_an_undo_renews_the_identity_at_any_sign_that_clients_were_served(server, sign):
    touch(server.logs, f"{OLD}/{LOG_NAME}"), touch(server.data, f"{OLD}/tree-9.db")
    (server.logs / OLD / "about.json").write_text('{"common_zxid": "0x1"}')
    identity.write(server.data / OLD, OURS)
    present = THEIRS if sign in ("id", "order") else NOBODY
    if sign != "no log":
        logged, purged = {"rows": ("1", 0), "purged rows": ("12", 2)}.get(sign, ("1", 1))
        server.write(logged, None, purged=purged, ensemble=present)
    if sign == "damage":
        damage(server.log, "bytes")
    extra = {"older": "undone-20210101-000000/file", "order": f"{OLD}/{ORDER}"}.get(sign, "myid")
    touch(server.data, extra)
    renewed = None if sign == "no log" else OURS.renewed(0, [present])
    assert server.undo(renewal=Renewal(keep_sessions=sign == "rows")).ensemble == renewed
    assert identity.read(server.data) == (renewed or OURS)
    order = set() if sign in ("no log", "rows") else {ORDER}
    assert names(server.data) - {"myid"} == {"tree-9.db", IDENTITY_NAME, *order}
    assert not (server.data / OLD).exists()


@pytest.mark.usefixtures("unopened")
@pytest.mark.parametrize(("accepted", "common"), [(9, 1), (2, None)])
def test_an_undo_keeps_a_members_promise_and_overwrites_nothing(server, accepted, common):
    server.write("12", None, epochs=(5, 4)).put_aside(OLD, common)
    server.write("15", None, epochs=(accepted, 1)).interrupt()
    touch(server.snapshots, "snapshot.0", "snapshot.1", "snapshot.2", f"{OLD}/snapshot.0")
    moved = server.undo(folder=server.data / OLD).moved
    assert server.epochs() == (max(accepted, 5), 4)
    assert names(moved[0]) == {LOG_NAME, MARK_NAME}
    assert names(moved[2]) == ({"snapshot.0", "snapshot.2"} if common else {"snapshot.0"})


def test_an_undo_does_not_commit_a_members_proposals_even_without_its_settings(server):
    server.write("12", "1", member=1).put_aside(OLD)
    assert server.undo() == Undone(server.logs / OLD, 2, None, (), None)
    assert server.sessions_after("1") == {SESSION: 4000}
    execute(server.tree, BAD_TEXT)
    assert restoring.with_stored_role(SMALL, Folders(server.data, server.logs)) == SMALL


def test_a_damaged_log_comes_back_with_the_next_starts_refusal(server):
    server.write("1", None, epochs=(3, 3)), touch(server.logs, f"{OLD}/{LOG_NAME}")
    damage(server.logs / OLD / LOG_NAME, "bytes")
    assert server.undo().refusal.code == "file_damaged"


def test_only_a_restore_that_saved_a_log_of_this_server_is_undone(server):
    for folder in (server.data, server.logs):
        with server.refusing("directory_missing", folder):
            server.undo()
        folder.mkdir()
    touch(server.data, f"{NEW}/tree-1.db")
    with server.refusing("no_restore", server.logs, "--replace"):
        server.undo(before_replacing=pytest.fail)
    touch(server.data, f"{NEW}/{IDENTITY_NAME}")
    with server.refusing("log_missing", server.data / NEW) as caught:
        server.undo()
    assert caught.value.mend.count("--replace") == 1
    saved = server.logs / OLD, server.logs / "undone-20190101-000000"
    touch(saved[0], LOG_NAME), touch(saved[1], "log.db")
    with server.refusing("log_missing", server.data / NEW, f"{saved[0]}, {saved[1]}"):
        server.undo()
    for folder in (server.data / NEW, server.folder / OLD):
        with server.refusing("no_restore", folder, *saved):
            server.undo(folder=folder)


@pytest.mark.usefixtures("unopened")
def test_a_failed_undo_is_repeated_without_the_reserve_only_on_a_full_disk(server, monkeypatch):
    touch(server.write("1", None).logs, f"{OLD}/{LOG_NAME}", "reserve")
    move, number = undoing.move, errno.EIO

    def limited(*arguments):
        targets = [step.target for step in arguments[1]]
        assert len(set(targets)) == len(targets), "a rollback could not reverse these moves"
        (failing(number) if (server.logs / "reserve").exists() else move)(*arguments)

    monkeypatch.setattr(undoing, "move", limited)
    with server.refusing("system_error", server.data):
        server.undo()
    touch(server.data, f"{OLD}/{ORDER}")
    number = errno.ENOSPC
    assert server.undo().moved[0].parent == server.logs
