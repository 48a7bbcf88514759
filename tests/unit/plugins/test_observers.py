"""Commit observers: order, at least once, cursors, gaps, and that none hurts another."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from tests.harness.errors import raises
from tests.harness.waiting import until
from zkd.base.attempts import BACKGROUND
from zkd.base.ensemble_identity import EPOCH_JUMP
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.plugins.api import Commit, CommitObserver, MetricFamily
from zkd.plugins.guard import PluginFaults, Provenance
from zkd.plugins.loader import Loaded
from zkd.server.admin.observers.cursor import CursorFile, LogCursor
from zkd.server.admin.observers.delivery import BACK_OFF_MAX_S, ObserverContext
from zkd.server.admin.observers.feed import BY_SNAPSHOT, LOG_DAMAGED, PURGED, Gap
from zkd.server.admin.observers.runner import ObserverRunner
from zkd.server.admin.observers.turn import SharedPosition

DEADLINE_S = 20.0
MODULE = "zkd.server.admin.observers.delivery"


class Log:
    """A log in memory. `fail` raises in the next read."""

    def __init__(self, *zxids: int) -> None:
        self.zxids = list(zxids)
        self.purged = 0
        self.fail: Exception | None = None

    def read(self, after: int, upto: int) -> list[tuple[int, bytes]]:
        fail, self.fail = self.fail, None
        if fail is not None:
            raise fail
        if after < self.purged:
            raise Gap(self.purged, PURGED)
        return [(zxid, b"%d" % zxid) for zxid in self.zxids if after < zxid <= upto][:7]


def decode(zxid: int, body: bytes) -> Commit:
    return Commit(zxid, 0, 0, 0, 0, (), body)


class Recorder(CommitObserver):
    def __init__(self, name: str = "recorder", *, from_oldest: bool = True) -> None:
        self.name = name
        self.from_oldest = from_oldest
        self.seen: list[int] = []
        self.gaps: list[tuple[int, int, str]] = []
        self.failures = self.calls = 0
        self.gate = threading.Event()
        self.gate.set()
        self.closed = False

    def on_commit(self, batch: Sequence[Commit]) -> None:
        self.calls += 1
        assert self.gate.wait(DEADLINE_S)
        if self.failures:
            self.failures -= 1
            raise RuntimeError("not now")
        self.seen += [commit.zxid for commit in batch]

    def on_gap(self, after_zxid: int, upto_zxid: int, reason: str) -> None:
        self.gaps.append((after_zxid, upto_zxid, reason))

    def close(self) -> None:
        self.closed = True


Run = Callable[..., ObserverRunner]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    runners: list[ObserverRunner] = []
    monkeypatch.setattr(f"{MODULE}.decode", decode)
    monkeypatch.setattr(f"{MODULE}.BACK_OFF_S", 0.001)

    def start(
        log: Log, *observers: CommitObserver, upto: int = 0, **options: Any
    ) -> ObserverRunner:
        loaded = [
            Loaded(Provenance(f"observer.{observer.name}", "acme", "1"), observer)
            for observer in observers
        ]
        faults, history = options.get("faults") or PluginFaults(), options.get("history", "")
        new_turn = options.get("new_turn")
        context = ObserverContext(
            faults,
            tmp_path / "cursors",
            history,
            log.read,
            lambda: log.read,
            lambda commits, _: commits,
            new_turn,
        )
        runner = ObserverRunner(loaded, context)
        runners.append(runner)
        runner.start(upto)
        runner.committed(upto)
        return runner

    yield start
    for runner in runners:
        runner.stop(DEADLINE_S)


def cursor(tmp_path: Path, name: str = "recorder") -> LogCursor | None:
    return CursorFile(tmp_path / "cursors", name).load()


def test_all_commits_come_in_order_in_batches(run: Run) -> None:
    observer = Recorder()
    runner = run(Log(*range(1, 101)), observer)
    runner.committed(60)
    until(lambda: len(observer.seen) == 60)
    runner.committed(100)
    until(lambda: len(observer.seen) == 100)
    assert observer.seen == list(range(1, 101))


def test_a_transaction_that_cannot_be_decoded_is_a_gap(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    def decode_most(zxid: int, body: bytes) -> Commit:
        if zxid in (3, 4):
            raise Malformed("no record")
        return decode(zxid, body)

    observer = Recorder()
    monkeypatch.setattr(f"{MODULE}.decode", decode_most)
    run(Log(1, 2, 3, 4, 5), observer, upto=5)
    until(lambda: observer.seen == [1, 2, 5])
    reason = "a transaction cannot be decoded: no record"
    assert observer.gaps == [(2, 3, reason), (3, 4, reason)]


def test_what_is_not_committed_is_not_handed_over(run: Run) -> None:
    observer = Recorder()
    runner = run(Log(1, 2, 3), observer)
    runner.committed(2)
    until(lambda: observer.seen == [1, 2])
    runner.committed(1)
    runner.stop(DEADLINE_S)
    assert observer.seen == [1, 2]
    assert observer.closed


def test_another_runner_may_go_on_with_an_observer(run: Run) -> None:
    observer = Recorder()
    runner = run(Log(1), observer)
    runner.stop(DEADLINE_S, for_good=False)
    assert not observer.closed


def test_without_a_cursor_an_observer_begins_with_what_comes_next(run: Run) -> None:
    observer = Recorder(from_oldest=False)
    runner = run(Log(1, 2, 3), observer, upto=2)
    runner.committed(3)
    until(lambda: observer.seen == [3])


def test_an_observer_goes_on_behind_its_cursor_after_a_restart(run: Run, tmp_path: Path) -> None:
    log = Log(1, 2, 3)
    run(log, Recorder()).committed(2)
    until(lambda: cursor(tmp_path) == LogCursor(2))
    again = Recorder()
    run(log, again, upto=3)
    until(lambda: again.seen == [3])


def test_a_batch_is_handed_over_again_until_it_is_taken(run: Run, tmp_path: Path) -> None:
    observer = Recorder()
    observer.failures = 3
    faults = PluginFaults()
    runner = run(Log(1, 2), observer, faults=faults)
    runner.committed(2)
    until(lambda: observer.seen == [1, 2])
    assert faults.counts == {("observer.recorder", "raised"): 3}
    assert observer.calls == 4
    until(lambda: cursor(tmp_path) == LogCursor(2))


def test_a_batch_that_was_not_taken_comes_again_after_a_restart(run: Run, tmp_path: Path) -> None:
    observer = Recorder()
    observer.failures = 1_000_000
    runner = run(Log(1, 2), observer)
    runner.committed(2)
    until(lambda: observer.calls > 3)
    runner.stop(DEADLINE_S)
    assert cursor(tmp_path) == LogCursor(0)
    again = Recorder()
    run(Log(1, 2), again, upto=2)
    until(lambda: again.seen == [1, 2])


def test_one_observer_that_blocks_or_fails_holds_up_no_other(run: Run) -> None:
    blocked, failing, good = Recorder("blocked"), Recorder("failing"), Recorder("good")
    blocked.gate.clear()
    failing.failures = 1_000_000
    runner = run(Log(*range(1, 50)), blocked, failing, good)
    runner.committed(49)
    until(lambda: len(good.seen) == 49)
    until(lambda: blocked.calls == 1)
    until(lambda: failing.calls > 1)
    assert blocked.seen == failing.seen == []
    until(lambda: runner.handled() == {"blocked": 0, "failing": 0, "good": 49})
    blocked.gate.set()
    until(lambda: len(blocked.seen) == 49)


def test_one_that_does_not_end_is_left_behind_and_named(run: Run) -> None:
    observer = Recorder()
    observer.gate.clear()
    faults = PluginFaults()
    runner = run(Log(1), observer, faults=faults)
    runner.committed(1)
    until(lambda: observer.calls == 1)
    runner.stop(0.01)
    assert faults.counts == {("observer.recorder", "late"): 1}
    observer.gate.set()


def test_an_observer_is_told_what_the_purge_has_taken_from_it(run: Run) -> None:
    log = Log(7, 8)
    log.purged = 6
    observer = Recorder()
    run(log, observer).committed(8)
    until(lambda: observer.seen == [7, 8])
    assert [(*span, "purged" in why) for *span, why in observer.gaps] == [(0, 6, True)]


def test_a_lagging_observer_is_logged_once_with_a_remedy(run: Run, caplog) -> None:
    class Overtaken(Recorder):
        def on_gap(self, after_zxid: int, upto_zxid: int, reason: str) -> None:
            super().on_gap(after_zxid, upto_zxid, reason)
            log.purged = max(log.purged, min(6, upto_zxid + 2))

    log, observer = Log(7, 8, 11), Overtaken()
    log.purged = 2
    runner = run(log, observer, upto=8)
    until(lambda: observer.seen == [7, 8])
    assert [gap[:2] for gap in observer.gaps] == [(0, 2), (2, 4), (4, 6)]
    [record] = caplog.records
    assert (record.levelname, "history.retain" in record.message) == ("ERROR", True)
    log.purged = 10
    runner.committed(11)
    until(lambda: observer.seen == [7, 8, 11])
    assert len(caplog.records) == 2, "it had caught up in between"


def test_a_gap_is_reported_until_the_observer_has_taken_it(run: Run, tmp_path: Path) -> None:
    class Unreachable(Recorder):
        def on_gap(self, after_zxid: int, upto_zxid: int, reason: str) -> None:
            super().on_gap(after_zxid, upto_zxid, reason)
            raise ConnectionError

    run(Log(1, 2, 3), Recorder(), history="a").committed(3)
    until(lambda: cursor(tmp_path) == LogCursor(3, "a"))
    failing = Unreachable()
    runner = run(Log(1, 2), failing, upto=2, history="b")
    until(lambda: len(failing.gaps) > 2)
    runner.stop(DEADLINE_S)
    assert failing.seen == []
    again = Recorder()
    run(Log(1, 2), again, upto=2, history="b")
    until(lambda: again.seen == [1, 2])
    assert again.gaps == failing.gaps[:1]


def test_an_epoch_without_transactions_does_not_stop_the_delivery(run: Run) -> None:
    log, observer = Log(1), Recorder()
    runner = run(log, observer, upto=1 << 32)
    until(lambda: observer.seen == [1])
    log.zxids.append(1 << 32 | 1)
    runner.committed(1 << 32 | 1)
    until(lambda: observer.seen == log.zxids)


def test_a_recovery_is_a_gap_for_the_position_of_an_ensemble(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The position is in the tree, so it has gone back with the tree. The observer's store has
    changes that the ensemble has lost."""
    monkeypatch.setattr(f"{MODULE}.GATHER_S", 0)
    elected, recovered = 2 << 32 | 1, (EPOCH_JUMP + 3) << 32 | 1
    observer = Recorder()
    observer.once_per_ensemble = True
    run(Log(1, elected, recovered), observer, upto=recovered)
    until(lambda: observer.seen == [1, elected, recovered])
    assert observer.gaps == [(elected, recovered - 1, "the server's history was replaced")]


def test_a_refused_position_is_a_problem_and_is_retried_ever_more_slowly(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(f"{MODULE}.GATHER_S", 0)
    monkeypatch.setattr(
        f"{MODULE}.Delivery._pause", lambda _, s: pauses.append(s) or time.sleep(0.01)
    )
    turn = Mock(is_held=False)
    turn.look.return_value = SharedPosition(0, 1)
    turn.take.side_effect = lambda: setattr(turn, "is_held", True) or True
    turn.end.side_effect = lambda: setattr(turn, "is_held", False)
    turn.store.side_effect = OperatorError("the tree is full")
    observer = Recorder()
    observer.once_per_ensemble = True
    run(Log(1), observer, upto=1, new_turn=lambda name: turn)
    until(lambda: any("the tree is full" in one for one in BACKGROUND.sentences()))
    until(lambda: BACK_OFF_MAX_S in pauses)


def test_damage_is_a_gap(run: Run) -> None:
    log, observer = Log(7), Recorder()
    log.fail = Gap(6, LOG_DAMAGED)
    run(log, observer, upto=7)
    until(lambda: observer.seen == [7])
    assert [(*span, "damaged" in why) for *span, why in observer.gaps] == [(0, 6, True)]


def test_a_snapshot_is_not_called_a_purge(run: Run, caplog) -> None:
    log, observer = Log(7), Recorder()
    log.fail = Gap(6, BY_SNAPSHOT)
    run(log, observer, upto=7)
    until(lambda: observer.seen == [7])
    assert [(*span, "snapshot" in why) for *span, why in observer.gaps] == [(0, 6, True)]
    assert [record.levelname for record in caplog.records] == ["WARNING"]


def test_a_cursor_of_another_history_is_not_used(run: Run, tmp_path: Path) -> None:
    run(Log(1, 2, 3), Recorder(), history="a").committed(3)
    until(lambda: cursor(tmp_path) == LogCursor(3, "a"))
    again = Recorder()
    run(Log(1, 2), again, upto=2, history="b")
    until(lambda: again.seen == [1, 2])
    assert [(*span, "replaced" in why) for *span, why in again.gaps] == [(3, 0, True)]
    until(lambda: cursor(tmp_path) == LogCursor(2, "b"))


def test_a_damaged_cursor_is_reported_and_replaced(run: Run, tmp_path: Path) -> None:
    folder = tmp_path / "cursors"
    folder.mkdir()
    (folder / "recorder.cursor").write_text("rubbish")
    observer, faults = Recorder(), PluginFaults()
    run(Log(1), observer, upto=1, faults=faults)
    until(lambda: observer.seen == [1])
    assert faults.counts == {("observer.recorder", "cursor"): 1}


def test_a_log_that_cannot_be_read_is_asked_again(run: Run) -> None:
    log, observer, faults = Log(1), Recorder(), PluginFaults()
    log.fail = OSError("disk")
    run(log, observer, faults=faults).committed(1)
    until(lambda: observer.seen == [1])
    assert faults.counts == {("observer.recorder", "log"): 1}


def test_a_cursor_that_cannot_be_written_costs_repetition_not_progress(
    run: Run, tmp_path: Path
) -> None:
    (tmp_path / "cursors" / ".recorder.cursor.new").mkdir(parents=True)
    observer, faults = Recorder(), PluginFaults()
    run(Log(1, 2), observer, faults=faults).committed(2)
    until(lambda: observer.seen == [1, 2])
    until(lambda: ("observer.recorder", "cursor") in faults.counts)


def test_two_observers_of_one_name_would_share_a_cursor_so_the_second_is_refused(run: Run) -> None:
    first, second, faults = Recorder(), Recorder(), PluginFaults()
    run(Log(1), first, second, faults=faults).committed(1)
    until(lambda: first.seen == [1])
    assert second.seen == []
    assert faults.counts == {("observer.recorder", "hook"): 1}


class Metered(Recorder):
    def __init__(self, name: str, answer: Callable[[], Any]) -> None:
        super().__init__(name)
        self._answer = answer

    def metrics(self) -> Any:
        return self._answer()


def test_metrics_of_observers_are_taken_if_they_are_families_called_zkd(run: Run) -> None:
    family = MetricFamily("zkd_x_total", "counter", "x", "", {"": 1})
    foreign = MetricFamily("znode_count", "gauge", "x", "", {"": 1})

    def fail() -> Any:
        raise RuntimeError("no")

    runner = run(
        Log(),
        Metered("a", lambda: [family, foreign, 7]),
        Metered("b", fail),
        Metered("c", lambda: 7),
    )
    assert runner.metrics() == [family]


def test_the_cursor_file_is_replaced_as_a_whole(tmp_path: Path) -> None:
    file = CursorFile(tmp_path, "x")
    assert file.load() is None
    for zxid in (0, 5, 1 << 62):
        file.save(LogCursor(zxid, "h"))
        assert file.load() == LogCursor(zxid, "h")
    assert [path.name for path in tmp_path.iterdir()] == ["x.cursor"]
    file.path.write_text('{"zxid": 5}')
    with raises(ValueError, "cursor"):
        file.load()


def test_a_gap_of_the_built_in_counter_is_no_error(run: Run, caplog) -> None:
    log, observer = Log(7, 8), Recorder("commit_counter")
    log.purged = 6
    run(log, observer, upto=8)
    until(lambda: observer.seen == [7, 8])
    assert (len(observer.gaps), caplog.records) == (1, [])
