"""Clients that ask for the same four-letter word at the same time."""

from __future__ import annotations

from zkd.server.frontend.connections.words import Receiver, WordAnswers


def test_who_asks_while_the_same_is_answered_gets_the_next_answer_with_all_others() -> None:
    answers = WordAnswers()
    making: list[Receiver] = []
    got: list[tuple[int, bytes]] = []
    for client in range(5):
        answers.ask("mntr", making.append, lambda text, client=client: got.append((client, text)))
    assert len(making) == 1
    making[0](b"first")
    assert got == [(0, b"first")]
    assert len(making) == 2, "an answer is not older than the question"
    making[1](b"second")
    assert got[1:] == [(client, b"second") for client in (1, 2, 3, 4)]
    answers.ask("mntr", making.append, lambda text: got.append((5, text)))
    making[2](b"third")
    assert got[-1] == (5, b"third")


def test_other_words_do_not_wait() -> None:
    answers = WordAnswers()
    making: list[Receiver] = []
    answers.ask("mntr", making.append, print)
    answers.ask("srvr", making.append, print)
    assert len(making) == 2
