"""The differences between the members' clocks, as their answers to one question show them. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from zkd.base.units import duration

STEP_MS: Final = 10_000
"""The least difference that counts, and the unit of rounding. The answers to one question are made
up to a few seconds apart."""


def clocks_ahead_ms(answers: Mapping[int, Any], own_id: int) -> dict[int, int]:
    """Return how far the `time_ms` of each answer is ahead of the own server's, by server ID.
    Answers without a time, and differences below STEP_MS, are left out."""
    times = {
        sid: one["time_ms"]
        for sid, one in answers.items()
        if isinstance(one, dict) and type(one.get("time_ms")) is int
    }
    if own_id not in times:
        return {}
    ahead = {sid: time_ms - times[own_id] for sid, time_ms in times.items()}
    return {sid: round(ms / STEP_MS) * STEP_MS for sid, ms in ahead.items() if abs(ms) >= STEP_MS}


def describe_clock(sid: int, ahead_ms: int) -> str:
    """Describe a difference, without the leading article: "clock of server 3 is 5 h 0 m ..."."""
    side = "ahead of" if ahead_ms > 0 else "behind"
    return f"clock of server {sid} is {duration(abs(ahead_ms))} {side} this server's clock"
