"""Which transactions a page of runs needs. Pure.

Most of a busy history belongs to applications that a search does not ask about, and decoding takes
most of a search's time. So such transactions are recognized by their headers, and skipped.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from zkd.base.jute.changes import named_znodes
from zkd.base.jute.names import CREATES
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER
from zkd.ops.archive.segment import Segment
from zkd.ops.restore.actions import BUSY_RUNS
from zkd.ops.restore.runs import RunPage
from zkd.ops.restore.selection import EVERYONE, author_of_caller, is_caller
from zkd.storage.treefile.schema import signed
from zkd.storage.txnlog.log import MAX_ZXID

_MAY_CREATE: Final = frozenset({*CREATES, Op.MULTI})


class Focus:
    """Selects the transactions for a page, of which only the runs of the authors `by` are wanted.

    It skips those of other known authors. Once the page is closed, it also skips the sessions that
    can neither join the page nor change its actions any more. It keeps each creation of a znode
    that the selected transactions write, which shows whether they are routine.
    """

    def __init__(self, page: RunPage, by: Collection[str] = (EVERYONE,)) -> None:
        self._page = page
        self._by = by
        self._authors: set[str] = set()
        """The authors of the wanted callers so far. An action may span all sessions of one."""

    def select(self, bodies: Iterable[bytes], segment: Segment) -> Iterable[bytes]:
        """Return the needed ones of some transactions of the page's next segment."""
        skipped = self._of_others(segment) | dict.fromkeys(self._finished(), (0, MAX_ZXID))
        if not skipped:
            return bodies
        kept: list[bytes] = []
        written: set[str] = set()
        for body in reversed(list(bodies)):
            session, _, zxid, _, op = HEADER.unpack_from(body)
            span = skipped.get(session)
            if span is None or not span[0] <= zxid <= span[1]:
                kept.append(body)
                written.update(path for _, path in named_znodes(body))
            elif op in _MAY_CREATE and any(
                kind in CREATES and (path in written or self._page.awaits_creation(path))
                for kind, path in named_znodes(body)
            ):
                kept.append(body)
        return reversed(kept)

    def _of_others(self, segment: Segment) -> dict[int, tuple[int, int]]:
        """By signed session, the first and the last zxid that another author has written."""
        if EVERYONE in self._by:
            return {}
        callers = segment.overlapping_callers()
        wanted = (one for one in callers if any(is_caller(one, text) for text in self._by))
        self._authors.update(map(author_of_caller, wanted))
        own = {one.session for one in callers if author_of_caller(one) in self._authors}
        return {one.session: (one.first, one.last) for one in callers if one.session not in own}

    def _finished(self) -> list[int]:
        """The signed sessions without an open run that count as busy, whatever their actions."""
        page = self._page
        if not page.is_closed:
            return []
        busy = (key for key, count in page.activity.items() if count > BUSY_RUNS + len(page.runs))
        return [signed(session) for session in busy if session not in page.open]
