"""Sends one query to several processes, and collects their replies."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

from zkd.base.bus.messages import ReplyMessage
from zkd.base.bus.queries import AskMembers, Query, pack

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus

ANSWER_LIMIT_S: Final = 1.0
"""The seconds for which `Questions` waits for the replies to a query."""


def answer_limit_s(query: Query) -> float:
    """Return how long the replies to a query are awaited. The peer first waits for the members."""
    return ANSWER_LIMIT_S + (query.timeout_s if isinstance(query, AskMembers) else 0.0)


class OpenQuestion:
    """One query to several processes, with the answers that have arrived."""

    def __init__(
        self,
        ident: int,
        missing: Iterable[str],
        then: Callable[[OpenQuestion], None],
        limit_s: float,
    ) -> None:
        self.ident = ident
        self.then = then
        self.answers: dict[str, dict[str, Any]] = {}
        """The answers, by the name of the process."""
        self.missing = set(missing)
        """Processes that have not answered."""
        self.deadline = time.monotonic() + limit_s


class Questions:
    """The queries that this process has sent to other processes, and whose replies it awaits."""

    def __init__(self, bus: Bus) -> None:
        self._bus = bus
        self._open: dict[int, OpenQuestion] = {}
        self._idents = itertools.count(1)

    def ask(
        self, query: Query, names: Iterable[str], then: Callable[[OpenQuestion], None]
    ) -> OpenQuestion:
        """Query the named processes; call `then` once, when all have replied or the wait ends."""
        question = OpenQuestion(next(self._idents), names, then, answer_limit_s(query))
        self._open[question.ident] = question
        form = pack(query)
        for name in question.missing:
            self._bus.ask(name, self._bus.launches[name], question.ident, form)
        if not question.missing:
            self.end(question)
        return question

    def take_reply(self, message: ReplyMessage) -> None:
        """Record a process's reply, and complete its question if no other reply is missing."""
        question = self._open.get(message.ident)
        if question is not None:
            question.missing.discard(message.name)
            question.answers[message.name] = message.answer
            if not question.missing:
                self.end(question)

    def end(self, question: OpenQuestion) -> None:
        """Stop waiting for a question's missing answers, and call its callback."""
        if self._open.pop(question.ident, None) is not None:
            question.then(question)

    def next_deadline(self) -> float:
        """Return the earliest monotonic deadline of the open questions; infinity without any."""
        return min((question.deadline for question in self._open.values()), default=float("inf"))

    def end_late(self) -> None:
        """Complete the questions whose deadline has passed, without their missing answers."""
        now = time.monotonic()
        for question in list(self._open.values()):
            if now >= question.deadline:
                self.end(question)
