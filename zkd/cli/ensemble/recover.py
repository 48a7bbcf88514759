"""`zkd ensemble recover`: one server begins a new ensemble after a majority is lost for good."""

from __future__ import annotations

import dataclasses
import json
import shutil
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.units import duration
from zkd.cli.connecting import asking
from zkd.cli.files import require_folders
from zkd.client.access import Access
from zkd.config import Config, dynamic_files, properties, remembered, wildcards
from zkd.config.derived import storage_settings
from zkd.config.remembered import Remembered
from zkd.config.servers import PARTICIPANT, Membership, ServerLine
from zkd.ensemble.holdings import at_address, in_folder
from zkd.ensemble.joiner import OPEN, reach
from zkd.ensemble.losses import Held, refusals
from zkd.snapshots.origin import seal_history
from zkd.storage.files import Lock
from zkd.storage.renewal import Renewal
from zkd.storage.separation import recovered
from zkd.system.ownership import give_to_owner

BACKUP = ".before-recovery"
_ALONE = "standaloneEnabled"


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("config", metavar="CONFIG", type=click.Path(path_type=Path))
@click.option(
    "--also", "others", multiple=True, metavar="PATH|HOST:PORT",
    help="Another server that is left: its dataDir, or its address if it runs. May be repeated.",
)  # fmt: skip
@asking
@click.option("--plan", "only_plan", is_flag=True, help="Show what may be lost; change nothing.")
@click.option(
    "--keep-sessions", is_flag=True, help="Let the sessions of this server's data continue."
)
@click.option("-y", "--yes", is_flag=True, help="Do it without asking.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@click.pass_context
def recover(
    context: click.Context,
    config: Path,
    others: tuple[str, ...],
    access: Access,
    only_plan: bool,
    keep_sessions: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Begin a new ensemble with one server, after a majority is lost for good.

    Run this on the server that has most, while it is stopped, with its configuration. It is refused
    if the members that run are a majority together with this server, or if another one has later
    transactions. What the lost servers had acknowledged after the time that is shown is lost.
    The ensemble gets a new ID and higher zxids, and all sessions end.

    The old configuration stays beside the new one, with the ending .before-recovery.
    """
    server = configuration.load(config, {})
    sid = _number(server, config)
    before = remembered.read(server.data_dir)
    old = server.membership if before is None else before.active
    if sid not in old.servers:
        raise OperatorError(
            f"server {sid} was no member of the ensemble that these data remember",
            str(server.data_dir),
            "for a copy, or after new server numbers, use `zkd ensemble fork`",
        )
    if server.listen_port == -1:  # the other members need TLS, too
        access = dataclasses.replace(access, given=str(config))
    require_folders(server)
    lock = None if only_plan else Lock(server.data_dir)
    try:
        own = in_folder(server.data_dir, server.data_log_dir)
        held = [_held(one, access) for one in others]
        running = [one for one in old.servers if one != sid and _runs(old.servers[one], access)]
        refused = list(refusals(old, sid, running, own, held))
        found = _report(old, sid, running, own, held, refused)
        if not as_json:
            _show(old, sid, running, own, held)
        if not refused and not only_plan:
            _agree(yes=yes)
            backup = _keep(config)
            seal_history(server)
            assert lock is not None
            lock.release()
            lock = None
            highest = max(max(one.zxid, one.epoch << 32) for one in (own, *held))
            renewal = Renewal(highest_zxid=highest, keep_sessions=keep_sessions)
            with recovered(server.data_dir, server.data_log_dir, storage_settings(server), renewal):
                _begin(server, config, sid, old, own)
            found["backup"] = str(backup)
            if not as_json:
                _tell_next(old, sid, config, backup)
    finally:
        if lock is not None:
            lock.release()
        give_to_owner(server.data_dir)
    if as_json:
        click.echo(json.dumps(found))
    for text in refused if not as_json else ():
        click.echo(printable(f"refused: {text}"), err=True)
    context.exit(1 if refused else 0)


def _number(server: Config, config: Path) -> int:
    sid = server.my_id
    if sid is None or sid not in server.membership.servers:
        raise OperatorError(
            "this is no server of an ensemble", str(config), "give the CONFIG of a member"
        )
    return sid


def _held(place: str, access: Access) -> Held:
    path = Path(place)
    return in_folder(path) if path.is_dir() else at_address(access.with_ports(place), access)


def _runs(line: ServerLine, access: Access) -> bool:
    """Whether its election port is open at one of its addresses."""
    return any(reach(address, access.timeout_s).election == OPEN for address in line.addresses)


def _report(
    old: Membership,
    sid: int,
    running: Sequence[int],
    own: Held,
    others: Sequence[Held],
    refused: Sequence[str],
) -> dict[str, Any]:
    return {
        "server": sid,
        "members": sorted(old.servers),
        "running": list(running),
        "held": [one.as_object() for one in (own, *others)],
        "refused": list(refused),
    }


def _show(
    old: Membership, sid: int, running: Sequence[int], own: Held, others: Sequence[Held]
) -> None:
    for one in (own, *others):
        click.echo(printable(f"{one.place}: up to 0x{one.zxid:x}{_when(one)}"))
    gone = [str(one) for one in old.servers if one != sid and one not in running]
    click.echo(f"servers that do not answer: {', '.join(gone) or 'none'}")
    click.echo(f"may be lost: all that was written after 0x{own.zxid:x}{_when(own)}")


def _when(held: Held) -> str:
    if held.time_s is None:
        return ""
    at = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(held.time_s))
    return f", written at {at}, {duration(max(0.0, time.time() - held.time_s) * 1000)} ago"


def _agree(*, yes: bool) -> None:
    """Raises OperatorError if nobody can be asked."""
    if yes:
        return
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        raise OperatorError(
            "nothing was changed: this needs your agreement", "", "add --yes if the others are lost"
        )
    click.confirm("Begin a new ensemble with this server alone?", abort=True, err=True)


def _begin(server: Config, config: Path, sid: int, old: Membership, own: Held) -> None:
    """Write the new membership. The server's own file is first, with the new list as the one by
    which majorities were counted last: until both are there it waits for the old majority."""
    line = replace(wildcards.bound(old.servers[sid], server.listed), role=PARTICIPANT)
    listed = Membership({sid: line})
    version = max(own.zxid, old.version + 1) if old.version else 0
    active = replace(listed, version=version)
    remembered.write(server.data_dir, Remembered(active, listed, lists=((own.epoch, active),)))
    data = config.read_bytes()
    text = dynamic_files.without_members(properties.decode(data), (_ALONE.lower(),))
    end = "\r\n" if "\r\n" in text else "\n"
    if text and not text.endswith(("\n", "\r")):
        text += end
    text += f"{_ALONE}=false{end}server.{sid}={line}{end}"
    dynamic_files.replace_file(config, text.encode(), config)


def _keep(config: Path) -> Path:
    """Copy the configuration, which also shows that it can be replaced. Raises OperatorError."""
    backup = _free(config.with_name(f"{config.name}{BACKUP}"))
    try:
        shutil.copy2(config, backup)
    except OSError as error:
        what = f"nothing was changed: the configuration cannot be copied: {error.strerror}"
        raise OperatorError(what, str(backup), "run this as a user who may write there") from None
    return backup


def _free(path: Path) -> Path:
    """This path, or one with a number behind it if there is such a file."""
    number, found = 1, path
    while found.exists():
        number += 1
        found = path.with_name(f"{path.name}.{number}")
    return found


def _tell_next(old: Membership, sid: int, config: Path, backup: Path) -> None:
    lost = ", ".join(str(one) for one in old.servers if one != sid)
    for text in (
        f"server {sid} is the only member now; the old configuration is in {backup}",
        f"1. never start the others ({lost}) again with their old configuration or data",
        f"2. start this server: zkd serve {config}, or its service",
        "3. add the others, empty, one at a time: see `zkd ensemble add --help`; this needs "
        "reconfigEnabled=true",
    ):
        click.echo(printable(text))
