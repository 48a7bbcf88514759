"""What surrounds a server keeps working after `zkd migrate`: other units, packages, protections."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.compatibility.applications.kafka.cluster import JARS as KAFKA_JARS
from tests.harness import apache
from tests.harness.errors import assert_error
from tests.harness.waiting import until
from tests.project.installs.hosts import APT, as_installed, put, shell
from tests.project.installs.test_migrations import SMALL_JVM, attempt
from tests.project.systemd.machine import Machine, machine

pytestmark = [
    pytest.mark.needs("boot", "apache"),
    pytest.mark.needs("debhelper"),
]

UNITS = "/etc/systemd/system"
JAVA = "$(PATH=$(systemd-path search-binaries-default) command -v java)"
"""What `ExecStart=java` starts. A host can have several Javas."""
JAVA_SECURITY = f"$(dirname $(realpath {JAVA}))/../conf/security/java.security"
KAFKA_HOST = rf"""
mkdir -p /opt/kafka /var/lib/kafka; mv /tmp/*.jar /opt/kafka; mv /tmp/zookeeper*.deb ~root
rm -f {UNITS}/multi-user.target.wants/* /etc/rc?.d/*
echo '/mnt/volume /var/lib/zookeeper none bind' > /etc/fstab; systemctl daemon-reload
systemctl start var-lib-zookeeper.mount; chown zookeeper: /mnt/volume; chmod 750 /mnt/volume
sed -i 's|^dataDir=.*|dataDir=/var/lib/zookeeper|' /etc/zookeeper/conf/zoo.cfg
echo 'JAVA_OPTS="{SMALL_JVM}"' >> /etc/zookeeper/conf/environment
echo 1 > /etc/zookeeper/conf/myid  # a reinstallation links it into dataDir
dpkg -i zookeeperd_*.deb
printf '%s\n' broker.id=1 listeners=PLAINTEXT://127.0.0.1:9092 log.dirs=/var/lib/kafka \
  zookeeper.connect=127.0.0.1:2181 zookeeper.connection.timeout.ms=120000 \
  zookeeper.session.timeout.ms=40000 log.cleaner.enable=false > /opt/kafka/server.properties
cat > {UNITS}/kafka.service <<'END'
[Unit]
Requires=zookeeper.service
After=zookeeper.service
[Service]
ExecStart=java {SMALL_JVM} -cp /opt/kafka/* kafka.Kafka /opt/kafka/server.properties
ExecStopPost=sh -c 'echo $$SERVICE_RESULT $$(ls -A /var/lib/kafka | grep clean) >> %h/stops'
SuccessExitStatus=143
StandardOutput=append:%h/kafka.log
[Install]
WantedBy=multi-user.target
END
for kind in Wants BindsTo After; do
  cat > {UNITS}/with-$kind.service <<END
[Unit]
$kind=zookeeper.service
After=zookeeper.service
[Service]
ExecStart=sleep infinity
ExecStop=sh -c 'sleep 2; zkd status 127.0.0.1:2181 >/dev/null; echo $kind \$\$? >> %h/others'
[Install]
WantedBy=multi-user.target
END
done
systemctl enable kafka with-Wants with-BindsTo with-After
"""
BROKER = "zkd shell -s 127.0.0.1:2181 stat /brokers/ids/1"
RUNNING = "for u in kafka with-{Wants,BindsTo,After}; do systemctl is-active $u; done"


@contextmanager
def booted(disk: Path) -> Iterator[Machine]:
    """Boot a host, and shut it down in systemd's order."""
    with machine(disk) as host:
        yield host
        first = Path(f"/proc/{host.enter[2]}")
        host.run("systemctl exit", check=False)
        until(lambda: not first.exists(), 200)


def install_zkd(host: Machine, package: Path) -> None:
    shell(as_installed(host, apache=True), f"{APT} install {put(host, package)}")


def kind_of(host: Machine) -> str:
    status = json.loads(shell(host, "zkd status 127.0.0.1:2181 --wait 120 --json"))
    return "Z" if "zkd" in status["servers"][0]["version"] else "A"


def start_services(host: Machine, starts: int) -> None:
    """Finish the boot, and wait for Kafka's start of this number."""
    shell(host, "systemctl start multi-user.target")

    def has_started() -> bool:
        shell(host, "systemctl is-active kafka || { tail -n 50 kafka.log; false; }")
        return host.told("grep -c 'KafkaServer.*] started' ~root/kafka.log || true") == str(starts)

    until(has_started, 300)
    assert shell(host, f"{RUNNING}; systemctl --failed --no-legend").split() == ["active"] * 4


def await_new_owner(host: Machine, owner: str) -> None:
    """Wait until Kafka has registered with another session than the one in the line `owner`."""
    until(lambda: shell(host, f"{BROKER} | grep ephemeralOwner || true") not in ("", owner), 120)


@pytest.mark.timeout(1800)
def test_kafka_outlasts_a_switch_a_reinstallation_reboots_and_a_rollback(
    newer: Path, disk: Path, tmp_path: Path
) -> None:
    download = ["apt-get", "download", "-qq", "zookeeper", "zookeeperd"]
    subprocess.run(download, cwd=tmp_path, check=True)
    # `machine` puts the checkout's zkd in place of the package's at each boot.
    of_package = "ln -sf /usr/lib/zkd/bin/zkd /usr/bin/zkd"
    identity = f"systemctl show -p InvocationID kafka with-Wants; {BROKER} | grep ephemeralOwner"
    with booted(disk) as host:
        for file in (*tmp_path.glob("*.deb"), *map(Path, KAFKA_JARS.classpath().split(":"))):
            put(host, file)
        shell(host, KAFKA_HOST)
        install_zkd(host, newer)
        start_services(host, 1)
        before = shell(host, identity)
        assert attempt(host, "zkd migrate --switch --data /var/lib/zookeeper/zkd-zoo")[0] == 0
        server = shell(host, "systemctl show -p InvocationID zkd")
        shell(host, "dpkg -i zookeeper_*.deb; test $(stat -c %a /var/lib/zookeeper) = 750")
        shell(host, "zkd shell -s 127.0.0.1:2181 create /written; systemctl start zkd-snapshot@zoo")
        assert (kind_of(host), shell(host, identity)) == ("Z", before)
        assert shell(host, "systemctl show -p InvocationID zkd") == server
        start_services(host, 1)
    for starts in (2, 3, 4):
        with booted(disk) as host:
            host.run(of_package)
            start_services(host, starts)
            assert kind_of(host) == "Z"
            shell(host, "! pgrep -u zookeeper java")
            if starts == 4:
                before = shell(host, identity)
                shell(host, "systemctl mask zookeeper")
                assert_error(attempt(host, "zkd migrate --switch-back --yes")[1], "other_service")
                assert kind_of(host) == "Z"
                shell(host, "systemctl unmask zookeeper")
                # Kafka has connected since the migration, so its session has a secret password.
                *services, owner = before.splitlines()
                refusal = attempt(host, "zkd migrate --switch-back")[1]
                assert_error(refusal, "confirmation_required", owner.split()[-1])
                assert attempt(host, "zkd migrate --switch-back --yes")[0] == 0
                assert kind_of(host) == "A"
                await_new_owner(host, owner)
                assert shell(host, identity).splitlines()[:-1] == services
                start_services(host, 4)
    with booted(disk) as host:
        host.run(of_package)
        start_services(host, 5)
        assert kind_of(host) == "A"
        shell(host, "zkd shell -s 127.0.0.1:2181 stat /written; systemctl stop kafka")
        assert shell(host, "cat stops").splitlines() == ["success .kafka_cleanshutdown"] * 5
        others = shell(host, "cat others").splitlines()
        assert sorted(others) == ["After 0"] * 4 + ["BindsTo 0"] * 6 + ["Wants 0"] * 4
        assert shell(host, "grep -c 'NodeExists\\|ConnectionLoss' kafka.log || true") == "0"
        assert shell(host, f"grep -rl 'zkd migrate' {UNITS} /usr/local/lib/systemd || true") == ""


SERVER = rf"""
mkdir -p /opt/zk /tmp/zookeeper; chown zookeeper: /tmp/zookeeper; cd /opt/zk; mv /tmp/*.jar .
for n in 1 2 3; do ip addr add 198.18.0.$n/32 dev lo; done
key() {{ openssl req -x509 -newkey rsa:$1 -nodes -subj /CN=$1 -keyout $1.key -out $1.crt $2; }}
key 3072; key 2048 '-CA 3072.crt -CAkey 3072.key'; cat 3072.key 3072.crt > server.pem
cp 3072.crt trusted.pem
printf '%s\n' dataDir=/tmp/zookeeper clientPort=2181 secureClientPort=2281 fips-mode=false \
  admin.enableServer=false ssl.keyStore.location=server.pem ssl.trustStore.location=trusted.pem \
  serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory > zoo.cfg
cat > {UNITS}/zk.service <<'END'
[Service]
User=zookeeper
WorkingDirectory=/opt/zk
ExecStart=java {SMALL_JVM} @arguments -cp /opt/zk/* \
  org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg
END
mkdir {UNITS}/zk.service.d; touch arguments
directives() {{ printf '%s\n' '[Service]' "$@" >> {UNITS}/zk.service.d/own.conf; }}
"""
PROBES = """
import socket, ssl, sys
from kazoo.client import KazooClient

def word(text=b"srvr", host="127.0.0.1", source=None, port=2181, wrap=lambda plain: plain):
    plain = socket.create_connection((host, port), 5, source and (source, 0))
    plain.settimeout(None)  # only an unanswered connect is a refusal
    with wrap(plain) as connection:
        connection.sendall(text)
        answer = connection.recv(4096)
        assert answer and b"whitelist" not in answer

def tls(bits=3072, highest=ssl.TLSVersion.TLSv1_3, curve="secp384r1"):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = highest
    context.set_ecdh_curve(curve)
    context.load_cert_chain(f"/opt/zk/{bits}.crt", f"/opt/zk/{bits}.key")
    word(port=2281, wrap=context.wrap_socket)

def session(call):
    client = KazooClient("127.0.0.1:2181")
    client.start(30)
    try:
        call(client)
    finally:
        client.stop()

def write(length):
    session(lambda client: client.create("/n-", bytes(length), sequence=True))

for probe in sys.argv[1:]:
    try:
        eval(probe)
        print("served")
    except Exception:
        print("refused")
"""
OLD_TLS = "tls(highest=ssl.TLSVersion.TLSv1_2)"
ALLOWED = ("word(source='198.18.0.1', host='198.18.0.1')", "tls()", "write(100)")
KEPT = {
    # What a client tries, and the protection that refuses it.
    "word(host='::1')": "echo -Djava.net.preferIPv4Stack=true >> arguments",
    "word(source='198.18.0.2')": "directives IPAddressDeny=198.18.0.2",
    "word(source='198.18.0.3')": "directives Slice=guarded.slice; printf '%s\\n' [Slice] "
    f"IPAddressDeny=198.18.0.3 > {UNITS}/guarded.slice",
    "word(b'ruok')": "directives "
    "Environment=JAVA_TOOL_OPTIONS=-Dzookeeper.4lw.commands.whitelist=srvr",
    "write(200_000)": "echo -Djute.maxbuffer=100000 > options; "
    "echo -XX:VMOptionsFile=options >> arguments",
    OLD_TLS: "directives Environment=_JAVA_OPTIONS=-Dzookeeper.ssl.enabledProtocols=TLSv1.3",
}
LOST = {
    # What a client tries, the name of the obstacle, and the protection.
    OLD_TLS: (
        "jdk.tls.disabledAlgorithms",
        f"echo jdk.tls.disabledAlgorithms=SSLv3, TLSv1.2 >> {JAVA_SECURITY}",
    ),
    "tls(bits=2048)": (
        "jdk.certpath.disabledAlgorithms",
        "echo 'jdk.certpath.disabledAlgorithms=RSA keySize < 3072' > own.security; "
        "echo -Djava.security.properties=own.security >> arguments",
    ),
    "tls(curve='prime256v1')": (
        "jdk.tls.namedGroups",
        "directives Environment=JDK_JAVA_OPTIONS=-Djdk.tls.namedGroups=secp384r1",
    ),
    "word(source='198.18.0.2')": (
        "ExecStartPre",
        "directives 'ExecStartPre=+ip rule add pref 1 from 198.18.0.2 dport 2181 prohibit' "
        "'ExecStopPost=+ip rule del pref 1'; ip rule add pref 2 lookup local; ip rule del pref 0",
    ),
}


@pytest.fixture(name="host")
def _host(newer: Path, disk: Path) -> Iterator[Machine]:
    with machine(disk) as host:
        install_zkd(host, newer)
        for jar in apache.JARS.classpath().split(":"):
            put(host, Path(jar))
        yield host


def start_server(host: Machine, *protections: str) -> None:
    start = (
        "chown -R zookeeper: .; chmod 600 server.pem; systemctl daemon-reload; systemctl start zk"
    )
    shell(host, "\n".join([SERVER, *protections, start]))
    assert kind_of(host) == "A"


def assert_refuses(host: Machine, refused: list[str]) -> None:
    probes = [*ALLOWED, *refused]
    command = [*host.enter, "python-of-zkd", "-c", PROBES, *probes]
    answers = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    expected = dict.fromkeys(ALLOWED, "served") | dict.fromkeys(refused, "refused")
    assert dict(zip(probes, answers, strict=True)) == expected


def test_a_client_that_was_refused_before_the_switch_is_refused_afterward(host: Machine) -> None:
    start_server(host, *KEPT.values(), "directives MemoryMax=3G")
    assert_refuses(host, list(KEPT))
    status, output = attempt(host, "zkd migrate && zkd migrate --switch")
    assert (status, kind_of(host), "single_server" in output) == (0, "Z", False)
    assert_refuses(host, list(KEPT))
    assert shell(host, "systemctl show --value -p MemoryMax zkd") == str(3 << 30)


def test_a_protection_that_zkd_cannot_keep_stops_the_plan(host: Machine) -> None:
    start_server(host, *(protection for _, protection in LOST.values()))
    assert_refuses(host, list(LOST))
    status, output = attempt(host, "zkd migrate --switch --json")
    names = {found["key"] for found in json.loads(output)["findings"] if found["level"] == "error"}
    assert (status, names) == (1, {"ExecStopPost", *(name for name, _ in LOST.values())})
    assert_refuses(host, list(LOST))

    given_up = " ".join(f"--set {name}=" for name in names)
    assert attempt(host, f"zkd migrate --switch {given_up}")[0] == 0
    command = [*host.enter, "python-of-zkd", "-c", PROBES, *LOST]
    assert subprocess.check_output(command, text=True).split() == ["served"] * len(LOST)


SWAPPER = """
import os
while not os.path.islink("from-zkd"):
    try:
        os.rename("from-zkd", "taken")
        os.symlink("/srv/of-root", "from-zkd")
    except OSError:
        pass
"""


def test_a_rollback_needs_no_old_directory_and_follows_no_link(host: Machine) -> None:
    start_server(host)
    shell(host, "zkd migrate --switch; zkd shell create /written; mkdir -m 700 /srv/of-root")
    as_old_user = "systemd-run --uid zookeeper -p Type=exec --working-directory /tmp/zookeeper"
    shell(host, f"{as_old_user} /usr/bin/python3 -c '{SWAPPER}'")
    status, _ = attempt(host, "zkd migrate --switch-back")
    assert (status, kind_of(host), shell(host, "ls -A /srv/of-root")) == (2, "Z", "")

    shell(host, "rm -r /tmp/zookeeper; chmod 755 /tmp")
    server = shell(host, "systemctl show -p InvocationID zkd")
    assert_error(attempt(host, "zkd migrate --switch-back --yes")[1], "permission_denied")
    assert shell(host, "chmod 1777 /tmp; systemctl show -p InvocationID zkd") == server
    assert attempt(host, "zkd migrate --switch-back --yes")[0] == 0
    assert kind_of(host) == "A"
    shell(host, "zkd shell -s 127.0.0.1:2181 stat /written; zkd migrate --switch")

    # The units that require the old one also outlast its removal.
    shell(host, f"systemctl stop zkd; rm -r {UNITS}/zk.service /opt/zk; systemctl daemon-reload")
    shell(
        host, "systemd-run -p Requires=zk.service -p After=zk.service --wait zkd status --wait 60"
    )
