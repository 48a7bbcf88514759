"""The bound of the table of callers, which rows a flood leaves, and the table's file."""

from __future__ import annotations

import os
import shutil
import time
import tracemalloc
from collections.abc import Callable, Iterable
from itertools import batched
from pathlib import Path
from unittest.mock import Mock

import pytest

from zkd.base import budget
from zkd.base.bus.messages import SightingsMessage
from zkd.config import load
from zkd.ops.local.callers import callers_by
from zkd.ops.local.members import Replies
from zkd.server.admin.known_callers import FILE_NAME, KnownCallers
from zkd.telemetry.logs import event_file
from zkd.telemetry.status.caller_table import CallerRow, CallerTable

NOW_MS = 1_800_000_000_000
BUDGET = 256 * budget.MIB


def seen(address: str, scheme: str, user: str, at_ms: int, connections: int = 1) -> CallerRow:
    return CallerRow(address, scheme, user, "", "", at_ms, at_ms, connections, 0, at_ms << 20)


def address_of(number: int) -> str:
    return f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}"


FLOODS: dict[str, Callable[[int], CallerRow]] = {
    "names": lambda n: seen("192.0.2.1", "digest", f"user-{n}", NOW_MS + n),
    "addresses": lambda n: seen(address_of(n), "", "", NOW_MS + n),
    "both": lambda n: seen(address_of(n), "digest", f"user-{n}", NOW_MS + n),
    "returning names": lambda n: seen("192.0.2.9", "digest", f"user-{n}", NOW_MS + n, 2),
    "one user's addresses": lambda n: seen(address_of(n), "sasl", "shop", NOW_MS + n, 2),
    "emoji": lambda n: seen("192.0.2.1", "digest", f"{n:\U0001f600<256}", NOW_MS + n),
    "quotation marks": lambda n: seen("192.0.2.1", "digest", f'{n:"<256}', NOW_MS + n),
}


def opened(folder: Path) -> KnownCallers:
    return KnownCallers(load(None, {"dataDir": str(folder), "memory.budget": str(BUDGET)}), Mock())


def report(known: KnownCallers, rows: Iterable[CallerRow]) -> None:
    for serial, some in enumerate(batched(rows, 100, strict=False), 1):
        known.take(SightingsMessage(1, serial, 0, list(some)))


@pytest.mark.parametrize("flood", FLOODS)
def test_a_flood_stays_within_the_bound_in_memory_and_on_disk(tmp_path: Path, flood: str) -> None:
    known = opened(tmp_path)
    tracemalloc.start()
    try:
        report(known, map(FLOODS[flood], range(6000)))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    known.write()
    assert max(peak, (tmp_path / FILE_NAME).stat().st_size) <= budget.CALLERS.of(BUDGET)
    assert known.answer()["dropped_until_ms"] > NOW_MS
    assert opened(tmp_path).answer() == known.answer()


@pytest.mark.parametrize("flood", FLOODS)
def test_a_flood_does_not_displace_real_callers(flood: str) -> None:
    earlier = NOW_MS - 3_600_000
    real = [
        seen("192.0.2.1", "sasl", "billing", earlier),
        seen("192.0.2.1", "digest", "cron", earlier, connections=2),
        seen("192.0.2.4", "digest", "backup", earlier, connections=2),
        seen("192.0.2.4", "digest", "report", earlier, connections=2),
        seen("192.0.2.2", "", "", earlier, connections=2),
        seen("192.0.2.1", "digest", "present", earlier)._replace(connected=1),
    ]
    real += [seen("192.0.2.3", "digest", "once", earlier)] * (flood != "both")
    table = CallerTable(100_000)
    table.add([*real, *map(FLOODS[flood], range(2000))])
    assert set(real) <= set(table.rows.values())


def test_ordinary_growth_drops_only_the_oldest_callers() -> None:
    rows = [seen("192.0.2.1", "sasl", "shop", NOW_MS - 30 * 86_400_000, connections=2)]
    rows += [seen(address_of(n), "sasl", "shop", NOW_MS + n) for n in range(1000)]
    table = CallerTable(100_000)
    table.add(rows)
    kept = {row for row in rows if row.last_seen_ms > table.dropped_until_ms}
    assert set(table.rows.values()) == kept


def test_a_lost_report_makes_the_table_incomplete(tmp_path: Path) -> None:
    known = opened(tmp_path)
    known.take(SightingsMessage(1, 1, 0, []))
    assert not known.answer()["dropped_until_ms"]
    known.take(SightingsMessage(1, 3, 0, []))
    assert known.answer()["dropped_until_ms"]


DAMAGES: dict[str, Callable[[Path], object]] = {
    "missing": lambda _: None,
    "empty": Path.touch,
    "binary": lambda path: path.write_bytes(b"\xff\x00\xfe"),
    "deep": lambda path: path.write_text("[" * 100_000),
    "wrong row": lambda path: path.write_text(
        '{"began_ms": 1, "dropped_until_ms": 0, "rows": [{"user": 1}]}'
    ),
    "directory": Path.mkdir,
    "pipe": os.mkfifo,
    "link": lambda path: path.symlink_to(path),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_an_unusable_file_starts_an_incomplete_table(tmp_path: Path, damage: str) -> None:
    (tmp_path / event_file.FILE_NAME).touch()
    DAMAGES[damage](tmp_path / FILE_NAME)
    known = opened(tmp_path)
    known.write()
    assert known.answer()["dropped_until_ms"]


def test_a_full_disk_keeps_the_old_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    known = opened(tmp_path)
    known.write()
    report(known, [FLOODS["names"](1)])
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=budget.MIB))
    known.write()
    assert (len(known.answer()["rows"]), opened(tmp_path).answer()["rows"]) == (1, [])


@pytest.mark.parametrize(("earlier_ms", "is_complete"), [(3_600_000, False), (5_000, True)])
def test_a_member_that_began_empty_in_a_used_ensemble_lacks_the_earlier_callers(
    tmp_path: Path, earlier_ms: int, is_complete: bool
) -> None:
    """It may replace a member that alone has seen a rare job. Founders start almost together."""
    folders = {sid: tmp_path / str(sid) for sid in (1, 2)}
    for folder in folders.values():
        folder.mkdir()
    old, now_ms = opened(folders[1]), int(time.time() * 1000)
    old.take(SightingsMessage(1, 1, 0, [seen("10.0.0.1", "sasl", "shop", now_ms - earlier_ms)]))
    opened(folders[2]).write()
    replies = Replies(1, {1: old.answer(), 2: opened(folders[2]).answer()})

    assert callers_by(lambda *_: replies, now_ms - 60_000).is_complete == is_complete
    assert callers_by(lambda *_: replies, now_ms + 60_000).is_complete


def test_a_replaced_member_may_have_had_all_callers(tmp_path: Path) -> None:
    new = opened(tmp_path).answer()
    old = new | {"began_ms": new["began_ms"] - 300 * 86_400_000}
    known = callers_by(lambda *_: Replies(1, {1: old, 2: new}))
    assert (known.is_complete, known.dropped_until_ms) == (False, new["began_ms"])
