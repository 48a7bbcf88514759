"""The main loop of the storage process, and its handlers of bus messages.

The loop appends all waiting transactions (ROWS, TXNS) to the log with one fsync, and announces
DURABLE. It looks at their effects later, for many batches at once. Between batches, it updates the
tree file and purges the log in short slices. After an append has failed on a full disk, nothing is
accepted until the next incarnation.

On a standalone server, a durable transaction is committed. In an ensemble, the peer sends
COMMITTED, and orders new epochs, a truncation, or the installation of a snapshot. Each order is
answered when it and everything before it is durable.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from time import monotonic, sleep
from typing import Any, Final

from zkd.base import failpoints
from zkd.base.bus import messages
from zkd.base.bus.polling import PollingReceiver
from zkd.base.bus.queries import Flush, Purge, Query, Reply, Reset, Statistics, reply
from zkd.base.bus.txns import of_message, rows_of
from zkd.base.errors import OperatorError
from zkd.base.system.cgroup import has_spare_core
from zkd.base.units import WAIT_MAX_S
from zkd.config.derived import in_progress_bytes, storage_settings
from zkd.ops.archive.space import archives_of
from zkd.server.child import Child
from zkd.server.storage import maintenance
from zkd.server.storage.metrics import StorageMetrics, free_bytes, size_of
from zkd.server.storage.subscribers import Subscribers
from zkd.server.storage.warnings import EarlyWarnings, ExposedFiles
from zkd.storage import database, formats, identity
from zkd.storage.engine import Engine
from zkd.storage.errors import FilesLost, LogFailed, LogFull
from zkd.storage.files import LOG_NAME, TREES
from zkd.storage.repair.presence import touch_live_files
from zkd.storage.txnlog.replay import replayer
from zkd.storage.txnlog.staged import Rows, StagedRows
from zkd.telemetry import logs

IDLE_S: Final = 0.02
"""The time without a message after which the loop is idle, and the interval at which an idle loop
looks at a task in progress. Without such a task, it sleeps until its next deadline."""
UPKEEP_EVERY_S: Final = 0.1
"""The interval between the main loop's periodic checks while messages keep arriving."""
WORK_BYTES: Final = 16 << 10
"""The bytes of messages after which the loop looks for background work without being idle."""
UNPACK_BYTES: Final = 512 << 10
"""The bytes of messages after which their effects are decoded, counted and folded. Doing that for
many batches together takes a fraction of the time, because the code stays in the CPU cache."""
WORK_EVERY_S: Final = 0.001
"""The interval between slices of background work while messages keep arriving."""
REST_S: Final = 0.005
"""The delay before the next slice of background work, if the last slice left nothing to do."""
SLICE_S: Final = 0.0003
"""The maximum duration of a slice of background work, which a write may have to wait for."""
PAUSE_S: Final = 0.001
"""The wait for a message between two slices of background work; 1 ms is epoll's minimum. Without
it, storage would hold a CPU core for milliseconds that the peer or a front-end may need."""
FILES_EVERY_S: Final = 0.25
"""The interval between checks for data files that were removed or moved."""
HELD_AGE_S: Final = 0.5
"""The age from which changes are flushed for a front-end that asks. Younger changes are not the
cause if the memory of the last flush is still being freed."""
REPORT_EVERY_S: Final = 1.0
"""The minimum interval between reports on the progress of a replay or conversion at startup."""
TIMES_EVERY_S: Final = 600.0
"""The interval between updates of the data files' timestamps, so that cleanup jobs spare them."""
WAL_MEND: Final = (
    "another process was reading the database, or the disk is full; no data was lost, but do not "
    "delete this file, and do not copy the database without it"
)


class StorageProcess:
    """The process that writes the log and the tree file, driven by messages from the bus."""

    def __init__(self, child: Child) -> None:
        self.child = child
        self.log = logs.get(child.name)
        config = child.config
        settings = replace(storage_settings(config), must_exist=child.served)
        self.began = monotonic()
        self._reported_at = 0.0
        """The monotonic time of the last report on the progress of the start."""
        self.restored = maintenance.run_pending_restores(config, settings, self.log, child.alive)
        """The result of the restore that ran at the start of this launch; empty if none ran."""
        if not config.distributed:
            maintenance.seal_before_fork(config)
        open_engine = partial(
            Engine,
            config.data_dir,
            config.data_log_dir,
            settings,
            effects_of=replayer(settings),
            progress=self._report_replay,
            migrating=self._report_migration,
            archives=archives_of(config),
        )
        self.engine = maintenance.open_with_room(config, open_engine)
        self._paced_bytes = 0
        """The engine's `appended_bytes` at the last call of `_work`."""
        if config.history_retain:
            self.engine.needed_above = 0
        self._log_migration()
        if not config.distributed:
            maintenance.settle_identity(config.data_dir, self.engine.epochs[0], self.log)
        for note in self.engine.notes:
            self.log.warning("storage.note", note=note)
        self.bus = child.join_bus()
        self.inbox = self.bus.inbox
        self.subscribers = Subscribers(self.bus, self.engine, standalone=not config.distributed)
        self.accepting = False
        """Whether transactions of the current incarnation are appended to the log."""
        self.committed = 0
        """The zxid in the peer's last COMMITTED message; 0 once the engine has been given it."""
        self._packed: list[messages.RowsMessage | messages.TxnsMessage] = []
        """The logged batches whose effects the engine lacks."""
        self._packed_bytes = self._bytes_since_work = 0
        self.slow_commits = 0
        self.delay_s = self.poll_s = 0.0
        """flushDelay and maxWriteQueuePollTime: the waits to fill a batch and for each message."""
        self.slow_commit_s = 0.0
        self.batch_max = 1
        self._batch_bytes = in_progress_bytes(config)
        self._configure()
        self.exposed = ExposedFiles(self.log, config)
        self.metrics = StorageMetrics(config, self.log, self.engine, self.exposed)
        folders = {config.data_dir, config.data_log_dir}
        self.warnings = EarlyWarnings(self.log, folders, self.exposed)
        self.files_at = self.times_at = 0.0
        """The monotonic times of the next check for lost files and of the next mtime update."""
        child.on_launches = self.subscribers.forget_ended
        child.on_reload = self._configure

    def _configure(self) -> None:
        """Apply the settings that a reload can change."""
        config = self.child.config
        self.delay_s = config.flush_delay / 1000
        poll_ms = config.max_write_queue_poll_time
        self.poll_s = (poll_ms if poll_ms >= 0 else config.flush_delay / 3) / 1000
        self.poll_s = min(self.poll_s, float(WAIT_MAX_S))
        self.slow_commit_s = config.fsync_warning_threshold / 1000
        self.batch_max = config.max_batch_size or sys.maxsize
        self.engine.reconfigure(storage_settings(config))

    def _report_replay(self, done: int, total: int) -> None:
        """Report to the supervisor how much of the log has been replayed at startup."""
        self.child.alive()
        now = monotonic()
        if now < self._reported_at + REPORT_EVERY_S:
            return
        self._reported_at, took_s = now, now - self.began
        left_s = took_s / done * (total - done) if done else 0.0
        progress = f"Recovering: {done * 100 // total} %, {done} of {total} transactions replayed"
        self.child.say(status=f"{progress}, {left_s:.0f} s left")

    def _report_migration(self, done: int, total: int) -> None:
        """Report to the supervisor how much of the tree has been copied to the new format."""
        self.child.alive()
        now = monotonic()
        if now < self._reported_at + REPORT_EVERY_S:
            return
        self._reported_at = now
        left_s = (now - self.began) / done * (total - done)
        progress = f"Migrating the data to storage format {formats.TREE}: {done * 100 // total} %"
        self.child.say(status=f"{progress}, {left_s:.0f} s left")

    def _log_migration(self) -> None:
        """Log the result of the migration from an earlier storage format, if one was attempted."""
        done = self.engine.migration
        if done is None:
            return
        if (refusal := done.refusal) is not None:
            self.log.warning("storage.not_migrated", **refusal.fields())
            return
        self.log.info(
            "storage.migrated",
            old=done.old_format,
            new=formats.TREE,
            znodes=done.nodes,
            seconds=round(done.seconds, 3),
        )

    # -- the main loop -------------------------------------------------------------------------

    def run(self) -> None:
        """Serve until the supervisor orders a stop, then close the files. Raises LogFailed."""
        try:
            self._serve()
            self.engine.check_files()
        except FilesLost:
            maintenance.save_lost_files(self.engine, self.child, self.log)
        self.engine.close()
        for path in (self.engine.log.path, self.engine.tree.path):
            if database.has_wal(path):
                self.log.warning(
                    "storage.wal_kept", path=str(database.wal_path(path)), mend=WAL_MEND
                )

    def _serve(self) -> None:
        """Run the main loop. Messages have priority over background work and upkeep."""
        child = self.child
        work_at = upkeep_at = 0.0
        more_work = True
        idle_s = IDLE_S
        polls = not child.config.distributed and has_spare_core()
        recv = PollingReceiver(self.inbox.recv).recv if polls else self.inbox.recv
        self.inbox.wake_on(child.control.fileno())
        child.ready(zxid=self.engine.log.end)
        now = monotonic()
        while not child.stopping:
            wait_s = PAUSE_S if more_work else idle_s
            is_congested = self.engine.is_congested()
            if is_congested and not more_work:
                sleep(PAUSE_S)
            frame = b"" if is_congested else recv(wait_s)
            quiet = not frame
            if not quiet:
                self._receive(frame)
            before, now = now, monotonic()
            if quiet:
                self.metrics.stalls.late(now - before - wait_s)
            if quiet and wait_s > IDLE_S:
                self.files_at = now  # so that this check needs no wake-up of its own
                if self.engine.stays_idle(now):
                    self._upkeep(now)
                    self.subscribers.notify_peer(now)
                    idle_s = self._idle_s(now)
                    continue
            needs_upkeep = now >= upkeep_at or (quiet and not more_work)
            if needs_upkeep or self._packed_bytes >= UNPACK_BYTES:
                self._unpack()
            may_have_work = more_work or needs_upkeep or self._bytes_since_work >= WORK_BYTES
            if quiet or (may_have_work and now >= work_at):
                self._bytes_since_work = 0
                more_work = self._work(quiet=quiet)
                work_at = now + (WORK_EVERY_S if more_work else REST_S)
            self.subscribers.notify_peer(now)
            idle_s = IDLE_S
            if needs_upkeep:
                upkeep_at = now + min(UPKEEP_EVERY_S, self.engine.settings.flush_interval_s / 4)
                self._upkeep(now)
                if quiet and not more_work:
                    idle_s = self._idle_s(now)
        while self._receive(b""):
            self._unpack()
        self._unpack()

    def _idle_s(self, now: float) -> float:
        """Return how long an idle loop sleeps: until the next deadline of one of its parts."""
        due = min(self.engine.work_at(), self.files_at, self.subscribers.due_at())
        return max(IDLE_S, due - now)

    def _unpack(self) -> None:
        """Give the engine and the metrics the effects of the batches that have been logged."""
        packed, self._packed, self._packed_bytes = self._packed, [], 0
        for message in packed:
            if isinstance(message, messages.RowsMessage) and not message.txns:
                self.engine.add_pending(message.rows)
                continue
            txns = of_message(message)
            self.metrics.count_writes(txns)
            self.engine.add_effects(txns)
            self.engine.fold_recent()

    def _work(self, *, quiet: bool) -> bool:
        """Update the tree file, checkpoint or purge the log for about SLICE_S; return True if more
        is ready. `quiet` means that no message was waiting. While writes outrun this work on a
        small volume, continue it, so that the next append waits instead of filling the disk."""
        engine = self.engine
        more = self._work_slice(quiet=quiet)
        if engine.is_behind:
            until = monotonic() + engine.space.wait_s(engine.appended_bytes - self._paced_bytes)
            while self._is_behind() and (now := monotonic()) < until:
                self._unpack()
                self._upkeep(now)
                self.subscribers.notify_peer(now)
                if not self._work_slice(quiet=True):
                    sleep(PAUSE_S)
        self._paced_bytes = engine.appended_bytes
        return more

    def _is_behind(self) -> bool:
        return self.engine.is_behind and not self.engine.full and not self.child.stopping

    def _work_slice(self, *, quiet: bool) -> bool:
        engine = self.engine
        more = engine.work(SLICE_S, quiet=quiet)
        if engine.tree_version != self.subscribers.tree_version:
            engine.check_files()  # the other processes will open the files by name
            self.subscribers.announce()
            self.metrics.tree_changed()
        return more

    def _upkeep(self, now: float) -> None:
        """Read the supervisor's orders, check the data files, and log warnings, as each is due."""
        child, engine = self.child, self.engine
        child.read_control()
        child.alive(now)
        if now >= self.files_at:
            self.files_at = now + FILES_EVERY_S
            if made := engine.check_files():
                self.log.warning("storage.files_made_again", files=[str(path) for path in made])
            engine.record_committed(now)
            self.warnings.check(now, engine.tree.counters.highest())
            self.warnings.report_given_up(now, engine.space.given_up)
            self.warnings.check_history(engine.keeper.backlog_bytes, engine.keeper.hold_bytes)
        if now >= self.times_at:
            self.times_at = now + TIMES_EVERY_S
            touch_live_files(dict.fromkeys((engine.data_dir, engine.log_dir)))
        self.subscribers.notify_admin(now)

    # -- appending a batch ---------------------------------------------------------------------

    def _receive(self, frame: bytes | memoryview) -> bool:
        """Handle the encoded message `frame`, if any, and all waiting messages. Their transactions
        are appended as one batch. Returns True if it stopped early at a full batch."""
        batch: list[messages.Txn] = []
        incarnation = self.engine.incarnation
        deadline = 0.0
        full, polls = False, not frame
        while True:
            if frame:
                message = messages.decode(frame)
                if isinstance(message, (messages.RowsMessage, messages.TxnsMessage)):
                    if message.incarnation == incarnation and self.accepting:
                        batch += self._take_rows(message, len(frame))
                        while len(batch) >= self.batch_max:
                            full = True
                            self._append(batch[: self.batch_max])
                            batch = batch[self.batch_max :]
                        full = full or self._packed_bytes >= self._batch_bytes
                elif isinstance(message, messages.CommittedMessage):  # takes effect after the batch
                    if message.incarnation == incarnation:
                        self.committed = message.zxid
                elif isinstance(message, messages.KeepMessage):
                    self.engine.needed_above = message.zxid
                else:
                    if batch:
                        self._append(batch)
                        batch = []
                    self._handle(message)
                    incarnation = self.engine.incarnation
            if full:
                break
            # A single read of the socket returns all waiting messages, unless they are large.
            frame = self.inbox.recv() if polls or self.inbox.unread else self.inbox.read()
            if not frame and batch and self.delay_s:  # flushDelay: wait for more
                deadline = deadline or monotonic() + self.delay_s
                left_s = min(deadline - monotonic(), self.poll_s)
                if left_s > 0:
                    frame = self.inbox.recv(left_s)
            if not frame:
                break
        if batch:
            self._append(batch)
        if self.committed:
            self._commit()
        return full

    def _take_rows(
        self, message: messages.RowsMessage | messages.TxnsMessage, size: int
    ) -> list[messages.Txn]:
        """Return the rows in a message of `size` bytes, and keep the message for `_unpack`."""
        self._packed_bytes += size
        self._bytes_since_work += size
        self._packed.append(message)
        return message.rows if isinstance(message, messages.RowsMessage) else rows_of(message.txns)

    def _append(self, batch: list[messages.Txn]) -> None:
        """Log (zxid, body) rows with one commit (one fsync), and announce that they are durable."""
        if not self.accepting:
            return
        began = monotonic()
        try:
            self.engine.append_rows(batch)
        except LogFull as e:
            self._refuse(str(e))
            return
        failpoints.hit("storage.after-fsync")
        took_s = monotonic() - began
        self.subscribers.announce()
        self.metrics.appended(batch, took_s, began + took_s)
        if took_s > self.slow_commit_s:
            self.slow_commits += 1
            self.log.warning("log.slow_commit", ms=round(took_s * 1000), rows=len(batch))

    def _commit(self) -> None:
        """In an ensemble, pass the peer's last committed zxid to the engine."""
        zxid, self.committed = self.committed, 0
        failpoints.hit("member.before-commit")
        # The last commit of a peer that stops can name rows that a full disk has refused.
        self.engine.commit(zxid if self.accepting else min(zxid, self.engine.durable))

    def _refuse(self, reason: str) -> None:
        """Report a full disk to the peer, and accept nothing until the next incarnation."""
        self.accepting = False
        engine, peer = self.engine, self.subscribers.peer
        self.log.error("log.full", reason=reason, durable=hex(engine.durable), code="disk_full")
        if peer is not None:
            peer.send(
                messages.FailedMessage(peer.launch, engine.incarnation, engine.durable, reason)
            )

    # -- other messages ------------------------------------------------------------------------

    def _handle(self, message: messages.Message) -> None:
        self._unpack()
        if isinstance(message, messages.OpenMessage):
            self._open(message.peer_launch)
        elif isinstance(message, messages.JoinMessage):
            self.subscribers.join(message.name, message.launch)
        elif isinstance(message, messages.FlushMessage):
            self.engine.request_flush(HELD_AGE_S)
        elif isinstance(message, messages.QueryMessage):
            self.bus.answer(message, self._reply)
        elif isinstance(message, messages.LearnersNeedMessage):
            if message.incarnation == self.engine.incarnation:
                self.engine.learners_need_above = message.zxid
        elif isinstance(
            message, (messages.EpochsMessage, messages.TruncateMessage, messages.InstallMessage)
        ):
            if message.incarnation != self.engine.incarnation:
                return
            if isinstance(message, messages.InstallMessage):
                self.engine.owns_next_tree = True
            if not self.accepting:
                return
            if self.committed:
                self._commit()
            try:
                self._change_history(message)
            except LogFull as e:
                self._refuse(str(e))

    def _change_history(
        self, message: messages.EpochsMessage | messages.TruncateMessage | messages.InstallMessage
    ) -> None:
        """Set the epochs, truncate the log or install a snapshot, and answer the peer."""
        engine, peer = self.engine, self.subscribers.peer
        assert peer is not None
        if isinstance(message, messages.EpochsMessage):
            engine.set_epochs(message.accepted, message.current)
            failpoints.hit("member.before-saved")
            peer.send(messages.SavedMessage(message.incarnation, message.accepted, message.current))
        elif isinstance(message, messages.TruncateMessage):
            done = engine.truncate(message.zxid)
            failpoints.hit("member.before-truncated")
            peer.send(
                messages.TruncatedMessage(
                    message.incarnation, message.zxid if done else messages.IMPOSSIBLE
                )
            )
        else:
            zxid, rows = message.zxid, message.rows
            # First, because a rescue treats the whole log as committed.
            maintenance.record_log(engine, self.child, self.log)
            if message.put_aside:
                self._rescue(message.put_aside)
            elif self._is_of_other_origin():
                self._rescue("the leader's tree has none of this server's top-level znodes")
            epochs, staged = (message.accepted, message.current), self._staged(message.staged)
            engine.switch_generation(zxid, epochs, rows, message.fuzzy_upto, staged)
            failpoints.hit("member.before-installed")
            peer.send(messages.InstalledMessage(message.incarnation, zxid, engine.generation))
            self.log.info("snapshot.installed", zxid=hex(zxid), rows=engine.keeper.rows)
            self.subscribers.announce()

    def _staged(self, batches: int) -> Iterator[Rows]:
        """Yield the batches that the peer has staged for a snapshot, with a heartbeat for each."""
        for rows in StagedRows(self.engine.log_dir).take(batches):
            self.child.alive()
            yield rows

    def _is_of_other_origin(self) -> bool:
        """Whether the leader's snapshot seems to be another ensemble's. A unanimous ensemble ID
        rules that out. Damaged data cannot be compared, and is known to need the snapshot."""
        engine = self.engine
        if engine.must_synchronize or identity.read_or_empty(engine.data_dir).unanimous:
            return False
        return engine.is_next_tree_unrelated(self.child.alive)

    def _rescue(self, reason: str) -> None:
        """Keep a copy of the data that the leader's snapshot will replace, and log its path."""
        kept = self.engine.rescue(self.child.alive)
        config = self.child.config.source or "CONFIG"
        self.log.error(
            "member.data_put_aside",
            reason=reason,
            kept=str(kept),
            mend=f"`zkd restore {kept} {config} --path / --only-missing` restores missing znodes, "
            f"and `--plan` lists them first; then remove {kept.parent}",
        )

    def _open(self, peer_launch: int) -> None:
        """Open the next incarnation for a peer that has started or resumes after a full disk."""
        peer = self.subscribers.connect_peer(peer_launch)
        engine = self.engine
        try:
            engine.open_incarnation()
        except LogFull as e:
            peer.send(
                messages.FailedMessage(peer_launch, engine.incarnation, engine.durable, str(e))
            )
            return
        self.accepting = True
        self.committed = 0
        self.log.info(
            "incarnation.opened",
            incarnation=engine.incarnation,
            durable=hex(engine.durable),
            tree=hex(engine.tree_zxid),
        )
        peer.send(
            messages.OpenedMessage(
                peer_launch,
                engine.incarnation,
                engine.durable,
                engine.tree_zxid,
                engine.generation,
                *engine.epochs,
                engine.must_synchronize,
                engine.committed,
            )
        )
        self.subscribers.begin_incarnation()

    def _ensemble_id(self) -> str:
        try:
            return str(identity.read(self.engine.data_dir))
        except OperatorError:
            return "unreadable"

    def _reply(self, query: Query) -> Reply:
        return reply(
            query, self._statistics, {Reset: self._reset, Flush: self._flush, Purge: self._purge}
        )

    def _purge(self, order: Purge) -> None:
        self.engine.space.is_ordered = True

    def _flush(self, order: Flush) -> Reply:
        return {"flushing_to": self.engine.request_flush(order.age_s)}

    def _reset(self, order: Reset) -> None:
        if order.scope == "server":
            self.metrics.reset()

    def _statistics(self, asked: Statistics) -> Reply:
        """Answer a query for this process's statistics, with the optional parts requested."""
        engine = self.engine
        answer: dict[str, Any] = {
            "name": self.child.name,
            "pid": os.getpid(),
            "ensemble_id": self._ensemble_id(),
            "committed": engine.committed,
            "tree_zxid": engine.tree_zxid,
            "full": engine.full,
            "disk_free_bytes": free_bytes(engine.log_dir),
            "given_up": dict(engine.space.given_up),
            "purging": engine.space.is_ordered,
            "slow_commits": self.slow_commits,
            "restored": self.restored,
        }
        if "metrics" in asked.parts:
            answer["metrics"] = self.metrics.dump()
        if "sample" in asked.parts:
            answer["fsyncs"] = [self.metrics.fsync_counts()]
        if asked.steps:
            answer["steps"] = self.metrics.steps(list(asked.steps))
        if "sizes" in asked.parts:
            config = self.child.config
            answer["data_dir_size"] = size_of(config.data_dir, f"{TREES}*")
            answer["log_dir_size"] = size_of(config.data_log_dir, f"{LOG_NAME}*")
        return answer


def main(child: Child) -> None:
    """Run the storage process. After a failed write or fsync it exits without notifying the peer.
    The next launch reads what is on the disk, and the peer continues from there."""
    try:
        StorageProcess(child).run()
    except LogFailed as e:
        raise OperatorError(
            f"a write or an fsync failed: {e}",
            str(child.config.data_log_dir),
            "check the disk (dmesg); the storage process restarts and continues with the data on "
            "disk",
            code="write_failed",
        ) from e
