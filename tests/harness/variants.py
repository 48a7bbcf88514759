"""Parameters of tests that `make test` leaves to a suite, because they repeat a scene."""

from __future__ import annotations

import pytest


def slow(*values: object, id: str | None = None, suite: str = "repetitions") -> object:
    """Return one set of parameters that only `suite` runs."""
    return pytest.param(*values, marks=pytest.mark.slow(suite), id=id)
