"""A page cache for prefetching, in which a page arrives only when the test lets it."""

from __future__ import annotations

import os

import pytest

from zkd.base.syscalls import PageCache
from zkd.storage.database import PAGE_BYTES


class ColdPages:
    """Replaces the methods of `PageCache`. At first, no page is in memory."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.present: set[int] = set()
        self.asked: set[int] = set()
        self.rounds: list[int] = []
        """The number of pages that arrived together, for each wait."""
        monkeypatch.setattr(PageCache, "read", lambda file, *rest: self._read(file.fd, *rest))
        monkeypatch.setattr(PageCache, "request", self._request)

    def deliver(self) -> None:
        self.rounds.append(len(self.asked))
        self.present |= self.asked
        self.asked = set()

    def _read(self, fd: int, page: int, wait: bool) -> bytes | None:
        if wait and page not in self.present:
            self.deliver()
        return os.pread(fd, PAGE_BYTES, page * PAGE_BYTES) if page in self.present else None

    def _request(self, first: int, count: int) -> None:
        self.asked.update(range(first, first + count))
