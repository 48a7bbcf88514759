"""docs/regions.md, typed on three voters and two observers."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.pages import follow_here, no_room

pytestmark = [
    pytest.mark.slow("runbooks"),
    pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}"),
]

MEMBERS = r"""
mkdir -p /etc/zkd /srv/bin
cat > /srv/bin/ssh <<'END'
#!/bin/sh
while [ "$1" = -o ]; do shift 2; done
export ZKD_HOST=${1#zk1}
shift
exec sh -c "$(echo "$*" | sed "s/zoo\.cfg/${ZKD_HOST:-zoo}.cfg/")"
END
chmod +x /srv/bin/ssh; PATH=/srv/bin:$PATH
for n in 1 2 3 4 5; do
  ssh zk$n 'cat > /etc/zkd/zoo.cfg' <<END
dataDir=/srv/zk$n
clientPort=2181
clientPortAddress=zk$n
tickTime=500
initLimit=20
syncLimit=6
server.1=zk1:2888:3888
server.2=zk2:2888:3888
server.3=zk3:2888:3888
server.4=zk4:2888:3888:observer
server.5=zk5:2888:3888:observer
END
  ssh zk$n zkd init /etc/zkd/zoo.cfg --myid $n
  ssh zk$n systemctl start zkd &
done
zkd status -s zk1,zk2,zk3,zk4,zk5 --wait 120
"""


def test_regions(tmp_path: Path) -> None:
    follow_here("regions.md", tmp_path, MEMBERS)
