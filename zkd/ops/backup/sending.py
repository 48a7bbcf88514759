"""Backs up a server in rounds. Each round sends the missing files and removes expired files."""

from __future__ import annotations

import math
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.config.kinds import DAY
from zkd.ops.archive.callers import Caller
from zkd.ops.archive.lineage import share_a_znode
from zkd.ops.archive.manifest import Manifest
from zkd.ops.archive.names import ManifestFile, SnapshotFile
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.recording import origin_of
from zkd.ops.archive.replay import write_tree_at
from zkd.ops.archive.retention import is_outdated
from zkd.ops.archive.segment import Segment, now_ms
from zkd.ops.archive.server import CACHE_BYTES, BackupSource, ServerTimeline, SnapshotUnavailable
from zkd.ops.archive.timeline import Timeline, put_segment, shortfall_ms, timelines
from zkd.ops.backup.admission import Place, admit, continues, contradicts
from zkd.ops.backup.background import BackgroundSnapshot, SentSnapshots
from zkd.ops.backup.beginnings import (
    begins_late,
    first_base,
    is_continuation,
    send_base,
    was_skipped,
)
from zkd.ops.backup.catalog import Catalog, purge
from zkd.ops.backup.destination import Destination
from zkd.ops.backup.merging import Merger
from zkd.ops.backup.retention import Rule, base_of
from zkd.storage import identity
from zkd.storage.aging import ClockWatch
from zkd.storage.files import tree_path
from zkd.storage.repair.check import Progress
from zkd.storage.snapshots.renewal import lineage_of, related
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.treefile.schema import EMPTY_NODES
from zkd.storage.txnlog.damage import LogDamage
from zkd.storage.txnlog.log import MAX_ZXID, count_between

LIST_EVERY_S: Final = 600
LISTED_FILES: Final = 10_000
"""A destination is listed again after LIST_EVERY_S for each LISTED_FILES that it has."""
IDLE_MANIFEST_EVERY_S: Final = 60
"""How often a continuous backup writes the manifest without new transactions. With them it does so
in each round, because only the manifest reveals that the newest file is lost."""
PURGE_WITHIN_S: Final = 0.5
"""A round of a continuous backup stops removing files after this time, and at least two files."""
PURGE_RETRY_S: Final = 30.0
PURGE_PAUSE: Final = 20
"""After a failed removal, a continuous backup removes nothing for PURGE_RETRY_S, or for this
multiple of the attempt's duration if that is longer. Transactions wait during an attempt."""
SILENT_MS: Final = 2 * DAY
"""Another member's timeline is left to that member until it has not grown for this time."""
SPARE_BYTES: Final = 16 << 20
"""The disk space that the copy of a tree must leave free for the server."""


@dataclass(slots=True)
class Round:
    """What one round has done. The destination has the timeline up to `zxid`.

    `complete_ms`: it has all that the server had acknowledged at this time (ms since 1970); None if
    the server is a member that does not serve, or if the round did not write to the destination.
    `gap`: this round has left out transactions. `size`: bytes sent. `shortfall_ms`: see
    zkd/ops/archive/timeline.py. `contenders`: see `Place`. `omitted`: transactions were not sent,
    because the server has them only without their values. `damage`: the damage in the log that has
    caused the gap. `snapshot_error`: why the last snapshot beside the rounds has failed.
    `removal_error`: why the last attempt to remove old files has failed.
    """

    timeline: str = ""
    zxid: int = 0
    complete_ms: int | None = None
    snapshot: SnapshotFile | None = None
    gap: bool = False
    omitted: bool = False
    transactions: int = 0
    size: int = 0
    removed: int = 0
    seconds: float = 0.0
    shortfall_ms: float = 0.0
    contenders: tuple[str, ...] = ()
    damage: LogDamage | None = None
    snapshot_error: OperatorError | None = None
    removal_error: OperatorError | None = None


class Sender:
    """The backups of one server to one destination. The caller holds the lock of its state."""

    def __init__(
        self,
        config: Config,
        destination: Destination,
        committed: Callable[[], int | None],
        recent_callers: Callable[[], list[Caller]],
        progress: Progress,
        flush: Callable[[], object],
    ) -> None:
        """`committed` returns up to where a member's log is committed, None if that is unknown.
        `recent_callers` returns those that the server's history may not have stored yet. `flush`
        brings the tree file of a running server up to date."""
        self._recent_callers, self._flush = recent_callers, flush
        self._config, self._destination = config, destination
        self._committed, self._progress = committed, progress
        self._origin = origin_of(config)
        self._catalog: Catalog | None = None
        self._place: Place | None = None
        self._data = ("", EnsembleIdentity())
        """The name and the ensemble identity of the server's timeline when `_place` was decided."""
        self._merger = Merger()
        self._clock = ClockWatch()
        self._background = BackgroundSnapshot()
        self._is_continuous = False
        self._inherited: set[str] = set()
        """The files that an earlier run has left in the outbox."""
        self._purges_owed = 0
        """The rounds for which a due snapshot may wait, while expired files are being removed."""
        self._removal_error: OperatorError | None = None
        self._purge_at = 0.0
        """After `_removal_error`, the monotonic time of the next attempt."""
        self._timeline = ""
        self._lost_ms = 0
        """The end of the last earlier timeline of which the destination lacks a part."""
        self._manifest = (0, -math.inf)
        """The zxid in the last manifest, and the monotonic time at which that was written."""

    def send(self, *, last: bool = True, snapshot: bool = False, take_over: bool = False) -> Round:
        """Do one round. Raises OperatorError and OSError; a later round continues.

        `last`: no round follows soon. After any other round, the caller must keep the lock until
        `is_sending_snapshot` is false. `snapshot`: send one in any case. `take_over`: replace the
        timelines of other ensembles and of copies."""
        begun = time.monotonic()
        if not (last or self._is_continuous):
            self._is_continuous = True
            self._inherited = {path.name for path in self._destination.state.unsent()}
        catalog, self._catalog = self._catalog, None  # after an error it is listed again
        was_sending = self.is_sending_snapshot
        arrived, size = self._background.collect()
        if was_sending and not (self.is_sending_snapshot or arrived):
            self._destination.state.empty_scratch()
            catalog = catalog if self._destination.spools else None  # removes a partial file
        if catalog is None or begun > _listing_due(catalog) or catalog.is_stale():
            catalog = Catalog(self._destination, is_shared=self.is_sending_snapshot)
            self._place = None
        catalog.bytes_put = 0
        catalog.add_sent(arrived, size)
        done = Round()
        try:
            while self._send_from_server(catalog, done, last, snapshot, take_over):
                continue  # with what lies above the new snapshot
        except OperatorError:
            # A destination that is full gets room for the next round in this way only.
            if self._destination.can_remove and done.timeline:
                with suppress(OperatorError):
                    if catalog.timeline(done.timeline).snapshots:
                        self._purge(catalog, done, math.inf)
            raise
        if self._destination.can_remove:
            self._try_purge(catalog, done, math.inf if last else PURGE_WITHIN_S)
        else:
            catalog.forget_expired(done.timeline, self._rule(catalog))
        if self._is_continuous:
            done.snapshot = done.snapshot or next(reversed(arrived), None)
            if not (last or done.snapshot or self.is_sending_snapshot or self._purges_owed):
                self._start_snapshot_if_due(catalog, done.timeline, snapshot)
            done.snapshot_error = self._background.error
        own = map(catalog.described, catalog.own & catalog.timeline_names())
        horizon_ms = now_ms() - self._config.backup_keep_transactions
        done.shortfall_ms = max(shortfall_ms(own, horizon_ms), self._lost_ms - horizon_ms)
        done.size, done.seconds = catalog.bytes_put, time.monotonic() - begun
        self._catalog = catalog
        return done

    @property
    def is_sending_snapshot(self) -> bool:
        """Whether a snapshot is being written or sent beside the rounds."""
        return self._background.is_running

    def cancel_snapshot(self) -> None:
        """Stop sending a snapshot beside the rounds. A later round begins again."""
        if self.is_sending_snapshot:
            self._background.cancel()
            self._catalog = None
            with suppress(OSError):  # the dataDir may be gone
                self._destination.state.empty_scratch()

    def _send_from_server(
        self, catalog: Catalog, done: Round, last: bool, snapshot: bool, take_over: bool
    ) -> bool:
        """Send transactions, and then a snapshot or the manifest; True if it was a snapshot.
        A continuous backup waits only for a snapshot without which nothing new can be restored."""
        config = self._config
        begun_ms = now_ms()
        with closing(
            BackupSource(config.data_dir, config.data_log_dir, self._committed())
        ) as server:
            server.callers.update(self._recent_callers())
            place = self._admitted(server, catalog, take_over)
            done.timeline = name = place.name
            done.contenders = place.contenders
            continuing = is_continuation(server, name, catalog)
            if name != self._timeline:
                self.cancel_snapshot()
                self._finish_earlier(server, place, catalog, done)
                self._timeline, self._merger, self._manifest = name, Merger(), (0, -math.inf)
            is_new = continuing and not catalog.timeline(name).pieces()
            base = self._send_base(server, server, catalog, name) if is_new else None
            for segment in self._send_missing(server, catalog, name, done):
                if self._destination.can_remove and (merged := self._merger.add(segment)):
                    put_segment(catalog, name, merged)
            stored = catalog.timeline(name)
            done.zxid = max((piece.last for piece in stored.pieces()), default=0)
            is_reached = _reaches(stored, server.committed)
            if not is_reached:
                self.cancel_snapshot()
                done.gap |= bool(stored.snapshots)
                done.damage = max(server.damage, default=None)
                if done.damage and server.tree_zxid < done.damage.upto:
                    self._flush_past(done.damage, stored)
            if not done.snapshot and not (is_reached and self._is_continuous):
                if catalog.resend_snapshots():
                    return True
                if snapshot or not is_reached or self._is_snapshot_due(stored):
                    done.snapshot = self._put_snapshot(server, catalog, name)
                    done.gap |= is_new and begins_late(server, base or done.snapshot, catalog)
                    return True
            if base is not None:
                done.snapshot = base
                done.gap |= begins_late(server, base, catalog)
            if not is_reached:
                what = "the server's data changed during the backup"
                raise OperatorError(what, str(config.data_dir), "try again")
            complete_ms = begun_ms if server.is_complete else None
            recorded = server.described if continuing and name == server.name else None
            first = None if recorded is None else recorded.first
            self._put_manifest(place, catalog, done, complete_ms, last, first)
        return False

    # -- the timeline --------------------------------------------------------------------------

    def _admitted(self, server: ServerTimeline, catalog: Catalog, take_over: bool) -> Place:
        """Return the server's place at the destination, and write its manifest. The place is
        decided again after each listing, and when the server's data has been replaced."""
        place, data = self._place, (server.name, server.ensemble)
        if (
            place
            and data == self._data
            and continues(server, catalog.timeline(place.name), catalog)
        ):
            return place
        if not catalog.can_read:
            self._require_ensemble_of_sent_files(server.ensemble, catalog, take_over)
        same_data = partial(self._has_same_data, server)
        place = admit(server, catalog, self._origin, same_data, take_over)
        is_missing = ManifestFile(place.name).name not in catalog
        if is_missing or (catalog.can_read and place.manifest != catalog.manifests.get(place.name)):
            catalog.put_manifest(place.name, place.manifest)
        catalog.claim(place.name)
        self._place, self._data = place, data
        return place

    def _require_ensemble_of_sent_files(
        self, ensemble: EnsembleIdentity, catalog: Catalog, take_over: bool
    ) -> None:
        """Raise OperatorError if the server has sent another ensemble's data to this destination.

        The check uses the server's own record, for a destination whose manifests cannot be read.
        """
        folder = self._destination.state.folder
        sent = identity.read_or_empty(folder)
        if lineage_of(sent) and not related(sent, ensemble) and not take_over:
            raise OperatorError(
                "this data directory has sent backups of another ensemble to the destination: "
                f"their ensemble ID is {sent}; this server's ensemble ID is {ensemble}",
                catalog.where,
                "if this server has lost its data, restore the data or let it join its ensemble; "
                "if it replaces that ensemble, run zkd backup once with --take-over",
                code="other_ensemble",
            )
        if ensemble != sent:
            identity.write(folder, ensemble)

    def _has_same_data(self, server: ServerTimeline, other: Timeline) -> bool:
        """Compare the last tree that another timeline can restore with the server's tree."""
        config, spans = self._config, other.restorable()
        if not spans:
            return False
        with (
            tempfile.TemporaryDirectory(dir=self._destination.state.scratch) as folder,
            self._tree() as own,
        ):
            try:
                path = write_tree_at(other, spans[-1].last, Path(folder), tree_settings(config))
            except Damaged:
                return False
            with closing(TreeReader(path)) as its:
                return its.node_count <= EMPTY_NODES or share_a_znode(its, own, server.log)

    # -- transactions --------------------------------------------------------------------------

    def _send_missing(
        self, source: Timeline, catalog: Catalog, name: str, done: Round
    ) -> Iterator[Segment]:
        """Continue each span of a timeline as far as `source` can, and yield each sent segment.
        This also replaces lost files, but not purged ones."""
        stored = catalog.timeline(name)
        base = base_of(stored, self._rule(catalog))
        end = source.committed if isinstance(source, ServerTimeline) else source.end()
        spans = stored.spans()
        gaps = [(span.last, other.first) for span, other in pairwise(spans)]
        for after, upto in [*gaps, *((span.last, MAX_ZXID) for span in spans[-1:])]:
            if base is not None and after < base.zxid:
                continue
            reached = after
            for segment in source.segments(after, upto):
                if segment.after != reached:
                    break
                if segment.lacks_values:
                    done.omitted = True
                    break
                put_segment(stored.store, stored.name, segment)
                reached = segment.last
                done.transactions += len(segment)
                total = done.transactions + count_between(reached, end)
                self._progress("transactions", done.transactions, total)
                yield segment

    def _finish_earlier(
        self, server: ServerTimeline, place: Place, catalog: Catalog, done: Round
    ) -> None:
        """Send what the history has of the timelines that the server has left since its first
        backup. What cannot be sent is a gap."""
        horizon_ms, is_new = (
            self._rule(catalog).horizon_ms,
            not catalog.timeline(place.name).pieces(),
        )
        for source in timelines(server.store):
            if source.name == server.name or not source.pieces():
                continue
            is_recent = source.last_ms() >= horizon_ms
            if is_recent and was_skipped(source, server, catalog):
                base = self._begin_skipped(source, server, place, catalog)
                done.gap |= base is not None and begins_late(source, base, catalog)
            elif source.name not in catalog.own:
                continue
            if not self._finish(source, catalog, done) and is_recent:
                self._lost_ms = max(self._lost_ms, source.last_ms())
                done.gap |= is_new

    def _finish(self, source: Timeline, catalog: Catalog, done: Round) -> bool:
        """Send the end of an ended timeline, and how long its last state lasted. Returns False if
        transactions are missing at its end."""
        name = source.name
        if contradicts(source, catalog.timeline(name)):
            return True
        for _ in self._send_missing(source, catalog, name, done):
            continue
        end = max((piece.last for piece in catalog.timeline(name).pieces()), default=0)
        zxid, time_ms = source.quiet_until()
        manifest = catalog.manifests.get(name)
        if manifest and end == zxid and (zxid, time_ms) > (manifest.zxid, manifest.time_ms):
            catalog.put_manifest(name, replace(manifest, zxid=zxid, time_ms=time_ms))
        return all(file.last <= end for file in source.files)

    def _begin_skipped(
        self, source: Timeline, server: ServerTimeline, place: Place, catalog: Catalog
    ) -> SnapshotFile | None:
        """Send the manifest and the first snapshot of a timeline that has ended. The server's
        manifest names it first, so that it is never taken for the latest timeline."""
        recorded, present = source.described, catalog.manifests.get(place.name, place.manifest)
        assert recorded is not None
        if first_base(source, self._rule(catalog)) is None:
            return None
        follows = tuple(sorted({*present.follows, source.name}))
        catalog.put_manifest(place.name, replace(present, follows=follows))
        earlier = tuple(sorted(catalog.own.intersection(recorded.follows) - {place.name}))
        catalog.claim(source.name)
        manifest = Manifest(self._origin, 0, 0, source.ensemble, earlier, first=recorded.first)
        catalog.put_manifest(source.name, manifest)
        return self._send_base(source, server, catalog, source.name)

    # -- snapshots -----------------------------------------------------------------------------

    def _send_base(
        self, source: Timeline, server: ServerTimeline, catalog: Catalog, name: str
    ) -> SnapshotFile | None:
        """Begin a timeline with a snapshot from the history, if that has a usable one and the disk
        has room for a copy. The size of the server's tree serves as an estimate."""
        try:
            self._require_room(server)
        except OperatorError:
            return None  # `_put_snapshot` reports it, and a later run tries again
        base = first_base(source, self._rule(catalog))
        scratch, settings = self._destination.state.scratch, tree_settings(self._config)
        return base and send_base(source, base, catalog.timeline(name), scratch, settings)

    def _flush_past(self, damage: LogDamage, stored: Timeline) -> None:
        """Ask storage to flush the tree file past damage in the log. Raises OperatorError if a
        snapshot would still add nothing to the backup."""
        self._flush()
        with self._tree() as tree:
            if tree.zxid < damage.upto and _reaches(stored, tree.zxid):
                what = f"{damage}, and the tree file lacks those transactions"
                mend = "if the server is running, try again; otherwise run `zkd check`"
                raise OperatorError(what, str(self._config.data_dir), mend, code="log_corrupt")

    def _start_snapshot_if_due(self, catalog: Catalog, name: str, is_ordered: bool) -> None:
        """Have a child send the snapshots in the outbox, or else a new one if that is due."""
        config, is_waiting = self._config, self._destination.has_unsent_snapshot()

        def send() -> SentSnapshots:
            catalog.bytes_put = 0
            files = catalog.resend_snapshots()
            if not files or (is_ordered and files[-1].name in self._inherited):
                with closing(BackupSource(config.data_dir, config.data_log_dir)) as server:
                    if (server.name, server.ensemble) != self._data:
                        what = "the server's data changed during the backup"
                        raise SnapshotUnavailable(what, str(config.data_dir))
                    files.append(self._put_snapshot(server, catalog, name))
            return files, catalog.bytes_put

        if is_ordered or is_waiting or self._is_snapshot_due(catalog.timeline(name)):
            self._background.start(send)
        else:
            self._background.error = None

    def _is_snapshot_due(self, stored: Timeline) -> bool:
        """Whether the newest snapshot is old or far behind, and the server's tree is newer."""
        config, newest = self._config, stored.snapshots[-1]
        replayed, reached = 0, newest.zxid
        for file in stored.files:
            if file.last > reached:
                replayed += count_between(reached, file.last)
                reached = file.last
        written_ms = stored.files[-1].last_ms if stored.files else 0
        is_old = is_outdated(newest, written_ms, config.backup_snapshot_interval, now_ms())
        if not replayed or not (is_old or replayed >= config.backup_snapshot_transactions):
            return False
        with self._tree() as tree:
            return tree.zxid > newest.zxid

    def _require_room(self, server: ServerTimeline) -> int:
        """Return the size of the server's tree. Raises OperatorError if a copy would leave the
        server too little disk space."""
        scratch = self._destination.state.scratch
        size = tree_path(server.data_dir, server.meta.generation).stat().st_size
        needed = size * (2 if self._destination.spools else 1) + SPARE_BYTES
        if (free := shutil.disk_usage(scratch).free) < needed:
            raise OperatorError(
                f"a copy of the tree needs {needed >> 20} MB, but only {free >> 20} MB are free",
                str(server.data_dir),
                "free up disk space; the copy is removed after it has been sent",
                code="disk_full",
            )
        return size

    def _put_snapshot(self, server: ServerTimeline, catalog: Catalog, name: str) -> SnapshotFile:
        scratch, size = self._destination.state.scratch, self._require_room(server)

        def watch(sent: int) -> None:
            self._progress("snapshot bytes", sent, max(sent, size))

        copied = partial(self._progress, "znodes")
        file = server.put_snapshot(catalog, scratch / "tree", watch, timeline=name, progress=copied)
        self._progress("snapshot bytes", size, size)
        return file

    # -- the end of a round --------------------------------------------------------------------

    def _put_manifest(
        self,
        place: Place,
        catalog: Catalog,
        done: Round,
        complete_ms: int | None,
        last: bool,
        first: int | None,
    ) -> None:
        """Write the timeline's manifest if it is due. `first` is the zxid from which the timeline
        should be restorable, or None for its first snapshot."""
        zxid, written = self._manifest
        if last or zxid != done.zxid or time.monotonic() - written >= IDLE_MANIFEST_EVERY_S:
            old = catalog.manifests.get(place.name, place.manifest)
            pieces = catalog.timeline(place.name).pieces()
            sent = min(span.first for span in pieces)
            first = min(sent, sent if first is None else first) if old.first is None else old.first
            manifest = replace(old, zxid=done.zxid, time_ms=complete_ms or 0, first=first)
            if done.zxid == old.zxid and (complete_ms is None or place.successors):
                manifest = replace(manifest, time_ms=old.time_ms)
            elif complete_ms is not None:  # it still serves, although others were restored from it
                manifest = replace(manifest, rivals=tuple(sorted({*old.rivals, *place.successors})))
            catalog.put_manifest(place.name, manifest)
            self._manifest = (done.zxid, time.monotonic())
        if catalog.bytes_put:
            done.complete_ms = complete_ms

    def _try_purge(self, catalog: Catalog, done: Round, within_s: float) -> None:
        """Remove old files, unless that has failed recently. A failure does not fail the round."""
        begun = time.monotonic()
        if begun >= self._purge_at:
            try:
                self._purge(catalog, done, begun + within_s)
            except OperatorError as error:
                now = time.monotonic()
                self._purge_at = now + max(PURGE_RETRY_S, PURGE_PAUSE * (now - begun))
                self._removal_error, self._purges_owed = error, 0
        done.removal_error = self._removal_error

    def _purge(self, catalog: Catalog, done: Round, until: float) -> None:
        if self.is_sending_snapshot:
            self._purges_owed += 2  # a later round may remove only one file more than it adds
            return  # restic cannot remove a file while it stores another one
        self._purges_owed = max(0, self._purges_owed - 1)
        for _ in purge(catalog, done.timeline, self._origin, self._rule(catalog)):
            done.removed += 1
            if done.removed > 1 and time.monotonic() > until:
                return
        self._removal_error, self._purges_owed = None, 0

    def _tree(self) -> closing[TreeReader]:
        config = self._config
        return closing(open_tree(config.data_dir, config.data_log_dir, cache_bytes=CACHE_BYTES))

    def _rule(self, catalog: Catalog) -> Rule:
        config, clock = self._config, self._clock.read()
        keep_ms = config.backup_keep_transactions
        horizon_ms = silent_ms = clock.horizon_ms(catalog.times(), keep_ms)
        if keep_ms < SILENT_MS:
            silent_ms = clock.horizon_ms(catalog.times(), SILENT_MS)
        counts = config.backup_keep_hourly, config.backup_keep_daily, config.backup_keep_weekly
        return Rule(horizon_ms, *counts, clock.now_ms, silent_ms)


def _listing_due(catalog: Catalog) -> float:
    """Return the monotonic time at which a destination is listed again."""
    return catalog.listed_at + LIST_EVERY_S * max(1, catalog.listed / LISTED_FILES)


def _reaches(stored: Timeline, zxid: int) -> bool:
    """Whether the last span of a timeline has a snapshot, and ends at `zxid` or later."""
    if not stored.snapshots:
        return False
    span = stored.spans()[-1]
    return span.first <= stored.snapshots[-1].zxid and span.last >= zxid
