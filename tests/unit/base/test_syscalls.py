"""zkd uses no name that a build of Python may lack, except through zkd.base.syscalls."""

from __future__ import annotations

import ast
import errno
import os
import resource
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.preloads import OPTIONAL
from zkd.base import syscalls

ROOT = Path(__file__).parents[3]


def optional_names(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        names = []
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            names = [f"{node.value.id}.{node.attr}"]
        elif isinstance(node, ast.ImportFrom):
            names = [f"{node.module}.{one.name}" for one in node.names]
        yield from filter(OPTIONAL.fullmatch, names)


def test_no_module_uses_an_optional_name() -> None:
    sources = [*(ROOT / "zkd").rglob("*.py"), *(ROOT / "plugins").rglob("*.py")]
    assert len(sources) > 100
    assert [(path, name) for path in sources for name in optional_names(path.read_text())] == []


@pytest.mark.parametrize("source", ["os.pidfd_open(1)", "from os import pidfd_open, read"])
def test_optional_names_are_found(source: str) -> None:
    assert list(optional_names(source)) == ["os.pidfd_open"]


def test_a_memory_file_is_on_no_disk_and_not_inherited() -> None:
    descriptor = syscalls.memory_file("a name")
    try:
        os.write(descriptor, b"data")
        path = Path(f"/proc/self/fd/{descriptor}")
        assert path.read_bytes() == b"data"
        assert str(path.readlink()).startswith("/memfd:a name")
        assert not os.get_inheritable(descriptor)
    finally:
        os.close(descriptor)


def test_a_refused_call_raises_its_error() -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        with pytest.raises(OSError, match=rf"\[Errno {errno.EMFILE}\]"):
            syscalls.memory_file("one too many")
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
