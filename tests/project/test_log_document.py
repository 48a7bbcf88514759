"""docs/logs.md has every event that the code logs, one a row, with its level."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator

import pytest

from tests.harness.servers import ROOT

LEVELS = ("debug", "info", "warning", "error")
NAME = re.compile(r"[a-z_]+(\.[a-z_-]+)+")
TEXT = (ROOT / "docs" / "logs.md").read_text().partition("\n## Events\n")[2]
ROWS = re.findall(r"^\| `([^`]+)` \| ([a-z, ]+) \| ", TEXT.partition("\n### ")[0], re.MULTILINE)


@pytest.fixture(scope="module")
def nodes() -> list[ast.AST]:
    """The calls and constants of all sources."""
    trees = (ast.parse(path.read_text()) for path in (ROOT / "zkd").rglob("*.py"))
    found = (node for tree in trees for node in ast.walk(tree))
    return [node for node in found if isinstance(node, ast.Call | ast.Constant)]


def calls(nodes: list[ast.AST], method: str) -> Iterator[str]:
    """What is a name of an event in the first argument of `log.METHOD(...)`."""
    for node in nodes:
        match node:
            case ast.Call(func=ast.Attribute(attr=name), args=[first, *_]) if name == method:
                for part in ast.walk(first):
                    match part:
                        case ast.Constant(value=str(text)) if NAME.fullmatch(text):
                            yield text


def test_every_event_is_documented_with_its_level(nodes: list[ast.AST]) -> None:
    logged = defaultdict(list)
    for level in LEVELS:
        for event in sorted(set(calls(nodes, level))):
            logged[event].append(level)
    documented = {event: levels.split(", ") for event, levels in ROWS}
    assert {event: documented.get(event) for event in logged} == logged


def test_documented_events_are_logged(nodes: list[ast.AST]) -> None:
    events = [event for event, _ in ROWS]
    assert events == sorted(set(events))
    strings = {node.value for node in nodes if isinstance(node, ast.Constant)}
    assert set(events) <= strings


def test_every_reason_to_refuse_a_client_is_documented(nodes: list[ast.AST]) -> None:
    reasons = set(re.findall(r"`([a-z_.]+)`", TEXT.partition("\n### ")[2]))
    assert set(calls(nodes, "refuse")) <= reasons


def test_documented_reasons_to_refuse_a_client_are_logged(nodes: list[ast.AST]) -> None:
    """Operators search for these values, so they must not be reworded like a message."""
    cells = re.findall(r"^\| (`.+?`) \| ", TEXT.partition("\n### ")[2], re.MULTILINE)[1:]
    reasons = set(re.findall(r"`([^`]+)`", " ".join(cells)))
    assert reasons
    assert reasons - {node.value for node in nodes if isinstance(node, ast.Constant)} == set()
