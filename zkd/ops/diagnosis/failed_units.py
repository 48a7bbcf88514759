"""Asks systemd why a server on this host has ended. Such a server cannot answer, and a server that
is refused writes no file, but its unit keeps its last status line."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from typing import Final

from zkd.ops.client.words import values_in
from zkd.telemetry.status.problems import CRITICAL, Problem

WAIT_S: Final = 2.0
_SHOW: Final = "systemctl show --property=Id,Result,StatusText zkd.service zkd@*.service"


def failed_units() -> Iterator[Problem]:
    """Yield a problem for each unit of a server whose last run has failed; none without systemd."""
    try:
        shown = subprocess.run(_SHOW.split(), capture_output=True, timeout=WAIT_S, check=False)
    except OSError, subprocess.TimeoutExpired:
        return
    for properties in shown.stdout.decode(errors="replace").split("\n\n"):
        unit = values_in(properties, "=")
        if (result := unit.get("Result", "success")) != "success":
            status = unit.get("StatusText") or "none"
            text = f"On this host, {unit['Id']} has failed ({result}). Its last status: {status}."
            action = f"See `journalctl -u {unit['Id']}`."
            yield Problem(CRITICAL, "unit_failed", text, action, "does-not-start")
