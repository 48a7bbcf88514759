"""Builds a stopped server's files from Apache ZooKeeper's data directories, for `zkd import`.

The source is read twice, into a model and into the new files. These become valid only after both
agree in every znode and session, in the same step as restored files
(zkd/storage/snapshots/restore.py).
"""

from __future__ import annotations

import shlex
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.file_systems import require_features
from zkd.base.system.files import replace_bytes
from zkd.base.system.ownership import make_folder
from zkd.config import Config, ConfigError
from zkd.config.derived import storage_settings
from zkd.config.loader import data_directories
from zkd.ops.apache.folders import ID_MAX, MYID, ApacheFolders, outer, read_number
from zkd.ops.apache.model import ApacheModel
from zkd.ops.apache.source import ACCEPT_END, SourceState, apply_log, counted, load_snapshot
from zkd.ops.archive.recording import seal_history
from zkd.ops.client.target import Target
from zkd.plugins.trees import CurrentTree
from zkd.storage.apache.conversion import write_tree_file
from zkd.storage.apache.log_file import FOLDER, logged_above
from zkd.storage.apache.snapshot_file import is_snapshot
from zkd.storage.files import find_log
from zkd.storage.repair.aside import Folders, roll_back
from zkd.storage.repair.check import Progress
from zkd.storage.repair.renaming import rename_old_files
from zkd.storage.snapshots import restore
from zkd.storage.snapshots.renewal import Renewal
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.replay import replayer
from zkd.tree.ephemeral import ENDED_SESSION_MS


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """The options of `zkd import` that have these names."""

    replace: bool = False
    accept_log_end: bool = False
    accept_digest: bool = False


@dataclass(frozen=True, slots=True)
class Imported:
    """The result of an import. `moved` are the directories with the previous data, and `settings`
    are the keys that the znodes need. `refusal` is why the server would not start; None if it
    starts."""

    source: SourceState
    nodes: int
    sessions: int
    epochs: tuple[int, int]
    settings: dict[str, str]
    moved: tuple[Path, ...]
    my_id: int | None
    refusal: OperatorError | None


def source_folders(source: Path, source_log: Path | None) -> ApacheFolders:
    """Find the directories of Apache ZooKeeper. For a file, the OperatorError names the command
    that was probably meant."""
    name = shlex.quote(str(source))
    if on_disk.is_dir(source):
        if source_log is not None and on_disk.is_file(source_log):
            mend = f"specify zkd's configuration with an option: --server {source_log}"
            raise OperatorError(
                "this is a file, not a dataLogDir", str(source_log), mend, code="usage"
            )
        return ApacheFolders.find(source, source_log)
    mend = f"specify its dataDir; for a file with a subtree: zkd subtree import {name}"
    if on_disk.is_file(source) and (source.name.startswith("snapshot.") or is_snapshot(source)):
        mend = f"specify its dataDir; for only this snapshot: zkd restore {name}"
    what = "this is not a directory" if on_disk.exists(source) else "no such directory"
    raise OperatorError(
        f"{what}: `zkd import` reads Apache ZooKeeper's data", str(source), mend, code="usage"
    )


def server_for(source: ApacheFolders, target: Target) -> Config:
    """Load the server that gets the data. A member that lacks only the file myid gets the source's
    number first. Raises OperatorError."""
    my_id = source.my_id()
    try:
        return target.files_to_fill
    except ConfigError:
        file = target.source[0] if target.is_named else None
        if file is None or my_id is None:
            raise
    targets = data_directories(file)  # raises again unless the error is about the file myid
    _require_apart(source, *targets)
    _keep_my_id(targets[0], my_id)
    return target.files_to_fill


def _require_apart(source: ApacheFolders, *targets: Path) -> None:
    """Raise OperatorError if a target directory lies within the source, or has data of Apache
    ZooKeeper."""
    sources = [outer(folder).resolve() for folder in (source.snapshot_dir, source.log_dir)]
    for target in targets:
        if any(map(target.resolve().is_relative_to, sources)) or any((target / FOLDER).glob("*")):
            raise OperatorError(
                "zkd cannot store its data in an Apache ZooKeeper directory",
                str(target),
                "choose another directory, with --data or as dataDir and dataLogDir in CONFIG",
                code="apache_data",
            )


def import_folders(
    source: ApacheFolders, server: Config, options: ImportOptions, progress: Progress
) -> Imported:
    """Write the files of a stopped server. After an OperatorError its data is as it was."""
    data_dir, log_dir, settings = server.data_dir, server.data_log_dir, storage_settings(server)
    source_id = source.my_id()
    _require_apart(source, data_dir, log_dir)
    source.require_no_writer()
    if not options.accept_log_end:
        _require_log(source)
    before, epochs = source.file_states(), source.epochs()
    for folder in (data_dir, log_dir):
        require_features(folder)
        make_folder(folder)
    with restore.locked(data_dir, log_dir), restore.writing(data_dir), ExitStack() as stack:
        roll_back(Folders(data_dir, log_dir))
        rename_old_files(log_dir)
        there = restore.files_of(data_dir) + restore.files_of(log_dir)
        killed = on_disk.exists(log_dir / restore.NEW_LOG) and not on_disk.exists(find_log(log_dir))
        if there and not (options.replace or killed):  # a killed import leaves a tree without a log
            mend = "--replace replaces it (the old data is moved aside)"
            raise OperatorError(
                "this directory already contains server data",
                str(there[0]),
                mend,
                code="data_exists",
            )
        scratch = stack.enter_context(restore.scratch_folder(data_dir))
        model = stack.enter_context(closing(ApacheModel(scratch / "model.db")))
        try:
            state = load_snapshot(source, model, progress)
            apply_log(source, model, state, progress, accept_log_end=options.accept_log_end)
        finally:
            source.require_unchanged(before)
        _judge_digest(source, state, options)
        count = model.node_count()
        ended = dict.fromkeys(model.lost_sessions(), ENDED_SESSION_MS)
        if ended:
            model.sessions |= ended
            state.warnings.append(
                f"{len(ended)} closed sessions still own ephemeral znodes: the server deletes "
                "these znodes after it starts, as Apache ZooKeeper would"
            )
        path = write_tree_file(
            state.snapshot,
            scratch,
            settings.tree,
            more_sessions=ended.items(),
            watched=lambda nodes: counted(nodes, "convert", count, progress),
        )

        def compare(tree: Path, log: Path) -> None:
            with closing(TreeReader(tree)) as reader, closing(LogReader(log)) as rows:
                after = CurrentTree(reader, rows.read(reader.zxid), settings.tree)
                differs = model.first_difference(counted(after.rows(), "compare", count, progress))
            source.require_unchanged(before)
            if differs is not None or after.sessions() != model.sessions:
                raise OperatorError(
                    f"two passes over the source disagree: {differs or 'the sessions differ'}",
                    str(state.snapshot or source.log_dir),
                    "start and stop Apache ZooKeeper, which writes a new snapshot; then try again",
                )

        if there:
            seal_history(server)
        reader = stack.enter_context(closing(TreeReader(path)))
        job = restore.RestoreJob(reader, data_dir, log_dir, settings, replayer(settings), progress)
        logged = islice(logged_above(source.log_dir, reader.zxid), state.transactions)
        standalone = settings.commit_on_append and not any(epochs)
        identity_at = partial(Renewal().of_import, job.folders, standalone=standalone)
        job.with_new_log(logged, fuzzy=True, identity_at=identity_at, epochs=epochs, verify=compare)
        needed = model.needed_settings()
    _, _, refusal = restore.recover_once(data_dir, log_dir, settings, replayer(settings))
    my_id, sessions = _keep_my_id(data_dir, source_id), len(model.sessions)
    state.warnings += _advice(server, needed, sessions)
    if source_id not in (None, my_id):
        state.warnings.append(
            f"the source is server {source_id}, but this server's myid remains {my_id}"
        )
    return Imported(state, count, sessions, job.epochs, needed, job.moved, my_id, refusal)


def _require_log(source: ApacheFolders) -> None:
    """Refuse a source without log files, because the operator has probably omitted the
    dataLogDir."""
    separate = source.log_dir != source.snapshot_dir and source.log_dir.name == FOLDER
    if not source.logs() and not separate:
        raise OperatorError(
            "there are no log files here, so the newest transactions may be missing",
            str(source.log_dir),
            f"specify Apache ZooKeeper's dataLogDir as the second directory; {ACCEPT_END}",
            code="log_missing",
        )


def _judge_digest(source: ApacheFolders, state: SourceState, options: ImportOptions) -> None:
    if state.digest_equal is not False:
        return
    what = f"the tree at 0x{state.zxid:x} does not match the digest that Apache ZooKeeper recorded"
    if not options.accept_digest:
        raise OperatorError(
            what,
            str(source.log_dir),
            "check that the snapshots and logs are complete and come from the same server; if so, "
            "--accept-digest imports them (Apache ZooKeeper also starts despite a digest mismatch)",
            code="digest_mismatch",
        )
    state.warnings.append(what)


def _keep_my_id(data_dir: Path, my_id: int | None) -> int | None:
    """Write the file myid unless it exists, and return the number in it."""
    own = read_number(data_dir / MYID, ID_MAX)
    if own is not None or my_id is None:
        return own
    make_folder(data_dir)
    replace_bytes(data_dir / MYID, b"%d\n" % my_id, sync="content and name", adopted=True)
    return my_id


def _advice(server: Config, needed: dict[str, str], sessions: int) -> list[str]:
    """Return advice on the settings that the configuration lacks for the imported data."""
    enabled = {
        "extendedTypesEnabled": server.extended_types_enabled,
        "emulate353TTLNodes": server.emulate_353_ttl_nodes,
    }
    advice = [
        f"there are TTL znodes: set {key}={value} before the first start"
        for key, value in needed.items()
        if not enabled[key]
    ]
    if sessions and (not server.servers or "session.key" in server.raw):
        advice.append(
            "clients can keep their sessions only if the configuration has a server.N line and no "
            "session.key (docs/migration.md)"
        )
    return advice
