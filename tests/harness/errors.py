"""Assertions on an error's code and on the facts in its message, so that its wording is free."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from zkd.base.errors import OperatorError

_CODE = re.compile(r'(?<![\w.-])code(?:: |=|": ?")([a-z][a-z0-9_]*)')


@contextmanager
def raises(
    code: str, *facts: object, kind: type[Exception] = OperatorError
) -> Iterator[pytest.ExceptionInfo[Any]]:
    """Like `pytest.raises`, for an error of this `kind` and `code` whose text has all `facts`.

    A fact is a path, key, number, command or name, which no rewording would change.
    """
    with pytest.raises(kind) as raised:
        yield raised
    found = getattr(raised.value, "code", "")
    assert found == code, f"the code is {found!r} instead of {code!r}: {raised.value}"
    assert_facts(str(raised.value), *facts)


def assert_facts(text: str, *facts: object) -> None:
    """Assert that `text` has each of `facts`. A number must not be part of a longer number."""
    missing = [fact for fact in facts if not _has(text, fact)]
    assert not missing, f"{missing} missing from: {text}"


def _has(text: str, fact: object) -> bool:
    if isinstance(fact, int):
        return re.search(rf"(?<!\d){fact}(?!\d)", text) is not None
    return str(fact) in text


def codes_in(text: str) -> list[str]:
    """Return the codes in a command's output or in a server's log, as text or JSON, in order."""
    return _CODE.findall(text)
