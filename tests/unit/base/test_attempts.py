"""The failures of loops that retry, and what strangers may read of them."""

from __future__ import annotations

import pytest

from tests.harness.errors import assert_facts
from zkd.base.attempts import ERROR_MAX, Attempts, FailingTasks, public


@pytest.mark.parametrize(
    "error",
    [
        "/hidden has the ACL 7",
        "no parent: /a b/c hidden is missing",
        "'hidden' is not a valid path",
        'cannot decode b"hidden"',
        "no answer from https://user:hidden@store",
        "failed\nhidden",
        "x" * ERROR_MAX + "hidden",
    ],
)
def test_an_error_loses_its_paths_and_quotations(error: str) -> None:
    attempts = Attempts()
    attempts.failed(error)
    assert "hidden" not in attempts.after("")


def test_ordinary_words_stay() -> None:
    error = "the leader's snapshot: disk I/O error at 10.0.0.1:2888"
    assert public(error) == error


def test_a_task_is_shown_from_its_second_failure_until_it_succeeds() -> None:
    tasks = FailingTasks()
    tasks.failed("Copying", OSError(5, "first"))
    assert not tasks.sentences()
    tasks.failed("Copying", ValueError("hidden"))
    (sentence,) = tasks.sentences()
    assert_facts(sentence, "Copying", 2, "ValueError")
    assert "hidden" not in sentence
    tasks.clear("Copying")
    assert not tasks.sentences()
