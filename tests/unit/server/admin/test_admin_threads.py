"""A thread of a server does not end silently, and does not make the main loop wait for a disk."""

from __future__ import annotations

import threading
from unittest.mock import Mock

from zkd import config
from zkd.ops.archive.callers import OPEN, Caller, read_journal
from zkd.ops.archive.store import FolderStore
from zkd.server.admin import history
from zkd.server.admin.callers import CallerJournal
from zkd.telemetry import logs


def test_the_recorder_reports_a_defect_and_tries_again(tmp_path, monkeypatch):
    monkeypatch.setattr(history, "LOOK_EVERY_S", 0)
    monkeypatch.setattr(history, "RETRY_S", 0)
    log, metrics = Mock(), Mock()
    settings = {"dataDir": str(tmp_path), "history.retain": "1h"}
    recorder = history.Recorder(config.load(None, settings), log, metrics)
    recorder.committed = 1
    faults = [KeyError("defect")]

    def work(settled):
        if faults:
            raise faults.pop()
        recorder.stop(0)

    monkeypatch.setattr(recorder, "_work", work)
    recorder.run()
    [call] = log.error.call_args_list
    assert call.args == ("history.failed",)
    assert "KeyError" in call.kwargs["trace"]
    assert metrics.counter().add.call_count == 1


def test_the_end_of_a_thread_by_an_exception_is_logged(monkeypatch, capfd):
    logs.setup(None)
    monkeypatch.setattr(threading, "excepthook", logs.report_thread_failure)
    thread = threading.Thread(target=int, args=("x",), name="doomed")
    thread.start()
    thread.join()
    line = capfd.readouterr().err
    assert "thread.failed" in line
    assert "thread=doomed" in line


def caller(session, last):
    return Caller(session, 1, last, "127.0.0.1:1", "", 0)


def test_a_caller_is_added_while_the_journal_is_replaced(tmp_path):
    class Store(FolderStore):
        def put(self, name, chunks):
            adding = threading.Thread(target=journal.add, args=(1, [caller(9, OPEN)]), daemon=True)
            adding.start()
            adding.join(20)
            assert not adding.is_alive()
            super().put(name, chunks)

    journal = CallerJournal(Store(tmp_path))
    journal.add(1, [caller(1, 5), caller(2, 5), caller(3, OPEN)])
    journal.forget(5)
    journal.repair()
    assert [one.session for one in read_journal(tmp_path)] == [3, 9]
