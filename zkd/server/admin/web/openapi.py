"""The OpenAPI 3.1 document at /openapi.json.

The document is generated from the tables of the commands and of the console's routes, so it cannot
disagree with them. The fields of the API's answers are in api.toml.
"""

from __future__ import annotations

import re
import tomllib
from functools import cache
from importlib import resources
from typing import Final

from zkd import __version__
from zkd.server.admin.console.routes import PREFIX, RETURN, ROUTES, ApiRoute
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import CONSOLE_WRITES, Need
from zkd.server.admin.web.commands import COMMANDS, AdminCommand
from zkd.telemetry.status.health import CHECKS

JSON: Final = "application/json"
TEXT: Final[Json] = {"type": "string"}
FLAG: Final[Json] = {"type": "boolean"}
ANSWER: Final[Json] = {"$ref": "#/components/schemas/Answer"}
AUTHORIZED: Final[Json] = {"authorization": []}


def description(command_url: str, *, with_console: bool = False) -> Json:
    """Return the whole document. `command_url` is the path below which the commands are."""
    url = "/" + command_url.strip("/")
    paths = _health() | {f"{url}/{command.names[0]}": _command(command) for command in COMMANDS}
    schemas: Json = {}
    if with_console:
        api = _answers()
        for route in ROUTES:
            operation = _api_route(route, api["routes"][route.name])
            paths.setdefault(PREFIX + route.path, {})[route.method.lower()] = operation
        schemas = {name: _api_object(name, api["objects"]) for name in api["objects"]}
    answer = _object({"command": TEXT, "error": {"type": ["string", "null"]}}, ["command", "error"])
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "zkd admin server",
            "version": __version__,
            "summary": "Apache ZooKeeper's AdminServer commands, the health checks and the "
            "console API.",
        },
        "paths": paths,
        "components": {
            "schemas": {"Answer": answer | {"additionalProperties": True}, **schemas},
            "securitySchemes": {
                "authorization": {
                    "type": "apiKey",
                    "in": "header",
                    "name": "Authorization",
                    "description": "`sasl USER:PASSWORD`, `digest USER:PASSWORD`, `ip`, `x509`, "
                    "`Bearer TOKEN`, or the scheme of a plugin followed by its credentials.",
                }
            },
        },
    }


def _operation(name: str, summary: str, tag: str, **fields: object) -> Json:
    return {"operationId": name, "summary": summary, "tags": [tag], **fields}


def _parameter(name: str, place: str = "query", **fields: object) -> Json:
    return {"name": name, "in": place, **fields}


def _body(schema: Json, media_type: str = JSON) -> Json:
    return {"required": True, "content": {media_type: {"schema": schema}}}


def _response(about: str, schema: Json) -> Json:
    return {"description": about, "content": {JSON: {"schema": schema}}}


def _object(properties: Json, required: list[str]) -> Json:
    return {"type": "object", "properties": properties, "required": required}


# -- health checks and commands --------------------------------------------------------------------


def _health() -> Json:
    silent = {"type": "array", "items": TEXT}
    alive = _object({"alive": FLAG, "silent": silent}, ["alive", "silent"])
    checks = {name: TEXT | {"description": check.about} for name, check in CHECKS.items()}
    properties = {
        "ready": FLAG,
        "role": TEXT,
        "checks": {"type": "object", "properties": checks},
        "region": TEXT,
        "fed_by": {"type": "integer", "description": "The server that feeds this member."},
        "data_age_seconds": {
            "type": "number",
            "description": "Time since this member last had everything that was committed.",
        },
    }
    ready = _object(properties, ["ready", "role", "checks"])
    busy = {"description": "The admin process is too busy to check. Do not restart the server."}
    liveness = _operation(
        "livez",
        "Liveness check. Status 200 means that the server does not need a restart.",
        "health",
        responses={
            "200": _response("The server is alive.", alive),
            "500": busy,
            "503": _response("No server process responds.", alive),
        },
    )
    exclude = _parameter("exclude", description="Checks to skip, separated by commas.", schema=TEXT)
    readiness = _operation(
        "readyz",
        "Readiness check: whether the server can accept clients.",
        "health",
        parameters=[exclude],
        responses={
            "200": _response("Yes.", ready),
            "500": busy,
            "503": _response("The server is not ready. The checks contain the reason.", ready),
        },
    )
    return {"/livez": {"get": liveness}, "/readyz": {"get": readiness}}


def _command(command: AdminCommand) -> Json:
    """Return the operations of a command by their methods."""
    name, *aliases = command.names
    ok = "The fields of the command. `error` is null on success and contains the reason on failure."
    errors = command.errors.items()
    responses = {str(status): _response(about, ANSWER) for status, about in [(200, ok), *errors]}
    if command.streams:
        binary = {"schema": {"type": "string", "format": "binary"}}
        responses["200"]["content"]["application/octet-stream"] = binary
    operation = _operation(name, command.about, "commands", responses=responses)
    if aliases:
        operation["description"] = f"Aliases: {', '.join(aliases)}."
    if command.parameters:
        operation["parameters"] = [
            _parameter(key, required=required, description=about, schema={"type": kind})
            for key, about, kind, required in command.parameters
        ]
    if command.body:
        media_type, schema = command.body
        operation["requestBody"] = _body(schema, media_type)
    if command.special:
        operation["security"] = [AUTHORIZED]
    if command.special or not command.changes:
        return {"post" if command.post else "get": operation}
    return {"get": operation, "post": operation | {"operationId": f"{name}_by_post"}}


# -- the console's API -----------------------------------------------------------------------------

FIELDS: Final = {
    "path": ("string", "The path of a znode."),
    "prefix": ("string", "Return only names that start with this prefix."),
    "sort": ("string", "The order; after `-`, the largest come first."),
    "acl": ("array", "Entries of `scheme`, `id` and `perms`. A digest entry may have `password`."),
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
    "action": ("string", "The `action` of an entry of /history/subtree, to undo it."),
    "conflicts": ("string", "The state that the conflicts of an action get: newer or older."),
    "older": ("string", "The paths whose conflicts get the older state, one on each line."),
    "older_routine": (
        "string",
        "The authors whose routine conflicts get the older state, one on each line; `*` for all.",
    ),
    "by": ("string", "Lists only the changes of this login, address or session."),
    "routine": ("string", "`fold` joins the routine actions of each author."),
    "scope": ("string", "What is restored: subtree (the default), missing or znode."),
    "plan": ("string", "The field `plan` of the plan that was shown."),
    "version": ("integer", "The expected version of the znode."),
    "czxid": ("string", "The expected czxid, which detects a recreated znode."),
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


@cache
def _answers() -> Json:
    return tomllib.loads(resources.files(__name__).joinpath("api.toml").read_text("utf-8"))


def _api_route(route: ApiRoute, about: dict[str, str]) -> Json:
    """Return the operation of a route. `about` is its entry in api.toml."""
    named = [(f"{name}!", "path") for name in re.findall(r"\{(\w+)\}", route.path)]
    named += [(name, "query") for name in route.query.split()]
    parameters = [
        _parameter(
            name.rstrip("!"), place, required=name.endswith("!"), schema=_schema(name, about)
        )
        for name, place in named
    ]
    failure = _response("An error.", _object({"error": TEXT, "code": TEXT}, ["error"]))
    if route is RETURN:
        success: Json = {"description": "A redirect to the console."}
        failure["content"] = {"text/html": {}}
    else:
        success = _response("Success.", _reference(about["answer"]))
    summary = route.summary or route.function.__doc__ or route.name
    operation = _operation(f"console_{route.name}", summary, "console", parameters=parameters)
    operation["responses"] = {str(route.status): success, "default": failure}
    if "limits" in about:
        operation["description"] = about["limits"]
    if route.method in ("POST", "PUT"):
        fields = route.body.split()
        properties = {name.rstrip("!"): _schema(name, about) for name in fields}
        required = [name[:-1] for name in fields if name.endswith("!")]
        operation["requestBody"] = _body(_object(properties, required))
    if route.need is not Need.NOTHING:
        operation["security"] = [AUTHORIZED] if route.need in CONSOLE_WRITES else [AUTHORIZED, {}]
    return operation


def _schema(name: str, about: dict[str, str]) -> Json:
    kind, meaning = FIELDS[name := name.rstrip("!")]
    return {"type": kind, "description": about.get(name, meaning)}


def _api_object(name: str, objects: dict[str, dict[str, str]]) -> Json:
    """Return the schema of an object of api.toml, with the fields of the objects in `_with`."""
    properties: Json = {}
    for field, text in objects[name].items():
        if field == "_with":
            for other in text.split():
                properties |= _api_object(other, objects)["properties"]
        else:
            kind, _, meaning = text.partition(": ")
            properties[field] = {"anyOf": [_type(kind), {"type": "null"}], "description": meaning}
    return {"type": "object", "properties": properties}


def _type(kind: str) -> Json:
    if kind.endswith("[]"):
        return {"type": "array", "items": _type(kind.removesuffix("[]"))}
    return {"type": kind} if kind.islower() else _reference(kind)


def _reference(name: str) -> Json:
    return {"$ref": f"#/components/schemas/{name}"}
