"""What observers read from the history after the log was purged."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from tests.unit.ops.archive.machines import EMPTY, Clock, Machine, named
from zkd.base.jute import txn
from zkd.ops.archive import recording
from zkd.ops.archive.server import ServerTimeline
from zkd.server.admin.observers import feed
from zkd.server.admin.observers.feed import Gap, ObservedLog, ObserverFeed


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    return Clock(monkeypatch)


@pytest.fixture
def machine(tmp_path: Path, clock: Clock) -> Machine:
    return Machine(tmp_path / "data", tmp_path / "to").install(EMPTY, named(1))


def record(machine: Machine, *omit: str) -> Path:
    """Move the log into a segment of the history, and return its file."""
    with closing(ServerTimeline(machine.data, machine.data, omit=omit)) as timeline:
        [file] = recording.record(timeline, recording.origin_of(machine.config), timeline.committed)
    machine.purge()
    return timeline.store.path / file.name


def observed(machine: Machine, after: int = 0) -> list[int | tuple[int, str]]:
    """The zxids and the gaps that follow `after`."""
    seen: list[int | tuple[int, str]] = []
    with closing(ObservedLog(machine.data)) as log:
        source = ObserverFeed(log, machine.data)
        while after < machine.version.zxid:
            try:
                rows = source.read(after, machine.version.zxid)
            except Gap as gap:
                seen.append((after := gap.upto, gap.reason))
            else:
                assert 0 < len(rows) <= feed.BATCH_MAX
                seen += [txn.decode(body).header.zxid for _, body in rows]
                after = rows[-1][0]
    return seen


@pytest.fixture
def files(machine: Machine, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Three segments of three transactions, and one transaction in the log."""
    monkeypatch.setattr(feed, "BATCH_MAX", 2)
    recorded = []
    for _ in range(3):
        machine.write(clock, 3)
        recorded.append(record(machine))
    machine.write(clock)
    return recorded


@pytest.mark.parametrize("after", range(10))
def test_the_log_continues_the_history(machine: Machine, files: list[Path], after: int):
    assert observed(machine, after) == list(range(after + 1, 11))


def test_only_what_the_history_lacks_is_a_gap(machine: Machine, files: list[Path]):
    files[1].unlink()
    assert observed(machine) == [1, 2, 3, (6, feed.PURGED), 7, 8, 9, 10]


def test_a_damaged_segment_is_a_gap(machine: Machine, files: list[Path]):
    files[1].write_bytes(files[1].read_bytes()[:-9])
    assert observed(machine) == [1, 2, 3, (6, feed.HISTORY_DAMAGED), 7, 8, 9, 10]


def test_a_placeholder_is_never_delivered_as_a_value(
    machine: Machine, clock: Clock, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("zkd.config.omission.Omission.omits", lambda _, path, data: path in secret)
    versions = machine.write(clock, 5).all()
    secret = {f"/{versions[index].name}" for index in (1, 3)}
    record(machine, *secret)
    assert observed(machine) == [1, (4, feed.OMITTED), 5]
