"""The table of the routes of the console's API, which docs/api.md describes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from zkd.config.gate import Need
from zkd.server.admin.console import (
    acl_routes,
    ensemble_routes,
    history_routes,
    load_routes,
    lock_routes,
    login_routes,
    restore_routes,
    session_routes,
    subtree_routes,
    tree_routes,
    write_routes,
)
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.values import Json
from zkd.server.admin.web.redirects import BEGIN_PATH, RETURN_PATH

PREFIX: Final = "/api/v1"


@dataclass(frozen=True, slots=True)
class Route:
    """One route. `query` and `body` name the parameters and the fields, separated by spaces; `!`
    marks a required one. `threads` is a key of `state.THREADS`."""

    method: str
    path: str
    name: str
    function: Callable[[Call], Json]
    need: Need
    query: str = ""
    body: str = ""
    threads: str = "quick"
    status: int = 200
    summary: str = ""
    """For /openapi.json, if the docstring of the function does not fit."""


LOGIN: Final = Route("POST", "/login", "login", login_routes.me, Need.NOTHING,
                     body="scheme! user password", summary="Sign in and set a cookie.")  # fmt: skip
LOGOUT: Final = Route("POST", "/logout", "logout", login_routes.me, Need.NOTHING,
                      summary="Sign out and invalidate the cookie.")  # fmt: skip
REDIRECT: Final = Route("POST", BEGIN_PATH, "sign_in", login_routes.me, Need.NOTHING,
                        body="scheme! page!",
                        summary="Begin a sign-in by redirect, and return its `url`.")  # fmt: skip
RETURN: Final = Route("GET", RETURN_PATH, "sign_in_return", login_routes.me, Need.NOTHING, "state!",
                      status=303,
                      summary="End a sign-in by redirect, and set a cookie.")  # fmt: skip
ROUTES: Final = (
    Route("GET", "/me", "me", login_routes.me, Need.NOTHING),
    LOGIN,
    LOGOUT,
    REDIRECT,
    RETURN,
    Route("GET", "/overview", "overview", ensemble_routes.overview, Need.STATUS),
    Route("GET", "/runbooks", "runbooks", ensemble_routes.runbook_list, Need.STATUS),
    Route("GET", "/runbooks/{name}", "runbook", ensemble_routes.runbook, Need.STATUS),
    Route("GET", "/series", "series", load_routes.series, Need.STATUS, "since_ms minutes"),
    Route("GET", "/timeline", "timeline", ensemble_routes.recent_events, Need.STATUS,
          "since_ms until_ms limit members", threads="members"),
    Route("GET", "/tenants", "tenants", ensemble_routes.tenants, Need.STATUS, threads="members"),
    Route("GET", "/backups", "backups", ensemble_routes.backups, Need.STATUS, threads="members"),
    Route("GET", "/homes", "homes", tree_routes.homes, Need.ACLS, threads="long"),
    Route("GET", "/children", "children", tree_routes.children, Need.ACLS,
          "path! prefix sort cursor limit"),
    Route("GET", "/search", "search", tree_routes.search, Need.ACLS, "q! path cursor limit",
          threads="long"),
    Route("GET", "/search/values", "search_values", tree_routes.search_values, Need.ACLS,
          "q! path cursor limit", threads="long"),
    Route("GET", "/why", "why", acl_routes.why, Need.ACLS, "path! operation"),
    Route("GET", "/acl", "acl", acl_routes.acl, Need.ACLS, "path!"),
    Route("PUT", "/acl", "set_acl", acl_routes.set_acl, Need.WRITE, "path! czxid",
          "acl! aversion! force", "write"),
    Route("POST", "/subtree/acl/plan", "acl_plan", acl_routes.plan_subtree, Need.WRITE, "path!",
          "mode! acl!", "restore"),
    Route("POST", "/subtree/acl", "set_acls", acl_routes.set_subtree, Need.WRITE, "path!",
          "mode! acl! plan! force", "restore"),
    Route("GET", "/subtree/export", "export", subtree_routes.export, Need.ACLS, "path!",
          threads="long"),
    Route("GET", "/subtree/deletion", "deletion", subtree_routes.deletion, Need.ACLS, "path!",
          threads="long"),
    Route("DELETE", "/subtree", "delete_subtree", subtree_routes.delete, Need.WRITE, "path! zxid!",
          threads="write"),
    Route("POST", "/subtree/copy", "copy", subtree_routes.copy, Need.WRITE, "path!", "to!", "write",
          status=201),
    Route("GET", "/znode", "znode", tree_routes.znode, Need.ACLS, "path! limit"),
    Route("GET", "/subtree", "subtree", tree_routes.subtree, Need.ACLS, "path!", threads="long"),
    Route("PUT", "/znode", "set_data", write_routes.set_data, Need.WRITE, "path! czxid",
          "data! version!", "write"),
    Route("POST", "/znode", "create", write_routes.create, Need.WRITE, "path!", "data!", "write",
          status=201),
    Route("DELETE", "/znode", "delete", write_routes.delete, Need.WRITE, "path! version! czxid",
          threads="write"),
    Route("GET", "/history", "history", history_routes.changes, Need.ACLS, "path! cursor limit",
          threads="long"),
    Route("GET", "/history/znode", "past_znode", history_routes.znode_at, Need.ACLS,
          "path! zxid! limit", threads="long"),
    Route("GET", "/history/acl", "past_acl", history_routes.acl_at, Need.ACLS, "path! zxid!",
          threads="long"),
    Route("GET", "/history/subtree", "subtree_changes", history_routes.subtree_changes, Need.ACLS,
          "path! op cursor limit", threads="long"),
    Route("GET", "/restore", "restore_plan", restore_routes.plan, Need.WRITE,
          "path! zxid! scope op until", threads="restore"),
    Route("POST", "/restore", "restore", restore_routes.restore, Need.WRITE,
          "path! zxid! scope op until", "plan!", "restore"),
    Route("GET", "/sessions", "sessions", session_routes.sessions, Need.ROOT,
          "q sort cursor limit members", threads="members"),
    Route("GET", "/sessions/{id}", "session", session_routes.session, Need.ROOT, "members",
          threads="members"),
    Route("DELETE", "/sessions/{id}", "close_session", session_routes.close, Need.CLOSE,
          threads="write"),
    Route("GET", "/locks", "locks", lock_routes.locks, Need.ACLS, "path", threads="long"),
    Route("GET", "/top", "top", load_routes.top, Need.ROOT, "members", threads="members"),
    Route("GET", "/slow", "slow", load_routes.slow, Need.ROOT, "members", threads="members"),
)  # fmt: skip
