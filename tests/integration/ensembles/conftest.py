"""The network that most tests of this folder need."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.harness.network import Network, missing


@pytest.fixture
def network() -> Iterator[Network]:
    """Three members, each in a network namespace of its own."""
    if reason := missing():
        pytest.skip(reason)
    with Network(3) as network:
        yield network
