"""What `zkd restore` and `zkd check --accept-log-end` decide for a stopped server, around the file
operations of test_restore_steps.py."""

from __future__ import annotations

import errno
from contextlib import closing, contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from log_support import EPOCH, descriptors, failing, system_calls
from restore_support import OURS, SESSION, THEIRS, Files, apache_files, execute, names, touch

from tests.harness.errors import raises
from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.config.derived import tree_settings
from zkd.ops.restore import stopped
from zkd.ops.restore.live import Plan, Preview, Request
from zkd.ops.restore.past import PastTree
from zkd.storage import identity
from zkd.storage.files import PROGRESS_NAME, DirectoryLock, pending_restore
from zkd.storage.repair.recovery import GivenUp
from zkd.storage.snapshots.renewal import Renewal
from zkd.storage.snapshots.restore import ExistingData
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.ephemeral import ENDED_SESSION_MS as ENDED
from zkd.zab.progress import DiskMarks

REFUSE, KEEP_LOG, REPLACE = ExistingData
REFUSED = SimpleNamespace(refusal=OperatorError("refused"))


class Server(Files):
    """`sealed` has the options of each sealing of the history."""

    def __init__(self, folder):
        super().__init__(folder)
        self.steps, self.warnings, self.sealed = [], [], []
        self.configure()

    def configure(self, keys=()):
        folders = {"dataDir": str(self.data), "dataLogDir": str(self.logs)}
        self.config = configuration.load(None, folders | dict(keys))

    def progress(self, *step):
        self.steps.append(step)

    def seal(self, config, **options):
        assert config is self.config
        self.sealed.append(options)

    def stopped(self, **wishes):
        return stopped.StoppedServer(
            self.config, Renewal(**wishes), self.progress, self.warnings.append
        )

    def source(self, file, snapshot=None, *, from_backup=False, ensemble=OURS, **known):
        """A source with the tree in `file`. Without `snapshot`, it is a history or a backup."""

        @contextmanager
        def opened(*arguments):
            assert arguments == (self.config, "/", self.progress)
            with closing(TreeReader(file)) as reader:
                self.past = PastTree(reader, "source", ensemble=ensemble, **known)
                yield self.past

        return SimpleNamespace(
            snapshot=snapshot,
            from_backup=from_backup,
            opened=opened,
            find_config=lambda: self.config,
        )

    def preview(self, source, existing, *, other_ensemble=False, **wishes):
        with self.stopped(**wishes).previewed(
            source, existing, other_ensemble=other_ensemble
        ) as preview:
            return preview


@pytest.fixture
def server(tmp_path, monkeypatch):
    made = Server(tmp_path)

    def native_file(path, find_config, settings):
        assert find_config() is made.config, "it names the plugins that may read the snapshot"
        assert settings == tree_settings(made.config)
        return nullcontext(path)

    monkeypatch.setattr(stopped, "seal_history", made.seal)
    monkeypatch.setattr(stopped, "native_file", native_file)
    return made


@pytest.fixture
def orders(monkeypatch):
    """The options of each restore, which then writes nothing."""
    made = []
    monkeypatch.setattr(stopped, "restore", lambda *_, **options: made.append(options) or REFUSED)
    return made


# ---- restore and undo


def test_a_restore_and_its_undo_seal_the_history_and_cancel_an_upload(server, monkeypatch):
    upload = pending_restore(server.write("12").data, "1")
    upload.touch()
    done, past = server.stopped().restore(
        server.source(None, server.tree), REPLACE, other_ensemble=False
    )
    assert (done.zxid, past, upload.exists(), server.sealed) == (2, None, False, [{}])
    assert ("log", 2, 2) in server.steps, "the result is checked"
    with server.refusing("no_restore", Path.cwd() / "other"):
        server.stopped().undo(Path("other"))
    upload.touch(), identity.settle(server.data)
    with monkeypatch.context() as patch, server.refusing("disk_full", server.data):
        patch.setattr(stopped, "put_aside", failing(errno.ENOSPC))
        server.stopped().undo(None)
    undone = server.stopped(highest_zxid=5000 * EPOCH).undo(None)
    assert (undone.zxid, undone.ensemble.floor, upload.exists()) == (2, 6024, False)


def test_a_defect_in_the_restored_files_is_an_error(server, monkeypatch):
    monkeypatch.setattr(stopped, "restore", lambda *_, **__: SimpleNamespace(refusal=None))
    server.write("", None)
    with server.refusing("tree_missing", server.tree):
        server.stopped().restore(server.source(None, server.tree), REPLACE, other_ensemble=False)


def test_new_zxids_are_above_those_of_the_source_the_history_and_the_backup(
    server, orders, monkeypatch
):
    def with_archive(renewal, store):
        if store.path.name == "lost":
            raise OperatorError("unreachable")
        return replace(renewal, archived=(*renewal.archived, store.path.name))

    def renewal(source, existing=REPLACE, wished=5):
        done, past = server.stopped(highest_zxid=wished).restore(
            source, existing, other_ensemble=False
        )
        assert (done, past) == (REFUSED, None if source.snapshot else server.past)
        assert (orders[-1]["existing"], orders[-1]["other_ensemble"]) == (
            existing,
            not source.snapshot,
        )
        return orders[-1]["renewal"]

    monkeypatch.setattr(stopped, "with_archive", with_archive)
    file = server.snapshot("")
    snapshot, history = (
        server.source(file, file),
        server.source(file, highest_zxid=7, given_up=(THEIRS,)),
    )
    assert renewal(snapshot, KEEP_LOG) == Renewal(highest_zxid=5)
    assert renewal(snapshot) == Renewal(highest_zxid=5, archived=("history",))
    assert renewal(history, KEEP_LOG, 9) == Renewal(OURS, 9, (THEIRS,))
    server.configure({"backup.to": str(server.folder / "far")})
    assert renewal(server.source(file, from_backup=True)).archived == ("history",)
    assert renewal(history) == Renewal(OURS, 7, (THEIRS,), ("history", "far"))
    assert ([step[1:] for step in server.steps], server.warnings) == ([(0, 0)], [])
    server.configure({"backup.to": str(server.folder / "lost")})
    monkeypatch.setattr(stopped, "history_store", stopped.configured_store)
    assert renewal(snapshot).archived == ()
    for name, warning in zip(("history", "backup"), server.warnings, strict=True):
        assert {name, "unreachable"} <= set(warning.split())


def test_a_running_server_or_its_data_is_reported_before_a_history_is_replayed(server, orders):
    def restore(file):
        server.stopped().restore(server.source(file), REFUSE, other_ensemble=True)

    server.data.mkdir(), restore(file := server.snapshot(""))
    server.data.rmdir(), touch(server.logs, server.log.name), restore(file)
    server.data.mkdir()
    with server.refusing("data_exists", server.data):
        restore(None)
    lock = DirectoryLock(server.logs)
    with raises("server_running", f"{server.logs}: ", "--live", "pid"):
        restore(None)
    lock.release()
    assert len(orders) == 2


@pytest.mark.parametrize("flushed", ["", None])
def test_the_history_of_another_ensemble_needs_consent_even_without_a_tree(server, orders, flushed):
    file, restore = server.write("", flushed).snapshot(""), server.stopped().restore
    foreign = server.source(file, ensemble=THEIRS)
    for step in (restore, server.preview):
        with server.refusing("other_ensemble", "source", " --other-ensemble "):
            step(foreign, KEEP_LOG, other_ensemble=False)
    restore(foreign, KEEP_LOG, other_ensemble=True)
    restore(server.source(file, ensemble=THEIRS, is_own=True), KEEP_LOG, other_ensemble=False)
    restore(server.source(file, ensemble=type(OURS)()), KEEP_LOG, other_ensemble=False)
    restore(server.source(file, file), KEEP_LOG, other_ensemble=True)
    assert [order["other_ensemble"] for order in orders] == [True] * 4


def test_a_preview_has_the_checks_and_the_consequences_of_the_restore(server, monkeypatch):
    file, plan = server.write("1").snapshot("1"), Plan(Path(), {}, 1, frozenset(), {"/e": 1}, [])
    request = Request(server.config, "/", False, True, True, is_sent=False)

    def first_plan(*arguments):
        assert arguments == (server.past, request, 7)
        return nullcontext(plan)

    monkeypatch.setattr(stopped, "first_plan", first_plan)
    monkeypatch.setattr(stopped, "committed_of", lambda config: config.data_dir and 7)
    foreign = server.source(file, file, ensemble=THEIRS)
    with server.refusing("other_ensemble", "source", " --other-ensemble "):
        server.preview(foreign, REPLACE)
    with server.refusing("data_exists", server.tree):
        server.preview(foreign, REFUSE)
    preview = server.preview(server.source(file, ensemble=THEIRS), REPLACE, other_ensemble=True)
    assert preview == Preview(server.past, request, replace(plan, ephemerals={}), None, True, False)
    touch(server.data, "myid")
    empty = Plan(Path("/dev/null"), {}, 0, frozenset(), {}, [])
    before = server.content()
    assert server.preview(foreign, KEEP_LOG) == Preview(server.past, request, empty, None)
    assert server.content() == before
    monkeypatch.setattr(stopped, "folder_of_server", lambda config: config.data_dir)
    imported = apache_files(server.folder / "version-2", "", "", "")
    for snapshot, keeps in [(file, True), (imported, False)]:
        preview = server.preview(server.source(file, snapshot), REPLACE, keep_sessions=keeps)
        assert (preview.sessions_expire, preview.rejected_by_members) == (False, snapshot == file)
        assert preview.refusal.code == "server_running"
    execute(file, "UPDATE node SET data = x'00'")
    with server.refusing("snapshot_damaged", file, "source"):
        server.preview(foreign, KEEP_LOG)


# ---- a log that has lost its end


def test_a_standalone_server_is_renewed_before_it_gives_up_transactions(server, monkeypatch):
    owned = []
    monkeypatch.setattr(stopped, "give_to_owner", owned.append)
    server.write("12").mark(zxid=3)
    touch(server.snapshots, "snapshot.2", "snapshot.500000000")
    with monkeypatch.context() as patch, server.refusing("disk_full", server.data):
        patch.setattr(stopped, "order_end_of_sessions", failing(errno.ENOSPC))
        stopped.accept_log_end(server.config)
    put_aside, seen = stopped.put_aside, []

    def observed(*arguments):
        moved = put_aside(*arguments)
        seen.append(
            (server.live_meta().losses, identity.read(server.data), names(server.snapshots))
        )
        return moved

    monkeypatch.setattr(stopped, "put_aside", observed)
    done = stopped.accept_log_end(server.config)
    assert seen == [(losses, OURS.renewed(5 * EPOCH), {"snapshot.2"}) for losses in (0, 1)]
    assert done == GivenUp(
        done.reason, 2, 3, (), 0, tuple(server.snapshots.glob("replaced-*")), True
    )
    assert (server.sessions_after("12"), PROGRESS_NAME in names(server.data)) == (
        {SESSION: ENDED},
        False,
    )
    assert (set(owned), server.sealed[-1]) == ({server.data, server.logs}, {"may_be_short": True})


def test_a_complete_log_loses_only_later_snapshots(server):
    touch(server.snapshots, "snapshot.0", "snapshot.1"), server.logs.mkdir()
    done = stopped.accept_log_end(server.config)
    assert done == GivenUp("", 0, 0, (), 0, tuple(server.snapshots.glob("replaced-*")), False)
    assert (names(server.snapshots), descriptors(server.folder)) == ({"snapshot.0"}, [])
    server.tree.write_bytes(b"damaged" * 100)
    with server.refusing("tree_damaged", server.tree):
        stopped.accept_log_end(server.config)


@pytest.mark.parametrize("is_configured", [True, False])
def test_a_member_keeps_its_identity_and_its_sessions_and_may_vote_again(server, is_configured):
    server.write("12", "1", member=int(not is_configured)).mark(zxid=3)
    if is_configured:
        (server.data / "myid").write_text("1")
        members = {f"server.{n}": f"127.0.0.1:{n}888:{n}999" for n in (1, 2, 3)}
        server.configure(members | {"initLimit": "5", "syncLimit": "2"})
    done = stopped.accept_log_end(server.config)
    assert (done.end, done.promised, done.renewed, identity.read(server.data)) == (
        2,
        3,
        False,
        OURS,
    )
    assert DiskMarks.parse((server.data / PROGRESS_NAME).read_bytes()).loss_accepted
    assert server.sessions_after("1") == {SESSION: 4000}, "the proposal 0x2 is not committed"


def test_a_members_loss_is_recorded_durably_with_the_marks_of_its_own_ensemble(server):
    server.data.mkdir(), identity.write(server.data, OURS)
    path = server.data / PROGRESS_NAME
    ours, theirs = (DiskMarks(one.id, {2: 9}, rolled_back=True).encode() for one in (OURS, THEIRS))
    for content, marks in [(ours, {2: 9}), (theirs, {}), (b"damaged", {})]:
        path.write_bytes(content)
        with system_calls("fsync") as calls:
            stopped._accept_members_loss(server.data)
        assert DiskMarks.parse(path.read_bytes()) == DiskMarks(OURS.id, marks, False, True)
        assert calls[1:] == [("fsync", "data")]
