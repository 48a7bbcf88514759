"""docs/commands.md, typed: on one server, and in part on three members and a new one."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT
from tests.project.systemd.pages import follow_here, no_room, steps

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")

ENSEMBLE = r"""
set -e
kill %1; wait %1 || true
mkdir -p /etc/zkd
for n in 1 2 3 4; do
  cat > /etc/zkd/zk$n.cfg <<END
dataDir=/srv/zk$n
clientPort=2181
clientPortAddress=zk$n
tickTime=500
initLimit=20
syncLimit=10
reconfigEnabled=true
server.1=zk1:2888:3888
server.2=zk2:2888:3888
server.3=zk3:2888:3888
END
  [ $n != 4 ] || echo 'server.4=zk4:2888:3888:observer' >> /etc/zkd/zk4.cfg
  zkd init /etc/zkd/zk$n.cfg --myid $n
done
(for n in 1 2 3; do ssh zk$n systemctl start zkd & done; wait)
ssh zk4 systemctl start zkd
set +e
"""
"""The server of the page makes room for zk1, zk2 and zk3. zk4 runs and follows them, but is not yet
a member."""

ONE_SERVER = r"""
set -e
for n in 1 2 3 4; do ssh zk$n systemctl stop zkd; done
[[ "$(cat /var/tmp/pip.log)" == zk[123]': install /srv/zkd' ]]
zkd serve > zkd.log 2>&1 &
zkd status --wait 20
set +e
"""


def test_commands_for_one_server(tmp_path: Path) -> None:
    every = steps(ROOT / "docs" / "commands.md")
    chosen = [step for step in every if not step.section.startswith("zkd ensemble")]
    follow_here("commands.md", tmp_path, chosen=chosen)


@pytest.mark.slow("runbooks")
def test_commands(tmp_path: Path) -> None:
    states = {"zkd ensemble restart": ENSEMBLE, "zkd shed": ONE_SERVER}
    follow_here("commands.md", tmp_path, states=states)
