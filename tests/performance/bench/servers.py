"""Servers for the benchmark: Apache ZooKeeper and zkd, alone or three of a kind, on free ports.

All force every write to the disk before they acknowledge it, as they do by default; a comparison
with one that does not would be of promises, not of servers. Apache ZooKeeper is 3.9.6, with the
heap limit that its own start script sets. APACHE_ZK_CLASSPATH chooses another release (see
tests/harness/apache.py), and APACHE_ZK_JVMFLAGS adds flags.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.harness import apache
from tests.harness.maven import BuildFailed
from tests.harness.servers import ROOT, Server, ServerFailed, folder_for, free_port
from tests.harness.words import role
from tests.performance.bench.compare import Contender
from tests.performance.bench.distance import forwarding
from tests.performance.bench.generator import PAUSE_MAX_S, BenchError

LINES = {
    "tickTime": "2000",
    "maxSessionTimeout": str(PAUSE_MAX_S * 1000),
    "clientPortAddress": "127.0.0.1",
    "maxClientCnxns": "0",
    "4lw.commands.whitelist": "*",
    "admin.enableServer": "false",
}


JAAS_FILE = "java.security.auth.login.config"


def apache_command(heap_mib: int = 1000, jaas: str | None = None) -> list[str]:
    """The start of Apache ZooKeeper, but for the configuration file; BenchError without one."""
    try:
        classpath = apache.chosen_classpath()
    except (BuildFailed, OSError) as error:
        raise BenchError(f"no jars of Apache ZooKeeper: {error}") from None
    return [
        "java", f"-Xmx{heap_mib}m", *os.environ.get("APACHE_ZK_JVMFLAGS", "").split(),
        "-Dzookeeper.admin.enableServer=false", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        *([f"-D{JAAS_FILE}={jaas}"] if jaas else []), "-cp", classpath, apache.MAIN_CLASS,
    ]  # fmt: skip


def zkd_command(python: str | None = None, variables: Sequence[str] = ()) -> list[str]:
    """The start of this checkout's zkd, or of the one that is installed for `python`.

    `variables` are added to its environment, each as NAME=VALUE.
    """
    if python is None:
        return [*(["env", *variables] if variables else []), sys.executable, "-m", "zkd", "serve"]
    program = str(Path(shutil.which(python) or python).absolute())  # a link selects its venv
    return ["env", "-u", "PYTHONPATH", *variables, program, "-P", "-m", "zkd", "serve"]


def described(command: Sequence[str]) -> str:
    """The version and the directory of the zkd that a `zkd_command` starts. Raises BenchError."""
    code = "import zkd; print(zkd.__version__, 'compiled' if zkd.COMPILED else 'NOT COMPILED', "
    code += "'in', zkd.__path__[0])"
    asking = [*command[: command.index("-m")], "-c", code]
    done = subprocess.run(asking, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"no zkd: {done.stderr.strip()}")
    return f"zkd {done.stdout.strip()}"


class Contestant(Server):
    """A server that is started by the command it is given and its configuration file."""

    kind = "the server"
    parts = frozenset()

    def __init__(self, folder: Path, settings: Mapping[str, str], command: Sequence[str]) -> None:
        super().__init__(LINES | dict(settings), folder=folder)
        self._command = command

    def command(self) -> list[str]:
        return [*self._command, str(self.config)]

    def pids(self) -> dict[str, int]:
        return {}


@contextmanager
def running(
    name: str, command: list[str], settings: Mapping[str, str] | None = None
) -> Iterator[Contender]:
    """Run one server in a folder of its own until the context ends; nothing is left behind."""
    with ensemble(name, [command], settings) as contender:
        yield contender


@contextmanager
def ensemble(
    name: str,
    commands: Sequence[list[str]],
    settings: Mapping[str, str] | None = None,
    *,
    tls: Mapping[str, str] | None = None,
    data: Path | None = None,
    distant: bool = False,
) -> Iterator[Contender]:
    """Run a server per command, members of one ensemble if there are several, until the context
    ends; nothing is left behind. Clients may connect to any of them. `tls`: the settings of its
    stores; then clients use TLS. Each server begins with a copy of the directory `data`.
    `distant` members reach each other through the result's `distance`.

    The leader is the last of the result's servers, so a single client is on a follower.
    """
    lines = member_lines(len(commands)) if len(commands) > 1 else {}
    common = lines | dict(settings or {}) | dict(tls or {})
    servers: list[Contestant] = []
    with folder_for("bench") as folder, ExitStack() as stack:
        ports = [int(port) for line in lines.values() for port in line.split(":")[1:]]
        distance = stack.enter_context(forwarding(ports)) if distant else None
        for number, command in enumerate(commands, 1):
            own = common | ({"secureClientPort": str(free_port())} if tls else {})
            own |= _detours(lines, number, distance.entrances) if distance else {}
            server = Contestant(folder / str(number), own, command)
            if data:
                shutil.copytree(data, server.data_dir, dirs_exist_ok=True)
            (server.folder / "data" / "myid").write_text(f"{number}\n")
            stack.callback(server.stop)
            server.spawn()
            servers.append(server)
        try:
            for server in servers:
                asyncio.run(server.ready())
        except ServerFailed as error:
            raise BenchError(str(error)) from None
        servers.sort(key=lambda server: role(server.port) == "leader")
        pids = ",".join(str(server.pid) for server in servers)
        options = ("--tls", tls["ssl.keyStore.location"]) if tls else ()
        port = "secureClientPort" if tls else "clientPort"
        hosts = ",".join(f"127.0.0.1:{server.settings[port]}" for server in servers)
        configs = tuple(str(server.config) for server in servers)
        yield Contender(name, hosts, pids, options, configs=configs, distance=distance)


def _detours(lines: Mapping[str, str], sid: int, entrances: Mapping[int, int]) -> dict[str, str]:
    """The lines of the other members for member `sid`, with the forwarder's ports."""
    return {
        key: ":".join(["127.0.0.1", *(str(entrances[int(port)]) for port in line.split(":")[1:])])
        for key, line in lines.items()
        if key.startswith("server.") and key != f"server.{sid}"
    }


@contextmanager
def tls_stores() -> Iterator[dict[str, str]]:
    """Settings with which servers of both kinds take clients by TLS; one certificate for all."""
    from tests.harness.certificates import Authority  # it needs zkd's own modules

    with tempfile.TemporaryDirectory(prefix="zkd-bench-tls-") as folder:
        ca = Authority(Path(folder))
        yield {
            "ssl.keyStore.location": str(ca.issue("all")),
            "ssl.trustStore.location": str(ca.trusted),
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
        }


@contextmanager
def sasl_settings(password: str = "secret") -> Iterator[dict[str, str]]:
    """Settings with which servers of both kinds accept zkbench's login by SASL. Apache ZooKeeper
    needs the value of `JAAS_FILE` in its command, too."""
    with tempfile.NamedTemporaryFile("w", prefix="zkd-bench-jaas-") as file:
        module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
        print(f'Server {{ {module} user_bench="{password}"; }};', file=file, flush=True)
        yield {
            JAAS_FILE: file.name,
            "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "fips-mode": "false",
        }


def member_lines(count: int) -> dict[str, str]:
    """The lines that make `count` servers an ensemble."""
    lines = {"initLimit": "20", "syncLimit": "10"}
    for sid in range(1, count + 1):
        lines[f"server.{sid}"] = f"127.0.0.1:{free_port()}:{free_port()}"
    return lines
