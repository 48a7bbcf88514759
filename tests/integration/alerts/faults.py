"""The faults. Each function starts its servers and the monitoring, and leaves the fault in place.

Its docstring says what the fault is.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import resource
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

import apsw

from tests.harness import wire
from tests.harness.certificates import Authority
from tests.harness.data_files import preset
from tests.harness.disks import fill
from tests.harness.ensemble import Ensemble, go_back
from tests.harness.plugins import installed
from tests.harness.process_tree import Group, still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.alerts.lab import PATIENT, Lab
from tests.integration.storage.leaks import SMALL_MIB, fill_tree
from zkd.testing.throwaway import Server

Cause = Callable[[Lab], None]
SET = wire.set_data("/a", b"x", -1)
THRASH = """
import mmap, os, random, sys
with open(sys.argv[1], "w+b", buffering=0) as file:
    while file.tell() < int(sys.argv[2]):
        file.write(bytes(1 << 20))
        os.fsync(file.fileno())
    pages = mmap.mmap(file.fileno(), 0)
    pages.madvise(mmap.MADV_RANDOM)
    while True:
        pages[random.randrange(len(pages))]
"""
"""Reads a file at random. The kernel counts a wait for a page as one for memory only if the page
was in use before it was dropped; reading a file from its beginning to its end does not do that."""


@dataclass(frozen=True)
class Fault:
    """`sent`: the one alert that must reach a receiver, or none. `held`: those that must fire and
    reach none. `busy`: it uses the processors so much that other servers would become slow."""

    cause: Cause
    sent: set[str]
    held: set[str]
    busy: bool


FAULTS: dict[str, Fault] = {}


def fault(sent: str = "", held: str = "", *, busy: bool = False) -> Callable[[Cause], Cause]:
    """Register a fault with the names of its alerts, separated by blanks and without `Zkd`."""

    def register(cause: Cause) -> Cause:
        names = [{f"Zkd{name}" for name in text.split()} for text in (sent, held)]
        FAULTS[cause.__name__.replace("_", "-")] = Fault(cause, *names, busy)
        return cause

    return register


def writer(lab: Lab, server: Server) -> wire.Client:
    """A client that has created /a."""
    client = lab.client(server)
    client.ask(wire.CREATE, wire.create("/a", b"value", wire.OPEN, 0))
    return client


def followers(ensemble: Ensemble) -> list[Server]:
    leader = ensemble.leader()
    return [server for sid, server in ensemble.servers.items() if sid != leader]


def restart_slowed(ensemble: Ensemble, server: Server, failpoints: str) -> None:
    with mock.patch.dict(os.environ, ZKD_FAILPOINTS=failpoints):
        server.restart()
    ensemble.all_serve()


def pipeline(client: wire.Client, op: int, body: bytes, count: int) -> None:
    """Send one request so many times, and then read the replies."""
    client.send(*[wire.request(1, op, body)] * count)
    for _ in range(count):
        assert client.next().err == 0


# -- members and processes ---------------------------------------------------------------------


@fault()
def none(lab: Lab) -> None:
    """none: three members, and a client that writes and reads"""
    client = writer(lab, lab.ensemble().servers[1])
    lab.monitor()
    lab.repeat(lambda: client.ask(wire.SET_DATA, SET), 0.1)
    reader = lab.enter_context(wire.Client(client.socket.getpeername()[1]))
    lab.repeat(lambda: reader.ask(wire.GET_DATA, wire.watched("/a", 1)), 0.1)
    time.sleep(10)  # it must show that nothing happens


@fault(held="Restarted")
def restart(lab: Lab) -> None:
    """a follower is restarted"""
    server = followers(lab.ensemble({"frontends": 2}))[0]
    lab.monitor()
    server.restart()


@fault("MemberDown")
def member_down(lab: Lab) -> None:
    """a follower is killed"""
    server = followers(lab.ensemble())[0]
    lab.monitor()
    server.kill("supervisor")


@fault("QuorumLost", held="MemberDown NoLeader")
def quorum_loss(lab: Lab) -> None:
    """two of three members are killed"""
    servers = followers(lab.ensemble())
    lab.monitor()
    for server in servers:
        server.kill("supervisor")


@fault("QuorumLost", held="MemberDown")
def all_dead(lab: Lab) -> None:
    """all members are killed"""
    ensemble = lab.ensemble()
    lab.monitor()
    for sid in ensemble.servers:
        ensemble.kill(sid)


@fault("NoLeader")
def member_cut_off(lab: Lab) -> None:
    """a member runs, but with wrong ports for the other members"""
    server = lab.ensemble().servers[1]
    server.stop()
    for sid in (1, 2, 3):
        server._settings[f"server.{sid}"] = f"127.0.0.1:{free_port()}:{free_port()}"
    for copy in server.data_dir.iterdir():
        if copy.name != "myid":
            shutil.rmtree(copy) if copy.is_dir() else copy.unlink()
    server.start()
    lab.monitor()


@fault("NotScraped")
def no_targets(lab: Lab) -> None:
    """the job `zkd` has no target"""
    lab.monitor()


@fault("LeaderFlaps")
def elections(lab: Lab) -> None:
    """four leaders in a row stall for longer than `syncLimit`"""
    ensemble = lab.ensemble({"syncLimit": 5})
    lab.monitor()
    for _ in range(4):
        leader = ensemble.leader()
        others = Ensemble(0)
        others.servers = {sid: one for sid, one in ensemble.servers.items() if sid != leader}
        with still(ensemble.servers[leader], "peer"):
            others.leader()
        until(lambda: sorted(ensemble.modes().values()) == ["follower", "follower", "leader"])


@fault("MemberSlow", held="DiskSlow")
def slow_member(lab: Lab) -> None:
    """each commit of one follower's log takes 600 ms"""
    ensemble = lab.ensemble()
    restart_slowed(ensemble, followers(ensemble)[0], "log.before-commit=sleep:0.6")
    client = writer(lab, ensemble.servers[ensemble.leader()])
    lab.monitor()
    lab.repeat(lambda: client.ask(wire.SET_DATA, SET), 0.1)


@fault("Problem")
def keeper_znode(lab: Lab) -> None:
    """a client creates the znode /keeper"""
    lab.client(lab.server()).ask(wire.CREATE, wire.create("/keeper", b"", wire.OPEN, 0))
    lab.monitor()


@fault("ProcessesRestart", held="Restarted")
def restart_loop(lab: Lab) -> None:
    """a front-end is killed repeatedly, as when memory runs out"""
    server = lab.server()
    lab.monitor()
    lab.repeat(lambda: "frontend 1" in server.pids() and server.kill("frontend 1"), 3)


@fault("ProcessHangs", held="FollowerLags")
def storage_hangs(lab: Lab) -> None:
    """a follower's storage process stops during 11,000 writes"""
    ensemble = lab.ensemble({**PATIENT, "watchdog.timeout": "1h"})
    client = writer(lab, ensemble.servers[ensemble.leader()])
    lab.enter_context(still(followers(ensemble)[0], "storage"))
    for _ in range(110):
        pipeline(client, wire.SET_DATA, SET, 100)
    lab.monitor()


def limited(lab: Lab) -> tuple[Group, int]:
    """The control group of a monitored server, and the bytes that it uses."""
    group = lab.enter_context(Group())
    with group.entered():
        lab.server()
    group.limit(1 << 30)
    lab.monitor()
    return group, int(lab.value("zkd_memory_used_bytes"))


@fault("OutOfMemory")
def out_of_memory(lab: Lab) -> None:
    """a process of the server's cgroup grows beyond the memory limit"""
    group, used = limited(lab)
    group.limit(2 * used)
    with group.entered():
        grown = subprocess.Popen(
            ["choom", "-n", "1000", "--", sys.executable, "-c", "b'x' * 2**30"]
        )
    assert grown.wait() == -signal.SIGKILL


@fault("MemoryLow")
def memory_low(lab: Lab) -> None:
    """the memory limit is lowered to 8 % above what the server uses"""
    group, used = limited(lab)
    group.limit(int(used * 1.08))


@fault("MemoryPressure", busy=True)
def memory_pressure(lab: Lab) -> None:
    """a process of the server's cgroup keeps reading a file that does not fit in memory"""
    group, used = limited(lab)
    group.limit(int(used * 1.5))
    arguments = map(str, (lab.folder / "large", used * 3 // 5))
    with group.entered():
        reader = subprocess.Popen([sys.executable, "-c", THRASH, *arguments])
    lab.callback(reader.wait)
    lab.callback(reader.kill)


@fault("OpenFilesLow")
def open_files(lab: Lab) -> None:
    """connections use 83 % of the open file limit"""
    server = lab.server()
    lab.monitor()
    pids = server.pids()
    for pid in pids.values():
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (300, 300))
    while len(list(Path(f"/proc/{pids['frontend 1']}/fd").iterdir())) < 250:
        lab.client(server)


# -- latency and objectives --------------------------------------------------------------------


@fault("AvailabilityBurns")
def short_outages(lab: Lab) -> None:
    """a standalone server stalls repeatedly, each time too briefly for `ZkdQuorumLost`"""
    server = lab.server({"watchdog.timeout": "1h"})
    lab.monitor()

    def stall() -> None:
        """A stall of a fixed length can fall between two evaluations of the rule each time."""
        with still(server, "peer"):
            until(lambda: lab.value("ensemble:zkd_available") == 0)
        until(lambda: lab.value("ensemble:zkd_available") == 1)

    lab.repeat(stall, 0)


def write_slowly(lab: Lab, failpoints: str) -> None:
    client = writer(lab, lab.server(failpoints=failpoints))
    lab.monitor()
    lab.repeat(lambda: client.ask(wire.SET_DATA, SET), 0.1)


@fault("DiskSlow", held="WritesSlow LatencyBurns BudgetErodes")
def slow_disk(lab: Lab) -> None:
    """each commit of the log takes 600 ms"""
    write_slowly(lab, "log.before-commit=sleep:0.6")


@fault("WritesSlow", held="LatencyBurns BudgetErodes")
def slow_writes(lab: Lab) -> None:
    """each write takes 600 ms, on a fast disk"""
    write_slowly(lab, "peer.before-storage=sleep:0.6")


@fault("LatencyBurns", held="BudgetErodes")
def write_objective(lab: Lab) -> None:
    """each write takes 80 ms"""
    write_slowly(lab, "peer.before-storage=sleep:0.08")


@fault("LatencyBurns", held="BudgetErodes")
def read_objective(lab: Lab) -> None:
    """each read waits 12 ms behind a write of its session"""
    client = writer(lab, lab.server(failpoints="peer.before-storage=sleep:0.012"))
    lab.monitor()

    def write_and_read() -> None:
        read = wire.request(2, wire.GET_DATA, wire.watched("/a"))
        client.send(wire.request(1, wire.SET_DATA, SET), read)
        assert (client.next().err, client.next().err) == (0, 0)

    lab.repeat(write_and_read, 0.1)


@fault("LatencyBurns", held="BudgetErodes")
def watch_objective(lab: Lab) -> None:
    """a follower sends each watch event 300 ms late"""
    ensemble = lab.ensemble()
    server = followers(ensemble)[0]
    restart_slowed(ensemble, server, "frontend.before-replies=sleep:0.3")
    client = writer(lab, ensemble.servers[ensemble.leader()])
    lab.client(server).ask(wire.ADD_WATCH, wire.text("/a") + wire.int_(0))
    lab.monitor()
    lab.repeat(lambda: client.ask(wire.SET_DATA, SET), 0.5)


@fault("BudgetErodes")
def some_slow_writes(lab: Lab) -> None:
    """one write of eight takes 80 ms"""
    server = lab.server()
    client = writer(lab, server)
    lab.monitor()

    def write_eight() -> None:
        with still(server, "peer"):
            client.begin(wire.SET_DATA, SET)
            time.sleep(0.08)
        client.next()
        for _ in range(7):
            client.ask(wire.SET_DATA, SET)

    lab.repeat(write_eight, 0.3)


@fault("RequestsQueue", held="LatencyBurns BudgetErodes")
def overload(lab: Lab) -> None:
    """a client keeps 900 writes in flight on a slow server"""
    client = writer(lab, lab.server(failpoints="storage.between-announcements=sleep:0.4"))
    lab.monitor()
    client.send(*[wire.request(1, wire.SET_DATA, SET)] * 800)
    lab.repeat(lambda: pipeline(client, wire.SET_DATA, SET, 100), 0)


@fault("MemberSlow", held="SyncsPending LatencyBurns BudgetErodes")
def slow_followers(lab: Lab) -> None:
    """30 clients sync while both followers take 300 ms for each proposal"""
    ensemble = lab.ensemble()
    slow = followers(ensemble)
    for server in slow:
        restart_slowed(ensemble, server, "peer.before-storage=sleep:0.3")
    leader = ensemble.servers[ensemble.leader()]
    client = writer(lab, leader)
    others = [lab.client(leader) for _ in range(30)]
    lab.monitor()

    def write_and_sync() -> None:
        client.begin(wire.SET_DATA, SET)
        for other in others:
            other.begin(wire.SYNC, wire.text("/"))
        for one in (client, *others):
            one.next()

    lab.repeat(write_and_sync, 0)


# -- clients -----------------------------------------------------------------------------------


@fault("SessionsExpire")
def sessions_expire(lab: Lab) -> None:
    """five clients a second vanish without closing their sessions"""
    server = lab.server({"tickTime": 200})
    lab.monitor()
    lab.repeat(lambda: wire.Client(server.port, timeout_ms=1000).drop(), 0.2)


@fault("ReconnectFlood")
def reconnect_flood(lab: Lab) -> None:
    """a client reconnects up to 160 times a second"""
    server = lab.server()
    session = lab.client(server).session
    lab.monitor()

    def reconnect() -> None:
        batch = [wire.Wire(server.port) for _ in range(50)]
        for one in batch:
            one.send(wire.connect_request(session=session.session, password=session.password))
        for one in batch:
            one.receive()
            one.drop()

    lab.repeat(reconnect, 0.3)


@fault("ConnectionsRefused")
def connection_limit(lab: Lab) -> None:
    """an address is at `maxClientCnxns` and keeps trying"""
    server = lab.server({"maxClientCnxns": 1})
    lab.client(server)
    lab.monitor()

    def try_again() -> None:
        with contextlib.suppress(OSError):
            wire.Client(server.port).drop()

    lab.repeat(try_again, 0.5)


@fault("ManyConnections")
def many_connections(lab: Lab) -> None:
    """10,100 clients connect"""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    server = lab.server()
    for _ in range(101):
        batch = [wire.Wire(server.port, 60.0) for _ in range(100)]
        for one in batch:
            lab.callback(one.drop)
            one.send(wire.connect_request(timeout_ms=600000))
        assert all(one.receive() for one in batch)
    lab.monitor()


@fault("ManyEphemerals")
def many_ephemerals(lab: Lab) -> None:
    """a session creates 101,000 ephemeral znodes"""
    client = writer(lab, lab.server())
    create = wire.create("/a/e", b"", wire.OPEN, wire.EPHEMERAL | wire.SEQUENTIAL)
    for _ in range(101):
        client.ask(wire.MULTI, wire.multi([(wire.CREATE, create)] * 1000))
    lab.monitor()


@fault("ManyWatches")
def many_watches(lab: Lab) -> None:
    """51 clients watch 10,000 paths each"""
    server = lab.server()
    watches = wire.set_watches(0, [[], [f"/{number}" for number in range(10000)], []])
    for _ in range(51):
        lab.client(server).ask(wire.SET_WATCHES, watches)
    lab.monitor()


@fault("WatchStorm")
def watch_storm(lab: Lab) -> None:
    """200 clients watch a znode that changes about 100 times a second"""
    server = lab.server()
    client = writer(lab, server)
    watchers = [lab.client(server) for _ in range(200)]
    for watcher in watchers:
        watcher.ask(wire.ADD_WATCH, wire.text("/a") + wire.int_(0))
    lab.monitor()

    def change() -> None:
        client.ask(wire.MULTI, wire.multi([(wire.SET_DATA, SET)] * 20))
        for watcher in watchers:
            watcher.socket.recv(1 << 16)

    lab.repeat(change, 0.15)


@fault("SequenceCeiling")
def sequence_ceiling(lab: Lab) -> None:
    """a sequence counter is set to two billion"""
    server = lab.server()
    writer(lab, server)
    server.stop()
    preset(server.data_dir / "tree-1.db", "/a", 2_000_000_000)
    server.start()
    lab.monitor()


def tenant(lab: Lab, **limits: int) -> wire.Client:
    """Start a server on which /a is a tenant with these limits; a client that has created /a."""
    settings = {f"tenant.shop.{name}": limit for name, limit in limits.items()}
    client = writer(lab, lab.server({"tenant.shop.paths": "/a", **settings}))
    lab.monitor()
    return client


@fault("TenantNearLimit")
def tenant_nearly_full(lab: Lab) -> None:
    """a tenant has 95 of its 100 bytes"""
    tenant(lab, bytes=100).ask(wire.SET_DATA, wire.set_data("/a", bytes(95), -1))


@fault("TenantRefused", held="TenantNearLimit")
def tenant_full(lab: Lab) -> None:
    """a tenant has all its znodes and keeps creating"""
    client = tenant(lab, znodes=1)
    lab.repeat(lambda: client.call(wire.CREATE, wire.create("/a/b", b"", wire.OPEN, 0)), 0.5)


@fault("TenantThrottled")
def tenant_floods(lab: Lab) -> None:
    """a tenant sends more than its 20 requests a second"""
    client = tenant(lab, requests=20)
    lab.repeat(lambda: pipeline(client, wire.GET_DATA, wire.watched("/a"), 20), 0)


# -- disks and files ---------------------------------------------------------------------------


@fault("DiskLow")
def disk_low(lab: Lab) -> None:
    """the disk has 200 MB, of which another program takes 120"""
    (lab.server(disk_mib=200).data_dir / "ballast").write_bytes(bytes(120 << 20))
    lab.monitor()


@fault("DiskFullSoon")
def disk_fills(lab: Lab) -> None:
    """another program writes 1 MB a second to a disk of 4 GB"""
    ballast = lab.enter_context((lab.server().data_dir / "ballast").open("wb", buffering=0))
    lab.monitor()
    lab.repeat(lambda: ballast.write(bytes(1 << 20)), 1)


@fault("DiskFull", held="DiskLow NoLeader")
def disk_full(lab: Lab) -> None:
    """a follower's disk is filled while a client writes"""
    ensemble = lab.ensemble()
    client = writer(lab, ensemble.servers[ensemble.leader()])
    lab.monitor()
    folder = followers(ensemble)[0].data_dir
    subprocess.run(["mount", "-o", "remount,size=14m", folder], check=True)
    lab.repeat(lambda: fill(folder), 0.1)  # also the space that the member gives up
    for _ in range(6):
        client.ask(wire.SET_DATA, wire.set_data("/a", bytes(900_000), -1))


@fault("DiskFull", held="DiskLow")
def tree_full(lab: Lab) -> None:
    """a client leaks znodes until the tree has filled the disk"""
    fill_tree(lab.server(disk_mib=2 * SMALL_MIB).port, 500_000)
    lab.monitor()


@fault("StartWillBeSlow", busy=True)
def no_flush(lab: Lab) -> None:
    """a flush of the tree does not finish during five million writes"""
    server = lab.server(failpoints="tree.before-commit=sleep:3600", disk_mib=1 << 20)
    lab.callback(server.kill, "supervisor")
    client = writer(lab, server)
    for _ in range(5100):
        pipeline(client, wire.SET_DATA, SET, 1000)
    lab.monitor()


@fault("TreeDamaged")
def damaged_tree(lab: Lab) -> None:
    """a client reads a znode whose data was changed in the tree file"""
    server = lab.server()
    writer(lab, server)
    server.stop()
    with contextlib.closing(apsw.Connection(str(server.data_dir / "tree-1.db"))) as tree:
        tree.execute("UPDATE node SET data = CAST('valve' AS BLOB) WHERE name = 'a'")
    server.start()
    lab.monitor()
    assert lab.client(server).call(wire.GET_DATA, wire.watched("/a"))[0] != 0


@fault("Diverged", "DataPutAside")
def divergence(lab: Lab) -> None:
    """a znode differs on a follower, with a valid checksum"""
    ensemble = lab.ensemble()
    server = followers(ensemble)[0]
    client = writer(lab, ensemble.servers[ensemble.leader()])
    lab.client(server).ask(wire.SYNC, wire.text("/"))
    server.stop()
    preset(max(server.data_dir.glob("tree-*.db")), "/a", 7)
    server.start()
    ensemble.all_serve()
    lab.monitor()
    client.ask(wire.SET_DATA, SET)


@fault("DataPutAside")
def old_volumes(lab: Lab) -> None:
    """two members get older copies of their directories, and elect a leader without the third"""
    ensemble = lab.ensemble()
    writer(lab, ensemble.servers[1])
    go_back(ensemble, (2, 3), lambda: lab.client(ensemble.servers[1]).ask(wire.SET_DATA, SET))
    lab.monitor()


@fault("HistoryFails")
def history_fails(lab: Lab) -> None:
    """a file is in place of the history directory"""
    server = lab.server()
    server.stop()
    shutil.rmtree(server.data_dir / "history", ignore_errors=True)
    (server.data_dir / "history").touch(0o600)
    server.start()
    writer(lab, server)
    lab.monitor()


@fault("HistoryShort")
def history_short(lab: Lab) -> None:
    """a client writes up to 200 KB a second to a server whose history may take 300 KB"""
    keys = {"history.retain": "7d,300KB", "log.retain": 10, "flush.interval": 10}
    client = writer(lab, lab.server(keys))
    lab.repeat(lambda: client.ask(wire.SET_DATA, wire.set_data("/a", os.urandom(4000), -1)), 0.02)
    lab.monitor()


@fault("AuditFails")
def audit_fails(lab: Lab) -> None:
    """a directory is in place of the audit log"""
    log = lab.folder / "audit.log"
    client = writer(lab, lab.server({"audit.enable": "true", "plugin.audit.log.file": log}))
    until(lambda: "znode=/a" in log.read_text())
    lab.monitor()
    log.unlink()
    log.mkdir()
    lab.repeat(lambda: client.ask(wire.SET_DATA, SET), 0.1)


@fault("CertificateEnds")
def short_certificate(lab: Lab) -> None:
    """the server's certificate has three days left"""
    authority = Authority(lab.folder)
    own = authority.issue("server", days=3)
    own.chmod(0o600)
    stores = {"ssl.keyStore.location": own, "ssl.trustStore.location": authority.trusted}
    lab.server({"secureClientPort": free_port(), **stores})
    lab.monitor()


@fault("RevocationList")
def old_revocation_list(lab: Lab) -> None:
    """a revocation list has one of its ten days left"""
    authority = Authority(lab.folder, age_days=9)
    own = authority.issue("server", days=30)
    own.chmod(0o600)
    authority.trusted.write_bytes(authority.trusted.read_bytes() + authority.revoke())
    stores = {"ssl.keyStore.location": own, "ssl.trustStore.location": authority.trusted}
    lab.server({"secureClientPort": free_port(), "ssl.crl": "true", **stores})
    lab.monitor()


@fault("LoginTrouble")
def no_provider(lab: Lab) -> None:
    """nothing listens at the address of the OpenID provider"""
    issuer = f"http://127.0.0.1:{free_port()}"
    with mock.patch.dict(os.environ, PYTHONPATH=str(installed("zkd-auth-oidc"))):
        lab.server({"plugin.auth.oidc.issuer": issuer, "plugin.auth.oidc.audience": "zkd"})
    lab.monitor()


@fault("PluginNotRunning")
def no_plugin(lab: Lab) -> None:
    """the configuration has settings for an observer that is not installed"""
    lab.server({"plugin.observer.feed.table": "changes"})
    lab.monitor()


@fault("FilesExposed")
def files_exposed(lab: Lab) -> None:
    """the data is made world-readable"""
    server = lab.server()
    lab.monitor()
    for path in (server.folder, server.data_dir, server.data_dir / "transactions.db"):
        path.chmod(0o755)


# -- backups -----------------------------------------------------------------------------------


def backed_up(
    lab: Lab, days_ago: int = 0, settings: dict[str, object] | None = None
) -> tuple[Path, Path]:
    """Start a server and make a backup; the configuration file and the backup's folder."""
    destination, config = lab.folder / "backups", lab.folder / "zoo.cfg"
    destination.mkdir()
    server = lab.server({"backup.to": destination, **(settings or {})})
    lines = itertools.islice(server._arguments(), 3, None, 2)
    config.write_text("\n".join(lines) + "\n")
    writer(lab, server)
    assert lab.zkd("backup", config, days_ago=days_ago) == 0
    return config, destination


@fault("BackupOld")
def old_backup(lab: Lab) -> None:
    """the last backup ran with a clock two days back"""
    backed_up(lab, days_ago=2)
    lab.monitor()


@fault("BackupFails")
def failed_backup(lab: Lab) -> None:
    """the backup directory is gone"""
    config, destination = backed_up(lab)
    lab.monitor()
    shutil.rmtree(destination)
    assert lab.zkd("backup", config) != 0


@fault("BackupShort")
def backup_gap(lab: Lab) -> None:
    """a server without a history purges its log between two backups"""
    keys = {"history.retain": "off", "log.retain": 10, "flush.interval": 10}
    config, destination = backed_up(lab, settings=keys)
    client = lab.client(lab.servers[0])

    def has_gap() -> bool:
        for _ in range(200):
            client.ask(wire.SET_DATA, SET)
        time.sleep(2)
        assert lab.zkd("backup", config) == 0
        return len(list(destination.glob("*-tree-*"))) > 1

    until(has_gap, 120)
    lab.monitor()


@fault("BackupAmbiguous")
def backup_of_a_copy(lab: Lab) -> None:
    """a server that was restored from the backup writes to it, as does the original"""
    config, destination = backed_up(lab)
    copy = lab.folder / "copy"
    assert lab.zkd("restore", destination, "--data", copy) == 0
    assert lab.zkd("backup", "--data", copy, "--to", destination) == 0
    assert lab.zkd("backup", config) == 0
    lab.monitor()


@fault("BackupUnverified")
def unverified_backup(lab: Lab) -> None:
    """backups started ten days ago, and none was verified"""
    config, _ = backed_up(lab, days_ago=10)
    assert lab.zkd("backup", config) == 0
    lab.monitor()


@fault("BackupDamaged")
def damaged_backup(lab: Lab) -> None:
    """the files of the backup are cut in half, then verified"""
    config, destination = backed_up(lab)
    lab.monitor()
    for file in destination.iterdir():
        os.truncate(file, file.stat().st_size // 2)
    assert lab.zkd("backup", "verify", config) != 0
