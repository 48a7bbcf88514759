"""Times as people type them in an incident."""

from __future__ import annotations

from datetime import datetime

import pytest

from zkd.ops.archive.moments import time_in


def ms(text: str) -> float:
    return datetime.fromisoformat(f"{text}Z").timestamp() * 1000


NOW = ms("2026-03-01T09:30:15.250")


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("02:00", "2026-03-01T02:00"),
        ("2:00:30Z", "2026-03-01T02:00:30"),
        ("23:00", "2026-02-28T23:00"),
        ("today", "2026-03-01T00:00"),
        ("Yesterday", "2026-02-28T00:00"),
        ("yesterday 02:00 UTC", "2026-02-28T02:00"),
    ],
)
def test_a_time_of_day_and_the_names_of_days(text: str, meant: str) -> None:
    moment = time_in(text, NOW)
    assert moment is not None
    assert moment.time_ms == ms(meant)


@pytest.mark.parametrize("text", ["", "24:00", "2:0", "02:60", "tomorrow", "yesterday 2"])
def test_other_texts_are_no_times(text: str) -> None:
    assert time_in(text, NOW) is None
