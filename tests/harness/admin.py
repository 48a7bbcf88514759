"""Clients of the admin server and of the console's API; the answers of Apache ZooKeeper 3.9.5.

`apache_admin.json` has what 3.9.5 answered in each role after `scene`. Debian's 3.8.0 is asked
itself. To write the file again, with 3.9.5 running:

    python -m tests.harness.admin ROLE=ADMIN_PORT:CLIENT_PORT ... > tests/harness/apache_admin.json
"""

from __future__ import annotations

import http.client
import json
import re
import ssl
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import urlencode

from kazoo.client import KazooClient

from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import TIMES, again, four_letters
from zkd.testing import Server

RECORDED = Path(__file__).with_name("apache_admin.json")
COMMANDS = """configuration connections dirs dump get_trace_mask hash initial_configuration
    is_read_only last_snapshot leader observers ruok server_stats set_trace_mask?traceMask=306
    set_trace_mask set_trace_mask?traceMask=x stats voting_view watch_summary watches
    watches_by_path zabstate nonsense connection_stat_reset stat_reset
    observer_connection_stat_reset""".split()  # noqa: SIM905
ON = {"admin.enableServer": "true", "admin.serverPort": 0}
"""Settings of a throwaway server whose admin server is wanted, on a free port."""
MONITORED = ON | {"role.monitor": "ip:127.0.0.0/8"}
"""The same, and every caller of the test has the role that shows clients and the past."""
OPERATED = ON | {"role.admin": "ip:127.0.0.0/8"}
"""The same, and every caller of the test may copy and replace a tree with protected znodes."""


@dataclass(frozen=True, slots=True)
class Answer:
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


def ask(
    port: int,
    path: str,
    *,
    method: str = "GET",
    authorization: str | None = None,
    body: bytes | None = None,
    headers: dict[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
) -> Answer:
    """One request on a connection of its own."""
    sent = dict(headers or {})
    if authorization is not None:
        sent["Authorization"] = authorization
    connection = (
        http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        if tls is None
        else http.client.HTTPSConnection("127.0.0.1", port, timeout=60, context=tls)
    )
    try:
        connection.request(method, path, body, sent)
        answer = connection.getresponse()
        found = {name.lower(): value for name, value in answer.getheaders()}
        return Answer(answer.status, found, answer.read())
    finally:
        connection.close()


def ask_all(port: int, path: str, **more: Any) -> Answer:
    """The same, asked again if one of the server's processes was late with its part."""
    return again(lambda: ask(port, path, **more))


class Logging(Protocol):
    """A server of any harness."""

    @property
    def log(self) -> Path: ...


def port_of(server: Logging) -> int:
    """Where a server's admin server listens, when it does."""
    found: list[str] = []

    def look() -> bool:
        text = server.log.read_text(errors="replace")
        found[:] = re.findall(r"web\.listening .*?port=(\d+)", text)
        return bool(found)

    until(look)
    return int(found[-1])


def link_header(data_dir: Path) -> str:
    """The Authorization header with the token of a server's link."""
    file = data_dir / "console.url"
    until(file.exists)
    return f"zkd-link {file.read_text().strip().partition('#token=')[2]}"


def scene(client: KazooClient) -> None:
    """A session with an ephemeral znode and two watches."""
    client.ensure_path("/scene")
    client.create("/scene/mine", b"", ephemeral=True)
    client.get("/scene", watch=lambda event: None)
    client.exists("/missing", watch=lambda event: None)


def answers(admin_port: int, client_port: int) -> dict[str, Any]:
    """What all commands answer while the scene stands."""
    client = KazooClient(f"127.0.0.1:{client_port}")
    client.start()
    try:
        scene(client)
        return {name: ask(admin_port, f"/commands/{name}").json for name in COMMANDS}
    finally:
        client.stop()
        client.close()


def all_answers(admin_port: int, client_port: int) -> dict[str, Any]:
    """The same, asked again if one of the server's processes was late with its part."""
    return again(lambda: answers(admin_port, client_port))


def alike(one: Any, other: Any) -> bool:
    """Whether two answers have the same names and types, in the same nesting. Of a list, and of an
    object whose names are ids, zxids or paths, the first item counts; an empty one is like any."""
    if isinstance(one, dict) and isinstance(other, dict):
        if _is_keyed(one) and _is_keyed(other):
            return alike([*one.values()], [*other.values()])
        return one.keys() == other.keys() and all(alike(one[key], other[key]) for key in one)
    if isinstance(one, list) and isinstance(other, list):
        return not one or not other or alike(one[0], other[0])
    if isinstance(one, bool) or isinstance(other, bool):
        return type(one) is type(other)
    numbers = isinstance(one, int | float) and isinstance(other, int | float)
    return numbers or type(one) is type(other)


def _is_keyed(found: dict[str, Any]) -> bool:
    return all(re.fullmatch(r"-?\d+|/.*", name) for name in found)


LATE = re.compile(rb"\bfrontend \d")
"""An error with status 503 names a front-end only if that process was late."""


@dataclass(frozen=True)
class Api:
    """The API on a port, with the headers of one caller."""

    port: int
    headers: dict[str, str] = field(default_factory=dict)

    def with_headers(self, **headers: str) -> Api:
        """The same caller with more headers; `_` in a name stands for `-`."""
        more = {name.replace("_", "-"): value for name, value in headers.items()}
        return replace(self, headers=self.headers | more)

    def user(self, authorization: str) -> Api:
        return self.with_headers(Authorization=authorization)

    def signed_in(self, user: str, password: str) -> Api:
        """A caller with the cookie of a digest sign-in."""
        login = {"scheme": "digest", "user": user, "password": password}
        cookie = self.send("POST", "/login", login).headers["set-cookie"]
        return self.with_headers(Cookie=cookie.partition(";")[0])

    def send(self, method: str, route: str, body: Any = None, **query: object) -> Answer:
        """Send a request. A GET is sent again if a front-end was late with its part."""
        headers = {"Content-Type": "application/json"} | self.headers
        content = None if body is None else json.dumps(body).encode()
        url = f"/api/v1{route}?{urlencode(query)}"
        for _ in range(TIMES if method == "GET" else 1):
            answer = ask(self.port, url, method=method, body=content, headers=headers)
            if answer.status != 503 or not LATE.search(answer.body):
                break
        return answer

    def get(self, route: str, **query: object) -> Any:
        """The answer to a GET that must succeed."""
        answer = self.send("GET", route, **query)
        assert answer.status == 200, answer.body
        return answer.json

    def code(self, method: str, route: str, body: Any = None, **query: object) -> str:
        """The error code of a request; "ok" if it succeeds."""
        answer = self.send(method, route, body, **query)
        return "ok" if answer.status < 300 else answer.json.get("code", str(answer.status))

    def pages(self, route: str, name: str, **query: object) -> list[Any]:
        """The list `name` of all pages of a route."""
        page = self.get(route, **query)
        found = page[name]
        while page["next"] is not None:
            page = self.get(route, **query, cursor=page["next"])
            found += page[name]
        return found


@dataclass(frozen=True)
class Run:
    """A request to the console whose writes wait for the server's storage."""

    server: Server
    future: Future[Answer]

    def until_waiting(self, requests: int) -> None:
        def outstanding() -> int:
            return int(four_letters(self.server.port, "srvr").split("Outstanding:")[1].split()[0])

        until(lambda: outstanding() >= requests)

    def answer(self) -> Any:
        return self.future.result().json


@contextmanager
def interrupted(server: Server, request: Callable[[], Answer]) -> Iterator[Run]:
    """Hold a request after it has planned its writes and before its session has begun."""
    with ThreadPoolExecutor(1) as thread, still(server, "storage"):
        run = Run(server, thread.submit(request))
        run.until_waiting(1)
        yield run


STREAM = MONITORED | {"plugin.observer.change_stream.enabled": "true"}


class Listener:
    """Reads a stream as a browser's EventSource does: comes back with the last id."""

    def __init__(self, port: int, path: str = "/changes", **headers: str) -> None:
        self.port = port
        self.path = path
        self.headers = headers
        self.last = ""

    def events(self) -> Iterator[tuple[str, Any]]:
        """(name, data) until the connection ends."""
        headers = dict(self.headers)
        if self.last:
            headers["Last-Event-ID"] = self.last
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request("GET", self.path, headers=headers)
            answer = connection.getresponse()
            assert answer.status == 200
            assert answer.headers["Content-Type"] == "text/event-stream"
            name, data, ident = "", "", self.last
            while line := answer.readline().decode():
                field, _, value = line.rstrip("\n").partition(": ")
                if field == "event":
                    name = value
                elif field == "id":
                    ident = value
                elif field == "data":
                    data = value
                elif not line.strip():
                    self.last = ident  # an event that was cut off has not been read
                    if data:
                        yield name, json.loads(data)
                    name = data = ""
        finally:
            connection.close()

    def paths(self, until_path: str) -> list[str]:
        """The znodes that are told of, up to this one; over as many connections as it takes."""
        found: list[str] = []
        end = time.monotonic() + 90
        while time.monotonic() < end:
            try:
                for name, data in self.events():
                    assert name == "change", data
                    found += [change["path"] for change in data["changes"]]
                    if found[-1] == until_path:
                        return found
            except ConnectionError, http.client.HTTPException, TimeoutError:
                time.sleep(0.05)  # as EventSource, which waits before it comes back
        raise AssertionError(f"{until_path} was not told of, {len(found)} others were")


def began(one: Server) -> int:
    """The admin server's port, when the stream has begun: what came before that is a gap."""
    port = port_of(one)
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request("GET", "/changes")
        assert connection.getresponse().readline() == b"retry: 1000\n"
    finally:
        connection.close()
    return port


if __name__ == "__main__":
    recorded = {}
    for argument in sys.argv[1:]:
        role, _, ports = argument.partition("=")
        recorded[role] = answers(*map(int, ports.split(":")))
    json.dump(recorded, sys.stdout, indent=1)
    print()
