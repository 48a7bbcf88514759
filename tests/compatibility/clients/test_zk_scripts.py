"""conf/bin/zkServer.sh and zkCli.sh. The tests with `site` make the same calls of Debian's scripts
and of zkd's, and expect the same statuses and lines. Each kind of script starts its own server.

Debian's zkEnv.sh sets fixed directories and knows no --config, so Debian's scripts are linked into
a directory with a zkEnv.sh for the test. The options that it would handle are tested with zkd only.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.harness import apache, certificates, kerberos, wire
from tests.harness.commands import NOBODY, as_nobody
from tests.harness.errors import raises
from tests.harness.process_tree import descendants, lives, wait_gone
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.harness.words import four_letters, mode
from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err
from zkd.ops.client.access import Access
from zkd.ops.client.java_client import JavaClient
from zkd.ops.container.variables import read_flags
from zkd.ops.local import daemon

BIN = Path(__file__).parents[3] / "conf" / "bin"
DEBIANS_BIN = Path("/usr/share/zookeeper/bin")
DEBIANS_ENVIRONMENT = """\
JAVA=java
CLASSPATH={classpath}
ZOOCFGDIR={folder}/conf
ZOOCFG=$ZOOCFGDIR/zoo.cfg
ZOO_LOG_DIR={folder}/logs
JMXDISABLE=true
JVMFLAGS="-XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=off $JVMFLAGS"
# The script gives a JVM one second to fail, which is too short on a loaded machine.
if [ -n "$START_FAILS" ]; then sleep() {{ wait; }}; fi
"""
WITHIN_S = 120.0
STARTED = (0, ["Starting zookeeper ... STARTED"])
FAILED = (1, ["Starting zookeeper ... FAILED TO START"])
STOPPED = (0, ["Stopping zookeeper ... STOPPED"])
NOT_RUNNING = "Error contacting service. It is probably not running."
CONNECTED = ["", "WATCHER::", "", "WatchedEvent state:SyncConnected type:None path:null"]
ONLY_DEBIANS = ("JLine support", "Client port not found", "myid could not be determined")
"""The beginnings of lines that only narrate the progress of Debian's scripts."""
NETTY = "org.apache.zookeeper.server.NettyServerCnxnFactory"
DIGEST = "org.apache.zookeeper.server.auth.DigestLoginModule required"

Result = tuple[int, list[str]]


@dataclass
class Site:
    """A directory like Apache ZooKeeper's archive, with links to the scripts of one kind."""

    folder: Path
    kind: str
    port: int = field(default_factory=free_port)
    errors: str = ""
    """Standard error of the last call."""

    def __post_init__(self) -> None:
        for name in ("bin", "conf", "data"):
            (self.folder / name).mkdir(mode=0o700, parents=True)
        for script in ("zkServer.sh", "zkCli.sh"):
            source = BIN if self.kind == "zkd" else DEBIANS_BIN
            (self.folder / "bin" / script).symlink_to(source / script)
        if self.kind == "apache":
            text = DEBIANS_ENVIRONMENT.format(classpath=apache.classpath(), folder=self.folder)
            (self.folder / "bin" / "zkEnv.sh").write_text(text)
        self.pid_file = self.folder / "data" / "zookeeper_server.pid"
        self.address = f"127.0.0.1:{self.port}"
        self.configure()

    def configure(self, *lines: str, name: str = "zoo.cfg", plain: bool = True) -> Path:
        usual = [f"dataDir={self.folder}/data", "admin.enableServer=false", "frontends=1"]
        usual += [f"clientPort={self.port}", "clientPortAddress=127.0.0.1"] * plain
        return self.write(name, "\n".join([*usual, *lines, ""]))

    def write(self, name: str, text: str) -> Path:
        path = self.folder / "conf" / name
        path.write_text(text)
        path.chmod(0o600)
        return path

    def call(self, script: str, *arguments: str, typed: str = "", **variables: str) -> Result:
        """The status and the lines of standard output. The call waits for the end of both pipes."""
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        done = subprocess.run(
            [self.folder / "bin" / script, *arguments],
            input=typed,
            capture_output=True,
            text=True,
            cwd=self.folder,
            env={"PATH": path, "USER": "ann"} | variables,
            timeout=WITHIN_S,
        )
        self.errors = done.stderr
        lines = [re.sub(r" zxid: -1$", "", line) for line in done.stdout.splitlines()]
        return done.returncode, [line for line in lines if not line.startswith(ONLY_DEBIANS)]

    def server(self, *arguments: str, **variables: str) -> Result:
        return self.call("zkServer.sh", *arguments, **variables)

    def client(self, *arguments: str, typed: str = "", **variables: str) -> Result:
        if self.kind == "apache" and self.pid_file.exists():
            # Otherwise its threads print the first event and the result in any order.
            arguments = ("-waitforconnection", *arguments)
        return self.call("zkCli.sh", "-server", self.address, *arguments, typed=typed, **variables)

    def start(self, *arguments: str, **variables: str) -> int:
        """Start a standalone server, wait until it serves, and return its PID."""
        assert self.server("start", *arguments, **variables) == STARTED, self.errors
        if self.kind == "apache":
            until(lambda: mode(self.port), WITHIN_S)
        return int(Path(variables.get("ZOOPIDFILE", self.pid_file)).read_text())

    def status(self, last: str, *, secure: bool = False) -> Result:
        """The result of a `status` that ends with this line."""
        host = "localhost" if secure else "127.0.0.1"
        found = f"Client port found: {self.port}. Client address: {host}."
        return int(last == NOT_RUNNING), [f"{found} Client SSL: {str(secure).lower()}.", last]


@pytest.fixture(autouse=True)
def no_daemon_remains(tmp_path: Path) -> Iterator[None]:
    """Kill the processes that the scripts have left in the test's directory."""
    yield
    left = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cwd").readlink().is_relative_to(tmp_path):
                os.kill(int(process.name), signal.SIGKILL)
                left.append(int(process.name))
    wait_gone(left)


@pytest.fixture(
    params=[
        "zkd",
        *[pytest.param("apache", marks=pytest.mark.needs("apache"))] * apache.IS_CONTROL_WANTED,
    ]
)
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Site:
    return Site(tmp_path, request.param)


@pytest.fixture
def own(tmp_path: Path) -> Site:
    return Site(tmp_path / "with spaces", "zkd")


@pytest.mark.parametrize("kind", ["zkd", pytest.param("apache", marks=pytest.mark.needs("apache"))])
def test_a_server_starts_serves_and_stops(kind: str, tmp_path: Path) -> None:
    site = Site(tmp_path, kind)
    site.configure("4lw.commands.whitelist=ruok")  # without srvr
    nothing = f"Stopping zookeeper ... no zookeeper to stop (could not find file {site.pid_file})"
    assert site.server("stop") == (0, [nothing])
    assert f"Using config: {tmp_path}/" in site.errors
    pid = site.start()
    assert site.pid_file.read_text() == str(pid)
    assert (tmp_path / "logs" / f"zookeeper-ann-server-{os.uname().nodename}.out").exists()
    running = f"Starting zookeeper ... already running as process {pid}."
    assert site.server("start") == (1, [running])
    assert site.server("status") == site.status("Mode: standalone")
    assert site.client("ls", "/") == (
        0,
        [f"Connecting to {site.address}", *CONNECTED, "[zookeeper]"],
    )
    assert site.server("stop") == STOPPED
    assert not site.pid_file.exists()
    wait_gone([pid])
    assert site.server("status") == site.status(NOT_RUNNING)


@pytest.mark.suite("compatibility")
def test_a_stale_pid_file_and_a_restart(site: Site) -> None:
    other = site.configure(name="other.cfg")
    site.write("zoo.cfg", "")
    variables = {"ZOOPIDFILE": str(site.folder / "run" / "zk.pid")}
    pid_file = Path(variables["ZOOPIDFILE"])
    killed = site.start("other.cfg", **variables)
    processes = [killed, *descendants(killed)]
    os.kill(killed, signal.SIGKILL)
    wait_gone(processes)
    until(lambda: not Path(f"/proc/{killed}").exists())
    assert site.server("stop", "other.cfg", **variables) == STOPPED
    assert not pid_file.exists()
    pid_file.write_text(str(killed))
    first = site.start(str(other), **variables)
    assert site.server("restart", "conf/other.cfg", **variables) == (0, STOPPED[1] + STARTED[1])
    wait_gone([first])
    assert lives(int(pid_file.read_text()))


@pytest.mark.suite("compatibility")
def test_starts_that_fail(site: Site) -> None:
    site.configure("tickTime=soon", name="bad.cfg")
    variables = {"START_FAILS": "1", "ZOOPIDFILE": str(site.pid_file)}
    for name in ("bad.cfg", "missing.cfg"):
        assert site.server("start", name, **variables) == FAILED
        assert site.server("start-foreground", name, **variables) == (2, [])
    status, lines = site.server("status", "missing.cfg", **variables)
    unable = "Unable to find either secure or unsecure client port in any configs. Terminating."
    assert (status, lines[-1]) == (1, unable)


def test_version_and_usage(site: Site) -> None:
    status, (line,) = site.server("version")
    assert status == 0
    assert re.fullmatch(r"Apache ZooKeeper, version 3\.\d+\.\d+\S* [\d-]+ [\d:]+ UTC", line)
    assert site.server("begin") == (0, [])
    assert "{start|start-foreground|stop|version|restart|status|print-cmd}" in site.errors


@pytest.mark.suite("compatibility")
def test_a_server_in_the_foreground_has_a_status_but_no_pid_file(site: Site) -> None:
    """This is how systemd runs a server."""
    command = [str(site.folder / "bin" / "zkServer.sh"), "start-foreground"]
    with subprocess.Popen(command, cwd=site.folder, stdout=subprocess.DEVNULL) as process:
        try:
            until(lambda: mode(site.port), WITHIN_S)
            assert site.server("status") == site.status("Mode: standalone")
            assert "no zookeeper to stop" in site.server("stop")[1][0]
            assert site.server("start", START_FAILS="1") == FAILED
            assert site.server("start-foreground") == (1, [])
        finally:
            process.terminate()
    assert site.server("status") == site.status(NOT_RUNNING)


@pytest.mark.suite("compatibility")
def test_members_with_their_client_ports_in_the_dynamic_file(site: Site) -> None:
    members = [Site(site.folder / str(number), site.kind) for number in (1, 2)]
    lines = [
        f"server.{number}=127.0.0.1:{free_port()}:{free_port()};{member.address}\n"
        for number, member in enumerate(members, 1)
    ]
    for number, member in enumerate(members, 1):
        dynamic = f"dynamicConfigFile={member.write('zoo.cfg.dynamic', ''.join(lines))}"
        member.configure("initLimit=20", "syncLimit=20", dynamic, plain=False)
        (member.folder / "data" / "myid").write_text(f"{number}\n")
    follower, leader = members
    assert follower.server("start") == STARTED
    until(lambda: "not currently serving" in four_letters(follower.port, "srvr"), WITHIN_S)
    assert follower.server("status") == follower.status(NOT_RUNNING)
    assert leader.server("start") == STARTED
    until(lambda: mode(leader.port) and mode(follower.port), WITHIN_S)
    assert leader.server("status") == leader.status("Mode: leader")
    assert follower.server("status") == follower.status("Mode: follower")


@pytest.mark.suite("compatibility")
def test_commands_of_the_client(site: Site) -> None:
    site.start()
    first = f"Connecting to {site.address}"
    for command, status, lines, error in (
        ("create /a one", 0, [], "Created /a"),
        ("create /a two", 1, [], "Node already exists: /a"),
        ("-r -waitforconnection -timeout 20000 get /a", 0, ["one"], ""),
        ("get /none", 1, [], "Node does not exist: /none"),
        ("addWatch /a", 0, [], ""),
        ("listquota /a", 0, None, "quota for /a does not exist."),
        ("delquota /a", 0, None, ""),
        ("setquota -n 5 /none", 1, None, "/none does not exist."),
        ("create /a/kept x world:anyone:cra", 0, [], "Created /a/kept"),
        ("create /a/kept/child x world:anyone:r", 0, [], "Created /a/kept/child"),
        ("setquota -n 5 /a/kept", 0, [], ""),
        ("setquota -n 5 /a", 1, None, "/a has a child /a/kept which has a quota"),
        ("setquota -n 0 /a/kept", 0, [], "the num quota must be greater than zero"),
        ("deleteall /a", 0, None, ""),
        ("setAcl -R /a world:anyone:cra", 0, None, ""),
        ("get", 1, None, "get [-s] [-w]"),
        ("fetch /a", 127, None, "Command not found: Command not found fetch"),
    ):
        found, printed = site.client(*command.split())
        assert (found, printed[0]) == (status, first), command
        assert lines is None or printed[1:] == CONNECTED + lines, command
        assert error in site.errors, command
    welcome = [first, "Welcome to ZooKeeper!"]
    for typed, status in (("get /a\nget /none\n", 1), ("get /none\nget /a\n", 0)):
        found, printed = site.client(typed=typed)
        assert (found, printed[-1]) == (status, "one")
        assert sorted(printed[:-1]) == sorted(welcome + CONNECTED)
        assert "Node does not exist: /none" in site.errors
    assert site.client(typed="get /a\nquit\nget /none\n")[0] == 0
    assert site.client("-client-configuration", "missing", "ls", "/")[0] == 2


def test_an_unreachable_server_fails_before_the_session_timeout(site: Site) -> None:
    assert site.client("-timeout", "3600000", "ls", "/") == (1, [f"Connecting to {site.address}"])
    assert "KeeperErrorCode = ConnectionLoss for /" in site.errors


def stores(name: str, authority: certificates.Authority) -> list[str]:
    """The keys of a new PKCS#12 key store and of the trust store."""
    return [
        f"ssl.keyStore.location={certificates.to_pkcs12(authority.issue(name))}",
        f"ssl.keyStore.password={certificates.PASSWORD}",
        f"ssl.trustStore.location={authority.trusted}",
    ]


@pytest.mark.suite("compatibility")
def test_a_secure_port_only_and_a_login_from_a_jaas_file(site: Site) -> None:
    authority = certificates.Authority(site.folder / "conf")
    site.configure(
        f"secureClientPort={site.port}",
        f"serverCnxnFactory={NETTY}",
        "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        *stores("server", authority),
        plain=False,
    )
    jaas = site.write(
        "jaas.conf",
        f'Server {{ {DIGEST} user_ann="a:b"; }}; Ann {{ {DIGEST} username=ann password="a:b"; }};',
    )
    login = {"JVMFLAGS": f"-Djava.security.auth.login.config=file:{jaas}"}
    keys = ["client.secure=true", "clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty"]
    keys += stores("client", authority)
    flags = " ".join(f"-Dzookeeper.{key}" for key in keys)
    assert site.server("start", **login) == STARTED, site.errors
    serving = site.status("Mode: standalone", secure=True)
    if site.kind == "apache":
        until(lambda: site.server("status", CLIENT_JVMFLAGS=flags)[0] == 0, WITHIN_S)
    assert site.server("status", CLIENT_JVMFLAGS=flags) == serving, site.errors
    keys.append("sasl.clientconfig=Ann")
    file = site.write("client.properties", "".join(f"zookeeper.{key}\n" for key in keys))
    status, lines = site.client("-client-configuration", str(file), "whoami", **login)
    assert (status, "sasl: ann" in lines) == (0, True), site.errors
    assert any(line.startswith("x509: CN=client") for line in lines)
    if site.kind == "zkd":
        assert site.server("status") == serving, "the server's own stores are the default"
        shell = ["shell", "-client-configuration", str(file), "-server", site.address, "whoami"]
        assert "x509: " in subprocess.check_output([sys.executable, "-m", "zkd", *shell], text=True)


@pytest.mark.needs("kerberos")
@pytest.mark.suite("compatibility")
def test_a_kerberos_login_from_a_jaas_file(own: Site, tmp_path: Path) -> None:
    (tmp_path / "realm").mkdir()
    with kerberos.realm(tmp_path / "realm") as realm:
        own.configure(f"sasl.keytab={realm.keytab('zookeeper/localhost')}")
        jaas = tmp_path / "jaas.conf"
        jaas.write_text(
            "Client { com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true "
            f'keyTab="{realm.keytab("ann", "bob")}" principal="bob"; }};'
        )
        own.write("java.env", f"JVMFLAGS=-Djava.security.krb5.conf={realm.config}")
        own.start(KRB5RCACHEDIR=str(tmp_path))
        own.address = f"localhost:{own.port}"
        _, lines = own.client("whoami", CLIENT_JVMFLAGS=f"-Djava.security.auth.login.config={jaas}")
        assert any(line.startswith("sasl: bob") for line in lines), own.errors


def test_the_environment_files_configure_a_detached_server(own: Site) -> None:
    """As under cron: no PATH. A key in the file wins over JVMFLAGS, and JVMFLAGS over the rest."""
    own.configure("maxClientCnxns=11", "4lw.commands.whitelist=conf", name="named.cfg")
    secret = "-Dzookeeper.DigestAuthenticationProvider.superDigest=super:c2VjcmV0"
    own.write(
        "zookeeper-env.sh",
        f'ZOOCFG=named.cfg\nZOO_LOG_DIR="{own.folder}/the logs"\nZOOPIDFILE="{own.folder}/a pid"\n'
        f'PATH=$PATH:"{Path(sys.executable).parent}"\n'
        f'SERVER_JVMFLAGS="-Xmx2g -Dzookeeper.maxSessionTimeout=7000 {secret}"\n',
    )
    own.write(
        "java.env",
        'JVMFLAGS="-XX:+UseG1GC -Dzookeeper.maxClientCnxns=22 -Dzookeeper.maxSessionTimeout=8000"\n'
        'SERVER_JVMFLAGS="$SERVER_JVMFLAGS -Dzookeeper.minSessionTimeout=1234"\n',
    )
    directory = (own.folder / "conf").rename(own.folder / "else where")
    reading, writing = os.pipe()
    script = [str(own.folder / "bin" / "zkServer.sh"), "--config", str(directory), "start"]
    subprocess.run(script, env={"PATH": ""}, cwd=own.folder, pass_fds=[writing], check=True)
    os.close(writing)
    with open(reading, "rb", buffering=0) as pipe:
        os.set_blocking(reading, False)
        assert pipe.read() == b"", "the server holds an inherited descriptor"
    pid = int((own.folder / "a pid").read_text())
    assert os.getsid(pid) == pid
    settings = {"maxClientCnxns=11", "maxSessionTimeout=8000", "minSessionTimeout=1234"}
    assert settings <= set(four_letters(own.port, "conf").splitlines())
    (output,) = (own.folder / "the logs").iterdir()
    assert "server.ready" in output.read_text()
    processes = [pid, *descendants(pid)]
    for file in (output, *(Path(f"/proc/{one}/cmdline") for one in processes)):
        assert b"c2VjcmV0" not in file.read_bytes()
    assert own.server("stop", ZOOCFGDIR=str(directory)) == STOPPED
    assert not any(map(lives, processes))


def test_a_failed_start_gives_the_reason_and_keeps_the_pid_file(own: Site) -> None:
    pid = own.start()
    other = own.folder / "other.pid"
    assert own.server("start", ZOOPIDFILE=str(other)) == FAILED
    assert str(own.port) in own.errors
    assert not other.exists()
    own.configure("tickTime=soon")
    assert own.server("status") == own.status("Mode: standalone")
    assert own.server("restart") == (1, STOPPED[1] + FAILED[1])
    assert "tickTime" in own.errors
    assert not lives(pid)


@pytest.mark.suite("compatibility")
def test_no_server_remains_without_its_pid_file(own: Site) -> None:
    (own.folder / "run").symlink_to("nowhere")
    failed = (1, ["Starting zookeeper ... FAILED TO WRITE PID"])
    assert own.server("start", ZOOPIDFILE=str(own.folder / "run" / "zk.pid")) == failed
    assert own.server("status") == own.status(NOT_RUNNING)


@pytest.mark.suite("compatibility")
def test_the_habits_of_other_scripts_keep_working(site: Site) -> None:
    pid = site.start()
    searched = f"org.apache.zookeeper.server.quorum.QuorumPeerMain {site.folder}/.*conf/zoo.cfg"
    titles = {one: Path(f"/proc/{one}/cmdline").read_text() for one in (pid, *descendants(pid))}
    assert [one for one in titles if re.search(searched, titles[one].replace("\0", " "))] == [pid]
    assert titles[pid].startswith("zkd: supervisor [zoo]") == (site.kind == "zkd")
    site.address += ","
    assert site.client(typed="create -e /gone\nquit\n")[0] == 0
    assert site.client("-timeout", "60000", "create", "-e", "/stays")[0] == 0
    with wire.Client(site.port) as other:
        for path, error in (("/stays", Err.NODE_EXISTS), ("/gone", 0)):
            other.begin(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))
            assert other.next().err == error
    assert site.server("stop") == STOPPED


def test_java_env_sees_the_variables_of_apaches_scripts(own: Site) -> None:
    own.write("java.env", 'printf "%s\\n" "$ZOOBINDIR" "$ZOOKEEPER_PREFIX" "$ZOOCFG"; ZOOCFGDIR=/x')
    _, lines = own.server("print-cmd")
    assert lines[:3] == [f"{own.folder}/bin{rest}" for rest in ("", "/..", "/../conf/zoo.cfg")]
    assert lines[3].endswith(" /x/zoo.cfg")


def test_stop_spares_a_process_that_has_got_the_pid(own: Site) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as stranger:
        own.pid_file.write_text(f"{stranger.pid}\n")
        assert own.server("stop") == STOPPED
    assert stranger.returncode == 0


@pytest.mark.needs("root")
def test_a_pid_file_in_a_directory_of_root_and_a_link_of_another_user() -> None:
    with tempfile.TemporaryDirectory(prefix="zkd-") as name:
        folder, pid_file = Path(name), Path(name, "zk.pid")
        folder.chmod(0o775)
        pid_file.touch()
        os.chown(pid_file, NOBODY, NOBODY)
        with as_nobody():
            daemon.write_pid(pid_file, os.getpid())
            assert pid_file.read_text() == str(os.getpid())
            daemon.stop_by_file(pid_file)
        assert pid_file.read_text() == ""
        (folder / "zk.out").symlink_to(pid_file)
        with pytest.raises(OSError, match="symbolic links"):
            daemon.open_output(folder / "zk.out")


def test_the_jvms_own_variables_may_have_quotes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JDK_JAVA_OPTIONS", "'-Dzookeeper.maxCnxns=5' -Dzookeeper.name=\"a b\"")
    assert read_flags("SERVER_JVMFLAGS") == {"maxCnxns": "5", "name": "a b"}
    monkeypatch.setenv("JVMFLAGS", "@options")
    with raises("unsupported") as refused:
        read_flags("SERVER_JVMFLAGS")
    assert refused.value.where == "JVMFLAGS"


def test_no_protection_of_a_client_is_dropped_silently(tmp_path: Path) -> None:
    trusted, warnings = certificates.Authority(tmp_path).trusted, []
    client = JavaClient(
        {"client.secure": "true", "javax.net.ssl.trustStore": str(trusted), "ssl.crl": "true"}
    )
    assert len(client.applied_to(Access(warn=warnings.append)).tls.context.get_ca_certs()) == 1
    assert ["zookeeper.ssl.crl" in one for one in warnings] == [True]
    with pytest.raises(OperatorError, match="--ca"):
        client.applied_to(Access(ca=trusted))
