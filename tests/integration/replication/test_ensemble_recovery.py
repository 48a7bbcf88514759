"""Members that come back: by DIFF, TRUNC and SNAP, killed and stopped in the middle of writes."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Callable, Iterator

import pytest

from tests.harness.ensemble import FOUNDING, Ensemble, Writer, wipe
from tests.harness.process_tree import descendants, title
from tests.harness.waiting import until
from tests.harness.words import four_letters


def test_each_server_killed_in_turn_under_load_loses_nothing() -> None:
    with Ensemble(3) as ensemble:
        writer = Writer(ensemble.client())
        for _ in range(2):
            for sid in list(ensemble.servers):
                writer.more()
                ensemble.kill(sid)
                writer.more()
                ensemble.servers[sid].start()
                ensemble.all_serve()
        ensemble.alike(writer.stop())


def snapshot_child(peer: int) -> int | None:
    """The process in which a peer sends or receives a snapshot."""
    return next((pid for pid in descendants(peer) if "snapshot_child" in title(pid)), None)


@pytest.fixture
def made() -> Iterator[Callable[..., Ensemble]]:
    """Makes an ensemble of which nothing runs yet."""
    with contextlib.ExitStack() as stack:

        def make(*members: int, **settings: object) -> Ensemble:
            ensemble = Ensemble(*members, **settings)
            stack.push(ensemble)
            return ensemble

        yield make


def test_storage_dies_while_a_snapshot_is_received(
    made: Callable[..., Ensemble], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer goes on: another life of it would cost an election more."""
    ensemble = made(2, 1, forceSnapshotSync="true", initLimit=100, syncLimit=100)
    ensemble.start(1, 2)
    monkeypatch.setenv("ZKD_FAILPOINTS", "generation.written=sleep:3")  # the child lives so long
    learner = ensemble.servers[3]
    with learner.beginning():
        peer: int = until(lambda: learner.pids().get("peer"))
        os.kill(until(lambda: snapshot_child(peer)), signal.SIGSTOP)
        learner.kill("storage")
    ensemble.all_serve()
    assert learner.pids()["peer"] == peer


def test_a_member_keeps_what_a_majority_of_empty_servers_lacks(
    made: Callable[..., Ensemble],
) -> None:
    """Of two members one has lost its files, and the third has never had any. An operator has
    ordered them to found an ensemble."""
    ensemble = made(3, **FOUNDING)
    ensemble.start(2, 3)
    ensemble.client(2, 3).create("/lost")
    ensemble.kill(2)
    ensemble.kill(3)
    wipe(ensemble.servers[2], 2)
    ensemble.start(1, 2)
    ensemble.all_serve()
    ensemble.start(3)
    until(lambda: "Code: other_ensemble" in four_letters(ensemble.servers[3].port, "srvr"))
    for sid in (1, 2):
        ensemble.kill(sid)
        wipe(ensemble.servers[sid], sid)
    first = ensemble.servers[1]
    before = len(first.log.read_text())
    ensemble.start(1)  # two empty servers that have not heard of server 3 would elect each other
    until(lambda: "election.connected sid=3" in first.log.read_text()[before:])
    ensemble.start(2)
    ensemble.client(3).create("/w")
    assert "/lost" in ensemble.alike(set())
