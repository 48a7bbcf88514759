"""docs/performance.md: the load that an operator makes."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.pages import follow_here, no_room

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")

SERVER = """
mkdir /etc/zkd && printf 'dataDir=/var/lib/zkd\\nclientPort=2181\\n' > /etc/zkd/zoo.cfg
systemctl start zkd
"""


def test_performance(tmp_path: Path) -> None:
    follow_here("performance.md", tmp_path, SERVER)
