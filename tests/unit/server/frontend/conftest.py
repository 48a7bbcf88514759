"""Front-ends without processes: see one_process.py."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from one_process import InOneProcess


@pytest.fixture
def begin(tmp_path: Path) -> Iterator[Callable[..., InOneProcess]]:
    """Makes a front-end with the settings that are given."""
    begun: list[InOneProcess] = []

    def make(**settings: str) -> InOneProcess:
        begun.append(InOneProcess(tmp_path, **settings))
        return begun[-1]

    yield make
    for one in begun:
        with closing(one):
            one.check()


@pytest.fixture
def front(begin: Callable[..., InOneProcess]) -> InOneProcess:
    """A front-end with default settings."""
    return begin()
