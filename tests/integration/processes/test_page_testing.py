"""The examples of docs/testing.md, run by pytest as somebody's tests."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from tests.harness.servers import ROOT

WORKER = '''
import pytest
from kazoo.client import KazooClient


class Worker:
    """Software that holds a lock."""

    def __init__(self, hosts):
        self.client = KazooClient(hosts)
        self.client.start()
        self.client.create("/lock", ephemeral=True)
        self.session = self.client.client_id[0]

    def still_has_its_lock(self):
        owner = self.client.retry(self.client.exists, "/lock").ephemeralOwner
        self.client.stop()
        return owner == self.session
'''


def test_the_examples_work(tmp_path: Path) -> None:
    page = (ROOT / "docs" / "testing.md").read_text()
    blocks = re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    (tmp_path / "test_examples.py").write_text("\n".join([WORKER, *blocks]))
    command = [sys.executable, "-m", "pytest", "-q", "-s", "-p", "no:cacheprovider", "."]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
    assert "5 passed" in done.stdout
