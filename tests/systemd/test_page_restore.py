"""docs/restore.md, typed on a server that runs alone."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.systemd.pages import follow_here, no_room

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")

SERVER = """
mkdir -p /etc/zkd /srv/backup
printf 'dataDir=/var/lib/zkd\\nclientPort=2181\\n' > /etc/zkd/zoo.cfg
systemctl start zkd
zkd shell create /app x
zkd shell create /app/config workers=4
mkdir /srv/backup/zkd
zkd backup /etc/zkd/zoo.cfg --to /srv/backup/zkd
zkd shell --auth digest:ops:secret -y deleteall /app
"""


def test_restore(tmp_path: Path) -> None:
    follow_here("restore.md", tmp_path, before=SERVER)
