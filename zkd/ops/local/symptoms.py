"""Takes the readings of the server on this machine, for the rules in telemetry/status/problems.py.

`zkd status`, `zkd top`, `zkd doctor`, the members' reports and the console all call
`read_symptoms`, so a new reading is added only here. The console calls it for each request.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from zkd.base.attempts import Attempts
from zkd.ops.backup.status import failed_backups
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.events import TimelineEvent
from zkd.telemetry.status.problems import Symptoms
from zkd.telemetry.status.reasons import LATE


def read_symptoms(
    state: Gathered,
    metrics: Mapping[str, Any],
    events: Sequence[TimelineEvent],
    data_dir: Path | None,
    *,
    with_secrets: bool = False,
) -> Symptoms:
    """Return the symptoms in a server's answers and files. `data_dir` is None if it is not known.
    Only a caller whose user may read `data_dir` sets `with_secrets`."""
    peer: Mapping[str, Any] = state.peer or {}
    return Symptoms(
        serving=peer.get("serving", not state.blocker.text) and state.blocker.code != LATE.code,
        role=peer.get("mode", ""),
        leader_id=peer.get("leader_id"),
        disk_full=state.storage is not None and state.storage["full"],
        reason=state.blocker,
        kept=state.kept,
        uptime_ms=peer.get("uptime_ms"),
        silent=state.missing,
        complaints=state.complaints,
        metrics=metrics,
        events=events,
        time_ms=int(time.time() * 1000),
        backups=failed_backups(data_dir) if data_dir and with_secrets else Attempts(),
        shows_paths=with_secrets,
    )
