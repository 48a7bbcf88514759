"""Which module of zkd may import which: downwards only, and never in a circle.

Imports for types count like all others: whoever reads a module has to know what it names.
docs/development/architecture.md draws the same layers.
"""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from importlib import import_module
from pathlib import Path

import pytest

import zkd

ROOT = Path(zkd.__path__[0])
UNIT = Path(__file__).parents[1] / "unit"

LAYERS = (
    "testing", "cli", "server", "ops", "telemetry", "plugins", "zab", "config", "storage", "tree",
    "base",
)  # fmt: skip
"""The packages of zkd, the highest first."""

WITHIN = {
    "server": ("supervisor", "frontend peer storage admin", "child", "stacks"),
    "server.frontend": (
        "process", "ports", "serving", "reading other_frontends", "logins reporting", "writing",
        "flow", "replica", "connections",
    ),
    "server.peer": ("process", "member standalone", "wire"),
    "server.peer.member": (
        "process", "reporting", "lifecycle", "coordination health", "network", "persistence roles",
        "clients",
    ),
    "ops": (
        "migration", "diagnosis restore apache sql container", "ensemble", "client", "local",
        "backup", "snapshots", "archive",
    ),
    "telemetry": ("status traces", "metrics audit", "logs"),
    "base": ("sasl", "system installation", "jute bus"),
}  # fmt: skip
"""The order inside a package. The names of one string do not import each other. A module that is
not named is below all that are."""


def modules(package: Path = ROOT) -> dict[str, Path]:
    """Every module of a package by its dotted name."""
    found = {}
    for path in sorted(package.rglob("*.py")):
        parts = (package.name, *path.relative_to(package).with_suffix("").parts)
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
        elif isinstance(node, ast.Call) and ast.unparse(node.func).endswith("import_module"):
            names |= {one.value for one in node.args if isinstance(one, ast.Constant)}
    return names & known


@pytest.fixture(scope="module")
def imports() -> dict[str, set[str]]:
    """Each module, and what it imports of zkd."""
    known = modules()
    return {name: imported(path.read_text(), known) - {name} for name, path in known.items()}


def may_import(module: str, other: str) -> bool:
    """Compare two modules in the innermost package that has both."""
    own, theirs = (f"{name}.".split(".")[1:] for name in (module, other))
    shared = own[: next(at for at, name in enumerate(own) if name != theirs[at])]
    inner, other_inner = own[len(shared)], theirs[len(shared)]
    if not shared:
        order = ("__main__", *LAYERS, "")
        return order.index(inner) < order.index(other_inner)
    rows = [row.split() for row in WITHIN.get(".".join(shared), ())]
    depth, other_depth = (
        next((number for number, row in enumerate(rows) if name in row), len(rows))
        for name in (inner, other_inner)
    )
    return depth < other_depth or depth == other_depth == len(rows)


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
    pairs = [(module, name) for module, names in imports.items() for name in names]
    assert [pair for pair in pairs if not may_import(*pair)] == []


@pytest.mark.parametrize("package", [name for name in WITHIN if name.startswith("server")])
def test_each_subpackage_of_a_process_has_its_place(package: str) -> None:
    folders = ROOT.joinpath(*package.split(".")).glob("*/__init__.py")
    assert {path.parent.name for path in folders} <= set(" ".join(WITHIN[package]).split())


def test_no_modules_import_each_other(imports: dict[str, set[str]]) -> None:
    assert circles(imports) == []


def test_no_modules_of_a_plugin_import_each_other() -> None:
    plugins = ROOT.parent / "plugins"
    packages = [*plugins.glob("zkd_*"), *plugins.glob("zkd-*/zkd_*")]
    known = {name: path for package in packages for name, path in modules(package).items()}
    found = {name: imported(path.read_text(), known) - {name} for name, path in known.items()}
    assert "zkd_auth_ldap.checks" in found["zkd_auth_ldap.provider"]
    assert circles(found) == []


def test_bundled_plugins_use_only_the_public_api() -> None:
    public = {
        f"zkd.plugins.{module}.{name}"
        for module in ("api", "support", "formats", "sasl", "otlp")
        for name in import_module(f"zkd.plugins.{module}").__all__
    }
    used = set()
    for path in (ROOT.parent / "plugins").rglob("*.py"):
        nodes = [] if "tests" in path.parts else list(ast.walk(ast.parse(path.read_text())))
        attributes = {ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute)}
        for node in nodes:
            if isinstance(node, ast.Import):
                used |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and node.module == "zkd.plugins":
                prefixes = tuple(f"{alias.name}." for alias in node.names)
                used |= {f"zkd.plugins.{name}" for name in attributes if name.startswith(prefixes)}
            elif isinstance(node, ast.ImportFrom):
                used |= {f"{node.module}.{alias.name}" for alias in node.names}
    assert "zkd.plugins.support.listen" in used
    assert {name for name in used if name.startswith("zkd.")} - public == set()


def test_no_two_public_classes_have_one_name() -> None:
    sources = "\n".join(path.read_text() for path in modules().values())
    names = Counter(re.findall(r"(?m)^class ([A-Z]\w*)", sources))
    assert [name for name, count in names.items() if count > 1] == []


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
