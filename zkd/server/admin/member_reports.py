"""The answers to the topics "contacts", "tenants" and "backups" of member_answers.py."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from zkd.base.bus.queries import Statistics
from zkd.ops.backup.status import summary
from zkd.ops.local.tenants import tenants_in
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.status.contacts import contacts_in
from zkd.telemetry.status.events import Event, read_events

if TYPE_CHECKING:
    from zkd.server.admin.member_state import MemberState


def contacts(state: MemberState, _: Any) -> dict[str, Any]:
    """When this server has lost its leader and the other members."""
    return contacts_in(_events(state), int(time.time() * 1000)).as_object()


def tenants(state: MemberState, _: Any) -> dict[str, Any]:
    """The rows of `zkd tenants`, and whether this server enforces the limits of storage."""
    answers = state.questions.wait(Statistics(["metrics", "scrape"]))
    if missing := [name for name in answers.missing if name != "storage"]:
        raise TimeoutError(f"no response from: {', '.join(missing)}")
    rows = tenants_in(merge(one.get("metrics", {}) for one in answers.by_name.values()))
    leads = answers.by_name.get("peer", {}).get("mode") in ("leader", "standalone")
    return {"leads": leads, "tenants": [asdict(row) for row in rows]}


def backups(state: MemberState, _: Any) -> dict[str, Any]:
    """The backups, the snapshots and the history of this server."""
    found, now_ms = summary(state.config), int(time.time() * 1000)
    failures = [one.time_ms for one in _events(state) if one.event == "snapshot.failed"]
    newest_ms = found["snapshots"]["newest_ms"] or 0
    found["snapshots"]["failed_ms"] = max((ms for ms in failures if ms > newest_ms), default=None)
    found["history"] = state.recorder.extent() if state.config.history_retain else None
    return {"time_ms": now_ms, **found}


def _events(state: MemberState) -> list[Event]:
    with suppress(OSError):
        return read_events(state.config.data_dir)
    return []
