"""The table of the routes of the console's API. web/api.toml describes their answers."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from zkd.server.admin.console import (
    acl_routes,
    change_routes,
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
from zkd.server.admin.gate import Need
from zkd.server.admin.web.redirects import BEGIN_PATH, RETURN_PATH

PREFIX: Final = "/api/v1"


@dataclass(frozen=True, slots=True)
class ApiRoute:
    """A route of the API. `query` and `body` name the parameters and the fields, separated by
    spaces; `!` marks a required name. `threads` is a key of `state.THREADS`."""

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
    """The summary in /openapi.json. The default is the docstring of `function`."""


LOGIN: Final = ApiRoute(
    "POST", "/login", "login", login_routes.me, Need.NOTHING, body="scheme! user password",
    summary="Sign in and set a cookie.",
)  # fmt: skip
LOGOUT: Final = ApiRoute(
    "POST", "/logout", "logout", login_routes.me, Need.NOTHING,
    summary="Sign out and invalidate the cookie.",
)  # fmt: skip
REDIRECT: Final = ApiRoute(
    "POST", BEGIN_PATH, "sign_in", login_routes.me, Need.NOTHING, body="scheme! page!",
    summary="Begin a sign-in by redirect, and return its `url`.",
)  # fmt: skip
RETURN: Final = ApiRoute(
    "GET", RETURN_PATH, "sign_in_return", login_routes.me, Need.NOTHING, "state!", status=303,
    summary="End a sign-in by redirect, and set a cookie.",
)  # fmt: skip
ROUTES: Final = (
    ApiRoute("GET", "/me", "me", login_routes.me, Need.NOTHING),
    LOGIN,
    LOGOUT,
    REDIRECT,
    RETURN,
    ApiRoute("GET", "/overview", "overview", ensemble_routes.overview, Need.STATUS),
    ApiRoute("GET", "/runbooks", "runbooks", ensemble_routes.runbook_list, Need.STATUS),
    ApiRoute("GET", "/runbooks/{name}", "runbook", ensemble_routes.runbook, Need.STATUS),
    ApiRoute("GET", "/series", "series", load_routes.series, Need.STATUS,
             "since_ms minutes members", threads="members"),
    ApiRoute("GET", "/timeline", "timeline", ensemble_routes.recent_events, Need.STATUS,
             "since_ms until_ms limit members", threads="members"),
    ApiRoute("GET", "/tenants", "tenants", ensemble_routes.tenants, Need.STATUS, threads="members"),
    ApiRoute("GET", "/backups", "backups", ensemble_routes.backups, Need.STATUS, threads="members"),
    ApiRoute("GET", "/homes", "homes", tree_routes.homes, Need.ACLS, threads="long"),
    ApiRoute("GET", "/children", "children", tree_routes.children, Need.ACLS,
             "path! prefix sort cursor limit"),
    ApiRoute("GET", "/search", "search", tree_routes.search, Need.ACLS, "q! path cursor limit",
             threads="long"),
    ApiRoute("GET", "/search/values", "search_values", tree_routes.search_values, Need.ACLS,
             "q! path cursor limit", threads="long"),
    ApiRoute("GET", "/why", "why", acl_routes.why, Need.ACLS, "path! operation"),
    ApiRoute("GET", "/acl", "acl", acl_routes.acl, Need.ACLS, "path!"),
    ApiRoute("PUT", "/acl", "set_acl", acl_routes.set_acl, Need.WRITE, "path! czxid",
             "acl! aversion! force", "write"),
    ApiRoute("POST", "/subtree/acl/plan", "acl_plan", acl_routes.plan_subtree, Need.WRITE, "path!",
             "mode! acl!", "restore"),
    ApiRoute("POST", "/subtree/acl", "set_acls", acl_routes.set_subtree, Need.WRITE, "path!",
             "mode! acl! plan! force", "restore"),
    ApiRoute("GET", "/subtree/export", "export", subtree_routes.export, Need.ACLS, "path!",
             threads="long"),
    ApiRoute("GET", "/subtree/deletion", "deletion", subtree_routes.deletion, Need.ACLS, "path!",
             threads="long"),
    ApiRoute("DELETE", "/subtree", "delete_subtree", subtree_routes.delete, Need.WRITE,
             "path! zxid!", threads="write"),
    ApiRoute("POST", "/subtree/copy", "copy", subtree_routes.copy, Need.WRITE, "path!", "to!",
             "write", status=201),
    ApiRoute("GET", "/znode", "znode", tree_routes.znode, Need.ACLS, "path! limit"),
    ApiRoute("GET", "/subtree", "subtree", tree_routes.subtree, Need.ACLS, "path!", threads="long"),
    ApiRoute("PUT", "/znode", "set_data", write_routes.set_data, Need.WRITE, "path! czxid",
             "data! version!", "write"),
    ApiRoute("POST", "/znode", "create", write_routes.create, Need.WRITE, "path!", "data!",
             "write", status=201),
    ApiRoute("DELETE", "/znode", "delete", write_routes.delete, Need.WRITE,
             "path! version! czxid", threads="write"),
    ApiRoute("GET", "/history", "history", history_routes.changes, Need.ACLS, "path! cursor limit",
             threads="long"),
    ApiRoute("GET", "/history/znode", "past_znode", history_routes.znode_at, Need.ACLS,
             "path! zxid! limit", threads="long"),
    ApiRoute("GET", "/history/acl", "past_acl", history_routes.acl_at, Need.ACLS, "path! zxid!",
             threads="long"),
    ApiRoute("GET", "/history/subtree",
             "subtree_changes", change_routes.subtree_changes, Need.ACLS,
             "path! op by routine cursor limit", threads="long"),
    ApiRoute("GET", "/restore", "restore_plan", restore_routes.plan, Need.WRITE,
             "path! zxid scope op action conflicts older older_routine", threads="restore"),
    ApiRoute("POST", "/restore", "restore", restore_routes.restore, Need.WRITE,
             "path! zxid scope op action conflicts older older_routine", "plan!", "restore"),
    ApiRoute("GET", "/sessions", "sessions", session_routes.sessions, Need.CLIENTS,
             "q sort cursor limit members", threads="members"),
    ApiRoute("GET", "/sessions/{id}", "session", session_routes.session, Need.CLIENTS, "members",
             threads="members"),
    ApiRoute("DELETE", "/sessions/{id}", "close_session", session_routes.close, Need.CLOSE,
             threads="write"),
    ApiRoute("GET", "/callers", "callers", session_routes.callers, Need.CLIENTS, "q limit members",
             threads="members"),
    ApiRoute("GET", "/locks", "locks", lock_routes.locks, Need.ACLS, "path", threads="long"),
    ApiRoute("GET", "/top", "top", load_routes.top, Need.CLIENTS, "members", threads="members"),
    ApiRoute("GET", "/slow", "slow", load_routes.slow, Need.CLIENTS, "members", threads="members"),
)  # fmt: skip
