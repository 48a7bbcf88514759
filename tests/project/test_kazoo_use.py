"""kazoo is only handed out by zkd.testing, and by public names: any release of it may be used."""

from __future__ import annotations

import ast
from pathlib import Path

ROOT = Path(__file__).parents[2]
SOURCES = {
    path.relative_to(ROOT).as_posix(): ast.parse(text)
    for path in (*ROOT.glob("zkd/**/*.py"), *ROOT.glob("plugins/**/*.py"))
    if "kazoo" in (text := path.read_text())
}


def imported(tree: ast.AST) -> set[str]:
    found = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            found |= {one.name for one in node.names}
        elif isinstance(node, ast.ImportFrom):
            found |= {f"{node.module}.{one.name}" for one in node.names}
    return {name for name in found if name.partition(".")[0] == "kazoo"}


def test_only_zkd_testing_imports_kazoo() -> None:
    assert {name: found for name, tree in SOURCES.items() if (found := imported(tree))} == {
        "zkd/testing/auth_contract.py": {
            "kazoo.exceptions.AuthFailedError",
            "kazoo.exceptions.NoAuthError",
            "kazoo.security.make_acl",
        },
        "zkd/testing/recording.py": {"kazoo.exceptions.NodeExistsError", "kazoo.security.make_acl"},
        "zkd/testing/throwaway.py": {"kazoo.client.KazooClient"},
    }


def test_no_private_name_of_kazoo_is_used() -> None:
    from kazoo.client import KazooClient

    private = {name for name in dir(KazooClient()) if name[0] == "_" and name[-1] != "_"}
    used = {
        node.attr
        for tree in filter(imported, SOURCES.values())
        for node in ast.walk(tree)
        if isinstance(node, ast.Attribute) and ast.unparse(node.value) != "self"
    }
    assert "_connection" in private
    assert "start" in used
    assert used & private == set()
