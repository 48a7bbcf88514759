"""Three zkd servers are one service: through all processes, with real clients."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator

import pytest

from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still
from tests.harness.waiting import until
from zkd.base.bus.places import TRANSPORTS


@pytest.fixture(name="ensemble", scope="module", params=TRANSPORTS)
def _ensemble(request: pytest.FixtureRequest) -> Iterator[Ensemble]:
    """For all tests, in their order; the last one leaves two servers down."""
    with Ensemble(3, **{"bus.transport": request.param}) as ensemble:
        yield ensemble


def test_what_one_server_writes_is_read_from_all(ensemble: Ensemble) -> None:
    clients = {sid: ensemble.client(sid) for sid in ensemble.servers}
    for sid, client in clients.items():
        client.create(f"/n{sid}", b"%d" % sid)
    for client in clients.values():
        client.sync("/")
        for sid in ensemble.servers:
            assert client.get(f"/n{sid}")[0] == b"%d" % sid


def test_the_loss_of_the_leader_loses_no_write(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    client = ensemble.client()
    client.create("/kept")
    for i in range(20):
        client.create(f"/kept/{i}")
    ensemble.kill(leader)
    assert ensemble.leader() != leader
    survivor = ensemble.client(*(sid for sid in ensemble.servers if sid != leader))
    assert set(survivor.get_children("/kept")) == {str(i) for i in range(20)}
    survivor.create("/after")
    ensemble.servers[leader].start()
    ensemble.all_serve()
    back = ensemble.client(leader)
    back.sync("/")
    assert back.exists("/after")


def test_a_server_that_stops_as_its_leader_goes_ends_well(ensemble: Ensemble) -> None:
    """It loses that connection while it closes its own ports."""
    leader = ensemble.leader()
    follower = ensemble.servers[1 if leader != 1 else 2]
    before = len(follower.log.read_text())
    with still(follower, "peer"):
        os.kill(follower.pids()["supervisor"], signal.SIGTERM)
        until(lambda: "frontend 1" not in follower.pids())
        ensemble.kill(leader)
    follower.stop()
    assert " ERROR " not in follower.log.read_text()[before:]
