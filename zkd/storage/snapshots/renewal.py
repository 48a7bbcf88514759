"""Keeps zxids, which clients use as fencing tokens, growing when a restore discards newer data.

The data gets a new ensemble ID, and a minimum epoch above that of every known zxid. Its sessions
are only marked as ended, which changes neither znodes nor the digest, so members restored from one
source have equal trees. The first leader or standalone server then closes the sessions. For
sessions that are created in the log, the file END_SESSIONS_NAME requests the marking after replay.

The new epoch is more than 1,024 above the highest in the replaced files, snapshots, history and
backup. `zkd check --accept-log-end` renews the data if a standalone server loses transactions. `zkd
import` keeps the sessions, but a standalone server that was ahead gets new zxids and a new ID.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import apsw

from zkd.base import on_disk
from zkd.base.ensemble_identity import EPOCH_JUMP, EPOCH_MAX, EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import INT
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER, HEADER_BYTES
from zkd.base.system.files import sync_file, sync_folder
from zkd.storage import identity
from zkd.storage.apache.snapshot_file import zxid_of
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import END_SESSIONS_NAME, IDENTITY_NAME, TREES, find_log, find_mark
from zkd.storage.repair.aside import REPLACED, UNDONE, Folders, Move
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.treefile.schema import PUT_SESSION, session_row
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.mark import read_mark
from zkd.tree.ephemeral import ENDED_SESSION_MS

NEW_IDENTITY: Final = f"restore-{IDENTITY_NAME}"
"""The file in dataDir that becomes identity.json when the restored files are moved into place."""
ZXID_MAX: Final = (EPOCH_MAX - 2 * EPOCH_JUMP << 32) - 1
"""The highest zxid that still leaves enough unused epochs for a server to continue above it."""
_DAMAGE: Final = (apsw.Error, OperatorError, OSError, UnicodeDecodeError)


@dataclass(frozen=True, slots=True)
class Renewal:
    """What a restore needs, besides the server's files, to choose a new ensemble ID and epoch.

    `source` overrides the identity in the snapshot. `highest_zxid` is the highest zxid known to the
    history archive or the operator. The restore discards the archived data with the identities
    `given_up`, and with those in `archived` that belong to the same ensemble as `source`.
    """

    source: EnsembleIdentity = field(default_factory=EnsembleIdentity)
    highest_zxid: int = 0
    given_up: tuple[EnsembleIdentity, ...] = ()
    archived: tuple[EnsembleIdentity, ...] = ()
    keep_sessions: bool = False

    def source_of(self, in_snapshot: EnsembleIdentity) -> EnsembleIdentity:
        """Return the identity of the restored data: `source` if set, otherwise `in_snapshot`."""
        return in_snapshot if self.source == EnsembleIdentity() else self.source

    def of_restore(self, source: EnsembleIdentity, folders: Folders, zxid: int) -> EnsembleIdentity:
        """Return a new ensemble ID and minimum epoch for data of `source` that is restored to
        `zxid` in `folders`. A fork of `source` stays a separate ensemble. Raises OperatorError."""
        source = self.source_of(source)
        highest = max(zxid, self.highest_zxid, highest_zxid(folders))
        lineage = lineage_of(source)
        kin = [other for other in self.archived if not lineage or lineage & lineage_of(other)]
        present = identity.read_or_empty(folders.data)
        if lineage.isdisjoint(present.copy_of):
            renewed = source.renewed(highest, (*self.given_up, *kin, present))
        else:
            renewed = present.renewed(max(highest, source.floor << 32))
        if renewed.floor >= EPOCH_MAX - 1:
            raise OperatorError(
                f"no epoch is left after zxid 0x{highest:x}",
                str(folders.data),
                "copy the znodes to a new server with `zkd subtree export` and `import`",
            )
        return renewed

    def of_import(
        self, folders: Folders, zxid: int, *, standalone: bool
    ) -> EnsembleIdentity | None:
        """Return a new ensemble identity if an import from Apache ZooKeeper takes a standalone
        server back to an earlier `zxid`. Otherwise None, so a member can join its ensemble."""
        if standalone and max(self.highest_zxid, highest_zxid(folders)) > zxid:
            return self.of_restore(EnsembleIdentity(), folders, zxid)
        return None


def lineage_of(ensemble: EnsembleIdentity) -> set[str]:
    """Return all IDs that an ensemble's data has had across restores and recoveries."""
    return {ensemble.known, *ensemble.former} - {""}


def related(first: EnsembleIdentity, second: EnsembleIdentity) -> bool | None:
    """Whether two identities belong to one ensemble, across restores; None if unknown."""
    lineages = lineage_of(first), lineage_of(second)
    if not lineages[0].isdisjoint(lineages[1]):
        return True
    if not (lineages[0].isdisjoint(second.copy_of) and lineages[1].isdisjoint(first.copy_of)):
        return False
    return False if all(lineages) else None


def highest_zxid(folders: Folders) -> int:
    """Return the highest zxid that a server is known to have reached, by its files, its snapshots
    and the files that were moved aside. An accepted epoch counts; damaged files are ignored."""
    names = ["", *folders.sets(REPLACED, UNDONE)]
    places = [folder / name for folder in folders.all for name in names]
    with leaving_no_trace():
        return max((zxid for place in places for zxid in _zxids_in(place)), default=0)


def _zxids_in(folder: Path) -> Iterator[int]:
    yield from (zxid_of(path.name) for path in folder.glob("snapshot.*"))
    claims, _ = read_mark(find_mark(folder))
    if claims is not None:
        yield from (claims.zxid, claims.accepted_epoch << 32)
    if on_disk.exists(find_log(folder)):
        with suppress(*_DAMAGE), closing(LogReader(find_log(folder))) as log:
            yield from (log.last(), log.meta().accepted_epoch << 32)
    for path in folder.glob(TREES):
        with suppress(*_DAMAGE), closing(TreeReader(path)) as tree:
            yield tree.zxid


def identity_moves(data_dir: Path, new: EnsembleIdentity | None) -> tuple[list[Path], list[Move]]:
    """Prepare to replace identity.json by `new`, or to remove it if `new` is None. Returns the old
    file to move aside, if any, and the rename of a temporary file that contains `new`."""
    present, fresh = data_dir / IDENTITY_NAME, data_dir / NEW_IDENTITY
    aside = [present] if on_disk.exists(present) else []
    if new is None:
        return aside, []
    fresh.write_text(new.text() + "\n")
    sync_file(fresh)
    return aside, [Move(fresh, present, aside=False)]


def order_end_of_sessions(path: Path) -> None:
    """Durably create the empty file that makes the next start end all sessions. Raises OSError."""
    path.touch()
    sync_file(path)
    sync_folder(path.parent)


def end_sessions_as_ordered(tree: TreeWriter) -> None:
    """Flush the tree, mark its sessions as ended, and remove the request file END_SESSIONS_NAME."""
    tree.flush()
    end_sessions_of(tree)
    (tree.path.parent / END_SESSIONS_NAME).unlink()
    sync_folder(tree.path.parent)


def end_sessions(data_dir: Path, log_dir: Path, settings: StorageSettings) -> None:
    """Mark a stopped server's sessions as ended. The directories must be locked."""
    with closing(open_tree(data_dir, log_dir, cache_bytes=0)) as reader:
        path = reader.path
    end_sessions_in(path, settings)


def end_sessions_in(path: Path, settings: StorageSettings) -> None:
    """Mark the sessions in a tree file as ended, durably."""
    with closing(TreeReader(path)) as reader:
        has_sessions = bool(reader.sessions())
    if has_sessions:
        with closing(TreeWriter(path, settings)) as tree:
            end_sessions_of(tree)


def end_sessions_of(tree: TreeWriter) -> None:
    """Mark the sessions in an open tree as ended, durably."""
    with closing(TreeReader(tree.path)) as reader:
        rows = [session_row(session, ENDED_SESSION_MS) for session in reader.sessions()]
    before = tree.db.pragma("synchronous")
    tree.db.pragma("synchronous", "FULL")
    with tree.db:
        tree.db.execute("DELETE FROM session")
        tree.db.executemany(PUT_SESSION, rows)
    tree.db.pragma("synchronous", before)


def with_ended_sessions(rows: Iterable[tuple[int, bytes]]) -> Iterator[tuple[int, bytes]]:
    """Yield the rows of a log, with each session that they create marked as ended."""
    for zxid, body in rows:
        if HEADER.unpack_from(body)[4] == Op.CREATE_SESSION:
            rest = body[HEADER_BYTES + INT.size :]
            yield zxid, body[:HEADER_BYTES] + INT.pack(ENDED_SESSION_MS) + rest
        else:
            yield zxid, body
