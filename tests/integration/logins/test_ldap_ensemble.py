"""Logins by LDAP on three members, with kazoo and the Java client. The suite `security` prints
figures."""

from __future__ import annotations

import os
import signal
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.exceptions import KazooException
from kazoo.security import make_acl

from tests.harness.apache import JARS
from tests.harness.ensemble import Ensemble
from tests.harness.plugins import installed
from tests.harness.waiting import until
from tests.integration.logins.slapd import SERVICE, Slapd, user_dn

pytestmark = [pytest.mark.suite("security"), pytest.mark.needs("ldap")]

RECHECK_S, AUTH_TIMEOUT_S, GRACE_S = 3, 3, 10
HANG_S = 60


class Java:
    """A JVM that runs LdapClients.java."""

    def __init__(self, stack: ExitStack) -> None:
        classes = JARS.compiled(Path(__file__).with_name("LdapClients.java"))
        command = [
            "java",
            "-Xss256k",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-cp",
            classes,
        ]
        command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-Dzookeeper.sasl.client=false"]
        self._process = stack.enter_context(
            subprocess.Popen(
                [*command, "LdapClients"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
        )
        stack.callback(self._process.kill)
        self._lock = threading.Lock()

    def __call__(self, *words: object) -> list[str]:
        with self._lock:
            print(*words, file=self._process.stdin, flush=True)
            line = self._process.stdout.readline()
        assert line, "the JVM has exited"
        return line.split()


class JavaClients:
    """Java clients of some members, one for each credential."""

    def __init__(self, java, ensemble, sids, *credentials):
        self._java = java
        hosts = ",".join(ensemble.servers[sid].hosts for sid in sids)
        self._name = os.urandom(8).hex()
        for credential in credentials:
            java("open", self._name, hosts, credential)

    def reads(self, path, watch=False):
        return set(self._java("read", self._name, path, *["watch"] * watch)) == {"OK"}

    def renew(self, credential):
        self._java("auth", self._name, credential)

    def drop(self):
        self._java("drop", self._name)

    def events(self):
        return Counter(self._java("events", self._name))


class Kazoo:
    """A kazoo client with the methods of `JavaClients`. It keeps its old passwords too."""

    def __init__(self, ensemble, sids, credential):
        self.client = ensemble.client(*sids, timeout_s=30, auth_data=[("ldap", credential)])
        self._events = []
        self.client.add_listener(self._events.append)

    def reads(self, path, watch=False):
        watcher = (lambda event: self._events.append(event.type)) if watch else None
        try:
            self.client.get_async(path, watcher).get(timeout=5)
        except KazooException, self.client.handler.timeout_exception:
            return False
        return True

    def renew(self, credential):
        self.client.add_auth("ldap", credential)

    def events(self):
        return Counter(self._events)


@pytest.fixture
def stack(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(installed("zkd-auth-ldap")))
    with ExitStack() as stack:
        yield stack


def protect(ensemble, path, ldap_id):
    """Create a znode that only this ID can read."""
    acl = [make_acl("ldap", ldap_id, read=True), make_acl("world", "anyone", write=True)]
    ensemble.client().create(path, acl=acl)


def all_read(clients, path, within_s=30):
    for one in clients:
        until(lambda one=one: one.reads(path), within_s, why=one.events)


def last_access(clients, path, since, stated_s, what):
    """Read until after the stated time. No read that was sent after it may succeed."""

    def last(client):
        latest = 0.0
        while (sent := time.monotonic() - since) < stated_s + 3:
            if client.reads(path):
                latest = sent
            time.sleep(0.05)  # between two reads
        return round(latest, 1)

    with ThreadPoolExecutor(len(clients)) as threads:
        found = dict(zip(clients, threads.map(last, clients.values()), strict=True))
    print(f"\n{what}: last access in s, stated {stated_s}: {found}")
    assert max(found.values()) < stated_s
    return found


def test_the_life_of_logins_with_a_change_of_leader(stack):
    slapd, java = stack.enter_context(Slapd()), Java(stack)
    for user in ("ann", "bob", "cy", "dee"):
        slapd.add_user(user, "old")
    slapd.set_group("ops", "ann")
    settings = slapd.settings(recheck=f"{RECHECK_S}s", grace=f"{GRACE_S}s", rejected="ignore")
    settings["auth.timeout"] = f"{AUTH_TIMEOUT_S}s"
    ensemble = stack.enter_context(Ensemble(**settings))
    for ldap_id in ("ann", "bob", "cy", "@ops"):
        protect(ensemble, f"/{ldap_id}", ldap_id)
    stated_s = RECHECK_S + AUTH_TIMEOUT_S
    sids = list(ensemble.servers)

    def on_each_member(user):
        clients = {f"kazoo {sid}": Kazoo(ensemble, [sid], f"{user}:old") for sid in sids}
        clients |= {
            f"Java {sid}": JavaClients(java, ensemble, [sid], f"{user}:old") for sid in sids
        }
        all_read(clients.values(), f"/{user}")
        return clients

    # A lost group leaves the connection and the user.
    ann = on_each_member("ann")
    all_read(ann.values(), "/@ops")
    slapd.set_group("ops")
    last_access(ann, "/@ops", time.monotonic(), stated_s, "lost group")
    assert all(one.reads("/ann") for one in ann.values())
    assert not any(one.events().keys() & {"Disconnected", "SUSPENDED"} for one in ann.values())

    # A new password keeps the watch. These clients are connected to the leader.
    leader = ensemble.leader()
    cy = [Kazoo(ensemble, [leader], "cy:old"), JavaClients(java, ensemble, [leader], "cy:old")]
    all_read(cy, "/cy")
    writer = ensemble.client()
    assert all(one.reads("/cy", watch=True) for one in cy)
    before = [one.events() for one in cy]
    slapd.change(user_dn("cy"), userPassword="new")
    for one in cy:
        one.renew("cy:new")
    time.sleep(stated_s)  # the old login would be revoked by now
    writer.set("/cy", b"1")
    until(lambda: cy[0].events()["CHANGED"] and cy[1].events()["NodeDataChanged"])
    print(
        "\nevents since the renewal:", [one.events() - b for one, b in zip(cy, before, strict=True)]
    )
    assert cy[1].reads("/cy", watch=True)  # kazoo does not set watches again when it reconnects

    # An account is locked while the leader changes. The restart empties that member's cache.
    bob = on_each_member("bob")
    slapd.lock("bob")
    since = time.monotonic()
    ensemble.kill(leader)
    with ensemble.servers[leader].beginning():
        last_access(bob, "/bob", since, stated_s, "locked account, leader killed")
    ensemble.all_serve()
    all_read(ann.values(), "/ann")
    assert not any(one.reads("/bob") for one in bob.values())
    all_read(cy, "/cy")
    ensemble.client().set("/cy", b"2")
    until(lambda: cy[1].events()["NodeDataChanged"] == 2)

    # A new service password. Only the directory can admit an account that no member has seen.
    slapd.change(SERVICE, userPassword="the second service password")
    slapd.secret_file.write_text("the second service password\n")
    protect(ensemble, "/dee", "dee")
    for server in ensemble.servers.values():
        os.kill(server.pids()["supervisor"], signal.SIGHUP)
    dee = on_each_member("dee")

    # A revocation without an election, and then the end of the grace.
    slapd.delete(user_dn("dee"))
    last_access(dee, "/dee", time.monotonic(), stated_s, "deleted account")
    with slapd.frozen():
        found = last_access(ann, "/ann", time.monotonic(), stated_s + GRACE_S, "frozen directory")
    assert min(found.values()) > GRACE_S / 2
    all_read(ann.values(), "/ann")


def test_a_thousand_clients_reconnect_while_the_directory_hangs(stack):
    slapd, java = stack.enter_context(Slapd()), Java(stack)
    users = [f"user{number}" for number in range(50)]
    for user in users:
        slapd.add_user(user, "x")
    slapd.set_group("all", *users)
    ensemble = stack.enter_context(Ensemble(**slapd.settings(recheck="10s")))
    protect(ensemble, "/all", "@all")
    leader = ensemble.leader()
    kept, restarted = (sid for sid in ensemble.servers if sid != leader)
    credentials = [f"{users[number % 50]}:x" for number in range(500)]
    cached = JavaClients(java, ensemble, [kept], *credentials)
    uncached = [JavaClients(java, ensemble, [restarted], *credentials[:490])]
    uncached += [Kazoo(ensemble, [restarted], one) for one in credentials[490:]]
    steady = [Kazoo(ensemble, [sid], "user0:x") for sid in (leader, kept)]
    steady += [JavaClients(java, ensemble, [sid], *credentials[:5]) for sid in (leader, kept)]
    all_read([cached, *uncached, *steady], "/all", 120)
    before = [one.events() for one in steady]

    with slapd.frozen():
        began = time.monotonic()
        cached.drop()
        ensemble.servers[restarted].restart()
        rounds, slowest_s, cached_s = 0, 0.0, None
        while (now := time.monotonic()) < began + HANG_S:
            assert all(one.reads("/all") for one in steady)
            rounds, slowest_s = rounds + 1, max(slowest_s, time.monotonic() - now)
            if cached_s is None and cached.events()["SyncConnected"] >= 1000:
                cached_s = round(now - began, 1)
            time.sleep(0.2)  # between two reads
        assert cached.reads("/all")
        assert not uncached[0].reads("/all")
    thawed = time.monotonic()
    all_read(uncached, "/all", 120)
    events = sum((one.events() for one in (cached, *uncached)), Counter())
    print(
        f"\n500 cached clients had reconnected after {cached_s} s; 500 others read "
        f"{time.monotonic() - thawed:.1f} s after the hang; 12 steady clients: {rounds} rounds of "
        f"reads, the slowest {slowest_s:.2f} s; events of the 1,000: {dict(events)}"
    )
    assert not events.keys() & {"AuthFailed", "Expired", "Closed", "LOST"}
    assert [one.events() for one in steady] == before
