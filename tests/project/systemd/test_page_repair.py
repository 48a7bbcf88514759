"""docs/repair.md, typed on a server whose files are damaged as each section says."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.pages import follow_here, no_room

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")

SERVER = """
mkdir /etc/zkd && printf 'dataDir=/var/lib/zkd\\nclientPort=2181\\n' > /etc/zkd/zoo.cfg
systemctl start zkd
zkd shell create /app x && zkd shell create /app/config workers=4
systemctl stop zkd
# A machine that stands still makes the supervisor kill storage before its last checkpoint.
for _ in 1 2; do
    [ ! -s /var/lib/zkd/transactions.db-wal ] || { systemctl start zkd; systemctl stop zkd; }
done
systemctl start zkd
"""

STATES = {
    "The log is incomplete": """
zkd shell create /later x
kill -9 $(cat /var/tmp/zkd.pid); tail --pid=$(cat /var/tmp/zkd.pid) -s 0.05 -f /dev/null
rm /var/lib/zkd/transactions.db-wal
""",
    "The log cannot be read": """
systemctl stop zkd
echo nothing that SQLite could read > /var/lib/zkd/transactions.db
""",
    "The tree is damaged": """
zkd snapshot /etc/zkd/zoo.cfg && zkd shell create /last x
systemctl stop zkd
sed -i s/workers=4/workers=5/ /var/lib/zkd/tree-*.db
systemctl start zkd
""",
}


def test_repair(tmp_path: Path) -> None:
    follow_here("repair.md", tmp_path, SERVER, STATES)
