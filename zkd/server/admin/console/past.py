"""Reads the changes of one znode from the server's history, the newest first."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Final

import apsw

from zkd.archive.changes import ChangeFinder, HistoryEntry
from zkd.archive.segment import zxid_of
from zkd.archive.server import ServerTimeline
from zkd.base.errors import OperatorError
from zkd.jute.codec import Malformed
from zkd.server.admin.console.errors import ApiError

if TYPE_CHECKING:
    from zkd.config import Config

LOG_STEP: Final = 20_000
"""The zxids that are read from the log at once."""
DECODE_STEP: Final = 2000
"""The transactions that are searched at once."""


@contextmanager
def opened(config: Config, committed: int) -> Iterator[ServerTimeline]:
    """The server's present timeline. Errors of its files are raised as ApiError."""
    try:
        place = config.data_dir, config.data_log_dir
        with closing(ServerTimeline(*place, committed, config.history_omit)) as timeline:
            yield timeline
    except (OperatorError, Malformed, apsw.Error, OSError) as error:
        text = "The history cannot be read; `zkd history` shows the reason."
        raise ApiError("unavailable", text) from error


def backwards(
    timeline: ServerTimeline, path: str, after: int, upto: int
) -> Iterator[tuple[list[HistoryEntry], int]]:
    """The changes of a znode above the zxid `after` up to `upto`, in short steps. Each step has its
    changes, the newest first, and the zxid above which all has been searched. The steps end early
    where the history begins, or has a gap."""
    upto = min(upto, timeline.committed)
    span = next((one for one in timeline.spans() if one.first < upto <= one.last), None)
    after = upto if span is None else max(after, span.first)
    while upto > after:
        begin = max(after, _window_begin(timeline, upto))
        for segment in reversed(list(timeline.segments(begin, upto))):
            for end in range(len(segment), 0, -DECODE_STEP):
                low = segment.after
                if end > DECODE_STEP:
                    low = zxid_of(segment[end - DECODE_STEP - 1])
                part = segment.part(low, zxid_of(segment[end - 1]))
                assert part is not None
                yield list(ChangeFinder(path, recursive=False).changes(part))[::-1], low
        upto = begin


def _window_begin(timeline: ServerTimeline, upto: int) -> int:
    """A zxid below `upto` such that the transactions between the two can be read at once."""
    for file in reversed(timeline.files):
        if file.after < upto <= file.last:
            return file.after
    recorded = max((file.last for file in timeline.files if file.last < upto), default=0)
    newest = timeline.log.floor(upto) or 0
    return max(recorded, timeline.log.floor(newest - LOG_STEP) or 0)
