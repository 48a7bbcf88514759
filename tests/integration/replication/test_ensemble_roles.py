"""Roles beyond voting, and members that stand still or cannot write."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from kazoo.exceptions import NoAuthError
from kazoo.security import make_digest_acl

from tests.harness import wire
from tests.harness.ensemble import Ensemble, Writer, lines, member
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until


@pytest.fixture(scope="module")
def three() -> Iterator[Ensemble]:
    """Voters, who all serve at the end of each test."""
    with Ensemble(3) as ensemble:
        yield ensemble


@pytest.fixture(scope="module")
def eager() -> Iterator[Ensemble]:
    """The same, whose followers look at ACLs themselves."""
    with Ensemble(3, enableEagerACLCheck="true") as ensemble:
        yield ensemble


@pytest.mark.parametrize("syncs", ["true", "false"])
def test_an_observer_reads_writes_and_counts_for_nothing(syncs: str) -> None:
    """Also one that does not wait for its disk."""
    with Ensemble(3, observers=1, syncEnabled=syncs) as ensemble:
        until(lambda: ensemble.modes().get(4) == "observer")
        client = ensemble.client(4)
        client.create("/a", b"1")
        client.create("/mine", b"", ephemeral=True)
        writer = Writer(ensemble.client(4))
        writer.more()
        ensemble.kill(4)
        other = ensemble.client(1)
        other.create("/b")
        ensemble.servers[4].start()
        ensemble.all_serve()
        writer.more()
        ensemble.alike(writer.stop())
        leader = ensemble.leader()
        for sid in {1, 2, 3} - {leader}:
            ensemble.kill(sid)
        until(lambda: "leader" not in ensemble.modes().values())


def test_observers_of_a_follower() -> None:
    """They connect to any of the voters but the leader, which has no such port."""
    with Ensemble(3, observers=1, observerMasterPort=free_port()) as ensemble:
        client = ensemble.client(4)
        client.create("/a", b"1")
        client.create("/mine", b"", ephemeral=True)
        client.sync("/")
        assert ensemble.client(1).get("/a")[0] == b"1"
        moved = wire.Client(ensemble.servers[4].port)
        again = wire.Client(
            ensemble.servers[1].port,
            session=moved.session.session,
            password=moved.session.password,
        )
        assert again.session.session == moved.session.session
        moved.drop()
        again.close()


def test_a_leader_that_shall_not_serve_leads() -> None:
    with Ensemble(3, ready=False, leaderServes="no") as ensemble:

        def settled() -> dict[int, str]:
            modes = ensemble.modes()
            return modes if sorted(modes.values()) == ["", "follower", "follower"] else {}

        (leader,) = (sid for sid, mode in until(settled).items() if not mode)
        followers = set(ensemble.servers) - {leader}
        client = ensemble.client(*followers)
        client.create("/a")
        refused = wire.Wire(ensemble.servers[leader].port)
        refused.send(wire.connect_request())
        assert refused.wait_closed() == b""
        refused.drop()


@pytest.mark.parametrize(("members", "zxids"), [("eager", 1), ("three", 2)])
def test_a_follower_refuses_what_the_acls_forbid_in_its_turn(
    members: str, zxids: int, request: pytest.FixtureRequest
) -> None:
    """`enableEagerACLCheck`: the leader does not hear of it, so no zxid is used."""
    ensemble = request.getfixturevalue(members)
    client = ensemble.client(min(set(ensemble.servers) - {ensemble.leader()}))
    client.create("/locked", acl=[make_digest_acl("bob", "secret", all=True)])
    before = client.create_async("/before", include_data=True)
    refused = client.set_async("/locked", b"")
    after = client.create_async("/after", include_data=True)
    with pytest.raises(NoAuthError):
        refused.get(timeout=30)
    used = after.get(timeout=30)[1].czxid - before.get(timeout=30)[1].czxid
    assert used == zxids
    client.add_auth("digest", "bob:secret")
    client.delete("/locked")


def test_what_a_follower_refuses_waits_for_what_is_logged_and_not_committed(
    eager: Ensemble,
) -> None:
    client = eager.client(min(set(eager.servers) - {eager.leader()}))
    client.create("/locked", acl=[make_digest_acl("bob", "secret", all=True)])
    asked = [(client.create_async(f"/n{i}"), client.set_async("/locked", b"")) for i in range(1000)]
    for i, (made, refused) in enumerate(asked):
        assert made.get(timeout=30) == f"/n{i}"
        with pytest.raises(NoAuthError):
            refused.get(timeout=30)


def test_a_leader_that_stands_still_is_replaced_and_its_clients_go_on(
    three: Ensemble,
) -> None:
    leader = three.leader()
    stale = wire.Client(three.servers[leader].port)
    writer = Writer(three.client(*(set(three.servers) - {leader})))
    writer.more()
    with still(three.servers[leader]):
        writer.more()
    written = len(writer.done)
    with stale:
        stale.ask(wire.SYNC, wire.text("/"))
        assert len(stale.ask(wire.GET_CHILDREN, wire.watched("/w")).strings()) >= written
    three.alike(writer.stop())


@pytest.mark.parametrize("process", ["storage", "peer", "frontend 1"])
@pytest.mark.parametrize("leads", [True, False])
def test_a_member_lives_through_the_death_of_one_of_its_processes(
    three: Ensemble, process: str, leads: bool
) -> None:
    leader = three.leader()
    victim = leader if leads else leader % 3 + 1
    writer = Writer(three.client())
    for _ in range(3):
        writer.more()
        three.servers[victim].kill(process)
        writer.more()
        until(lambda: process in three.servers[victim].pids())
        three.all_serve()
    three.alike(writer.stop())


def test_the_ids_of_an_ensemble_may_begin_with_0() -> None:
    """Hand-made ones do, also with TTL znodes. A session's id begins with that of its server."""
    ensemble = Ensemble(voters=0)
    ensemble.lines = lines((0, 1, 2))
    extended = {"extendedTypesEnabled": "true"}
    ensemble.servers = {sid: member(sid, ensemble.lines, extended) for sid in ensemble.lines}
    with ensemble:
        for sid in ensemble.servers:
            client = ensemble.client(sid)
            client.create(f"/of-{sid}")
            assert client.client_id[0] >> 56 == sid
