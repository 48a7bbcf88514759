"""Finds what planned work must not leave behind: errors, gaps, and refused writes."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from zkd.base.jute.changes import changes
from zkd.base.jute.txn import decode
from zkd.ops.archive.server import ServerTimeline

_UNSIGNED = (1 << 64) - 1


def errors(log: str) -> list[str]:
    """The lines of a server's log that report an error."""
    return re.findall(r"(?m)^(?:\S+ (?:ERROR|CRITICAL)|Traceback) .*", log)


def gaps(log: str) -> list[str]:
    """The lines of a server's log that report a gap. `history.short` then names `history.gap`."""
    return [line for line in log.splitlines() if re.search(r" \w+\.gap\b", line)]


def refused_writes(data_dir: Path, after: int = 0, clients: Iterable[int] = ()) -> list[str]:
    """The refused writes above the zxid `after`, except those of the sessions in `clients`."""
    excused = {session & _UNSIGNED for session in clients}
    with closing(ServerTimeline(data_dir, data_dir)) as timeline:
        timeline.committed = timeline.log.last()
        return [
            f"write {change.zxid:#x} of session {change.session:#x} has error {change.error}"
            for segment in timeline.segments(after)
            for body in segment
            for change in changes(decode(body))
            if change.error and change.session not in excused
        ]
