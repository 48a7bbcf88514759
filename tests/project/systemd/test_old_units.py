"""zkd among units that were written for Apache ZooKeeper: behind zkServer.sh, or after a switch."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness import apache
from tests.harness.waiting import until
from tests.project.installs.hosts import put
from tests.project.systemd.machine import WITHIN_S, Machine, machine

pytestmark = pytest.mark.needs("boot")

UNITS = "/etc/systemd/system"
SRVR = "exec 3<>/dev/tcp/127.0.0.1/2181; printf srvr >&3; timeout 5 cat <&3"
AROUND_THE_SCRIPT = f"""
mkdir -p /opt/zk/conf; cp -r /opt/zkd/sources/conf/bin /opt/zk
printf '%s\\n' dataDir=/srv/zk clientPort=2181 admin.enableServer=false > /opt/zk/conf/zoo.cfg
cat > {UNITS}/zk.service <<'END'
[Service]
Type=forking
ExecStart=/opt/zk/bin/zkServer.sh start
ExecStop=/opt/zk/bin/zkServer.sh stop
ExecReload=/opt/zk/bin/zkServer.sh restart
Restart=on-failure
END
systemctl start zk
"""
PREPARED_BY_OTHERS = f"""
rm -f {UNITS}/multi-user.target.wants/* /etc/rc?.d/*
mkdir /opt/zk /data /mnt/volume/zk; mv /tmp/*.jar /opt/zk; chown -R daemon /mnt/volume
printf '%s\\n' dataDir=/data/zk clientPort=2181 admin.enableServer=false > /opt/zk/zoo.cfg
cd {UNITS}
cat > zk.service <<'END'
[Unit]
MemoryMax=1M
[Service]
User=daemon
Requires=misplaced.service
ExecStart=java -Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp /opt/zk/* \\
  org.apache.zookeeper.server.quorum.QuorumPeerMain /opt/zk/zoo.cfg
END
mkdir zkd.service.d  # this machine's zkd is not among Python's scripts
printf '%s\\n' '[Service]' ExecStart= 'ExecStart=zkd serve /etc/zkd/zoo.cfg' > zkd.service.d/z.conf
once() {{ printf '%s\\n' '[Service]' Type=oneshot RemainAfterExit=yes "$@"; }}
once 'ExecStart=mount --bind /mnt/volume /data' > attach.service
once 'ExecStart=sh -c "until test -e /run/go; do sleep 0.1; done"' \\
  '[Unit]' Before=zk.service '[Install]' RequiredBy=zk.service > firewall.service
touch /run/go; systemctl enable firewall; systemctl start attach; systemctl start zk
"""
"""systemd ignores the two directives that are in the wrong sections."""


def await_restart(host: Machine, restarts: int) -> None:
    state = "echo $(systemctl show --value -p NRestarts zk) $(systemctl is-active zk)"
    until(lambda: host.told(state) == f"{restarts} active", WITHIN_S)
    host.until(SRVR, "Mode: standalone")


def test_a_unit_around_zkserver_sh_serves_again_after_each_kind_of_stop(
    disk: Path,
) -> None:
    with machine(disk) as host:
        host.run(AROUND_THE_SCRIPT)
        host.run("systemctl reload zk", check=False)  # systemd counts the exit as a failure
        await_restart(host, 1)
        host.run("kill $(cat /srv/zk/zookeeper_server.pid)")
        await_restart(host, 2)
        assert host.told("/opt/zk/bin/zkServer.sh restart").endswith("STARTED")
        await_restart(host, 3)


@pytest.mark.needs("apache")
def test_a_migrated_server_waits_for_the_units_that_prepared_the_old_one(disk: Path) -> None:
    with machine(disk) as host:
        for jar in apache.JARS.classpath().split(":"):
            put(host, Path(jar))
        host.run(PREPARED_BY_OTHERS)
        host.until(SRVR, "Mode: standalone")
        host.run("zkd shell -s 127.0.0.1:2181 create /app kept")
        assert "Requires=firewall.service" in host.told("zkd migrate")
        host.run("zkd migrate --switch; systemctl stop zkd")
    with machine(disk) as host:
        host.run("systemctl start --no-block zkd")
        host.until("systemctl is-active firewall", "activating")
        assert host.run("systemctl is-active zkd", check=False).stdout == "inactive\n"
        host.run("touch /run/go; systemctl start firewall")
        host.run("sleep 1; systemctl start attach")  # no unit names it, so nothing waits for it
        host.until(SRVR, "Mode: standalone")
        assert host.told("zkd shell -s 127.0.0.1:2181 get /app") == "kept"
        host.run("zkd migrate --switch-back --yes")
        assert host.told(f"grep -rl 'zkd migrate' {UNITS} || true") == ""
