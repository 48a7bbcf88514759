"""A running ensemble is changed by `reconfig`, as Apache ZooKeeper's clients ask for it."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import (
    BadArgumentsError,
    BadVersionError,
    ConnectionLoss,
    NewConfigNoQuorumError,
    NoAuthError,
)

from tests.harness import apache, wire
from tests.harness.certificates import Authority
from tests.harness.ensemble import Ensemble, Writer, lines
from tests.harness.servers import free_port
from tests.harness.trees import CONFIG
from tests.harness.waiting import WITHIN_S, until
from tests.harness.words import four_letters, mode
from tests.integration.ensembles.changing import SUPER, Changing, Growing
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees


def members(client: KazooClient) -> dict[int, str]:
    """The roles in /zookeeper/config, after a sync."""
    client.retry(client.sync, "/")
    found = {}
    for line in client.get(CONFIG)[0].decode().split("\n"):
        key, _, value = line.partition("=")
        if key.startswith("server."):
            found[int(key[7:])] = value.partition(";")[0].rpartition(":")[2]
    return found


@contextlib.contextmanager
def writing(ensemble: Ensemble) -> Iterator[None]:
    """Clients write all the time; every acknowledged write is there at the end."""
    writer = Writer(ensemble.client())
    try:
        writer.more()
        yield
        writer.more()
    finally:
        written = writer.stop()
    client = ensemble.client()
    client.sync("/")
    assert written <= set(client.get_children("/w"))


def test_servers_join_change_their_role_and_leave() -> None:
    with Changing() as ensemble, writing(ensemble):
        client = ensemble.client(auth_data=SUPER)
        seen: list[bytes] = []
        client.DataWatch(CONFIG, lambda data, stat: seen.append(data) or True)
        joining = ensemble.add(4)
        data, stat = client.reconfig(joining=joining, leaving=None, new_members=None)
        assert joining in data.decode().split("\n")
        assert data.endswith(b"\nversion=%x" % stat.mzxid)
        assert stat.version == -1
        assert members(client) == dict.fromkeys((1, 2, 3, 4), "participant")
        until(lambda: seen[-1] == data)
        as_observer = ensemble.line(4, "observer")
        client.reconfig(joining=as_observer, leaving=None, new_members=None)
        assert members(client)[4] == "observer"
        ensemble.all_serve()
        until(lambda: ensemble.modes()[4] == "observer")
        client.reconfig(joining=None, leaving="4", new_members=None)
        assert members(client) == dict.fromkeys((1, 2, 3), "participant")


def test_the_leader_leaves_and_another_leads() -> None:
    with Changing() as ensemble, writing(ensemble):
        client = ensemble.client(auth_data=SUPER)
        joining = ensemble.add(4)
        leader = ensemble.leader()
        with contextlib.suppress(ConnectionLoss):  # the leader ends its role as it commits this
            client.reconfig(joining=joining, leaving=str(leader), new_members=None)
        until(lambda: "leader" in {m for sid, m in ensemble.modes().items() if sid != leader})
        ensemble.servers[leader].stop()
        assert leader not in members(client)


def test_from_one_server_to_three_and_back() -> None:
    with Changing(1, standaloneEnabled="false") as ensemble, writing(ensemble):
        client = ensemble.client(auth_data=SUPER)
        for sid in (2, 3):
            client.reconfig(joining=ensemble.add(sid), leaving=None, new_members=None)
        assert set(members(client)) == {1, 2, 3}
        ensemble.all_serve()
        ensemble.kill(1)  # two of three go on
        until(lambda: "leader" in ensemble.modes().values())
        ensemble.servers[1].start()
        ensemble.all_serve()
        with contextlib.suppress(
            ConnectionLoss
        ):  # server 3 led, and the client was connected to it
            client.reconfig(joining=None, leaving="2,3", new_members=None)
        for sid in (2, 3):
            ensemble.servers[sid].stop()
        assert set(members(ensemble.client(1))) == {1}


def test_all_members_begin_again_with_the_last_configuration() -> None:
    with Changing() as ensemble:
        client = ensemble.client(auth_data=SUPER)
        client.reconfig(joining=ensemble.add(4), leaving="1", new_members=None)
        client.stop()
        ensemble.servers[1].stop()
        for sid in (2, 3, 4):
            ensemble.servers[sid].stop()
        ensemble.start(2, 3, 4)
        ensemble.all_serve()
        assert set(members(ensemble.client(2))) == {2, 3, 4}


@pytest.mark.needs("apache")
def test_apaches_shell_changes_the_members() -> None:
    with Changing() as ensemble:
        line = ensemble.add(4)
        typed = f"addauth digest super:test\nreconfig -add {line}\nreconfig -remove 4\n"
        typed += "reconfig -remove 1,2\nquit\n"  # this one is refused
        _, printed, errors = apache.shell(ensemble.servers[1], stdin=typed)
        assert printed.count("Committed new configuration") == 2
        assert line in printed.split("\n")
        assert "Arguments are not valid" in printed + errors
        assert set(members(ensemble.client(2))) == {1, 2, 3}


def test_a_server_gets_other_ports_and_keeps_its_processes_and_clients() -> None:
    with Changing() as ensemble, socket.create_server(("127.0.0.1", 0)) as taken:
        server, new = ensemble.servers[1], free_port()
        client = ensemble.client(2, auth_data=SUPER)
        pids, ports = server.pids(), ensemble.lines[1].partition(":")[2]

        def change(line: str, event: str) -> None:
            count = server.log.read_text().count(event)
            client.retry(client.reconfig, f"server.1={line}", None, None)
            until(lambda: server.log.read_text().count(event) > count)
            ensemble.serving(2, 3)
            assert connected.call(wire.SYNC, wire.text("/"))[0] == 0

        with wire.Client(server.port) as connected:
            change(f"127.0.0.1:{ports};127.0.0.1:{taken.getsockname()[1]}", "client_port.unchanged")
            assert answers(server.port)
            for host in ("127.0.0.1", "localhost"):
                change(f"{host}:{ports};{host}:{new}", "client_port.changed")
                until(lambda: answers(new) and not listens(server.port))
            assert f"clientPort={new}\n" in four_letters(new, "conf")
            election = free_port()
            change(f"127.0.0.1:{free_port()}:{election};127.0.0.1:{new}", "client_port.changed")
            until(lambda: listens(election) and not listens(int(ports.split(":")[1])))
        assert server.pids() == pids
        server.kill("frontend 1")
        until(lambda: answers(new))
        ensemble.servers[1].stop()  # its own settings still name the old port
        ensemble.servers[1].start()
        until(lambda: answers(new))


@pytest.mark.parametrize("keys", [{}, {"region.east": "1,2,3"}], ids=["plain", "in a region"])
def test_all_members_get_other_ports_between_servers_and_elect_there(keys: dict[str, str]) -> None:
    with Changing(**keys) as ensemble, writing(ensemble):
        client = ensemble.client(auth_data=SUPER)
        pids = [server.pids() for server in ensemble.servers.values()]
        old = [int(port) for line in ensemble.lines.values() for port in line.split(":")[1:3]]
        ensemble.lines = lines((1, 2, 3))
        with contextlib.suppress(ConnectionLoss):  # the leader ends its role as it commits this
            client.reconfig(None, None, ",".join(map(ensemble.line, ensemble.lines)))
        until(lambda: not any(map(listens, old)))
        ensemble.all_serve()
        assert [server.pids() for server in ensemble.servers.values()] == pids
        leader = ensemble.leader()
        ensemble.kill(leader)
        ensemble.start(leader)
        ensemble.all_serve()


def test_a_member_that_has_missed_a_reconfig_forms_a_majority_with_a_new_member() -> None:
    with Changing() as ensemble:
        ensemble.servers[3].stop()
        joining = f"{ensemble.add(4)},{ensemble.add(5)}"
        client = ensemble.client(4, auth_data=SUPER)
        with contextlib.suppress(ConnectionLoss):
            client.reconfig(joining, "1,2", None)
        until(lambda: ensemble.leader() in (4, 5))
        for sid in (1, 2, 5):
            ensemble.servers[sid].stop()
        ensemble.start(3)
        ensemble.all_serve()
        assert set(members(ensemble.client(3))) == {3, 4, 5}


def test_a_running_member_gets_its_first_tls_port(tmp_path: Path) -> None:
    ca, secure = Authority(tmp_path), free_port()
    keys = {"ssl.keyStore.location": ca.issue("server"), "ssl.trustStore.location": ca.trusted}
    with Changing(2, started=False, **keys, **{"ssl.clientAuth": "none"}) as ensemble:
        plain = {sid: free_port() for sid in (1, 2)}
        ensemble.lines[2] += f";127.0.0.1:{plain[2]};127.0.0.1:{free_port()}"
        for sid, port in plain.items():
            ensemble.put(sid, clientPort=port, frontends=2)
        ensemble.start()
        ensemble.all_serve()
        server = ensemble.servers[1]
        pids, client = server.pids(), ensemble.client(1, auth_data=SUPER)
        client.reconfig(f"{ensemble.line(1)};127.0.0.1:{secure}", None, None)
        until(lambda: listens(secure))
        context = ssl.create_default_context(cafile=ca.trusted)
        for _ in range(10):  # both front-ends
            connection = socket.create_connection(("127.0.0.1", secure), WITHIN_S)
            with context.wrap_socket(connection, server_hostname="localhost") as tls:
                tls.sendall(b"srvr")
                assert tls.recv(100).startswith(b"Zookeeper version")
            assert answers(server.port)
        assert server.pids() == pids


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def answers(port: int) -> bool:
    """Whether a server that is in its ensemble has this client port."""
    with contextlib.suppress(OSError):
        return mode(port) in ("leader", "follower")
    return False


def test_what_cannot_be_done_is_refused_and_changes_nothing() -> None:
    with Changing() as ensemble:
        client = ensemble.client(auth_data=SUPER)
        before = client.get(CONFIG)[0]
        version = int(before.rpartition(b"=")[2], 16)
        absent = "server.9=127.0.0.1:1:2:participant;127.0.0.1:3"
        wanted = {
            NoAuthError: (ensemble.client(), absent, None, None, -1),
            BadVersionError: (client, absent, None, None, version + 1),
            BadArgumentsError: (client, None, "2,3", None, -1),
            NewConfigNoQuorumError: (
                client,
                None,
                None,
                f"{absent},{absent.replace('9=', '8=').replace(':1', ':4')}",
                -1,
            ),
        }
        for error, (who, joining, leaving, whole, expected) in wanted.items():
            with pytest.raises(error):
                who.reconfig(joining, leaving, whole, from_config=expected)
        with pytest.raises(BadArgumentsError):
            client.reconfig("some thing", None, None)
        assert client.get(CONFIG)[0] == before


@cases("ZAZA", "AZAZ", "AAAA")
async def test_apaches_shell_changes_mixed_ensembles(kinds: str) -> None:
    """Typed at a follower of either kind, under a leader of either kind."""
    async with Growing(kinds) as members:
        leader = await members.begin()

        async def typed(at: int, *lines: str) -> str:
            """What the shell prints; each line is a change that is made."""
            text = "\n".join(("addauth digest super:test", *lines, "quit\n"))
            server = members.servers[at]
            _, printed, errors = await asyncio.to_thread(apache.shell, server, stdin=text)
            assert printed.count("Committed new configuration") == len(lines), printed + errors
            return printed

        one, other = (sid for sid in (1, 2, 3) if sid != leader)
        as_observer = members.line(4).replace(":participant;", ":observer;")
        printed = await typed(
            one, f"reconfig -add {members.line(4)}", f"reconfig -add {as_observer}"
        )
        assert as_observer in printed.split("\n")
        await members.mode_is(4, "observer")
        assert members.line(4) not in await typed(other, "reconfig -remove 4")
        whole = ",".join(members.lines())
        assert members.line(4) in await typed(other, f"reconfig -members {whole}")
        await members.mode_is(4, "follower")
        await members.serving()
        for sid in members.places:
            found = {line for line in members.shown(sid)[0] if line.startswith("server.")}
            assert found == set(members.lines()), sid


@cases("ZAZA", "ZZAZ", "AZZZ", "AAAA")
async def test_ensembles_with_apache_zookeeper_change_as_well(kinds: str) -> None:
    """Under a leader of either kind a server joins, and the leader leaves."""
    async with Growing(kinds) as members:
        leader = await members.begin()

        def shown(sid: int) -> set[str]:
            return {line for line in members.shown(sid)[0] if line.startswith("server.")}

        await members.change(members.line(4), None, 1, 2, 3)
        await members.serving()
        for sid in members.places:
            assert shown(sid) == set(members.lines()), sid
        rest = [sid for sid in members.places if sid != leader]
        await members.change(None, str(leader), *rest)
        await members.leader(*rest)
        await members.stop(leader)
        await members.serving(*rest)
        async with clients(members, at=rest) as load:
            await load.served()
            await load.come_to_rest()
            await same_trees(members, *rest)
        for sid in rest:
            assert shown(sid) == {members.line(other) for other in rest}, sid


@pytest.mark.parametrize("size", [3, 5])
async def test_an_ensemble_of_one_grows_and_shrinks_again(size: int) -> None:
    """Under load: what its clients see is checked from the first to the last member."""
    async with Growing("Z" * size) as members:
        members.known = 1
        await members.start(1)
        async with clients(members, at=[1]) as load:
            for sid in range(2, size + 1):
                members.known = sid
                await members.start(sid)
                await members.change(members.line(sid), None, 1)
                load.note(f"{sid} has joined")
                await load.served()
            for sid in range(size, 1, -1):
                await members.change(None, str(sid), 1)
                load.note(f"{sid} has left")
                await members.stop(sid)
                await load.served()
            await load.come_to_rest()
        lines = [line for line in members.shown(1)[0] if line.startswith("server.")]
        assert lines == [members.line(1)]
