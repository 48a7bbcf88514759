"""docs/tenants.md, typed on a standalone server."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.pages import follow_here, no_room

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")

SERVER = """
mkdir /etc/zkd && printf 'dataDir=/var/lib/zkd\\nclientPort=2181\\n' > /etc/zkd/zoo.cfg
systemctl start zkd
"""


def test_tenants(tmp_path: Path) -> None:
    follow_here("tenants.md", tmp_path, SERVER)
