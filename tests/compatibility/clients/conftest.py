"""The servers that foreign clients are pointed at.

By default zkd; CLIENT_TESTS_SERVERS=zkd,apache39 runs every test against both, which shows that a
test expects what Apache ZooKeeper does.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient

from tests.compatibility.clients.crowd import SHORT_SESSION_S, WITHIN_S, Connect
from tests.compatibility.conformance import servers
from tests.harness.servers import Server

KINDS = os.environ.get("CLIENT_TESTS_SERVERS", "zkd").split(",")
# The shortest session expires within a test. Half of it is how long the peer may say nothing before
# all clients are closed: the machine may stand still for some seconds.
SETTINGS = {
    "tickTime": "500",
    "minSessionTimeout": str(int(SHORT_SESSION_S * 1000)),
    "znode.container.checkIntervalMs": "500",
}


@pytest.fixture(scope="module", params=KINDS)
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    """One server for a module's tests, which keep to paths of their own."""
    with servers.running(request.param, SETTINGS) as running:
        yield running


@pytest.fixture
def connect(server: Server) -> Iterator[Connect]:
    """Makes started clients, each with a session of its own; they are stopped at the end."""
    made: list[KazooClient] = []

    def make(timeout_s: float = 10.0) -> KazooClient:
        client = KazooClient(server.hosts, timeout=timeout_s)
        client.start(WITHIN_S)
        made.append(client)
        return client

    yield make
    for client in made:
        client.stop()
        client.close()


@pytest.fixture
def path() -> str:
    """A node that nobody else uses; it does not exist."""
    return f"/test-{uuid.uuid4().hex}"
