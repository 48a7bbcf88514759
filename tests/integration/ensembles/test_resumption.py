"""Connections outlast the roles of their member, and each write in flight is executed once.

The clients are raw connections: they cannot reconnect unnoticed.
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner

from tests.harness import wire
from tests.harness.admin import ask_all, port_of
from tests.harness.ensemble import FOUNDING, WRITER_PAUSE_S, Ensemble, wired
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.harness.words import four_letters, metric, mode
from tests.integration.ensembles.scenes import cases
from zkd.base.jute.protocol import Err
from zkd.cli.doctor import doctor
from zkd.cli.leader import leader as leader_command
from zkd.ops.client.server_status import inquire
from zkd.storage.treefile.reader import open_tree
from zkd.telemetry.status.reasons import KEPT

PATIENT = {"election.wait": "25s"}
"""A busy machine may take longer than the default."""
RESUMED = "zkd_connections_resumed_total"
RECURSIVE = wire.int_(1)
CREATED = 1


OPENED = []


@pytest.fixture(autouse=True)
def _dropped():
    yield
    while OPENED:
        OPENED.pop().drop()


def connect(port, **options):
    OPENED.append(until(lambda: wire.Client(port, 30.0, **options)))
    return OPENED[-1]


def again(client, port, **options):
    """Another connection with the session of `client`."""
    had = client.session
    return connect(port, session=had.session, password=had.password, **options)


def reply_to(client, xid):
    """The next reply that is no ping's."""
    while (reply := client.next()).xid == wire.PING_XID:
        pass
    assert reply.xid == xid
    return reply


def add(client, parent, flags=wire.SEQUENTIAL):
    return client.begin(wire.CREATE, wire.create(f"{parent}/n", b"", wire.OPEN, flags))


def children(client, parent):
    client.ask(wire.SYNC, wire.text(parent))
    return sorted(client.ask(wire.GET_CHILDREN, wire.watched(parent)).strings())


def names(count):
    return [f"n{number:010}" for number in range(count)]


class Pipeline(threading.Thread):
    """Keeps creates, syncs and reads in flight below a parent of its own, which it watches. It
    pauses between two rounds, except during `goes_on`."""

    def __init__(self, port, parent):
        super().__init__(daemon=True)
        self.client, self.parent = connect(port), parent
        self.client.ask(wire.CREATE, wire.create(parent, b"", wire.OPEN, 0))
        self.client.ask(wire.ADD_WATCH, wire.text(parent) + RECURSIVE)
        self.done, self.wanted, self.ending, self.failure = 0, 0, False, None
        self.start()

    def run(self):
        try:
            while not self.ending:
                self._round()
                if self.done >= self.wanted:
                    time.sleep(WRITER_PAUSE_S)
        except (AssertionError, OSError, wire.ServerSilent) as error:
            self.failure = error

    def _round(self):
        client, parent = self.client, self.parent
        first = add(client, parent)
        sync = client.begin(wire.SYNC, wire.text(parent))
        rest = [add(client, parent) for _ in range(4)]
        read = client.begin(wire.GET_CHILDREN, wire.watched(parent))
        for xid in (first, sync, *rest):
            reply = reply_to(client, xid)
            assert reply.err == 0
            if xid != sync:
                assert wire.Body(reply.body).string() == f"{parent}/n{self.done:010}"
                self.done += 1
        assert len(wire.Body(reply_to(client, read).body).strings()) == self.done

    def goes_on(self):
        self.wanted = self.done + 15
        until(lambda: self.failure or self.done >= self.wanted)
        assert self.failure is None

    def check(self):
        self.ending = True
        self.join()
        assert self.failure is None
        assert children(self.client, self.parent) == names(self.done)
        assert self.client.events == [(CREATED, f"{self.parent}/{n}") for n in names(self.done)]
        self.client.close()


@contextlib.contextmanager
def writing(ports, name):
    """Writers on these ports see no interruption of their order through what happens meanwhile."""
    writers = [Pipeline(port, f"/{name}{port}") for port in ports]

    def go_on():
        for writer in writers:
            writer.goes_on()

    go_on()
    yield go_on
    go_on()
    for writer in writers:
        writer.check()


@pytest.fixture(scope="module")
def members():
    with Ensemble(3, observers=1, frontends=2, **PATIENT) as ensemble:
        yield ensemble


def ports_of(ensemble, *, without=0):
    return [server.port for sid, server in ensemble.servers.items() if sid != without]


def test_connections_outlast_a_killed_leader(members):
    leader = members.leader()
    with writing(ports_of(members, without=leader), "killed"):
        members.kill(leader)
    members.start(leader)
    members.all_serve()


def hand_over(server, to):
    return not CliRunner().invoke(leader_command, ["move", str(to), str(server.data_dir)]).exit_code


def test_connections_outlast_a_move_of_the_leader(members):
    with writing(ports_of(members), "moved") as go_on:
        for _ in range(3):
            before = members.leader()
            until(lambda before=before: hand_over(members.servers[before], before % 3 + 1))
            go_on()


@pytest.mark.parametrize(
    ("role", "process"),
    [
        *(("leader", "peer"), ("leader", "storage"), ("follower", "peer")),
        *(
            ("follower", "storage"),
            ("observer", "peer"),
            ("observer", "storage"),
        ),
    ],
)
def test_connections_outlast_the_restart_of_a_process(members, role, process):
    members.all_serve()
    sid = next(sid for sid, what in members.modes().items() if what == role)
    port = members.servers[sid].port
    resumed = metric(port, RESUMED)
    with writing(ports_of(members), role + process):
        members.servers[sid].kill(process)
        until(lambda: metric(port, RESUMED) > resumed)


@cases("ZAAA")
def test_connections_outlast_roles_under_leaders_of_apache_zookeeper(kinds):
    with Ensemble(kinds, started=False, **FOUNDING) as ensemble:
        ensemble.start(2, 3, 4)
        ensemble.serving(2, 3, 4)
        server = ensemble.servers[1]
        server.configure(PATIENT)
        ensemble.start(1)
        ensemble.serving(1)
        with writing([server.port], "apache") as go_on:
            for _ in range(2):  # the same epoch
                resumed = metric(server.port, RESUMED)
                os.kill(server.pids()["peer"], signal.SIGKILL)
                until(lambda before=resumed: metric(server.port, RESUMED) > before)
                go_on()
            ensemble.kill(next(sid for sid in (2, 3, 4) if ensemble.role(sid) == "leader"))


def test_writes_in_flight_on_a_broken_link_are_answered_or_sent_again():
    with wired(far=(1,), **PATIENT) as (ensemble, lines):
        client, other = connect(ensemble.servers[1].port), connect(ensemble.servers[3].port)
        client.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
        other.ask(wire.SYNC, wire.text("/"))
        lines[3].answers = False
        executed = [add(client, "/a"), client.begin(wire.SYNC, wire.text("/")), add(client, "/a")]
        refused = client.begin(wire.DELETE, wire.versioned("/a", -1))
        large = wire.set_data("/a", bytes(100_000), 0)
        executed_too = client.begin(wire.MULTI, wire.multi([(wire.SET_DATA, large)]))
        until(lambda: other.ask(wire.EXISTS, wire.watched("/a")).stat().version == 1)
        lines[3].cut()
        lost = [add(client, "/a"), add(client, "/a")]
        until(client.is_read)
        lines[3].heal()
        assert [reply_to(client, xid).err for xid in executed] == [0, 0, 0]
        assert reply_to(client, refused).err == Err.NOT_EMPTY
        assert wire.Body(reply_to(client, executed_too).body).multi_stats()[0][0].version == 1
        assert [reply_to(client, xid).err for xid in lost] == [0, 0]
        assert children(other, "/a") == names(4)


@pytest.mark.parametrize("limit", [1000, 4])
def test_the_writes_of_a_client_that_has_moved_are_not_sent_again(limit):
    """Beyond the limit its connection is not read, and so its end is not read either."""
    with wired(far=(1,), globalOutstandingLimit=limit, **PATIENT) as (ensemble, lines):
        port = ensemble.servers[1].port
        client, bystander = connect(port), connect(port)
        client.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
        lines[3].cut()
        client.send(
            *[wire.request(n, wire.SET_DATA, wire.set_data("/a", b"old", -1)) for n in range(2, 10)]
        )
        until(client.is_read)
        client.drop()
        moved = again(client, ensemble.servers[2].port)
        moved.ask(wire.SET_DATA, wire.set_data("/a", b"new", -1))
        lines[3].heal()
        bystander.ask(wire.SYNC, wire.text("/"))
        assert bystander.ask(wire.GET_DATA, wire.watched("/a")).string() == "new"


def test_an_abandoned_write_is_refused_while_its_session_has_no_connection():
    with wired(far=(1,), syncLimit=100) as (ensemble, lines):
        client, bystander = (connect(ensemble.servers[1].port) for _ in range(2))
        client.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
        lines[3].bytes_per_s = 20_000
        client.begin(wire.SET_DATA, wire.set_data("/a", bytes(40_000), -1))
        until(client.is_read)
        client.drop()
        moved = again(client, ensemble.servers[3].port)
        moved.ask(wire.SET_DATA, wire.set_data("/a", b"new", -1))
        moved.drop()
        bystander.ask(wire.SYNC, wire.text("/"))
        assert bystander.ask(wire.GET_DATA, wire.watched("/a")).string() == "new"


def test_handshakes_wait_for_the_next_leader(members):
    """Both have reached the follower while it still had the frozen leader."""
    members.all_serve()
    leader = members.leader()
    port = members.servers[leader % 3 + 1].port
    earlier = connect(port)
    earlier.drop()
    session = {"session": earlier.session.session, "password": earlier.session.password}
    with still(members.servers[leader]), ThreadPoolExecutor() as pool:
        asked = [
            pool.submit(wire.Client, port, 30.0, timeout_ms=60_000, **one) for one in ({}, session)
        ]
        OPENED.extend(one.result() for one in asked)
    assert OPENED[-1].session.session == earlier.session.session
    for client in OPENED[-2:]:
        assert reply_to(client, add(client, "", wire.EPHEMERAL | wire.SEQUENTIAL)).err == 0
        client.close()


def test_a_member_without_a_majority_answers_reads_and_then_closes():
    with Ensemble(3, **{"election.wait": "3s", "localSessionsEnabled": "true"}) as ensemble:
        leader = ensemble.leader()
        sid, third = (one for one in ensemble.servers if one != leader)
        port = ensemble.servers[sid].port
        reader, writer = connect(port), connect(port)
        ensemble.kill(third)
        ensemble.kill(leader)
        until(lambda: not mode(port))
        writer.begin(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
        assert reader.call(wire.EXISTS, wire.watched("/a"))[0] == wire.NO_NODE
        with pytest.raises(ConnectionError):  # after a wait
            wire.Client(port)
        assert writer.wait_closed() == b""
        assert reader.wait_closed() == b""


def test_a_wait_of_0_closes_connections_with_the_role():
    with Ensemble(3, **{"election.wait": 0}) as ensemble:
        leader = ensemble.leader()
        client = connect(ensemble.servers[leader % 3 + 1].port)
        ensemble.kill(leader)
        assert client.wait_closed() == b""


def test_local_sessions_and_their_watches_stay_and_can_be_upgraded():
    local = {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
    with Ensemble(3, **local, **PATIENT) as ensemble:
        leader = ensemble.leader()
        server = ensemble.servers[leader % 3 + 1]
        watcher, upgraded = connect(server.port), connect(server.port)
        watcher.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
        watcher.ask(wire.GET_CHILDREN, wire.watched("/a", 1))
        server.kill("peer")
        until(lambda: metric(server.port, RESUMED) == 2)
        with still(ensemble.servers[leader]):
            xid = add(upgraded, "/a", wire.EPHEMERAL)
            until(upgraded.is_read)
            ensemble.kill(leader)
        assert reply_to(upgraded, xid).err == 0
        stat = watcher.ask(wire.EXISTS, wire.watched("/a/n")).stat()
        assert stat.owner == upgraded.session.session
        assert watcher.events == [(wire.CHILDREN_CHANGED, "/a")]


def in_tree_file(server, path):
    tree = open_tree(server.data_dir, server.data_dir, cache_bytes=1 << 20)
    with contextlib.closing(tree):
        return tree.node(path) is not None


def test_a_snapshot_costs_only_the_connections_that_would_miss_something():
    with wired(far=(1,), forceSnapshotSync="true", **PATIENT) as (ensemble, lines):
        port = ensemble.servers[1].port
        reader, watcher, writer = connect(port), connect(port), connect(port)
        watcher.call(wire.EXISTS, wire.watched("/a", 1))
        lines[3].cut()
        writer.begin(wire.CREATE, wire.create("/b", b"", wire.OPEN, 0))
        other = connect(ensemble.servers[3].port)
        other.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
        until(lambda: in_tree_file(ensemble.servers[3], "/a"))
        lines[3].heal()
        assert watcher.wait_closed() == b""
        assert writer.wait_closed() == b""
        assert children(reader, "/") == ["a", "zookeeper"]


def test_a_multi_of_a_session_that_has_moved_gets_no_reply(members):
    members.all_serve()
    one, other = (s.port for sid, s in members.servers.items() if members.role(sid) == "follower")
    old = connect(one)
    connect(other, session=old.session.session, password=old.session.password)
    old.begin(wire.MULTI, wire.multi([(wire.CREATE, wire.create("/m", b"", wire.OPEN, 0))]))
    assert old.wait_closed() == b""


STALE = {"election.wait": "1s", "observer.maxStaleness": "5m", "minSessionTimeout": 400}


class Closed(Exception):
    """A connection has ended. `until` would take a ConnectionError for "not yet"."""


def read_until(client, done):
    def read():
        try:
            client.ask(wire.EXISTS, wire.watched("/"))
        except ConnectionError as error:
            raise Closed from error
        return done()

    until(read)


@pytest.mark.parametrize(
    ("sync_limit", "masters"),
    [(10, False), (500, False), (10, True)],
    ids=["the role ends first", "the lease ends first", "behind a master"],
)
def test_an_observer_reads_on_through_a_cut_that_outlasts_the_session(sync_limit, masters):
    settings = STALE | ({"observerMasterPort": free_port()} if masters else {})
    with wired(1, (4,), syncLimit=sync_limit, **settings) as (ensemble, lines):
        port = ensemble.servers[4].port
        home = connect(ensemble.servers[3].port)
        holder, reader = connect(port, timeout_ms=4000), connect(port, timeout_ms=4000)
        holder.ask(wire.CREATE, wire.create("/lock", b"", wire.OPEN, wire.EPHEMERAL))
        reader.call(wire.EXISTS, wire.watched("/new", 1))
        for line in lines.values():
            line.cut()
        read_until(reader, lambda: metric(ensemble.servers[3].port, "global_sessions") == 1)
        assert holder.wait_closed() == b""
        home.ask(wire.CREATE, wire.create("/new", b"", wire.OPEN, 0))
        assert reader.call(wire.EXISTS, wire.watched("/lock"))[0] == 0
        had = holder.session
        for password in (had.password, bytes(16)):  # it owns a lock; it is a stranger
            with pytest.raises((ConnectionError, wire.ServerSilent)):
                wire.Client(port, 2.0, session=had.session, password=password, timeout_ms=4000)
            had = reader.session
            reader.ask(wire.EXISTS, wire.watched("/"))  # two waits would exceed its timeout
        for line in lines.values():
            line.heal()
        read_until(reader, lambda: mode(port) and metric(port, RESUMED))
        reader.ask(wire.SYNC, wire.text("/"))
        assert reader.events == [(CREATED, "/new")]
        assert reply_to(reader, add(reader, "", wire.EPHEMERAL)).err == 0
        assert children(home, "/") == ["n", "new", "zookeeper"]
        for line in lines.values():
            line.cut()
        with pytest.raises(Closed):  # it owns an ephemeral now
            read_until(reader, lambda: False)


@pytest.mark.parametrize("local", ["false", "true"])
def test_a_cut_off_observer_closes_for_a_sync_or_write_and_keeps_the_session(local):
    with wired(1, (4,), syncLimit=10, localSessionsEnabled=local, **STALE) as (ensemble, lines):
        port, home = ensemble.servers[4].port, connect(ensemble.servers[3].port)
        client = first = connect(port, timeout_ms=4000)
        client.ask(wire.CREATE, wire.create("/a", b"old", wire.OPEN, 0))
        for line in lines.values():
            line.cut()
        home.ask(wire.SET_DATA, wire.set_data("/a", b"new", -1))
        read = wire.request(2, wire.GET_DATA, wire.watched("/a"))

        def lose(op, body):
            """Nothing is answered behind the request, and the next connection reads."""
            client.send(wire.request(1, op, body), read)
            with pytest.raises(ConnectionError):
                reply_to(client, 1)
            returned = again(first, port, timeout_ms=4000)
            assert returned.ask(wire.GET_DATA, wire.watched("/a")).string() == "old"
            return returned

        client = lose(wire.CREATE, wire.create("/in-flight", b"", wire.OPEN, 0))
        client = lose(wire.SYNC, wire.text("/"))
        read_until(client, lambda: metric(ensemble.servers[3].port, "global_sessions") <= 1)
        client = lose(wire.DELETE, wire.versioned("/a", -1))
        client.drop()  # the cut ends between two connections
        for line in lines.values():
            line.heal()
        client = returning(first, port, timeout_ms=4000)
        assert client.ask(wire.GET_DATA, wire.watched("/a")).string() == "new"


def test_a_session_that_has_attached_without_a_lease_does_not_find_its_lock():
    with wired(1, (4,), syncLimit=10, **STALE) as (ensemble, lines):
        port, home = ensemble.servers[4].port, connect(ensemble.servers[3].port)
        client = connect(port, timeout_ms=6000)
        lines[3].answers = False
        client.begin(wire.CREATE, wire.create("/lock", b"", wire.OPEN, wire.EPHEMERAL))
        until(lambda: "lock" in children(home, "/"))
        for line in lines.values():
            line.cut()
        client.wait_closed()
        client = again(client, port, timeout_ms=6000)
        client.call(wire.EXISTS, wire.watched("/lock", 1))
        read_until(client, lambda: "lock" not in children(home, "/"))
        for line in lines.values():
            line.heal()
        with pytest.raises(Closed):
            read_until(client, lambda: client.events)


def returning(client, port, **options):
    """A connection with the session of `client` on which a sync has succeeded."""

    def synced():
        returned = again(client, port, **options)
        assert returned.session.session == client.session.session
        returned.ask(wire.SYNC, wire.text("/"))
        return returned

    return until(synced)


def test_a_write_whose_client_was_told_of_no_result_is_audited():
    with wired(1, (4,), syncLimit=10, **STALE, **{"audit.enable": "true"}) as (ensemble, lines):
        server = ensemble.servers[4]
        client = connect(server.port)
        lines[3].answers = False
        xid = client.begin(wire.CREATE, wire.create("/unanswered", b"", wire.OPEN, 0))
        until(
            lambda: children(connect(ensemble.servers[3].port), "/") == ["unanswered", "zookeeper"]
        )
        for line in lines.values():
            line.cut()
        with pytest.raises(ConnectionError):
            reply_to(client, xid)
        for line in lines.values():
            line.heal()
        until(lambda: "/unanswered" in (server.data_dir / "zookeeper_audit.log").read_text())
        returning(client, server.port)


def test_an_observer_reads_on_no_longer_than_it_may():
    with wired(1, (4,), syncLimit=10, **STALE | {"observer.maxStaleness": "6s"}) as (
        ensemble,
        lines,
    ):
        port = ensemble.servers[4].port
        reader = connect(port)
        for line in lines.values():
            line.cut()
        read_until(reader, lambda: not mode(port))
        assert f"{KEPT}1\n" in four_letters(port, "srvr")
        with pytest.raises(Closed):
            read_until(reader, lambda: False)
        with pytest.raises(ConnectionError):
            wire.Client(port, session=reader.session.session, password=reader.session.password)


def test_an_observer_on_a_slow_line_serves_no_data_older_than_allowed():
    settings = {"observer.maxStaleness": "2s", "admin.enableServer": "true", "admin.serverPort": 0}
    with wired(1, (4,), syncLimit=100, **settings) as (ensemble, lines):
        port, home = ensemble.servers[4].port, connect(ensemble.servers[3].port)
        reader = connect(port)
        lines[3].bytes_per_s = 20_000
        home.ask(wire.CREATE, wire.create("/large", bytes(1_000_000), wire.OPEN, 0))
        with pytest.raises(Closed):
            read_until(reader, lambda: False)
        until(lambda: inquire(f"127.0.0.1:{port}", 30).blocker.code == "data_too_old")
        assert metric(port, "zkd_accepting_writes") == 0
        assert "observer.maxStaleness" in CliRunner().invoke(doctor, [f"127.0.0.1:{port}"]).output
        readiness = ask_all(port_of(ensemble.servers[4]), "/readyz")
        assert b"observer.maxStaleness" in readiness.body
        assert readiness.json["checks"]["quorum"] == "ok"
        lines[3].bytes_per_s = 10_000_000
        until(lambda: inquire(f"127.0.0.1:{port}", 30).usable)
        assert connect(port).call(wire.EXISTS, wire.watched("/large"))[0] == 0
        assert ensemble.servers[4].log.read_text().count("member.serving") == 1
