"""An ensemble offers Keeper's operations only while every voter has the key."""

from __future__ import annotations

import pytest

from tests.harness import wire
from tests.harness.ensemble import APACHE, FOUNDING, ZKD, Ensemble
from tests.harness.trees import CONFIG, read_tree
from tests.harness.waiting import until
from tests.integration.clickhouse import keeper
from tests.integration.clickhouse.keeper import CREATE_IF_NOT_EXISTS, ON, REMOVE_RECURSIVE


@pytest.mark.needs("git")
@pytest.mark.parametrize(
    "other",
    [
        pytest.param("without the key", marks=pytest.mark.suite("ensembles")),
        pytest.param("Apache ZooKeeper", marks=pytest.mark.needs("apache")),
    ],
)
def test_one_voter_without_the_operations_ends_the_offer(other):
    with Ensemble("ZZZ", observers=1, **ON) as members:
        replaced = min({1, 2, 3} - {members.leader()})
        ports = [server.port for sid, server in members.servers.items() if sid != replaced]
        relying = [keeper.offered(port) for port in ports]
        plain = keeper.Client(ports[0])
        plain.make("/a", "/a/b", "/kept")
        assert relying[-1].do(REMOVE_RECURSIVE, wire.versioned("/a", 2)) == ()
        assert relying[-1].do(CREATE_IF_NOT_EXISTS, keeper.create("/kept")) == ("/kept",)

        members.settings = {}
        server = members.put(replaced, APACHE if other == "Apache ZooKeeper" else ZKD)
        server.start()
        members.serving(replaced)
        for client in relying:
            assert client.receive() is None
        assert [keeper.is_offered(port) for port in (*ports, server.port)] == [False] * 4
        assert plain.has("/kept"), "a client that has not read the flags stays connected"
        assert f"offered=false lacking={replaced}" in members.servers[4].log.read_text()
        assert read_tree(server.address, CONFIG) == read_tree(("127.0.0.1", ports[0]), CONFIG)

        members.put(replaced, ZKD, **ON).start()
        until(lambda: all(map(keeper.is_offered, ports)))


@pytest.mark.needs("apache")
def test_an_observer_of_apache_zookeeper_applies_the_transactions():
    with Ensemble("ZZ", observers=1, started=False, **ON) as members:
        observer = members.put(3, APACHE)
        members.start()
        members.all_serve()
        client = keeper.offered(members.servers[1].port)
        creates = [
            (CREATE_IF_NOT_EXISTS, keeper.create(path)) for path in ("/a", "/a", "/a/b", "/c")
        ]
        absent = (keeper.CHECK_NOT_EXISTS, wire.versioned("/no/parent", -1))
        removal = (REMOVE_RECURSIVE, wire.versioned("/a", 2))
        for parts in ([absent, *creates], [removal, (wire.CHECK, absent[1])], [removal, removal]):
            client.ask(wire.MULTI, wire.multi(parts))
        tree = read_tree(observer.address, CONFIG)
        assert set(tree["/"].children) == {"c", "zookeeper"}
        assert tree == read_tree(members.servers[1].address, CONFIG)


def test_the_promotion_of_an_observer_disconnects_nobody():
    with Ensemble("ZZ", observers=2, reconfigEnabled=True, skipACL="yes", **ON) as members:
        promoted, other = members.servers[3], members.servers[4]
        client = keeper.offered(other.port)
        line = members.lines[3].replace("observer", "participant")
        members.client(1).reconfig(f"server.3={line};{promoted.hosts}", None, None)
        until(lambda: "election.connected sid=3" in other.log.read_text())
        assert client.is_offered()
        assert "client.refused" not in other.log.read_text()


def test_nothing_is_offered_before_every_voter_has_been_heard():
    with Ensemble("ZZZ", started=False, localSessionsEnabled=True, **FOUNDING, **ON) as members:
        members.start(1, 2)
        members.all_serve()
        first = members.servers[1]
        assert keeper.is_offered(first.port) is False
        members.start(3)
        client = keeper.offered(first.port)
        ephemeral = keeper.create("/e", wire.EPHEMERAL)
        assert client.do(CREATE_IF_NOT_EXISTS, ephemeral) == -1, "ClickHouse does not know -120"
        members.kill(3)
        first.kill("frontend 1")
        until(lambda: keeper.is_offered(first.port))
