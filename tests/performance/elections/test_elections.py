"""A short form of this package's program, and the proof that it finds faults on real servers."""

import pytest

from tests.harness import wire
from tests.harness.servers import folder_for
from tests.performance.elections.crowd import TOP, Shape
from tests.performance.elections.faults import KINDS, Kind
from tests.performance.elections.trial import connect, table, trial

SHAPE = Shape(clients=9, pause_s=0.1)


@pytest.fixture(scope="module")
def running():
    """The long wait keeps a busy machine from closing connections."""
    with (
        folder_for("elections") as directory,
        trial(directory, "zkd", SHAPE, {"election.wait": "15s"}) as running,
    ):
        yield running


@pytest.mark.suite("ensembles")
@pytest.mark.parametrize("name", ["handover", "kill", "remove", "leader-storage", "follower-peer"])
@pytest.mark.needs("java")
def test_clients_of_surviving_servers_notice_nothing(running, name):
    done = running.play(KINDS[name])
    assert not done.faults, "\n".join([*done.details, running.members.tails()])
    assert done.elections >= KINDS[name].of_leader
    assert done.connections == (9 if KINDS[name].target_survives else 6)
    assert done.writes >= 9


@pytest.mark.suite("ensembles")
def test_planted_duplicates_are_found(running):
    async def plant(scene):
        with connect(scene.members, scene.target) as client:
            client.ask(wire.SET_DATA, wire.set_data(f"{TOP}/1", b"", -1))
            client.ask(wire.CREATE, wire.create(f"{TOP}/4/1-", b"", wire.OPEN, wire.SEQUENTIAL))

    assert running.play(Kind("planted", plant)).faults == {"Writes twice": 2}


@pytest.mark.suite("ensembles")
def test_without_the_wait_every_client_notices_a_handover():
    with (
        folder_for("elections") as directory,
        trial(directory, "zkd", SHAPE, {"election.wait": "0"}) as running,
    ):
        done = running.play(KINDS["handover"])
    assert done.faults["Lost connections"] >= done.connections == 9
    assert done.faults["Lost leaderships"] >= done.leaderships > 0
    text = table({"zkd": [("handover", done)], "apache": []})
    assert f"| planned handover | 1 / – | {done.elections} / – | " in text
