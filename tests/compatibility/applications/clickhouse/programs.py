"""The two builds of ClickHouse: the embedded one from PyPI, and Debian's server."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from http.client import HTTPConnection
from pathlib import Path

from tests.compatibility.applications.programs import WITHIN_S
from tests.compatibility.applications.stage import Stage
from tests.harness import maven
from tests.harness.servers import free_port

CHDB = "chdb-core==26.9.0"
LIBRARY = "libclickhouse.so.18.16"


def install_embedded() -> Path:
    """The directory with chDB. Its dependencies serve only data frames."""

    def build(target: Path) -> None:
        pip = (sys.executable, "-m", "pip", "install", "--quiet", "--no-deps")
        maven.download(*pip, "--target", target, CHDB)

    return maven.cached("chdb", CHDB.encode(), build)


def install_server() -> Path:
    """The program of Debian's server. Installing its package would start a service."""

    def build(target: Path) -> None:
        maven.download("apt-get", "download", "clickhouse-server", cwd=target)
        maven.run("dpkg-deb", "--extract", *target.glob("*.deb"), target)

    if not any(Path("/usr/lib").glob(f"*/{LIBRARY}")):
        raise maven.BuildFailed(f"{LIBRARY} is not installed: run `make suite NAME=applications`")
    return maven.cached("clickhouse-server", LIBRARY.encode(), build) / "usr/sbin/clickhouse-server"


def _xml(settings: Mapping[str, object]) -> str:
    """The elements for these settings. A list repeats its element."""
    return "".join(
        f"<{name}>{_xml(one) if isinstance(one, dict) else one}</{name}>"
        for name, value in settings.items()
        for one in (value if isinstance(value, list) else [value])
    )


def _zookeeper(hosts: str, session_ms: int = 10_000) -> dict[str, object]:
    addresses = (address.split(":") for address in hosts.split(","))
    nodes = [{"host": host, "port": port} for host, port in addresses]
    return {"node": nodes, "session_timeout_ms": session_ms}


class Embedded:
    """A process with the embedded ClickHouse."""

    def __init__(self, stage: Stage, hosts: str, session_ms: int = 10_000) -> None:
        file = stage.place("embedded") / "config.xml"
        settings = {
            "logger": {"level": "information", "console": 1},
            "send_crash_reports": {"enabled": "false"},
            "zookeeper": _zookeeper(hosts, session_ms),
            "keeper_map_path_prefix": "/maps",
        }
        file.write_text(_xml({"clickhouse": settings}))
        driver = Path(__file__).with_name("driver.py")
        command = [sys.executable, "-I", str(driver), str(install_embedded()), str(file)]
        environment = {
            "HOME": str(file.parent),  # keeps the user's AWS profile out
            "AWS_EC2_METADATA_DISABLED": "true",
            "no_proxy": "127.0.0.1",
        }
        self.program = stage.start("embedded", command, environment, answers=True)

    def query(self, statement: str) -> list[str]:
        """The rows of the result. A failure is an AssertionError."""
        rows: list[str] = json.loads(self.program.ask(statement))
        return rows


class Replica:
    """A started server."""

    def __init__(self, stage: Stage, name: str) -> None:
        self.name = name
        self._port = free_port()
        directory = stage.place(name)
        user = {"password": "", "profile": "default", "quota": "default"}
        settings = {
            "logger": {"level": "information", "console": 1},
            "path": f"{directory}/data/",
            "listen_host": "127.0.0.1",
            "http_port": self._port,
            "tcp_port": free_port(),  # without it, replicated tables do not become active
            "interserver_http_host": "127.0.0.1",
            "interserver_http_port": free_port(),
            "mark_cache_size": 1 << 26,
            "zookeeper": _zookeeper(stage.hosts),
            "users": {"default": user | {"networks": {"ip": "127.0.0.1"}}},
            "profiles": {"default": ""},
            "quotas": {"default": ""},
        }
        file = directory / "config.xml"
        file.write_text(_xml({"yandex": settings}))
        self.program = stage.start(name, [str(install_server()), f"--config-file={file}"])
        self.program.until(lambda: self.query("SELECT 1"), "the start")

    def query(self, statement: str) -> list[str]:
        """The rows of the result. A failure is an OSError."""
        connection = HTTPConnection("127.0.0.1", self._port, timeout=WITHIN_S)
        try:
            connection.request("POST", "/", statement)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status != 200:
            raise OSError(text)
        return text.splitlines()
