"""`zkd restore`: a past tree out of a snapshot, a backup or the server's own history.

A stopped server gets new files. What was there is moved into a folder `replaced-...`, never
removed; `--undo` brings it back. A serving one gets transactions (zkd/cli/history/live.py).
"""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import (
    AbstractContextManager,
    ExitStack,
    contextmanager,
    nullcontext,
)
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apsw
import click

from zkd.archive import names
from zkd.archive.given_up import with_archive
from zkd.archive.history import History, Moment
from zkd.archive.store import Store
from zkd.backup.destination import configured_store, is_configured
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.files import (
    arguments_for,
    bar,
    is_configuration,
    server_of,
    server_to_alter,
    server_to_fill,
    which_server,
)
from zkd.cli.history import live
from zkd.cli.history.arguments import BEFORE, MomentType, which_timeline, znode_path
from zkd.config import Config
from zkd.config.derived import storage_settings, tree_settings
from zkd.local.histories import backup_history, history_store, opened_history, server_history
from zkd.local.processes import folder_of_server
from zkd.restore.past import PastTree, from_history, from_snapshot, require_same_ensemble
from zkd.restore.rewriting import present_tree
from zkd.snapshots.current import data_missing
from zkd.snapshots.origin import seal_history
from zkd.snapshots.reading import native_file
from zkd.storage.check import check as check_files
from zkd.storage.files import find_log
from zkd.storage.renewal import ZXID_MAX, Renewal, line_of
from zkd.storage.replay import replayer
from zkd.storage.restore import ExistingData, Restored, locked
from zkd.storage.restore import restore as restore_files
from zkd.storage.undo import undo
from zkd.system import rights
from zkd.system.termination import unwound_on_sigterm
from zkd.tree.paths import ROOT


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """What is restored. `path`: SOURCE; without it the history of the server that is restored, or
    with `from_backup` its backup."""

    path: Path | None
    from_backup: bool
    moment: Moment | None
    timeline: str | None

    @property
    def is_snapshot(self) -> bool:
        """Whether the source is one file; a folder that is neither a backup nor asked for a moment
        counts as one, for the error that names the file in it."""
        path = self.path
        if path is None or self.from_backup:
            return False
        if path.is_dir():
            return self.moment is None and not any(names.parse(one.name) for one in path.iterdir())
        return not is_configuration(path)

    @contextmanager
    def opened(self, server: Config, below: str, quiet: bool) -> Iterator[PastTree]:
        """The tree for a server, of which only the subtree `below` is right."""
        with ExitStack() as stack:
            if self.path is not None and self.is_snapshot:
                past = stack.enter_context(from_snapshot(self.path, server))
            else:
                with self._history(server) as history, bar(quiet) as progress:
                    wanted = self.moment or Moment(), self.timeline, below
                    past = stack.enter_context(from_history(history, *wanted, server, progress))
            yield past

    def _history(self, server: Config) -> AbstractContextManager[History]:
        if self.path is not None:
            return opened_history(self.path, from_backup=self.from_backup)
        if self.from_backup:
            return nullcontext(backup_history(configured_store(server)))
        return server_history(server)


@dataclass(frozen=True, slots=True)
class Job:
    """What the options ask of the restore of a stopped server."""

    server: Config
    existing: ExistingData
    renewal: Renewal
    other_ensemble: bool
    as_json: bool


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("snapshot", metavar="[SOURCE]", required=False, type=click.Path(path_type=Path))
@which_server
@click.option("--to-zxid", type=MomentType(times=False), help="The state after this transaction.")
@click.option(
    "--to-time", type=MomentType(zxids=False), help="The state at this time (UTC) or age (15m, 2h)."
)
@click.option("--before", type=BEFORE, help="The state before this transaction.")
@which_timeline
@click.option("--from-backup", is_flag=True, help="Read the backup that CONFIG names.")
@click.option(
    "--path", callback=znode_path, help="Bring back only this subtree, while the server runs."
)
@click.option(
    "--live", "is_live", is_flag=True, help="Bring back the whole tree while the server runs."
)
@click.option(
    "--only-missing", is_flag=True, help="With --path or --live: leave existing znodes alone."
)
@click.option(
    "--delete-ephemerals",
    is_flag=True,
    help="With --path or --live: delete ephemeral znodes that are in the way, even held locks.",
)
@click.option("--plan", is_flag=True, help="Show what would change, and change nothing.")
@click.option("--other-ensemble", is_flag=True, help="Accept the data of another ensemble.")
@click.option(
    "--keep-log",
    is_flag=True,
    help="Repair a damaged tree: restore the snapshot, then apply the server's own log above it.",
)
@click.option("--replace", is_flag=True, help="Replace a stopped server's data, including its log.")
@click.option(
    "--undo",
    "undoes",
    is_flag=True,
    help="Bring back the data that the last --replace removed, or the data in the folder SOURCE.",
)
@click.option(
    "--above-zxid",
    type=MomentType(times=False),
    help="Give new transactions greater zxids than this one, which no file may know.",
)
@click.option(
    "--keep-sessions", is_flag=True, help="Let the sessions of a stopped server's data continue."
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@rights.private()
@unwound_on_sigterm()
def restore(
    snapshot: Path | None,
    config: Path | None,
    data: Path | None,
    log_dir: Path | None,
    to_zxid: Moment | None,
    to_time: Moment | None,
    before: Moment | None,
    timeline: str | None,
    from_backup: bool,
    path: str | None,
    is_live: bool,
    only_missing: bool,
    delete_ephemerals: bool,
    plan: bool,
    other_ensemble: bool,
    keep_log: bool,
    replace: bool,
    undoes: bool,
    above_zxid: Moment | None,
    keep_sessions: bool,
    as_json: bool,
) -> None:
    """Bring back the tree of a past moment, or one subtree of it.

    SOURCE is the folder of a backup, a snapshot of any installed format, or a tree-N.db. Without
    it the server's own history is read; another server's CONFIG or dataDir means that one's. A
    history needs --to-zxid, --to-time or --before; a backup without them gives its last state.

    The server is given by CONFIG or --data, or it is the default server. A SOURCE that is to become
    new files goes by default to the server that `zkd serve` starts in this directory.

    With --path or --live the server has to run, and its ensemble gets ordinary transactions.
    Otherwise it has to be stopped, and if it has data, --replace or --keep-log has to say what to
    do with it. --undo needs no SOURCE: `zkd restore --undo CONFIG`. Unless the log is kept, the
    sessions end, and new transactions get zxids above all that are known.
    """
    moments = [one for one in (to_zxid, to_time, before) if one is not None]
    serving = is_live or path is not None
    if keep_log + replace + undoes > 1:
        raise click.UsageError("give one of --keep-log, --replace and --undo")
    if len(moments) > 1:
        raise click.UsageError("give one of --to-zxid, --to-time and --before")
    if serving and (keep_log or replace):
        raise click.UsageError("--path and --live write to a running server, and replace no files")
    if only_missing and not serving:
        raise click.UsageError("--only-missing needs --path or --live")
    if delete_ephemerals and (only_missing or not serving):
        raise click.UsageError("--delete-ephemerals needs --path or --live, without --only-missing")
    if (above_zxid or keep_sessions) and (serving or keep_log):
        raise click.UsageError("--above-zxid and --keep-sessions are for data that are replaced")
    above = (above_zxid and above_zxid.zxid) or 0
    if above > ZXID_MAX:
        raise click.UsageError(f"--above-zxid takes a zxid up to 0x{ZXID_MAX:x}")
    renewal = Renewal(highest_zxid=above, keep_sessions=keep_sessions)
    if undoes:
        if moments or serving or plan or from_backup:
            raise click.UsageError("--undo brings back a stopped server's files, and nothing else")
        if snapshot is not None and not snapshot.is_dir() and config is None:
            snapshot, config = None, snapshot
        _undo(server_to_alter(config, data, log_dir), snapshot, renewal, as_json)
        return
    if snapshot is not None and config is None and data is None and is_configuration(snapshot):
        snapshot, config = None, snapshot
    source = RestoreSource(snapshot, from_backup, next(iter(moments), None), timeline)
    if snapshot is None and not from_backup and not moments:
        raise click.UsageError("name the SNAPSHOT or backup, or a moment of the server's history")
    if source.is_snapshot and moments:
        raise click.UsageError("a snapshot has one moment only: name a backup, or no SOURCE")
    may_be_service = not (config or data or log_dir) and (snapshot is None or serving or plan)
    server = (server_of if may_be_service else server_to_fill)(config, data, log_dir)
    if serving or plan:
        request = live.Request(
            server, path or ROOT, only_missing, other_ensemble, as_json, delete_ephemerals
        )
        if not plan:
            folder_of_server(server)
        elif (missing := data_missing(server.data_dir, server.data_log_dir)) is not None:
            raise missing
        with source.opened(server, request.below, as_json) as past:
            (live.show_plan if plan else live.restore_live)(past, request)
        return
    existing = ExistingData.REPLACE if replace else ExistingData.REFUSE
    existing = ExistingData.KEEP_LOG if keep_log else existing
    if snapshot is not None and source.is_snapshot:
        if not keep_log:
            renewal = _with_archives(renewal, server)
        job = Job(server, existing, renewal, other_ensemble, as_json)
        with native_file(snapshot, server.raw, tree_settings(server)) as file:
            _restore(file, str(snapshot), job)
        return
    _require_stopped(server, existing)
    with source.opened(server, ROOT, as_json) as past:
        if not other_ensemble:
            _require_own(past, server)
        renewal = Renewal(
            past.ensemble, max(above, past.highest_zxid), past.given_up, keep_sessions=keep_sessions
        )
        if not keep_log:
            renewal = _with_archives(renewal, server, backup=not from_backup)
        job = Job(server, existing, renewal, other_ensemble, as_json)
        _restore(past.reader.path, past.where, job, past)


def _with_archives(renewal: Renewal, server: Config, *, backup: bool = True) -> Renewal:
    """Add what the server's history and its configured backup know. Their faults are warnings."""
    stores: dict[str, Callable[[Config], Store]] = {"history": history_store}
    if backup and is_configured(server):
        stores["backup"] = configured_store
        if sys.stderr.isatty():  # a remote destination can take long
            click.echo("looking for the highest zxid in the backup", err=True)
    for name, store_of in stores.items():
        try:
            renewal = with_archive(renewal, store_of(server))
        except OperatorError as error:
            text = f"the {name} cannot be read, so its zxids are not considered: {error.what}"
            click.echo(f"warning: {printable(text)}", err=True)
    return renewal


def _require_stopped(server: Config, existing: ExistingData) -> None:
    """Raises OperatorError if the server runs, or has data that may not be replaced."""
    if not find_log(server.data_log_dir).exists() or not server.data_dir.is_dir():
        return
    try:
        with locked(server.data_dir, server.data_log_dir):
            pass
    except OperatorError as error:
        mend = "add --path or --live to restore while it runs; or stop it, and add --replace"
        raise OperatorError(f"the server is running: {error.what}", error.where, mend) from error
    if existing is ExistingData.REFUSE:
        raise OperatorError(
            "this folder already has the data of a server",
            str(server.data_dir),
            "--plan shows what would change; --replace replaces the data, and moves the old aside",
        )


def _require_own(past: PastTree, server: Config) -> None:
    """Raises OperatorError if the server has data of another ensemble than the past tree's."""
    with ExitStack() as stack:
        try:
            present = stack.enter_context(present_tree(server, None))
        except (OperatorError, apsw.Error):  # lost or damaged data is a reason to restore
            return
        require_same_ensemble(past, server, present, present.node_count)


def _restore(snapshot: Path, shown: str, job: Job, past: PastTree | None = None) -> None:
    """Make a stopped server's files of a snapshot. `shown` names it; `past` is its source."""
    server, existing, as_json = job.server, job.existing, job.as_json
    settings = storage_settings(server)
    with bar(as_json) as progress:
        done = restore_files(
            snapshot.absolute(),
            server.data_dir,
            server.data_log_dir,
            settings,
            effects_of=replayer(settings),
            progress=progress,
            existing=existing,
            before_replacing=lambda: seal_history(server),
            renewal=job.renewal,
            other_ensemble=job.other_ensemble or past is not None,  # `_require_own` has decided
        )
        if done.refusal is None:
            _verify(server, progress)
    if as_json:
        chosen = {} if past is None else past.chosen()
        click.echo(json.dumps(_report(shown, server, done) | chosen | _renewed(done.ensemble)))
    else:
        moment = past or f"0x{done.snapshot_zxid:x}"
        click.echo(f"restored {shown} ({moment}) into {server.data_dir}")
        for remark in [] if past is None else past.remarks():
            click.echo(remark)
        _print(done, job)
        if job.other_ensemble:
            _print_succession(server, done.source if past is None else past.ensemble, done.ensemble)
    if done.refusal is not None:
        raise done.refusal


def _undo(server: Config, folder: Path | None, renewal: Renewal, as_json: bool) -> None:
    settings = storage_settings(server)
    done = undo(
        server.data_dir,
        server.data_log_dir,
        settings,
        effects_of=replayer(settings),
        folder=None if folder is None else folder.absolute(),
        before_replacing=lambda: seal_history(server),
        renewal=_with_archives(renewal, server),
    )
    if as_json:
        report = {
            "data_dir": str(server.data_dir),
            "data_log_dir": str(server.data_log_dir),
            "folder": str(done.folder),
            "zxid": f"0x{done.zxid:x}",
            "nodes": done.nodes,
            "moved": [str(moved) for moved in done.moved],
            "starts": done.refusal is None,
        }
        click.echo(json.dumps(report | _renewed(done.ensemble)))
    else:
        click.echo(f"brought back what was in {done.folder}")
        if done.refusal is None:
            nodes = "" if done.nodes is None else f"{done.nodes} znodes, "
            click.echo(f"{nodes}the server continues at 0x{done.zxid:x}")
        _print_renewal(server, done.ensemble)
        for moved in done.moved:
            click.echo(f"the previous data is in {moved}")
    if done.refusal is not None:
        raise done.refusal


def _verify(server: Config, progress: Any) -> None:
    settings = storage_settings(server)
    findings = check_files(server.data_dir, server.data_log_dir, settings.tree, progress)
    if findings:
        first = findings[0]
        raise OperatorError(f"restored, but {first.what}", first.where, first.mend)


def _report(snapshot: str, server: Config, done: Restored) -> dict[str, Any]:
    return {
        "snapshot": snapshot,
        "data_dir": str(server.data_dir),
        "data_log_dir": str(server.data_log_dir),
        "snapshot_zxid": f"0x{done.snapshot_zxid:x}",
        "zxid": f"0x{done.zxid:x}",
        "nodes": done.nodes,
        "replayed": done.replayed,
        "moved": [str(folder) for folder in done.moved],
        "starts": done.refusal is None,
    }


def _renewed(ensemble: EnsembleIdentity | None) -> dict[str, Any]:
    return {"new_zxids_above": None if ensemble is None else hex((ensemble.floor + 1) << 32)}


def _print_renewal(server: Config, ensemble: EnsembleIdentity | None) -> None:
    if ensemble is None:
        return
    click.echo(f"new transactions get zxids above 0x{(ensemble.floor + 1) << 32:x}")
    if server.distributed:
        click.echo("this member joins only members that are restored in the same way, or empty")
        click.echo("start it before the empty ones")


def _print_succession(
    server: Config, source: EnsembleIdentity, renewed: EnsembleIdentity | None
) -> None:
    """Warn that a copy for tests can take the place of its source at a backup destination."""
    inherited = [one for one in renewed.former if one in line_of(source)] if renewed else []
    if inherited:
        config = "CONFIG" if server.source is None else shlex.quote(str(server.source))
        click.echo(
            f"this server now counts as the successor of ensemble {inherited[-1]}, and may "
            "continue its backups"
        )
        click.echo(
            f"if that ensemble still serves, run before the start: zkd ensemble fork {config}"
        )


def _print(done: Restored, job: Job) -> None:
    server, existing = job.server, job.existing
    if done.replayed:
        click.echo(f"and {done.replayed} transactions of the log above it")
    click.echo(f"{done.nodes} znodes, the server continues at 0x{done.zxid:x}")
    _print_renewal(server, done.ensemble)
    for folder in done.moved:
        click.echo(f"the previous data is in {folder}")
    if done.moved and existing is ExistingData.REPLACE:
        way_back = shlex.join(["zkd", "restore", "--undo", *arguments_for(server)])
        click.echo(f"to bring it back: {way_back}")
