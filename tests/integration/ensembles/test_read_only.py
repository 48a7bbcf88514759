"""A server that is cut off serves reads to those who ask for it, as Apache ZooKeeper's does.

Its clients still reach it, the other members do not. Each case runs on either kind: what a client
sees there is the same, byte by byte where it is compared so.
"""

from __future__ import annotations

import asyncio
import re
import subprocess
import threading
from collections.abc import Awaitable, Callable

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NotReadOnlyCallError
from kazoo.protocol.states import KeeperState

from tests.harness import apache, wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import APACHE
from tests.harness.network import Network
from tests.harness.waiting import until_async
from tests.harness.wire import OPEN
from tests.harness.words import four_letters_async
from tests.integration.ensembles.scenes import cases
from zkd.base.jute.protocol import Err

pytestmark = pytest.mark.needs("namespaces")

SETTINGS = {
    "maxSessionTimeout": "60000",
    "readonlymode.enabled": "true",
    "localSessionsEnabled": "true",
    "localSessionsUpgradingEnabled": "true",
}
LONE, OTHER, LEADER = 1, 2, 3
WITHIN_S = 30.0
OPS: dict[str, tuple[int, bytes, int]] = {
    "exists": (wire.EXISTS, wire.watched("/a", 1), 0),
    "get": (wire.GET_DATA, wire.watched("/a", 1), 0),
    "get what is not there": (wire.GET_DATA, wire.watched("/none"), Err.NO_NODE),
    "children": (wire.GET_CHILDREN2, wire.watched("/", 1), 0),
    "acl": (wire.GET_ACL, wire.text("/a"), 0),
    "configuration": (wire.GET_DATA, wire.watched("/zookeeper/config"), 0),
    "multiRead": (wire.MULTI_READ, wire.multi([(wire.GET_DATA, wire.watched("/a"))]), 0),
    "setWatches": (wire.SET_WATCHES, wire.set_watches(0, [["/a"], ["/none"], ["/"]]), 0),
    "checkWatches": (wire.CHECK_WATCHES, wire.text("/a") + wire.int_(3), 0),
    "removeWatches": (wire.REMOVE_WATCHES, wire.text("/a") + wire.int_(3), 0),
    "addWatch": (wire.ADD_WATCH, wire.text("/a") + wire.int_(1), 0),
    "whoAmI": (wire.WHO_AM_I, b"", 0),
    "ephemerals": (wire.GET_EPHEMERALS, wire.text("/"), 0),
    "count": (wire.GET_ALL_CHILDREN_NUMBER, wire.text("/"), 0),
    "auth": (wire.AUTH, wire.auth("digest", b"user:password"), 0),
    "ping": (wire.PING, b"", 0),
    "create": (wire.CREATE, wire.create("/b", b"", OPEN, 0), Err.NOT_READONLY),
    "create an ephemeral": (wire.CREATE, wire.create("/b", b"", OPEN, 1), Err.NOT_READONLY),
    "create2": (wire.CREATE2, wire.create("/b", b"", OPEN, 0), Err.NOT_READONLY),
    "container": (wire.CREATE_CONTAINER, wire.create("/b", b"", OPEN, 4), Err.NOT_READONLY),
    "ttl": (wire.CREATE_TTL, wire.create_ttl("/b", b"", OPEN, 5, 1000), Err.NOT_READONLY),
    "delete": (wire.DELETE, wire.versioned("/a", -1), Err.NOT_READONLY),
    "set": (wire.SET_DATA, wire.set_data("/a", b"x", -1), Err.NOT_READONLY),
    "set, unreadable": (wire.SET_DATA, b"\x7f", Err.NOT_READONLY),
    "setACL": (wire.SET_ACL, wire.set_acl("/a", OPEN, -1), Err.NOT_READONLY),
    "multi": (
        wire.MULTI,
        wire.multi([(wire.SET_DATA, wire.set_data("/a", b"x", -1))]),
        Err.NOT_READONLY,
    ),
    "check": (wire.CHECK, wire.versioned("/a", -1), Err.NOT_READONLY),
    "sync": (wire.SYNC, wire.text("/"), Err.NOT_READONLY),
    "reconfig": (wire.RECONFIG, wire.text("") * 3 + wire.long(-1), Err.NOT_READONLY),
}
"""Operation, body, and the error that a server in read-only mode answers with."""


def run(network: Network, kinds: str, work: Callable[[AsyncEnsemble], Awaitable[None]]) -> None:
    """Three members on the network, 3 leading; `work` is where their clients are."""

    async def whole() -> None:
        async with AsyncEnsemble(kinds, settings=SETTINGS, hosts=network) as members:
            await members.start_led_by(LEADER)
            try:
                await work(members)
            finally:
                network.heal()
                # One of Apache's 3.8.0 that has been in read-only mode may not obey SIGTERM.
                members.kill(*(sid for sid, kind in members.kinds.items() if kind == APACHE))

    with network.inside():
        asyncio.run(whole())


async def read_only(members: AsyncEnsemble, sid: int) -> None:
    """Wait until it serves reads alone."""

    async def says_so() -> bool:
        return "Mode: read-only" in await four_letters_async(members.address(sid), "srvr")

    await until_async(says_so, why=lambda: members.tails(sid))


def client(members: AsyncEnsemble, sid: int, **connect: object) -> wire.Client:
    host, port = members.address(sid)
    return wire.Client(port, WITHIN_S, host, **connect)  # type: ignore[arg-type]


def is_turned_away(members: AsyncEnsemble, sid: int, **connect: object) -> bool:
    """Closed without a word."""
    host, port = members.address(sid)
    came = wire.Wire(port, WITHIN_S, host)
    came.send(wire.connect_request(**connect))  # type: ignore[arg-type]
    said = came.wait_closed()
    came.drop()
    return said == b""


def again(members: AsyncEnsemble, sid: int, had: wire.Connected, **connect: object) -> int:
    """What session its client is given there; 0: none."""
    came = client(members, sid, session=had.session, password=had.password, **connect)
    came.drop()
    return came.session.session


def data_of(reply: bytes) -> bytes:
    return reply[4 : 4 + int.from_bytes(reply[:4], "big")]


def see_reads_alone(members: AsyncEnsemble, owner: wire.Connected) -> wire.Client:
    """All that a client may do at a server that is cut off; a client that goes on there."""
    asks: dict[str, object] = {"read_only": b"\1"}
    assert is_turned_away(members, LONE)
    assert is_turned_away(members, LONE, read_only=b"")
    assert is_turned_away(members, LONE, zxid=1 << 40, **asks)
    told = {"session": owner.session, "password": owner.password}
    assert is_turned_away(members, LONE, **told, **asks)
    unknown = wire.Connected(0, 0, owner.session + 7, owner.password, b"")
    assert again(members, LONE, unknown, **asks) == 0

    brief = client(members, LONE, **asks)
    assert brief.session.rest == b"\1"
    assert brief.session.session >> 56 == LONE
    brief.close()
    assert again(members, LONE, brief.session, **asks) == 0

    reads = client(members, LONE, **asks)
    for name, (op, body, wanted) in OPS.items():
        assert (name, reads.call(op, body)[0]) == (name, wanted)
    assert data_of(reads.call(wire.GET_DATA, wire.watched("/a"))[1]) == b"before"
    reads.drop()
    stays = client(
        members, LONE, session=reads.session.session, password=reads.session.password, **asks
    )
    assert stays.session.session == reads.session.session

    silent = client(members, LONE, timeout_ms=1000, **asks)
    assert silent.wait_closed() == b""
    silent.drop()
    assert again(members, LONE, silent.session, **asks) == 0
    return stays


@cases("AAA", "ZZZ")
def test_a_minority_serves_reads_to_those_who_ask(network: Network, kinds: str) -> None:
    async def work(members: AsyncEnsemble) -> None:
        owner = client(members, LONE, timeout_ms=60_000)
        assert owner.call(wire.CREATE, wire.create("/a", b"before", OPEN, 0))[0] == 0
        assert owner.call(wire.CREATE, wire.create("/mine", b"", OPEN, 1))[0] == 0
        network.unplug(LONE)
        assert await asyncio.to_thread(owner.wait_closed) == b""
        await read_only(members, LONE)
        assert await members.answer(LONE, "isro") == "ro"
        assert (await members.monitor(LONE))["zk_server_state"] == "read-only"
        await members.serving(OTHER)
        assert await members.answer(OTHER, "isro") == "rw"
        writer = client(members, OTHER)
        assert writer.call(wire.SET_DATA, wire.set_data("/a", b"after", -1))[0] == 0
        reads = await asyncio.to_thread(see_reads_alone, members, owner.session)
        network.heal()
        assert await asyncio.to_thread(reads.wait_closed) == b""
        reads.drop()
        await members.mode_is(LONE, "follower")
        assert await members.answer(LONE, "isro") == "rw"
        assert again(members, LONE, reads.session) == 0
        told = {"session": owner.session.session, "password": owner.session.password}
        owner.drop()
        owner = client(members, LONE, **told)
        assert owner.session.session == told["session"]
        assert owner.call(wire.EXISTS, wire.watched("/mine"))[0] == 0
        owner.call(wire.SYNC, wire.text("/a"))
        assert data_of(owner.call(wire.GET_DATA, wire.watched("/a"))[1]) == b"after"
        owner.close()
        writer.close()

    run(network, kinds, work)


async def only_reads_then_elsewhere_writes(
    network: Network, members: AsyncEnsemble, arrived: Callable[[], Awaitable[None]]
) -> None:
    """Clients reach one server, which is cut off; when `arrived` has a client there, they reach the
    others too, which write."""
    maker = client(members, LONE)
    assert maker.call(wire.CREATE, wire.create("/a", b"before", OPEN, 0))[0] == 0
    maker.close()
    network.unplug(LONE)
    await read_only(members, LONE)
    await members.serving(OTHER, LEADER)
    network.hide(OTHER)
    network.hide(LEADER)
    await arrived()
    network.show(OTHER)
    network.show(LEADER)


@cases("AAA", "ZZZ")
def test_kazoo_reads_there_and_goes_to_a_server_that_writes(network: Network, kinds: str) -> None:
    async def work(members: AsyncEnsemble) -> None:
        # It asks the first one whether that writes, and then goes to the second with a new session.
        where = members.addresses(LEADER, OTHER, LONE)
        hosts = ",".join(f"{host}:{port}" for host, port in where)
        kazoo = KazooClient(hosts, timeout=10.0, read_only=True, randomize_hosts=False)

        async def state_is(wanted: KeeperState) -> None:
            async with asyncio.timeout(2 * WITHIN_S):
                while kazoo.client_state != wanted:
                    await asyncio.sleep(0.02)  # between two looks, not instead of one

        async def arrived() -> None:
            kazoo.start_async()
            await state_is(KeeperState.CONNECTED_RO)
            assert kazoo.get("/a")[0] == b"before"
            with pytest.raises(NotReadOnlyCallError):
                kazoo.set("/a", b"refused")

        try:
            await only_reads_then_elsewhere_writes(network, members, arrived)
            await state_is(KeeperState.CONNECTED)
            await read_only(members, LONE)
            assert kazoo.set("/a", b"after").version == 1
        finally:
            await asyncio.to_thread(kazoo.stop)
            kazoo.close()

    run(network, kinds, work)


class ZkCli:
    """Apache's zkCli with -r: lines go in, what it prints is looked at."""

    def __init__(self, hosts: str) -> None:
        command = [
            "java", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
            "-cp", apache.classpath(), apache.SHELL_CLASS,
            "-timeout", "10000", "-r", "-server", hosts,
        ]  # fmt: skip
        self.process = subprocess.Popen(
            command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )  # fmt: skip
        self.said = ""
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        while part := self.process.stdout.read(65536):
            self.said += part.decode()

    def say(self, line: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(line.encode() + b"\n")

    async def until(self, pattern: str) -> None:
        """Wait until it has printed this."""
        async with asyncio.timeout(2 * WITHIN_S):
            while not re.search(pattern, self.said):
                assert self.process.poll() is None, self.said
                await asyncio.sleep(0.02)  # between two looks, not instead of one

    def end(self) -> None:
        print(self.said)
        with self.process:
            self.process.kill()
            self._reader.join()


@cases("AAA", "ZZZ")
def test_zkcli_reads_there_and_goes_to_a_server_that_writes(network: Network, kinds: str) -> None:
    """It looks for a server that writes at ever longer intervals."""

    async def work(members: AsyncEnsemble) -> None:
        shells: list[ZkCli] = []

        async def arrived() -> None:
            shells.append(ZkCli(",".join(f"{host}:{port}" for host, port in members.addresses())))
            await shells[0].until("state:ConnectedReadOnly")
            shells[0].say("get /a")
            await shells[0].until("before")
            shells[0].say("set /a refused")
            await shells[0].until("Not a read-only call: /a")

        try:
            await only_reads_then_elsewhere_writes(network, members, arrived)
            await shells[0].until("state:SyncConnected")
            await read_only(members, LONE)
            shells[0].say("set -s -v 0 /a after")
            await shells[0].until("dataVersion = 1")
        finally:
            for shell in shells:
                shell.end()

    run(network, kinds, work)
