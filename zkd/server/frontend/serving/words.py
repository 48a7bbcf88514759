"""Four-letter words on the client port: who may send each word, and how it is answered.

An answer such as `mntr` costs every process some milliseconds. Clients that send a word while it is
being answered therefore share one answer, which is computed next, so that it is never stale. The
texts are in zkd/telemetry/status/four_letter_words.py.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from zkd.base.bus.queries import Query, Reset, SetTraceMask, Statistics
from zkd.config import Config
from zkd.config.tls.names import common_names
from zkd.config.words import CHANGING_WORDS, NUMBER_WORDS, is_stranger, is_whitelisted, lacks_role
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.reporting.queries import QueryHandler
from zkd.server.frontend.reporting.request_metrics import RequestMetrics
from zkd.telemetry.logs import Log
from zkd.telemetry.status import four_letter_words
from zkd.telemetry.status.four_letter_words import Gathered

WORDS: Final = frozenset(word.encode() for word in four_letter_words.WORDS)
LINES_MAX: Final = 100_000
"""The maximum number of lines in the answer to a four-letter word."""
PACKET_BYTES: Final = 8192
"""A four-letter word's answer counts as one sent packet per this many bytes, as in ZooKeeper."""
_ONLY_OPERATORS: Final = " With roles.required, it needs a certificate that 4lw.operators lists."

Receiver = Callable[[bytes], None]


class WordAnswers:
    """Lets the clients that send the same four-letter word at the same time share one answer."""

    def __init__(self) -> None:
        self._waiting: dict[str, list[Receiver]] = {}
        """By word, the receivers that asked while an answer was in progress, and get the next."""

    def ask(self, word: str, make: Callable[[Receiver], None], receiver: Receiver) -> None:
        """Call `receiver` with the answer to `word`, which other clients may share. `make` computes
        an answer, and must pass it to the callback that it is given exactly once, now or later."""
        waiting = self._waiting.get(word)
        if waiting is None:
            self._begin(word, make, [receiver])
        else:
            waiting.append(receiver)

    def _begin(
        self, word: str, make: Callable[[Receiver], None], receivers: list[Receiver]
    ) -> None:
        self._waiting[word] = []

        def made(answer: bytes) -> None:
            if waiting := self._waiting.pop(word):
                self._begin(word, make, waiting)
            for receiver in receivers:
                receiver(answer)

        make(made)


class Words:
    """Answers the four-letter words that arrive at one front-end."""

    def __init__(
        self,
        config: Config,
        log: Log,
        queries: QueryHandler,
        metrics: FrontEndMetrics,
        request_metrics: RequestMetrics,
    ) -> None:
        self._config = config
        self._log = log
        self._queries = queries
        self._metrics = metrics
        self._request_metrics = request_metrics
        self._answers = WordAnswers()

    def answer(self, client: ClientConnection, word: str, rest: bytes) -> None:
        """Answer a four-letter word, now or later, and close. `rest` is the input after it."""
        config, send = self._config, partial(_send, client)
        client.count_received(1, 4)
        self._request_metrics.word_received()
        stranger = is_stranger(config, has_certificate=bool(client.origin.certificate))
        stranger |= not is_whitelisted(config, word)
        if not config.four_letter_allowed(word, client.address[0]):
            send(four_letter_words.refusal(word))
            return
        tls = client.transport.get_extra_info("ssl_object")
        if lacks_role(config, common_names((tls and tls.getpeercert()) or {})):
            stranger = True
            if word not in NUMBER_WORDS:
                send(four_letter_words.refusal(word, _ONLY_OPERATORS))
                return
        if word in four_letter_words.WITHOUT_GATHERING:
            send(four_letter_words.render(word, Gathered([], None, None, []), config))
            return
        query: Query = Statistics(four_letter_words.parts(word))
        mask = self._metrics.trace_mask
        if word == "crst":
            query = Reset("connections")
        elif word == "srst":
            query = Reset("server")
        elif word == "stmk":
            if len(rest) < 8:
                client.refuse("stmk.malformed")
                return
            mask = int.from_bytes(rest[:8], "big", signed=True)
            query = SetTraceMask(mask)

        def make(receiver: Receiver) -> None:
            render = partial(self._render, word, mask, stranger)
            self._queries.gather(query, lambda gathered: receiver(render(gathered)))

        if word in CHANGING_WORDS:  # each is carried out by itself
            make(send)
        else:  # strangers get a shorter answer than other clients
            self._answers.ask(f"{word} of a stranger" if stranger else word, make, send)

    def _render(self, word: str, mask: int, stranger: bool, gathered: Gathered) -> bytes:
        try:
            return four_letter_words.render(
                word,
                gathered,
                self._config,
                trace_mask=mask,
                lines_max=LINES_MAX,
                stranger=stranger,
            )
        except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError) as error:
            self._log.exception("word.failed", error, word=word)
            return f"{word} failed: see the server's log\n".encode()


def _send(client: ClientConnection, text: bytes) -> None:
    if not client.transport.is_closing():
        client.send(text)
        client.count_sent(-(-len(text) // PACKET_BYTES))
        client.close("four-letter word answered")
