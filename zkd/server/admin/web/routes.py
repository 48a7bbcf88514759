"""The table of all routes of the admin port, and the application that is built from it.

A request reaches a handler only with its `Route`, and `Handler.prepare` compares the route's need
with the caller before the handler runs.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final
from urllib.parse import unquote

from tornado.httputil import HTTPServerRequest
from tornado.web import Application, RequestHandler

from zkd.base import http_guard
from zkd.base.system.known_names import add_machine_names
from zkd.config import Config
from zkd.server.admin.console.handler import (
    ApiHandler,
    EntranceHandler,
    FileHandler,
    NoApiRouteHandler,
    ReturnHandler,
)
from zkd.server.admin.console.routes import PREFIX, RETURN, ROUTES
from zkd.server.admin.console.state import Console
from zkd.server.admin.gate import Need
from zkd.server.admin.web import actions, answers
from zkd.server.admin.web.actions import Limiter
from zkd.server.admin.web.commands import BY_NAME
from zkd.server.admin.web.handlers import Handler, NoRouteHandler, RefusalHandler, Route, Site
from zkd.server.admin.web.pages import PAGES_MAX, PageHandler, page_route

ACTIONS: Final = {
    action.command: action
    for action in (actions.ShedHandler, actions.SnapshotHandler, actions.RestoreHandler)
}


def routes(config: Config, pages: Iterable[str] = ()) -> list[Route]:
    """Every route of the admin port. `pages`: the paths that plugins answer. A route for GET also
    answers HEAD if its handler does."""
    return [*_own_routes(config), *map(page_route, pages), *_console_routes()]


def _own_routes(config: Config) -> Iterator[Route]:
    url = "/" + config.admin_command_url.strip("/")
    for path, name, plain in (
        ("/livez", "livez", answers.LiveHandler),
        ("/readyz", "readyz", answers.ReadyHandler),
        ("/openapi.json", "openapi", answers.DescriptionHandler),
        (url, "commands", answers.IndexHandler),
        (f"{url}/", "commands", answers.IndexHandler),
    ):
        yield Route("GET", path, Need.NOTHING, name, plain, harmless=True)
    for alias, command in BY_NAME.items():
        name = command.names[0]
        methods = ["POST" if command.post else "GET"]
        if command.changes and not command.special:  # Apache ZooKeeper takes them by GET
            methods.append("POST")
        for method in methods:
            yield Route(
                method, f"{url}/{alias}", command.need, name,
                ACTIONS.get(name, answers.CommandHandler), command,
                harmless=command.harmless, changes=command.changes,
            )  # fmt: skip
    for method in ("GET", "POST"):
        yield Route(method, f"{url}/{{name}}", Need.NOTHING, "unknown", answers.UnknownHandler)


def _console_routes() -> Iterator[Route]:
    for path in ("/", "/console"):
        yield Route("GET", path, Need.NOTHING, "console", EntranceHandler)
    yield Route("GET", "/console/{file}", Need.NOTHING, "console", FileHandler)
    for api_route in ROUTES:
        name, changes = f"console_{api_route.name}", api_route.method != "GET"
        handler = ReturnHandler if api_route is RETURN else ApiHandler
        path, need = PREFIX + api_route.path, api_route.need
        yield Route(api_route.method, path, need, name, handler, api_route, changes=changes)


class Paths:
    """Finds the routes of a path."""

    def __init__(self, table: Iterable[Route]) -> None:
        self._by_path: dict[str, list[Route]] = {}
        for route in table:
            self._by_path.setdefault(route.path, []).append(route)
        self._patterns = {path: _pattern(path) for path in self._by_path if "{" in path}

    def find(self, path: str) -> tuple[list[Route], dict[str, str]]:
        """The routes of all methods at a path, and the arguments in the path."""
        parent, _, last = path.rpartition("/")
        plain = path if "/" in unquote(last) else f"{parent}/{unquote(last)}"
        if plain in self._by_path and plain not in self._patterns:
            return self._by_path[plain], {}
        for known, pattern in self._patterns.items():
            if match := pattern.fullmatch(path):
                named = {name: unquote(text) for name, text in match.groupdict().items()}
                return self._by_path[known], named
        return [], {}


def _pattern(path: str) -> re.Pattern[str]:
    """`{file}` stands for the rest of a path, any other name for one part of it."""
    text = re.escape(path).replace(r"\{file\}", "(?P<file>.*)")
    return re.compile(re.sub(r"\\\{(\w+)\\\}", r"(?P<\1>[^/]+)", text))


class AdminApplication(Application):
    """Finds the route of every request before its body is read, and refuses pages of other
    sites."""

    def __init__(self, site: Site, console: Console) -> None:
        super().__init__(log_function=_log_request)
        self._site = site
        self._own = Paths(_own_routes(site.config))
        self._console = Paths(_console_routes())
        self._names = set(site.config.host_names)
        add_machine_names(self._names)

        def interval_s() -> float:
            return site.config.admin_rate_limiter_interval / 1000

        def snapshot_interval_s() -> float:
            """Return the least time between two snapshots. Apache ZooKeeper reads the configured
            number as microseconds here (`SnapshotCommand`)."""
            return interval_s() / 1000

        self._arguments: dict[type[Handler], dict[str, Any]] = {
            actions.SnapshotHandler: {"limiter": Limiter(snapshot_interval_s)},
            actions.RestoreHandler: {"limiter": Limiter(interval_s)},
            PageHandler: {"threads": ThreadPoolExecutor(PAGES_MAX, thread_name_prefix="page")},
            ApiHandler: {"console": console},
        }

    def find_handler(self, request: HTTPServerRequest, **kwargs: Any) -> Any:
        route, named = self._route(request)
        asked = http_guard.GuardedRequest(
            request.method or "",
            request.headers,
            tls=request.protocol == "https",
            harmless=route.harmless,
            changes=route.changes,
        )
        handler, more = route.handler, self._arguments.get(route.handler, {})
        if refusal := http_guard.refusal(asked, self._names, self._site.config.admin_hosts):
            handler, more = RefusalHandler, {"refusal": refusal}
        arguments = {"site": self._site, "route": route, **more}
        raw = {name: text.encode() for name, text in named.items()}
        return self.get_handler_delegate(request, handler, arguments, path_kwargs=raw)

    def _route(self, request: HTTPServerRequest) -> tuple[Route, dict[str, str]]:
        """The route of a request. A path outside the table may be the page of a plugin that is
        still being loaded, so `PageHandler` answers it."""
        site, path, method = self._site, request.path, request.method or ""
        routes, named = self._own.find(path)
        is_api = False
        if not routes and site.config.console_enabled and path not in (site.pages or ()):
            is_api = path.startswith(f"{PREFIX}/")
            if path != "/" or "text/html" in request.headers.get("Accept", ""):
                routes, named = self._console.find(path)
        for route in routes:
            if route.method == method or (route.method, method, is_api) == ("GET", "HEAD", False):
                return route, named
        if not routes and not is_api:
            return page_route(path), {}
        handler = NoApiRouteHandler if is_api else NoRouteHandler
        return Route(method, path, Need.NOTHING, "", handler, routes), {}


def _log_request(handler: RequestHandler) -> None:
    if isinstance(handler, Handler):
        request = handler.request
        handler.site.log.debug(
            "web.request",
            client=request.remote_ip,
            method=request.method,
            path=request.path,
            status=handler.get_status(),
            ms=round(request.request_time() * 1000, 1),
        )
