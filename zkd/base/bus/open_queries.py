"""Sends one query to several processes, and collects their replies."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterable
from typing import Any, Final

from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import ReplyMessage
from zkd.base.bus.queries import AskMembers, Query, pack

ANSWER_LIMIT_S: Final = 1.0
"""The seconds for which `OpenQueries` waits for the replies to a query."""


def answer_limit_s(query: Query) -> float:
    """Return how long the replies to a query are awaited. The peer first waits for the members."""
    return ANSWER_LIMIT_S + (query.timeout_s if isinstance(query, AskMembers) else 0.0)


class OpenQuery:
    """One query to several processes, with the answers that have arrived."""

    def __init__(
        self,
        ident: int,
        missing: Iterable[str],
        then: Callable[[OpenQuery], None],
        limit_s: float,
    ) -> None:
        self.ident = ident
        self.then = then
        self.answers: dict[str, dict[str, Any]] = {}
        """The answers, by the name of the process."""
        self.missing = set(missing)
        """Processes that have not answered."""
        self.deadline = time.monotonic() + limit_s


class OpenQueries:
    """The queries that this process has sent to other processes, and whose replies it awaits."""

    def __init__(self, bus: Bus) -> None:
        self._bus = bus
        self._open: dict[int, OpenQuery] = {}
        self._idents = itertools.count(1)

    def ask(
        self,
        query: Query,
        names: Iterable[str],
        then: Callable[[OpenQuery], None],
        limit_s: float | None = None,
    ) -> OpenQuery:
        """Query the named processes; call `then` once, when all have replied or the wait ends.
        `limit_s` replaces the query's usual wait."""
        pending = OpenQuery(next(self._idents), names, then, limit_s or answer_limit_s(query))
        self._open[pending.ident] = pending
        form = pack(query)
        for name in pending.missing:
            self._bus.ask(name, self._bus.launches[name], pending.ident, form)
        if not pending.missing:
            self.end(pending)
        return pending

    def take_reply(self, message: ReplyMessage) -> None:
        """Record a process's reply, and complete its query if no other reply is missing."""
        pending = self._open.get(message.ident)
        if pending is not None:
            pending.missing.discard(message.name)
            pending.answers[message.name] = message.answer
            if not pending.missing:
                self.end(pending)

    def end(self, pending: OpenQuery) -> None:
        """Stop waiting for a query's missing answers, and call its callback."""
        if self._open.pop(pending.ident, None) is not None:
            pending.then(pending)

    def next_deadline(self) -> float:
        """Return the earliest monotonic deadline of the open queries; infinity without any."""
        return min((pending.deadline for pending in self._open.values()), default=float("inf"))

    def end_late(self) -> None:
        """Complete the queries whose deadline has passed, without their missing answers."""
        now = time.monotonic()
        for pending in list(self._open.values()):
            if now >= pending.deadline:
                self.end(pending)
