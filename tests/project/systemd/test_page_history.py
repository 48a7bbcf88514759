"""docs/history.md, typed on a standalone server."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.pages import follow_here, no_room

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")

SERVER = """
mkdir -p /etc/zkd
printf 'dataDir=/var/lib/zkd\\nclientPort=2181\\n' > /etc/zkd/zoo.cfg
systemctl start zkd
zkd shell create /app x
zkd shell create /app/config workers=4
zkd shell --auth digest:ops:secret set /app/config workers=8
"""


def test_history(tmp_path: Path) -> None:
    follow_here("history.md", tmp_path, before=SERVER)
