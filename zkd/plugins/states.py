"""The state of a plugin, on its way from a server's process to a reader. Pure.

Each process publishes its rows (inventory.py) as the keys of the hidden metric STATES. The verdict
and `zkd plugins` read the merged metrics, so they never depend on what the reader could import.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from zkd.plugins.guard import Provenance

STATES: Final = "zkd_plugin_states"
REASON_MAX: Final = 1000
"""The characters of a reason that each answer of a process carries. The log has all of it."""


@dataclass(frozen=True, slots=True)
class PluginRow:
    """One plugin in the list.

    `state` is used, off (disabled or not configured), refused (missing, or its loading failed),
    failing (loaded, but its start keeps failing) or unseen (unknown to the running server).
    `offers` contains the names of its schemes, observers, formats, exporters or sinks. `reason`
    explains the last three states. `from_server` is true if a running server has reported the row.
    """

    plugin: str
    kind: str
    distribution: str
    version: str
    shipped: bool
    processes: tuple[str, ...]
    state: str
    offers: tuple[str, ...] = ()
    reason: str = ""
    from_server: bool = False

    @property
    def source(self) -> Provenance:
        return Provenance(self.plugin, self.distribution, self.version, self.shipped)

    @property
    def is_problem(self) -> bool:
        """Whether the plugin should run, and does not."""
        return self.state in ("refused", "failing")


def packed(row: PluginRow) -> str:
    """Return a row as a key of STATES."""
    origin = (row.plugin, row.kind, row.distribution, row.version, row.shipped)
    return json.dumps([origin, row.processes, row.state, row.offers, row.reason[:REASON_MAX]])


def unpacked(key: str) -> PluginRow:
    """The inverse of `packed`. A later release may append fields."""
    (plugin, kind, name, version, shipped), processes, state, offers, reason, *_ = json.loads(key)
    origin = (plugin, kind, name, version, shipped)
    return PluginRow(*origin, tuple(processes), state, tuple(offers), reason, from_server=True)


def rows_in(metrics: Mapping[str, Any]) -> list[PluginRow]:
    """Return the plugins in the merged metrics of a server, built-in first, then by name. If the
    processes differ, a plugin has its worst state."""
    worst: dict[Provenance, PluginRow] = {}
    reported = map(unpacked, sorted(metrics.get(STATES, ())))
    for row in sorted(reported, key=lambda row: (row.is_problem, row.state == "used")):
        worst[row.source] = row
    return sorted(worst.values(), key=lambda row: (not row.shipped, row.plugin))
