"""A machine that was copied with its `myid`: two servers of an ensemble say they are number 2."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.harness.ensemble import Ensemble, lines, member
from tests.harness.servers import later_states
from tests.harness.waiting import until
from tests.harness.words import mode
from zkd.server.peer.wire.duplicates import STOOD_S


def names_two(log: Path) -> str:
    """The lines of a server's log about two servers with one number."""
    lines = log.read_text().splitlines()
    return "\n".join(line for line in lines if " election.duplicate_id " in line)


@pytest.mark.parametrize("sid", [2, 3], ids=["follower", "leader"])
def test_a_copied_myid_is_named_by_all_and_harms_nobody(sid: int) -> None:
    """The copy has its own address in its server list. Whichever member it says to be, the true one
    keeps its place and its clients."""
    with Ensemble() as ensemble:
        leader = ensemble.leader()
        client = ensemble.client(sid)
        states = later_states(client)
        client.create("/before")
        time.sleep(STOOD_S)  # a member whose connections are younger may just be starting
        own = ensemble.lines | lines([sid])
        true, other = (f"127.0.0.1:{line[sid].split(':')[2]}" for line in (ensemble.lines, own))
        copied = member(sid, own, {})
        try:
            with copied.beginning():
                pass
            for number, server in ensemble.servers.items():
                seen = other if number == sid else f"kept={true} refused={other}"
                until(lambda log=server.log, seen=seen: seen in names_two(log))
            until(lambda: f"other={true}" in names_two(copied.log))
            assert mode(copied.port) == ""
            assert ensemble.leader() == leader
            client.create("/after")
            assert states == []
        finally:
            copied.close()


@pytest.mark.needs("apache")
def test_a_member_that_is_apache_zookeeper_keeps_its_place() -> None:
    """It drops the warning, which it does not know."""
    with Ensemble("ZAZ") as ensemble:
        role = ensemble.role(2)
        time.sleep(STOOD_S)
        own = ensemble.lines | lines([2])
        copied = member(2, own, {})
        try:
            with copied.beginning():
                pass
            true = f"other=127.0.0.1:{ensemble.lines[2].split(':')[2]}"
            until(lambda: {true} <= set(names_two(copied.log).split()))
            until(lambda: "Got a short response from server" in ensemble.servers[2].log.read_text())
            assert ensemble.role(2) == role
            assert mode(copied.port) == ""
        finally:
            copied.close()
