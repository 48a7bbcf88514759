"""The senders of transactions: one record for each connection and set of identities."""

from __future__ import annotations

import io
import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkd.base.errors import BAD_JSON

OPEN: Final = (1 << 63) - 1
"""`Caller.last` of a connection that has not ended."""
JOURNAL: Final = "callers.jsonl"
"""In a server's history: the callers of transactions that are in no segment yet, one a line."""
_REACHED: Final = b'\n["reached", '
"""The prefix of a `reached_line` in the journal. Earlier releases skip such lines."""


class Caller(NamedTuple):
    """The sender of a session's transactions from the zxid `first` up to `last`.

    `session` is signed, as in a transaction. `address`: HOST:PORT. `identity`: SCHEME:USER of each
    login, separated by commas. `server`: the number of the server that took them, or 0.
    """

    session: int
    first: int
    last: int
    address: str
    identity: str
    server: int

    @classmethod
    def of(cls, fields: Any) -> Caller:
        """Return the caller that a JSON list describes. Raises one of BAD_JSON for any other
        value."""
        session, first, last, address, identity, server = fields
        return cls(int(session), int(first), int(last), str(address), str(identity), int(server))

    def upto(self, zxid: int) -> Caller:
        """Return this caller with its range cut at `zxid`, above which its source knows nothing."""
        return self if self.last <= zxid else self._replace(last=zxid)


class Callers:
    """Callers by session. A new caller replaces an earlier one with the same session and first
    zxid."""

    def __init__(self, callers: Iterable[Caller] = ()) -> None:
        self._sessions: dict[int, dict[int, Caller]] = {}
        self.update(callers)

    def __iter__(self) -> Iterator[Caller]:
        return (caller for known in self._sessions.values() for caller in known.values())

    def add(self, caller: Caller) -> None:
        self._sessions.setdefault(caller.session, {})[caller.first] = caller

    def update(self, callers: Iterable[Caller]) -> None:
        for caller in callers:
            self.add(caller)

    def widen(self, callers: Iterable[Caller]) -> None:
        """Add callers from another source. Of two versions of a caller, the longer one stays."""
        for caller in callers:
            if not self.covers(caller):
                self.add(caller)

    def covers(self, caller: Caller) -> bool:
        """Whether this caller is known up to its last zxid."""
        known = self._sessions.get(caller.session, {}).get(caller.first)
        return known is not None and known.last >= caller.last

    def sessions(self) -> Collection[int]:
        """The sessions that have a caller."""
        return self._sessions.keys()

    def find(self, session: int, zxid: int) -> Caller | None:
        """The sender of a transaction; None if that is not known."""
        known = self._sessions.get(session, {}).values()
        return max(
            (caller for caller in known if caller.first <= zxid <= caller.last), default=None
        )

    def within(self, sessions: Iterable[int], after: int, last: int) -> list[Caller]:
        """Return these sessions' callers that may have written above `after` up to `last`."""
        return [
            caller
            for session in sessions
            for caller in self._sessions.get(session, {}).values()
            if caller.first <= last and caller.last > after
        ]


def certain_callers(callers: Iterable[Caller], zxid: int) -> list[Caller]:
    """Return one source's callers for use elsewhere: the last version of each, cut at the zxid
    above which the source knows nothing. A session may have moved to another member after it."""
    return [caller.upto(zxid) for caller in Callers(callers) if caller.first <= zxid]


def journal_lines(callers: Iterable[Caller]) -> bytes:
    """Encode callers as lines of the journal. The line break precedes each caller, so that an
    incomplete line before it does no harm."""
    return b"".join(b"\n" + json.dumps(caller).encode() for caller in callers)


def reached_line(reached: Mapping[int, int]) -> bytes:
    """The line of the journal that says up to which zxid each server's callers were collected."""
    return _REACHED + json.dumps(reached).encode() + b"]" if reached else b""


def read_journal(folder: Path) -> Callers:
    """The callers in the journal of a history, without lines that were cut. Raises OSError."""
    return parse_journal(journal_bytes(folder))


def parse_journal(content: bytes) -> Callers:
    """The callers in the content of a journal, without lines that were cut."""
    callers = Callers()
    for line in io.BytesIO(content):
        try:
            callers.add(Caller.of(json.loads(line)))
        except BAD_JSON:
            continue
    return callers


def read_reached(folder: Path) -> dict[int, int]:
    """The values of the journal's last `reached_line` that is whole. Raises OSError."""
    for rest in reversed(journal_bytes(folder).split(_REACHED)[1:]):
        try:
            reached = json.loads(rest.partition(b"\n")[0].removesuffix(b"]"))
            return {int(server): int(zxid) for server, zxid in reached.items()}
        except BAD_JSON:
            continue
    return {}


def journal_bytes(folder: Path) -> bytes:
    """The content of the journal of a history; empty if there is no journal. Raises OSError."""
    try:
        return (folder / JOURNAL).read_bytes()
    except FileNotFoundError:
        return b""
