"""A client loses its connection before anybody else can take its lock, and no sooner than needed.

Sessions are shorter than syncLimit, so a member's own limit of silence would come too late.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import threading
import time

import pytest

from tests.harness import async_ensemble, network, wire
from tests.harness.admin import ask_all, port_of
from tests.harness.ensemble import wired
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.harness.words import metric, mode
from tests.integration.ensembles.scenes import cases
from zkd.base.jute.protocol import Err

SESSION_MS = 2000
LOCK = wire.create("/lock", b"", wire.OPEN, 1)


class Holder:
    """A client that takes the lock and reads it, as often as real clients ping."""

    def __init__(self, port: int, timeout_ms: int = SESSION_MS, host: str = "127.0.0.1") -> None:
        self.client = wire.Client(port, 30.0, host, timeout_ms=timeout_ms)
        self.client.ask(wire.CREATE, LOCK)
        self.closed = threading.Event()
        self._pause_s = timeout_ms / 3000
        threading.Thread(target=self._hold, daemon=True).start()

    def _hold(self) -> None:
        with contextlib.suppress(OSError, ValueError), self.client:
            while True:
                self.client.socket.settimeout(30.0)
                self.client.call(wire.EXISTS, wire.watched("/lock"))
                self.client.socket.settimeout(self._pause_s)
                with contextlib.suppress(wire.ServerSilent):
                    self.client.next()
        self.closed.set()


def take_the_lock(port: int) -> None:
    def taken() -> bool:
        with contextlib.suppress(OSError), wire.Client(port) as client:
            return client.call(wire.CREATE, LOCK)[0] == 0
        return False

    until(taken)


@pytest.mark.parametrize(
    ("sid", "masters"),
    [(4, False), (4, True), (1, False)],
    ids=["observer", "behind a master", "follower"],
)
def test_a_learner_that_is_cut_off_closes_a_client_before_its_lock_is_free(
    sid: int, masters: bool
) -> None:
    settings = {"observerMasterPort": free_port()} if masters else {}
    with wired(int(sid == 4), (sid,), syncLimit=100, **settings) as (ensemble, lines):
        holder = Holder(ensemble.servers[sid].port)
        for line in lines.values():
            line.cut()
        take_the_lock(ensemble.servers[3].port)
        assert holder.closed.is_set()
        assert metric(ensemble.servers[sid].port, "zkd_connections_unconfirmed_total") == 1


@pytest.mark.parametrize("sid", [3, 4], ids=["its own client", "its observer's"])
def test_a_leader_that_was_replaced_confirms_no_session(sid: int) -> None:
    with wired(1, (1, 2, 3), syncLimit=100, **{"heartbeat.timeout": 0}) as (ensemble, lines):
        port = ensemble.servers[sid].port
        holder = Holder(port)
        lines[3].cut(callers_notice=True)
        take_the_lock(ensemble.servers[1].port)
        assert holder.closed.is_set()
        assert mode(ensemble.servers[3].port) == "leader", "as far as it knows"
        had = holder.client.session
        with pytest.raises(wire.ServerSilent):
            wire.Client(port, 1.0, session=had.session, password=had.password)


@pytest.mark.needs("namespaces")
@cases("ZAA", "AAZ", "AAAZ", "AAAZ behind a master", "AAZZ behind a master")
def test_leases_hold_beside_apache_zookeeper(kinds: str) -> None:
    """The last member of zkd keeps its client for two timeouts, and is cut off then."""
    kinds, _, master = kinds.partition(" ")
    sid = kinds.rindex("Z") + 1
    settings = {"syncLimit": "12"} | ({"observerMasterPort": "2191"} if master else {})

    def see(members: async_ensemble.AsyncEnsemble, net: network.Network) -> None:
        host, port = members.address(sid)
        with members.awake():
            holder = Holder(port, 3000, host)
            assert not holder.closed.wait(6.0)
            with wire.Client(port, 10.0, host) as client:
                had = client.session
        with wire.Client(port, 10.0, host, session=had.session, password=had.password) as client:
            assert client.session.session == had.session
        net.part([sid])
        assert holder.closed.wait(3.0), "within its timeout, which is half of syncLimit"

    async def work(net: network.Network) -> None:
        observers = [4] if len(kinds) == 4 else []
        made = async_ensemble.AsyncEnsemble(
            kinds, observers=observers, settings=settings, hosts=net
        )
        async with made as members:
            await members.start_led_by(3)
            await asyncio.to_thread(see, members, net)

    with network.Network(len(kinds)) as net, net.inside():
        asyncio.run(work(net))


def test_a_member_without_a_leader_does_not_restart_the_timer_of_a_lock_holder() -> None:
    """It may freeze after any reply, and the client then waits for 2/3 of its timeout."""
    with wired(far=(1,), syncLimit=100, **{"election.wait": "25s"}) as (ensemble, lines):
        port = ensemble.servers[1].port
        with wire.Client(port, timeout_ms=4000) as holder:
            holder.ask(wire.CREATE, LOCK)
            for line in lines.values():
                line.cut(callers_notice=True)
            cut = asked = time.monotonic()
            with contextlib.suppress(ConnectionError):
                while True:
                    now = time.monotonic()
                    holder.ask(wire.EXISTS, wire.watched("/lock"))
                    asked = now
            assert asked - cut < 4 / 3 + 0.1


def test_a_client_is_closed_in_time_while_the_peer_process_hangs() -> None:
    with wired(syncLimit=100) as (ensemble, _):
        holder = Holder(ensemble.servers[1].port)
        with still(ensemble.servers[1], "peer"):
            take_the_lock(ensemble.servers[3].port)
            assert holder.closed.is_set()


@pytest.mark.parametrize("direction", ["to the observer", "from the observer", "from a master"])
def test_a_session_lives_behind_a_saturated_line(direction: str) -> None:
    """Each write takes longer than syncLimit and than the session's timeout to pass."""
    settings: dict[str, object] = {
        "syncLimit": 15,
        "admin.enableServer": "true",
        "admin.serverPort": 0,
    }
    if direction == "from a master":
        settings["observerMasterPort"] = free_port()
    with wired(1, (4,), **settings) as (ensemble, lines):
        observer, leader = ensemble.servers[4], ensemble.servers[3]
        holder = Holder(observer.port, 3000)
        upwards = direction == "from the observer"
        writer = wire.Client((observer if upwards else leader).port, 30.0, timeout_ms=30000)
        for line in lines.values():
            line.bytes_per_s = 250_000
        for n in range(2 if upwards else 3):
            writer.begin(wire.CREATE, wire.create(f"/{n}", bytes(1_000_000), wire.OPEN, 0))
        if not upwards:
            until(lambda: ask_all(port_of(observer), "/readyz").status == 503)
            assert re.search(r"\d s\b", ask_all(port_of(observer), "/readyz").json["checks"]["lag"])
            assert metric(observer.port, "zkd_replication_lag_seconds") >= 3
        if direction == "to the observer":
            assert metric(leader.port, "4_zkd_follower_lag_txns") >= 1
        until(lambda: metric(observer.port, "approximate_data_size") > (2 if upwards else 3) * 1e6)
        writer.drop()
        assert not holder.closed.is_set()
        with wire.Client(leader.port) as other:
            assert other.call(wire.CREATE, LOCK)[0] == Err.NODE_EXISTS
        assert observer.log.read_text().count("member.serving") == 1
        until(lambda: ask_all(port_of(observer), "/readyz").status == 200)


def test_a_connect_request_that_was_given_up_does_not_take_the_session() -> None:
    with wired() as (ensemble, _):
        first, second = ensemble.servers[1], ensemble.servers[2]
        with wire.Client(second.port, timeout_ms=30000) as client:
            had = client.session
        again = {"session": had.session, "password": had.password, "timeout_ms": 30000}
        for paused in ("frontend", "peer"):
            with still(first, *(name for name in first.pids() if name.startswith(paused))):
                with pytest.raises(wire.ServerSilent):
                    wire.Client(first.port, 0.3, **again)
                client = wire.Client(second.port, **again)
            with client, wire.Client(first.port) as later:
                later.ask(wire.SYNC, wire.text("/"))
                assert (
                    client.call(wire.CREATE, wire.create(f"/{paused}", b"", wire.OPEN, 0))[0] == 0
                )


def test_a_connect_request_is_dropped_if_its_client_leaves_as_the_leader_confirms() -> None:
    """The front-end finds the confirmation first, and the end of the connection behind it."""
    with wired(**{"heartbeat.timeout": 0}) as (ensemble, _):
        first, second, leader = ensemble.servers.values()
        with wire.Client(second.port, timeout_ms=30000) as client:
            had = client.session
        again = {"session": had.session, "password": had.password, "timeout_ms": 30000}
        abandoned = wire.Wire(first.port)
        with contextlib.ExitStack() as paused:
            with still(leader, "peer"):
                abandoned.send(wire.connect_request(**again))
                until(abandoned.is_read)
                assert mode(first.port) == "follower"  # the front-end has asked by now
                paused.enter_context(still(first, "frontend 1"))
            client = wire.Client(second.port, **again)
            client.ask(wire.CREATE, wire.create("/meanwhile", b"", wire.OPEN, 0))
            abandoned.drop()
        with client, wire.Client(first.port) as later:
            later.ask(wire.SYNC, wire.text("/"))
            client.ask(wire.CREATE, wire.create("/later", b"", wire.OPEN, 0))


def test_members_count_all_sessions_and_keep_local_ones_over_an_election() -> None:
    settings = {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
    with wired(**settings, **{"election.wait": 0}) as (ensemble, _):
        ports = [ensemble.servers[sid].port for sid in (1, 2, 3)]
        owner, local = (wire.Client(ports[0], timeout_ms=30000) for _ in range(2))
        with owner, local:
            owner.ask(wire.CREATE, LOCK)
            until(lambda: [metric(port, "global_sessions") for port in ports] == [1, 1, 1])
            ensemble.kill(3)
            local.wait_closed()
        had = local.session

        def back() -> wire.Client | None:
            with contextlib.suppress(OSError):
                return wire.Client(ports[0], session=had.session, password=had.password)
            return None

        with until(back) as client:
            assert client.session.session == had.session


def test_only_a_local_session_that_owns_a_lock_needs_the_leader() -> None:
    settings = {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
    with wired(1, (4,), syncLimit=100, **settings) as (ensemble, lines):
        port = ensemble.servers[4].port
        holder = Holder(port)
        lines[3].cut()
        with wire.Client(port, timeout_ms=SESSION_MS) as reader:
            end = time.monotonic() + SESSION_MS / 1000
            until(lambda: reader.call(wire.PING)[0] == 0 and time.monotonic() > end)
        assert holder.closed.is_set()
