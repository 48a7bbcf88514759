"""Reads Apache ZooKeeper's data directories in the same way as that server does at startup.

The newest snapshot that is whole is loaded into a model (model.py), and the log above it is
applied. More is checked than Apache ZooKeeper checks: a gap after the snapshot, a log that ends
before the snapshots do, and the digest. Source: `FileTxnSnapLog.restore` of Apache ZooKeeper.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.ops.apache.folders import ApacheFolders
from zkd.ops.apache.model import ApacheModel
from zkd.storage.apache.conversion import UNKNOWN_ACL
from zkd.storage.apache.log_file import LogDamaged, logged_above
from zkd.storage.apache.snapshot_file import FormatError, SnapshotReader, open_snapshot, zxid_of
from zkd.storage.repair.check import Progress
from zkd.storage.treefile.schema import FRESH_NODES

PROGRESS_EVERY: Final = 100
COUNTER: Final = 0xFFFFFFFF
"""The part of a zxid that counts within an epoch."""
PATHS_SHOWN: Final = 5
ACCEPT_END: Final = "--accept-log-end imports the available data, without the missing transactions"


@dataclass(slots=True)
class SourceState:
    """The state in Apache ZooKeeper's directories. `snapshot` is None if the log begins with the
    empty tree."""

    snapshot: Path | None = None
    snapshot_zxid: int = 0
    zxid: int = 0
    transactions: int = 0
    """The number of transactions in the log above the snapshot."""
    snapshot_digest: int | None = None
    """The tree's digest at `snapshot_zxid`, if the snapshot has it."""
    digest_equal: bool | None = None
    """Whether the tree has the last digest that the files name; None if they name none."""
    warnings: list[str] = field(default_factory=list)


def counted[Item](
    items: Iterable[Item], what: str, total: int, progress: Progress
) -> Iterator[Item]:
    """Yield `items`, and report their number to `progress`. `total` is 0 if it is not known."""
    done = 0
    for done, item in enumerate(items, 1):
        if not done % PROGRESS_EVERY:
            progress(what, done, total)
        yield item
    progress(what, done, done)


def load_snapshot(folders: ApacheFolders, model: ApacheModel, progress: Progress) -> SourceState:
    """Load the newest snapshot that is whole, or else the empty tree.

    Raises OperatorError if there is no such snapshot and the log does not begin at the first zxid.
    """
    state = SourceState()
    for path in folders.snapshots():
        try:
            with open_snapshot(path) as file:
                snapshot = SnapshotReader(file, str(path), unknown_acl=UNKNOWN_ACL)
                model.load(counted(snapshot.nodes(), "snapshot", 0, progress), snapshot.sessions)
        except FormatError as error:
            state.warnings.append(f"{path} was skipped: {error.what}")
            continue
        state.snapshot = path
        state.zxid = state.snapshot_zxid = zxid_of(path.name)
        if snapshot.digest is not None and 0 < snapshot.digest.zxid == state.zxid:
            state.snapshot_digest = snapshot.digest.digest or None
        return state
    if not any(path.name in ("log.1", "log.100000001") for path in folders.logs()):
        raise OperatorError(
            "there is no complete snapshot, and the log does not start with the first transaction"
            + "".join(f"; {warning}" for warning in state.warnings[:PATHS_SHOWN]),
            str(folders.snapshot_dir),
            "specify the dataDir and then the dataLogDir, or use the directories of another member",
        )
    state.warnings.append("there is no complete snapshot, so the log was applied to an empty tree")
    model.load(FRESH_NODES, {})
    return state


def apply_log(
    folders: ApacheFolders,
    model: ApacheModel,
    state: SourceState,
    progress: Progress,
    *,
    accept_log_end: bool = False,
) -> None:
    """Apply the log above the snapshot to `model`, and complete `state`.

    Raises OperatorError if transactions are missing; with `accept_log_end` that is a warning.
    """
    faults: list[OperatorError] = []
    rows = logged_above(folders.log_dir, state.zxid, state.warnings.append)
    try:
        for zxid, body in counted(rows, "log", 0, progress):
            try:
                digest = model.apply(body)
            except Malformed as error:
                what = f"transaction 0x{zxid:x} cannot be read: {error}"
                raise OperatorError(what, str(folders.log_dir), "see `zkd log dump`") from error
            state.zxid = zxid
            state.transactions += 1
            if digest is not None:
                state.digest_equal = digest == model.digest
    except LogDamaged as error:
        faults.append(
            OperatorError(error.what, error.where, f"{error.mend}; {ACCEPT_END}", code=error.code)
        )
    if not state.transactions and state.snapshot_digest is not None:
        state.digest_equal = state.snapshot_digest == model.digest
    named = (zxid_of(path.name) for path in folders.snapshots())
    reached = max([model.newest_change, *(zxid for zxid in named if zxid & COUNTER)])
    if reached > state.zxid:
        what = f"the log ends at 0x{state.zxid:x}, but a snapshot is at 0x{reached:x}"
        mend = f"restore the newest log files, or use another member's log files; {ACCEPT_END}"
        faults.append(OperatorError(what, str(folders.log_dir), mend, code="log_gap"))
        state.digest_equal = None
    if faults and not accept_log_end:
        raise faults[0]
    state.warnings += [f"{fault.where}: {fault.what}" for fault in faults]
    if closed := model.with_acl(UNKNOWN_ACL, PATHS_SHOWN):
        state.warnings.append(
            f"the ACLs of some znodes are missing from the files, such as {', '.join(closed)}: "
            "only the superuser can access these znodes"
        )
