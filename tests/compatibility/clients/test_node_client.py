"""A client in another language: node-zookeeper-client, which speaks the protocol in JavaScript.

node/client.js does the work; `npm ci` brings the packages that node/package-lock.json names.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.compatibility.clients.builds import drive
from tests.harness.servers import Server

FOLDER = Path(__file__).with_name("node")


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """client.js in a folder with its packages."""
    folder = tmp_path_factory.mktemp("node")
    for name in ("package.json", "package-lock.json", "client.js"):
        shutil.copy(FOLDER / name, folder)
    install = ["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"]
    done = subprocess.run(
        install, cwd=folder, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stderr
    return folder / "client.js"


def test_the_lock_file_names_no_registry() -> None:
    assert "resolved" not in (FOLDER / "package-lock.json").read_text()


@pytest.mark.needs("node")
def test_node_client(server: Server, program: Path, path: str) -> None:
    drive(server, "node", program, server.hosts, path)
