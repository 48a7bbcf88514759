"""The size of the log is bounded in bytes, whatever the history and other readers do."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from unittest.mock import Mock

import pytest
from storage_model import Model, open_engine, work_until

from zkd.server.storage.warnings import EarlyWarnings
from zkd.storage.settings import StorageSettings
from zkd.storage.space import manager
from zkd.storage.txnlog import keeper as logkeeper
from zkd.storage.txnlog import values
from zkd.storage.txnlog.log import LogReader

MB = 1 << 20
SHORT = StorageSettings(flush_interval_s=0.0, log_retain=2, reserve_bytes=0)


@pytest.fixture(autouse=True)
def small_disk(monkeypatch):
    """The log's share of the volume is 2.2 MB, and each batch has a value file of its own."""
    divide = manager.divide
    monkeypatch.setattr(
        manager, "divide", lambda *usage, **how: replace(divide(*usage, **how), log=2_300_000)
    )
    monkeypatch.setattr(manager, "MEASURE_S", 0.0)
    monkeypatch.setattr(values, "FILE_BYTES", 1)
    monkeypatch.setattr(logkeeper, "WEIGH_S", 0.0, raising=False)


def started(directory, settings=SHORT):
    engine, model = open_engine(directory, settings), Model()
    engine.open_incarnation()
    engine.append([model.create("/a", b"")])
    return engine, model


def write(engine, model, count, size=100_000):
    """Write `size` bytes `count` times, and give the purge its chance. A log above its share is
    purged either to the retention or just to the share, depending on when the flush ends."""
    for _ in range(count):
        engine.append([model.set("/a", bytes(size))])
    work_until(engine, lambda: engine.tree.zxid == engine.durable)
    engine.tree.flush()
    for _ in range(10):
        engine.work(0.01)


def test_the_history_holds_back_at_most_the_share_of_the_log(tmp_path):
    engine, model = started(tmp_path)
    with closing(engine):
        engine.needed_above = 0
        write(engine, model, 15)
        assert engine.log.first() == 1
        write(engine, model, 25)
        assert engine.log.used_bytes() < 2.5 * MB
        first = engine.log.first()
        write(engine, model, 5, size=1)
        assert engine.log.first() == first, "below the limit, the purge waits again"


def test_the_size_limit_holds_while_a_reader_prevents_checkpoints(tmp_path):
    engine, model = started(tmp_path, replace(SHORT, log_retain=1000, log_retain_bytes=MB))
    with closing(engine), closing(LogReader(engine.log.path)) as reader, reader.db:
        reader.last()
        write(engine, model, 40)
        assert 0.5 * MB < engine.log.used_bytes() < 1.2 * MB


def test_a_reload_of_the_retention_applies_to_an_idle_log(tmp_path):
    engine, model = started(tmp_path, replace(SHORT, log_retain=1000))
    with closing(engine):
        write(engine, model, 5)
        engine.reconfigure(SHORT)
        work_until(engine, lambda: engine.log.count(0) == 2)


def test_a_lagging_history_is_logged_once_until_it_has_caught_up(tmp_path):
    log = Mock()
    warnings = EarlyWarnings(log, [])
    engine, model = started(tmp_path)

    def warned_after(count):
        write(engine, model, count)
        warnings.check_history(engine.keeper.backlog_bytes, engine.keeper.hold_bytes)
        return log.warning.call_count

    with closing(engine):
        engine.needed_above = 1
        assert [warned_after(5), warned_after(10), warned_after(2)] == [0, 1, 1]
        engine.needed_above = engine.durable
        assert [warned_after(1), warned_after(15)] == [1, 2]
    assert log.warning.call_args.args == ("history.lags",)
    assert "history.retain=off" in log.warning.call_args.kwargs["mend"]


def test_the_rows_of_an_earlier_run_are_no_backlog_before_the_history_has_reported(tmp_path):
    settings = replace(SHORT, log_retain=1000)
    engine, model = started(tmp_path, settings)
    with closing(engine):
        write(engine, model, 15)
    with closing(open_engine(tmp_path, settings)) as engine:
        engine.needed_above = 0
        engine.work(0.01)
        assert engine.keeper.backlog_bytes == 0


def test_a_transfer_holds_the_purge_within_the_same_limit_and_one_incarnation(tmp_path):
    engine, model = started(tmp_path)
    with closing(engine):
        engine.learners_need_above = 3
        write(engine, model, 15)
        assert engine.log.first() == 4
        assert engine.keeper.backlog_bytes == 0, "the history does not lag"
        write(engine, model, 25)
        assert engine.log.used_bytes() < 2.5 * MB
        write(engine, model, 5)
        assert engine.log.count(0) > 2
        engine.open_incarnation()
        work_until(engine, lambda: engine.log.count(0) == 2)
