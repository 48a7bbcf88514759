"""Replaces a stopped server's files with a past tree, or with files that a restore moved aside.

The old files are moved into a directory `replaced-...`, never removed
(zkd/storage/snapshots/restore.py). `accept_log_end` lets a server start whose log has lost its end.

Snapshots that are newer than the restored state, or belong to another ensemble, move to a directory
of the same name in `snapshots`. If a member was killed, an undo does not close the sessions of its
last 2 s, which time out as usual.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError, Reason
from zkd.base.system.files import replace_bytes
from zkd.base.system.ownership import give_to_owner
from zkd.config import Config
from zkd.config.derived import storage_settings, tree_settings
from zkd.ops.archive.history import with_archive
from zkd.ops.archive.recording import seal_history
from zkd.ops.archive.store import Store
from zkd.ops.backup.destination import configured_store, is_configured
from zkd.ops.local.histories import history_store
from zkd.ops.local.processes import committed_of, folder_of_server, may_be_member
from zkd.ops.restore.live import Plan, Preview, Request, first_plan, present_tree
from zkd.ops.restore.past import PastTree, RestoreSource, require_same_ensemble
from zkd.ops.snapshots.reading import native_file
from zkd.storage import identity
from zkd.storage.engine import Engine
from zkd.storage.files import END_SESSIONS_NAME, PENDING_RESTORES, PROGRESS_NAME, find_log
from zkd.storage.repair.aside import Folders, put_aside
from zkd.storage.repair.check import Progress, check, check_tree_readable
from zkd.storage.repair.recovery import GivenUp
from zkd.storage.snapshots.renewal import Renewal, highest_zxid, order_end_of_sessions
from zkd.storage.snapshots.restore import (
    ExistingData,
    Restored,
    RestoreJob,
    is_in_apache_folder,
    later_snapshots,
    locked,
    require_restorable,
    restore,
    with_stored_role,
    writing,
)
from zkd.storage.snapshots.snapshot import require_related
from zkd.storage.snapshots.undo import Undone, undo
from zkd.storage.txnlog.replay import replayer
from zkd.tree.paths import ROOT
from zkd.zab.progress import DiskMarks, owner_of

WHILE_RUNNING: Final = (
    "add --path or --live to restore while it is running, or stop it and add --replace"
)


@dataclass(frozen=True, slots=True)
class StoppedServer:
    """A server whose files are to be replaced. `renewal` has the operator's wishes for zxids and
    sessions. The methods raise OperatorError."""

    server: Config
    renewal: Renewal
    progress: Progress
    warn: Callable[[str], None]

    def restore(
        self, source: RestoreSource, existing: ExistingData, *, other_ensemble: bool
    ) -> tuple[Restored, PastTree | None]:
        """Write and check the files. The second result is None if the source is a snapshot."""
        server, renewal = self.server, self.renewal
        is_replaced = existing is not ExistingData.KEEP_LOG
        if (snapshot := source.snapshot) is not None:
            renewal = self._with_archives(renewal) if is_replaced else renewal
            with native_file(snapshot, source.find_config, tree_settings(server)) as file:
                return self._write(file, existing, renewal, other_ensemble=other_ensemble), None
        _require_stopped(server, existing)
        with source.opened(server, ROOT, self.progress) as past:
            if not other_ensemble:
                _require_own(past, server)
            highest = max(renewal.highest_zxid, past.highest_zxid)
            renewal = replace(
                renewal, source=past.ensemble, highest_zxid=highest, given_up=past.given_up
            )
            if is_replaced:
                renewal = self._with_archives(renewal, backup=not source.from_backup)
            # `_require_own` has compared the ensembles.
            return self._write(past.reader.path, existing, renewal, other_ensemble=True), past

    @contextmanager
    def previewed(
        self, source: RestoreSource, existing: ExistingData, *, other_ensemble: bool
    ) -> Iterator[Preview]:
        """Yield the plan of `restore`, as the writes of a live restore with the same result. Raises
        the errors of `restore`, except that a running server is only reported as a refusal."""
        server = self.server
        running = Reason("server_running", f"the server is running; {WHILE_RUNNING}")
        refusal = running if is_running(server) else None
        request = Request(
            server,
            ROOT,
            only_missing=False,
            other_ensemble=True,  # `_examined` compares the ensembles
            delete_ephemerals=True,
            is_sent=False,
        )
        with ExitStack() as stack:
            examined = self._examined(source, existing, other_ensemble=other_ensemble)
            past = stack.enter_context(examined)
            if existing is ExistingData.KEEP_LOG:  # the log has all writes
                plan = Plan(Path(os.devnull), Counter(), 0, frozenset(), {}, [])
            else:
                plan = stack.enter_context(first_plan(past, request, committed_of(server)))
            yield Preview(
                past,
                request,
                replace(plan, ephemerals={}),
                refusal,
                sessions_expire=self.ends_sessions(source, existing),
                rejected_by_members=_renews(source, existing) and may_be_member(server),
            )

    @contextmanager
    def _examined(
        self, source: RestoreSource, existing: ExistingData, *, other_ensemble: bool
    ) -> Iterator[PastTree]:
        """Open the source after the checks of `restore`, except whether the server runs. Nothing
        is written."""
        server, settings = self.server, storage_settings(self.server)
        folders = server.data_dir, server.data_log_dir
        with source.opened(server, ROOT, self.progress) as past:
            if not other_ensemble and source.snapshot is None:
                _require_own(past, server)
            elif not other_ensemble and existing is ExistingData.REPLACE:
                require_related(past.ensemble, past.where, *folders, "--other-ensemble")
            job = RestoreJob(past.reader, *folders, settings, replayer(settings), self.progress)
            require_restorable(job, past.where, existing)
            yield past

    def ends_sessions(self, source: RestoreSource, existing: ExistingData) -> bool:
        """Whether all sessions expire through `restore`."""
        return _renews(source, existing) and not self.renewal.keep_sessions

    def undo(self, folder: Path | None) -> Undone:
        """Bring back the files in `folder`, by default those that were moved aside last."""
        server, settings = self.server, storage_settings(self.server)
        return undo(
            server.data_dir,
            server.data_log_dir,
            settings,
            effects_of=replayer(settings),
            folder=None if folder is None else folder.absolute(),
            before_replacing=self._before_replacing,
            renewal=self._with_archives(self.renewal),
        )

    def _write(
        self, snapshot: Path, existing: ExistingData, renewal: Renewal, *, other_ensemble: bool
    ) -> Restored:
        server, settings = self.server, storage_settings(self.server)
        done = restore(
            snapshot.absolute(),
            server.data_dir,
            server.data_log_dir,
            settings,
            effects_of=replayer(settings),
            progress=self.progress,
            existing=existing,
            before_replacing=self._before_replacing,
            renewal=renewal,
            other_ensemble=other_ensemble,
        )
        if done.refusal is None:
            for first in check(server.data_dir, server.data_log_dir, self.progress):
                raise OperatorError(
                    f"restored, but {first.what}", first.where, first.mend, code=first.code
                )
        return done

    def _before_replacing(self) -> None:
        """Seal the history, and cancel an HTTP restore that a crash has interrupted: the next start
        would put its snapshot in place of the restored data."""
        seal_history(self.server)
        folders = Folders(self.server.data_dir, self.server.data_log_dir)
        with writing(folders.data):
            put_aside(folders, folders.data.glob(PENDING_RESTORES))

    def _with_archives(self, renewal: Renewal, *, backup: bool = True) -> Renewal:
        """Add what the server's history and configured backup know. Their errors are warnings."""
        stores: dict[str, Callable[[Config], Store]] = {"history": history_store}
        if backup and is_configured(self.server):
            stores["backup"] = configured_store
            self.progress("looking for the highest zxid in the backup", 0, 0)  # it can be remote
        for name, store_of in stores.items():
            try:
                renewal = with_archive(renewal, store_of(self.server))
            except OperatorError as error:
                what = f"the {name} cannot be read, so its zxids are not considered"
                self.warn(f"{what}: {error.what}")
        return renewal


def _renews(source: RestoreSource, existing: ExistingData) -> bool:
    """Whether a restore gives the data a new ensemble ID, which other members reject."""
    is_import = source.snapshot is not None and is_in_apache_folder(source.snapshot)
    return existing is not ExistingData.KEEP_LOG and not is_import


def is_running(server: Config) -> bool:
    """Whether a server runs on these directories. Unlike a restore, this takes no lock."""
    try:
        folder_of_server(server)
    except OperatorError:
        return False
    return True


def _require_stopped(server: Config, existing: ExistingData) -> None:
    """Raise OperatorError if the server runs, or has data that may not be replaced."""
    if not on_disk.exists(find_log(server.data_log_dir)) or not on_disk.is_dir(server.data_dir):
        return
    try:
        with locked(server.data_dir, server.data_log_dir):
            pass
    except OperatorError as error:
        what = f"the server is running: {error.what}"
        raise OperatorError(what, error.where, WHILE_RUNNING, code="server_running") from error
    if existing is ExistingData.REFUSE:
        raise OperatorError(
            "this directory already contains server data",
            str(server.data_dir),
            "--plan shows what would change; --replace moves the old data aside and replaces it",
            code="data_exists",
        )


def _require_own(past: PastTree, server: Config) -> None:
    """Raise OperatorError if the server's data is from another ensemble than the past tree."""
    with ExitStack() as stack:
        try:
            present = stack.enter_context(present_tree(server, None))
        except OperatorError, apsw.Error:  # lost or damaged data is a reason to restore
            if not past.is_own:
                folders = server.data_dir, server.data_log_dir
                require_related(past.ensemble, past.where, *folders, "--other-ensemble")
            return
        require_same_ensemble(past, server, present, present.node_count)


def accept_log_end(server: Config) -> GivenUp:
    """Let the log of a stopped server end where it does. After an OperatorError nothing is given
    up. A tree that cannot be read is reported first, because it must be repaired first."""
    for finding in check_tree_readable(server.data_dir, server.data_log_dir):
        raise OperatorError(finding.what, finding.where, finding.mend, code=finding.code)
    folders = Folders(server.data_dir, server.data_log_dir)
    settings = with_stored_role(storage_settings(server), folders)
    standalone = settings.commit_on_append
    reached = highest_zxid(folders)
    seal_history(server, may_be_short=True)  # a loss begins a new timeline
    moved: list[Path] = []

    def renews(end: int, promised: int) -> bool:
        return standalone and promised > end  # a member gets the rest from its leader

    def prepare(end: int, promised: int) -> None:
        """Write everything that must be durable before a server can start with the shorter log."""
        with writing(folders.data):
            if renews(end, promised):
                order_end_of_sessions(folders.data / END_SESSIONS_NAME)
                renewed = identity.read_or_empty(folders.data).renewed(max(reached, promised))
                identity.write(folders.data, renewed)
            if not standalone:
                _accept_members_loss(folders.data)
            moved.extend(put_aside(folders, later_snapshots(folders.data, end)))

    settings = replace(settings, accept_log_end=True, before_giving_up=prepare)
    try:
        engine = Engine(folders.data, folders.log, settings, effects_of=replayer(settings))
        given_up = engine.given_up or GivenUp("", engine.durable, engine.durable, ())
        engine.close()
        # A complete log can have later snapshots too.
        moved.extend(put_aside(folders, later_snapshots(folders.data, given_up.end)))
    finally:
        for folder in {folders.data, folders.log}:
            give_to_owner(folder)
    renewed = renews(given_up.end, given_up.promised)
    return replace(given_up, snapshots=tuple(moved), renewed=renewed)


def _accept_members_loss(data_dir: Path) -> None:
    """Let a member vote although the other members have seen its log get further."""
    path, known = data_dir / PROGRESS_NAME, DiskMarks(owner_of(identity.read_or_empty(data_dir)))
    with suppress(FileNotFoundError, ValueError):  # a server also ignores a damaged file
        stored = DiskMarks.parse(path.read_bytes())
        known = stored if stored.ensemble == known.ensemble else known
    accepted = replace(known, rolled_back=False, loss_accepted=True)
    replace_bytes(path, accepted.encode(), sync="content and name")
