"""Requests for every route of the admin port, made from the server's own table of routes.

Parameters are filled by their names. A required parameter with an unknown name is an error, so a
new route is either tested or noticed.
"""

from __future__ import annotations

import base64
import itertools
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote, urlencode

from tests.harness import plants
from zkd.config import load
from zkd.plugins import loader
from zkd.server.admin.observers import pages_of
from zkd.server.admin.web.commands import Command
from zkd.server.admin.web.handlers import Route
from zkd.server.admin.web.routes import routes

VALUES: Mapping[str, Sequence[object]] = {
    "path": plants.PATHS,
    "q": ["Q"],
    "acl": [[{"scheme": "world", "id": "anyone", "perms": "cdrwa"}]],
    "aversion": [0],
    "mode": ["replace"],
    "to": ["/copied"],
    "members": ["all"],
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
OPTIONAL = {"members", "path"}
"""Parameters that are sent although they are not required. The request is also made without."""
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


def requests(route: Route, zxids: Mapping[str, list[int]], session: int) -> Iterator[Request]:
    """A request for each combination of values. `zxids`: when each path was written."""
    values = {**VALUES, "id": [hex(session)], "zxid": [None]}
    in_path = re.findall(r"\{(\w+)\}", route.path)
    in_query, in_body = _parameters(route)
    choices = {}
    for name, required in {**dict.fromkeys(in_path, True), **in_query, **in_body}.items():
        if required:
            assert name in values, f"{route.method} {route.path}: add {name} to VALUES"
            choices[name] = values[name]
        elif name in OPTIONAL:
            choices[name] = [None, *values[name]]
    for combination in itertools.product(*choices.values()):
        chosen = dict(zip(choices, combination, strict=True))
        moments = zxids.get(str(chosen.get("path")), [1]) if "zxid" in chosen else [None]
        for zxid in moments:
            given = chosen | {"zxid": zxid and hex(zxid)}
            path = route.path.format_map({name: quote(str(given[name]), "") for name in in_path})
            query = {name: given[name] for name in in_query if given.get(name) is not None}
            query |= OF_PAGES if is_page(route) else {}
            body = json.dumps({name: given[name] for name in in_body if name in given}).encode()
            url = f"{path}?{urlencode(query)}" if query else path
            yield Request(route, route.method, url, b"" if route.method == "GET" else body)


def is_page(route: Route) -> bool:
    return route.handler.__name__ == "PageHandler"


def _parameters(route: Route) -> tuple[dict[str, bool], dict[str, bool]]:
    """Whether each parameter of the query, and each field of the body, is required."""
    target = route.target
    if isinstance(target, Command):
        fields = target.body[1].get("required", ()) if target.body else ()
        return {one[0]: one[1] for one in target.parameters}, dict.fromkeys(fields, True)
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
    return route.changes and not (isinstance(route.target, Command) and route.target.streams)
