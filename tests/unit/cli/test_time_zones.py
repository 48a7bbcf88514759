"""A command that writes refuses a time that the host's zone and UTC read differently."""

from __future__ import annotations

import re
import time
from datetime import datetime

import pytest

from zkd import cli
from zkd.cli import options
from zkd.config.kinds import AmbiguousValue
from zkd.ops.archive.moments import time_in, zoned_time_in

NOW = datetime.fromisoformat("2026-03-01T03:00Z").timestamp() * 1000
LONDON = "GMT0BST,M3.5.0/1,M10.5.0"


@pytest.fixture
def host_zone(monkeypatch):
    def use(zone: str) -> None:
        monkeypatch.setenv("TZ", zone)
        time.tzset()

    yield use
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("zone", "text", "local", "utc"),
    [
        ("EST5", "2026-01-31 12:00", "2026-01-31T12:00:00-05:00", "2026-01-31T12:00:00Z"),
        ("EST5", "2026-01-31", "2026-01-31T00:00:00-05:00", "2026-01-31T00:00:00Z"),
        ("EST5", "02:00", "2026-02-28T02:00:00-05:00", "2026-03-01T02:00:00Z"),
        ("EST5", "yesterday", "2026-02-27T00:00:00-05:00", "2026-02-28T00:00:00Z"),
        ("IST-5:30", "today 1:00", "2026-03-01T01:00:00+05:30", "2026-03-01T01:00:00Z"),
        (
            LONDON,
            "2025-07-01T12:00:00.25",
            "2025-07-01T12:00:00.250+01:00",
            "2025-07-01T12:00:00.250Z",
        ),
    ],
)
def test_the_error_has_both_spellings_and_each_is_accepted(host_zone, zone, text, local, utc):
    host_zone(zone)
    with pytest.raises(AmbiguousValue, match=f"{re.escape(local)} for the host.* {utc} for UTC"):
        zoned_time_in(text, NOW)
    assert zoned_time_in(local, NOW) == time_in(text, NOW, None)
    assert zoned_time_in(utc, NOW) == time_in(text, NOW)


@pytest.mark.parametrize(
    ("zone", "text"),
    [
        *(("EST5", text) for text in ("10m", "now", "02:00Z", "yesterday 02:00 UTC")),
        *(("EST5", text) for text in ("2026-01-31 12:00 utc", "2026-01-31T12:00+01:00")),
        *(("UTC0", text) for text in ("02:00", "yesterday", "2026-01-31 12:00")),
        (LONDON, "2026-01-31 12:00"),
    ],
)
def test_a_time_with_one_meaning_is_accepted(host_zone, zone, text):
    host_zone(zone)
    assert zoned_time_in(text, NOW) == time_in(text, NOW) is not None


@pytest.mark.parametrize("text", ["0001-01-01", "9999-12-31 23:59", "soon"])
def test_what_is_out_of_range_is_no_time(host_zone, text):
    host_zone("EST5")
    assert zoned_time_in(text, NOW) is None


def test_a_zxid_needs_no_zone(host_zone):
    host_zone("EST5")
    assert options.ZONED_MOMENT("0x1f").zxid == 31


@pytest.mark.parametrize(
    ("command", "refuses"), [(["undo", "/a"], True), (["restore"], True), (["show", "/a"], False)]
)
def test_only_commands_that_write_refuse(host_zone, tmp_path, capsys, command, refuses):
    host_zone("EST5")
    assert cli.main([*command, "--data", str(tmp_path), "--at", "2026-01-31 12:00"]) == 2
    assert ("2026-01-31T12:00:00-05:00" in capsys.readouterr().err) == refuses
