"""The paths of the console's API for /openapi.json, made from the table of routes."""

from __future__ import annotations

import re
from typing import Final

from zkd.config.gate import CONSOLE_WRITES, Need
from zkd.server.admin.console.routes import PREFIX, RETURN, ROUTES, Route
from zkd.server.admin.console.values import Json

FIELDS: Final = {
    "path": ("string", "The path of a znode."),
    "prefix": ("string", "Return only names that start with this prefix."),
    "sort": ("string", "The order that docs/api.md names; after `-`, the largest come first."),
    "acl": ("array", "Entries with `scheme`, `id`, `perms` and, for digest, perhaps `password`."),
    "mode": ("string", "What is done with the entries: add, remove or replace."),
    "aversion": ("integer", "The expected version of the ACL."),
    "force": ("boolean", "Set the ACL even if the caller loses READ or ADMIN."),
    "operation": ("string", "An operation of `zkd shell why`, such as get (the default) or set."),
    "to": ("string", "The path of the copy."),
    "q": ("string", "The text to search for (case-insensitive)."),
    "cursor": ("string", "The `next` field of the previous response."),
    "limit": ("integer", "The maximum number of list entries, or of bytes of data."),
    "members": ("string", "`all` for all members of the ensemble; the default is `this`."),
    "since_ms": ("integer", "The start time, in ms since the Unix epoch."),
    "until_ms": ("integer", "The end time, in ms since the Unix epoch."),
    "minutes": ("integer", "How far the samples reach back: 1 to 1440, by default 10."),
    "zxid": ("string", "A zxid, such as 0x1a2b."),
    "op": ("string", "`delete` lists only deletions."),
    "until": ("string", "The last zxid of an entry of /history/subtree, to undo only that entry."),
    "scope": ("string", "What is restored: subtree (the default), missing or znode."),
    "plan": ("string", "The field `plan` of the plan that was shown."),
    "version": ("integer", "The expected version of the znode."),
    "czxid": ("string", "The expected czxid of the znode, such as 0x1a2b."),
    "data": (["string", "null"], "The data, base64-encoded."),
    "id": ("string", "A session ID, such as 0x100000a."),
    "name": ("string", "The name of a runbook."),
    "scheme": ("string", "One of the schemes that /me lists."),
    "user": ("string", "The user name."),
    "password": ("string", "The user's password, or a token."),
    "page": ("string", "The URL of the console's page to which the browser comes back."),
    "state": ("string", "The value that the identity provider was given."),
}
"""The type and the meaning of each parameter and each field of a body."""
ERROR: Final[Json] = {
    "type": "object",
    "properties": {"error": {"type": "string"}, "code": {"type": "string"}},
    "required": ["error"],
}


def described_paths() -> Json:
    """The path items of all routes, by their paths."""
    paths: Json = {}
    for route in ROUTES:
        paths.setdefault(PREFIX + route.path, {})[route.method.lower()] = _operation(route)
    return paths


def _operation(route: Route) -> Json:
    named = [(f"{name}!", "path") for name in re.findall(r"\{(\w+)\}", route.path)]
    named += [(name, "query") for name in route.query.split()]
    operation: Json = {
        "operationId": f"console_{route.name}",
        "summary": route.summary or route.function.__doc__ or route.name,
        "tags": ["console"],
        "parameters": [
            {"name": name.rstrip("!"), "in": place, "required": name.endswith("!")}
            | {"schema": _schema(name)}
            for name, place in named
        ],
        "responses": {
            str(route.status): {"description": "See docs/api.md.", **_json({"type": "object"})},
            "default": {"description": "An error.", **_json(ERROR)},
        },
    }
    if route is RETURN:
        operation["responses"] = {
            str(route.status): {"description": "A redirect to the console."},
            "default": {"description": "An error.", "content": {"text/html": {}}},
        }
    if route.method in ("POST", "PUT"):
        fields = route.body.split()
        schema = {
            "type": "object",
            "properties": {name.rstrip("!"): _schema(name) for name in fields},
            "required": [name[:-1] for name in fields if name.endswith("!")],
        }
        operation["requestBody"] = {"required": True, **_json(schema)}
    if route.need is not Need.NOTHING:
        anonymous: list[Json] = [] if route.need in CONSOLE_WRITES else [{}]
        operation["security"] = [{"authorization": []}, *anonymous]
    return operation


def _schema(name: str) -> Json:
    kind, meaning = FIELDS[name.rstrip("!")]
    return {"type": kind, "description": meaning}


def _json(schema: Json) -> Json:
    return {"content": {"application/json": {"schema": schema}}}
