"""Presets with TLS and logins.

- `tls_server`: one server with a TLS port for clients.
- `between_members`: the settings for TLS and SASL between members.
- `guarded`: servers with one way to log in, for the plants of plants.py.
- `secured`: the ensemble of `zkd ensemble create`, in which server N is 127.0.0.N.
  `python -m tests.harness.secured DIRECTORY N` restarts a member, for `zkd ensemble restart --run`.
"""

from __future__ import annotations

import functools
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from kazoo.client import KazooClient

from tests.harness import plants
from tests.harness.certificates import Authority
from tests.harness.commands import zkd_process
from tests.harness.passes import Passes
from tests.harness.plants import PASSWORDS, Login, Session
from tests.harness.plugins import PluginFolder
from tests.harness.process_tree import die_with_parent, kill_tree, lives
from tests.harness.stranger import exchange
from tests.harness.waiting import until
from zkd.testing.ports import HOST, stable_ports
from zkd.testing.throwaway import Server

PORTS = ("client", "quorum", "election", "metrics", "admin")
QUICK = ("frontends=1", "tickTime=250", "syncLimit=40", "initLimit=80", "maxSessionTimeout=40000")


def zkd(*words: object, status: int = 0) -> str:
    """All that a command prints. It has to end with this status."""
    done = zkd_process(*words, status=status, timeout=240)
    return done.stdout + done.stderr


class Secured:
    """The directory of an ensemble, and the servers that were installed from it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ports: dict[str, int] = {}
        self.said: dict[int, str] = {}
        """What the last installation of each member has printed."""

    def create(self, *options: str) -> None:
        self.ports = dict(zip(PORTS, stable_ports(len(PORTS)), strict=True))
        ports = [f"--{name}-port={port}" for name, port in self.ports.items()]
        hosts = [f"127.0.0.{number}" for number in (1, 2, 3)]
        settings = [f"--set={setting}" for setting in QUICK]
        zkd("ensemble", "create", self.directory, *hosts, *ports, *settings, *options)

    def install(self, number: int, *options: str, host: str = "") -> str:
        """Install a member. Its server is remembered for `stop`, also after a failure."""
        source = self.directory / (host or f"127.0.0.{number}")
        done = zkd_process("ensemble", "install", str(source), *options, status=None, timeout=240)
        said = self.said[number] = done.stdout + done.stderr
        if pid := said.partition("started process ")[2].partition(",")[0]:
            self._pid_file(number).write_text(pid)
        assert done.returncode == 0, said
        return said

    def stop(self, number: int) -> None:
        pid = self.pid(number)
        os.kill(pid, signal.SIGTERM)
        until(lambda: not lives(pid))
        self._pid_file(number).unlink()

    def pid(self, number: int) -> int:
        return int(self._pid_file(number).read_text())

    def _pid_file(self, number: int) -> Path:
        return self.directory.parent / f"{number}.pid"

    def config(self, number: int) -> Path:
        return self.directory / "installed" / str(number) / "conf" / "zoo.cfg"

    def data(self, number: int) -> Path:
        return self.directory / "installed" / str(number) / "data"

    def address(self, number: int, port: str = "client") -> str:
        return f"127.0.0.{number}:{self.ports[port]}"

    def line(self, number: int, host: str = "") -> str:
        host = host or f"127.0.0.{number}"
        return f"{number}={host}:{self.ports['quorum']}:{self.ports['election']}"

    def run(self, *words: object, user: str = "", status: int = 0) -> str:
        """A command with the profile of the operator, or of an application."""
        profile = self.directory / (f"users/{user}/profile" if user else "profile")
        cut = 2 if words[0] == "ensemble" else 1
        return zkd(*words[:cut], "--profile", profile, *words[cut:], status=status)

    def members(self) -> dict[int, dict[str, object]]:
        """What `zkd ensemble` says of each member; all have to serve."""
        found = json.loads(self.run("ensemble", "status", "--json"))
        return {member["id"]: member for member in found["members"]}


@contextmanager
def secured(parent: Path, *users: str) -> Iterator[Secured]:
    """Three serving members, the user `app`, and further users."""
    ensemble = Secured(parent / "main")
    try:
        ensemble.create(*(f"--user={user}" for user in ("app", *users)))
        for number in (1, 2, 3):
            ensemble.install(number)
        yield ensemble
    finally:
        for pid in (int(path.read_text()) for path in parent.glob("*.pid")):
            if lives(pid):
                kill_tree(pid)


WITHIN_S = 20.0


class TlsServer:
    """A throwaway server and the authority that its certificate and its clients' are of."""

    def __init__(self, server: Server, ca: Authority, port: int) -> None:
        self.server = server
        self.ca = ca
        self.port = port
        self.hosts = f"{HOST}:{port}"

    @functools.cached_property
    def client_file(self) -> Path:
        """Key and certificate of a client that is let in."""
        return self.ca.issue("client")

    @contextmanager
    def client(self, own: Path | None = None, port: int = 0) -> Iterator[KazooClient]:
        """A started kazoo client."""
        own = own or self.client_file
        files = {"ca": str(self.ca.trusted), "certfile": str(own), "keyfile": str(own)}
        client = KazooClient(f"{HOST}:{port or self.port}", use_ssl=True, timeout=10, **files)
        try:
            client.start(WITHIN_S)
            yield client
        finally:
            client.stop()
            client.close()

    def connect(self, own: Path | None, port: int = 0) -> ssl.SSLSocket:
        """A connection whose client shows `own`, or nothing. ssl.SSLError, ConnectionError."""
        context = ssl.create_default_context(cafile=str(self.ca.trusted))
        if own is not None:
            context.load_cert_chain(own)
        plain = socket.create_connection((HOST, port or self.port), WITHIN_S)
        return context.wrap_socket(plain, server_hostname=HOST)

    def word(self, word: bytes, port: int = 0) -> str:
        """The answer to a four-letter word, asked for with TLS."""
        with closing(self.connect(self.client_file, port)) as connection:
            connection.sendall(word)
            return b"".join(iter(lambda: connection.recv(65536), b"")).decode()

    def metrics(self) -> dict[str, str]:
        """What mntr says, when all processes have answered."""

        def complete() -> dict[str, str] | None:
            lines = self.word(b"mntr").splitlines()
            found = dict(line.split("\t", 1) for line in lines if "\t" in line)
            return found if found and "zk_missing_processes" not in found else None

        found: dict[str, str] = until(complete)
        return found


@contextmanager
def tls_server(folder: Path, **settings: object) -> Iterator[TlsServer]:
    """A server with a port for TLS; dots in the names of settings are written as two underlines."""
    ca = Authority(folder)
    [port] = stable_ports(1)
    stores = {"ssl.keyStore.location": ca.issue("server"), "ssl.trustStore.location": ca.trusted}
    own = {name.replace("__", "."): value for name, value in settings.items()}
    words = {"4lw.commands.whitelist": "*"}
    with Server({"secureClientPort": port, **words, **stores, **own}) as server:
        yield TlsServer(server, ca, port)


def is_cut_off(connection: socket.socket) -> bool:
    """Whether the server ends it without a word."""
    connection.settimeout(WITHIN_S)
    try:
        return connection.recv(100) == b""
    except ssl.SSLError, ConnectionError:
        return True


BADGE = f"""
    from zkd.plugins.api import AuthFailed, AuthProvider, hookimpl

    class Badge(AuthProvider):
        scheme = "badge"

        def authenticate(self, data, origin):
            user, _, password = data.decode().partition(":")
            if {PASSWORDS!r}.get(user) != password:
                raise AuthFailed("wrong password")
            return [("badge", user)]

        def is_valid(self, acl_id):
            return True

    @hookimpl
    def zkd_auth_providers(config):
        return [Badge()]
"""
BY_PATH = f"""{BADGE}
    def matches_path(self, identity_id, acl_id, path, permission):
        is_shared = permission == 1 and path in ("/", "/open/shut")
        return identity_id == acl_id or is_shared

    Badge.matches_path = matches_path
"""
"""The scheme `badge`, in which every user may read two znodes, but not the znodes below them."""
COMMON = {
    "frontends": "1",
    "admin.serverPort": "{admin}",
    "admin.rateLimiterIntervalInMS": "0",
    "audit.enable": "true",
    "console.write": "true",
    "flush.interval": "50ms",
    "slow.request.ms": "0",
    "maxSessionTimeout": "600000",
    "metrics.exporters": "prometheus",
    "metricsProvider.httpHost": HOST,
    "metricsProvider.httpPort": "{metrics}",
    "plugin.observer.change_stream.enabled": "true",
    **plants.SETTINGS,
}
SCRAPE = b"GET /metrics HTTP/1.0\r\n\r\n"
PLAIN = {"clientPort": "{client}", "clientPortAddress": HOST}
SPARE = PLAIN | {"clientPort": "{spare}"}
SASL = {"sasl.users": "{users}", "sessionRequireClientSASLAuth": "true"}
PLUGIN = {"authProvider.1": "plugin:badge"}
ROLES = {"role.monitor": "pass:@watch", "role.backup": "pass:backup", "role.admin": "pass:admin"}
GROUPS = {
    plants.OWNER: ["@staff"], plants.OTHER: [], "colleague": ["@staff"],
    "monitor": ["@watch"], "backup": [], "admin": [],
}  # fmt: skip
"""The users of the scheme `pass`. A user who is not in PASSWORDS has the name as password."""


def stores(prefix: str) -> dict[str, str]:
    return {f"{prefix}keyStore.location": "{key}", f"{prefix}trustStore.location": "{ca}"}


def enforced(scheme: str) -> dict[str, str]:
    return {"enforce.auth.enabled": "true", "enforce.auth.schemes": scheme}


TLS = {"secureClientPort": "{client}", "secureClientPortAddress": HOST, **stores("ssl.")}


@dataclass(frozen=True)
class Kind:
    """A configuration. `scheme`: how its users log in. `{client}` in a value is the users' port."""

    scheme: str
    settings: Mapping[str, str]
    members: int = 1
    plugin: str = BADGE

    @property
    def has_tls(self) -> bool:
        return self.settings.get("secureClientPort") == "{client}"


class Guarded:
    """The servers of one kind. `port` and `admin_port` belong to the first of them."""

    def __init__(self, kind: Kind, folder: Path) -> None:
        self.kind, self.folder = kind, folder
        self.ca = Authority(folder)
        self.environment = {**os.environ, "PYTHONPATH": str(folder / "site")}
        self.files: list[Path] = []
        self.pids: list[int] = []
        users = {name: {"password": password} for name, password in PASSWORDS.items()}
        member = {"member": {"password": "secretQmemberQ"}}
        (folder / "users.yaml").write_text(json.dumps({"clients": users, "servers": member}))
        (folder / "session.key").write_text(os.urandom(32).hex())
        shared = {"users": folder / "users.yaml", "session_key": folder / "session.key"}
        shared |= {"key": self.ca.issue("server"), "ca": self.ca.trusted}
        names = ("client", "admin", "metrics", "spare", "second_spare", "quorum", "election")
        free = iter(stable_ports(len(names) * kind.members))
        ports = [{name: next(free) for name in names} for _ in range(kind.members)]
        self.port, self.admin_port = ports[0]["client"], ports[0]["admin"]
        self.http_ports = [own[name] for own in ports for name in ("admin", "metrics")]
        lines = {
            f"server.{sid}": f"{HOST}:{own['quorum']}:{own['election']}"
            for sid, own in enumerate(ports, 1)
            if kind.members > 1
        }
        for sid, own in enumerate(ports, 1):
            data = folder / f"data{sid}"
            data.mkdir()
            (data / "myid").write_text(f"{sid}\n")
            settings = {**COMMON, **kind.settings, **lines, "dataDir": str(data)}
            text = "".join(f"{key}={value}\n" for key, value in settings.items())
            self.files.append(folder / f"zoo{sid}.cfg")
            self.files[-1].write_text(text.format(**shared, **own))

    def context(self, user: str = "", ca: Authority | None = None) -> ssl.SSLContext:
        """A client's TLS context, with a certificate of this user if one is named."""
        context = ssl.create_default_context(cafile=self.ca.trusted)
        if user:
            context.load_cert_chain((ca or self.ca).issue(user))
        return context

    def login(self, user: str) -> Login:
        """The right credentials of a user."""
        if self.kind.scheme == "x509":
            return Login("x509", user, tls=self.context(user))
        needs_certificate = self.kind.settings.get("ssl.clientAuth", "need") == "need"
        tls = self.context(user if needs_certificate else "") if self.kind.has_tls else None
        return Login(self.kind.scheme, user, PASSWORDS[user], tls)

    def owner(self) -> Session:
        """The session of the user who plants, as soon as the server serves, all HTTP ports answer
        and the change stream follows the log."""
        login = self.login(plants.OWNER)

        def connect() -> Session | None:
            try:
                return Session(self.port, login)
            except OSError:
                return None

        session: Session = until(connect, 60, why=f"no server; see {self.folder}")
        for port in self.http_ports:
            until(lambda port=port: exchange(port, None, b"GET /livez HTTP/1.0\r\n\r\n"), 60)
        following = b'zkd_observer_lag_txns{observer="change_stream"} 0.0'
        until(lambda: following in exchange(self.http_ports[1], None, SCRAPE), 60)
        return session

    def grade(self) -> str:
        """What `zkd config check` says of the first server."""
        command = [sys.executable, "-m", "zkd", "config", "check", str(self.files[0]), "--json"]
        answer = subprocess.check_output(command, env=self.environment)
        return str(json.loads(answer)["security"]["grade"])


@contextmanager
def guarded(
    kind: Kind, folder: Path, environment: Mapping[str, str] | None = None
) -> Iterator[Guarded]:
    """Start the servers of a kind in an empty directory, with these further variables."""
    folder.chmod(0o700)
    servers = Guarded(kind, folder)
    (folder / "site").mkdir()
    if kind.scheme == "badge":
        PluginFolder(folder / "site").add("auth.badge", kind.plugin)
    if kind.scheme == "pass":
        Passes(folder / "site", groups=GROUPS, passwords={one: one for one in GROUPS} | PASSWORDS)
    with ExitStack() as stack:
        for file in servers.files:
            process = subprocess.Popen(
                [sys.executable, "-m", "zkd", "serve", file],
                stderr=stack.enter_context(file.with_suffix(".log").open("wb")),
                env=servers.environment | dict(environment or {}),
                preexec_fn=die_with_parent,
            )
            stack.callback(process.wait, 60)
            stack.callback(process.terminate)
            servers.pids.append(process.pid)
        yield servers


def between_members(directory: Path) -> dict[str, str]:
    """The settings for TLS and SASL between members."""
    ca = Authority(directory)
    jaas = directory / "jaas.conf"
    module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
    jaas.write_text(
        f'QuorumServer {{ {module} user_member="secret"; }};\n'
        f'QuorumLearner {{ {module} username="member" password="secret"; }};\n'
    )
    return {
        "sslQuorum": "true",
        "ssl.quorum.keyStore.location": str(ca.issue("server")),
        "ssl.quorum.trustStore.location": str(ca.trusted),
        "java.security.auth.login.config": str(jaas),
        "quorum.auth.enableSasl": "true",
        "quorum.auth.learnerRequireSasl": "true",
        "quorum.auth.serverRequireSasl": "true",
    }


if __name__ == "__main__":
    restarted = Secured(Path(sys.argv[1]))
    restarted.stop(int(sys.argv[2]))
    restarted.install(int(sys.argv[2]))
