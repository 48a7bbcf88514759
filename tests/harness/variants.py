"""Parameters that put one case of a test into a suite."""

from __future__ import annotations

import pytest


def in_suite(suite: str, *values: object, id: str | None = None) -> object:
    """Return one set of parameters that is of the kind of this suite."""
    return pytest.param(*values, marks=pytest.mark.suite(suite), id=id)
