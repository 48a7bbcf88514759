"""The text of docs/http-reference.md, made from the document at /openapi.json."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any

from zkd.server.admin.console.errors import STATUSES
from zkd.server.admin.console.routes import PREFIX
from zkd.server.admin.web.openapi import JSON, description


def markdown() -> str:
    """The routes, the objects that they return, and the codes of errors."""
    document = description("/commands", with_console=True)
    schemas = document["components"]["schemas"]
    routes = [
        part
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
        if path.startswith(PREFIX)
        for part in _route(f"{method.upper()} {path}", operation)
    ]
    objects: dict[str, str] = {}
    for name in _linked("\n".join(routes)):
        _add_object(name, schemas, objects)
    sections = (f"### {name}\n\n{objects[name]}" for name in sorted(objects))
    return "\n" + "\n\n".join(["## Routes", *routes, "## Objects", *sections, *_errors()]) + "\n\n"


def _route(title: str, operation: Any) -> Iterator[str]:
    yield f"### {title}"
    status, success = next(iter(operation["responses"].items()))
    sentences = [operation["summary"], operation.get("description", "")]
    if "content" in success:
        sentences.append(f"Returns {_type(success['content'][JSON]['schema'])}.")
    if status != "200":
        sentences.append(f"The status is {status}.")
    yield " ".join(filter(None, sentences))
    inputs = [(p["name"], p["in"], p["required"], p["schema"]) for p in operation["parameters"]]
    if "requestBody" in operation:
        body = operation["requestBody"]["content"][JSON]["schema"]
        fields = body["properties"].items()
        inputs += [(name, "body", name in body["required"], schema) for name, schema in fields]
    if inputs:
        rows = (
            (f"`{name}`", place + ", required" * required, _type(schema), schema["description"])
            for name, place, required, schema in inputs
        )
        yield _table(("Parameter", "In", "Type", "Meaning"), rows)


def _add_object(name: str, schemas: Any, tables: dict[str, str]) -> None:
    """Add the table of an object, and the tables of the objects in it."""
    if name not in tables:
        fields = schemas[name]["properties"].items()
        rows = ((f"`{key}`", _type(one["anyOf"][0]), one["description"]) for key, one in fields)
        tables[name] = _table(("Field", "Type", "Meaning"), rows)
        for inner in _linked(tables[name]):
            _add_object(inner, schemas, tables)


def _linked(text: str) -> list[str]:
    return re.findall(r"\[(\w+)\]\(#", text)


def _type(schema: Any) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#{name.lower()})"
    if "items" in schema:
        return f"list of {_type(schema['items'])}"
    return schema["type"] if isinstance(schema["type"], str) else " or ".join(schema["type"])


def _errors() -> Iterator[str]:
    yield "## Errors"
    yield "An error has the fields `error` (a sentence) and `code`. Status 429 has `Retry-After`."
    rows = (
        (str(status), ", ".join(f"`{code}`" for code in STATUSES if STATUSES[code] == status))
        for status in sorted(set(STATUSES.values()))
    )
    yield _table(("Status", "`code`"), rows)


def _table(head: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    first, *others = (f"| {' | '.join(row)} |" for row in (head, *rows))
    return "\n".join([first, "|---" * len(head) + "|", *others])
