"""`zkd restore`: restore the tree from a snapshot, a backup or the server's own history.

The options select one of three kinds of restore. zkd/ops/restore does the work.

    --path or --live    _restore_running    transactions on a running server
    --undo              _undo_replace       moves back the files that --replace moved aside
    otherwise           _restore_stopped    new files for a stopped server
"""

from __future__ import annotations

import dataclasses
import os
import shlex
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import click

from zkd.base import on_disk
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.system import rights
from zkd.base.system.termination import unwound_on_sigterm
from zkd.base.units import plural
from zkd.cli import options
from zkd.cli.progress import bar
from zkd.cli.restore_live import (
    EFFECTS,
    confirm_plan,
    past_of,
    print_plan,
    restore_live,
    show_plan,
    warn,
)
from zkd.config import Config
from zkd.ops.archive.history import Moment
from zkd.ops.client.target import Target
from zkd.ops.local.server_files import arguments_for, is_configuration
from zkd.ops.restore.live import Request
from zkd.ops.restore.past import RestoreSource
from zkd.ops.restore.stopped import StoppedServer, is_running
from zkd.plugins.trees import require_data
from zkd.storage.files import find_log
from zkd.storage.snapshots.renewal import ZXID_MAX, Renewal, lineage_of
from zkd.storage.snapshots.restore import ExistingData, Restored
from zkd.storage.snapshots.undo import Undone
from zkd.tree.paths import ROOT


@dataclasses.dataclass(frozen=True)
class RestoreArguments:
    """The command line of `zkd restore`. The options of `restore` describe the fields."""

    given: Path | None
    """The first argument: SOURCE, or SERVER if SOURCE is omitted (see `without_source`)."""
    target: Target
    at: Moment | None
    before: Moment | None
    timeline: str | None
    from_backup: bool
    path: str | None
    is_live: bool
    only_missing: bool
    delete_ephemerals: bool
    plan: bool
    yes: bool
    other_ensemble: bool
    keep_log: bool
    replace: bool
    undoes: bool
    above_zxid: Moment | None
    keep_sessions: bool
    as_json: bool

    @property
    def moment(self) -> Moment | None:
        """The point in time that the options specify."""
        return self.at or self.before

    @property
    def is_online(self) -> bool:
        """Whether an option asks for the restore of a running server."""
        return self.is_live or self.path is not None

    @property
    def renewal(self) -> Renewal:
        above = (self.above_zxid and self.above_zxid.zxid) or 0
        return Renewal(highest_zxid=above, keep_sessions=self.keep_sessions)

    @property
    def existing(self) -> ExistingData:
        """What happens to the data of a stopped server. --plan alone plans --replace."""
        if self.keep_log:
            return ExistingData.KEEP_LOG
        return ExistingData.REPLACE if self.replace or self.plan else ExistingData.REFUSE

    def request(self, server: Config) -> Request:
        """Return the request for the restore of a running server."""
        below = self.path or ROOT
        return Request(
            server, below, self.only_missing, self.other_ensemble, self.delete_ephemerals
        )

    def without_source(self) -> RestoreArguments:
        """Return these arguments with the first one taken as SERVER."""
        target = dataclasses.replace(self.target, given=str(self.given))
        return dataclasses.replace(self, given=None, target=target)

    def check(self) -> None:
        """Raise UsageError for options that conflict in every kind of restore."""
        if self.keep_log + self.replace + self.undoes > 1:
            raise click.UsageError("specify only one of --keep-log, --replace and --undo")
        if self.at and self.before:
            raise click.UsageError("specify only one point in time, with --at or --before")
        if self.is_online and (self.keep_log or self.replace):
            raise click.UsageError(
                "--path and --live write to a running server and do not replace files"
            )
        if self.only_missing and not self.is_online:
            raise click.UsageError("--only-missing requires --path or --live")
        if self.delete_ephemerals and (self.only_missing or not self.is_online):
            raise click.UsageError(
                "--delete-ephemerals requires --path or --live, and conflicts with --only-missing"
            )
        if (self.above_zxid or self.keep_sessions) and (self.is_online or self.keep_log):
            raise click.UsageError(
                "--above-zxid and --keep-sessions apply only when a stopped server's data is "
                "replaced"
            )
        if self.renewal.highest_zxid > ZXID_MAX:
            raise click.UsageError(f"--above-zxid takes a zxid up to 0x{ZXID_MAX:x}")
        if self.target.stored is not None:
            raise click.UsageError(
                "SERVER is neither a CONFIG nor a data directory: specify SOURCE first, or use "
                "--data"
            )


@click.command()
@click.argument("given", metavar="[SOURCE]", required=False, type=options.FILE)
@options.server()
@options.at()
@options.before()
@options.timeline()
@options.from_backup("Restore from the backup that is configured in CONFIG.")
@options.path("Restore only this subtree, on a running server.")
@click.option(
    "--live",
    "is_live",
    is_flag=True,
    help="Restore the whole tree on a running server. On a terminal, the command asks before it "
    "changes or deletes znodes.",
)
@options.only_missing("With --path or --live: do not change existing znodes.")
@click.option(
    "--delete-ephemerals",
    is_flag=True,
    help="With --path or --live: delete conflicting ephemeral znodes, even held locks.",
)
@options.plan(
    "Show what would be done; change nothing. The plan fails as the restore would if the source "
    "is unsuitable. Alone, this option plans --live for a running server and --replace for a "
    "stopped one. With --keep-log, it does not replay the log."
)
@options.yes("With --live: do not ask for confirmation on a terminal.")
@click.option("--other-ensemble", is_flag=True, help="Accept data from another ensemble.")
@click.option(
    "--keep-log",
    is_flag=True,
    help="Repair a damaged tree: restore the snapshot, then replay the server's own log.",
)
@options.replace(
    "Replace a stopped server's data, including its log. A server with data needs this option or "
    "--keep-log. The old files are moved to a replaced-* directory in dataDir. All sessions are "
    "closed, and new transactions get higher zxids than any known zxid."
)
@click.option(
    "--undo",
    "undoes",
    is_flag=True,
    help="Put back the data that the last --replace moved aside, or the data in SOURCE.",
)
@click.option(
    "--above-zxid",
    type=options.ZXID,
    help="Give new transactions higher zxids than this one, even if no file records it.",
)
@options.keep_sessions("Keep the sessions when restoring a stopped server.")
@options.format_file()
@options.as_json(
    "Print a JSON object. Its fields include time, timeline, ensemble_id and passed_over (the "
    "skipped timelines). A plan warns if the server's present state would cause a refusal "
    "(refusal), if sessions expire (sessions_expire), and if the other members will reject this "
    "one (rejected_by_members). The plan, --path and --live name who gains access to an existing "
    "znode (widened_acls), and the quotas and tenant limits that are exceeded (exceeded_limits). "
    "No limit stops a restore. Checking tenants requires the CONFIG, and damage can prevent all "
    "checks (tenants_checked). --path and --live also name the znodes that do not get their "
    "earlier state (kept), those that stay more open than they were (more_open), and the "
    "ephemerals that open sessions have lost (lost_ephemerals). exact is true if nothing is still "
    "different."
)
@rights.private()
@unwound_on_sigterm()
def restore(**values: Any) -> None:
    """Restore the tree, or a subtree, to a point in time.

    SOURCE is a backup directory, a snapshot, a tree-N.db file, or the CONFIG or dataDir of a server
    with a history. The default is the server's own history. A history requires --at or --before. A
    backup is restored to its latest state by default.

    With --path or --live, a running ensemble applies the changes as ordinary transactions.
    Otherwise the server must be stopped, and the default SERVER for a SOURCE is never the installed
    service. To undo a recent mistake, use `zkd undo PATH`.

    Exit status: 1 if znodes are skipped because the history omits their values (history.omit). A
    stopped server cannot be restored from such a history.

    \b
    zkd restore backup.zkd --replace
    zkd restore --undo
    """
    args = RestoreArguments(**values)
    with _hinting_at_path(args):
        args.check()
        (_undo_replace if args.undoes else _restore_source)(args)


@contextmanager
def _hinting_at_path(args: RestoreArguments) -> Iterator[None]:
    """Add advice to an error if SOURCE or SERVER seems to be a znode. The error keeps its code,
    because the argument may also be a mistyped file."""
    arguments = (str(given) for given in (args.given, args.target.given) if given)
    znode = next(filter(_may_be_znode, arguments), None)
    if znode is None or args.path or args.replace or args.keep_log:
        yield
        return
    path, when = shlex.quote(znode), " --at TIME" * bool(args.moment)
    hint = f"if {path} is a znode, run `zkd undo {path}{when}`, or specify it as --path {path}"
    try:
        yield
    except click.UsageError as error:
        raise click.UsageError(f"{printable(hint)}; otherwise: {error.message}") from error
    except OperatorError as error:
        mend = f"{hint}; otherwise {error.mend}" if error.mend else hint
        raise OperatorError(error.what, error.where, mend, code=error.code) from error


def _may_be_znode(argument: str) -> bool:
    """Whether an argument is a valid znode path, and neither it nor its directory is on disk."""
    path = options.ZNODE.read(argument)
    if path is None:
        return False
    return not (os.path.lexists(path) or os.path.lexists(path.rpartition("/")[0]))


def _restore_source(args: RestoreArguments) -> None:
    """Find the source and the server, and restore the server or print the plan."""
    given, is_archive = args.given, bool(args.moment or args.from_backup)
    if given is not None and not (args.target.given or args.target.data):
        is_address = is_archive and ":" in str(given) and not on_disk.exists(given)
        if is_address or is_configuration(given):
            args = args.without_source()
    find_config = args.target.format_config
    source = RestoreSource(args.given, args.from_backup, args.moment, args.timeline, find_config)
    if args.given is None and not is_archive:
        raise click.UsageError(
            "specify a snapshot, a backup, or a point in time in the server's history"
        )
    if source.snapshot and args.moment:
        raise click.UsageError(
            "a snapshot contains only one point in time: specify a backup, or omit SOURCE"
        )
    target, is_online = args.target, args.is_online
    may_be_service = is_online or args.plan or (args.given is None and not target.is_named)
    server = target.files if may_be_service else target.files_to_fill
    if args.plan:
        require_data(server)
        is_online = is_online or (not (args.keep_log or args.replace) and is_running(server))
    if is_online:
        _restore_running(args, server, source)
    elif args.plan:
        _plan_stopped(args, server, source)
    else:
        _restore_stopped(args, server, source)


def _restore_running(args: RestoreArguments, server: Config, source: RestoreSource) -> None:
    request = args.request(server)
    with past_of(source, request, plan=args.plan, quiet=args.as_json) as past:
        if args.path is None and not (args.plan or args.yes) and options.has_terminal():
            confirm_plan(past, request)
        (show_plan if args.plan else restore_live)(past, request, args.as_json)


def _server_of_undo(args: RestoreArguments) -> RestoreArguments:
    """Take a single argument of --undo as SERVER, unless it can be a replaced-* directory."""
    if args.given is None or on_disk.is_dir(args.given):
        return args
    if args.target.given is not None:
        return args
    if args.target.data is not None:
        raise click.UsageError("specify either SERVER or --data, not both")
    return args.without_source()


def _plan_stopped(args: RestoreArguments, server: Config, source: RestoreSource) -> None:
    with ExitStack() as stack:
        with bar(args.as_json) as progress:
            stopped = StoppedServer(server, args.renewal, progress, warn)
            planning = stopped.previewed(source, args.existing, other_ensemble=args.other_ensemble)
            preview = stack.enter_context(planning)
        print_plan(preview, args.as_json)


def _restore_stopped(args: RestoreArguments, server: Config, source: RestoreSource) -> None:
    existing, other_ensemble, as_json = args.existing, args.other_ensemble, args.as_json
    with bar(as_json) as progress:
        stopped = StoppedServer(server, args.renewal, progress, warn)
        done, past = stopped.restore(source, existing, other_ensemble=other_ensemble)
    expire = stopped.ends_sessions(source, existing)
    where, zxid = str(source.path) if past is None else past.where, f"0x{done.snapshot_zxid:x}"
    if as_json:
        report = {"snapshot": where, "snapshot_zxid": zxid, "replayed": done.replayed}
        report["sessions_expire"] = expire
        options.print_json(report | _report(server, done) | (past.chosen() if past else {}))
    else:
        click.echo(f"restored {where} ({past or zxid}) into {server.data_dir}")
        for remark in past.remarks() if past else ():
            click.echo(remark)
        if done.replayed:
            click.echo(f"and {done.replayed} later transactions from the log")
        _print_files(server, done)
        if expire:
            click.echo(EFFECTS["sessions_expire"])
        if any(on_disk.exists(find_log(folder)) for folder in done.moved):
            way_back = shlex.join(["zkd", "restore", "--undo", *arguments_for(server)])
            click.echo(f"to undo: {way_back}")
        if other_ensemble:
            _print_succession(server, past.ensemble if past else done.source, done.ensemble)
    if done.refusal is not None:
        raise done.refusal


def _undo_replace(args: RestoreArguments) -> None:
    if args.moment or args.is_online or args.plan or args.from_backup:
        raise click.UsageError(
            "--undo puts back a stopped server's files: omit the other restore options, or use "
            "`zkd undo PATH` to undo a change of a znode"
        )
    args = _server_of_undo(args)
    server = args.target.files_to_alter
    with bar(args.as_json) as progress:
        done = StoppedServer(server, args.renewal, progress, warn).undo(args.given)
    if args.as_json:
        options.print_json({"folder": str(done.folder)} | _report(server, done))
    else:
        click.echo(f"restored the previous data from {done.folder}")
        _print_files(server, done, continues=done.refusal is None)
    if done.refusal is not None:
        raise done.refusal


def _report(server: Config, done: Restored | Undone) -> dict[str, Any]:
    """The JSON fields that a restore and its undoing have in common."""
    return {
        "data_dir": str(server.data_dir),
        "data_log_dir": str(server.data_log_dir),
        "zxid": f"0x{done.zxid:x}",
        "nodes": done.nodes,
        "moved": [str(folder) for folder in done.moved],
        "starts": done.refusal is None,
        "new_zxids_above": None if done.ensemble is None else _first_zxid(done.ensemble),
    }


def _first_zxid(ensemble: EnsembleIdentity) -> str:
    return hex((ensemble.floor + 1) << 32)


def _print_files(server: Config, done: Restored | Undone, *, continues: bool = True) -> None:
    """Print the lines that a restore and its undoing have in common."""
    if continues:
        nodes = "" if done.nodes is None else f"{plural(done.nodes, 'znode')}, "
        click.echo(f"{nodes}the server continues at 0x{done.zxid:x}")
    if done.ensemble is not None:
        click.echo(f"new transactions get zxids above {_first_zxid(done.ensemble)}")
        if server.distributed:
            click.echo(
                "this member joins only members that are empty or were restored in the same way"
            )
            click.echo("start it before the empty members")
    for folder in done.moved:
        click.echo(f"the previous data is in {folder}")


def _print_succession(
    server: Config, source: EnsembleIdentity, renewed: EnsembleIdentity | None
) -> None:
    """Warn that a copy for tests can take the place of its source at a backup destination."""
    inherited = [old for old in renewed.former if old in lineage_of(source)] if renewed else []
    if inherited:
        config = "CONFIG" if server.source is None else shlex.quote(str(server.source))
        click.echo(
            f"this server is now the successor of ensemble {inherited[-1]}, and may continue its "
            "backups"
        )
        click.echo(
            "if that ensemble is still in use, run this before starting the server: zkd ensemble "
            f"fork {config}"
        )
