"""`zkd migrate` from the Debian package, on hosts that run Apache ZooKeeper as real sites do."""

from __future__ import annotations

import itertools
import json
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness import apache
from tests.harness.errors import assert_error, assert_facts
from tests.project.installs.hosts import APT, LOGIN, everywhere, network, put, shell
from tests.project.systemd.machine import ROOT, Machine
from tests.project.systemd.pages import follow_steps, steps

pytestmark = [
    pytest.mark.needs("boot", "apache"),
    pytest.mark.needs("debhelper"),
]

Hosts = Mapping[str, Machine]
ALL = "zk1:2181,zk2:2181,zk3:2181"
SMALL_JVM = "-Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
SERVER_LINES = "for n in 1 2 3; do echo server.$n=zk$n:2888:3888; done"
DEBIAN = f"""
hostname | tr -dc 0-9 > /etc/zookeeper/conf/myid
{SERVER_LINES} >> /etc/zookeeper/conf/zoo.cfg
sed -i 's|^dataDir=.*|dataDir=/var/lib/zookeeper|' /etc/zookeeper/conf/zoo.cfg
echo 'JAVA_OPTS="{SMALL_JVM}"' >> /etc/zookeeper/conf/environment
dpkg -i /tmp/zookeeperd_*.deb
"""
TARBALL = rf"""
mkdir -p /opt/zookeeper/{{bin,conf,lib,logs,data}}; cd /opt/zookeeper
cp /tmp/*.jar lib; cp /usr/share/zookeeper/bin/zkServer.sh bin
cat > bin/zkEnv.sh <<'END'
ZOOCFGDIR=$ZOOBINDIR/../conf; ZOOCFG=$ZOOCFGDIR/zoo.cfg; ZOO_LOG_DIR=$ZOOBINDIR/../logs
JAVA=java; CLASSPATH="$ZOOBINDIR/../lib/*"; JMXDISABLE=true; . $ZOOCFGDIR/java.env
END
echo 'JVMFLAGS="{SMALL_JVM} -Djute.maxbuffer=8388608"' > conf/java.env
hostname | tr -dc 0-9 > data/myid; cd conf
printf '%s\n' tickTime=2000 initLimit=20 syncLimit=10 maxSessionTimeout=120000 \
  dataDir=/opt/zookeeper/data admin.enableServer=false > zoo.cfg
"""
"""The layout of Apache ZooKeeper's archive, with the jars of 3.9 and Debian's zkServer.sh."""
START = """
chown -R zookeeper: /opt/zookeeper; cd /
runuser -u zookeeper /opt/zookeeper/bin/zkServer.sh start
"""
DYNAMIC = f"""
{SERVER_LINES} | sed 's/$/;2181/' > zoo.cfg.dynamic
printf '%s\\n' reconfigEnabled=true dynamicConfigFile=$PWD/zoo.cfg.dynamic >> zoo.cfg
"""
SECURED = rf"""
openssl pkcs12 -export -in /tmp/$(hostname).pem -out /tmp/own.p12 -passout pass:changeit
keytool -importkeystore -srckeystore /tmp/own.p12 -srcstorepass changeit \
  -destkeystore key.jks -deststoretype JKS -deststorepass changeit
keytool -importcert -noprompt -file /tmp/ca.pem -keystore trust.jks -storetype JKS \
  -storepass changeit
{{
  printf '%s\n' secureClientPort=2281 sslQuorum=true fips-mode=false \
    quorum.auth.{{enable,learnerRequire,serverRequire}}Sasl=true sessionRequireClientSASLAuth=true \
    authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider \
    serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory \
    ssl{{,.quorum}}.keyStore.location=conf/key.jks \
    ssl{{,.quorum}}.trustStore.location=$PWD/trust.jks \
    ssl{{,.quorum}}.{{key,trust}}Store.password=changeit
  {SERVER_LINES}
}} >> zoo.cfg
module="org.apache.zookeeper.server.auth.DigestLoginModule required"
cat > jaas.conf <<END
Server {{ $module user_app="\${{app.password}}"; }};
QuorumServer {{ $module user_member="of-members"; }};
QuorumLearner {{ $module username="member" password="of-members"; }};
END
cat > /etc/systemd/system/coordination.service <<END
[Service]
User=zookeeper
WorkingDirectory=/opt/zookeeper
Environment="SERVER_JVMFLAGS=-Djava.security.auth.login.config=conf/jaas.conf -Dapp.password=of-app"
ExecStart=/opt/zookeeper/bin/zkServer.sh start-foreground
Restart=always
[Install]
WantedBy=multi-user.target
END
chown -R zookeeper: /opt/zookeeper; chmod 600 *.jks jaas.conf; systemctl enable --now coordination
"""
CLIENTS = """
import json, logging, sys, threading
from concurrent.futures import ThreadPoolExecutor
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

def write(client):
    session, held = client.client_id[0], client.create("/held-", ephemeral=True, sequence=True)
    version = 0
    while not ended.wait(0.05):
        try:
            before, version = version, client.set(held, b"x" * 100).version
            assert version > before, "an acknowledged write is lost"
        except ConnectionLoss:
            pass
    stat = client.retry(client.set, held, b"")
    assert stat.version > version > 0
    assert stat.ephemeralOwner == session == client.client_id[0]

logging.disable()
retry = {"max_tries": -1, "max_delay": 0.5}
options = json.loads(sys.argv[1]) | {"connection_retry": retry, "command_retry": retry}
clients, ended = [KazooClient(timeout=120, **options) for _ in range(6)], threading.Event()
for client in clients:
    client.start(60)
with ThreadPoolExecutor(6) as pool:
    results = pool.map(write, clients)
    print("writing", flush=True)
    sys.stdin.read()
    ended.set()
    list(results)
"""


@pytest.fixture(name="hosts")
def _hosts(newer: Path, tmp_path: Path) -> Iterator[Hosts]:
    subprocess.run(["apt-get", "download", "-qq", "zookeeperd"], cwd=tmp_path, check=True)
    files = [newer, *tmp_path.glob("*.deb"), *map(Path, apache.JARS.classpath().split(":"))]
    with network(tmp_path, ("zk1", "zk2", "zk3"), apache=True) as hosts:
        for host, file in itertools.product(hosts.values(), files):
            put(host, file)
        real_address = 'sed -i "s/^127.0.1.1/$(hostname -I | cut -d" " -f1)/" /etc/hosts'
        everywhere(hosts.values(), f"{real_address}; {APT} install /tmp/{newer.name}")
        yield hosts


@contextmanager
def load(host: Machine, **options: object) -> Iterator[None]:
    """Let six clients write during the block. None may lose its session or a write."""
    command = [*host.enter, "python-of-zkd", "-c", CLIENTS, json.dumps({"hosts": ALL} | options)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as clients:
        try:
            assert clients.stdout.readline() == b"writing\n"
            yield
            clients.communicate(timeout=120)
        finally:
            clients.kill()
    assert clients.returncode == 0


def servers(hosts: Hosts, access: str = ALL) -> list[dict]:
    return json.loads(shell(hosts["zk1"], f"zkd status {access} --wait 120 --json"))["servers"]


def kinds(hosts: Hosts, access: str = ALL) -> str:
    return "".join("Z" if "zkd" in server["version"] else "A" for server in servers(hosts, access))


def leader_last(hosts: Hosts, access: str = ALL) -> list[Machine]:
    ordered = sorted(servers(hosts, access), key=lambda server: server["mode"])
    return [hosts[server["server"].partition(":")[0]] for server in ordered]


def attempt(host: Machine, command: str) -> tuple[int, str]:
    output, _, status = shell(host, f"set +e; {command} 2>&1; echo $?").rpartition("\n")
    print(f"$ {command}\n{output}")
    return int(status), output


def type_page(host: Machine, *sections: str) -> None:
    typed = [step for step in steps(ROOT / "docs/migration.md") if step.section in sections]
    assert len(typed) == len(sections)
    follow_steps("migration.md", typed, host, LOGIN)


def restart_without_apache(hosts: Hosts, access: str = ALL) -> None:
    removal = "dpkg --purge zookeeperd zookeeper; rm -rf /{opt,etc,var/lib}/zookeeper"
    everywhere(hosts.values(), f"{removal}; systemctl is-enabled zkd")
    assert_error(attempt(hosts["zk1"], "zkd migrate --switch-back")[1], "confirmation_required")
    everywhere(hosts.values(), "systemctl restart zkd")
    assert kinds(hosts, access) == "ZZZ"


def test_debians_package_migrates_and_rolls_back_as_the_page_says(hosts: Hosts) -> None:
    everywhere(hosts.values(), DEBIAN)
    with load(hosts["zk1"]):
        for host in leader_last(hosts):
            type_page(host, "Read the plan", "Switch")
        assert kinds(hosts) == "ZZZ"
        everywhere(hosts.values(), "systemctl restart zookeeper; ! pgrep -x java")
        for host in leader_last(hosts):
            type_page(host, "Roll back")
        assert kinds(hosts) == "AAA"
        everywhere(hosts.values(), "ls /etc/rc3.d/S*zookeeper; cmp /{etc,usr/share}/zkd/zoo.cfg")
        assert attempt(hosts["zk1"], "systemctl is-enabled zkd") == (1, "disabled")
        for host in reversed(leader_last(hosts)):
            shell(host, "zkd migrate --switch")
        restart_without_apache(hosts)


def test_a_tarball_keeps_its_java_options_and_dynamic_file(hosts: Hosts) -> None:
    everywhere(hosts.values(), TARBALL + DYNAMIC + START)
    client = 'python-of-zkd -c "import kazoo.client as k; c = k.KazooClient(); c.start(60); {}"'
    shell(hosts["zk1"], client.format("c.create('/large', bytes(5_000_000))"))
    members = shell(hosts["zk1"], "zkd shell -s zk1 config")
    with load(hosts["zk1"]):
        for host in leader_last(hosts):
            assert attempt(host, "zkd migrate --switch")[0] == 0
        restart_without_apache(hosts)
    rewrite = client.format("print(c.set('/large', c.get('/large')[0]).dataLength)")
    assert everywhere(hosts.values(), rewrite) == ["5000000"] * 3
    assert shell(hosts["zk1"], "zkd shell config") == members


def test_tls_and_sasl_on_all_ports(hosts: Hosts, tmp_path: Path) -> None:
    names = " ".join(f"--member {name}={name}" for name in hosts)
    shell(hosts["zk1"], f"zkd tls init ca {names} --client app")
    for name in ("ca", "app", *hosts):
        (tmp_path / f"{name}.pem").write_text(shell(hosts["zk1"], f"cat ca/{name}.pem"))
        for host in hosts.values():
            put(host, tmp_path / f"{name}.pem")
    everywhere(hosts.values(), TARBALL + SECURED)
    addresses = ALL.replace("2181", "2281")
    access = f"{addresses} --ca /tmp/ca.pem --cert /tmp/app.pem"
    ordered = leader_last(hosts, access)
    tls = {"ca": "/tmp/ca.pem", "certfile": "/tmp/app.pem", "keyfile": "/tmp/app.pem"}
    login = {"mechanism": "DIGEST-MD5", "username": "app", "password": "of-app"}
    with load(hosts["zk1"], hosts=addresses, use_ssl=True, sasl_options=login, **tls):
        for host in ordered:
            status, output = attempt(host, "zkd migrate && zkd migrate --switch")
            assert status == 0
            assert not [word for word in ("changeit", "of-app", "of-members") if word in output]
        restart_without_apache(hosts, access)
    assert shell(hosts["zk1"], "find /etc/zkd -perm /o=rwx ! -name 'zoo.before-*'") == ""
    assert attempt(hosts["zk1"], f"zkd shell -t 5 -s {access} ls /")[0] != 0


LISTING = "find /etc /srv /var/lib/zkd /var/tmp ! -type d -printf '%p %T@\\n'; pgrep -x java"
CONFIG = "/opt/zookeeper/conf/zoo.cfg"
WITH_TLS = "secureClientPort=2281 ssl.{{key,trust}}Store.location=/srv/{}.pem"
OBSTACLES = (
    # The lines for zoo.cfg, the options, and the obstacle's code with a fact.
    ("authProvider.1=com.example.Tokens", "", "unsupported", "com.example.Tokens"),
    (WITH_TLS.format(1024), "", "weak_key", "/srv/1024.pem"),
    (WITH_TLS.format(2048) + " ssl.crl=true", "", "no_revocation_list", "/srv/2048.pem"),
    (WITH_TLS.format(2048) + " ssl.ocsp=true", "", "unsupported", "ssl.ocsp"),
    ("ssl.keyStore.location=/srv/of-root", "", "permission_denied", "/srv/of-root"),
    ("", "--set jute.maxbuffer=", "too_large", "/large"),
    ("", "--data /srv/small/zkd", "disk_full", "/srv/small/zkd"),
    ("", "--data /srv/shared/zkd", "files_exposed", "/srv/shared"),
    ("", "--data /srv/closed/zkd", "permission_denied", "/srv/closed"),
    ("", "--data /home/zkd", "closed_to_service", "/home/zkd"),
    ("", "--data /srv", "data_exists", "/srv"),
)
PLANTS = """
cd /srv; mkdir -m 755 small shared backing; mkdir -m 700 closed; install -m 600 /dev/null of-root
mount -t tmpfs -o size=20m,mode=755 tmpfs small
mknod /dev/fuse c 10 229; bindfs -p 0777 backing shared
for bits in 1024 2048; do
  openssl req -x509 -newkey rsa:$bits -nodes -subj /CN=zk1 -keyout - > $bits.pem
done
python-of-zkd -c "
import kazoo.client as k; c = k.KazooClient(); c.start(60); c.create('/large', bytes(5_000_000))
for n in range(20): c.create(f'/wide/{n:060000}', makepath=True)"
"""


def refused(host: Machine, options: str, code: str, *facts: str) -> list[dict]:
    """Assert that a switch names an obstacle with its remedy, and changes nothing."""
    before = shell(host, LISTING)
    status, output = attempt(host, f"zkd migrate --switch --json {options}")
    findings = json.loads(output)["findings"]
    named = [found for found in findings if (found["level"], found["code"]) == ("error", code)]
    assert (status, all(found["mend"] for found in named)) == (1, True)
    assert_facts(json.dumps(named), code, *facts)
    assert shell(host, LISTING) == before
    return findings


def test_the_plan_names_each_obstacle(hosts: Hosts) -> None:
    everywhere(hosts.values(), TARBALL + DYNAMIC + START)
    zk1 = hosts["zk1"]
    assert kinds(hosts) == "AAA"
    shell(zk1, f"{PLANTS}\ncp {CONFIG} /root")
    for lines, options, code, fact in OBSTACLES:
        shell(zk1, f"printf '%s\\n' {lines} | cat /root/zoo.cfg - > {CONFIG}")
        findings = refused(zk1, options, code, fact)
        assert any(found["where"] == "/wide" for found in findings) == (fact == "/large")
    shell(hosts["zk2"], "/opt/zookeeper/bin/zkServer.sh stop")
    refused(zk1, "", "no_quorum", "zk2:2181")


def test_a_switch_that_fails_or_would_stop_others_leaves_apache_zookeeper(hosts: Hosts) -> None:
    everywhere(hosts.values(), DEBIAN)
    host, units = leader_last(hosts)[0], "/etc/systemd/system"
    shell(host, "systemd-run -u kafka -p Requires=zookeeper.service sleep infinity")
    refused(host, "--output /srv/zkd/zoo.cfg", "other_service", "kafka.service")
    shell(host, f"mkdir -p {units}/zkd.service.d")
    with load(hosts["zk1"]):
        for plant, remove, cause in (
            (
                f"printf '[Service]\\nReadOnlyPaths=/var/lib/zkd' > {units}/zkd.service.d/a.conf",
                f"rm {units}/zkd.service.d/a.conf",
                "read_only_file_system",
            ),
            (  # a firewall that knows only the old user
                "ip rule add prohibit uidrange $(id -u zkd)-$(id -u zkd)",
                "ip rule del prohibit",
                "election.unreachable",
            ),
        ):
            shell(host, f"{plant}; zkd migrate")
            began = time.monotonic()
            status, output = attempt(host, "zkd migrate --switch")
            print(f"back after {time.monotonic() - began:.0f} s")
            assert (status, kinds(hosts)) == (2, "AAA")
            assert time.monotonic() - began < 120
            assert_error(output, "switch_failed")
            assert cause in output
            shell(host, f"{remove}; systemctl is-active kafka")


def test_a_standalone_server_never_continues_with_outdated_data(hosts: Hosts) -> None:
    host, migrate = hosts["zk1"], "zkd migrate --output /srv/zkd/zoo.cfg"
    shell(host, f"{TARBALL}echo clientPort=2181 >> zoo.cfg{START}")
    with load(host, hosts="zk1:2181"):
        shell(host, f"cp -a /opt/zookeeper/{{data,copy}}; sed -i.true s,/data$,/copy, {CONFIG}")
        refused(host, "", "log_behind", "/opt/zookeeper/copy")
        shell(host, f"mv {CONFIG}.true {CONFIG}; {migrate} --switch")

        script = "runuser -u zookeeper -- /usr/share/zkd/bin/zkServer.sh --config /srv/zkd"
        shell(host, f"cd /; {script} stop; ZOOPIDFILE=/tmp/elsewhere {script} start")
        assert_error(attempt(host, f"{migrate} --switch-back")[1], "server_running")
        shell(host, f"cd /; ZOOPIDFILE=/tmp/elsewhere {script} stop")

        shell(host, "mount -t tmpfs -o ro tmpfs /var/lib/zkd-zoo")  # like an unmounted volume
        assert_error(attempt(host, f"{migrate} --switch-back")[1], "log_missing")
        shell(host, "test -f /opt/zookeeper/data/version-2; umount -l /var/lib/zkd-zoo")

        shell(host, "rm /opt/zookeeper/lib/*")
        assert_error(attempt(host, f"{migrate} --switch-back")[1], "not_serving")
        assert attempt(host, f"{migrate} --switch")[0] == 0
        assert kinds(hosts, "zk1:2181") == "Z"


def test_a_service_waits_for_the_volume_of_its_data(hosts: Hosts) -> None:
    host = hosts["zk1"]
    shell(
        host, "mkdir /srv/disk /srv/v; echo /srv/disk /srv/v none bind > /etc/fstab; mount /srv/v"
    )
    shell(host, f"{TARBALL}echo clientPort=2181 >> zoo.cfg{START}")
    assert kinds(hosts, "zk1:2181") == "A"
    shell(host, "zkd migrate --switch --data /srv/v/zkd; systemctl stop zkd; umount /srv/v")
    shell(host, "systemctl start zkd; mountpoint /srv/v; systemctl stop zkd")
    shell(host, "mv /srv/v/zkd /srv/v/away; ! systemctl start zkd")
    shell(host, "mv /srv/v/away /srv/v/zkd")
    assert kinds(hosts, "zk1:2181") == "Z"
    shell(host, "zkd migrate --switch-back; rm -r /srv/v/zkd; zkd migrate --switch")


def test_all_members_at_once_lose_nothing(hosts: Hosts) -> None:
    everywhere(hosts.values(), DEBIAN)
    assert kinds(hosts) == "AAA"
    with load(hosts["zk1"]):
        # Each command is killed when it has stopped its server, and believes in a quorum.
        everywhere(hosts.values(), "! ZKD_FAILPOINTS=migrate.step=kill:5 zkd migrate --switch")
        everywhere(hosts.values(), "grep stopping /etc/zkd/zoo.migration; systemctl stop zookeeper")
        for output in everywhere(hosts.values(), "! zkd migrate --switch 2>&1"):
            assert_error(output, "switch_failed")
        for host in leader_last(hosts):
            shell(host, "zkd migrate --switch")
        shell(hosts["zk2"], "systemctl stop zkd")
        servers(hosts, "zk1:2181,zk3:2181")
        assert_error(attempt(hosts["zk1"], "zkd migrate --switch-back")[1], "no_quorum")
        everywhere(hosts.values(), "systemctl stop zkd")
        everywhere(hosts.values(), "zkd migrate --switch-back")
        assert kinds(hosts) == "AAA"


@pytest.mark.parametrize("is_member", [True, False], ids=["member", "standalone"])
def test_a_second_run_finishes_after_a_kill_at_each_step(hosts: Hosts, is_member: bool) -> None:
    """The member has systemd units. The standalone server has zkServer.sh and a dataLogDir."""
    host, output = hosts["zk1"], "" if is_member else "--output /srv/zkd/zoo.cfg"
    if is_member:
        everywhere(hosts.values(), DEBIAN)
        assert kinds(hosts) == "AAA"
    else:
        lines = "printf '%s\\n' clientPort=2181 dataLogDir=/opt/zookeeper/txlog >> zoo.cfg"
        shell(host, TARBALL + lines + START)

    def killed(option: str, step: int) -> bool:
        command = f"ZKD_FAILPOINTS=migrate.step=kill:{step} zkd migrate {option} {output}"
        status, _ = attempt(host, command)
        assert status in (0, 137)
        return status == 137

    def finish(option: str, kind: str) -> None:
        status, said = attempt(host, f"zkd migrate {option} {output}")
        if status:  # the kill came before the first change, or not at all
            assert_error(said, "not_migrated")
        assert kinds(hosts, "zk1:2181") == kind

    with load(host, hosts=ALL if is_member else "zk1:2181"):
        for step in itertools.count(1):
            if has_step := killed("--switch", step):
                finish("--switch-back", "A")
                killed("--switch", step)
            finish("--switch", "Z")
            has_step |= killed("--switch-back", step)
            finish("--switch-back", "A")
            if not has_step:
                break
    assert step > 10
