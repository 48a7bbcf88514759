"""Starts a new ensemble from one server after the permanent loss of a majority."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError, Reason, os_errors_as
from zkd.base.jute.txn import TxnHeader
from zkd.base.system.ownership import give_to_owner
from zkd.config import Config, dynamic_files, properties, remembered, wildcards
from zkd.config.derived import storage_settings
from zkd.config.remembered import Remembered
from zkd.config.servers import PARTICIPANT, Membership
from zkd.ops.archive.recording import seal_history
from zkd.ops.client.access import Access
from zkd.ops.client.server_status import inquire
from zkd.ops.ensemble.joiner import answering
from zkd.ops.local.server_files import require_folders
from zkd.ops.reasons import reason_lists
from zkd.storage.files import DirectoryLock, find_log
from zkd.storage.snapshots.renewal import Renewal
from zkd.storage.snapshots.separation import recovered
from zkd.storage.treefile.stored_settings import log_dir_of
from zkd.storage.txnlog.log import LogReader
from zkd.zab.quorum import verifier_of
from zkd.zab.zxid import epoch_of

# -- the rules: whether the ensemble may be recovered from one server ------------------------------


@dataclass(frozen=True, slots=True)
class Held:
    """The last transaction that a server has on its disk. `time_s`: when it was made, if that is
    known. `place`: the server's dataDir or address."""

    place: str
    epoch: int
    zxid: int
    time_s: float | None = None

    def as_object(self) -> dict[str, Any]:
        return {
            "place": self.place,
            "epoch": self.epoch,
            "zxid": f"0x{self.zxid:x}",
            "time": self.time_s,
        }


@dataclass(frozen=True, slots=True)
class Losses:
    """What a recovery on `server` gives up. `others`: the other old members. `held`: the data that
    are left, the server's own first. `refused`: the reasons against the recovery."""

    server: int
    others: list[int]
    running: list[int]
    held: list[Held]
    refused: list[Reason]

    def as_object(self) -> dict[str, Any]:
        return {
            "server": self.server,
            "members": sorted([self.server, *self.others]),
            "running": self.running,
            "held": [held.as_object() for held in self.held],
            **reason_lists("refused", self.refused),
        }


def refusals(
    old: Membership, sid: int, running: Collection[int], own: Held, others: Collection[Held]
) -> Iterator[Reason]:
    """Yield the reasons why server `sid` must not begin a new ensemble, each with its remedy.
    `running` are the other members that run."""
    together = {sid, *running}
    if verifier_of(old).contains_quorum(together):
        names = ", ".join(map(str, sorted(together)))
        yield Reason(
            "quorum_exists",
            f"servers {names} are a majority of the old ensemble, so no recovery is needed. "
            "Start this server, and run `zkd ensemble` if they do not start serving. If one "
            "of them is empty, stop it and run this command again",
        )
    for held in others:
        if (held.epoch, held.zxid) > (own.epoch, own.zxid):  # an election would prefer it
            yield Reason(
                "newer_data",
                f"{held.place} has newer transactions, up to 0x{held.zxid:x} in epoch "
                f"{held.epoch}: run this command on that server instead",
            )


# -- the recovery ----------------------------------------------------------------------------------

BACKUP = ".before-recovery"
_ALONE = "standaloneEnabled"


def recover(
    server: Config, others: Sequence[str], access: Access, agree: Callable[[Losses], None],
    *, only_plan: bool, keep_sessions: bool,
) -> tuple[Losses, Path | None]:  # fmt: skip
    """Return the losses, and the copy of the old configuration if the recovery was made.

    `others`: dataDirs or addresses of the other servers that are left. `agree` sees the losses
    before any change, and raises an exception to prevent it. Raises OperatorError."""
    sid, config = server.my_id, server.source
    if config is None or sid is None or sid not in server.membership.servers:
        mend = "specify a member's CONFIG"
        raise OperatorError(
            "this server is not a member of an ensemble", str(config), mend, code="not_a_member"
        )
    before = remembered.read(server.data_dir)
    old = server.membership if before is None else before.active
    if sid not in old.servers:
        raise OperatorError(
            f"server {sid} is not a member of the ensemble recorded in this data",
            str(server.data_dir),
            "for a copy, or after changing server IDs, use `zkd ensemble fork`",
            code="not_a_member",
        )
    require_folders(server)
    with ExitStack() as owned, ExitStack() as locked:
        if not only_plan:
            locked.callback(DirectoryLock(server.data_dir).release)
        owned.callback(give_to_owner, server.data_dir)
        own = _in_directory(server.data_dir, server.data_log_dir)
        held = [_held(other, access) for other in others]
        rest = [other for other in old.servers if other != sid]

        def look() -> Losses:
            running = list(answering((old.servers[other] for other in rest), access.timeout_s))
            refused = list(refusals(old, sid, running, own, held))
            return Losses(sid, rest, running, [own, *held], refused)

        agree(losses := look())
        if not (losses.refused or only_plan):
            losses = look()  # the network may have been down only briefly, or until the agreement
        if losses.refused or only_plan:
            return losses, None
        backup = _keep(config)
        seal_history(server)
        locked.close()
        highest = max(max(held.zxid, held.epoch << 32) for held in losses.held)
        renewal = Renewal(highest_zxid=highest, keep_sessions=keep_sessions)
        with recovered(server.data_dir, server.data_log_dir, storage_settings(server), renewal):
            _begin(server, config, sid, old, own)
        return losses, backup


def _held(place: str, access: Access) -> Held:
    path = Path(place)
    return (
        _in_directory(path)
        if on_disk.is_dir(path)
        else _at_address(access.with_ports(place), access)
    )


def _in_directory(data_dir: Path, log_dir: Path | None = None) -> Held:
    """Return the last transaction in the log of a server that may run. Raises OperatorError."""
    path = find_log(log_dir or log_dir_of(data_dir))
    if not on_disk.exists(path):
        raise OperatorError(
            "no zkd transaction log found",
            str(path.parent),
            "specify the server's dataDir",
            code="log_missing",
        )
    try:
        with closing(LogReader(path)) as log:
            newest = log.body(log.last())
            time_s = None if newest is None else TxnHeader.decode(newest).time_ms / 1000
            return Held(str(data_dir), log.meta().current_epoch, log.last(), time_s)
    except apsw.Error as error:
        raise OperatorError(
            f"the log cannot be read: {error}", str(path), "`zkd check`", code="cannot_open"
        ) from None


def _at_address(server: str, access: Access) -> Held:
    """Return the last transaction of a running server. Raises OperatorError without an answer."""
    status = inquire(server, access.timeout_s, access.context())
    if status.serving:
        zxid = int(str(status.facts.get("zxid", "0x0")), 16)
        return Held(server, epoch_of(zxid), zxid)
    if "logged_zxid" not in status.facts:
        mend = "specify its dataDir, or omit it if its data is lost"
        raise OperatorError(f"it does not report its last zxid: {status.error}", server, mend)
    return Held(server, status.facts["logged_epoch"], int(status.facts["logged_zxid"], 16))


def _begin(server: Config, config: Path, sid: int, old: Membership, own: Held) -> None:
    """Write the new membership to members.json, and then to the configuration. A server that
    starts between the two steps waits for the old majority."""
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
    number, backup = 1, config.with_name(f"{config.name}{BACKUP}")
    while on_disk.exists(backup):
        number += 1
        backup = config.with_name(f"{config.name}{BACKUP}.{number}")
    what = "nothing was changed: the configuration cannot be copied"
    with os_errors_as(what, backup, "run this as a user with write permission there"):
        shutil.copy2(config, backup)
    return backup
