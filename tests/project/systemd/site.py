"""An ensemble as the runbooks speak of it: zk1, zk2 and zk3, each with its service `zkd`.

All are on one machine: zkN is 127.0.0.N, the services of zk2 and zk3 are zkd@zk2 and zkd@zk3, their
data lies in /srv, and `ssh zk2 COMMAND` runs the command here with those names. `scp` copies
/etc/zkd/zoo.cfg of zk1 to another one, with these folders and addresses. The shell is root's on
zk1, whose disk has 64 MB. zk4 has the service, but no configuration yet.
"""

from __future__ import annotations

from tests.project.systemd.machine import Machine

_CONFIG = """\
dataDir={data}
clientPort=2181
clientPortAddress=zk{n}
metricsProvider.className=prometheus
metricsProvider.httpHost=zk{n}
metricsProvider.httpPort=7000
tickTime=500
initLimit=20
syncLimit=6
server.1=zk1:2888:3888
server.2=zk2:2888:3888
server.3=zk3:2888:3888
"""

_SSH = r"""#!/bin/sh
while [ "$1" = -o ]; do shift 2; done
host=$1; shift
[ "$host" = zk1 ] && exec sh -c "$*"
echo "$*" | sed -E "s/(systemctl .*|-u )zkd\b/\1zkd@$host/
    s/zoo\.cfg/$host.cfg/; s,/var/lib/zkd,/srv/$host,g" | sh
"""

_SCP = r"""#!/bin/sh
[ "$1" = -q ] && shift
host=${2%%:*}
[ "${2#*:}" = /var/lib/zkd/ ] && exec cp "$1" /srv/$host/
sed "s/=zk1$/=$host/; s,=/var/lib/zkd,=/srv/$host," "$1" > /etc/zkd/$host.cfg
"""


def build(machine: Machine) -> dict[str, str]:
    """Start the three; what root's shell has in its environment."""
    machine.run("for n in 1 2 3 4; do echo 127.0.0.$n zk$n >> /etc/hosts; done; mkdir -p /etc/zkd")
    for name, text in (("ssh", _SSH), ("scp", _SCP)):
        machine.run(
            f"cat > /usr/local/bin/{name} <<'END'\n{text}END\nchmod 755 /usr/local/bin/{name}"
        )
    machine.run("mkdir -p /var/lib/zkd; mount -t tmpfs -o size=64m tmpfs /var/lib/zkd")
    configs = {1: "zoo.cfg", 2: "zk2.cfg", 3: "zk3.cfg", 4: "zk4.cfg"}
    for n, name in configs.items():
        data = "/var/lib/zkd" if n == 1 else f"/srv/zk{n}"
        text = _CONFIG.format(n=n, data=data) + ("server.4=zk4:2888:3888\n" if n == 4 else "")
        machine.run(
            f"cat > /etc/zkd/{name} <<'END'\n{text}END\n"
            f"zkd init /etc/zkd/{name} --myid {n}\n"
            f"zkd install-service /etc/zkd/{name} --program /usr/bin/zkd"
        )
    machine.run("rm -r /etc/zkd/zk4.cfg /srv/zk4/*")
    machine.run("systemd-sysusers; chown -R zkd: /var/lib/zkd /srv/zk*; systemctl daemon-reload")
    machine.run("systemctl start zkd zkd@zk2 zkd@zk3")
    servers = "zk1:2181,zk2:2181,zk3:2181"
    machine.run(f"zkd status -s {servers} --wait 30")
    path = "/usr/local/bin:/usr/bin:/usr/sbin"
    return {"HOME": "/root", "PATH": path, "ALL": servers, "COLUMNS": "160"}
