"""zkd's native snapshot format.

A snapshot can be inspected with any SQLite tool, checked with `zkd check` and restored by copying.
"""

from __future__ import annotations

from zkd.plugins.api import Config, SnapshotFormat, hookimpl
from zkd.plugins.formats import ZkdFormat


@hookimpl
def zkd_snapshot_formats(config: Config) -> list[SnapshotFormat]:
    return [ZkdFormat(config)]
