"""The current timeline of a running or stopped server: its history plus the log after it.

It is read beside the server, without a lock.
"""

from __future__ import annotations

import hashlib
import shutil
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from functools import cached_property
from itertools import count
from pathlib import Path
from typing import Final

import apsw

from zkd.base import on_disk
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed
from zkd.base.system.ownership import make_folder
from zkd.config.omission import Omission
from zkd.ops.archive.callers import Callers, journal_bytes, parse_journal
from zkd.ops.archive.names import SegmentFile, SnapshotFile
from zkd.ops.archive.omitted_files import stored_paths
from zkd.ops.archive.omitting import without_values
from zkd.ops.archive.packed_tree import packed_tree
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.segment import SEGMENT_BYTES, Segment, now_ms, time_of
from zkd.ops.archive.store import FolderStore, Store
from zkd.ops.archive.timeline import Keys, Timeline, ZxidSpan
from zkd.ops.archive.tree_copy import copy_tree
from zkd.storage import database, identity
from zkd.storage.errors import LOG_DAMAGE, TreeDamaged
from zkd.storage.files import HISTORY_NAME, SNAPSHOTS_NAME, find_log, tree_path
from zkd.storage.snapshots.snapshot import list_snapshots
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.treefile.stored_settings import is_member
from zkd.storage.treefile.verification import PageProgress, quiet
from zkd.storage.txnlog.damage import LogDamage, first_damage
from zkd.storage.txnlog.log import MAX_ZXID, LogMeta, LogReader
from zkd.storage.txnlog.mark import marked_committed
from zkd.storage.txnlog.waiting import COUNTER, LOOK_S, wait_for_log

CACHE_BYTES: Final = 1 << 20
FEW_CALLERS: Final = 32
"""With at most one caller for this many transactions, a segment gets all callers, which is cheaper
than finding those that have written."""
EXACT_WITHIN_S: Final = 10.0
"""The wait for storage to bring a leader's fuzzy snapshot to one zxid, which takes one replay and
one flush."""


class SnapshotUnavailable(OperatorError):
    """The server's tree cannot be copied at this moment, but probably at a later one."""

    code = "unavailable"


class ServerTimeline(Timeline):
    """A server's committed transactions, from its history and its log. The caller must close it."""

    store: FolderStore
    is_present = True

    def __init__(
        self, data_dir: Path, log_dir: Path, committed: int | None = None, omit: Iterable[str] = ()
    ) -> None:
        """`committed`: up to where a member's log is committed; without it its mark file
        decides. The log and the tree are read without the values below the paths in `omit`, and
        below the paths with which the server was started last. Raises OperatorError."""
        self.data_dir, self.log_dir = data_dir, log_dir
        path = find_log(log_dir)
        if not on_disk.exists(path):
            mend = "specify the server's configuration file or its dataDir"
            raise OperatorError("no zkd server data found", str(log_dir), mend, code="no_data")
        self.omission = Omission([*omit, *stored_paths(data_dir)])
        self.uses_snapshots = True
        """Whether the files in dataDir/snapshots can be bases. They contain omitted values."""
        with self._explained():
            self.log = LogReader(path, cache_bytes=0)
            try:
                self._open(committed)
            except BaseException:
                self.log.close()
                raise

    def _open(self, committed: int | None) -> None:
        self.opened_ms = now_ms()
        is_logged = committed is not None and wait_for_log(self.log_dir, committed)
        self._runs: tuple[list[SegmentFile], list[ZxidSpan]] | None = None
        self.damage: set[LogDamage] = set()
        """The damaged parts of the log that reads have met. They count as purged."""
        self._probed: set[int] = set()
        self.meta = self.log.meta()
        self._ensemble = identity.read(self.data_dir)
        with closing(open_tree(self.data_dir, self.log_dir, cache_bytes=CACHE_BYTES)) as tree:
            _wait_until_exact(tree, committed or 0)
            self.is_complete = is_logged or not is_member(tree.db)
            """Whether all that the server had acknowledged at `opened_ms` is included."""
            committed = committed or marked_committed(self.log_dir, self.log)
            known = MAX_ZXID if not is_member(tree.db) else max(committed, tree.zxid)
            self.node_count, self.tree_zxid = tree.node_count, tree.zxid
        self.committed = min(known, self.log.last())
        store = FolderStore(self.data_dir / HISTORY_NAME)
        self._journal = journal_bytes(store.path)  # first: segments take callers out of it
        names = store.names()
        for attempt in count():
            super().__init__(store, _name(self.meta, attempt, self._ensemble), names)
            if self._agrees_with_log():
                return

    @cached_property
    def callers(self) -> Callers:
        """The callers that were in no segment when the timeline was opened. The recorder has them
        in memory, and sets this attribute."""
        return parse_journal(self._journal)

    @property
    def ensemble(self) -> EnsembleIdentity:
        return self._ensemble

    def _agrees_with_log(self) -> bool:
        """Whether the log continues the files. It does not if an older copy has replaced it."""
        if max((snapshot.zxid for snapshot in self.snapshots), default=0) > self.log.last():
            return False
        if not self.files:
            return True
        last = max(self.files, key=lambda file: file.last)
        body = self.log.intact_body(last.last)
        if body is None:
            return last.last <= self.log.meta().purged_to
        return not body or time_of(body) == last.last_ms

    def close(self) -> None:
        """Close the log."""
        self.log.close()

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except (apsw.Error, UnicodeDecodeError, Malformed) as error:
            mend = "run this as the server's user or as root; see `zkd check`"
            raise OperatorError(
                f"the server's data cannot be read: {error}", str(self.data_dir), mend
            ) from error

    # -- with the log --------------------------------------------------------------------------

    def pieces(self) -> list[ZxidSpan]:
        with self._explained():
            purged_to = self.log.meta().purged_to
            if self.files and purged_to > max(file.last for file in self.files):
                self.list_again(self.store.names())  # the server may have moved rows into a segment
            # A snapshot that was taken after the opening proves that more of the log is committed.
            upto = max([self.committed, *(snapshot.zxid for snapshot in self.snapshots)])
            after = min(purged_to, upto)
            self._probe(after)
            logged = []
            for damage in sorted(self.damage):
                if damage.after > after:
                    logged.append(self._logged_span(after, damage.after))
                after = max(after, damage.upto)
            return [*super().pieces(), *logged, self._logged_span(after, upto)]

    def _probe(self, purged_to: int) -> None:
        """Look for damage wherever the files stop, because damage may be the reason. Reading the
        whole log would take too long."""
        ends = {file.last for file in self.files} | {purged_to}
        for after in sorted(ends - {file.after for file in self.files} - self._probed):
            self._probed.add(after)
            is_filed = any(file.after <= after < file.last for file in self.files)
            if after >= purged_to and not is_filed:
                later = (file.after for file in self.files if file.after > after)
                self._joined(after, min([self.committed, *later]))

    def _logged_span(self, after: int, upto: int) -> ZxidSpan:
        """Return the span of the log's rows in (after, upto]."""
        first, last = self.log.first_body(after, upto), self.log.intact_body(upto)
        if first is None or last is None:
            return ZxidSpan(upto, upto, self.opened_ms, self.opened_ms)
        last_ms = time_of(last) if last else self.opened_ms
        filed = (file.first_ms for file in self.files if file.last > after)
        return ZxidSpan(after, upto, time_of(first) if first else next(filed, last_ms), last_ms)

    def runs(self) -> list[ZxidSpan]:
        if self._runs is None or self._runs[0] != self.files:
            runs, after = [], 0
            for run in [*super().runs(), ZxidSpan(self.committed, self.committed, 0, 0)]:
                logged = self._logged(after, min(run.first, self.committed))
                runs += [
                    ZxidSpan(file.after, file.last, file.first_ms, file.last_ms) for file in logged
                ]
                runs.append(run)
                after = max(after, run.last)
            self._runs = list(self.files), runs[:-1]
        return self._runs[1]

    def quiet_until(self) -> tuple[int, int]:
        return (self.committed, self.opened_ms) if self.is_complete else (0, 0)

    def segments(self, after: int = 0, upto: int = MAX_ZXID, keys: Keys = ()) -> Iterator[Segment]:
        upto = min(upto, self.committed)
        while after < upto:
            for segment in super().segments(after, upto, keys):
                yield from self._logged(after, segment.after)
                after = segment.last
                yield segment
            logged = self.from_log(after, upto)
            if after < upto and (logged is None or logged.after > after):
                known = self.files
                self.list_again(self.store.names())  # the server may have moved rows into a segment
                if self.files != known:
                    continue
            if logged is None:
                return
            after = logged.last
            yield logged

    def _logged(self, after: int, upto: int) -> Iterator[Segment]:
        """Yield the log's segments in (after, upto]. The log may reach back further than the
        files."""
        while after < upto and (segment := self.from_log(after, upto)) is not None:
            after = segment.last
            yield segment

    def from_log(self, after: int, upto: int) -> Segment | None:
        """The next transactions in the log above `after` up to `upto`, with their callers; None if
        there are none. They begin later than `after` if rows are purged or damaged."""
        with self._explained():
            begin, content, lengths = self._joined(after, upto)
        if not lengths:
            return None
        segment = Segment(begin, content, lengths).in_order_of_time()
        sessions = self.callers.sessions()
        if len(sessions) * FEW_CALLERS > len(segment):
            sessions = segment.sessions()
        segment.callers = self.callers.within(sessions, begin, segment.last)
        with self._explained():
            return without_values(segment, self.omission) if self.omission else segment

    def _joined(self, after: int, upto: int) -> tuple[int, bytes, list[int]]:
        """Like `LogReader.joined`, but the transactions end before damage, or begin above it."""
        while after < upto:
            try:
                return self.log.joined(after, upto, SEGMENT_BYTES)
            except LOG_DAMAGE:
                if (damage := first_damage(self.log.path, after, upto)) is None:
                    raise
            self.damage.add(damage)
            if self.log.first_body(after, damage.after):
                upto = damage.after
            else:
                after = damage.upto
        return after, b"", []

    # -- snapshots -----------------------------------------------------------------------------

    def bases(self) -> list[tuple[int, int]]:
        """Return the history's snapshots, and older ones in dataDir/snapshots, because a large
        snapshot does not fit into the history. Without any, the server's own tree is the base."""
        oldest = min((snapshot.zxid for snapshot in self.snapshots), default=MAX_ZXID)
        older = [
            (snapshot.zxid, int(snapshot.taken_s * 1000))
            for snapshot in list_snapshots(self.data_dir / SNAPSHOTS_NAME)
            if snapshot.zxid < oldest and not snapshot.packed and self.uses_snapshots
        ]
        bases = sorted(older) + super().bases()
        begins = self.spans()[-1].first
        if begins > 0 and all(zxid < begins for zxid, _ in bases):
            bases.append((self.tree_zxid, self.opened_ms))
        return bases

    @contextmanager
    def open_snapshot(self, zxid: int) -> Iterator[apsw.Connection | None]:
        path = self.data_dir / SNAPSHOTS_NAME / f"snapshot.{zxid:x}.zkd"
        if any(snapshot.zxid == zxid for snapshot in self.snapshots):
            with super().open_snapshot(zxid) as db:
                yield db
        elif self.uses_snapshots and on_disk.exists(path):
            body = self.transaction(zxid)
            digest = txn.decode(body).digest if body else None
            with closing(TreeReader(path, cache_bytes=CACHE_BYTES)) as tree:
                yield tree.db if digest and (tree.zxid, tree.digest) == (zxid, digest) else None
        else:
            path = tree_path(self.data_dir, self.meta.generation)
            with closing(TreeReader(path, cache_bytes=CACHE_BYTES)) as tree:
                is_same = tree.id == self.meta.id and tree.fuzzy_upto <= tree.zxid == zxid
                yield tree.db if is_same and not self.omission else None

    def unpack_snapshot(self, zxid: int, path: Path) -> bool:
        if any(snapshot.zxid == zxid for snapshot in self.snapshots):
            return super().unpack_snapshot(zxid, path)
        snapshot = self.data_dir / SNAPSHOTS_NAME / f"snapshot.{zxid:x}.zkd"
        if self.uses_snapshots and on_disk.exists(snapshot):
            if not self._has_reached(zxid):
                what = f"this snapshot ends with 0x{zxid:x}, which the ensemble has not committed"
                raise Damaged(what, str(snapshot))
            shutil.copyfile(snapshot, path)
            return False
        if self._copy_tree(path, self.name).zxid != zxid:
            raise SnapshotUnavailable(
                "the history has no snapshot yet, and the server's tree has changed in the "
                "meantime",
                self.store.where,
                "try again, or take a snapshot first",
            )
        return True

    def _has_reached(self, zxid: int) -> bool:
        """Whether the tree has been at `zxid`. The snapshot of a crashed member has its whole log,
        whose end the next leader may have removed."""
        is_beginning = not zxid & COUNTER or any(span.first == zxid for span in self.spans())
        return is_beginning or self.transaction(zxid) is not None

    def put_snapshot(
        self,
        store: Store,
        scratch: Path | None = None,
        watch: Callable[[int], None] | None = None,
        *,
        timeline: str | None = None,
        progress: PageProgress = quiet,
    ) -> SnapshotFile:
        """Copy the server's tree into a store, at the zxid that its file has. `timeline`: the name
        of the timeline there, if it is not the server's.

        It needs room for a decompressed copy at the path `scratch`, by default in the history
        directory. `watch` gets the number of compressed bytes so far, and may raise to end the
        copy. Raises OperatorError, SnapshotUnavailable if the server is being synchronised."""
        if scratch is None:
            make_folder(self.store.path)
            with self.store.partial("tree") as partial:
                return self.put_snapshot(
                    store, partial, watch, timeline=timeline, progress=progress
                )
        try:
            file = self._copy_tree(scratch, timeline or self.name, progress)
            with scratch.open("rb") as plain:
                store.put(file.name, _watched(packed_tree(plain), watch))
        finally:
            remove_tree(scratch)
        return file

    def _copy_tree(self, copy: Path, timeline: str, progress: PageProgress = quiet) -> SnapshotFile:
        """Copy the tree and verify the copy: a damaged snapshot would displace intact ones."""
        source = tree_path(self.data_dir, self.meta.generation)
        try:
            copy.parent.mkdir(mode=0o700, exist_ok=True)
            tree, time_ms = copy_tree(source, copy, self._ensemble, self.omission, progress)
        except TreeDamaged as error:
            raise TreeDamaged(error.what, str(source), error.mend, code=error.code) from error
        except (apsw.Error, OSError) as error:
            if not on_disk.exists(source):
                raise SnapshotUnavailable("the server's tree was replaced", str(source)) from error
            mend = (
                "this requires as much free space there as the tree"
                if database.is_full(error)
                else ""
            )
            raise OperatorError(
                f"the tree cannot be copied: {error}",
                str(copy),
                mend,
                code=database.error_code(error),
            ) from error
        if tree.id != self.meta.id or tree.fuzzy_upto > tree.zxid:
            raise SnapshotUnavailable(
                "the server is synchronising with its leader", str(source), "try again"
            )
        # A slow clock must not date the snapshot before a transaction that it already lacked.
        following = self.from_log(tree.zxid, self.committed)
        if following is not None:
            time_ms = max(time_ms, following.first_ms)
        return SnapshotFile(timeline, tree.zxid, time_ms)


class BackupSource(ServerTimeline):
    """A server's timeline with all values that the server still has. A segment lacks values only
    if the history has omitted them and the log has been purged."""

    def __init__(self, data_dir: Path, log_dir: Path, committed: int | None = None) -> None:
        super().__init__(data_dir, log_dir, committed)
        self.omission = Omission()

    def segments(self, after: int = 0, upto: int = MAX_ZXID, keys: Keys = ()) -> Iterator[Segment]:
        for segment in super().segments(after, upto, keys):
            done = segment.after
            for logged in self._logged(done, segment.last) if segment.is_filtered else ():
                if (purged := segment.part(done, logged.after)) is not None:
                    yield purged
                logged.callers, done = segment.callers, logged.last
                yield logged
            if (rest := segment.part(done, segment.last)) is not None:
                yield rest


def _wait_until_exact(tree: TreeReader, committed: int) -> None:
    """Wait for the flush that ends a tree's fuzziness, if a running member has committed enough."""
    deadline = time.monotonic() + EXACT_WITHIN_S
    while tree.zxid < tree.fuzzy_upto <= committed and time.monotonic() < deadline:
        time.sleep(LOOK_S)
        tree.refresh()


def _name(meta: LogMeta, attempt: int, ensemble: EnsembleIdentity) -> str:
    """The name of a log's timeline. A recovery or a fork changes it, the first ID does not."""
    left = (*ensemble.former, *ensemble.copy_of)
    generation = meta.generation - (meta.generation == meta.converted)
    text = " ".join((f"{meta.id.hex()} {generation} {meta.losses} {attempt}", *left))
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def _watched(pieces: Iterator[bytes], watch: Callable[[int], None] | None) -> Iterator[bytes]:
    written = 0
    for piece in pieces:
        written += len(piece)
        if watch is not None:
            watch(written)
        yield piece
