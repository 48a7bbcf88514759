"""A real front-end in one process, for hostile bytes: its peer is a function, its socket a list.

Handshakes, reads, watches and logins are done by the front-end's own code on its own event loop;
writes by the peer's `Preparer`, at once. The tree on disk is a fresh one and stays so.
"""

from __future__ import annotations

import asyncio
import shutil
import socket
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tests.harness import connection_states
from tests.harness.certificates import Authority
from zkd.base.bus import messages as bus
from zkd.base.jute.protocol import Op
from zkd.base.pieces import Encoded, joined
from zkd.base.sasl import users
from zkd.config import load
from zkd.config.derived import storage_settings
from zkd.server.child import Board, Child
from zkd.server.frontend.connections import states
from zkd.server.frontend.ports.acceptor import ClientProtocol
from zkd.server.frontend.process import FrontEndProcess
from zkd.storage.engine import Engine
from zkd.storage.txnlog.replay import replayer
from zkd.telemetry import logs
from zkd.tree.prepare import Preparer
from zkd.tree.state import TreeState

SESSION = 0x100000000000001
PASSWORD = bytes(range(16))
NODES_MAX = 300
"""The tree begins anew when it has more."""
LOGGING = """\
outputs:
  - to: file
    path: /dev/null
    size: 0
"""


class Transport:
    """Takes what the server writes, holds it against the framing, and keeps nothing."""

    def __init__(self) -> None:
        self.closing = False
        self.reading = True
        self.written = 0
        self.words = False
        """The answer is text, or TLS."""
        self.protocol: Any = None

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        values = {"peername": ("127.0.0.1", 40000), "socket": SimpleNamespace(fileno=lambda: 10)}
        return values.get(name, default)

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol

    def get_protocol(self) -> Any:
        return self.protocol

    def write(self, data: bytes) -> None:
        self.written += len(data)
        at = 0
        if isinstance(self.protocol, ClientProtocol) and self.protocol.client.state == states.WORD:
            return
        while at < len(data) and not self.words:
            size = int.from_bytes(data[at : at + 4], "big", signed=True)
            assert 16 <= size <= len(data) - at - 4, f"a reply of {size} bytes"
            at += 4 + size

    def close(self) -> None:
        self.closing = True

    abort = close

    def is_closing(self) -> bool:
        return self.closing

    def is_reading(self) -> bool:
        return self.reading

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def set_write_buffer_limits(self, *limits: int, **named: int) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return 0


class StandIn:
    """The peer and storage: a request is a transaction at once, and committed."""

    launch = 1

    def __init__(self, front: Front) -> None:
        self.front = front
        self.zxid = 0
        self.identities: dict[int, Any] = {}
        settings = front.replica.settings
        self.base = front.replica.open_tree()
        self.state = TreeState(self.base, cache_bytes=1 << 20, settings=settings)
        self.preparer = Preparer(self.state, settings, front.frontend.auth)

    def send_frame(self, frame: Encoded) -> None:
        self.send(bus.decode(joined(frame)))

    def send(self, message: bus.Message) -> None:
        if not isinstance(message, bus.RequestsMessage):
            return
        stream = self.front.frontend.from_peer
        for number, xid, op, payload in message.items:
            answer = self._answer(number, xid, op, payload)
            if answer is not None:
                stream.answers.append((self.zxid, (number, xid, self.zxid, *answer)))
        stream.committed = self.zxid
        self.front.frontend.commits.apply_ready(float("inf"))

    def _answer(self, number: int, xid: int, op: int, payload: Any) -> tuple[int, Any] | None:
        if op in (bus.NEW_SESSION, bus.REATTACH):
            self.identities[number] = payload[-1]
            if op == bus.REATTACH and payload[:2] != (SESSION, PASSWORD):
                return bus.REFUSED, None
            return bus.ATTACHED, (SESSION, 30000, PASSWORD)
        if op in (bus.IDENTITIES, bus.GONE):
            self.identities[number] = payload if op == bus.IDENTITIES else ()
            return None
        if op == Op.SYNC:
            return bus.SYNCED, None
        op = Op.CREATE_SESSION if op == bus.CLIENT_SESSION else op
        now_ms = int(time.time() * 1000)
        who = self.identities.get(number, ())
        done = self.preparer.prepare(op, payload, SESSION, xid, who, self.zxid + 1, now_ms)
        err, body, effects, results = done
        if not body:
            return bus.UNREADABLE, None
        self.zxid += 1
        launch = self.front.frontend.child.launch
        txn = (self.zxid, launch, number, xid, err, body, effects, results)
        self.front.frontend.from_peer.txns.append(txn)
        return None


class Front:
    """See the module's text. `close` removes its files."""

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="zkd-fuzz-"))
        (self.folder / "logging.yaml").write_text(LOGGING)
        told: dict[str, object] = {"dataDir": self.folder, "frontends": 1}
        users.write(self.folder / "users", {"clients": {"ann": users.hashed("ann", "clients", "")}})
        told |= {"sasl.users": self.folder / "users"}
        authority = Authority(self.folder)
        told |= {
            "ssl.keyStore.location": authority.issue("server"),
            "client.portUnification": "true",
        }
        told |= {"ssl.trustStore.location": authority.trusted, "clientPort": 1}
        told |= {"log.config": self.folder / "logging.yaml", "extendedTypesEnabled": "true"}
        config = load(None, {key: str(value) for key, value in told.items()})
        logs.setup(config.log_config, "frontend 1")
        settings = storage_settings(config)
        replay = replayer(settings)
        Engine(config.data_dir, config.data_log_dir, settings, effects_of=replay).close()
        self.ours, theirs = socket.socketpair()
        child = Child("frontend 1", 1, config, theirs, self.folder, Board(1))
        self.loop = asyncio.new_event_loop()
        self.frontend = FrontEndProcess(child, child.join_bus(), self.loop)
        self.replica = self.frontend.replica
        self.begin()

    def begin(self) -> None:
        """An empty tree."""
        replica, frontend = self.replica, self.frontend
        if replica.started:
            replica.view.reader.close()
            self.peer.base.close()
        replica.started = False
        replica.watches.__init__()  # type: ignore[misc]
        replica.catch_up(0)
        frontend.grant.deadline = float("inf")
        frontend.grant.writes = bus.ACCEPT
        frontend.from_peer.incarnation = 1
        frontend.from_peer.txns.clear()
        frontend.from_peer.answers.clear()
        self.peer: StandIn = StandIn(self)
        frontend.to_peer.peer = self.peer  # type: ignore[assignment]
        frontend.applied.publish()
        frontend.grant.serving = True

    def client(self, *, attached: bool) -> ClientProtocol:
        """Somebody has connected; with `attached` he has a session, too."""
        if self.peer.state.node_count > NODES_MAX:
            self.begin()
        frontend = self.frontend
        conn = frontend.acceptor.protocol()
        client = conn.client
        transport = Transport()
        transport.protocol = conn
        conn.connection_made(transport)
        if attached:
            client.await_session()
            client.add_forwarded(0, bus.REATTACH)
            self.peer.identities[client.number] = client.identities
            frontend.handshakes.attach(client, SESSION, 30000, PASSWORD)
            client.flush()
        return conn

    def unknown(self, pieces: Iterable[bytes]) -> None:
        """Somebody comes to the port for both, with TLS or without, sends this and goes."""
        transport = Transport()
        transport.words = True
        transport.set_protocol(self.frontend.tls.either())
        transport.protocol.connection_made(transport)
        for piece in pieces:
            if transport.closing:
                break
            transport.protocol.data_received(piece)
            self._settle()
        transport.protocol.connection_lost(None)
        self._settle()
        assert self.frontend.tls.handshakes == 0

    def feed(self, conn: ClientProtocol, data: bytes) -> None:
        """Bytes have come; whatever they set off is done when this returns."""
        if conn.client.transport.closing:
            return
        conn.data_received(data)
        self._settle()

    def _settle(self) -> None:
        self.loop.run_until_complete(asyncio.sleep(0))
        while self.frontend.tasks.running:
            self.loop.run_until_complete(asyncio.gather(*self.frontend.tasks.running))
        while any(map(self.frontend.logins.waits, self.frontend.clients.connections.values())):
            self.loop.run_until_complete(asyncio.sleep(0))
        self.loop.run_until_complete(asyncio.sleep(0))
        connection_states.check(self.frontend.clients.connections.values())

    def leave(self, conn: ClientProtocol) -> None:
        """The client goes; nothing of it may be left."""
        conn.client.transport.close()
        conn.connection_lost(None)
        self._settle()
        clients = self.frontend.clients
        left = (clients.connections, clients.sessionless, self.replica.watches.count)
        assert not any(left), left

    def close(self) -> None:
        """Give everything back."""
        self.loop.run_until_complete(self.loop.shutdown_default_executor())
        self.loop.close()
        self.frontend.bus.close()
        self.ours.close()
        self.frontend.child.control.close()
        shutil.rmtree(self.folder, ignore_errors=True)
