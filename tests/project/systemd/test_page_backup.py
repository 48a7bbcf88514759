"""docs/backup.md, typed on a standalone server."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.pages import follow_here, no_room

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")

SERVER = """
mkdir -p /etc/zkd /srv/backup
id zkd || echo zkd:x:64181:64181::/var/lib/zkd:/bin/false >> /etc/passwd
printf 'dataDir=/var/lib/zkd\\nclientPort=2181\\n' > /etc/zkd/zoo.cfg
systemctl start zkd
zkd shell create /app x
zkd shell create /app/config workers=4
"""


def test_backup(tmp_path: Path) -> None:
    follow_here("backup.md", tmp_path, before=SERVER)
