"""A stranger at every port on which the test's own servers listen.

The ports are read from the processes, and every port is asked in every protocol that a server
speaks, with and without TLS. So a new port is probed without being named here.

Requests for the admin port are made from the server's own table of routes, and their parameters are
filled by name. A required parameter with an unknown name is an error, so a new route is either
tested or noticed.
"""

from __future__ import annotations

import base64
import itertools
import json
import re
import socket
import ssl
import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote, urlencode

import psutil

from tests.harness import plants, wire
from tests.harness.plants import Login, Session
from tests.harness.process_tree import descendants
from zkd.config import load
from zkd.plugins import loader
from zkd.server.admin.observers.runner import pages_of
from zkd.server.admin.web.commands import AdminCommand
from zkd.server.admin.web.handlers import Route
from zkd.server.admin.web.routes import routes
from zkd.telemetry.status.four_letter_words import WORDS
from zkd.testing.ports import HOST

SILENT_S = 2.0
"""A port that says nothing for this long does not speak the protocol."""
QUIET_S = 0.5
"""An answer that has no end, such as a stream, is read until it pauses this long."""
HEADERS = ("", "Authorization: ip\r\n", "Authorization: digest made:up\r\n")
OBSERVERINFO, ACKEPOCH = 16, 18
READING_WORDS = sorted(WORDS - {"crst", "srst", "stmk"})
"""The others would erase plants, and their answers are fixed."""
_hosts = itertools.count(2)


def listening_ports(roots: Iterable[int]) -> list[int]:
    """The TCP ports on which these processes and their descendants listen."""
    sockets = []
    for pid in (pid for root in roots for pid in (root, *descendants(root))):
        with suppress(psutil.NoSuchProcess, OSError):
            sockets += psutil.Process(pid).net_connections("tcp")
    return sorted({one.laddr.port for one in sockets if one.status == psutil.CONN_LISTEN})


def new_address() -> str:
    """A loopback address that no earlier connection had, so that no limit hides an answer."""
    return socket.inet_ntoa(struct.pack(">I", (127 << 24) + (1 << 16) + next(_hosts)))


@contextmanager
def _connected(
    port: int, tls: ssl.SSLContext | None, wait_s: float, source: str = ""
) -> Iterator[socket.socket]:
    with (
        socket.create_connection((HOST, port), wait_s, (source or new_address(), 0)) as plain,
        tls.wrap_socket(plain, server_hostname=HOST) if tls else plain as connection,
    ):
        yield connection


def exchange(
    port: int, tls: ssl.SSLContext | None, sent: bytes, wait_s: float = 60, source: str = ""
) -> bytes:
    """Everything that a port answers to these bytes, sent from `source` or from a new address."""
    answer = b""
    with suppress(OSError), _connected(port, tls, wait_s, source) as connection:
        connection.sendall(sent)
        while part := connection.recv(1 << 16):
            answer += part
            if b"text/event-stream" in answer[:1000]:
                connection.settimeout(QUIET_S)
    return answer


def words(port: int, tls: ssl.SSLContext | None, which: Iterable[str]) -> bytes:
    """The answers to four-letter words."""
    return b"\n".join(exchange(port, tls, word.encode() + bytes(8)) for word in which)


def _as_observer(port: int, tls: ssl.SSLContext | None) -> bytes:
    """What an observer without data is sent, up to the first plant: a leader sends its tree."""

    def packet(kind: int, data: bytes) -> bytes:
        return wire.int_(kind) + wire.long(0) + wire.buffer(data) + wire.int_(-1)

    answer = b""
    with suppress(OSError), _connected(port, tls, 2 * QUIET_S) as connection:
        connection.sendall(packet(OBSERVERINFO, struct.pack(">qiq", 99, 0x10000, 0)))
        answer = connection.recv(1 << 16)
        connection.settimeout(20)
        connection.sendall(packet(ACKEPOCH, wire.int_(0)))
        while not plants.PLANT.search(answer) and (part := connection.recv(1 << 16)):
            answer += part
    return answer


def _as_candidate() -> bytes:
    """The first message at an election port, and a vote."""
    first = wire.long(-65536) + wire.long(99) + wire.text(f"{HOST}:1")
    return first + wire.frame(struct.pack(">iqqqqi", 0, 99, 0, 1, 0, 2) + wire.buffer(b""))


def _as_client(port: int, tls: ssl.SSLContext | None) -> Iterator[bytes]:
    for login in (Login(tls=tls), Login("digest", "made", "up", tls)):
        with suppress(OSError), Session(port, login) as session:
            session.read_all()
            yield bytes(session.received)


def _by_http(port: int, tls: ssl.SSLContext | None, urls: list[str]) -> set[str]:
    def get(url: str, header: str = "") -> bytes:
        request = f"GET {url} HTTP/1.0\r\nHost: {HOST}\r\n{header}\r\n"
        return exchange(port, tls, request.encode())

    def found(url: str, header: str) -> set[str]:
        return plants.found_in(get(url, header)) - plants.found_in(url.encode())

    if b"zkd_compiled" in get("/any/path"):  # the port for metrics has one answer for all paths
        urls = []
    asked = itertools.product(["/metrics", "/", *urls], HEADERS)
    with ThreadPoolExecutor(8) as threads:
        return set().union(*threads.map(lambda pair: found(*pair), asked))


def _ask(port: int, tls: ssl.SSLContext | None, urls: list[str]) -> dict[str, set[str]]:
    """The plants that one port gives away, by protocol."""
    greeting = exchange(port, tls, b"srvr / HTTP/1.0\r\n\r\n", SILENT_S)
    if greeting.startswith(b"HTTP/"):
        return {"http": _by_http(port, tls, urls)}
    if greeting:
        answers = {
            "client": b"\n".join(_as_client(port, tls)),
            "words": words(port, tls, READING_WORDS),
        }
    else:
        answers = {
            "quorum": _as_observer(port, tls),
            "election": exchange(port, tls, _as_candidate(), QUIET_S),
        }
    return {protocol: plants.found_in(answer) for protocol, answer in answers.items()}


def probe(ports: list[int], tls: ssl.SSLContext, urls: list[str]) -> dict[str, set[str]]:
    """The plants that a stranger gets, by "PORT PROTOCOL". `tls` has no certificate."""
    doors = [(port, context) for port in ports for context in (None, tls)]
    with ThreadPoolExecutor(len(doors)) as threads:
        found = list(threads.map(lambda door: _ask(*door, urls), doors))
    return {
        f"{port} {protocol}{' by TLS' if context else ''}": leaked
        for (port, context), by_protocol in zip(doors, found, strict=True)
        for protocol, leaked in by_protocol.items()
        if leaked
    }


VALUES: Mapping[str, Sequence[object]] = {
    "q": ["Q"],
    "acl": [[{"scheme": "world", "id": "anyone", "perms": "cdrwa"}]],
    "aversion": [0],
    "mode": ["replace"],
    "to": ["/copied"],
    "members": ["all"],
    "routine": ["fold"],
    "name": ["disk-full"],
    "file": ["", "main.js", "../../../../zoo1.cfg"],
    "version": [-1],
    "data": [base64.b64encode(b"overwritten").decode()],
    "scheme": ["digest"],
    "page": ["http://127.0.0.1/console/"],
    "plan": ["made-up"],
    "state": ["made-up"],
    "traceMask": [306],
    "percentage": [0],
}
OPTIONAL = {"members", "path", "routine"}
"""Parameters that are sent although they are not required. The request is also made without."""
MOMENTS = {"zxid", "action"}
"""Optional parameters that are sent with each zxid at which the path was written."""
IGNORED = {
    *(
        "cursor",
        "limit",
        "sort",
        "prefix",
        "q",
        "op",
        "by",
    ),  # select from what is sent without them
    *("since_ms", "until_ms", "minutes"),  # the default periods include the whole test
    *("czxid", "force", "conflicts", "delete_ephemerals", "other_ensemble"),  # guards of writes
    *("user", "password"),  # the header has the logins
    "streaming",  # only removes the body
    *("scope", "older", "older_routine"),  # narrow a plan of the whole subtree, or choose its side
    "operation",  # chooses which permission `why` explains
}
"""Optional parameters that are never sent. One that can add to an answer belongs in OPTIONAL."""
OF_PAGES = {"after": "0x0"}
"""A plugin's page declares no parameters."""


@dataclass(frozen=True)
class Request:
    route: Route = field(repr=False, compare=False)
    method: str
    url: str
    body: bytes = b""

    def encoded(self, header: str = "") -> bytes:
        """The bytes of the request. `header` is one more line, or empty."""
        lines = [f"{self.method} {self.url} HTTP/1.0", "Host: 127.0.0.1", header]
        if self.method != "GET":
            lines += ["Content-Type: application/json", f"Content-Length: {len(self.body)}"]
        return "".join(f"{line}\r\n" for line in lines if line).encode() + b"\r\n" + self.body


def table(zoo_cfg: Path) -> list[Route]:
    """The routes of the server with this file, with the pages of its plugins."""
    config = load(zoo_cfg)
    plugins = loader.load({**config.raw, "metrics.exporters": ""}, "admin")
    return routes(config, pages_of(plugins.observers, plugins.faults))


def requests(
    route: Route, zxids: Mapping[str, list[int]], session: int, paths: Iterable[str] = plants.PATHS
) -> Iterator[Request]:
    """A request for each combination of values. `zxids`: when each path was written."""
    values = {**VALUES, "path": list(dict.fromkeys(paths)), "id": [hex(session)], "zxid": [None]}
    in_path = re.findall(r"\{(\w+)\}", route.path)
    in_query, in_body = _parameters(route)
    choices = {}
    for name, required in {**dict.fromkeys(in_path, True), **in_query, **in_body}.items():
        if required or name == "zxid":
            assert name in values, f"{route.method} {route.path}: add {name} to VALUES"
            choices[name] = values[name]
        elif name in OPTIONAL:
            choices[name] = [None, *values[name]]
    for combination in itertools.product(*choices.values()):
        chosen = dict(zip(choices, combination, strict=True))
        moments = zxids.get(str(chosen.get("path")), [1]) if "zxid" in chosen else [None]
        forms = ["zxid", *["action"] * ("action" in in_query)]
        for zxid, form in itertools.product(moments, forms):
            given = chosen | {form: zxid and hex(zxid)}
            path = route.path.format_map({name: quote(str(given[name]), "") for name in in_path})
            query = {name: given[name] for name in in_query if given.get(name) is not None}
            query |= OF_PAGES if is_page(route) else {}
            body = json.dumps({name: given[name] for name in in_body if name in given}).encode()
            url = f"{path}?{urlencode(query)}" if query else path
            yield Request(route, route.method, url, b"" if route.method == "GET" else body)


def is_page(route: Route) -> bool:
    return route.handler.__name__ == "PageHandler"


def optional_parameters(route: Route) -> set[str]:
    return {name for part in _parameters(route) for name, required in part.items() if not required}


def _parameters(route: Route) -> tuple[dict[str, bool], dict[str, bool]]:
    """Whether each parameter of the query, and each field of the body, is required."""
    target = route.target
    if isinstance(target, AdminCommand):
        schema = target.body[1] if target.body else {}
        query = {parameter.name: parameter.required for parameter in target.parameters}
        required = schema.get("required", ())
        return query, {name: name in required for name in schema.get("properties", ())}
    query, body = (
        {name.rstrip("!"): name.endswith("!") for name in getattr(target, part, "").split()}
        for part in ("query", "body")
    )
    return query, body


def reading_urls(zoo_cfg: Path, zxids: Mapping[str, list[int]], session: int) -> list[str]:
    """The URLs of all requests that erase no plant, without the aliases of commands."""
    unique = {
        (route.name, route.method): route
        for route in table(zoo_cfg)
        if route.method == "GET" and not erases_plants(route)
    }
    return [one.url for route in unique.values() for one in requests(route, zxids, session)]


def erases_plants(route: Route) -> bool:
    """Whether a route changes the server. A snapshot does not."""
    return route.changes and not (isinstance(route.target, AdminCommand) and route.target.streams)
