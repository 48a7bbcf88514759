"""The pages that need an ensemble for some of their sections, typed in a plain shell."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT
from tests.project.systemd.pages import follow_here, steps

# ---- docs/commands.md: on one server, and in part on three members and a new one

pytestmark = pytest.mark.needs("namespaces")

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

BEFORE_EXAMPLES = {
    "zkd log dump": "zkd shell delete /app/b",
    "zkd undo": "zkd shell -a digest:deploy:secret set /app mistake",
    "zkd restore": "kill %%; wait",
}
"""What the examples in the helps of these commands assume."""


@pytest.mark.suite("operation")
def test_commands_for_one_server(tmp_path: Path) -> None:
    every = steps(ROOT / "docs" / "commands.md")
    chosen = [step for step in every if not step.section.startswith("zkd ensemble")]
    follow_here("commands.md", tmp_path, states=BEFORE_EXAMPLES, chosen=chosen)


@pytest.mark.suite("operation")
def test_commands(tmp_path: Path) -> None:
    states = {"zkd ensemble restart": ENSEMBLE, "zkd shed": ONE_SERVER} | BEFORE_EXAMPLES
    follow_here("commands.md", tmp_path, states=states)


# ---- A member gets another address behind the same name, as a container does

NEW_ADDRESS = """
# A new address

```console
$ ssh zk{n} systemctl stop zkd
$ sed 's/^127.0.0.{n} zk{n}/127.0.0.1{n} zk{n}/' /etc/hosts > hosts; cat hosts > /etc/hosts
$ ssh zk{n} systemctl start zkd
$ zkd status -s zk1:2181,zk2:2181,zk3:2181 --wait 60 > /dev/null
$ zkd shell -s 127.0.0.1{n}:2181 create /after-{n}
Created /after-{n}
$ zkd ensemble -s zk1,zk2,zk3
...
3 of 3 voters are serving: can tolerate 1 failure
```
"""


@pytest.mark.suite("operation")
@pytest.mark.parametrize("moved", [(3,), (1, 2, 3)], ids=["one", "each"])
def test_the_others_find_a_member_at_its_new_address(
    tmp_path: Path, moved: tuple[int, ...]
) -> None:
    """If each moves in turn, both a follower and the leader come back elsewhere."""
    page = tmp_path / "page.md"
    page.write_text("".join(NEW_ADDRESS.format(n=n) for n in moved))
    follow_here(str(page), tmp_path, before="zkd serve > zkd.log 2>&1 &" + ENSEMBLE)


# ---- docs/restore.md: on one server, and its disaster recovery on three members

BACKED_UP = """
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
RESTORE_STEPS = list(steps(ROOT / "docs" / "restore.md"))


@pytest.mark.suite("operation")
def test_restore(tmp_path: Path) -> None:
    """The first section of undo.md comes first, because it begins with the same mistake."""
    chosen = [one for one in steps(ROOT / "docs" / "undo.md") if one.section == "Undo a mistake"]
    assert chosen
    chosen += [step for step in RESTORE_STEPS if step.section != DISASTER]
    follow_here("restore.md", tmp_path, before=BACKED_UP, chosen=chosen)


@pytest.mark.suite("operation")
def test_disaster_recovery(tmp_path: Path) -> None:
    chosen = [step for step in RESTORE_STEPS if step.section == DISASTER]
    follow_here("restore.md", tmp_path, states={DISASTER: LOST_ENSEMBLE}, chosen=chosen)


# ---- docs/regions.md: on three voters and two observers

FAIL_OVER, BRING_BACK = "Fail over to another region", "Bring the old region back"
TWO_REGIONS = r"""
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


@pytest.mark.suite("operation")
def test_regions(tmp_path: Path) -> None:
    """tests/integration/ensembles/test_moving_and_failing_over.py types the fail-over."""
    every = steps(ROOT / "docs" / "regions.md")
    chosen = [step for step in every if step.section not in (FAIL_OVER, BRING_BACK)]
    follow_here("regions.md", tmp_path, TWO_REGIONS, chosen=chosen)
