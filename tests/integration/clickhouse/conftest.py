"""Closes the connections of each test."""

import pytest

from tests.integration.clickhouse.keeper import Client


@pytest.fixture(autouse=True)
def _connections():
    yield
    while Client.made:
        Client.made.pop().drop()
