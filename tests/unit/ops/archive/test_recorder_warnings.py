"""The warnings about an incomplete history name the true cause."""

from __future__ import annotations

import shutil
import time
from unittest.mock import Mock

import pytest
from machines import EMPTY, Clock, Machine

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.ops.archive import recording, server
from zkd.server.admin.history import Recorder
from zkd.storage.txnlog.log import LogWriter


class Recorded:
    """A server whose history has the first two transactions."""

    def __init__(self, directory, clock):
        self.clock, self.log = clock, Mock()
        self.clock.ms = int(time.time() - 3600) * 1000
        self.machine = Machine(directory / "data", directory / "to")
        self.machine.install(EMPTY, EnsembleIdentity()).write(self.clock, 2)
        self.recorder = Recorder(self.machine.config, self.log, Mock())
        assert self.work() == {}

    def work(self):
        """Record, and do the upkeep; return the fields of the warnings by event."""
        self.recorder._segment_at = self.recorder._upkeep_at = 0.0
        self.recorder._work(self.machine.version.zxid)
        return {call.args[0]: call.kwargs for call in self.log.warning.call_args_list}


@pytest.fixture
def recorded(tmp_path, monkeypatch):
    return Recorded(tmp_path, Clock(monkeypatch))


def test_a_snapshot_that_replaces_the_log_meanwhile_is_no_shortfall(recorded, monkeypatch):
    machine, record = recorded.machine, recording.record
    machine.write(recorded.clock, 2)
    machine.flush()

    def too_late(*arguments):
        log = LogWriter(machine.data / "transactions.db", cache_bytes=0)
        log.replace(2, machine.version.zxid + 100, None)
        log.close()
        return record(*arguments)

    monkeypatch.setattr(recording, "record", too_late)
    assert recorded.work() == {}


def test_a_shortfall_because_of_a_gap_does_not_blame_the_size(recorded):
    recorded.machine.write(recorded.clock, 2)
    recorded.machine.purge()
    recorded.machine.write(recorded.clock)
    warnings = recorded.work()
    assert "log.retain" in warnings["history.gap"]["mend"]
    assert "history.gap" in warnings["history.short"]["mend"]
    assert "history.retain" not in warnings["history.short"]["mend"]


def test_a_purge_between_two_segments_is_logged(recorded, monkeypatch):
    machine, record = recorded.machine, recording.record
    machine.write(recorded.clock, 4)

    def overtaken(*arguments):
        files = record(*arguments)
        yield next(files)
        with machine._log() as log:
            log.purge(5, 100)
        yield from files

    monkeypatch.setattr(server, "SEGMENT_BYTES", 1)
    monkeypatch.setattr("zkd.storage.txnlog.log.JOINED_ROWS_FIRST", 1)
    monkeypatch.setattr(recording, "record", overtaken)
    gap = recorded.work()["history.gap"]
    assert (gap["after"], gap["upto"]) == ("0x3", "0x5")


def test_a_new_recorder_reports_no_need_before_it_has_read_the_history(recorded):
    """Otherwise storage would count the whole log as backlog after a restart of this process."""
    recorded.recorder = Recorder(recorded.machine.config, recorded.log, Mock())
    assert recorded.recorder.needed_above is None
    recorded.work()
    assert recorded.recorder.needed_above == recorded.machine.version.zxid


@pytest.mark.parametrize("is_purged", [False, True])
def test_writes_during_a_snapshot_are_a_gap_only_if_purged(recorded, monkeypatch, is_purged):
    machine = recorded.machine

    def refresh_tree_file(_):
        machine.write(recorded.clock, 2)
        if is_purged:
            machine.purge()
        machine.write(recorded.clock)
        machine.flush()

    monkeypatch.setattr("zkd.server.admin.history.refresh_tree_file", refresh_tree_file)
    monkeypatch.setattr(recording, "needs_snapshot", lambda *_: True)
    assert list(recorded.work()) == ["history.short"] * is_purged
    assert recorded.log.info.call_args.kwargs["zxid"] == "0x5"


def test_the_log_is_kept_while_the_history_cannot_be_written(recorded, monkeypatch):
    recorder = recorded.recorder
    recorded.machine.write(recorded.clock)
    recorder.committed, recorder._segment_at = recorded.machine.version.zxid, 0.0
    monkeypatch.setattr(recording, "record", Mock(side_effect=OSError("the disk is full")))
    monkeypatch.setattr(recorder, "_rest", Mock(side_effect=[True, True, False]))
    recorder.run()
    assert recorded.log.error.call_args.args == ("history.failed",)
    assert recorder.needed_above == 2


def test_a_join_that_keeps_failing_is_logged_once(recorded, monkeypatch):
    refusal = Mock(side_effect=OperatorError("cannot be removed"))
    monkeypatch.setattr(recorded.recorder._merger, "steps", refusal)
    recorded.work()
    assert list(recorded.work()) == ["history.not_joined"]
    assert recorded.log.warning.call_count == 1


@pytest.mark.parametrize(("free", "is_due"), [(1 << 30, False), (1 << 20, True)])
def test_a_nearly_full_volume_is_recorded_early(recorded, monkeypatch, free, is_due):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=free))
    assert recorded.recorder._is_much(Mock(row_bytes=lambda *_: 100_000), 4) == is_due
