"""zkd serves on each kind of host, with each form of address, alone and as three members.

zkd must serve in every cell, so the result does not depend on Apache ZooKeeper. With
BESIDE_APACHE=1 each cell is also run with Apache ZooKeeper 3.9, and `-s` prints both columns.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from itertools import product
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.apache import IS_CONTROL_WANTED, Reference
from tests.harness.certificates import Authority
from tests.harness.machine import BOTH, FAMILIES, NO_IPV6_IN_KERNEL, Machine, address, machine
from tests.harness.servers import ROOT, Server
from tests.harness.waiting import until

pytestmark = pytest.mark.needs("namespaces")

DNS_DOWN, DNS_FAILS = "dns-down", "dns-fails-later"
LITERALS, NAMES, DUAL_NAMES, WILDCARDS = "literals", "names", "dual-names", "wildcards"
CLIENT, QUORUM, ELECTION, ADMIN, METRICS = 2180, 2880, 3880, 8080, 7000
"""A member's ports are these plus its ID. The namespace is the test's own."""
WITHIN_S = 55.0
"""Less than one lookup takes for zkd, whose start must therefore not wait for DNS."""


@dataclass(frozen=True)
class Cell:
    """With NAMES, a name has addresses of the host's families. With DUAL_NAMES, it has both."""

    host: str
    form: str
    members: int

    def __str__(self) -> str:
        return f"{self.host}/{self.form}/{self.members}"

    @property
    def kind(self) -> str:
        return self.host if self.host in FAMILIES else BOTH

    @property
    def families(self) -> tuple[int, ...]:
        return FAMILIES[self.kind]

    @property
    def sids(self) -> range:
        return range(1, self.members + 1)

    def names(self) -> dict[str, list[str]]:
        """The hosts file. While DNS is down, it lacks the machine's own name."""
        families = (6, 4) if self.form == DUAL_NAMES else self.families[::-1]
        names = {f"zk{sid}": [address(one, sid) for one in families] for sid in self.sids}
        return names if self.host == DNS_DOWN else names | {"box": names["zk1"]}

    def written(self, sid: int, reader: int) -> str:
        """The host of a member in the configuration of `reader`."""
        if self.form in (NAMES, DUAL_NAMES):
            return f"zk{sid}"
        if self.form == WILDCARDS and sid == reader:
            return "0.0.0.0"
        return f"[{address(6, sid)}]" if 6 in self.families else address(4, sid)

    def expected(self, sid: int) -> list[str]:
        """The addresses at which Apache ZooKeeper's clients expect a member."""
        own = [address(family, sid) for family in self.families]
        return {WILDCARDS: own, LITERALS: own[-1:]}.get(self.form, own[:1])

    def settings(self, sid: int) -> dict[str, str]:
        own = self.written(sid, sid)
        settings = {"clientPortAddress": own, "tickTime": "2000", "initLimit": "20"}
        if self.members > 1:
            settings["syncLimit"] = "10"
            for one in self.sids:
                line = f"{self.written(one, sid)}:{QUORUM + one}:{ELECTION + one}"
                port = f";{CLIENT + one}" if self.form == WILDCARDS else ""
                settings[f"server.{one}"] = line + port
            if self.host == DNS_DOWN:
                settings["server.4"] = f"only-in-dns:{QUORUM}:{ELECTION}:observer"
        return settings


HOSTS = (*FAMILIES, DNS_DOWN)
CELLS = [
    *(Cell(host, form, 3) for host, form in product(HOSTS, (LITERALS, NAMES, WILDCARDS))),
    *(Cell(host, DUAL_NAMES, 3) for host in FAMILIES if host != BOTH),
    *(Cell(host, NAMES, 1) for host in HOSTS),
    Cell(DNS_FAILS, NAMES, 3),
]


def http_ports(host: str, sid: int) -> dict[str, str]:
    return {
        "admin.enableServer": "true",
        "admin.serverAddress": host,
        "admin.serverPort": str(ADMIN + sid),
        "metricsProvider.className": (
            "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
        ),
        "metricsProvider.httpHost": host,
        "metricsProvider.httpPort": str(METRICS + sid),
    }


@contextmanager
def spawned(
    kind: type[Server], host: Machine, sid: int, settings: Mapping[str, str]
) -> Iterator[Server]:
    """A server that is starting. zkd has its HTTP ports at the address of its client port."""
    if kind is Server:
        settings = {"frontends": "1", **http_ports(settings["clientPortAddress"], sid), **settings}
    server = kind(
        settings, folder=host.folder / str(sid), address=("", CLIENT + sid), prefix=host.prefix
    )
    (server.data_dir / "myid").write_text(f"{sid}\n")
    server.spawn()
    try:
        yield server
    except BaseException:
        if kind is Server:
            print(server.tail())
        raise
    finally:
        server.kill()


def writes(at: str, port: int) -> bool:
    """Whether a client writes. An IPv4 client must match an `ip` ACL with its IPv4 address."""
    acl = wire.OPEN if ":" in at else ((31, "ip", at),)
    try:
        with wire.Client(port, 5.0, at) as client:
            path = client.ask(wire.CREATE, wire.create("/n", b"", acl, wire.SEQUENTIAL)).string()
            return client.call(wire.GET_DATA, wire.watched(path))[0] == 0
    except wire.ServerSilent, AssertionError:
        return False


def answers(at: str, port: int, path: str) -> bool:
    connection = HTTPConnection(at, port, timeout=5.0)
    try:
        connection.request("GET", path)
        return connection.getresponse().status == 200
    finally:
        connection.close()


def await_service(host: Machine, server: Server, addresses: list[str], end: float) -> None:
    """AssertionError unless the server serves at all addresses by that time."""
    sid = server.port - CLIENT

    def serves() -> bool:
        assert server.running, f"server {sid} has ended"
        http = ((ADMIN + sid, "/commands/ruok"), (METRICS + sid, "/metrics"))
        return all(writes(at, server.port) for at in addresses) and all(
            answers(at, *one) for at in addresses for one in http if server.kind == "zkd"
        )

    with host.space.inside():
        until(serves, max(5.0, end - time.monotonic()), f"server {sid} at {addresses}")


def mode(host: Machine, cell: Cell, sid: int) -> bytes:
    with host.space.inside():
        link = wire.Wire(CLIENT + sid, 30.0, cell.expected(sid)[0])
    try:
        link.send_raw(b"srvr")
        return link.wait_closed()
    finally:
        link.drop()


def play(kind: type[Server], cell: Cell) -> str:
    """Return "serves", or what failed. Apache ZooKeeper waits for DNS, so it gets short waits."""
    try:
        with machine(cell.kind, 30 if kind is Server else 1) as host, ExitStack() as stack:
            host.name(cell.names())
            servers = {
                sid: stack.enter_context(spawned(kind, host, sid, cell.settings(sid)))
                for sid in cell.sids
            }
            end = time.monotonic() + WITHIN_S
            for sid, server in servers.items():
                await_service(host, server, cell.expected(sid), end)
            if cell.host == DNS_FAILS:
                host.name({})
                leader = until(lambda: [n for n in servers if b"leader" in mode(host, cell, n)])
                servers.pop(leader[0]).kill()
                end = time.monotonic() + WITHIN_S
                for sid, server in servers.items():
                    await_service(host, server, cell.expected(sid), end)
    except AssertionError as error:
        return str(error).splitlines()[0]
    return "serves"


@pytest.mark.parametrize("cell", CELLS, ids=str)
def test_zkd_serves_wherever_apache_zookeeper_does(cell: Cell) -> None:
    ours = play(Server, cell)
    theirs = play(Reference, cell) if IS_CONTROL_WANTED else "not run"
    print(f"\n{cell!s:30} zkd: {ours:8} Apache ZooKeeper: {theirs}")
    assert ours == "serves"


@pytest.mark.parametrize("dot", ["", "."])
def test_members_with_absolute_names_use_tls(tmp_path: Path, dot: str) -> None:
    """The server lines have a final dot. The certificates have it or lack it."""
    ca, sids = Authority(tmp_path), (1, 2)
    common = {f"server.{n}": f"zk{n}.example.:{QUORUM + n}:{ELECTION + n}" for n in sids}
    common |= {"sslQuorum": "true", "ssl.quorum.trustStore.location": str(ca.trusted)}
    common |= {"initLimit": "20", "syncLimit": "10"}
    with machine(BOTH) as host, ExitStack() as stack:
        host.name({f"zk{n}.example.": [address(4, n)] for n in sids})
        for n in sids:
            own = ca.issue_plainly(f"zk{n}", f"zk{n}.example{dot}")
            own.chmod(0o600)
            more = {"clientPortAddress": address(4, n), "ssl.quorum.keyStore.location": str(own)}
            server = stack.enter_context(spawned(Server, host, n, common | more))
        await_service(host, server, [address(4, 2)], time.monotonic() + WITHIN_S)


@pytest.mark.parametrize(
    ("kind", "written", "addresses"),
    [
        (NO_IPV6_IN_KERNEL, "[::]", ["127.0.0.1"]),
        (BOTH, "localhost", ["127.0.0.1", "::1"]),  # 1.0.0 took ::1, and Java takes 127.0.0.1
    ],
)
def test_a_server_and_its_commands_use_the_addresses_that_the_host_has(
    kind: str, written: str, addresses: list[str]
) -> None:
    with machine(kind) as host, spawned(Server, host, 1, {"clientPortAddress": written}) as server:
        await_service(host, server, addresses, time.monotonic() + WITHIN_S)
        command = [*host.prefix, sys.executable, "-m", "zkd", "status"]
        found, refused = (
            subprocess.run([*command, one], cwd=ROOT, capture_output=True, text=True, check=False)
            for one in (str(server.config), "localhost:1")
        )
        assert "standalone" in found.stdout, found
        assert "refused" in refused.stdout + refused.stderr
