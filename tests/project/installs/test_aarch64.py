"""A member on aarch64, emulated by QEMU, beside two members on this machine's x86-64."""

from __future__ import annotations

import os
import random
import re
import shutil
import subprocess
import sys
import sysconfig
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.commands import zkd_process
from tests.harness.ensemble import FOUNDING, Ensemble, Writer, seen
from tests.harness.releases import register_plugins, stored_tree, tree_of
from tests.harness.servers import READY_WITHIN_S, ROOT, Server
from tests.harness.waiting import until
from tests.harness.words import complete, metric, mode
from zkd.storage.database import PAGE_BYTES

PYTHON = Path(sys.prefix, "aarch64", "bin", "python")
"""The suite's setup makes it with install-aarch64."""
VALUES = 200
VALUE_BYTES = PAGE_BYTES // 2 + 50
"""Each such value has a page to itself, so a snapshot of pages is twice as long as one of rows."""


def cross_compile(sources: Path) -> None:
    """Compile for aarch64 with this machine's mypyc, which takes the emulated Python's settings."""
    root, python = PYTHON.parents[1] / "root", f"python{sysconfig.get_python_version()}"
    settings = "_sysconfigdata__linux_aarch64-linux-gnu"
    shutil.copy(root / "lib" / python / f"{settings}.py", sources.parent)
    environment = os.environ | {
        "_PYTHON_SYSCONFIGDATA_NAME": settings,
        "PYTHONPATH": str(sources.parent),
        "CC": "aarch64-linux-gnu-gcc",
        "CPPFLAGS": f"-I{root}/include/{python}",
    }
    command = [sys.executable, ROOT / "hatch_build.py", "--in-this-folder"]
    subprocess.run(command, cwd=sources, env=environment, check=True)


@pytest.fixture(name="zkd")
def _zkd(tmp_path: Path) -> tuple[str, ...]:
    """The command `zkd` on aarch64, from a compiled copy of this checkout."""
    if not PYTHON.exists():
        pytest.skip(f"there is no {PYTHON}: make suite NAME=packages")
    sources = tmp_path / "sources"
    shutil.copytree(ROOT / "zkd", sources / "zkd", ignore=shutil.ignore_patterns("*.so"))
    cross_compile(sources)
    shutil.copytree(ROOT / "plugins", sources, dirs_exist_ok=True)
    shutil.copy(ROOT / "pyproject.toml", sources)
    register_plugins(sources)
    return "env", f"PYTHONPATH={sources}", str(PYTHON), "-Pm", "zkd"


def emulate(server: Server, zkd: tuple[str, ...]) -> None:
    """Run this server with the command `zkd` from its next start on."""
    server.prefix = zkd[:2]
    server.command = lambda: [*zkd[2:], "serve", str(server.config)]


def architecture(server: Server) -> str:
    (name,) = re.findall(r"^os\.arch=(.*)$", complete(server.port, "envi"), re.MULTILINE)
    return name


def test_an_aarch64_member_joins_by_pages_leads_and_restores_a_backup(
    zkd: tuple[str, ...], tmp_path: Path
) -> None:
    backup = tmp_path / "backup"
    backup.mkdir()
    settings = {"tickTime": 2000, "backup.to": backup}
    with Ensemble("ZZZ", started=False, **FOUNDING, **settings) as ensemble:
        first, second, arm = ensemble.servers.values()
        ensemble.start(1, 2)
        ensemble.serving(1, 2)
        client, values = ensemble.client(1, 2), random.Random(1)
        client.create("/large", values.randbytes(500_000))
        for number in range(VALUES):
            client.create(f"/välue-{number}", values.randbytes(VALUE_BYTES))
        leader = ensemble.servers[ensemble.leader()]
        until(lambda: f"/välue-{VALUES - 1}" in stored_tree(leader.data_dir))
        zkd_process("backup", first.config)

        emulate(arm, zkd)
        ensemble.start(3)
        ensemble.serving(3)
        assert [*map(architecture, (first, second, arm))] == ["x86_64", "x86_64", "aarch64"]
        assert metric(arm.port, "zkd_compiled") == 1
        (size,) = re.findall(r"snapshot\.received .* size=(\d+)", arm.log.read_text())
        assert int(size) > 500_000 + VALUES * PAGE_BYTES
        assert seen(arm.port) == seen(first.port)

        zkd_process("leader", "move", 3, leader.config, "--wait", "1m")
        ensemble.all_serve()
        assert ensemble.leader() == 3
        own, large = ensemble.client(3, timeout_s=30), values.randbytes(500_000)
        own.set("/large", large)
        writer = Writer(own)
        writer.more(100)
        assert ensemble.alike(writer.stop())["/large"].data == large
        assert ensemble.leader() == 3
        assert [server.complaints() for server in (first, second, arm)] == [[], [], []]

        tree = tree_of(first)
        zkd_process("backup", first.config)

    restored = Server({"frontends": 1})
    emulate(restored, zkd)
    with closing(restored):
        subprocess.run([*zkd, "restore", backup, restored.config], check=True)
        restored.spawn()
        until(lambda: mode(restored.port), READY_WITHIN_S, restored.tail)
        assert tree_of(restored) == tree
        assert restored.complaints() == []
