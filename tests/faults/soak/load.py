"""The clients and operators of a soak, and the tally of their observations.

Each session has an address, a login, an ACL and paths of its own.

Ten sessions begin each second, and the tree has a bounded size. These are the bounds of what the
load can make grow, with one front-end:

- Front-end: znodes, absent paths and replies, 3/4 of `cache.bytes`; addresses of ended sessions,
  10,000, which take 3 MB and fill in about 50 minutes; last clients of closed and of abandoned
  sessions, about 5,000 each, which fill as fast if half of the sessions are abandoned; busiest
  paths, sessions and users, 2,000 each; recent requests, 1,000; threads for logins, 16 for each
  scheme.
- Peer: znodes, including deleted ones, 1/4 of `cache.bytes`.
- Both: names of identities, about 1,000 for each table; parsed ACLs, 1,024; SQLite's pages, 4 MB.
- Admin: callers that are not yet in a segment, 1/32 of `memory.budget`; sign-ins, 10,000; samples
  of the charts, 2,600, which fill for 30 hours but take less than 1 MB; the timeline, 2 MiB; parsed
  names of files, 16,384.
- Backup: transactions that are not yet in a large segment, 8 MB, and two copies while it is sent.
- All: parsed addresses, 4,096 for each cache; keys of a metric, 1,000; samples of a summary, 4,096.

Watches, logins, leases and TLS state end with their connection.
"""

from __future__ import annotations

import http.client
import itertools
import json
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import TextIO

from tests.faults.soak.members import MB, MEMBERS
from tests.faults.soak.report import Figures, percentile
from tests.harness import wire
from tests.harness.monitoring import parsed
from tests.harness.secured import Secured
from tests.harness.words import TIMES
from zkd.base.sasl.digest import CLIENTS, DigestClient, keys

LOGGED_MAX = 1000
"""Further failures are only counted."""


class Tally:
    """Latencies, gauges and failures. It is safe for threads."""

    def __init__(self, log: TextIO) -> None:
        self.ending = threading.Event()
        self._log = log
        self._began = time.monotonic()
        self._lock = threading.Lock()
        self._threads: list[threading.Thread] = []
        self._latencies: dict[str, list[float]] = {}
        self._gauges: dict[tuple[str, str], float] = {}
        self._totals: dict[tuple[str, str], float] = {("clients", "failures"): 0}

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._began

    def repeat(self, step: Callable[[], None], every_s: float, first_s: float = 0.0) -> None:
        """Call `step` in a thread until the end. A failure is counted, and a late step is not made
        up for."""

        def run() -> None:
            due = time.monotonic() + first_s
            while not self.ending.wait(max(due - time.monotonic(), 0)):
                try:
                    step()
                except Exception as error:  # noqa: BLE001  the run goes on
                    self._failed(error)
                due = max(due + every_s, time.monotonic())

        self._threads.append(threading.Thread(target=run, daemon=True))
        self._threads[-1].start()

    def end(self, within_s: float = 30.0) -> None:
        self.ending.set()
        deadline = time.monotonic() + within_s
        for thread in self._threads:
            thread.join(max(deadline - time.monotonic(), 0))

    def _failed(self, error: Exception) -> None:
        with self._lock:
            self._totals["clients", "failures"] += 1
            if self._totals["clients", "failures"] <= LOGGED_MAX and not self._log.closed:
                print(f"{self.seconds:.0f} s: {error!r}"[:500], file=self._log, flush=True)

    @contextmanager
    def timed(self, kind: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        took_ms = (time.monotonic() - began) * 1000
        with self._lock:
            self._latencies.setdefault(kind, []).append(took_ms)
            self._totals[kind, "done"] = self._totals.get((kind, "done"), 0) + 1

    def note(self, figures: Figures) -> None:
        with self._lock:
            self._gauges.update(figures)

    def take(self) -> Figures:
        """The totals, and what was observed since the last call."""
        with self._lock:
            latencies, self._latencies = self._latencies, {}
            figures, self._gauges = self._gauges | self._totals, {}
        for kind, values in latencies.items():
            for figure, share in (("p50_ms", 0.5), ("p99_ms", 0.99), ("max_ms", 1.0)):
                figures[kind, figure] = percentile(values, share)
        return figures


# ---- The sessions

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
        """One session. Of twenty, eight expire, one moves, and one ends with a failed login."""
        number, began = next(self._numbers), time.monotonic()
        with self._connect(MEMBERS[number % 3], number) as client:
            self._watch(client, number)
            self._change(client, number)
            self._tally.ending.wait(max(began + STAY_S * 0.8 - time.monotonic(), 0))
            if number % 20 == 1:
                self._move(client, number)
            elif number % 20 == 2:
                self._read(client, wire.AUTH, wire.auth(f"scheme-{number}", b""), AUTH_FAILED)
            elif number % 20 < 12:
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


# ---- The operators, who scrape the metrics and keep the console open

SCRAPE_EVERY_S = 10.0
POLL_EVERY_S = 3.0
ROUTES = (
    "/overview",
    "/series",
    "/sessions?members=all",
    "/top?members=all",
    "/slow?members=all",
    "/timeline?members=all",
    f"/locks?path={TOP}",
    f"/children?path={TOP}/ephemerals",
    f"/znode?path={TOP}/registers/1",
    f"/history?path={TOP}/registers/1&limit=5",
)
GAUGES = {"znodes": "znode_count", "watches": "watch_count", "sessions": "global_sessions"}
CACHES = {"frontend": "frontend 1", "peer": "peer"}


class Operators:
    """One scraper and one console for each member."""

    def __init__(self, ensemble: Secured, tally: Tally) -> None:
        self._ports = ensemble.ports
        self._tally = tally
        self._tls = context(ensemble, ensemble.directory / "prometheus" / "prometheus.pem")
        self._password = (ensemble.directory / "operator.password").read_text().strip()
        self._routes = {member: itertools.cycle(ROUTES) for member in MEMBERS}
        self._cookies: dict[int, str] = {}
        self._elections: dict[int, float] = {}
        """How many elections each member had at its first scrape."""

    def start(self) -> None:
        for member in MEMBERS:
            share = member / len(MEMBERS)
            self._tally.repeat(partial(self._scrape, member), SCRAPE_EVERY_S, share * 5)
            self._tally.repeat(partial(self._poll, member), POLL_EVERY_S, share * POLL_EVERY_S)

    def _scrape(self, member: int) -> None:
        address = f"127.0.0.{member}", self._ports["metrics"]
        connection = http.client.HTTPSConnection(*address, timeout=60, context=self._tls)
        with self._tally.timed("scrape"), closing(connection):
            connection.request("GET", "/metrics")
            answer = connection.getresponse()
            text = answer.read().decode()
        assert answer.status == 200, f"/metrics: status {answer.status}"
        found = parsed(text)
        if found.get("zkd_missing_processes"):  # a process was late, so the sums lack its part
            return
        figures = {(f"{member} member", figure): found[name] for figure, name in GAUGES.items()}
        for name, process in CACHES.items():
            size = found[f'zkd_cache_bytes{{process="{process}"}}']
            figures[f"{member} {name}", "cache_mb"] = size / MB
        elections = found["looking_count"]
        since = elections - self._elections.setdefault(member, elections)
        self._tally.note(figures | {(f"{member} member", "elections"): since})

    def _poll(self, member: int) -> None:
        """Ask for the next route. Each round of the routes has a sign-in of its own."""
        route = next(self._routes[member])
        if route == ROUTES[0] or member not in self._cookies:
            if member in self._cookies:
                self._ask(member, "/logout", {})
            login = {"scheme": "sasl", "user": "operator", "password": self._password}
            self._cookies[member] = self._ask(member, "/login", login).partition(";")[0]
        with self._tally.timed("console"):
            self._ask(member, route)

    def _ask(self, member: int, route: str, body: object = None) -> str:
        """Send a request, again if a process was late with its part; the cookie that it sets."""
        headers = {"Content-Type": "application/json", "Cookie": self._cookies.get(member, "")}
        method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
        address = f"127.0.0.{member}", self._ports["admin"]
        for _ in range(TIMES):
            with closing(http.client.HTTPConnection(*address, timeout=60)) as connection:
                connection.request(method, f"/api/v1{route}", content, headers)
                answer = connection.getresponse()
                text = answer.read()
            if answer.status != 503:
                break
        assert answer.status == 200, f"{route}: status {answer.status}, {text[:200]!r}"
        return answer.getheader("Set-Cookie", "")
