"""The OpenAPI 3.1 document of the admin server, served at /openapi.json.

The document is generated from the table of commands, so the two cannot disagree.
"""

from __future__ import annotations

from typing import Any, Final

from zkd import __version__
from zkd.server.admin.web.commands import COMMANDS, Command
from zkd.telemetry.status.health import CHECKS

Part = dict[str, Any]

JSON: Final = "application/json"
SECURITY: Final[list[Part]] = [{"authorization": []}]


def _answer(about: str, schema: Part) -> Part:
    return {"description": about, "content": {JSON: {"schema": schema}}}


def _object(**properties: Part) -> Part:
    return {"type": "object", "properties": properties, "required": list(properties)}


TEXT: Final[Part] = {"type": "string"}
FLAG: Final[Part] = {"type": "boolean"}
NAMES: Final[Part] = {"type": "array", "items": TEXT}
ANSWER: Final[Part] = {"$ref": "#/components/schemas/Answer"}


def _command(command: Command) -> Part:
    name = command.names[0]
    aliases = ", ".join(command.names[1:])
    operation: Part = {
        "operationId": name,
        "summary": command.about,
        "tags": ["commands"],
        "responses": {"200": _answer("The fields of the command. `error` is null on success and "
"contains the reason on failure.", ANSWER)},
    }  # fmt: skip
    if aliases:
        operation["description"] = f"Aliases: {aliases}."
    if command.parameters:
        operation["parameters"] = [
            {"name": one, "in": "query", "required": needed, "description": about, "schema": schema}
            for one, needed, about, schema in command.parameters
        ]
    if command.body:
        kind, schema = command.body
        content = {kind: {"schema": schema}}
        operation["requestBody"] = {"required": True, "content": content}
    if command.streams:
        content = {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}
        operation["responses"]["200"]["content"] |= content
    for status, about in command.errors.items():
        operation["responses"][str(status)] = _answer(about, ANSWER)
    if command.special:
        operation["security"] = SECURITY
    if command.special or not command.changes:
        return {"post" if command.post else "get": operation}
    return {"get": operation, "post": {**operation, "operationId": f"{name}_by_post"}}


def _health() -> dict[str, Part]:
    alive = _object(alive=FLAG, silent=NAMES)
    checks = _object(**{name: {**TEXT, "description": c.about} for name, c in CHECKS.items()})
    del checks["required"]
    ready = _object(ready=FLAG, role=TEXT, checks=checks)
    ready["properties"] |= {
        "region": TEXT,
        "fed_by": {"type": "integer", "description": "The server that feeds this member."},
        "data_age_seconds": {
            "type": "number",
            "description": "Time since this member last had everything that was committed.",
        },
    }
    exclude = {
        "name": "exclude",
        "in": "query",
        "description": "Checks to skip, separated by commas.",
        "schema": TEXT,
    }
    return {
        "/livez": {
            "get": {
                "operationId": "livez",
                "summary": "Liveness check. Status 200 means that the server does not need a "
                "restart. Alias: /healthz.",
                "tags": ["health"],
                "responses": {
                    "200": _answer("The server is alive.", alive),
                    "503": _answer("No server process responds.", alive),
                },
            }
        },
        "/readyz": {
            "get": {
                "operationId": "readyz",
                "summary": "Readiness check: whether the server can accept clients.",
                "tags": ["health"],
                "parameters": [exclude],
                "responses": {
                    "200": _answer("Yes.", ready),
                    "503": _answer(
                        "The server is not ready. The checks contain the reason.", ready
                    ),
                },
            }
        },
    }


def description(command_url: str, more_paths: Part | None = None) -> Part:
    """The whole document. `more_paths`: the console's paths."""
    url = "/" + command_url.strip("/")
    answer = {
        "type": "object",
        "properties": {"command": TEXT, "error": {"type": ["string", "null"]}},
        "required": ["command", "error"],
        "additionalProperties": True,
    }
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "zkd admin server",
            "version": __version__,
            "summary": "Apache ZooKeeper's AdminServer commands, the health checks and the "
            "console API.",
        },
        "paths": _health()
        | {f"{url}/{command.names[0]}": _command(command) for command in COMMANDS}
        | (more_paths or {}),
        "components": {
            "schemas": {"Answer": answer},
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
