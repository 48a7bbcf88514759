"""The samples of the console's charts, and their file. The tests pass the time in."""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Callable
from pathlib import Path

import pytest

from zkd.server.admin.console import samples
from zkd.server.admin.console.samples import (
    DAY_MINUTES,
    FIELDS,
    FILE_BYTES_MAX,
    FILE_NAME,
    MINUTE_MS,
    PEAKS_MAX,
    ChartSample,
    SampleFile,
    SampleStore,
)

START_MS = 30_000_000 * MINUTE_MS
DAY_S = 86_400


class Run:
    """One run of a server that saves each sample at once."""

    def __init__(self, folder: Path, server_id: int = 1) -> None:
        self.file = SampleFile(folder, server_id)
        self.store = SampleStore(self.file.read())

    def measure(self, *seconds: int, value: float | None = 1) -> None:
        for second in seconds:
            sample = self.store.record(START_MS + 1000 * second, dict.fromkeys(FIELDS, value))
            self.file.write([sample], self.store.peaks)

    def shown(self, minutes: int, second: int) -> list[tuple[int, bool, float | None]]:
        found = self.store.last(minutes, START_MS + 1000 * second)
        return [((one.time_ms - START_MS) // 1000, one.after_gap, one.values[0]) for one in found]


def test_the_store_has_every_field_of_a_sample() -> None:
    assert {*samples.sample_values({}, {}, 1.0), "memory_bytes", "disk_used_percent"} == set(FIELDS)


def test_a_minute_keeps_its_peak(tmp_path: Path) -> None:
    run = Run(tmp_path)
    for second, value in ((40, None), (45, 900), (50, 2), (55, None), (60, 3), (65, 1)):
        run.measure(second, value=value)
    assert run.shown(60, 70) == [(55, True, 900), (65, False, 3)]
    assert [value for *_, value in run.shown(10, 70)] == [None, 900, 2, None, 3, 1]
    assert run.shown(10, 661) == [(65, False, 1)]


def test_downtime_is_a_gap_even_within_a_minute(tmp_path: Path) -> None:
    Run(tmp_path).measure(0, 5, value=7)
    run = Run(tmp_path)
    run.measure(8, 13, 40)
    assert run.shown(60, 40) == [(5, True, 7), (13, True, 1), (40, True, 1)]
    assert [second for second, after_gap, _ in run.shown(10, 40) if after_gap] == [0, 8, 40]
    assert Run(tmp_path).shown(60, 40) == run.shown(60, 40)


def test_two_days_fit_the_limits_and_the_last_one_is_read_again(tmp_path: Path) -> None:
    run, sizes = Run(tmp_path), []
    for hour in range(48):
        times = range(hour * 3_600_000, (hour + 1) * 3_600_000, 15_000)
        new = [run.store.record(START_MS + ms, dict.fromkeys(FIELDS, 12345.678)) for ms in times]
        run.file.write(new, run.store.peaks)
        sizes.append((tmp_path / FILE_NAME).stat().st_size)
    assert max(sizes) <= FILE_BYTES_MAX
    assert len(run.store.peaks()) == PEAKS_MAX
    day = Run(tmp_path).shown(DAY_MINUTES, 2 * DAY_S)
    assert day == [(second, False, 12345.678) for second in range(DAY_S + 45, 2 * DAY_S, 60)]
    assert stat.S_IMODE((tmp_path / FILE_NAME).stat().st_mode) == 0o600


def test_a_clock_that_jumps_costs_only_the_samples_from_its_future(tmp_path: Path) -> None:
    run = Run(tmp_path)
    run.measure(50, 55, 400 * DAY_S, 400 * DAY_S + 5, 70, 75)
    assert run.shown(60, 75) == Run(tmp_path).shown(60, 75) == [(55, True, 1), (75, True, 1)]
    assert run.shown(60, -DAY_S) == []
    run.measure(-DAY_S)
    assert Run(tmp_path).shown(DAY_MINUTES, 0) == [(-DAY_S, True, 1)]
    assert Run(tmp_path).shown(60, 75) == [(55, True, 1), (75, True, 1)]


@pytest.mark.parametrize(
    "line",
    [
        b"", b"\xff\x00", b"[1,0,", b"7", b"{}", b"[" * 100_000, b"[1,0,2]",
        *(b"[1,0" + value * len(FIELDS) + b"]" for value in (b",NaN", b',"1"', b",[]", b",1e999")),
        b"[null,0" + b",1" * len(FIELDS) + b"]",
    ],
    ids=lambda line: repr(line[:12]),
)  # fmt: skip
def test_a_damaged_line_is_a_gap(tmp_path: Path, line: bytes) -> None:
    Run(tmp_path).measure(0, 5, 10)
    head, first, _, last = (tmp_path / FILE_NAME).read_bytes().split(b"\n")
    (tmp_path / FILE_NAME).write_bytes(b"\n".join([head, first, line, last, last[:9]]))
    Run(tmp_path).measure(20)
    assert Run(tmp_path).shown(10, 20) == [(0, True, 1), (10, True, 1), (20, True, 1)]


@pytest.mark.parametrize(
    "make",
    [
        Path.touch,
        os.mkfifo,
        lambda path: path.write_bytes(bytes(range(256)) * 10_000),
        lambda path: path.symlink_to("other"),
        lambda path: Run(path.parent, server_id=2).measure(0),
    ],
    ids=["empty", "pipe", "binary", "link", "other server"],
)
def test_a_foreign_file_is_replaced(tmp_path: Path, make: Callable[[Path], None]) -> None:
    (tmp_path / "other").write_text("untouched")
    make(tmp_path / FILE_NAME)
    Run(tmp_path).measure(5)
    assert Run(tmp_path).shown(10, 5) == [(5, True, 1)]
    assert (tmp_path / "other").read_text() == "untouched"


def test_what_could_not_be_written_is_written_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "data"
    run = Run(folder)
    run.measure(50, value=5)
    (folder / FILE_NAME).mkdir(parents=True)
    run.measure(55)
    (folder / FILE_NAME).rmdir()
    with monkeypatch.context() as patch:
        patch.setattr(samples, "FREE_BYTES_MIN", shutil.disk_usage(folder).total + 1)
        run.measure(60)
    assert list(folder.iterdir()) == []
    run.measure(65)
    (folder / FILE_NAME).unlink()
    run.measure(70)
    assert Run(folder).shown(60, 70) == [(55, True, 5), (70, False, 1)]


def test_a_sample_names_its_fields() -> None:
    found = ChartSample(5, True, tuple(range(len(FIELDS)))).as_object()
    assert (found["time_ms"], found["after_gap"], found["writes_per_s"]) == (5, True, 1)


def test_the_samples_of_a_release_with_fewer_fields_are_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(samples, "FIELDS", FIELDS[:-2])
        Run(tmp_path).measure(0, value=7)
    Run(tmp_path).measure(70)
    kept = SampleFile(tmp_path, 1).read()
    assert [sample.values[-3:] for sample in kept] == [(7, None, None), (1, 1, 1)]
