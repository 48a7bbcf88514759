"""A client of the console's JSON API."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import urlencode

from tests.harness.admin import Answer, ask
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import TIMES, four_letters
from zkd.testing import Server

LATE = b"did not respond within a second"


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
            if answer.status != 503 or LATE not in answer.body:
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
