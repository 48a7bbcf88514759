"""`zkd check`: read all files of one server and compare them; go on with a log that lacks its end.

Reading is harmless beside a running server. `--accept-log-end` is the operator's word that the log
may end where it does, for a server that refuses to start because something durable is missing: it
says what was given up, and leaves files with which the server starts.
"""

from __future__ import annotations

import dataclasses
import json
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import apsw
import click

from zkd.base.errors import OperatorError
from zkd.cli.files import bar, require_folders, server_of, which_server
from zkd.config import Config
from zkd.config.derived import storage_settings
from zkd.jute import txn
from zkd.jute.codec import Malformed
from zkd.jute.protocol import Op
from zkd.storage import identity
from zkd.storage.aside import Folders, put_aside
from zkd.storage.check import Finding, check_tree_readable
from zkd.storage.check import check as check_files
from zkd.storage.database import leaving_no_trace
from zkd.storage.engine import Engine
from zkd.storage.files import END_SESSIONS_NAME, LOG_NAME, find_log
from zkd.storage.reader import open_tree
from zkd.storage.recovery import GivenUp
from zkd.storage.renewal import highest_zxid, order_end_of_sessions
from zkd.storage.replay import replayer
from zkd.storage.restore import later_snapshots, writing
from zkd.storage.stored_settings import is_member
from zkd.system.ownership import give_to_owner

ROWS_SHOWN = 20
"""How many of the transactions that are given up a terminal shows; JSON has all of them."""
_OPS = {value: name.lower() for name, value in vars(Op).items() if isinstance(value, int)}


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@which_server
@click.option(
    "--accept-log-end",
    is_flag=True,
    help="Accept the log as it ends now and give up the missing transactions. The server must "
    "be stopped.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def check(
    config: Path | None,
    data: Path | None,
    log_dir: Path | None,
    accept_log_end: bool,
    as_json: bool,
) -> None:
    """Read all files of a running or stopped server and report faults.

    The server is given by CONFIG or --data, or it is the default server.
    Exit status 1 if there are faults.
    """
    server = server_of(config, data, log_dir)
    require_folders(server)
    if not find_log(server.data_log_dir).exists():
        raise OperatorError(
            f"there is no {LOG_NAME}",
            str(server.data_log_dir),
            "if this is the server's dataLogDir, see docs/recovery.md; otherwise give the "
            "right folder",
        )
    given_up = _accept(server) if accept_log_end else None
    with bar(as_json) as progress:
        findings = check_files(
            server.data_dir, server.data_log_dir, storage_settings(server).tree, progress
        )
    if as_json:
        click.echo(json.dumps(_report(server, findings, given_up), indent=2))
    else:
        _print(server, findings, given_up)
    if findings:
        raise click.exceptions.Exit(1)


def _accept(server: Config) -> GivenUp:
    """Open the files once with the operator's word. Raises OperatorError; nothing is given up
    then: a tree that cannot be read comes first, because it must be mended first."""
    for found in check_tree_readable(server.data_dir, server.data_log_dir):
        raise OperatorError(found.what, found.where, found.mend)
    folders = Folders(server.data_dir, server.data_log_dir)
    standalone = not server.distributed and not _was_member(server)
    reached = highest_zxid(folders)
    moved: list[Path] = []

    def renews(end: int, promised: int) -> bool:
        return standalone and promised > end  # a member gets the rest from its leader

    def prepare(end: int, promised: int) -> None:
        """All that must be durable before a server can start with the shorter log."""
        with writing(folders.data):
            if renews(end, promised):
                order_end_of_sessions(folders.data / END_SESSIONS_NAME)
                renewed = identity.if_sound(folders.data).renewed(max(reached, promised))
                identity.write(folders.data, renewed)
            moved.extend(put_aside(folders, later_snapshots(folders.data, end)))

    settings = replace(storage_settings(server), accept_log_end=True, before_giving_up=prepare)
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


def _was_member(server: Config) -> bool:
    """Whether the tree is a member's, also if the command was given only its dataDir."""
    with (
        suppress(OperatorError, apsw.Error),  # the engine reports a damaged file
        leaving_no_trace(),
        closing(open_tree(server.data_dir, server.data_log_dir, cache_bytes=0)) as tree,
    ):
        return is_member(tree.db)
    return False


def _report(server: Config, findings: list[Finding], given_up: GivenUp | None) -> dict[str, Any]:
    report: dict[str, Any] = {
        "data_dir": str(server.data_dir),
        "data_log_dir": str(server.data_log_dir),
        "sound": not findings,
        "findings": [dataclasses.asdict(finding) for finding in findings],
    }
    if given_up is not None:
        report["accepted"] = {
            "reason": given_up.reason,
            "log_end": f"0x{given_up.end:x}",
            "promised": f"0x{given_up.promised:x}",
            "lost": [_described(*row) for row in given_up.rows],
            "forgotten_up_to": f"0x{given_up.forgotten:x}" if given_up.forgotten else None,
            "snapshots": [str(folder) for folder in given_up.snapshots],
        }
    return report


def _described(zxid: int, body: bytes) -> dict[str, Any]:
    """A transaction that could still be read: what it would have done."""
    fields: dict[str, Any] = {"zxid": f"0x{zxid:x}"}
    try:
        found = txn.decode(body)
    except Malformed:
        return fields | {"type": "damaged"}
    fields["type"] = _OPS.get(found.header.type, str(found.header.type))
    fields["session"] = f"0x{found.header.session & (1 << 64) - 1:x}"
    fields["time_ms"] = found.header.time_ms
    path = getattr(found.record, "path", None)
    return fields if path is None else fields | {"path": path}


def _print(server: Config, findings: list[Finding], given_up: GivenUp | None) -> None:
    if given_up is not None:
        for line in _accepted(given_up):
            click.echo(line)
    for finding in findings:
        click.echo(f"{finding.where}: {finding.what}")
        if finding.mend:
            click.echo(f"  to fix it: {finding.mend}")
    where = ", ".join(dict.fromkeys(map(str, (server.data_dir, server.data_log_dir))))
    click.echo(f"{where}: {len(findings)} faults" if findings else f"{where}: no faults")


def _accepted(given_up: GivenUp) -> list[str]:
    """What the operator's word has cost, in lines."""
    lines = []
    if given_up.forgotten:
        lines.append(
            f"the log's rows up to 0x{given_up.forgotten:x} are removed, because one of them "
            "was damaged; the tree has their changes: nothing is lost"
        )
    if not given_up.reason:
        return lines or ["nothing had to be given up: the log is complete"]
    lines.append(f"accepted: {given_up.reason}")
    if given_up.promised <= given_up.end:
        return [*lines, f"no transaction is lost; the log continues above 0x{given_up.end:x}"]
    lines.append(
        f"given up: every transaction above 0x{given_up.end:x} up to 0x{given_up.promised:x}, "
        "although clients may have received an answer to them"
    )
    for row in given_up.rows[:ROWS_SHOWN]:
        fields = _described(*row)
        lines.append(f"  {' '.join(str(value) for value in fields.values())}")
    if len(given_up.rows) > ROWS_SHOWN:
        lines.append(f"  and {len(given_up.rows) - ROWS_SHOWN} more (--json names them)")
    for folder in given_up.snapshots:
        lines.append(f"snapshots that contain some of them are in {folder}")
    if given_up.renewed:
        lines.append("all sessions have ended; new transactions get zxids above those given up")
    return lines
