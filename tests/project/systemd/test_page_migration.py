"""docs/migration.md, typed: from Apache ZooKeeper of Debian's package to zkd, and back.

`systemctl` knows the service `zookeeper` here, too. The three machines of the ensemble share their
network, and each has its own files.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.harness import apache
from tests.project.systemd.machine import ROOT
from tests.project.systemd.pages import follow_here, no_room

MISSING = no_room() or apache.missing()
pytestmark = [
    pytest.mark.apache,
    pytest.mark.skipif(MISSING is not None, reason=f"{MISSING}"),
]

FUNCTIONS = r"""
systemctl() {
  local action=$1
  [ "$2" = --now ] && shift && case $action in enable) action=start;; disable) action=stop;; esac
  [ "$2" = zkd ] && { command systemctl $action zkd; return; }
  /usr/share/zookeeper/bin/zkServer.sh $action
  [ $action = stop ] || zkd status $HOST:2181 --wait 60 > /var/tmp/status
}
configure() {
  rm -rf /var/lib/zookeeper/*; mkdir -p /var/lib/zookeeper /etc/zkd
  cat > /etc/zookeeper/conf/zoo.cfg <<END
tickTime=500
initLimit=20
syncLimit=10
dataDir=/var/lib/zookeeper
${LOG_DIR:+dataLogDir=$LOG_DIR}
clientPort=2181
clientPortAddress=$HOST
admin.enableServer=false
maxSessionTimeout=60000
END
}
machine() {  # a shell in a mount namespace of its own is on that machine from now on
  export HOST=$1
  for folder in /etc/zookeeper/conf_example /etc/zkd /var/lib/{zkd,zookeeper} /var/{log,tmp}; do
    mkdir -p $folder
    [ -d /srv/$HOST$folder ] || { mkdir -p /srv/$HOST$folder; cp -r $folder/. /srv/$HOST$folder; }
    mount --bind /srv/$HOST$folder $folder
  done
}
export -f systemctl configure machine
"""
ONE_SERVER = """
export HOST=localhost
configure
systemctl start zookeeper
zkd shell create /app hello
cat > holder.py <<END
from threading import Event
from kazoo.client import KazooClient
client = KazooClient(timeout=60)
client.add_listener(lambda state: print(state, flush=True))
client.start()
client.create("/held", ephemeral=True)
Event().wait()
END
python3 holder.py > states 2> errors &
until zkd shell get /held; do sleep 0.1; done
"""
ENSEMBLE = r"""
for n in 1 2 3; do
  export n; unshare --mount bash --norc <<'END'
    machine zk$n
    configure
    for m in 1 2 3; do echo server.$m=zk$m:2888:3888; done >> /etc/zookeeper/conf/zoo.cfg
    echo $n > /var/lib/zookeeper/myid
    /usr/share/zookeeper/bin/zkServer.sh start
END
done
zkd status zk1:2181,zk2:2181,zk3:2181 --wait 60 && zkd shell -s zk1:2181 create /app hello
"""


def section(title: str) -> str:
    """A part of the page, with its heading."""
    page = (ROOT / "docs" / "migration.md").read_text()
    found = re.search(rf"^## {title}\n.*?(?=^## |\Z)", page, re.MULTILINE | re.DOTALL)
    assert found is not None
    return found[0]


LOG_ELSEWHERE = "### With a separate log directory"


def console(*commands: str) -> str:
    """A block that the page does not have."""
    return "\n```console\n" + "".join(f"$ {command}\n" for command in commands) + "```\n"


def on(machine: str, text: str) -> str:
    """Blocks that are typed on one of the machines."""
    return console("unshare --mount bash --norc", f"machine {machine}") + text + console("exit")


@pytest.mark.slow("runbooks")
def test_one_server(tmp_path: Path) -> None:
    """There and back; the session of a client survives both."""
    page = tmp_path / "migration.md"
    page.write_text(
        section("Prepare the configuration")
        + section("Migrate a standalone server").partition(LOG_ELSEWHERE)[0]
        + console("zkd shell set /app 'hello from zkd'")
        + section("Roll back a standalone server")
        + console("grep SUSPENDED states", "! grep LOST states")
    )
    follow_here(str(page), tmp_path, before=FUNCTIONS + ONE_SERVER)


@pytest.mark.slow("runbooks")
def test_a_log_in_another_folder(tmp_path: Path) -> None:
    """What was written last is in the log alone, and that is not beside the snapshot."""
    move = section("Migrate a standalone server")
    page = tmp_path / "migration.md"
    page.write_text(
        section("Prepare the configuration")
        + move.partition("**2.")[0]
        + console("zkd shell create /last 'in the log'", "systemctl disable --now zookeeper")
        + "".join(move.partition(LOG_ELSEWHERE)[1:])
        + console("systemctl enable --now zkd")
        + "\n```console\n$ zkd shell get /last\nin the log\n```\n"
    )
    log_dir = "export LOG_DIR=/srv/zookeeper-log; mkdir -p $LOG_DIR\n"
    follow_here(str(page), tmp_path, before=FUNCTIONS + log_dir + ONE_SERVER)


@pytest.mark.slow("runbooks")
def test_an_ensemble(tmp_path: Path) -> None:
    """One machine after the other; then back on one of them."""
    there, _, back = section("Migrate without downtime").partition("**To roll back**")
    there = section("Prepare the configuration") + there
    page = tmp_path / "migration.md"
    page.write_text(
        "# Three machines\n"
        + "".join(on(f"zk{n}", there) for n in (1, 2, 3))
        + on("zk1", f"{console('export ALL=zk1:2181,zk2:2181,zk3:2181')}{back}")
        + console("zkd shell -s zk1:2181 get /app")
    )
    follow_here(str(page), tmp_path, before=FUNCTIONS + ENSEMBLE)
