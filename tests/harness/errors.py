"""Assertions on an error's code and on the facts in its message, so that its wording is free."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from zkd.base.errors import OperatorError

_CODE = re.compile(r'(?<![\w.-])code(?:: |=|": ?")([a-z][a-z0-9_]*)')


@contextmanager
def raises(
    code: str | type[Exception], *facts: object, kind: type[Exception] = OperatorError
) -> Iterator[pytest.ExceptionInfo[Any]]:
    """Like `pytest.raises`, for an error of this `kind` and `code` whose text has all `facts`.

    A fact is a path, key, number, command or name, which no rewording would change. For an
    exception that has no code, such as a parser's ValueError, `code` is its class.
    """
    with pytest.raises(kind if isinstance(code, str) else code) as raised:
        yield raised
    found, text = getattr(raised.value, "code", ""), str(raised.value)
    del raised  # its traceback has this frame, and the cycle would keep files open
    if isinstance(code, str):
        assert found == code, f"the code is {found!r} instead of {code!r}: {text}"
    assert_facts(text, *facts)


def assert_facts(text: str, *facts: object) -> None:
    """Assert that `text` has each of `facts`. A number must not be part of a longer number."""
    missing = [fact for fact in facts if not _has(text, fact)]
    assert not missing, f"{missing} missing from: {text}"


def matches(finding: Any, code: str, *facts: object) -> bool:
    """Return whether a finding or an error has this code, and all `facts` in its three texts."""
    text = "\n".join((finding.where, finding.what, finding.mend))
    return finding.code == code and all(_has(text, fact) for fact in facts)


def _has(text: str, fact: object) -> bool:
    if re.fullmatch(r"0x[0-9a-f]+", str(fact)):
        return re.search(rf"{fact}(?![0-9a-f])", text) is not None
    if re.fullmatch(r"-?[0-9]+", str(fact)):
        return re.search(rf"(?<!\d){fact}(?!\d)", text) is not None
    return str(fact) in text


def codes_in(text: str) -> list[str]:
    """Return the codes in a command's output or in a server's log, as text or JSON, in order."""
    return _CODE.findall(text)


def assert_error(output: str, code: str, *facts: object) -> None:
    """Assert that a command's output has an error with this code, and all `facts`.

    click prints a usage error without a code. Its facts must follow click's own lines, which name
    the command's arguments in any case.
    """
    if code == "usage" and "Usage: " in output:
        output = output.partition("\nError: ")[2]
        assert output, "click has printed no error"
    else:
        assert code in codes_in(output), f"no code {code} in: {output}"
    assert_facts(_CODE.sub("", output), *facts)


def assert_reasons(reasons: Iterable[Any], codes: list[str], *facts: object) -> None:
    """Assert that `reasons` have exactly these codes, and that their texts have all `facts`."""
    found = list(reasons)
    assert [reason.code for reason in found] == codes, found
    assert_facts("\n".join(reason.text for reason in found), *facts)


def assert_fails(result: tuple[int, str], code: str, *facts: object, status: int = 2) -> None:
    """Like `assert_error`, for a command's exit status and output."""
    assert result[0] == status, result
    assert_error(result[1], code, *facts)
