"""Making a stopped server's files from the folders of an Apache ZooKeeper server: `zkd import`.

The source is read twice, into a model and into the new files. These become valid only after both
agree in every znode and session, in the same step as those of a restore (restore.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path

from zkd.apache.folders import ApacheFolders, outer
from zkd.apache.model import ApacheModel
from zkd.apache.source import ACCEPT_END, SourceState, apply_log, counted, load_snapshot
from zkd.base.errors import OperatorError
from zkd.storage import restore
from zkd.storage.apache_log import FOLDER, logged_above
from zkd.storage.apache_tree import write_tree_file
from zkd.storage.aside import Folders, take_back
from zkd.storage.check import Progress
from zkd.storage.files import find_log
from zkd.storage.generation import NodeRow
from zkd.storage.log import LogReader
from zkd.storage.reader import TreeReader
from zkd.storage.renaming import take_new_names
from zkd.storage.renewal import Renewal
from zkd.storage.replay import replayer
from zkd.storage.settings import StorageSettings
from zkd.system.ownership import make_folder
from zkd.tree.ephemeral import ENDED_SESSION_MS

TreeAfter = Callable[
    [TreeReader, Iterator[tuple[int, bytes]]], tuple[Iterable[NodeRow], Mapping[int, int]]
]
"""The znodes and the sessions that a server has after it has applied (zxid, body) to a tree."""


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """What the operator allows: the options of `zkd import` with these names."""

    replace: bool = False
    accept_log_end: bool = False
    accept_digest: bool = False


@dataclass(frozen=True, slots=True)
class Imported:
    """What was imported. `moved`: the folders with the previous data. `settings`: those that the
    znodes need. `refusal`: why the server would not start; None if it starts."""

    source: SourceState
    nodes: int
    sessions: int
    epochs: tuple[int, int]
    settings: dict[str, str]
    moved: tuple[Path, ...]
    refusal: OperatorError | None


def require_apart(source: ApacheFolders, *targets: Path) -> None:
    """Raises OperatorError if a target lies in the source, or has data of Apache ZooKeeper."""
    sources = [outer(folder).resolve() for folder in (source.snapshot_dir, source.log_dir)]
    for target in targets:
        if any(map(target.resolve().is_relative_to, sources)) or any((target / FOLDER).glob("*")):
            raise OperatorError(
                "zkd's data cannot be in a folder of Apache ZooKeeper",
                str(target),
                "choose another folder, with --data or as dataDir and dataLogDir in --config",
            )


def import_folders(
    source: ApacheFolders,
    data_dir: Path,
    log_dir: Path,
    settings: StorageSettings,
    options: ImportOptions,
    *,
    tree_after: TreeAfter,
    progress: Progress,
    before_replacing: Callable[[], None] = lambda: None,
) -> Imported:
    """Write the files of a server. After an OperatorError its data is as it was.
    `before_replacing` is called when the source is read, if the server has data."""
    require_apart(source, data_dir, log_dir)
    source.require_no_writer()
    if not options.accept_log_end:
        _require_log(source)
    before, epochs = source.file_states(), source.epochs()
    for folder in (data_dir, log_dir):
        make_folder(folder)
    with restore.locked(data_dir, log_dir), restore.writing(data_dir), ExitStack() as stack:
        take_back(Folders(data_dir, log_dir))
        take_new_names(log_dir)
        there = restore.files_of(data_dir) + restore.files_of(log_dir)
        killed = (log_dir / restore.NEW_LOG).exists() and not find_log(log_dir).exists()
        if there and not (options.replace or killed):  # a killed import leaves a tree without a log
            mend = "--replace replaces it (the old data is moved aside)"
            raise OperatorError("this folder already has the data of a server", str(there[0]), mend)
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
                f"{len(ended)} sessions have ended and still own ephemeral znodes: the server "
                "deletes these after its start, as Apache ZooKeeper would"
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
                nodes, sessions = tree_after(reader, rows.read(reader.zxid))
                differs = model.first_difference(counted(nodes, "compare", count, progress))
            source.require_unchanged(before)
            if differs is not None or sessions != model.sessions:
                raise OperatorError(
                    f"two readings of the source disagree: {differs or 'the sessions differ'}",
                    str(state.snapshot or source.log_dir),
                    "start and stop Apache ZooKeeper, which writes a new snapshot; then try again",
                )

        if there:
            before_replacing()
        reader = stack.enter_context(closing(TreeReader(path)))
        job = restore.Restore(reader, data_dir, log_dir, settings, replayer(settings), progress)
        logged = islice(logged_above(source.log_dir, reader.zxid), state.transactions)
        standalone = settings.commit_on_append and not any(epochs)
        identity_at = partial(Renewal().of_import, job.folders, standalone=standalone)
        job.anew(logged, fuzzy=True, identity_at=identity_at, epochs=epochs, verify=compare)
        needed = model.needed_settings()
    _, _, refusal = restore.opened_once(data_dir, log_dir, settings, replayer(settings))
    return Imported(state, count, len(model.sessions), job.epochs, needed, job.moved, refusal)


def _require_log(source: ApacheFolders) -> None:
    """Without a log file the operator has probably forgotten the dataLogDir."""
    separate = source.log_dir != source.snapshot_dir and source.log_dir.name == FOLDER
    if not source.logs() and not separate:
        raise OperatorError(
            "there are no log files here, so the newest transactions may be missing",
            str(source.log_dir),
            f"give the dataLogDir of Apache ZooKeeper as the second folder; {ACCEPT_END}",
        )


def _judge_digest(source: ApacheFolders, state: SourceState, options: ImportOptions) -> None:
    if state.digest_equal is not False:
        return
    what = f"the tree at 0x{state.zxid:x} does not have the digest that Apache ZooKeeper recorded"
    if not options.accept_digest:
        raise OperatorError(
            what,
            str(source.log_dir),
            "are snapshots and log of one server, and complete? If they are, --accept-digest "
            "imports them: Apache ZooKeeper also starts with a wrong digest",
        )
    state.warnings.append(what)
