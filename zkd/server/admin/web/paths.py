"""All paths of the admin server, and the handler of each."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final
from urllib.parse import unquote

from tornado.httputil import HTTPServerRequest
from tornado.web import Application, RequestHandler

from zkd.http import guard
from zkd.http.host_names import add_machine_names
from zkd.server.admin.console import paths as console_paths
from zkd.server.admin.console.openapi import described_paths
from zkd.server.admin.console.routes import PREFIX
from zkd.server.admin.console.state import Console
from zkd.server.admin.web import actions, handlers, transfers
from zkd.server.admin.web.actions import Limiter
from zkd.server.admin.web.commands import BY_NAME
from zkd.server.admin.web.handlers import Handler, Site
from zkd.server.admin.web.pages import PAGES_MAX, PageHandler

HARMLESS: Final = frozenset({"/livez", "/healthz", "/readyz", "/openapi.json"})
"""Paths whose answers hold no names, beside the list of commands."""


class GuardedApplication(Application):
    """Looks at every request before a handler does, and before its body is read."""

    def __init__(self, site: Site, *arguments: Any, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self._site = site
        self._commands = "/" + site.config.admin_command_url.strip("/") + "/"
        self._names = set(guard.configured_names(site.config))
        add_machine_names(self._names)

    def find_handler(self, request: HTTPServerRequest, **kwargs: Any) -> Any:
        path = request.path
        name = path.removeprefix(self._commands) if path.startswith(self._commands) else ""
        command = BY_NAME.get(unquote(name))  # handlers get it so, too
        asked = guard.GuardedRequest(
            request.method or "",
            request.headers,
            tls=request.protocol == "https",
            harmless=path in HARMLESS
            or path.rstrip("/") == self._commands.rstrip("/")
            or (command is not None and command.harmless),
            changes=(command is not None and command.changes)
            or (path.startswith(PREFIX) and request.method not in ("GET", "HEAD")),
        )
        refusal = guard.refusal(asked, self._names, self._site.config.admin_hosts)
        if refusal is None:
            return super().find_handler(request, **kwargs)
        arguments = {"site": self._site, "refusal": refusal}
        return self.get_handler_delegate(request, handlers.RefusalHandler, arguments)


def application(site: Site, console: Console) -> Application:
    """All paths."""
    url = re.escape("/" + site.config.admin_command_url.strip("/"))
    one: dict[str, Any] = {"site": site}
    rules: list[Any] = [
        (r"/livez|/healthz", handlers.LiveHandler, one),
        (r"/readyz", handlers.ReadyHandler, one),
        (r"/openapi\.json", handlers.DescriptionHandler, one | {"console": described_paths()}),
        (rf"{url}/?", handlers.IndexHandler, one),
    ]
    threads = ThreadPoolExecutor(PAGES_MAX, thread_name_prefix="page")

    def interval_s() -> float:
        return site.config.admin_rate_limiter_interval / 1000

    def snapshot_interval_s() -> float:
        """Apache ZooKeeper takes the same number for microseconds here (`SnapshotCommand`)."""
        return interval_s() / 1000

    for action, more in (
        (actions.Shed, {}),
        (transfers.Snapshot, {"limiter": Limiter(snapshot_interval_s)}),
        (transfers.Restore, {"limiter": Limiter(interval_s), "restart": site.restart}),
    ):
        names = "|".join(BY_NAME[action.command].names)
        rules.append((rf"{url}/(?:{names})", action, one | more))
    rules.append((rf"{url}/([^/]+)", handlers.CommandHandler, one))
    return GuardedApplication(
        site,
        rules + console_paths.rules(console),
        default_handler_class=PageHandler,
        default_handler_args=one | {"threads": threads},
        log_function=_log_request,
    )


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
