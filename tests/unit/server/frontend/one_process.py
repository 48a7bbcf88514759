"""A front-end in the test's own process: the test is its peer, and its clients have no sockets.

The states of all connections are checked after every step (`InOneProcess.check`).
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Callable
from importlib.metadata import entry_points
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any, Final
from weakref import WeakSet

import pytest

from tests.harness import connection_states, wire
from zkd.base.bus import messages as bus
from zkd.base.bus.bus import Bus
from zkd.base.bus.places import listen
from zkd.base.jute.protocol import Op
from zkd.config import Config, load
from zkd.config.derived import storage_settings
from zkd.plugins import loader
from zkd.plugins.api import ENTRY_POINT_GROUP
from zkd.server.child import Board, Child
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.process import FrontEndProcess
from zkd.storage.engine import Engine
from zkd.storage.txnlog.replay import replayer
from zkd.tree.prepare import Preparer
from zkd.tree.state import TreeState

PEER_LAUNCH: Final = 2
LAUNCH: Final = 1
INCARNATION: Final = 1
SESSION: Final = 0x100000000000001
NEGATIVE_SESSION: Final = -(1 << 62)
"""A session of a server with an ID from 128 on. Settings decide how a stat shows such an owner."""
PASSWORD: Final = bytes(range(16))
Item = tuple[int, int, int, Any]
"""One request as the peer gets it: number of the connection, xid, opcode, payload."""


def open_engine(config: Config) -> Engine:
    settings = storage_settings(config)
    return Engine(config.data_dir, config.data_log_dir, settings, effects_of=replayer(settings))


def _new_data_files() -> dict[str, bytes]:
    with TemporaryDirectory() as folder:
        config = load(None, {"dataDir": folder})
        open_engine(config).close()
        files = [path for path in Path(folder).rglob("*") if path.is_file()]
        return {str(path.relative_to(folder)): path.read_bytes() for path in files}


DATA_FILES: Final = _new_data_files()
ENTRY_POINTS: Final = list(entry_points(group=ENTRY_POINT_GROUP))
"""Making a data directory and finding the plugins would take most of each test's time."""


def frames(*requests: tuple[int, bytes], first_xid: int = 1) -> bytes:
    """The bytes of several requests, each given as its opcode and body."""
    numbered = enumerate(requests, first_xid)
    return b"".join(wire.frame(wire.request(xid, *request)) for xid, request in numbered)


class Transport:
    """Keeps what the front-end writes to a client."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.written = b""
        self.closing = False
        self.aborted = False
        self.unread = 0
        self.is_full = False
        """Whether the socket takes nothing, so that each write stays in the transport."""
        self.reading = True
        self.protocol: Any = None

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        own = SimpleNamespace(fileno=lambda: 10)
        return {"peername": (self.address, 40000), "socket": own}.get(name, default)

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol

    def get_protocol(self) -> Any:
        return self.protocol

    def write(self, data: bytes) -> None:
        self.written += data
        if self.is_full:
            self.unread += len(data)
            self.protocol.pause_writing()

    def writelines(self, parts: list[bytes]) -> None:
        self.write(b"".join(parts))

    def set_write_buffer_limits(self, high: int) -> None:
        pass

    def close(self) -> None:
        self.closing = True

    def abort(self) -> None:
        self.closing = self.aborted = True

    def is_closing(self) -> bool:
        return self.closing

    def is_reading(self) -> bool:
        return self.reading

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def get_write_buffer_size(self) -> int:
        return self.unread


class Peer:
    """Gives out sessions and does writes, but only when the test says so."""

    def __init__(self, folder: Path, check: Callable[[], None]) -> None:
        self.check = check
        self.bus = Bus("peer", PEER_LAUNCH, folder, listen(folder, "peer", PEER_LAUNCH))
        self.zxid = 0
        self.seq = 1
        self.sessions = 0
        self.callers: dict[int, tuple[int, Any]] = {}
        """The session and the identities of each connection, by its number."""
        self.unstored: list[Any] = []
        """The transactions that `store` has not put into the log."""
        self.engine: Engine | None = None

    def begin(self, frontend: FrontEndProcess) -> None:
        """Let the front-end serve."""
        replica = frontend.replica
        self.frontend = frontend
        self.tree = replica.open_tree()
        state = TreeState(self.tree, cache_bytes=1 << 20, settings=replica.settings)
        self.preparer = Preparer(state, replica.settings, frontend.auth)
        self.begin_again()

    def begin_again(self) -> None:
        """Send BEGIN, after which the front-end gets from the files what it has not been told."""
        until = time.monotonic() + 1000
        fields = (PEER_LAUNCH, self.zxid, self.seq, True, until, bus.ACCEPT, True, [])
        self.tell(bus.BeginMessage, *fields)

    def tell(self, kind: type, *fields: Any) -> None:
        """Send the front-end a message of the present incarnation."""
        self.frontend.handlers[kind](kind(INCARNATION, *fields))
        self.frontend.commits.apply_ready(float("inf"))
        self.check()

    def received(self) -> list[Any]:
        """The messages that have come since the last call."""
        found = []
        while frame := self.bus.inbox.recv(0.0):
            found.append(bus.decode(frame))
        return found

    def requests(self) -> list[Item]:
        """The requests among them."""
        return [
            item
            for one in self.received()
            if type(one) is bus.RequestsMessage
            for item in one.items
        ]

    def work(self, requests: list[Item] | None = None, *, durable: bool = True) -> None:
        """Do what has been asked, in one batch; not `durable`: storage has not written it yet."""
        txns, answers = self.prepare(requests)
        self.announce(txns, answers)
        if txns and durable:
            self.tell(bus.DurableMessage, 0, self.zxid, 0, -1)

    def announce(self, txns: list[Any], answers: list[Any]) -> None:
        if answers:
            self.tell(bus.AnswersMessage, self.seq, answers)
        if txns:
            self.seq += 1
            self.tell(bus.TxnsMessage, self.seq - 1, txns)

    def prepare(self, requests: list[Item] | None = None) -> tuple[list[Any], list[Any]]:
        """The transactions and the answers for the requests. The front-end is not told of them."""
        txns, answers = [], []
        for number, xid, op, payload in self.requests() if requests is None else requests:
            answer = self._answer(number, op, payload)
            if answer is not None:
                answers.append((number, xid, self.zxid, *answer))
            elif op >= 0 or op in (bus.CLIENT_SESSION, Op.CLOSE_SESSION):
                txns.append(self._txn(number, xid, op, payload))
        self.unstored += txns
        return txns, answers

    def store(self, *, flush: bool) -> None:
        """Put the transactions into the log; with `flush`, into the tree file too."""
        if self.engine is None:
            self.engine = open_engine(self.frontend.config)
            self.engine.open_incarnation()
        if self.unstored:
            self.engine.append(self.unstored)
            self.unstored = []
        if flush:
            while self.engine.work(1.0, quiet=False):
                pass
            self.engine.tree.flush()
            assert self.engine.tree_zxid == self.zxid

    def _answer(self, number: int, op: int, payload: Any) -> tuple[int, Any] | None:
        if op == bus.NEW_SESSION:
            self.sessions += 1
            self.callers[number] = SESSION + self.sessions, payload[1]
            return bus.ATTACHED, (SESSION + self.sessions, payload[0], PASSWORD)
        if op == bus.REATTACH:
            self.callers[number] = payload[0], payload[3]
            right = payload[1] == PASSWORD
            return (bus.ATTACHED, (payload[0], payload[2], PASSWORD)) if right else (bus.REFUSED, 0)
        if op == bus.IDENTITIES and number in self.callers:
            self.callers[number] = self.callers[number][0], payload
        return (bus.SYNCED, None) if op == Op.SYNC else None

    def _txn(self, number: int, xid: int, op: int, payload: Any) -> tuple[Any, ...]:
        self.zxid += 1
        session, identities = self.callers.get(number, (SESSION, ()))
        now_ms = int(time.time() * 1000)
        done = self.preparer.prepare(op, payload, session, xid, identities, self.zxid, now_ms)
        return (self.zxid, LAUNCH, number, xid, *done)

    def close(self) -> None:
        self.tree.close()
        if self.engine is not None:
            self.engine.close()
        self.bus.close()


class Client:
    """One client of the front-end."""

    def __init__(self, front: InOneProcess, address: str, trusted: bool) -> None:
        self.front = front
        self.transport = Transport(address)
        self.protocol = self.transport.protocol = front.frontend.acceptor.protocol(trusted=trusted)
        self.connection = self.protocol.client
        self.protocol.connection_made(self.transport)
        self.xid = 0
        front.clients.add(self)

    def send(self, data: bytes) -> None:
        """These bytes come from the client."""
        self.feed(data)
        self.front.iterate()

    def request(self, op: int, body: bytes = b"") -> int:
        """Send a request; its xid."""
        self.xid += 1
        self.send(wire.frame(wire.request(self.xid, op, body)))
        return self.xid

    def batch(self, *requests: tuple[int, bytes]) -> None:
        """Several requests arrive together, and the event loop does nothing else."""
        self.feed(frames(*requests, first_xid=self.xid + 1))
        self.xid += len(requests)

    def feed(self, data: bytes) -> None:
        self.transport.protocol.data_received(data)
        connection_states.check([self.connection])

    def codes(self) -> list[tuple[int, int]]:
        """The xid and the error code of each reply or event that has come."""
        return [(xid, err) for xid, _, err, _ in self.replies()]

    def xids(self) -> list[int]:
        return [xid for xid, _ in self.codes()]

    def drain(self) -> None:
        """The socket takes all that was written, and whatever follows."""
        self.transport.is_full, self.transport.unread = False, 0
        if self.connection.write_paused:
            self.protocol.resume_writing()

    def replies(self) -> list[tuple[int, int, int, bytes]]:
        """What has come: xid, zxid, error and body of each reply or event."""
        found, data = [], self.transport.written
        self.transport.written = b""
        while data:
            size = int.from_bytes(data[:4], "big")
            xid = int.from_bytes(data[4:8], "big", signed=True)
            zxid = int.from_bytes(data[8:16], "big", signed=True)
            found.append(
                (xid, zxid, int.from_bytes(data[16:20], "big", signed=True), data[20 : 4 + size])
            )
            data = data[4 + size :]
        return found

    def ask(self, op: int, body: bytes = b"") -> tuple[int, bytes]:
        """Send a request and have the peer do its part: error and body of the reply."""
        xid = self.request(op, body)
        self.front.peer.work()
        ((got, _, err, answer),) = self.replies()
        assert got == xid
        return err, answer

    @property
    def state(self) -> int:
        return int(self.connection.state)


class InOneProcess:
    """A front-end whose peer has begun."""

    def __init__(self, folder: Path, **settings: str) -> None:
        given = {"dataDir": str(folder / "data"), "frontends": "1"}
        config = load(None, given | settings)
        for name, content in DATA_FILES.items():
            (config.data_dir / name).parent.mkdir(exist_ok=True)
            (config.data_dir / name).write_bytes(content)
        self.clients: WeakSet[Client] = WeakSet()
        self.peer = Peer(folder, self.check)
        self.control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.control.setblocking(False)
        child = Child("frontend 1", LAUNCH, config, theirs, folder, Board(config.frontends))
        child.launches = {"peer": PEER_LAUNCH, "frontend 1": LAUNCH}
        self.loop = asyncio.new_event_loop()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(loader, "entry_points", lambda group: ENTRY_POINTS)
            self.frontend = FrontEndProcess(child, child.join_bus(), self.loop)
        assert child.on_launches is not None
        child.on_launches(child.launches)
        self.peer.begin(self.frontend)
        self.iterate()

    def iterate(self) -> None:
        """Do what the event loop has to do now."""
        self.loop.run_until_complete(asyncio.sleep(0))
        while self.frontend.tls is not None and self.frontend.tls._steps:
            self.loop.run_until_complete(asyncio.sleep(0.001))
        while self.frontend.tasks.running:
            self.loop.run_until_complete(asyncio.gather(*self.frontend.tasks.running))
        while any(map(self.frontend.logins.waits, self.frontend.clients.connections.values())):
            self.loop.run_until_complete(asyncio.sleep(0))
        self.loop.run_until_complete(asyncio.sleep(0))
        self.check()

    def check(self) -> None:
        """Check the states of the open connections, and of the closed ones that the test holds."""
        held = {client.connection for client in self.clients}
        connection_states.check(held.union(self.frontend.clients.connections.values()))

    def turn(self) -> None:
        """Run only the callbacks that are due now."""
        self.loop.call_soon(self.loop.stop)
        self.loop.run_forever()
        self.check()

    def metric(self, name: str) -> Any:
        return self.frontend.metrics.registry.dump().get(name)

    def until(self, done: Callable[[], object], limit_s: float = 5.0) -> None:
        """Let the event loop go on until this is so."""
        end = time.monotonic() + limit_s
        while not done():
            assert time.monotonic() < end, "it did not happen in time"
            self.loop.run_until_complete(asyncio.sleep(0.001))
            self.check()

    def connect(self, address: str = "127.0.0.1", *, trusted: bool = False) -> Client:
        """A client that has only connected."""
        return Client(self, address, trusted)

    def unconnected(self) -> ClientConnection:
        """A connection without a transport, which no part of the front-end knows."""
        return ClientConnection(self.frontend.context)

    def client(self, address: str = "127.0.0.1") -> Client:
        """A client with a session."""
        client = self.connect(address)
        client.send(wire.frame(wire.connect_request()))
        self.peer.work()
        assert client.state in (states.OPEN, states.UNPROVEN)
        client.transport.written = b""
        return client

    def close(self) -> None:
        if self.frontend.reporters.audit is not None:
            self.frontend.reporters.audit.stop()  # its thread creates files in the data directory
        self.frontend.listener.close()
        self.frontend.replica.view.reader.close()
        self.loop.run_until_complete(self.loop.shutdown_default_executor())
        self.loop.close()
        if self.frontend.to_peer.peer is not None:
            self.frontend.to_peer.peer.close()
        self.frontend.bus.close()
        self.peer.close()
        self.control.close()
        self.frontend.child.control.close()
