"""The table of the routes of the console's API, which docs/api.md describes."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final
from urllib.parse import unquote

from zkd.server.admin.console import (
    ensemble_routes,
    history_routes,
    load_routes,
    lock_routes,
    login_routes,
    session_routes,
    tree_routes,
    write_routes,
)
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json

PREFIX: Final = "/api/v1"


class Needs(Enum):
    """What a route asks of its caller before its function runs. All but NOTHING need a sign-in
    where the server asks for a login."""

    NOTHING = auto()
    STATUS = auto()
    """READ on the root, but only where the server asks for a login."""
    ROOT = auto()
    """READ on the root."""
    ACLS = auto()
    """The function checks the ACLs of the znodes that it reads."""
    WRITE = auto()
    """A sign-in and `console.write`; the function checks the ACLs."""


@dataclass(frozen=True, slots=True)
class Route:
    """One route. `query` and `body` name the parameters and the fields, separated by spaces; `!`
    marks a required one. `threads` is a key of `state.THREADS`."""

    method: str
    path: str
    name: str
    function: Callable[[Call], Json]
    needs: Needs
    query: str = ""
    body: str = ""
    threads: str = "quick"
    status: int = 200
    summary: str = ""
    """For /openapi.json, if the docstring of the function does not fit."""


LOGIN: Final = Route("POST", "/login", "login", login_routes.me, Needs.NOTHING,
                     body="scheme! user password", summary="Sign in, with a cookie.")  # fmt: skip
LOGOUT: Final = Route("POST", "/logout", "logout", login_routes.me, Needs.NOTHING,
                      summary="End the sign-in of the cookie.")  # fmt: skip
ROUTES: Final = (
    Route("GET", "/me", "me", login_routes.me, Needs.NOTHING),
    LOGIN,
    LOGOUT,
    Route("GET", "/overview", "overview", ensemble_routes.overview, Needs.STATUS),
    Route("GET", "/runbooks", "runbooks", ensemble_routes.runbook_list, Needs.STATUS),
    Route("GET", "/runbooks/{name}", "runbook", ensemble_routes.runbook, Needs.STATUS),
    Route("GET", "/series", "series", load_routes.series, Needs.STATUS, "since_ms"),
    Route("GET", "/timeline", "timeline", ensemble_routes.timeline, Needs.STATUS,
          "since_ms until_ms limit"),
    Route("GET", "/children", "children", tree_routes.children, Needs.ACLS,
          "path! prefix cursor limit"),
    Route("GET", "/search", "search", tree_routes.search, Needs.ACLS, "q! path cursor limit",
          threads="long"),
    Route("GET", "/znode", "znode", tree_routes.znode, Needs.ACLS, "path! limit"),
    Route("GET", "/subtree", "subtree", tree_routes.subtree, Needs.ACLS, "path!", threads="long"),
    Route("PUT", "/znode", "set_data", write_routes.set_data, Needs.WRITE, "path!",
          "data! version!", "write"),
    Route("POST", "/znode", "create", write_routes.create, Needs.WRITE, "path!", "data!", "write",
          status=201),
    Route("DELETE", "/znode", "delete", write_routes.delete, Needs.WRITE, "path! version!",
          threads="write"),
    Route("GET", "/history", "history", history_routes.changes, Needs.ACLS, "path! cursor limit",
          threads="long"),
    Route("GET", "/history/znode", "past_znode", history_routes.znode_at, Needs.ACLS,
          "path! zxid! limit", threads="long"),
    Route("GET", "/sessions", "sessions", session_routes.sessions, Needs.ROOT, "q cursor limit"),
    Route("GET", "/sessions/{id}", "session", session_routes.session, Needs.ROOT),
    Route("DELETE", "/sessions/{id}", "close_session", session_routes.close, Needs.WRITE,
          threads="write"),
    Route("GET", "/locks", "locks", lock_routes.locks, Needs.ACLS, "path", threads="long"),
    Route("GET", "/top", "top", load_routes.top, Needs.ROOT),
    Route("GET", "/slow", "slow", load_routes.slow, Needs.ROOT),
)  # fmt: skip
_PATTERNS: Final = [
    (re.compile(PREFIX + re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", route.path)), route)
    for route in ROUTES
]


def find(method: str, path: str) -> tuple[Route, dict[str, str]]:
    """The route of a request, and the arguments in its URL's path. Raises ApiError."""
    found = [(route, match) for pattern, route in _PATTERNS if (match := pattern.fullmatch(path))]
    for route, match in found:
        if route.method == method:
            return route, {name: unquote(text) for name, text in match.groupdict().items()}
    if found:
        methods = ", ".join(route.method for route, _ in found)
        raise ApiError("bad_method", f"This route takes only {methods}.")
    raise ApiError("not_found", "There is no such route; /openapi.json lists all.")
