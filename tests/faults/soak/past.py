"""Gives the stopped members of a new ensemble a past: a history, a backup and events.

The product's own writers make the files, while this process's clock is set back. All members get
the same transactions.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from unittest.mock import patch

from tests.harness.trees import encode_txn
from zkd import config as configuration
from zkd.base.jute import records, txn
from zkd.base.jute.protocol import Op
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.config.kinds import DAY, HOUR, MINUTE
from zkd.ops.archive import recording, replay
from zkd.ops.archive.merging import HistoryMerger
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.store import FolderStore
from zkd.ops.backup.destination import destination_of
from zkd.ops.backup.sending import Sender
from zkd.storage.aging import ClockWatch
from zkd.storage.files import HISTORY_NAME, find_log, tree_path
from zkd.storage.txnlog.log import LogWriter
from zkd.telemetry.logs.event_feed import Feed
from zkd.telemetry.logs.event_file import EventFileWriter
from zkd.telemetry.logs.format import LEVELS

SEGMENT_MS = 2 * MINUTE
ZNODES = 20


def live(files: Sequence[Path], days: int, writes: int) -> None:
    """Simulate `days` up to now, with `writes` in every two minutes. `files` are the members'
    configurations. The first member is backed up every hour."""
    end_ms = time.time_ns() // 1_000_000
    for file in files:
        with _clock() as now:
            member = _Member(configuration.load(file, {}), backs_up=file == files[0])
            for now[0] in range(end_ms - days * DAY, end_ms, HOUR):
                member.live_an_hour(now, writes)


@contextmanager
def _clock() -> Iterator[list[int]]:
    """Yield a list whose only item is the time in ms. The clock does not seem to step."""
    now, boot_ns = [0], time.time_ns() - time.clock_gettime_ns(time.CLOCK_BOOTTIME)
    with (
        patch("time.time_ns", lambda: now[0] * 1_000_000),
        patch("time.clock_gettime_ns", lambda _: now[0] * 1_000_000 - boot_ns),
    ):
        yield now


class _Member:
    def __init__(self, config: Config, *, backs_up: bool) -> None:
        self._config, self._origin = config, recording.origin_of(config)
        self._backs_up = backs_up
        self._merger = HistoryMerger(FolderStore(config.data_dir / HISTORY_NAME))
        with self._log() as log:
            self._first = self._zxid = max(log.end, log.meta.current_epoch << 32)
        events = EventFileWriter(config.data_dir, sync=False, started=True)
        self._feed = Feed(lambda line: events.add([line]), str(config.my_id), "peer")

    def live_an_hour(self, now: list[int], writes: int) -> None:
        config, begin_ms, after = self._config, now[0], self._zxid
        count = writes * HOUR // SEGMENT_MS
        rows = [self._transaction(begin_ms + number * HOUR // count) for number in range(count)]
        with self._log() as log:
            log.append(rows)
            tree = tree_path(config.data_dir, log.meta.generation)
        replay._replay(tree, (body for _, body in rows), self._zxid, tree_settings(config))
        with closing(ServerTimeline(config.data_dir, config.data_log_dir, self._zxid)) as timeline:
            for upto, _ in rows[writes - 1 :: writes]:
                now[0] += SEGMENT_MS
                list(recording.record(timeline, self._origin, upto))
                self._feed.see(now[0], LEVELS["info"], "session.expired", {"session": hex(upto)})
            self._keep_up(timeline)
        if self._backs_up:
            destination = destination_of(config)
            with destination.state.locked(""):
                Sender(config, destination, lambda: self._zxid, list, lambda *_: None, list).send()
        with self._log() as log:
            while log.purge(after, count):
                continue

    def _transaction(self, time_ms: int) -> tuple[int, bytes]:
        number = self._zxid - self._first
        self._zxid += 1
        path, data = f"/past-{number % ZNODES}", b"state %d" % number
        if number < ZNODES:
            acl = [records.ACL(31, records.Id("world", "anyone"))]
            op, record = Op.CREATE, records.CreateTxn(path, data, acl, False, number + 1)
        else:
            op, record = Op.SET_DATA, records.SetDataTxn(path, data, number // ZNODES)
        return self._zxid, encode_txn(txn.TxnHeader(1, number, self._zxid, time_ms, op), record)

    def _keep_up(self, timeline: ServerTimeline) -> None:
        """Do the upkeep of the admin process."""
        limits, base = recording.limits_of(self._config), recording.base_of(timeline)
        if base is None or recording.needs_snapshot(timeline, base, limits):
            recording.add_snapshot(timeline, self._config, limits)
        while list(self._merger.steps(limits, timeline.files[-1].last_ms + HOUR)):
            continue
        recording.trim(timeline.store, timeline.name, limits, ClockWatch().read())

    def _log(self) -> closing[LogWriter]:
        path = find_log(self._config.data_log_dir)
        return closing(LogWriter(path, cache_bytes=0, force_sync=False))
