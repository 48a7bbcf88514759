"""Tenants on real servers: exact usage, refusals as kazoo sees them, rates over two front-ends."""

from __future__ import annotations

import contextlib
import json
import os
import random
import signal
import time
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import InvalidACLError, KazooException, NoAuthError, QuotaExceededError
from kazoo.security import make_acl

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.servers import Server, connected
from tests.harness.waiting import until
from tests.harness.words import complete
from tests.integration.conftest import RunZkd
from zkd.base.jute.protocol import Err

TENANTS = {
    "tenant.shop.paths": "/apps/shop,/cart",
    "tenant.shop.identities": "digest:alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=",
    "tenant.shop.znodes": "4",
    "tenant.shop.bytes": "100",
    "tenant.slow.paths": "/slow",
    "tenant.slow.requests": "200",
}


@pytest.fixture(scope="module", name="server")
def _server() -> Iterator[Server]:
    with Server(TENANTS) as server:
        until(lambda: "tenant.counted" in server.log.read_text())  # no size is limited before
        yield server
        assert server.complaints() == []


def usage(port: int, tenant: str) -> tuple[int, ...]:
    """Znodes and bytes by `mntr`; empty while they are not known."""
    values = dict(line.split("\t") for line in complete(port, "mntr").splitlines())
    names = [f"zk_{tenant}_zkd_tenant_{what}" for what in ("znodes", "bytes")]
    return tuple(int(values[name]) for name in names if name in values)


def walked(client: KazooClient, path: str) -> tuple[int, int]:
    below = [walked(client, f"{path}/{name}") for name in client.get_children(path)]
    own = client.exists(path).dataLength
    return 1 + sum(one[0] for one in below), own + sum(one[1] for one in below)


def test_sizes_are_limited_and_deletes_work(server: Server, run_zkd: RunZkd) -> None:
    with (
        connected(server.hosts, auth_data=[("digest", "alice:secret")]) as alice,
        connected(server.hosts) as other,
    ):
        alice.create("/apps/shop/a", bytes(60), makepath=True)
        other.create("/cart", bytes(40))
        with pytest.raises(QuotaExceededError):
            other.set("/cart", bytes(41))
        both = alice.transaction()
        both.create("/cart/1")
        both.create("/cart/2")
        assert isinstance(both.commit()[1], QuotaExceededError)
        with pytest.raises(NoAuthError):
            alice.create("/elsewhere")
        with pytest.raises(NoAuthError):
            alice.set("/apps", b"x")
        other.create("/cartoon", bytes(1000))
        alice.delete("/cartoon")
        alice.create("/cart/1", ephemeral=True)
        status, printed = run_zkd("tenants", server.config, "--json")
        shop = json.loads(printed)["tenants"][0]
        assert (status, shop["znodes"], shop["bytes"], shop["bytes_limit"]) == (0, 4, 100, 100)
        assert shop["writes_refused_total"] == 4
    assert usage(server.port, "shop") == (3, 100)
    for key in ("bytes", "znodes", "paths"):
        until(lambda key=key: f"tenant=shop key=tenant.shop.{key}" in server.log.read_text())


def test_long_paths_and_acls_are_refused_by_the_name_of_the_limit(server: Server) -> None:
    acl = [make_acl("ip", "10.0.{}.{}".format(*divmod(n, 256)), read=True) for n in range(1001)]
    with connected(server.hosts) as client:
        with pytest.raises(InvalidACLError):
            client.create("/long", acl=acl)
        until(lambda: "path=/long key=acl.limit.entries limit=1000" in server.log.read_text())
        with server.config.open("a") as config:
            config.write("acl.limit.entries=2000\ntenant.slow.metadata=100\n")
        os.kill(server.pid, signal.SIGHUP)

        def created() -> bool:
            with contextlib.suppress(InvalidACLError):
                return bool(client.create("/long", acl=acl))
            return False

        until(created)
        with pytest.raises(NoAuthError):
            client.get("/long")
        with pytest.raises(QuotaExceededError):
            client.create("/slow", acl=acl)
    until(lambda: "key=tenant.slow.metadata limit=100" in server.log.read_text())


def test_a_rate_holds_for_all_front_ends_together(server: Server) -> None:
    began = time.monotonic()
    clients = [wire.Client(server.port) for _ in range(10)]
    for client in clients:
        client.send(*[wire.request(n + 1, wire.EXISTS, wire.watched("/slow")) for n in range(80)])
    for client in clients:
        assert [client.next().xid for _ in range(80)] == list(range(1, 81))
    # Each front-end passes 200 at once, and 50 before it has the other's report. With a whole
    # rate for each of them this would take one second.
    assert time.monotonic() - began > 1.3
    assert "key=tenant.slow.requests" in server.log.read_text()
    for client in clients:
        client.close()


def test_usage_is_exact_after_a_reload_among_writes_and_after_a_restart(server: Server) -> None:
    chance = random.Random(7)
    paths = [f"/late/{a}{b}" for a in "abcdef" for b in ("", "/x", "/y", "/x/z")]

    def write(client: KazooClient, count: int) -> None:
        results = []
        for _ in range(count):
            some = client.transaction()
            for path in chance.sample(paths, chance.choice((1, 1, 2))):
                data = bytes(chance.randrange(50))
                change = chance.choice((some.create, some.create, some.set_data, None))
                change(path, data) if change else some.delete(path)
            results.append(some.commit_async())
        for result in results:
            with contextlib.suppress(KazooException):
                result.get()

    with connected(server.hosts) as client:
        client.create("/late")
        write(client, 200)
    server.restart()  # some of the subtree is in the tree's file, some only in memory
    with connected(server.hosts) as client:
        write(client, 200)
        with server.config.open("a") as config:
            config.write("tenant.late.paths=/late\n")
        os.kill(server.pid, signal.SIGHUP)
        write(client, 400)
        wanted = walked(client, "/late")
        assert wanted[0] > 5
        assert until(lambda: usage(server.port, "late")) == wanted
    server.kill()
    server.start()
    assert until(lambda: usage(server.port, "late")) == wanted


@pytest.mark.suite("ensembles")
def test_the_leader_limits_writes_through_any_member_also_after_an_election() -> None:
    def create(port: int, path: str, login: bytes = b"bob:secret") -> int:
        with wire.Client(port) as client:
            client.call(wire.AUTH, wire.auth("digest", login))
            return client.call(wire.CREATE, wire.create(path, b"x", wire.OPEN, 0))[0]

    with Ensemble(3, **TENANTS) as ensemble:
        leader = ensemble.leader()
        port = next(one.port for sid, one in ensemble.servers.items() if sid != leader)
        errors = [create(port, path) for path in ("/cart", *(f"/cart/{n}" for n in range(4)))]
        assert errors == [0, 0, 0, 0, Err.QUOTA_EXCEEDED]
        assert create(port, "/elsewhere", b"alice:secret") == Err.NO_AUTH
        ensemble.kill(leader)
        until(lambda: ensemble.leader() != leader)
        assert until(lambda: create(port, "/cart/9")) == Err.QUOTA_EXCEEDED
        assert usage(port, "shop") == (4, 4)
