"""Shared replies to four-letter commands that several clients send at the same time.

The answer to `mntr` takes all processes of the server some milliseconds, and several monitoring
systems may ask for it in the same second. While one answer is being made, all who ask the same
wait, and then get the next one together: no answer is older than the question.
"""

from __future__ import annotations

from collections.abc import Callable

Taker = Callable[[bytes], None]


class WordAnswers:
    """The answers that one front-end is making."""

    def __init__(self) -> None:
        self._waiting: dict[str, list[Taker]] = {}
        """Word that is being answered -> who has asked the same since."""

    def ask(self, word: str, make: Callable[[Taker], None], taker: Taker) -> None:
        """Call `taker` with the answer to a word. `make` begins to make one, and calls what it is
        given with it, once, now or later."""
        waiting = self._waiting.get(word)
        if waiting is None:
            self._begin(word, make, [taker])
        else:
            waiting.append(taker)

    def _begin(self, word: str, make: Callable[[Taker], None], takers: list[Taker]) -> None:
        self._waiting[word] = []

        def made(answer: bytes) -> None:
            waiting = self._waiting.pop(word)
            if waiting:
                self._begin(word, make, waiting)
            for taker in takers:
                taker(answer)

        make(made)
