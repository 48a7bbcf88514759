"""Which module of zkd may import which: downwards only, and never in a circle.

Imports for types count like all others: whoever reads a module has to know what it names.
docs/development/architecture.md draws the same layers.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Mapping
from pathlib import Path

import pytest

import zkd

ROOT = Path(zkd.__path__[0])
UNIT = Path(__file__).parents[1] / "unit"

LAYERS = (
    {"zkd.testing", "zkd.__main__"},
    {"zkd.cli"},
    {"zkd.server.supervisor"},
    {"zkd.server.frontend", "zkd.server.peer", "zkd.server.storage", "zkd.server.admin"},
    {"zkd.diagnosis", "zkd.restore", "zkd.apache", "zkd.sql", "zkd.container"},
    {"zkd.ensemble"},
    {"zkd.client"},
    {"zkd.local"},
    {"zkd.status", "zkd.traces", "zkd.backup"},
    {"zkd.snapshots"},
    {"zkd.metrics", "zkd.audit", "zkd.server.child"},
    {"zkd.server.stacks"},
    {"zkd.logs", "zkd.plugins", "zkd.tls", "zkd.zab", "zkd.http"},
    {"zkd.archive"},
    {"zkd.config"},
    {"zkd.storage"},
    {"zkd.tree", "zkd.sasl"},
    {"zkd.system", "zkd.installation"},
    {"zkd.jute", "zkd.bus"},
    {"zkd.base"},
    {"zkd"},
)
"""The highest first. A module belongs to the longest of these names that its own begins with."""

EXCEPTIONS: dict[str, set[str]] = {}
"""What is still imported upwards or sideways: the list may only shrink."""

CIRCLES: list[set[str]] = []
"""Modules that still import each other: the list may only shrink."""


def modules() -> dict[str, Path]:
    """Every module of zkd by its dotted name."""
    found = {}
    for path in sorted(ROOT.rglob("*.py")):
        parts = ("zkd", *path.relative_to(ROOT).with_suffix("").parts)
        found[".".join(parts).removesuffix(".__init__")] = path
    return found


def imported(source: str, known: Iterable[str]) -> set[str]:
    """The modules among `known` that a source imports, at any depth of it."""
    known = set(known)
    names = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            names |= {name.name for name in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            full = {f"{node.module}.{name.name}" for name in node.names}
            names |= full & known
            if full - known:
                names.add(node.module)
    return names & known


@pytest.fixture(scope="module")
def imports() -> dict[str, set[str]]:
    """Each module, and what it imports of zkd."""
    known = modules()
    return {name: imported(path.read_text(), known) - {name} for name, path in known.items()}


def package(module: str) -> str:
    """The name in LAYERS to which a module belongs."""
    names = [name for layer in LAYERS for name in layer]
    return max((n for n in names if f"{module}.".startswith(f"{n}.")), key=len)


def height(module: str) -> int:
    return next(-i for i, layer in enumerate(LAYERS) if package(module) in layer)


def circles(imports: Mapping[str, set[str]]) -> list[set[str]]:
    """Groups of modules from each of which all others of the group can be reached."""
    reached: dict[str, set[str]] = {}
    for start in imports:
        seen: set[str] = set()
        waiting = [start]
        while waiting:
            for name in imports[waiting.pop()] - seen:
                seen.add(name)
                waiting.append(name)
        reached[start] = seen
    found: list[set[str]] = []
    for name, names in reached.items():
        if name in names and not any(name in circle for circle in found):
            found.append({other for other in names if name in reached[other]})
    return found


def test_imports_go_downwards(imports: dict[str, set[str]]) -> None:
    """A process never imports another one: they share messages, and what is below them."""
    wrong: dict[str, set[str]] = {}
    for module, names in imports.items():
        for name in names:
            sideways = height(name) == height(module) and package(name) != package(module)
            if height(name) > height(module) or sideways:
                wrong.setdefault(module, set()).add(name)
    assert wrong == EXCEPTIONS


def test_no_modules_import_each_other(imports: dict[str, set[str]]) -> None:
    assert sorted(map(sorted, circles(imports))) == sorted(map(sorted, CIRCLES))


def test_every_module_is_in_a_folder() -> None:
    assert {path.name for path in ROOT.glob("*.py")} == {"__init__.py", "__main__.py"}


def test_unit_tests_have_the_folders_of_zkd() -> None:
    folders = {path.parent.relative_to(UNIT) for path in UNIT.rglob("test_*.py")}
    assert {one for one in folders if not (one.parts and (ROOT / one).is_dir())} == set()


def test_front_end_and_peer_are_tried_without_processes(imports: dict[str, set[str]]) -> None:
    """Unit tests load every module of both, most of them by its own name."""
    waiting = {name for path in UNIT.rglob("*.py") for name in imported(path.read_text(), imports)}
    reached: set[str] = set()
    while waiting:
        name = waiting.pop()
        reached.add(name)
        waiting |= imports[name] - reached
    processes = ("zkd.server.frontend.", "zkd.server.peer.")
    packages = {name.rpartition(".")[0] for name in imports}
    wanted = {name for name in imports if name.startswith(processes)} - packages
    assert wanted - reached == set()


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("import zkd.a", {"zkd.a"}),
        ("from zkd import a", {"zkd.a"}),
        ("from zkd.a import b", {"zkd.a"}),
        ("from zkd import a, version", {"zkd", "zkd.a"}),
        ("def f():\n    from zkd.a import b", {"zkd.a"}),
        ("if TYPE_CHECKING:\n    import zkd.a", {"zkd.a"}),
        ("import time", set()),
    ],
)
def test_imports_are_found(source: str, found: set[str]) -> None:
    assert imported(source, {"zkd", "zkd.a"}) == found


def test_circles_are_found() -> None:
    imports = {"a": {"b"}, "b": {"c"}, "c": {"a", "d"}, "d": set(), "e": {"d"}}
    assert circles(imports) == [{"a", "b", "c"}]
