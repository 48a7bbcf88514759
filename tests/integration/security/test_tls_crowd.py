"""More TLS clients than a front-end can shake hands with in a session timeout.

In the suite `scale`, 10,000 clients with a timeout of 30 s return to one front-end of a follower,
without tickets. They give up a connect after 10 s, but never their sessions. No session may expire.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import ssl
import statistics
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import uvloop

from tests.harness import wire
from tests.harness.certificates import Authority
from tests.harness.ensemble import ZKD, Ensemble
from tests.harness.waiting import WITHIN_S, until, until_async
from tests.runner import raise_open_file_limit
from zkd.testing.ports import HOST
from zkd.testing.throwaway import Server

AT_ONCE = 200
"""The number of sessions that are created at the same time."""


@contextlib.contextmanager
def serving(kinds: str, ca: Authority, tick_ms: int, client_auth: str = "need") -> Iterator[Server]:
    """A server with one front-end, whose client port accepts TLS too. It is standalone, or the
    first member of an ensemble with a letter for each. Having the lowest ID, it does not lead."""
    settings = {
        "ssl.keyStore.location": ca.issue("server"),
        "ssl.trustStore.location": ca.trusted,
        "ssl.clientAuth": client_auth,
        "client.portUnification": True,
        "frontends": 1,
        "tickTime": tick_ms,
    }
    if not kinds:
        with Server(settings) as server:
            yield server
        return
    with Ensemble(kinds, started=False, tickTime=tick_ms) as ensemble:
        server = ensemble.put(1, ZKD, **settings)
        ensemble.start()
        ensemble.all_serve()
        yield server


def client_context(ca: Authority) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=ca.trusted)
    context.load_cert_chain(ca.issue("client"))
    context.set_ecdh_curve("prime256v1")  # a machine may prefer P-384, at three times the cost
    return context


class Tls:
    """A client's side of a TLS connection, with its ClientHello computed in advance."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self.received, self.to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.side = context.wrap_bio(self.received, self.to_send, server_hostname=HOST)
        with contextlib.suppress(ssl.SSLWantReadError):
            self.side.do_handshake()
        self.hello = self.to_send.read()
        self.answered = False


class Client:
    """A client that gives up a connect after a third of its timeout, as the Java client does with
    three servers. All clients share one process, which must not be slower than the server. So they
    create their sessions without TLS, and repeat a ClientHello that got no answer."""

    def __init__(self, number: int, port: int, timeout_s: float, context: ssl.SSLContext) -> None:
        self.address = f"127.1.{number // 2500}.{1 + number // 10 % 250}"
        self.port, self.timeout_s, self.context = port, timeout_s, context
        self.session, self.password = 0, wire.NO_PASSWORD
        self.tls = Tls(context)
        self.secure = self.back = self.expired = False
        self.given_up = self.wasted = 0

    async def connect(self) -> None:
        own = (self.address, 0)
        self.reader, self.writer = await asyncio.open_connection(HOST, self.port, local_addr=own)
        if self.secure:
            self.writer.write(self.tls.hello)
            while not self.tls.side.version():
                await self.receive()
                with contextlib.suppress(ssl.SSLWantReadError):
                    self.tls.side.do_handshake()
                self.writer.write(self.tls.to_send.read())
        timeout_ms = int(self.timeout_s * 1000)
        hello = wire.connect_request(
            timeout_ms=timeout_ms, session=self.session, password=self.password
        )
        answer = wire.connected(await self.exchange(hello))
        self.session, self.password = answer.session, answer.password
        self.expired = not answer.session

    async def receive(self) -> None:
        if not (data := await self.reader.read(65536)):
            raise ConnectionError
        self.tls.answered = True
        self.tls.received.write(data)

    async def exchange(self, payload: bytes) -> bytes:
        if self.writer.is_closing():
            raise ConnectionError
        if not self.secure:
            self.writer.write(wire.frame(payload))
            return await self.reader.readexactly(int.from_bytes(await self.reader.readexactly(4)))
        self.tls.side.write(wire.frame(payload))
        self.writer.write(self.tls.to_send.read())
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return self.tls.side.read(65536)[4:]
            await self.receive()

    async def ping(self) -> None:
        while True:
            await self.exchange(wire.request(wire.PING_XID, wire.PING))
            await asyncio.sleep(self.timeout_s / 3)

    async def come_back(self) -> None:
        """Reconnect with TLS until the server answers, and then stay connected."""
        self.secure = True
        while not self.expired:
            self.writer.transport.abort()
            if self.tls.answered:
                self.tls = Tls(self.context)
                self.wasted += 1
            with contextlib.suppress(OSError):
                async with asyncio.timeout(self.timeout_s / 3):
                    await self.connect()
                self.back = True
                await self.ping()
            self.given_up += not self.back
            await asyncio.sleep(random.uniform(1, 2) * self.timeout_s / 30)


def read_meanwhile(port: int, over: threading.Event, waits_ms: list[float]) -> None:
    """Record how long the reads of a client that stays connected take."""
    client = wire.Client(port)
    while not over.wait(0.02):
        began = time.monotonic()
        client.call(wire.EXISTS, wire.watched("/"))
        waits_ms.append((time.monotonic() - began) * 1000)
    client.close()


async def return_at_once(clients: list[Client]) -> None:
    tasks = []
    for start in range(0, len(clients), AT_ONCE):
        some = clients[start : start + AT_ONCE]
        await asyncio.gather(*(one.connect() for one in some))
        tasks += [asyncio.create_task(one.ping()) for one in some]
    for task in tasks:
        task.cancel()
    over, waits_ms = threading.Event(), list[float]()
    bystander = asyncio.to_thread(read_meanwhile, clients[0].port, over, waits_ms)
    reading, began = asyncio.create_task(bystander), time.monotonic()
    tasks = [asyncio.create_task(one.come_back()) for one in clients]
    try:
        await until_async(lambda: all(one.back for one in clients), 6 * clients[0].timeout_s)
    finally:
        print(
            f"\n{sum(one.back for one in clients)} of {len(clients)} clients were answered in "
            f"{time.monotonic() - began:.1f} s; {sum(one.expired for one in clients)} sessions "
            f"expired; {sum(one.given_up for one in clients)} connects were given up, "
            f"{sum(one.wasted for one in clients)} after the server's answer; a bystander's read "
            f"took {statistics.median(waits_ms):.1f} ms (median), "
            f"{statistics.quantiles(waits_ms, n=100, method='inclusive')[-1]:.1f} ms (p99)"
        )
        over.set()
        for task, one in zip(tasks, clients, strict=True):
            task.cancel()
            one.writer.transport.abort()
        await reading


@pytest.mark.suite("scale")
@pytest.mark.parametrize(
    ("kinds", "count", "timeout_s", "client_auth"),
    [("", 1_000, 4, "need"), ("", 1_000, 4, "none"), ("ZZZ", 10_000, 30, "need")],
    ids=["1000", "without-certificates", "10000"],
)
def test_tls_clients_return_at_once_and_none_loses_its_session(
    tmp_path: Path, kinds: str, count: int, timeout_s: int, client_auth: str
) -> None:
    if raise_open_file_limit() < count + 500:
        pytest.skip(f"{count + 500} open files are needed")
    ca = Authority(tmp_path)
    context = client_context(ca)
    with serving(kinds, ca, timeout_s * 1000 // 15, client_auth) as server:
        clients = [Client(number, server.port, timeout_s, context) for number in range(count)]
        uvloop.run(return_at_once(clients))
        assert not sum(one.expired for one in clients)
        assert "process.died" not in server.log.read_text()


@contextlib.contextmanager
def queue_kept_full(port: int, context: ssl.SSLContext, *, is_known: bool) -> Iterator[None]:
    """From one address, keep 200 handshakes waiting. A stranger finishes none of them."""
    over, hello = threading.Event(), Tls(context).hello
    address = "127.0.0.3" if is_known else "127.0.0.2"

    async def repeat() -> None:
        while not over.is_set():
            reader, writer = await asyncio.open_connection(
                HOST, port, local_addr=(address, 0), ssl=context if is_known else None
            )
            writer.write(b"ruok" if is_known else hello)
            await reader.read(1)
            writer.transport.abort()

    async def run() -> None:
        await asyncio.gather(*(repeat() for _ in range(200)))

    thread = threading.Thread(target=uvloop.run, args=(run(),))
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def lock_kept_s(server: Server, context: ssl.SSLContext) -> float:
    """Return how long the lock of a dead client with a timeout of 2 s lasts. Meanwhile, up to five
    honest clients a second resume their sessions with TLS."""

    def is_released() -> bool:
        with wire.Client(server.port) as honest:
            own = honest.session
        plain = socket.create_connection((HOST, server.port), WITHIN_S)
        with context.wrap_socket(plain, server_hostname=HOST) as secure:
            hello = wire.connect_request(session=own.session, password=own.password)
            secure.sendall(wire.frame(hello))
            assert wire.connected(secure.recv(100)[4:]).session
        time.sleep(0.2)
        return watcher.call(wire.EXISTS, wire.watched("/lock"))[0] != 0

    until(lambda: "tls.crowded" in server.log.read_text())
    with wire.Client(server.port) as watcher:
        with wire.Client(server.port, timeout_ms=2000) as dying:
            heard = time.monotonic()
            dying.ask(wire.CREATE, wire.create("/lock", b"", wire.OPEN, wire.EPHEMERAL))
        until(is_released)
    kept_s = time.monotonic() - heard
    print(f"\nthe lock of a session of 2 s was kept for {kept_s:.1f} s")
    return kept_s


@pytest.mark.suite("scale")
@pytest.mark.parametrize(("kinds", "client_auth"), [("", "need"), ("", "none"), ("ZZZ", "need")])
def test_a_stranger_neither_shuts_clients_out_nor_prolongs_a_lock(
    tmp_path: Path, kinds: str, client_auth: str
) -> None:
    ca = Authority(tmp_path)
    context = client_context(ca)
    with (
        serving(kinds, ca, 200, client_auth) as server,
        queue_kept_full(server.port, context, is_known=False),
    ):
        assert 2 < lock_kept_s(server, context) < 4


@pytest.mark.suite("scale")
@pytest.mark.parametrize("kinds", ["ZZZ", "ZAA"])
def test_a_crowd_with_certificates_prolongs_a_lock_but_not_for_ever(
    tmp_path: Path, kinds: str
) -> None:
    """A stranger beside the crowd gets half of the turns, and does not prevent the hold. Apache
    ZooKeeper as leader ignores the report of a crowd."""
    ca = Authority(tmp_path)
    context = client_context(ca)
    with (
        serving(kinds, ca, 200) as server,
        queue_kept_full(server.port, context, is_known=True),
        queue_kept_full(server.port, context, is_known=False),
    ):
        assert lock_kept_s(server, context) > (2 if "A" in kinds else 5)
