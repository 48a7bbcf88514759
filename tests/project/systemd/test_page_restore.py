"""docs/restore.md, typed on a standalone server; its disaster recovery on three members."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT
from tests.project.systemd.pages import follow_here, no_room, steps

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


# Three members, backed up and then lost. On the host zkN, zoo.cfg is /etc/zkd/zkN.cfg.
LOST_ENSEMBLE = """
ssh() { [ "$1" = -n ] && shift; command ssh "${@//zoo.cfg/$1.cfg}"; }
mkdir -p /etc/zkd /srv/backup/zkd
for n in 1 2 3; do
  { printf '%s\\n' dataDir=/var/lib/zk$n admin.enableServer=false backup.to=/srv/backup/zkd
    echo initLimit=10; echo syncLimit=5
    for m in 1 2 3; do echo "server.$m=zk$m:2888:3888;zk$m:2181"; done
  } > /etc/zkd/zk$n.cfg
  zkd init /etc/zkd/zk$n.cfg --myid $n
  ssh zk$n systemctl start zkd &
done
wait
zkd shell -s zk1 create /app x && zkd shell -s zk1 create /app/config workers=4 &&
  zkd backup /etc/zkd/zk1.cfg
for n in 1 2 3; do
  ssh zk$n systemctl stop zkd; rm -r /var/lib/zk$n; zkd init /etc/zkd/zk$n.cfg --myid $n
done
"""
DISASTER = "Disaster recovery"
STEPS = list(steps(ROOT / "docs" / "restore.md"))


def test_restore(tmp_path: Path) -> None:
    chosen = [step for step in STEPS if step.section != DISASTER]
    follow_here("restore.md", tmp_path, before=SERVER, chosen=chosen)


@pytest.mark.slow("runbooks")
def test_disaster_recovery(tmp_path: Path) -> None:
    chosen = [step for step in STEPS if step.section == DISASTER]
    follow_here("restore.md", tmp_path, states={DISASTER: LOST_ENSEMBLE}, chosen=chosen)
