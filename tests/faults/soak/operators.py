"""What operators do during a soak: they scrape the metrics and keep the console open."""

from __future__ import annotations

import http.client
import itertools
import json
from contextlib import closing
from functools import partial

from tests.faults.soak.load import TOP, context
from tests.faults.soak.members import MB, MEMBERS
from tests.faults.soak.tally import Tally
from tests.harness.monitoring import parsed
from tests.harness.secured import Secured
from tests.harness.words import TIMES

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
