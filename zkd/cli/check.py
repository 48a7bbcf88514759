"""`zkd check`: verify the files of one server. It is safe to run while the server is running."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import click

from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import Op
from zkd.base.units import hexadecimal, plural
from zkd.cli import options
from zkd.cli.progress import bar
from zkd.cli.terminal import code_line
from zkd.config import Config
from zkd.config.runtime import of_a_running_server
from zkd.ops.client.target import Target
from zkd.ops.local.processes import may_be_member
from zkd.ops.local.server_files import require_log
from zkd.storage.repair.check import FileFinding, with_harmless_repair
from zkd.storage.repair.check import check as check_files
from zkd.storage.repair.recovery import GivenUp

ROWS_SHOWN = 20
"""The number of lost transactions that the text shows; JSON has all of them."""
_OPS = {value: name.lower() for name, value in vars(Op).items() if isinstance(value, int)}


@click.command()
@options.server()
@options.accept_log_end(
    "Accept the current end of the log and give up the missing transactions. The server must be "
    "stopped."
)
@options.as_json()
def check(target: Target, accept_log_end: bool, as_json: bool) -> None:
    """Check all files of a running or stopped server for damage.

    Exit status: 1 if a problem is found.
    """
    server = target.files
    require_log(server)
    given_up = None
    if accept_log_end:
        from zkd.ops.restore import stopped  # slow to import

        given_up = stopped.accept_log_end(server)
    with bar(as_json) as progress:
        findings = check_files(server.data_dir, server.data_log_dir, progress)
    is_running = True
    with suppress(PermissionError):  # the directory of another user's server
        is_running = of_a_running_server(server.data_dir, server.runtime_dir) is not None
    findings = [
        with_harmless_repair(finding, is_running=is_running, is_member=may_be_member(server))
        for finding in findings
    ]
    if as_json:
        options.print_json(_report(server, findings, given_up), indent=2)
    else:
        _print(server, findings, given_up)
    if findings:
        raise SystemExit(1)


def _report(
    server: Config, findings: list[FileFinding], given_up: GivenUp | None
) -> dict[str, Any]:
    report: dict[str, Any] = {
        "data_dir": str(server.data_dir),
        "data_log_dir": str(server.data_log_dir),
        "sound": not findings,
        "findings": findings,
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
    """The fields of a lost transaction that could still be read."""
    fields: dict[str, Any] = {"zxid": f"0x{zxid:x}"}
    try:
        entry = txn.decode(body)
    except Malformed:
        return fields | {"type": "damaged"}
    fields["type"] = _OPS.get(entry.header.type, str(entry.header.type))
    fields["session"] = hexadecimal(entry.header.session)
    fields["time_ms"] = entry.header.time_ms
    path = getattr(entry.record, "path", None)
    return fields if path is None else fields | {"path": path}


def _print(server: Config, findings: list[FileFinding], given_up: GivenUp | None) -> None:
    if given_up is not None:
        click.echo("\n".join(_accepted(given_up)))
    for finding in findings:
        click.echo(f"{finding.where}: {finding.what}")
        if finding.mend:
            click.echo(f"  to fix it: {finding.mend}")
        if finding.code:
            click.echo(code_line(finding.code))
    where = ", ".join(dict.fromkeys(map(str, (server.data_dir, server.data_log_dir))))
    click.echo(f"{where}: {plural(len(findings), 'problem') if findings else 'no problems'} found")


def _accepted(given_up: GivenUp) -> list[str]:
    """The lines that say what --accept-log-end has given up."""
    lines = []
    if given_up.forgotten:
        lines.append(
            f"removed the log entries up to 0x{given_up.forgotten:x}, because one of them was "
            "damaged; the tree contains their changes"
            + ("" if given_up.reason else ", so nothing is lost")
        )
    if not given_up.reason:
        return lines or ["nothing had to be given up: the log is complete"]
    lines.append(f"accepted: {given_up.reason}")
    if given_up.promised <= given_up.end:
        return [*lines, f"no transaction is lost; the log continues after 0x{given_up.end:x}"]
    lines.append(
        f"given up: every transaction after 0x{given_up.end:x} up to 0x{given_up.promised:x}, "
        "although they may have been acknowledged to clients"
    )
    for row in given_up.rows[:ROWS_SHOWN]:
        fields = _described(*row)
        lines.append(f"  {' '.join(str(value) for value in fields.values())}")
    if len(given_up.rows) > ROWS_SHOWN:
        lines.append(f"  and {len(given_up.rows) - ROWS_SHOWN} more (--json lists them)")
    for folder in given_up.snapshots:
        lines.append(f"snapshots that contain some of them are in {folder}")
    if given_up.renewed:
        lines.append(
            "all sessions have been closed; new transactions get higher zxids than the lost "
            "transactions"
        )
    return lines
