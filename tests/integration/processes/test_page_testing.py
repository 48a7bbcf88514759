"""The tests in docs/clients.md, run by pytest as somebody's tests."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from tests.harness.servers import ROOT


def test_the_examples_work(tmp_path: Path) -> None:
    page = (ROOT / "docs" / "clients.md").read_text().partition("## Test your application")[2]
    blocks = re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    (tmp_path / "test_examples.py").write_text("\n".join(["import pytest", *blocks]))
    command = [sys.executable, "-m", "pytest", "-q", "-s", "-p", "no:cacheprovider", "."]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
    assert "2 passed" in done.stdout
