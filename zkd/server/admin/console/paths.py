"""All paths of the console, and the handler of each."""

from __future__ import annotations

from typing import Any

from tornado.httputil import HTTPServerRequest
from tornado.routing import PathMatches

from zkd.server.admin.console import files
from zkd.server.admin.console.handler import ApiHandler
from zkd.server.admin.console.routes import PREFIX
from zkd.server.admin.console.state import Console
from zkd.server.admin.web.handlers import Site


class ConsolePath(PathMatches):
    """Matches a path while the console is enabled, unless a plugin answers that path. The path /
    matches only for a browser."""

    def __init__(self, site: Site, pattern: str) -> None:
        super().__init__(pattern)
        self._site = site

    def match(self, request: HTTPServerRequest) -> dict[str, Any] | None:
        if not self._site.config.console_enabled or request.path in (self._site.pages or ()):
            return None
        if request.path == "/" and "text/html" not in request.headers.get("Accept", ""):
            return None
        return super().match(request)


def rules(console: Console) -> list[Any]:
    """Tornado's rules for the page and the API."""
    site = console.site
    one = {"site": site}
    return [
        (ConsolePath(site, r"/(?:console)?"), files.EntranceHandler, one),
        (ConsolePath(site, r"/console/(.*)"), files.FileHandler, one),
        (ConsolePath(site, f"{PREFIX}/.*"), ApiHandler, {"console": console}),
    ]
