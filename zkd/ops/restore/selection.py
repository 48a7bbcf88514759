"""Whose writes an undo takes back: authors, and the names of actions. Pure.

A name has ranges of zxids, and keeps its meaning while the history grows:

    FIRST..LAST         the writes of the session that wrote FIRST
    FIRST..LAST+        also those of the connections of its author that began to write since FIRST
    AUTHOR@FIRST..LAST  the writes of a login, an address or a session
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final, NamedTuple

from zkd.ops.archive.callers import Caller
from zkd.ops.archive.changes import HistoryEntry
from zkd.storage.txnlog.log import MAX_ZXID

EVERYONE: Final = "*"
RANGES_MAX: Final = 100
"""A name must fit into a command line and a URL."""
_RANGE: Final = re.compile(r"(0x[0-9a-f]{1,16})(\.\.(0x[0-9a-f]{1,16})?(\+)?)?", re.IGNORECASE)
_BETWEEN_LOGINS: Final = re.compile(r",(?=[\w-]+:)")  # the name in a certificate has commas too


class WriteRange(NamedTuple):
    """The writes of `by` from the zxid `first` to `last`. `by` is empty until the history has said
    who wrote `first`. `only_new` excludes the connections that wrote before `first`."""

    first: int
    last: int
    by: str = ""
    only_new: bool = False

    def __str__(self) -> str:
        if self.last == self.first and not self.only_new:
            zxids = hex(self.first)
        else:
            zxids = f"{self.first:#x}..{'' if self.last == MAX_ZXID else hex(self.last)}"
        return f"{self.by}@{zxids}" if self.by else zxids + "+" * self.only_new

    def includes(self, change: HistoryEntry) -> bool:
        if not (self.first <= change.zxid <= self.last and is_by(change, self.by)):
            return False
        return not (self.only_new and change.caller and change.caller.first < self.first)


def read_name(name: str) -> list[WriteRange] | None:
    """Return the ranges of an action's name, the oldest first; None if the name is not valid."""
    by, _, zxids = name.rpartition("@")
    ranges = []
    for text in zxids.split(","):
        if (match := _RANGE.fullmatch(text.strip())) is None or (by and match[4]):
            return None
        first = int(match[1], 16)
        last = int(match[3], 16) if match[3] else MAX_ZXID if match[2] else first
        ranges.append(WriteRange(first, last, read_author(by), bool(match[4])))
    is_valid = len(ranges) <= RANGES_MAX and all(0 < a <= b <= MAX_ZXID for a, b, _, _ in ranges)
    return sorted(set(ranges)) if is_valid else None


def read_author(text: str) -> str:
    """Return an author as typed, with a session ID in its usual spelling."""
    text = text.strip()
    return hex(int(text, 16)) if re.fullmatch(r"(?i)0x[0-9a-f]{1,16}", text) else text


def author_of(change: HistoryEntry) -> str:
    """Who made a change, across sessions: the logins, or else the host, or else the session."""
    return (change.caller and author_of_caller(change.caller)) or hex(change.session)


def author_of_caller(caller: Caller) -> str:
    return caller.identity or host_of(caller.address)


def is_by(change: HistoryEntry, author: str) -> bool:
    """Whether a change has this login, address, host or session."""
    caller = change.caller
    if caller is not None and author in _names(caller.identity, caller.address):
        return True
    return author in (EVERYONE, hex(change.session))


def is_caller(caller: Caller, author: str) -> bool:
    """Whether `is_by` holds for the changes of a caller."""
    session = hex(caller.session % (1 << 64))
    return author in (EVERYONE, session) or author in _names(caller.identity, caller.address)


def host_of(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


@lru_cache(maxsize=1024)
def _names(identity: str, address: str) -> frozenset[str]:
    return frozenset({identity, *_BETWEEN_LOGINS.split(identity), address, host_of(address)} - {""})
