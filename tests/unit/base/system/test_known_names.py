"""Answers of the name service for callers that must not wait."""

from __future__ import annotations

from queue import SimpleQueue

from tests.harness.waiting import until
from zkd.base.system.known_names import Known


def test_the_last_answer_is_used_while_one_lookup_hangs_or_fails() -> None:
    answers: SimpleQueue[str | None] = SimpleQueue()
    began = []

    def look_up() -> str:
        began.append(1)
        if (answer := answers.get(timeout=30)) is None:
            raise OSError("no answer")
        return answer

    known = Known(look_up, fresh_s=0)
    assert known.get() is None
    assert known.get(0.01) is None
    answers.put("first")
    assert known.get(30) == "first"
    until(lambda: known.get(30) == "first" and len(began) == 2)
    answers.put(None)
    until(lambda: known.get(30) == "first" and len(began) == 3)
    answers.put("second")
    until(lambda: known.get() == "second")
    answers.put(None)


def test_a_fresh_answer_needs_no_lookup() -> None:
    answers = ["second", "first"]
    known = Known(answers.pop)
    assert [known.get(30) for _ in range(3)] == ["first"] * 3
    assert answers == ["second"]
