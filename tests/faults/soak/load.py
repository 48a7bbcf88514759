"""The clients of a soak. Each session has an address, a login, an ACL and paths of its own."""

from __future__ import annotations

import itertools
import ssl
import time
from collections import deque
from functools import partial
from pathlib import Path

from tests.faults.soak.members import MEMBERS
from tests.faults.soak.tally import Tally
from tests.harness import wire
from tests.harness.secured import Secured
from zkd.base.sasl.digest import CLIENTS, DigestClient, keys

TOP = "/soak"
REGISTERS, ITEMS = 100, 300
STAY_S = 4.0
"""The life of a session."""
RESIDENT_S = 150.0
"""The life of a session that reads steadily, and watches all registers."""
READ_EVERY_S = 0.2
TIMEOUT_MS = 20_000
ABSENT = 10
"""The absent paths that a session asks for."""
PADDING = "x" * 300
"""Long names fill the caches sooner, and make a leak of paths larger."""
OWN_ACL = ((31, "auth", ""), (1, "world", "anyone"))
NODE_CREATED, NODE_EXISTS, AUTH_FAILED = 1, -110, -115
PERSISTENT_WATCH, RECURSIVE_WATCH = 0, 1


def context(ensemble: Secured, certificate: Path) -> ssl.SSLContext:
    made = ssl.create_default_context(cafile=ensemble.directory / "ca.pem")
    made.load_cert_chain(certificate)
    return made


class TlsClient(wire.Client):
    """A session over TLS."""

    def __init__(
        self, tls: ssl.SSLContext, host: str, port: int, source: str, **connect: object
    ) -> None:
        self._tls, self._host = tls, host
        super().__init__(port, 30.0, host, source, timeout_ms=TIMEOUT_MS, **connect)

    def send_raw(self, data: bytes) -> None:
        if not isinstance(self.socket, ssl.SSLSocket):
            self.socket = self._tls.wrap_socket(self.socket, server_hostname=self._host)
        super().send_raw(data)


class Load:
    """Sessions that come and go, over a tree of bounded size."""

    def __init__(self, ensemble: Secured, tally: Tally) -> None:
        files = ensemble.directory / "users" / "app"
        self._tally = tally
        self._port = ensemble.ports["client"]
        self._tls = context(ensemble, files / "app.pem")
        self._keys = keys("app", CLIENTS.realm, (files / "app.password").read_text().strip())
        self._numbers = itertools.count()
        self._items: deque[str] = deque()

    def prepare(self) -> bool:
        """Make the tree. Raises OSError until all members serve."""
        for member in MEMBERS:
            self._connect(member, next(self._numbers)).close()
        paths = [TOP, f"{TOP}/ephemerals", f"{TOP}/items", f"{TOP}/registers"]
        with self._connect(1, next(self._numbers)) as client:
            for path in [*paths, *map(_register, range(REGISTERS))]:
                error, _ = client.call(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))
                assert error in (0, NODE_EXISTS), f"create {path}: error {error}"
            client.close()
        return True

    def start(self, sessions_a_second: float) -> None:
        count = max(round(sessions_a_second * STAY_S), 1)
        every_s = count / sessions_a_second
        for number in range(count):
            self._tally.repeat(self._visit, every_s, every_s * number / count)
        for member in MEMBERS:
            self._tally.repeat(partial(self._reside, member), RESIDENT_S)

    def _connect(self, member: int, number: int, **connect: object) -> TlsClient:
        source = f"127.{1 + (number >> 14) % 100}.{number >> 7 & 127}.{1 + (number & 127)}"
        with self._tally.timed("connect"):
            client = TlsClient(self._tls, f"127.0.0.{member}", self._port, source, **connect)
            try:
                assert client.session.session, "the session has expired"
                login = DigestClient(CLIENTS, "app", self._keys)
                token = login.step(b"")
                while token is not None:
                    token = login.step(client.ask(wire.SASL, wire.buffer(token)).data[4:])
                client.ask(wire.AUTH, wire.auth("digest", b"user-%d:secret" % number))
            except BaseException:
                client.drop()
                raise
        return client

    def _read(self, client: TlsClient, op: int, body: bytes, expected: int = 0) -> None:
        with self._tally.timed("read"):
            error, _ = client.call(op, body)
        assert error == expected, f"{wire.OP_NAMES[op]}: error {error}"

    def _write(self, client: TlsClient, op: int, body: bytes) -> None:
        with self._tally.timed("write"):
            client.ask(op, body)

    def _visit(self) -> None:
        """One session. Of twenty, five expire, one moves, and one ends with a failed login."""
        number, began = next(self._numbers), time.monotonic()
        with self._connect(MEMBERS[number % 3], number) as client:
            self._watch(client, number)
            self._change(client, number)
            self._tally.ending.wait(max(began + STAY_S * 0.8 - time.monotonic(), 0))
            if number % 20 == 1:
                self._move(client, number)
            elif number % 20 == 2:
                self._read(client, wire.AUTH, wire.auth(f"scheme-{number}", b""), AUTH_FAILED)
            elif number % 4:
                client.close()

    def _watch(self, client: TlsClient, number: int) -> None:
        """Set watches of each kind; some never fire."""
        absent = [f"{TOP}/absent-{number}-{one}-{PADDING}" for one in range(ABSENT)]
        self._read(client, wire.EXISTS, wire.watched(absent[0], 1), wire.NO_NODE)
        asked = [wire.request(1, wire.EXISTS, wire.watched(path)) for path in absent[1:]]
        client.send(*asked)
        for _ in asked:
            assert client.next().err == wire.NO_NODE, "an absent znode exists"
        mode = RECURSIVE_WATCH if number % 2 else PERSISTENT_WATCH
        self._read(client, wire.ADD_WATCH, wire.text(absent[1]) + wire.int_(mode))
        self._read(client, wire.GET_DATA, wire.watched(_register(number + 5), 1))
        if number % 10 == 0:
            self._read(client, wire.GET_CHILDREN, wire.watched(f"{TOP}/ephemerals", 1))

    def _change(self, client: TlsClient, number: int) -> None:
        """Create an ephemeral znode. Then set a register, or replace the oldest item."""
        name, data = f"{number}-{PADDING}", b"%100d" % number
        own = f"{TOP}/ephemerals/{name}"
        self._read(client, wire.EXISTS, wire.watched(own, 1), wire.NO_NODE)
        self._write(client, wire.CREATE, wire.create(own, data, OWN_ACL, wire.EPHEMERAL))
        assert (NODE_CREATED, own) in client.events, "a watch has not fired"
        if number % 2:
            self._write(client, wire.SET_DATA, wire.set_data(_register(number // 2), data, -1))
            return
        item = f"{TOP}/items/{name}"
        parts = [(wire.CREATE, wire.create(item, data, OWN_ACL, wire.PERSISTENT))]
        if len(self._items) >= ITEMS:
            parts.append((wire.DELETE, wire.versioned(self._items.popleft(), -1)))
        with self._tally.timed("write"):
            first = client.ask(wire.MULTI, wire.multi(parts)).int_()
        assert first != wire.ERROR, "a multi has failed"
        self._items.append(item)

    def _move(self, client: TlsClient, number: int) -> None:
        client.drop()
        session = {"session": client.session.session, "password": client.session.password}
        with self._connect(MEMBERS[(number + 1) % 3], number, **session) as moved:
            lists = [[_register(number)], [f"{TOP}/absent-{number}"], []]
            self._read(moved, wire.SET_WATCHES, wire.set_watches(0, lists))
            moved.close()

    def _reside(self, member: int) -> None:
        with self._connect(member, next(self._numbers)) as client:
            client.ask(wire.ADD_WATCH, wire.text(f"{TOP}/registers") + wire.int_(RECURSIVE_WATCH))
            for number in range(int(RESIDENT_S / READ_EVERY_S)):
                self._read(client, wire.GET_DATA, wire.watched(_register(number)))
                client.events.clear()
                if self._tally.ending.wait(READ_EVERY_S):
                    break
            client.close()


def _register(number: int) -> str:
    return f"{TOP}/registers/{number % REGISTERS}"
